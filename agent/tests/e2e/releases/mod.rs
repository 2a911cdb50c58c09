//! Tests critical releases, needs, bundles and their rollbacks through the command line, against real agents.

mod consent;
mod contents;
mod steps;

use std::io::Write;
use std::process::{Command, Stdio};

use steps::{KEY, QUICK_PLAN, begin, building, offline, until_done, until_known};

const USAGE: i32 = 2;
const BAD_INPUT: i32 = 3;
const NOT_FOUND: i32 = 4;
const REFUSED: i32 = 6;

#[test]
fn a_critical_release_needs_the_emergency_role_and_skips_the_policys_pace() {
    let fleet = begin();
    let build = building(&fleet, "web", "1", "");
    let critical = format!("{build} --lane Critical");
    fleet.says(&critical, REFUSED, &["fleet rotate --new emergency"]);
    fleet.write("limits.toml", "ladder = [{ nodes = 1 }]\ntrial_s = 600\n[emergency]\ntrial_s = 2\n");
    let socket = fleet.machine(0).socket();
    let rotate = format!("fleet rotate --socket {}", socket.display());
    fleet.says(
        &format!("{rotate} --new emergency --new emergency --threshold emergency=2"),
        0,
        &["emergency-2.key"],
    );
    fleet.says(&format!("{rotate} --limits limits.toml"), 0, &[]);
    fleet.says(
        "fleet show",
        0,
        &["emergency 2 of 2 must sign", "critical releases: any waves; a trial of 2.0 s at least"],
    );
    fleet.says(&build, REFUSED, &["600"]);
    fleet.says(&critical, 0, &["lane critical: trial 2.0 s"]);

    let missing = |number: u32| format!("{number} of the 2 signatures of the emergency role");
    fleet.says(&format!("release sign web-1.release {KEY}"), 0, &[&missing(0), "--key EMERGENCY_KEY_FILE"]);
    fleet.says("release sign web-1.release --key fleet/keys/emergency.key", 0, &[&missing(1)]);
    fleet.says("release publish web-1.release", REFUSED, &[&missing(1), "release sign web-1.release"]);
    fleet.says(
        "release sign web-1.release --key fleet/keys/emergency-2.key",
        0,
        &["next: swell release publish"],
    );
    fleet.says("release publish web-1.release", 0, &[]);
    until_done(&fleet, "web", "1");

    // Going back to it is no emergency, so the policy's pace applies.
    let back = fleet.json(&format!("rollback web 1 {KEY} --force --out back.release"));
    let plan = &back["review"]["manifest"]["plan"];
    assert_eq!((&plan["lane"], &plan["trial_s"]), (&"high".into(), &600.into()));
    fleet.says("release sign back.release --key fleet/keys/emergency.key", BAD_INPUT, &["is not critical"]);
}

#[test]
fn a_deployment_that_is_overtaken_before_it_is_signed_stops_no_other() {
    let fleet = begin();
    let build = building(&fleet, "web", "1", "");
    // The passphrase is read after the checks, so the command waits there for this pipe.
    assert!(Command::new("mkfifo").arg(fleet.path("pipe")).status().expect("mkfifo runs").success());
    let mut slow = fleet.command("deploy web --component web --plan plan.toml --yes --passphrase-file pipe");
    let mut slow = slow.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("swell runs");
    let mut pipe = crate::support::until("the passphrase to be read", || {
        assert!(slow.try_wait().expect("a status").is_none(), "the deployment has ended");
        let flags = rustix::fs::OFlags::WRONLY | rustix::fs::OFlags::NONBLOCK | rustix::fs::OFlags::CLOEXEC;
        rustix::fs::open(fleet.path("pipe"), flags, rustix::fs::Mode::empty()).ok().map(std::fs::File::from)
    });

    fleet.says(&build, 0, &[]);
    fleet.sign_and_publish("web-1.release", "");
    pipe.write_all(b"unused\n").expect("a pipe");
    drop(pipe);

    let refused = slow.wait_with_output().expect("an end");
    assert_eq!(refused.status.code(), Some(REFUSED), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("arrived meanwhile"), "{refused:?}");
    until_done(&fleet, "web", "1");
}

#[test]
fn publishing_names_the_pins_in_its_way() {
    let fleet = begin();
    let pin = "--until 1d --key fleet/keys/operator.key --reason";
    let machine = fleet.machine(1).node();
    fleet.says(&format!("pin web --machine {machine} {pin} audit"), 0, &[]);
    fleet.says(&format!("pin schema {pin} freeze"), 0, &[]);
    for (version, kind, lists) in [("1", "config", false), ("2", "security-patch", true)] {
        fleet.says(&format!("{} --kind {kind}", building(&fleet, "web", version, "")), 0, &[]);
        fleet.says(&format!("release sign web-{version}.release {KEY}"), 0, &[]);
        let text =
            fleet.says(&format!("release publish web-{version}.release"), 0, &["1 of 3 machines by 1 pin"]);
        assert_eq!((text.contains("audit"), text.contains("freeze")), (lists, false));
    }
    assert_eq!(fleet.json("release publish web-2.release")["pins"][0]["reason"], "audit");
    until_known(&fleet, "web", "1");
    fleet.says(&format!("rollback web 1 {KEY} --force --out back"), 0, &["by 1 pin"]);

    let socket = fleet.machine(0).socket();
    let rotate = format!("fleet rotate --new operator --threshold operator=2 --socket {}", socket.display());
    fleet.says(&rotate, 0, &["policy 2 holds"]);
    fleet.says("pins", 0, &["audit", "freeze"]);
}

#[test]
fn a_new_fleet_gets_the_emergency_role_on_request() {
    let fleet = offline();
    assert_eq!(fleet.json("fleet show")["roles"].as_array().map(Vec::len), Some(4));
    fleet.says("fleet init --name other --dir other --emergency", 0, &["other/keys/emergency.key"]);
    let shown = fleet.json("fleet show --dir other");
    let role = &shown["roles"][4];
    assert_eq!((&role["role"], &role["here"]), (&"emergency".into(), &role["keys"]));
    let key = role["keys"][0].as_str().expect("a key");
    fleet.says(
        &format!("fleet rotate --dir other --remove emergency={key}"),
        0,
        &["no critical releases any more"],
    );
}

#[test]
fn signers_see_the_gates_and_what_changed() {
    let fleet = offline();
    fleet.says(&building(&fleet, "web", "1", ""), 0, &[]);
    fleet.says(&format!("release sign web-1.release {KEY}"), 0, &[]);
    let start = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(24 * 45);
    let gates = format!(
        "start = '{}'\nwindow = 'Mon-Fri 09:00-16:00 Europe/Paris'\nunavailable = {{ fleet = '1' }}\n",
        start.strftime("%F %H:%M UTC")
    );
    fleet.write("plan.toml", format!("{QUICK_PLAN}{gates}"));
    let build = format!("{} --from web-1.release --lane high", building(&fleet, "web", "2", ""));
    fleet.says(&format!("{build} --expires 30d"), REFUSED, &["expire"]);
    let expires = fleet.json(&format!("{build} --out elsewhere"))["expires"].as_i64().expect("a time");
    assert!(expires > start.as_second() + 7 * 24 * 3600);
    fleet.write("plan.toml", QUICK_PLAN);
    fleet.says(&format!("{} --lane high", building(&fleet, "schema", "1", "")), 0, &[]);
    fleet.says("release bundle schema-1.release elsewhere --out both", 0, &["expire when the last"]);
    assert_eq!(fleet.json("release show both")["parts"][0]["manifest"]["expires"], expires);
    std::fs::remove_dir_all(fleet.path("web-1.release")).expect("removed");
    let shown = fleet.says("release show elsewhere", 0, &["changes since 1 (sequence 1)"]);
    let added: Vec<&str> = shown.lines().filter_map(|line| line.trim().strip_prefix("+ ")).collect();
    for word in ["high", "Europe/Paris"] {
        assert!(added.iter().any(|line| line.contains(word)), "{word}");
    }
}

#[test]
fn releases_that_wait_for_each_other_are_not_signed() {
    let fleet = begin();
    let web = building(&fleet, "web", "2.0", "");
    fleet.says(&format!("{web} --requires schema>=12"), NOT_FOUND, &["build that version first"]);
    fleet.says(&building(&fleet, "schema", "12", "web >= 2"), 0, &["no release of it is done or under way"]);
    let cycle =
        ["wait for each other", "web 2.0 requires schema with sequence 1", "schema 12 needs web 2 or later"];
    fleet.says(&format!("{web} --requires schema>=12"), 0, &cycle);
    fleet.says(&format!("release sign web-2.0.release {KEY}"), REFUSED, &cycle);
    fleet.says(
        "release bundle web-2.0.release schema-12.release",
        REFUSED,
        &["none of these parts can go first"],
    );

    // The same holds once only the fleet knows the other release.
    fleet.says(&format!("release sign schema-12.release {KEY} --force"), 0, &["wait for each other"]);
    fleet.says("release publish schema-12.release --force", 0, &[]);
    std::fs::remove_dir_all(fleet.path("schema-12.release")).expect("removed");
    until_known(&fleet, "schema", "12");
    fleet.says(
        &format!("release sign web-2.0.release {KEY}"),
        REFUSED,
        &["schema 12 (sequence 1, under way)"],
    );
}

#[test]
fn a_bundle_goes_out_in_order_and_back_in_reverse() {
    let fleet = begin();
    for (component, version) in [("schema", "11"), ("web", "1")] {
        fleet.says(&building(&fleet, component, version, ""), 0, &[]);
        fleet.sign_and_publish(&format!("{component}-{version}.release"), "");
    }
    until_done(&fleet, "schema", "11");
    until_done(&fleet, "web", "1");
    fleet.says(&format!("rollback web 1 {KEY} --whole"), 0, &["already"]);

    fleet.says(&building(&fleet, "schema", "12", ""), 0, &[]);
    let web = format!("{} --requires schema>=12", building(&fleet, "web", "2", "schema >= 12"));
    fleet.says(&web, 0, &["schema 12 (sequence 2, in schema-12.release) is not published"]);
    fleet.says(
        "release bundle web-2.release schema-11.release",
        REFUSED,
        &["already knows a release of schema"],
    );
    let order = "schema 12, then web 2";
    fleet.says(
        "release bundle web-2.release schema-12.release --out both",
        0,
        &[order, "no longer requires schema"],
    );
    fleet.says("release publish both", REFUSED, &["its part schema has 0 of the 1 signatures"]);
    fleet.says(&format!("release sign both {KEY}"), 0, &[order, "part 2 of bundle"]);
    assert_eq!(fleet.json("release show both")["parts"][1]["manifest"]["uses"][0], "schema");
    // As if publishing had been cut off after the first part.
    fleet.says("release publish both/parts/schema", REFUSED, &["a part of a bundle"]);
    fleet.says("release publish both/parts/schema --force", 0, &[]);
    until_known(&fleet, "schema", "12");
    fleet.says("release publish both", 0, &["schema 12 was published already", "web 2 published"]);
    until_done(&fleet, "schema", "12");
    until_done(&fleet, "web", "2");
    for machine in fleet.machines() {
        let log = machine.log();
        assert!(!log.contains("it needs schema"), "a machine that refuses a part is passed over: {log}");
    }

    let offer = [
        "schema 12 is a part of a bundle",
        "to web 1, then schema 11",
        "refuse schema 11",
        "swell rollback web 1",
    ];
    fleet.says(&format!("rollback schema 11 {KEY} --out alone"), 0, &offer);
    fleet.says(&format!("rollback schema 11 {KEY} --whole"), USAGE, &["--yes"]);
    let text = fleet.says(
        &format!("rollback schema {KEY} --whole --yes"),
        0,
        &["web 1, then schema 11 is published"],
    );
    assert!(!text.contains("refuse schema") && !text.contains("refuse web"), "{text}");
    until_done(&fleet, "web", "1");
    until_done(&fleet, "schema", "11");
}
