//! Approvals and pins as operators type them.

use std::process::Stdio;

use super::release_web;
use crate::support::Fleet;

#[test]
fn a_ring_waits_for_its_approval_and_a_machine_for_its_pin() {
    let mut fleet = Fleet::founded();
    for (name, ring) in [("a", "staging"), ("b", "production"), ("canary", "production")] {
        fleet.join(name, &format!("--labels ring={ring}"));
    }
    fleet.admit(&["a", "b", "canary"]);
    release_web(&fleet, "1.0", "", "");
    let pin = "--until 1h --reason audit @a";
    fleet.says(&format!("pin wbe {pin}"), 4, &["did you mean `web`"]);
    fleet.says(&format!("pin --ring stagin {pin}"), 4, &["did you mean `staging`"]);
    fleet.says(&format!("pin --machine canry {pin}"), 4, &["did you mean `canary`"]);
    fleet.says(&format!("pin web --at 1.00 {pin}"), 4, &["did you mean `1.0`"]);
    fleet.ok(&format!("pin web --machine Canary --at 1.0 {pin}"));
    fleet.says("pin web --machine canary --until 5m --reason other @b", 6, &["--replace"]);

    fleet.plan.push_str("\nrings = ['staging', 'production']\napprove = ['production']");
    fleet.publish_files(
        "web",
        "1.1",
        &[("server", "#!/bin/sh\nexec sleep 600\n"), ("component.toml", "run = ['./server']")],
    );
    fleet
        .until_prints("rollout explain web @b", "It waits until an operator approves environment production");
    fleet.says("rollout promote web --yes @b", 6, &["not approved"]);
    assert!(fleet.ok("rollout approve web --dry-run @b").contains("1 of 1 machine healthy"));
    assert_eq!(fleet.json("rollout approve web --reason change-7 @b")["news"], true);
    fleet.until_prints(
        "rollout explain web @canary",
        "done in the fleet, and this machine takes it when its wait ends",
    );
    assert!(fleet.ok("rollout show web @b").contains("change-7"));
    assert!(fleet.ok("status @a").contains("web is kept at 1.0 on canary"));
    assert!(fleet.ok(&format!("pin web --machine b --at 1.0 {pin}")).contains("web 1.1 already runs on b"));

    fleet.says("unpin --machine canary @a", 4, &["`swell unpin web --machine canary`"]);
    fleet.ok("unpin web --machine canary @a");
    fleet.until_confirmed("web", "1.1");
}

#[test]
fn of_two_operators_who_pin_at_once_the_loser_is_told() {
    let fleet = Fleet::joined(&["a", "b"]);
    let start = |name| {
        let mut command = fleet.command(&format!("pin --until 1h --reason {name} @{name}"));
        (name, command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
    };
    let mut codes = ["a", "b"].map(start).map(|(name, mut command)| (command.wait().unwrap().code(), name));
    codes.sort();
    assert_eq!(codes.map(|(code, _)| code), [Some(0), Some(6)]);
    assert_eq!(fleet.json("pins @a")["pins"][0]["reason"], codes[0].1);
}
