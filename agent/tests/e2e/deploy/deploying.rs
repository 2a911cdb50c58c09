//! From a project to a fleet that serves it, and off it again.

use std::process::Command;

use groundswell_lab::demo::fleet::enrolment;
use groundswell_protocol::trust::census::Enrolment;

use serde_json::Value;

use super::project::{SERVER, begin};
use crate::support::{Fleet, read, until};

const DEPLOY: &str = "deploy web --yes --plan quick.toml";

fn git(fleet: &Fleet, line: &str) {
    let mut git = Command::new("git");
    git.args(["-c", "user.name=a", "-c", "user.email=a@example.org"]).args(line.split(' '));
    assert!(git.current_dir(fleet.path("web")).output().unwrap().status.success(), "git {line}");
}

#[test]
#[ignore = "long"]
fn by_default_an_update_loses_no_request_and_a_bad_one_is_stopped_on_one_machine() {
    let fleet = begin(3);
    fleet.says("deploy web --yes --release-version 0", 1, &["FileNotFoundError"]);
    fleet.write("web/text", "1");
    ["init", "add .", "commit -m first", "tag v1.0.0"].iter().for_each(|line| git(&fleet, line));
    fleet.says("deploy web", 2, &["--yes"]);
    fleet.says("deploy web --dry-run", 0, &["web 1.0.0, its first release"]);
    fleet.says("deploy web --yes", 0, &["on 3 of 3 machines"]);
    fleet.says("deploy web --yes", 0, &["nothing has changed"]);

    let clients = fleet.clients();
    fleet.write("web/text", "2");
    let report: Value = serde_json::from_str(&fleet.exits("deploy web --yes --detach --json", 0)).unwrap();
    let release = &report["releases"][0];
    assert!(
        release["version"].as_str().unwrap().starts_with("1.0.0-dirty.") && release["delta_bytes"].is_u64(),
        "{report}"
    );
    assert_eq!(release["changes"]["changed"], serde_json::json!(["text"]));
    fleet.write("web/text", "bad");
    fleet.says("deploy web --yes", 6, &["is being rolled out"]);
    fleet.exits("rollout wait web", 0);
    assert_eq!(clients.take_failures(), Vec::<String>::new());

    let said = fleet.exits("deploy web --yes", 1);
    assert!(said.contains("of its requests fail") && said.contains("| the basket is None"), "{said}");
    let mut failures = clients.take_failures();
    failures.dedup();
    assert!(failures.len() == 1 && failures[0].ends_with("500"), "{failures:?}");
    assert!((0..3).all(|machine| fleet.get(machine, "/").as_deref() == Ok("2")));
}

#[test]
fn mistakes_are_named_and_the_old_version_serves_on() {
    let fleet = begin(1);
    fleet.says("deploy", 4, &["swell init"]);
    fleet.says("deploy web --yes", 1, &["FileNotFoundError"]);
    fleet.write("web/text", "1");
    fleet.says(DEPLOY, 0, &["its version is the time", "private 0.0.0.0:8080 of web, from its environment"]);
    fleet.until_prints("doctor", "0.0.0.0:8080 of web, from its environment");
    fleet.write("web/component.toml", SERVER.replace("8080,", "8080, from = 'everyone',"));
    fleet.says("deploy web --dry-run", 0, &["public  0.0.0.0:8080 of web"]);
    fleet.write("web/component.toml", SERVER.replace("8080,", "8080, from = ['api'],"));
    fleet.says("deploy web --dry-run --force", 0, &["of web, from api", "api, which is not deployed"]);
    fleet.says("deploy web --yes --environment prod", 4, &["no machine is in environment prod"]);
    fleet.says("deploy web --yes --socket nowhere.sock", 5, &["nowhere.sock"]);
    fleet.write("web/component.toml", format!("{SERVER}build.command = 'echo no such crate; exit 3'"));
    fleet.says(DEPLOY, 3, &["| no such crate"]);
    let deaf = SERVER.replace("'python3', 'server.py'", "'sleep', '600'") + "ready.within = '6s'";
    fleet.write("web/component.toml", &deaf);
    fleet.says(DEPLOY, 1, &["PORT"]);
    assert_eq!(fleet.get(0, "/").as_deref(), Ok("1"));
    fleet.write("wed/component.toml", SERVER.replace("'web'", "'wed'"));
    fleet.says("deploy wed --yes", 6, &["web has the port 8080"]);
    fleet.write("wed/component.toml", "name = 'wed'\nrun = ['sleep', '600']");
    fleet.says("deploy wed --dry-run", 0, &["its first release"]);

    fleet.write_all(&[("web/component.toml", SERVER), ("web/text", "2")]);
    fleet.write(
        "later.toml",
        format!(
            "start = '{}'",
            jiff::Timestamp::now()
                .checked_add(jiff::SignedDuration::from_hours(5))
                .unwrap()
                .strftime("%Y-%m-%d %H:%M UTC")
        ),
    );
    fleet.says("deploy web --yes --plan later.toml", 8, &["swell rollout wait"]);
}

#[test]
fn production_gets_the_bytes_of_staging_with_settings_and_secrets_that_go_along_when_they_change() {
    let fleet = begin(2);

    let ring = |index: usize, ring: &str| Enrolment {
        ring: ring.to_owned(),
        ..enrolment(fleet.machine(index).node())
    };
    fleet.enrol(&[ring(0, "production"), ring(1, "staging")]);
    fleet.write_all(&[
        (
            "web/component.toml",
            &format!("{SERVER}config = ['settings']\nenvironment.SECRET = '${{secret:word}}'"),
        ),
        ("web/text", "1"),
        ("web/settings/component.toml", "kind = 'config'"),
        ("web/settings/more.txt", " a "),
        ("word", "hushed"),
    ]);
    fleet.exits("secret set word --file word --tree web/settings", 0);
    fleet.says(DEPLOY, 2, &["has the environments production, staging"]);
    fleet.says(
        &format!("{DEPLOY} --environment production --same-as staging"),
        6,
        &["deploy it there first"],
    );
    let mistyped = format!("{DEPLOY} --environment production --same-as Staging");
    fleet.says(&mistyped, 4, &["no machine is in environment Staging", "check the spelling"]);
    fleet.exits(&format!("{DEPLOY} --environment staging"), 0);
    assert_eq!((fleet.get(0, "/").is_err(), fleet.get(1, "/").as_deref()), (true, Ok("1 a hushed")));
    fleet.says(DEPLOY, 0, &["nothing has changed: web (for environment staging)"]);

    fleet.write("web/text", "2");
    // As in CI: no fleet directory.
    let keys = "--key fleet/keys/release.key --secrets-key fleet/secrets.key";
    fleet.ok(&format!(
        "{DEPLOY} --environment production --same-as staging {keys} --fleet {}",
        fleet.directory().read_bundle().unwrap().fleet().0
    ));
    assert_eq!(fleet.get(0, "/").as_deref(), Ok("1 a hushed"));
    fleet.says(DEPLOY, 2, &["--everywhere"]);

    fleet.write_all(&[("web/text", "1"), ("web/settings/more.txt", " b ")]);
    let clients = fleet.clients();
    let said = fleet.exits(&format!("{DEPLOY} --environment staging"), 0);
    assert!(said.contains("release settings") && !said.contains("release web"), "{said}");
    assert_eq!([0, 1].map(|machine| fleet.get(machine, "/").unwrap()), ["1 a hushed", "1 b hushed"]);
    assert_eq!(clients.take_failures(), Vec::<String>::new());
}

#[test]
fn settings_that_fail_show_what_their_reader_has_printed() {
    const CHECK: &str = "import os, sys
if open(os.environ['SWELL_CONFIG_SETTINGS'] + '/more.txt').read() == 'nonsense':
    sys.exit('more.txt makes no sense')
";
    let fleet = begin(1);
    fleet.write_all(&[
        ("web/component.toml", &format!("{SERVER}config = ['settings']")),
        ("web/server.py", &format!("{CHECK}{}", include_str!("server.py"))),
        ("web/text", "1"),
        ("web/settings/component.toml", "kind = 'config'"),
        ("web/settings/more.txt", " a "),
    ]);
    fleet.exits(DEPLOY, 0);

    fleet.write("web/settings/more.txt", "nonsense");
    let publish = "config publish --tree web/settings --wait --plan quick.toml";
    fleet.says(publish, 1, &["| more.txt makes no sense"]);
}

#[test]
fn settings_are_not_published_while_their_reader_waits_for_its_part_of_a_bundle() {
    let fleet = begin(2);
    fleet.write_all(&[
        ("web/component.toml", &format!("{SERVER}config = ['settings']")),
        ("web/text", "1"),
        ("web/settings/component.toml", "kind = 'config'"),
        ("web/settings/more.txt", " a "),
        ("slow.toml", "trial_s = 600\nrevert_spread_s = 0"),
    ]);
    fleet.exits(DEPLOY, 0);
    fleet.write_all(&[("web/text", "2"), ("web/settings/more.txt", " b ")]);
    fleet.exits("deploy web --yes --plan slow.toml --release-version 2 --detach", 0);

    fleet.write("web/settings/more.txt", " c ");
    let publish = "config publish --tree web/settings --replace --wait --plan quick.toml";
    fleet.says(publish, 6, &["web 2 is being rolled out together with settings", "swell rollout abort"]);

    fleet.ok("rollout abort web --yes");
    fleet.exits("rollout wait web", 1);
    fleet.exits(publish, 0);
    for machine in fleet.all() {
        until("the old code with the new settings", || fleet.get(machine, "/").as_deref() == Ok("1 c "));
    }
}

#[test]
fn a_component_comes_and_goes_with_no_edit_on_its_machines_and_obeys_signed_commands() {
    let mut fleet = begin(2);
    let definition = "name = 'jobs'\nrun = ['sh', '-c', 'echo kept > $STATE_DIRECTORY/file; exec sleep 600']\n\
                      disposable_state = true\ntasks = { count = ['sh', '-c', 'seq 3; echo $SWELL_VERSION >&2'], fail = ['false'], none = ['none'] }";
    fleet.write("jobs/component.toml", definition);
    fleet.exits("deploy jobs --yes --plan quick.toml --release-version 7", 0);
    fleet.kill(1);
    fleet.start(1);
    fleet.until_ready();
    let other = fleet.machine(1).node();
    let state = fleet.machine(1).data("state/jobs/file");
    let there = format!("--socket {}", fleet.machine(1).socket().display());
    let until_listed = |words: &str| {
        let is_listed = |line: &str| line.starts_with("jobs") && line.contains(words);
        until(words, || fleet.exits(&format!("component list {there}"), 0).lines().any(is_listed));
    };
    until_listed("running");

    let count = format!("component task jobs count --machine {other}");
    // The first call may take the link to the agent that was killed.
    until("a call that arrives", || fleet.run(&count).status.success());
    fleet.says(&count, 0, &["1\n2\n3\n7\n"]);
    fleet.says("component task jobs fail", 1, &["exit status: 1"]);
    fleet.says("component task jobs cuont", 6, &["only count, fail"]);
    fleet.says("component task jobs none", 1, &["cannot run none"]);
    fleet.says("component task jobs count --key fleet/keys/release.key", 3, &["operator"]);
    fleet.exits(&format!("component stop jobs --machine {other}"), 0);
    until_listed("stopped");
    fleet.exits(&format!("component start jobs --machine {other}"), 0);
    let history = fleet.exits(&format!("history {there}"), 0);
    assert!(
        history.contains("asked for the task count") && history.contains("asked for a stop"),
        "{history}"
    );

    fleet.exits("component remove jobs --yes --plan quick.toml", 0);
    until_listed("no version");
    assert_eq!(read(&state), "kept\n");
    fleet.exits("rollback jobs --yes", 0);
    fleet.exits("rollout wait jobs", 0);
    until_listed("running");
    fleet.exits("component remove jobs --yes --plan quick.toml --purge", 0);
    until("its state is gone", || !state.exists());
}

#[test]
fn a_static_site_is_served_without_its_private_files() {
    let fleet = begin(1);
    fleet.write_all(&[("site/index.html", "home"), ("site/docs/index.html", "docs"), ("site/.htpasswd", "")]);
    fleet.says("init site --name web", 0, &["a static site"]);
    // No test may add a user to this machine.
    let definition = fleet.read("site/component.toml").replace("user = ", "# ");
    fleet.write("site/component.toml", &definition);
    fleet.exits("deploy site --yes --plan quick.toml", 0);
    assert_eq!(["/", "/docs/"].map(|path| fleet.get(0, path).unwrap()), ["home", "docs"]);
    for path in ["/component.toml", "/.htpasswd", "/%2Ehtpasswd", "/../server.py", "/none"] {
        assert_eq!(fleet.get(0, path), Err("404".to_owned()), "{path}");
    }
}
