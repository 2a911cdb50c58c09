//! Revoking a stolen release key with `swell fleet rotate`.

use std::sync::Arc;
use std::time::Duration;

use groundswell_api::client::ClientErrorKind;
use groundswell_protocol::facts::{Fact, Statement};
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::keys;

use super::drafts::begin;
use super::trees;
use crate::support::{assert_holds_for, block_on};

#[test]
fn after_a_rotation_the_old_key_stops_nothing() {
    let mut fleet = begin(3);
    let done = fleet.publish_tree("1.0", 1, &[], trees::plan());
    fleet.until_installed("1.0", &fleet.all());

    let stolen = keys::read(&fleet.directory().key_path(RoleName::Release, 1)).expect("a key");
    let answer = fleet.json(&format!("fleet rotate --new release --remove release={} @n01", stolen.public()));
    assert_eq!((&answer["policy"], &answer["advice"]), (&2.into(), &serde_json::json!([])), "{answer}");
    fleet.until_all("everybody has the new policy", |status| status.node.policy == 2);

    let duplicate = Manifest { version: "stolen".to_owned(), ..done.manifest().as_ref().clone() };
    let duplicate = Fact::sign(done.fleet(), Statement::Manifest(Arc::new(duplicate)), &[&stolen]);
    for index in fleet.all() {
        let error = block_on(fleet.client(index).submit(&duplicate.signed)).expect_err("the key is gone");
        assert_eq!(error.kind, ClientErrorKind::Refused, "{error}");
    }
    // A node that joins later still installs the done release signed by the old key.
    let late = fleet.add_member("late");
    fleet.until_installed("1.0", &[late]);
    assert_holds_for(Duration::from_secs(2), "1.0 runs", || fleet.all_hold(&fleet.all(), "1.0"));
}
