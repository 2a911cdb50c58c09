//! Code and settings change as one step, a machine that has failed catches up, and health tells the truth.

use groundswell_api::components::Action;
use groundswell_protocol::trust::names::ComponentName;

use super::begin;
use crate::support::{Fleet, SLEEPS, block_on, read, until, write};

/// Version `N` runs only with the settings `N`, and notes each start.
fn reader(then: &str) -> String {
    format!(
        r#"has=$(cat "$SWELL_CONFIG_DB/app.txt"); echo "$SWELL_VERSION:$has" >> "$CACHE_DIRECTORY/starts"
[ "$has" = "$SWELL_VERSION" ] || exit 1; {then}"#
    )
}

impl Fleet {
    fn add_settings(&self, version: &str) {
        self.add_files("db", version, &[("component.toml", "kind = 'config'"), ("app.txt", version)]);
    }

    fn publish_pair(&self, version: &str, then: &str) {
        self.add_settings(version);
        let definition = format!("config = ['db']\nneeds = ['db >= {version}']");
        self.add_script("web", version, &reader(then), &definition);
        let web = self.build("web", version, "");
        let db = self.build("db", version, "");
        self.ok(&format!("release bundle {web} {db} --out {version}.release"));
        self.sign_and_publish(&format!("{version}.release"), "");
    }
}

#[test]
fn a_service_never_starts_with_the_settings_of_another_version() {
    let mut fleet = begin(1, "");
    fleet.plan = "trial_s = 1".to_owned();
    fleet.publish_pair("1", SLEEPS);
    fleet.until_confirmed("web", "1");
    let pid = fleet.until_web_runs("1");
    let starts = fleet.data("cache/web/starts");

    // The settings are in place, and the code waits.
    fleet.ok("pin web --reason test --until 1h --key fleet/keys/operator.key");
    // On a busy machine, a trial of one second can end before a probe has seen the exit.
    let quick_plan = std::mem::replace(&mut fleet.plan, "trial_s = 5".to_owned());
    fleet.publish_pair("2", "sleep 0.5; exit 1");
    fleet.plan = quick_plan;
    fleet.until_prints("status", "web keeps db 1");
    assert_eq!(fleet.until_web_runs("1"), pid);
    fleet.crash_and_restart(0);
    fleet.until_web_runs("1");
    fleet.act("web", &Action::Restart);
    fleet.ok("unpin web --key fleet/keys/operator.key");
    fleet.until_stopped("2");
    let has_gone_back = || read(fleet.data("components/db/current/app.txt")) == "1";
    until("the old settings", has_gone_back);
    fleet.until_web_runs("1");

    fleet.publish_pair("3", SLEEPS);
    until("the new code", || read(&starts).contains("3:"));
    fleet.crash_and_restart(0);
    fleet.until_confirmed("web", "3");
    fleet.until_confirmed("db", "3");

    fleet.ok("rollback web --whole --yes --key fleet/keys/release.key");
    fleet.until_confirmed("web", "1");
    let mut starts: Vec<String> = read(&starts).lines().map(str::to_owned).collect();
    starts.dedup();
    assert_eq!(starts, ["1:1", "2:2", "1:1", "3:3", "1:1"]);
}

#[test]
#[ignore = "long"]
fn a_machine_that_fails_a_done_release_shows_as_behind_and_tries_when_it_is_told() {
    let mut fleet = begin(3, "");
    fleet.plan = "trial_s = 1\nstage_s = 2".to_owned();
    fleet.release("web", "0", SLEEPS, "");
    fleet.kill(2);
    let outage = fleet.path("outage");
    fleet.release("web", "1", &format!("[ -e {} ] && exit 1; {SLEEPS}", outage.display()), "");
    write(&outage, "");
    fleet.start(2);
    fleet.until_prints("status", "lacks web 1: its trial failed (");
    let series = r#"groundswell_members_behind{component="web",version="1",reason="failed"} 1"#;
    until(series, || fleet.metrics().contains(series));
    assert!(fleet.ok("status --html").contains("lacks web 1: its trial failed"));

    std::fs::remove_file(&outage).expect("removed");
    let web = ComponentName::new("web").expect("a name");
    // The old version must first show that it is well.
    until("a retry that was asked for", || {
        let outcome = block_on(fleet.client(2).act(&web, &Action::Start));
        outcome.is_ok_and(|outcome| outcome.what.contains("tried again now"))
    });
    let is_level = || fleet.machine(0).status().filter(|all| all.node.behind.is_empty());
    until("nobody is behind", is_level);
}

#[test]
#[ignore = "long"]
fn a_machine_without_an_older_version_keeps_starting_a_done_release() {
    let mut fleet = begin(3, "");
    fleet.plan = "trial_s = 1\nstage_s = 2".to_owned();
    fleet.kill(2);
    let outage = fleet.path("outage");
    let server = format!("[ -e {0} ] && echo crash >> {0} && exit 1; {SLEEPS}", outage.display());
    fleet.release("web", "1", &server, "");
    write(&outage, "");
    fleet.start(2);
    until("several starts", || read(&outage).lines().count() >= 4);

    std::fs::remove_file(&outage).expect("removed");
    fleet.until_confirmed("web", "1");
}

#[test]
fn the_definitions_probes_and_a_crash_loop_count_whatever_the_plan_probes() {
    let mut fleet = begin(1, "");
    let [sick, crashes] = ["sick", "crashes"].map(|name| fleet.path(name));
    let server = format!("while [ ! -e {} ]; do sleep 0.1; done; sleep 0.3; exit 1", crashes.display());
    let live = |test: &str, failures| {
        format!(
            "live = {{ exec = ['sh', '-c', '{test}'], period = '200ms', timeout = '20s', failures = {failures} }}"
        )
    };
    fleet.plan = "trial_s = 1".to_owned();
    fleet.release("db", "1", SLEEPS, "");
    fleet.until_prints("status --all", "healthy: the process runs, and nothing else is probed");
    fleet.plan =
        "trial_s = 3\nprobes = [{ process = {}, period_ms = 200, failure_threshold = 1000 }]".to_owned();
    fleet.release("web", "1", &server, &live(&format!("! test -e {}", sick.display()), 1000));
    fleet.until_prints("status --all", "its [live] probe passes");

    fleet.publish("web", "2", SLEEPS, &live("false", 5));
    let note = &fleet.until_stopped("2").votes[0].note;
    assert!(note.contains("[live] probe fails"), "{note}");

    write(&sick, "");
    fleet.until_prints("status --all", "UNHEALTHY: its [live] probe fails");
    std::fs::remove_file(&sick).expect("removed");
    fleet.until_prints("status --all", "its [live] probe passes");
    write(&crashes, "");
    fleet.until_prints("status --all", "UNHEALTHY: it keeps ending");
}
