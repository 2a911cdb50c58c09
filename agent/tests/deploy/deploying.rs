//! From a project to a fleet that serves it, and off it again.

use std::process::Command;

use groundswell_lab::demo::fleet::enrolment;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::census::enrol;
use serde_json::Value;

use crate::fixture::{Story, is_installed, read, until};
use crate::project::{SERVER, begin};

const DEPLOY: &str = "deploy web --yes --plan quick.toml";

fn git(story: &Story, line: &str) {
    let mut git = Command::new("git");
    git.args(["-c", "user.name=a", "-c", "user.email=a@example.org"]).args(line.split(' '));
    assert!(git.current_dir(story.path("web")).output().unwrap().status.success(), "git {line}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn by_default_an_update_loses_no_request_and_a_bad_one_is_stopped_on_one_machine() {
    if !is_installed("python3") || !is_installed("git") {
        return;
    }
    let story = begin(3).await;
    story.says(1, "deploy web --yes --release-version 0", "FileNotFoundError");
    story.write(&[("web/text", "1")]);
    ["init", "add .", "commit -m first", "tag v1.0.0"].iter().for_each(|line| git(&story, line));
    story.says(2, "deploy web", "--yes");
    story.says(0, "deploy web --dry-run", "web 1.0.0, its first release");
    story.says(0, "deploy web --yes", "on 3 of 3 machines");
    story.says(0, "deploy web --yes", "nothing has changed");

    let clients = story.clients();
    story.write(&[("web/text", "2")]);
    let report: Value = serde_json::from_str(&story.exits(0, "deploy web --yes --detach --json")).unwrap();
    let release = &report["releases"][0];
    assert!(
        release["version"].as_str().unwrap().starts_with("1.0.0-dirty.") && release["delta_bytes"].is_u64(),
        "{report}"
    );
    assert_eq!(release["changes"]["changed"], serde_json::json!(["text"]));
    story.write(&[("web/text", "bad")]);
    story.says(6, "deploy web --yes", "is being rolled out");
    story.exits(0, "rollout wait web");
    assert_eq!(clients.take_failures(), Vec::<String>::new());

    let said = story.exits(1, "deploy web --yes");
    assert!(said.contains("of its requests fail") && said.contains("| the basket is None"), "{said}");
    let mut failures = clients.take_failures();
    failures.dedup();
    assert!(failures.len() == 1 && failures[0].ends_with("500"), "{failures:?}");
    assert!((0..3).all(|machine| story.get(machine, "/").as_deref() == Ok("2")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mistakes_are_named_and_the_old_version_serves_on() {
    if !is_installed("python3") {
        return;
    }
    let story = begin(1).await;
    story.says(4, "deploy", "swell init");
    story.says(1, "deploy web --yes", "FileNotFoundError");
    story.write(&[("web/text", "1")]);
    story.says(0, DEPLOY, "its version is the time");
    story.says(4, "deploy web --yes --environment prod", "no machine is in ring prod");
    story.says(5, "deploy web --yes --socket nowhere.sock", "nowhere.sock");
    story.write(&[("web/component.toml", &format!("{SERVER}build.command = 'echo no such crate; exit 3'"))]);
    story.says(3, DEPLOY, "| no such crate");
    let deaf = SERVER.replace("'python3', 'server.py'", "'sleep', '600'") + "ready.within = '2s'";
    story.write(&[("web/component.toml", &deaf)]);
    story.says(1, DEPLOY, "PORT");
    assert_eq!(story.get(0, "/").as_deref(), Ok("1"));
    story.write(&[("wed/component.toml", &SERVER.replace("'web'", "'wed'"))]);
    story.says(6, "deploy wed --yes", "web has the port 8080");
    story.write(&[("wed/component.toml", "name = 'wed'\nrun = ['sleep', '600']")]);
    story.says(0, "deploy wed --dry-run", "its first release");

    story.write(&[("web/component.toml", SERVER), ("web/text", "2")]);
    story.write(&[(
        "later.toml",
        &format!(
            "start = '{}'",
            jiff::Timestamp::now()
                .checked_add(jiff::SignedDuration::from_hours(5))
                .unwrap()
                .strftime("%Y-%m-%d %H:%M UTC")
        ),
    )]);
    story.says(8, "deploy web --yes --plan later.toml", "swell rollout wait");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn production_gets_the_bytes_of_staging_with_settings_and_secrets_that_go_along_when_they_change() {
    if !is_installed("python3") {
        return;
    }
    let story = begin(2).await;
    let directory = story.fleet.directory();
    let mut bundle = directory.read_bundle().unwrap();
    let ring = |index: usize, ring: &str| Enrolment {
        ring: ring.to_owned(),
        ..enrolment(story.fleet.machines()[index].node())
    };
    enrol(
        &mut bundle,
        &[ring(0, "production"), ring(1, "staging")],
        AgentVersion::FIRST,
        &directory.read_keys().unwrap(),
    )
    .unwrap();
    bundle.write(&directory.bundle_path()).unwrap();
    story.fleet.client(0).submit(&bundle.census_fact().unwrap().signed).await.unwrap();
    story.write(&[
        (
            "web/component.toml",
            &format!("{SERVER}config = ['settings']\nenvironment.SECRET = '${{secret:word}}'"),
        ),
        ("web/text", "1"),
        ("web/settings/component.toml", "kind = 'config'"),
        ("web/settings/more.txt", " a "),
        ("word", "hushed"),
    ]);
    story.exits(0, "secret set word --file word --tree web/settings");
    story.says(2, DEPLOY, "has the environments production, staging");
    story.says(6, &format!("{DEPLOY} --environment production --same-as staging"), "deploy it there first");
    story.exits(0, &format!("{DEPLOY} --environment staging"));
    assert_eq!((story.get(0, "/").is_err(), story.get(1, "/").as_deref()), (true, Ok("1 a hushed")));
    story.says(0, DEPLOY, "nothing has changed: web (for ring staging)");

    story.write(&[("web/text", "2")]);
    // As in CI: no fleet directory.
    let keys = "--key FLEET/keys/release.key --secrets-key FLEET/secrets.key";
    story.swell(&format!(
        "{DEPLOY} --environment production --same-as staging {keys} --fleet {}",
        bundle.fleet().0
    ));
    assert_eq!(story.get(0, "/").as_deref(), Ok("1 a hushed"));
    story.says(2, DEPLOY, "--everywhere");

    story.write(&[("web/text", "1"), ("web/settings/more.txt", " b ")]);
    let clients = story.clients();
    let said = story.exits(0, &format!("{DEPLOY} --environment staging"));
    assert!(said.contains("release settings") && !said.contains("release web"), "{said}");
    assert_eq!([0, 1].map(|machine| story.get(machine, "/").unwrap()), ["1 a hushed", "1 b hushed"]);
    assert_eq!(clients.take_failures(), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_component_comes_and_goes_with_no_edit_on_its_machines_and_obeys_signed_commands() {
    let mut story = begin(2).await;
    let definition = "name = 'jobs'\nrun = ['sh', '-c', 'echo kept > $STATE_DIRECTORY/file; exec sleep 600']\n\
                      tasks = { count = ['sh', '-c', 'seq 3; echo $SWELL_VERSION >&2'], fail = ['false'], none = ['none'] }";
    story.write(&[("jobs/component.toml", definition)]);
    story.exits(0, "deploy jobs --yes --plan quick.toml --release-version 7");
    story.fleet.machine(1).kill();
    story.start_again(1).await;
    let (other, state) = (story.fleet.machines()[1].node(), story.data(1, "state/jobs/file"));
    let there = format!("--socket {}", story.fleet.machines()[1].socket().display());
    let until_listed = async |words: &str| {
        let is_listed = |line: &str| line.starts_with("jobs") && line.contains(words);
        until(words, async || {
            story.exits(0, &format!("component list {there}")).lines().any(is_listed).then_some(())
        })
        .await;
    };
    until_listed("running").await;

    let count = format!("component task jobs count --machine {other}");
    // The first call may take the link to the agent that was killed.
    until("a call that arrives", async || {
        story.run(&format!("{count} --dir FLEET")).status.success().then_some(())
    })
    .await;
    story.says(0, &count, "1\n2\n3\n7\n");
    story.says(1, "component task jobs fail", "exit status: 1");
    story.says(6, "component task jobs cuont", "only count, fail");
    story.says(1, "component task jobs none", "cannot run none");
    story.says(3, "component task jobs count --key FLEET/keys/release.key", "operator");
    story.exits(0, &format!("component stop jobs --machine {other}"));
    until_listed("stopped").await;
    story.exits(0, &format!("component start jobs --machine {other}"));
    let history = story.exits(0, &format!("history {there}"));
    assert!(
        history.contains("asked for the task count") && history.contains("asked for a stop"),
        "{history}"
    );

    story.exits(0, "component remove jobs --yes --plan quick.toml");
    until_listed("no version").await;
    assert_eq!(read(&state), "kept\n");
    story.exits(0, "rollback jobs --yes");
    story.exits(0, "rollout wait jobs");
    until_listed("running").await;
    story.exits(0, "component remove jobs --yes --plan quick.toml --purge");
    until("its state is gone", async || (!state.exists()).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_static_site_is_served_without_its_private_files() {
    let story = begin(1).await;
    story.write(&[("site/index.html", "home"), ("site/docs/index.html", "docs"), ("site/.htpasswd", "")]);
    story.says(0, "init site --name web", "a static site");
    // No test may add a user to this machine.
    let definition = read(story.path("site/component.toml")).replace("user = ", "# ");
    story.write(&[("site/component.toml", &definition)]);
    story.exits(0, "deploy site --yes --plan quick.toml");
    assert_eq!(["/", "/docs/"].map(|path| story.get(0, path).unwrap()), ["home", "docs"]);
    for path in ["/component.toml", "/.htpasswd", "/%2Ehtpasswd", "/../server.py", "/none"] {
        assert_eq!(story.get(0, path), Err("404".to_owned()), "{path}");
    }
}
