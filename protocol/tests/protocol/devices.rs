//! Rollouts to devices: waves of whoever is on, and what holds them.

use std::ops::Range;

use groundswell_protocol::device::waves::DeviceTally;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Failure, RolloutId, VoteState};
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::{Event, Input};
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::trust::rings::Ring;

use crate::fleet::fixtures::plan;
use crate::fleet::labelled::MINUTE;
use crate::fleet::{FIRST, Fleet};

fn waves() -> Plan {
    Plan { ladder: vec![Rung::Nodes(1), Rung::Nodes(3), Rung::Nodes(8)], bake_s: 10, ..plan() }
}

pub(crate) fn for_kiosks(manifest: &mut Manifest) {
    manifest.select.classes = vec!["kiosk".to_owned()];
}

impl Fleet {
    fn switch_on(&mut self, nodes: Range<usize>) {
        nodes.for_each(|node| self.start(node));
    }

    fn devices_of(&self, rollout: RolloutId) -> DeviceTally {
        self.rollout(0, rollout).unwrap().gates.devices[0]
    }

    fn hold_of(&self, rollout: RolloutId) -> Hold {
        self.rollout(0, rollout).unwrap().hold
    }

    fn ending_of(&self, rollout: RolloutId) -> Option<Ending> {
        self.rollout(0, rollout).unwrap().ending
    }

    #[track_caller]
    fn await_version(&mut self, nodes: Range<usize>, version: &str) {
        let have = |fleet: &Self| nodes.clone().all(|node| fleet.runs(node, version));
        assert!(
            self.run_until(MINUTE.times(10), have),
            "{:#?}",
            self.status(0).rollouts.last().map(|one| (one.hold, &one.gates.devices))
        );
    }

    /// The device that first enters this stage.
    fn await_first(&mut self, rollout: RolloutId, stage: Stage) -> usize {
        assert!(self.run_until(MINUTE, |fleet| !fleet.entered(rollout, stage).is_empty()));
        self.entered(rollout, stage)[0].1
    }

    /// Switches a device off for good as soon as it has switched to the version.
    fn brick(&mut self, version: &str, span: Span) -> usize {
        let end = self.now + span;
        let mut bricked = 0;
        let hit = |fleet: &Self| {
            fleet.running().find(|node| fleet.machines[*node].line.is_some() && fleet.runs(*node, version))
        };
        while self.run_until(end.since(self.now), |fleet| hit(fleet).is_some()) {
            self.crash(hit(self).unwrap());
            bricked += 1;
        }
        bricked
    }
}

#[test]
fn a_release_waits_out_the_night_and_goes_to_whoever_comes_in_waves() {
    let mut fleet = Fleet::with_devices(3, 40, |_, _| {});
    let rollout = fleet.publish_to_devices(1, waves(), for_kiosks);
    fleet.advance(MINUTE.times(10));
    assert_eq!((fleet.hold_of(rollout), fleet.ending_of(rollout)), (Hold::Devices, None));

    fleet.switch_on(3..17);
    fleet.await_version(3..17, "1");
    // When each began, fewer had begun than the ladder allows for those that had baked.
    let began = fleet.entered(rollout, Stage::Trial);
    let passed = fleet.entered(rollout, Stage::Healthy);
    for (before, (at, _)) in began.iter().enumerate() {
        let good = passed.iter().filter(|(since, _)| *since + Span::seconds(10) <= *at).count();
        let wave = [1, 3, 8].into_iter().find(|wave| *wave > good).unwrap_or(40);
        assert!(before < wave + wave / 2, "{before} before it, with {good} good");
    }
    assert!(fleet.run_until(MINUTE.times(3), |fleet| fleet.ending_of(rollout) == Some(Ending::Done)));
    assert_eq!(fleet.devices_of(rollout).good, 14);
    fleet.switch_on(17..43);
    fleet.await_version(17..43, "1");
    assert!(fleet.run_until(MINUTE, |fleet| fleet.all_at(rollout, Stage::Confirmed)
        || (3..43).all(|node| fleet.stage(node, rollout) == Some(Stage::Confirmed))));
    let seen = fleet
        .status(1)
        .members
        .iter()
        .filter(|one| one.device.as_ref().is_some_and(|device| device.is_on))
        .count();
    assert_eq!(seen, 40, "each hub knows of those that came to the others");
}

#[test]
fn a_release_that_bricks_devices_holds_after_two_even_if_all_jurors_restart() {
    let mut fleet = Fleet::with_devices(3, 30, |_, _| {});
    fleet.switch_on(3..33);
    let rollout = fleet.publish_to_devices(1, waves(), for_kiosks);
    assert_eq!(fleet.brick("1", MINUTE.times(10)), 2);
    assert_eq!((fleet.hold_of(rollout), fleet.devices_of(rollout).missing), (Hold::DevicesMissing, 2));
    (0..3).for_each(|hub| fleet.crash(hub));
    fleet.switch_on(0..3);
    assert_eq!(fleet.brick("1", MINUTE.times(10)), 0);
    assert_eq!((fleet.hold_of(rollout), fleet.ending_of(rollout)), (Hold::DevicesMissing, None));

    fleet.command(0, rollout, Instruction::Promote(5));
    assert_eq!(fleet.brick("1", MINUTE.times(5)), 3, "an operator lets as many more begin as they say");
}

#[test]
fn devices_go_in_waves_also_when_the_release_is_done_before_they_come() {
    let mut fleet = Fleet::with_devices(3, 20, |_, _| {});
    let rollout = fleet.publish_to_devices(1, waves(), |_| {});
    assert!(fleet.run_until(MINUTE.times(3), |fleet| fleet.all_at(rollout, Stage::Confirmed)));
    fleet.switch_on(3..23);
    assert_eq!(fleet.brick("1", MINUTE.times(10)), 2);
    assert!(fleet.devices_of(rollout).is_held(), "{:?}", fleet.devices_of(rollout));
    assert!(fleet.runs(0, "1"));
}

#[test]
fn a_release_that_cuts_the_network_goes_back_by_itself_and_is_stopped() {
    let mut fleet = Fleet::with_devices(3, 12, |_, _| {});
    fleet.cuts_off.insert(Digest::of(b"1"));
    fleet.switch_on(3..15);
    let rollout = fleet.publish_to_devices(1, waves(), for_kiosks);
    assert!(fleet.run_until(MINUTE.times(10), |fleet| fleet.ending_of(rollout) == Some(Ending::Stopped)));
    fleet.await_version(3..15, FIRST);
    assert!(fleet.tried(rollout).len() <= 3, "{:?}", fleet.tried(rollout));
}

#[test]
fn a_device_that_loses_its_network_anyway_does_not_blame_the_release() {
    let mut fleet = Fleet::with_devices(3, 1, |_, _| {});
    fleet.start(3);
    let rollout = fleet.publish_to_devices(1, waves(), for_kiosks);
    fleet.await_first(rollout, Stage::Trial);
    fleet.partition(&[&[0, 1, 2], &[3]]);
    fleet.advance(MINUTE.times(5));
    assert!(fleet.runs(3, FIRST));
    fleet.partition(&[]);
    assert!(fleet.run_until(MINUTE.times(5), |fleet| fleet.ending_of(rollout) == Some(Ending::Done)));
    let blamed =
        |_, event: &Event| matches!(event, Event::Vote { state: VoteState::Failed(Failure::Recovered), .. });
    assert_eq!(fleet.count_events(blamed), 0);
}

#[test]
fn a_bake_goes_on_after_an_orderly_shutdown_and_another_device_stands_in() {
    let mut fleet = Fleet::with_devices(3, 2, |_, _| {});
    fleet.switch_on(3..5);
    let rollout = fleet.publish_to_devices(1, Plan { bake_s: 60, ..waves() }, for_kiosks);
    let first = fleet.await_first(rollout, Stage::Healthy);
    fleet.advance(Span::seconds(45));
    fleet.shut_down(first);
    assert!(fleet.run_until(MINUTE.times(3), |fleet| fleet.ending_of(rollout) == Some(Ending::Done)));
    assert_eq!((fleet.devices_of(rollout).good, fleet.devices_of(rollout).left), (1, 1));
    fleet.start(first);
    assert!(!fleet.run_until(Span::seconds(10), |fleet| fleet.devices_of(rollout).good == 2));
    assert!(fleet.run_until(Span::seconds(10), |fleet| fleet.devices_of(rollout).good == 2));
}

#[test]
fn failures_on_devices_stop_it_and_one_that_was_off_goes_back_when_it_returns() {
    let mut fleet = Fleet::with_devices(3, 10, |_, _| {});
    fleet.start(3);
    let rollout = fleet.publish_to_devices(1, waves(), for_kiosks);
    assert!(fleet.run_until(MINUTE, |fleet| fleet.devices_of(rollout).good == 1));
    fleet.shut_down(3);
    (4..13).for_each(|node| fleet.set_unhealthy(node, "1", true));
    fleet.switch_on(4..13);
    assert!(fleet.run_until(MINUTE.times(5), |fleet| fleet.ending_of(rollout) == Some(Ending::Stopped)));
    assert!(fleet.tried(rollout).len() <= 5);
    fleet.start(3);
    fleet.await_version(3..13, FIRST);
}

#[test]
fn the_devices_of_a_later_ring_wait_for_its_approval() {
    let mut fleet =
        Fleet::with_devices(3, 6, |node, one| one.ring = if node < 5 { "test" } else { "shops" }.into());
    fleet.switch_on(3..9);
    let rings = [("test", false), ("shops", true)]
        .map(|(name, approve)| Ring { name: name.to_owned(), approve, ..Ring::default() })
        .into();
    let rollout = fleet.publish_to_devices(1, Plan { rings, ..waves() }, for_kiosks);
    assert!(fleet.run_until(MINUTE.times(5), |fleet| fleet.hold_of(rollout) == Hold::Approval));
    fleet.advance(MINUTE.times(5));
    assert_eq!(fleet.tried(rollout), [3, 4].into());
    fleet.command(0, rollout, Instruction::Approve(1));
    fleet.await_version(3..9, "1");
}

#[test]
fn no_device_begins_without_a_quorum_or_while_paused() {
    let mut fleet = Fleet::with_devices(3, 4, |_, _| {});
    let rollout = fleet.publish_to_devices(1, waves(), for_kiosks);
    fleet.advance(MINUTE);
    fleet.crash(1);
    fleet.crash(2);
    fleet.switch_on(3..7);
    fleet.advance(MINUTE.times(5));
    fleet.command(0, rollout, Instruction::Flow { counter: 1, pause: true });
    fleet.start(1);
    fleet.advance(MINUTE.times(5));
    assert_eq!(fleet.tried(rollout).len(), 0);
    fleet.command(0, rollout, Instruction::Flow { counter: 2, pause: false });
    fleet.await_version(3..7, "1");
}

#[test]
fn a_drawn_jury_lets_devices_in_through_hubs_that_do_not_judge() {
    let mut fleet = Fleet::with_devices(70, 6, |_, _| {});
    fleet.switch_on(70..76);
    fleet.publish_to_devices(1, Plan { beacon_ms: 10_000, bake_s: 1, ..waves() }, for_kiosks);
    fleet.await_version(70..76, "1");
}

#[test]
fn a_release_that_fails_on_the_first_device_reaches_no_second() {
    let mut fleet = Fleet::with_devices(3, 4, |_, _| {});
    (3..7).for_each(|node| fleet.set_unhealthy(node, "1", true));
    fleet.switch_on(3..7);
    let rollout = fleet.publish_to_devices(1, waves(), for_kiosks);
    assert!(fleet.run_until(MINUTE.times(5), |fleet| fleet.ending_of(rollout) == Some(Ending::Stopped)));
    assert_eq!(fleet.tried(rollout).len(), 1);
}

#[test]
fn a_release_waits_for_a_device_without_space_and_the_hub_knows_why() {
    let mut fleet = Fleet::with_devices(1, 1, |_, _| {});
    fleet.switch_on(1..2);
    fleet.disk_full.insert(1);
    let rollout = fleet.publish_to_devices(1, Plan { hold_s: 60, ..waves() }, for_kiosks);
    fleet.advance(MINUTE.times(30));
    assert_eq!((fleet.ending_of(rollout), fleet.hold_of(rollout)), (None, Hold::Devices));
    let said = fleet.status(0).members.into_iter().find_map(|one| one.device).unwrap().behind;
    assert!(said[0].note.contains("the disk is full"), "{said:?}");
    fleet.disk_full.clear();
    fleet.await_version(1..2, "1");
}

#[test]
fn a_busy_machine_switches_when_it_is_free_or_at_the_signed_limit() {
    let mut fleet = Fleet::with_devices(1, 2, |_, _| {});
    fleet.switch_on(1..3);
    (0..3).for_each(|node| drop(fleet.input(node, Input::Busy(Some("till".to_owned())))));
    let began = fleet.now;
    let all = Plan { ladder: vec![Rung::Permille(1000)], busy_s: Some(300), ..waves() };
    let rollout = fleet.publish_to_devices(1, all, |_| {});
    fleet.advance(MINUTE);
    assert_eq!(fleet.tried(rollout).len(), 0);
    fleet.input(0, Input::Busy(None));
    fleet.advance(MINUTE.times(2));
    assert_eq!(fleet.tried(rollout), [0].into());
    fleet.input(1, Input::Busy(None));
    fleet.advance(Span::seconds(10));
    assert_eq!(fleet.tried(rollout), [0, 1].into());
    // Switching it off and on does not begin the limit anew.
    fleet.shut_down(2);
    fleet.start(2);
    fleet.input(2, Input::Busy(Some("till".to_owned())));
    fleet.await_version(2..3, "1");
    assert!((360..430).contains(&(fleet.now.since(began).0 / 1000)), "{:?}", fleet.now.since(began));
}

#[test]
fn a_device_that_only_asks_for_a_place_is_not_shown_as_trying() {
    let mut fleet = Fleet::with_devices(3, 12, |_, _| {});
    let rollout = fleet.publish_to_devices(1, Plan { bake_s: 60, ..waves() }, for_kiosks);
    fleet.advance(MINUTE);
    fleet.switch_on(3..15);
    fleet.advance(Span::seconds(40));
    let votes = fleet.rollout(0, rollout).unwrap().votes;
    let shown =
        votes.iter().filter(|vote| matches!(vote.state, Some(VoteState::Trying | VoteState::Healthy)));
    assert!(shown.count() <= fleet.devices_of(rollout).begun() as usize, "{votes:?}");
    assert!(fleet.entered(rollout, Stage::Announcing).len() > fleet.devices_of(rollout).begun() as usize);
}
