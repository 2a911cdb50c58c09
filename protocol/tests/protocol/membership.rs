//! Releases that outlive the census that they pin.

use groundswell_protocol::bounds::CENSUSES_MAX;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::{NodeId, PublicKey};
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::plan::Plan;

use crate::fleet::Fleet;
use crate::fleet::fixtures::plan;
use crate::lifecycle::MINUTE;

#[test]
fn an_old_census_that_fills_a_frame_waits_for_its_manifest() {
    let mut fleet = Fleet::new(2);
    fleet.crash(1);
    let own: Vec<NodeId> = fleet.machines.iter().map(|machine| machine.id).collect();
    let many: Vec<NodeId> = (0..500_u32)
        .map(|number| PublicKey(Digest::of(&number.to_le_bytes()).0))
        .chain(own.clone())
        .collect();
    let (pinned, census) = fleet.fixtures.next_census(2, 1, &many, &fleet.fixtures.enrol);
    let mut manifest = fleet.fixtures.manifest(1, "1.0");
    manifest.census = pinned.id;
    let (rollout, release) = fleet.sign_for(manifest, &census);
    fleet.submit(0, pinned.signed);
    fleet.submit(0, release);
    for version in (3..).take(CENSUSES_MAX + 1) {
        let (later, _) = fleet.fixtures.next_census(version, 1, &own, &fleet.fixtures.enrol);
        fleet.submit(0, later.signed);
    }
    fleet.advance(MINUTE);
    fleet.start(1);
    assert!(fleet.run_until(MINUTE.times(5), |fleet| fleet.rollout(1, rollout).is_some()));
}

#[test]
fn a_machine_that_is_retired_before_its_trial_is_not_waited_for() {
    for is_running in [false, true] {
        let mut fleet = Fleet::labelled(5, |_| ("z", "r"));
        fleet.fetch_ms.insert(0, 3_600_000);
        let rollout = fleet.publish_plan(Plan { stage_s: 600, hold_s: 900, ..plan() });
        fleet.advance(Span::seconds(30));
        if !is_running {
            fleet.crash(0);
        }
        assert_eq!(fleet.seen(rollout).ending, None);
        let others: Vec<NodeId> = fleet.machines[1..].iter().map(|machine| machine.id).collect();
        let (census, _) = fleet.fixtures.next_census(2, 1, &others, &fleet.fixtures.enrol);
        fleet.submit(4, census.signed);
        let is_done = |fleet: &Fleet| (1..5).all(|node| fleet.stage(node, rollout) == Some(Stage::Confirmed));
        assert!(fleet.run_until(Span::seconds(30), is_done), "{:?}", fleet.seen(rollout).tally);
    }
}
