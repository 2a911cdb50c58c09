//! Upgrades of the operating system: rollouts that cannot be undone.

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::upgrades::UpgradePhase;
use groundswell_protocol::node::{Event, Input};
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest};
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::trust::unavailable::Unavailable;
use groundswell_protocol::version::AgentVersion;
use proptest::prelude::*;
use proptest::sample::Index;

use super::fleet::Fleet;
use super::fleet::fixtures::plan;
use super::fleet::labelled::MINUTE;

fn fleet(count: usize) -> Fleet {
    Fleet::labelled(count, |_| ("z", "r"))
}

fn one_at_a_time() -> Plan {
    let unavailable = Unavailable { zone: None, fleet: Some(Rung::Nodes(1)) };
    Plan { unavailable, trial_s: 5, bake_s: 0, stage_s: 180, hold_s: 3_600, ..plan() }
}

impl Fleet {
    fn publish_upgrade(&mut self, sequence: u64) -> RolloutId {
        self.publish_manifest(Manifest {
            kind: ComponentKind::Kernel,
            definition: Some(String::new()),
            needs_agent: AgentVersion::PREVIOUS,
            ..self.manifest_of("swell.os", sequence, one_at_a_time())
        })
    }

    /// Takes the first machine out of service, as its driver would.
    fn await_canary(&mut self, rollout: RolloutId) -> usize {
        assert!(self.run_until(MINUTE, |fleet| !fleet.entered(rollout, Stage::Trial).is_empty()));
        let canary = self.tried(rollout).pop_first().unwrap();
        self.input(canary, Input::Upgrading(UpgradePhase::OutOfService));
        canary
    }

    /// Lets time pass, and takes each machine out of service that begins a release.
    fn advance_with_driver(&mut self, span: Span) {
        let end = self.now + span;
        let mut read = 0;
        loop {
            while let Some((_, node, event)) = self.events.get(read) {
                let node = *node;
                let has_begun = matches!(event, Event::Stage { to: Stage::Activating, .. });
                read += 1;
                if has_begun && !self.machines[node].is_out_of_service {
                    self.machines[node].is_out_of_service = true;
                    self.input(node, Input::Upgrading(UpgradePhase::OutOfService));
                }
            }
            if !self.run_until(end.since(self.now), |fleet| fleet.events.len() > read) {
                return;
            }
        }
    }

    fn await_ending(&mut self, rollout: RolloutId, ending: Ending) {
        let has_ended = |fleet: &Self| {
            fleet
                .running()
                .all(|node| fleet.rollout(node, rollout).is_some_and(|seen| seen.ending == Some(ending)))
        };
        assert!(self.run_until(MINUTE.times(10), has_ended), "tried by {:?}", self.tried(rollout));
    }
}

#[test]
fn a_harmed_machine_holds_back_upgrades_but_no_application_until_it_is_healthy() {
    for seed in 0..4 {
        let mut fleet = fleet(5);
        fleet.seed(seed);
        fleet.network.loss_permille = 20 * seed;
        for node in 0..5 {
            fleet.set_unhealthy(node, "swell.os-1", true);
        }
        let bad = fleet.publish_upgrade(1);
        let canary = fleet.await_canary(bad);
        fleet.await_ending(bad, Ending::Stopped);
        assert_eq!(fleet.tried(bad).len(), 1);

        let next = fleet.publish_upgrade(2);
        fleet.advance(MINUTE.times(2));
        let fix = fleet.publish_plan(one_at_a_time());
        fleet.await_all(fix, Stage::Confirmed);
        assert!(fleet.tried(next).iter().all(|node| *node == canary), "seed {seed}");

        fleet.input(canary, Input::Upgrading(UpgradePhase::None));
        fleet.await_ending(next, Ending::Done);
    }
}

#[test]
fn a_machine_that_never_returns_stops_it_and_its_place_never_expires() {
    let mut fleet = fleet(5);
    let bad = fleet.publish_upgrade(1);
    let canary = fleet.await_canary(bad);
    fleet.crash(canary);
    fleet.advance(Span::seconds(170));
    assert!(fleet.running().all(|node| fleet.rollout(node, bad).unwrap().ending.is_none()));
    fleet.await_ending(bad, Ending::Stopped);

    for node in (0..5).filter(|node| *node != canary) {
        fleet.crash(node);
        fleet.start(node);
    }
    fleet.advance(MINUTE.times(20));
    let next = fleet.publish_upgrade(2);
    let fix = fleet.publish_plan(one_at_a_time());
    fleet.await_ending(fix, Ending::Done);
    fleet.advance(MINUTE.times(4));
    assert_eq!([fleet.tried(bad).len(), fleet.tried(next).len()], [1, 0]);
}

#[test]
fn a_place_from_before_the_reboot_is_given_back_unasked() {
    let mut fleet = fleet(3);
    fleet.up_to_date.extend([0, 1]);
    let upgrade = fleet.publish_upgrade(1);
    let canary = fleet.await_canary(upgrade);
    fleet.crash(canary);
    fleet.advance(MINUTE.times(2));
    fleet.start(canary);
    fleet.input(canary, Input::Upgrading(UpgradePhase::OnTrial));
    fleet.await_ending(upgrade, Ending::Done);

    let places = |fleet: &Fleet| fleet.machines[0].node.as_ref().unwrap().upgrade_places().len();
    assert_eq!(places(&fleet), 1);
    fleet.input(canary, Input::Upgrading(UpgradePhase::None));
    fleet.advance(MINUTE);
    assert_eq!(places(&fleet), 0);
    assert_eq!(Vec::from_iter(fleet.tried(upgrade)), [2]);
    assert!((0..3).all(|node| fleet.status(node).behind.is_empty()));
}

#[test]
fn a_machine_that_is_off_holds_it_only_if_the_majority_depends_on_that() {
    for (count, upgraded) in [(3, 0), (4, 0), (5, 4)] {
        let mut fleet = fleet(count);
        fleet.crash(count - 1);
        let upgrade = fleet.publish_upgrade(1);
        fleet.advance(MINUTE.times(6));
        assert_eq!(fleet.tried(upgrade).len(), upgraded, "{count} machines");
        fleet.start(count - 1);
        fleet.await_all(upgrade, Stage::Confirmed);
        assert_eq!(fleet.most_on_trial(|_| true), 1);
    }
}

#[test]
#[ignore = "long"]
fn a_hundred_machines_go_one_at_a_time_and_a_lost_one_stops_the_next_upgrade() {
    let mut fleet = fleet(100);
    let good = fleet.publish_upgrade(1);
    let have_all_begun = |fleet: &Fleet| fleet.tried(good).len() == 100;
    let deadline = fleet.now + MINUTE.times(60);
    while !have_all_begun(&fleet) && fleet.now < deadline {
        fleet.advance(MINUTE);
    }
    assert!(have_all_begun(&fleet), "tried by {:?}", fleet.tried(good));
    fleet.advance(MINUTE);
    assert_eq!(fleet.most_on_trial(|_| true), 1);

    let bad = fleet.publish_upgrade(2);
    let canary = fleet.await_canary(bad);
    fleet.crash(canary);
    fleet.advance(MINUTE.times(5));
    fleet.await_ending(bad, Ending::Stopped);
    assert_eq!(fleet.tried(bad).len(), 1);
}

#[test]
fn the_smallest_fleets_are_upgraded_too() {
    for count in 1..=2 {
        let mut fleet = fleet(count);
        let upgrade = fleet.publish_upgrade(1);
        fleet.await_all(upgrade, Stage::Confirmed);
    }
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// Switches the machine off, or on again.
    Power,
    Restart,
    CutOff,
    Heal,
    /// Next week's run signs the same packages again.
    NextUpgrade,
}

const FAULTS: &[Fault] = &[Fault::Power, Fault::Restart, Fault::CutOff, Fault::Heal, Fault::NextUpgrade];

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, ..ProptestConfig::default() })]

    #[test]
    fn bad_upgrades_reach_one_machine_under_any_faults(
        count in 3..=7_usize,
        loss_permille in 0..100_u64,
        faults in prop::collection::vec((prop::sample::select(FAULTS), any::<Index>(), 0..17_u32), 1..16),
    ) {
        let mut fleet = fleet(count);
        fleet.network.loss_permille = loss_permille;
        for node in 0..count {
            for sequence in 1..=16 {
                fleet.set_unhealthy(node, &format!("swell.os-{sequence}"), true);
            }
        }

        let mut sequence = 1;
        fleet.publish_upgrade(sequence);
        for (fault, machine, pause) in faults {
            // A lease is granted within milliseconds, and a trial ends within minutes.
            fleet.advance_with_driver(Span::milliseconds(1 << pause));
            let node = machine.index(count);
            let is_on = fleet.machines[node].node.is_some();
            match fault {
                Fault::Power | Fault::Restart if !is_on => fleet.start(node),
                Fault::Power if fleet.running().count() == 1 => {}
                Fault::Power => fleet.crash(node),
                Fault::Restart => {
                    fleet.crash(node);
                    fleet.start(node);
                }
                Fault::CutOff => fleet.partition(&[&[], &[node]]),
                Fault::Heal => fleet.partition(&[]),
                Fault::NextUpgrade => {
                    sequence += 1;
                    fleet.publish_upgrade(sequence);
                }
            }
        }

        fleet.partition(&[]);
        for node in 0..count {
            if fleet.machines[node].node.is_none() {
                fleet.start(node);
            }
        }
        fleet.advance_with_driver(MINUTE.times(10));
        prop_assert_eq!(fleet.machines.iter().filter(|machine| machine.is_out_of_service).count(), 1);
    }
}
