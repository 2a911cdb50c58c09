//! Releases that outlive the census that they pin.

use groundswell_protocol::bounds::CENSUSES_MAX;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::{NodeId, PublicKey};

use crate::fleet::Fleet;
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
