//! Members that no agent has met count as current: they block nothing, and no release leaves them out.

use groundswell_protocol::committee::OWN_VOTERS_SINCE;
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::version::AgentVersion;

use crate::support::{Fleet, SLEEPS, until};

/// Enrols machines that never start.
fn enrol_absent(fleet: &Fleet, count: u8, options: &str) {
    let id = |number| KeyPair::from_seed(&[number; 32]).public().to_string();
    let ids: Vec<String> = (100..100 + count).map(id).collect();
    fleet.ok(&format!("fleet enrol {} {options} @a", ids.join(" ")));
}

/// Builds a version of `web`, and checks that it is for every member.
fn assert_leaves_nobody_out(fleet: &Fleet, version: &str, options: &str) {
    let built = fleet.json(&format!(
        "release build --component web --release-version {version} --tree web-{version} {options} @a"
    ));
    assert_eq!(built["needs_agent"], OWN_VOTERS_SINCE.to_string());
    assert_eq!(built["left_out"], 0, "{built}");
}

#[test]
fn a_removed_key_is_void_although_a_member_was_never_met() {
    let fleet = Fleet::joined(&["a"]);
    enrol_absent(&fleet, 1, "--no-elector");
    let old = fleet.ok("fleet key fleet/keys/release.key");
    let rotated = fleet.json(&format!("fleet rotate --new release --remove release={} @a", old.trim()));
    assert_eq!(rotated["advice"], serde_json::json!([]));
    assert!(fleet.directory().read_bundle().expect("a bundle").newest_policy().ended.is_some());

    fleet.ok(&format!("fleet rotate --needs-agent {} @a", AgentVersion::OWN));
}

#[test]
fn a_device_that_has_never_checked_in_blocks_nothing() {
    let mut fleet = Fleet::founded();
    fleet.join("a", "--component web.variables");
    fleet.admit(&["a"]);
    fleet.release("web", "1", SLEEPS, "");
    enrol_absent(&fleet, 1, "--device");
    fleet.says("env set web GREETING=hello --dry-run @a", 0, &["GREETING"]);
    fleet.add_script("web", "2", SLEEPS, "");
    assert_leaves_nobody_out(&fleet, "2", "");
}

#[test]
fn a_large_fleet_uses_every_feature_with_its_first_policy() {
    let fleet = Fleet::joined(&["a", "b", "c"]);
    enrol_absent(&fleet, 80, "--no-elector --labels class=absent");
    fleet.until_all("the large member list", |status| status.node.members.len() == 83);
    until("an answer from each voter", || {
        ["b", "c"]
            .iter()
            .all(|name| fleet.run(&format!("component clean --machine {name} --dry-run @a")).status.success())
    });
    assert!(fleet.directory().read_bundle().expect("a bundle").newest_policy().needs_agent.is_first());

    let definition = "replicas = 1
        ports.db = { address = 5432, from = ['10.0.0.0/8'] }
        state.failover = { after = '30s', lose_at_most = '2m' }";
    fleet.add_script("web", "1", SLEEPS, definition);
    assert_leaves_nobody_out(&fleet, "1", "--class default");
}
