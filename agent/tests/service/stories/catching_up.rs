//! Code and settings change as one step, a machine that has failed catches up, and health tells the truth.

use groundswell_api::components::Action;
use groundswell_protocol::trust::names::ComponentName;

use super::{SLEEPS, Story, read};

/// Version `N` runs only with the settings `N`, and notes each start.
fn reader(then: &str) -> String {
    format!(
        r#"has=$(cat "$SWELL_CONFIG_DB/app.txt"); echo "$SWELL_VERSION:$has" >> "$CACHE_DIRECTORY/starts"
[ "$has" = "$SWELL_VERSION" ] || exit 1; {then}"#
    )
}

impl Story {
    fn add_settings(&self, version: &str) {
        self.add_files("db", version, &[("component.toml", "kind = 'config'"), ("app.txt", version)]);
    }

    fn publish_pair(&self, version: &str, then: &str) {
        self.add_settings(version);
        let definition = format!("config = ['db']\nneeds = ['db >= {version}']");
        let (web, db) =
            (self.build("web", version, &reader(then), &definition), self.build("db", version, "", ""));
        self.swell(&format!("release bundle {web}.release {db}.release --out {version}.release"));
        self.sign_and_publish(version, "");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_never_starts_with_the_settings_of_another_version() {
    let mut story = Story::begin(1, "").await;
    story.plan = "trial_s = 1";
    story.publish_pair("1", SLEEPS);
    story.until_confirmed("web", "1").await;
    let (pid, starts) = (story.until_web_runs("1").await, story.data("cache/web/starts"));

    // The settings are in place, and the code waits.
    story.swell("pin web --reason test --until 1h --key OPERATOR --dir FLEET --socket SOCKET");
    story.publish_pair("2", "sleep 0.5; exit 1");
    story.until_status("web keeps db 1").await;
    assert_eq!(story.until_web_runs("1").await, pid);
    story.kill_and_start_agent().await;
    story.until_web_runs("1").await;
    story.act("web", Action::Restart).await;
    story.swell("unpin web --key OPERATOR --dir FLEET --socket SOCKET");
    story.until_stopped("2").await;
    let has_gone_back = async || (read(&story.data("components/db/current/app.txt")) == "1").then_some(());
    story.until("the old settings", has_gone_back).await;
    story.until_web_runs("1").await;

    story.publish_pair("3", SLEEPS);
    story.until("the new code", async || read(&starts).contains("3:").then_some(())).await;
    story.kill_and_start_agent().await;
    story.until_confirmed("web", "3").await;
    story.until_confirmed("db", "3").await;

    story.swell("rollback web --whole --yes --key KEY --socket SOCKET");
    story.until_confirmed("web", "1").await;
    let mut starts: Vec<String> = read(&starts).lines().map(str::to_owned).collect();
    starts.dedup();
    assert_eq!(starts, ["1:1", "2:2", "1:1", "3:3", "1:1"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_machine_that_fails_a_done_release_shows_as_behind_and_tries_when_it_is_told() {
    let mut story = Story::begin(3, "").await;
    story.plan = "trial_s = 1\nstage_s = 2";
    story.fleet.machine(2).kill();
    let outage = story.directory.path().join("outage");
    story.release("web", "1", &format!("[ -e {} ] && exit 1; {SLEEPS}", outage.display()), "").await;
    std::fs::write(&outage, "").expect("written");
    story.fleet.start(2).expect("an agent");
    story.until_status("lacks web 1: its trial failed (").await;
    let series = r#"groundswell_members_behind{component="web",version="1",reason="failed"} 1"#;
    story
        .until(series, async || story.fleet.client(0).metrics().await.ok().filter(|all| all.contains(series)))
        .await;
    assert!(story.swell("status --html --socket SOCKET").contains("lacks web 1: its trial failed"));

    std::fs::remove_file(&outage).expect("removed");
    let web = ComponentName::new("web").expect("a name");
    let outcome = story.fleet.client(2).act(&web, &Action::Start).await.expect("accepted");
    assert!(outcome.what.contains("tried again now"), "{outcome:?}");
    let is_level =
        async || story.fleet.client(0).status().await.ok().filter(|all| all.node.behind.is_empty());
    story.until("nobody is behind", is_level).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_definitions_probes_and_a_crash_loop_count_whatever_the_plan_probes() {
    let mut story = Story::begin(1, "").await;
    let [sick, crashes] = ["sick", "crashes"].map(|name| story.directory.path().join(name));
    let server = format!("while [ ! -e {} ]; do sleep 0.1; done; sleep 0.3; exit 1", crashes.display());
    let live = |test: &str, failures| {
        format!(
            "live = {{ exec = ['sh', '-c', '{test}'], period = '200ms', timeout = '20s', failures = {failures} }}"
        )
    };
    story.plan = "trial_s = 1";
    story.release("db", "1", SLEEPS, "").await;
    story.until_status("healthy: the process runs, and nothing else is probed").await;
    story.plan = "trial_s = 3\nprobes = [{ process = {}, period_ms = 200, failure_threshold = 1000 }]";
    story.release("web", "1", &server, &live(&format!("! test -e {}", sick.display()), 1000)).await;
    story.until_status("its [live] probe passes").await;

    story.publish("web", "2", SLEEPS, &live("false", 5));
    let note = &story.until_stopped("2").await.votes[0].note;
    assert!(note.contains("[live] probe fails"), "{note}");

    std::fs::write(&sick, "").expect("written");
    story.until_status("UNHEALTHY: its [live] probe fails").await;
    std::fs::remove_file(&sick).expect("removed");
    story.until_status("its [live] probe passes").await;
    std::fs::write(&crashes, "").expect("written");
    story.until_status("UNHEALTHY: it keeps ending").await;
}
