//! Tests critical releases, needs, bundles and their rollbacks through the command line, against real agents.

#![cfg(target_os = "linux")]

mod contents;
mod fixture;

use fixture::{KEY, Operator, QUICK_PLAN};

const USAGE: i32 = 2;
const BAD_INPUT: i32 = 3;
const NOT_FOUND: i32 = 4;
const REFUSED: i32 = 6;

#[tokio::test]
async fn a_critical_release_needs_the_emergency_role_and_skips_the_policys_pace() {
    let operator = Operator::start().await;
    let build = operator.building("web", "1", "");
    let critical = format!("{build} --lane Critical");
    operator.says(&critical, REFUSED, &["fleet rotate --new emergency"]);
    operator.write("limits.toml", "ladder = [{ nodes = 1 }]\ntrial_s = 600\n[emergency]\ntrial_s = 2\n");
    let socket = operator.fleet.machines()[0].socket();
    let rotate = format!("fleet rotate --socket {}", socket.display());
    operator.says(
        &format!("{rotate} --new emergency --new emergency --threshold emergency=2"),
        0,
        &["emergency-2.key"],
    );
    operator.says(&format!("{rotate} --limits limits.toml"), 0, &[]);
    operator.says(
        "fleet show",
        0,
        &["emergency 2 of 2 must sign", "critical releases: any waves; a trial of 2.0 s at least"],
    );
    operator.says(&build, REFUSED, &["600"]);
    operator.says(&critical, 0, &["lane critical: trial 2.0 s"]);

    let missing = |number: u32| format!("{number} of the 2 signatures of the emergency role");
    operator.says(
        &format!("release sign web-1.release {KEY}"),
        0,
        &[&missing(0), "--key EMERGENCY_KEY_FILE"],
    );
    operator.says("release sign web-1.release --key fleet/keys/emergency.key", 0, &[&missing(1)]);
    operator.says("release publish web-1.release", REFUSED, &[&missing(1), "release sign web-1.release"]);
    operator.says(
        "release sign web-1.release --key fleet/keys/emergency-2.key",
        0,
        &["next: swell release publish"],
    );
    operator.says("release publish web-1.release", 0, &[]);
    operator.until_done("web", "1").await;

    // Going back to it is no emergency, so the policy's pace applies.
    let back = operator.json(&format!("rollback web 1 {KEY} --force --out back.release"));
    let plan = &back["review"]["manifest"]["plan"];
    assert_eq!((&plan["lane"], &plan["trial_s"]), (&"high".into(), &600.into()));
    operator.says(
        "release sign back.release --key fleet/keys/emergency.key",
        BAD_INPUT,
        &["is not critical"],
    );
}

#[tokio::test]
async fn publishing_names_the_pins_in_its_way() {
    let operator = Operator::start().await;
    let pin = "--until 1d --key fleet/keys/operator.key --reason";
    let machine = operator.fleet.machines()[1].node();
    operator.says(&format!("pin web --machine {machine} {pin} audit"), 0, &[]);
    operator.says(&format!("pin schema {pin} freeze"), 0, &[]);
    for (version, kind, lists) in [("1", "config", false), ("2", "security-patch", true)] {
        operator.says(&format!("{} --kind {kind}", operator.building("web", version, "")), 0, &[]);
        operator.says(&format!("release sign web-{version}.release {KEY}"), 0, &[]);
        let text = operator.says(
            &format!("release publish web-{version}.release"),
            0,
            &["1 of 3 machines by 1 pin"],
        );
        assert_eq!((text.contains("audit"), text.contains("freeze")), (lists, false));
    }
    assert_eq!(operator.json("release publish web-2.release")["pins"][0]["reason"], "audit");
    operator.until_known("web", "1").await;
    operator.says(&format!("rollback web 1 {KEY} --force --out back"), 0, &["by 1 pin"]);

    let socket = operator.fleet.machines()[0].socket();
    let rotate = format!("fleet rotate --new operator --threshold operator=2 --socket {}", socket.display());
    operator.says(&rotate, 0, &["too few operator signatures count now for 2 pins"]);
}

#[test]
fn a_new_fleet_gets_the_emergency_role_on_request() {
    let operator = Operator::offline();
    assert_eq!(operator.json("fleet show")["roles"].as_array().map(Vec::len), Some(4));
    operator.says("fleet init --name other --dir other --emergency", 0, &["other/keys/emergency.key"]);
    let shown = operator.json("fleet show --dir other");
    let role = &shown["roles"][4];
    assert_eq!(
        (&role["role"], &role["here"], &shown["needs_agent"]),
        (&"emergency".into(), &role["keys"], &"0.2.0".into())
    );
    let key = role["keys"][0].as_str().expect("a key");
    operator.says(
        &format!("fleet rotate --dir other --remove emergency={key}"),
        0,
        &["no critical releases any more"],
    );
}

#[test]
fn signers_see_the_gates_and_what_changed() {
    let operator = Operator::offline();
    operator.says(&operator.building("web", "1", ""), 0, &[]);
    operator.says(&format!("release sign web-1.release {KEY}"), 0, &[]);
    let start = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(24 * 45);
    let gates = format!(
        "start = '{}'\nwindow = 'Mon-Fri 09:00-16:00 Europe/Paris'\nunavailable = {{ fleet = '1' }}\n",
        start.strftime("%F %H:%M UTC")
    );
    operator.write("plan.toml", &format!("{QUICK_PLAN}{gates}"));
    let build = format!("{} --from web-1.release --lane high", operator.building("web", "2", ""));
    operator.says(&format!("{build} --expires-days 30"), REFUSED, &["expire"]);
    let expires = operator.json(&format!("{build} --out elsewhere"))["expires"].as_i64().expect("a time");
    assert!(expires > start.as_second() + 7 * 24 * 3600);
    operator.write("plan.toml", QUICK_PLAN);
    operator.says(&format!("{} --lane high", operator.building("schema", "1", "")), 0, &[]);
    operator.says("release bundle schema-1.release elsewhere --out both", 0, &["expire when the last"]);
    assert_eq!(operator.json("release show both")["parts"][0]["manifest"]["expires"], expires);
    std::fs::remove_dir_all(operator.path("web-1.release")).expect("removed");
    let shown = operator.says("release show elsewhere", 0, &["changes since 1 (sequence 1)"]);
    let added: Vec<&str> = shown.lines().filter_map(|line| line.trim().strip_prefix("+ ")).collect();
    for word in ["high", "Europe/Paris"] {
        assert!(added.iter().any(|line| line.contains(word)), "{word}");
    }
}

#[tokio::test]
async fn releases_that_wait_for_each_other_are_not_signed() {
    let operator = Operator::start().await;
    let web = operator.building("web", "2.0", "");
    operator.says(&format!("{web} --requires schema>=12"), NOT_FOUND, &["build that version first"]);
    operator.says(
        &operator.building("schema", "12", "web >= 2"),
        0,
        &["no release of it is done or under way"],
    );
    let cycle =
        ["wait for each other", "web 2.0 requires schema with sequence 1", "schema 12 needs web 2 or later"];
    operator.says(&format!("{web} --requires schema>=12"), 0, &cycle);
    operator.says(&format!("release sign web-2.0.release {KEY}"), REFUSED, &cycle);
    operator.says(
        "release bundle web-2.0.release schema-12.release",
        REFUSED,
        &["none of these parts can go first"],
    );

    // The same holds once only the fleet knows the other release.
    operator.says(&format!("release sign schema-12.release {KEY} --force"), 0, &["wait for each other"]);
    operator.says("release publish schema-12.release --force", 0, &[]);
    std::fs::remove_dir_all(operator.path("schema-12.release")).expect("removed");
    operator.until_known("schema", "12").await;
    operator.says(
        &format!("release sign web-2.0.release {KEY}"),
        REFUSED,
        &["schema 12 (sequence 1, under way)"],
    );
}

#[tokio::test]
async fn a_bundle_goes_out_in_order_and_back_in_reverse() {
    let operator = Operator::start().await;
    for (component, version) in [("schema", "11"), ("web", "1")] {
        operator.says(&operator.building(component, version, ""), 0, &[]);
        operator.publish(&format!("{component}-{version}.release"));
    }
    operator.until_done("schema", "11").await;
    operator.until_done("web", "1").await;
    operator.says(&format!("rollback web 1 {KEY} --whole"), 0, &["already"]);

    operator.says(&operator.building("schema", "12", ""), 0, &[]);
    let web = format!("{} --requires schema>=12", operator.building("web", "2", "schema >= 12"));
    operator.says(&web, 0, &["schema 12 (sequence 2, in schema-12.release) is not published"]);
    operator.says(
        "release bundle web-2.release schema-11.release",
        REFUSED,
        &["already knows a release of schema"],
    );
    let order = "schema 12, then web 2";
    operator.says(
        "release bundle web-2.release schema-12.release --out both",
        0,
        &[order, "no longer requires schema"],
    );
    operator.says("release publish both", REFUSED, &["its part schema has 0 of the 1 signatures"]);
    operator.says(&format!("release sign both {KEY}"), 0, &[order, "part 2 of bundle"]);
    assert_eq!(operator.json("release show both")["parts"][1]["manifest"]["uses"][0], "schema");
    // As if publishing had been cut off after the first part.
    operator.says("release publish both/parts/schema", REFUSED, &["a part of a bundle"]);
    operator.says("release publish both/parts/schema --force", 0, &[]);
    operator.until_known("schema", "12").await;
    operator.says("release publish both", 0, &["schema 12 was published already", "web 2 published"]);
    operator.until_done("schema", "12").await;
    operator.until_done("web", "2").await;
    for machine in operator.fleet.machines() {
        let log = std::fs::read_to_string(machine.log()).expect("a log");
        assert!(!log.contains("it needs schema"), "a machine that refuses a part is passed over: {log}");
    }

    let offer = [
        "schema 12 is a part of a bundle",
        "to web 1, then schema 11",
        "refuse schema 11",
        "swell rollback web 1",
    ];
    operator.says(&format!("rollback schema 11 {KEY} --out alone"), 0, &offer);
    operator.says(&format!("rollback schema 11 {KEY} --whole"), USAGE, &["--yes"]);
    let text = operator.says(
        &format!("rollback schema {KEY} --whole --yes"),
        0,
        &["web 1, then schema 11 is published"],
    );
    assert!(!text.contains("refuse"));
    operator.until_done("web", "1").await;
    operator.until_done("schema", "11").await;
}
