//! Staging and production with releases of their own, steered by the command line: two jobs at once, a machine that was
//! off, the way back for one ring, and a machine that changes its ring.

use groundswell_lab::demo::fleet::enrolment;
use groundswell_protocol::trust::census::Enrolment;

use super::drafts::{COMPONENT, offline};
use crate::support::{Fleet, until};

const STAGING: &[usize] = &[0];
const PRODUCTION: &[usize] = &[1, 2, 3];
const PLAN: &str = "waves = ['100%']\ntrial = '1s'\nbake = '0s'\nbeacon_ms = 500";

fn two_rings() -> Fleet {
    let mut fleet = offline(4);
    let in_ring = |index: usize| {
        let ring = if STAGING.contains(&index) { "staging" } else { "production" };
        Enrolment { ring: ring.to_owned(), ..enrolment(fleet.machine(index).node()) }
    };
    fleet.enrol(&[0, 1, 2, 3].map(in_ring));
    fleet.write("plan.toml", PLAN);
    fleet.start_all();
    fleet
}

fn build(fleet: &Fleet, version: &str, audience: &str) {
    fleet.draft_with_size(version, 1, 1_024);
    let what = format!("--component {COMPONENT} --release-version {version} --tree trees/{version}");
    fleet.exits(&format!("release build {what} --plan plan.toml --out {version} {audience}"), 0);
    fleet.exits(&format!("release sign {version} --key fleet/keys/release.key"), 0);
}

/// Whether each job succeeded.
fn publish_at_once(fleet: &Fleet, versions: [&str; 2]) -> [bool; 2] {
    std::thread::scope(|scope| {
        let publish = |version| scope.spawn(move || fleet.run(&format!("release publish {version}")));
        versions.map(publish).map(|job| job.join().expect("no panic").status.success())
    })
}

#[test]
#[ignore = "long"]
fn each_ring_gets_and_leaves_its_own_releases() {
    let mut fleet = two_rings();
    let rivals = ["1a", "1b"];
    rivals.iter().for_each(|version| build(&fleet, version, ""));
    let published = publish_at_once(&fleet, rivals);
    assert_ne!(published[0], published[1], "one job wins, and the other is told");
    let first = rivals[usize::from(published[1])];
    fleet.until_installed(first, &fleet.all());

    build(&fleet, "2p", "--ring production");
    build(&fleet, "2s", "--ring staging");
    assert_eq!(publish_at_once(&fleet, ["2p", "2s"]), [true, true]);
    fleet.until_installed("2p", PRODUCTION);
    fleet.until_installed("2s", STAGING);

    let rollback = format!("rollback {COMPONENT} --key fleet/keys/release.key --yes");
    assert!(fleet.exits(&rollback, 2).contains("2s for environment staging"));
    fleet.kill(3);
    fleet.exits(&format!("{rollback} --ring production"), 0);
    until("production is back", || {
        [1, 2].map(|index| fleet.active_version(index)) == [Some(first.to_owned()), Some(first.to_owned())]
    });
    build(&fleet, "3s", "--ring staging");
    fleet.exits("release publish 3s", 0);
    fleet.until_installed("3s", STAGING);
    fleet.start(3);
    fleet.until_installed(first, PRODUCTION);

    let node = fleet.machine(0).node();
    let socket = fleet.machine(0).socket();
    fleet.exits(&format!("fleet enrol {node} --labels ring=production --socket {}", socket.display()), 0);
    fleet.until_installed(first, STAGING);
}
