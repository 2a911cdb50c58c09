//! Replicas beside drains, other components, reboots and the time of day. The simulator has their safety properties.

use std::assert_matches;
use std::sync::Arc;

use groundswell_protocol::bounds::RETRY_PAUSES_IN_PLACE;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Fact, RolloutId, Statement};
use groundswell_protocol::node::event::{Event, Stage};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::upgrades::UpgradePhase;
use groundswell_protocol::node::{Input, InputVerdict};
use groundswell_protocol::placement::fit::{Capacity, Obstacle};
use groundswell_protocol::placement::message::{Message, Usage};
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::directive::{Demand, Directive};
use groundswell_protocol::trust::manifest::{Changes, ComponentKind, Manifest};
use groundswell_protocol::trust::placement::{Autoscaling, Placement, Replicas};
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::version::AgentVersion;
use groundswell_protocol::wire::frame::Frame;

use super::fleet::Fleet;
use super::fleet::fixtures::{Fixtures, plan, web};
use super::fleet::labelled::{MINUTE, MONDAY, named};

pub(crate) fn fleet(count: usize) -> Fleet {
    started(Fleet::bare(count))
}

fn started(mut fleet: Fleet) -> Fleet {
    let count = fleet.machines.len();
    fleet.wall_clocks = (0..count).map(|node| (node, MONDAY)).collect();
    fleet.machines.iter_mut().for_each(|machine| machine.components.extend(["db", "kernel"].map(named)));
    fleet.start_all();
    (0..count).for_each(|node| drop(fleet.input(node, Input::Capacity(Capacity::default()))));
    fleet.advance(Span::seconds(25));
    fleet
}

pub(crate) fn exactly(count: u16) -> Replicas {
    Replicas { min: count, max: count, ..Replicas::default() }
}

impl Fleet {
    /// `kept` have a replica already, and `added` get one.
    pub(crate) fn with_replicas(
        &self,
        manifest: Manifest,
        replicas: Replicas,
        kept: &[usize],
        added: &[usize],
    ) -> Manifest {
        let Statement::Census(census) = &self.fixtures.census.statement else { unreachable!() };
        let index = |node: &usize| census.index_of(&self.machines[*node].id).unwrap();
        let placement = Placement {
            replicas,
            members: kept.iter().chain(added).map(index).collect(),
            added: added.iter().map(index).collect(),
            eligible: self.machines.len().try_into().unwrap(),
        };
        Manifest { placement: Some(Arc::new(placement)), needs_agent: AgentVersion::PREVIOUS, ..manifest }
    }

    #[track_caller]
    fn await_done(&mut self, rollout: RolloutId) {
        let is_done =
            |fleet: &Self| fleet.rollout(0, rollout).is_some_and(|one| one.ending == Some(Ending::Done));
        assert!(self.run_until(MINUTE.times(5), is_done), "{:?}", self.seen(rollout).hold);
    }

    #[track_caller]
    fn place(&mut self, component: &str, sequence: u64, replicas: Replicas, kept: &[usize], added: &[usize]) {
        let manifest =
            self.with_replicas(self.manifest_of(component, sequence, plan()), replicas, kept, added);
        let rollout = self.publish_manifest(manifest);
        self.await_done(rollout);
        self.advance(Span::seconds(5));
    }

    fn remove(&mut self, component: &str, sequence: u64) -> RolloutId {
        let manifest = self.manifest_of(component, sequence, Plan { trial_s: 10, ..plan() });
        self.publish_manifest(Manifest { removes: true, needs_agent: AgentVersion::PREVIOUS, ..manifest })
    }

    fn drain(&mut self, node: usize) {
        self.direct(Demand::Drain { node: self.machines[node].id });
    }

    fn direct(&mut self, demand: Demand) {
        let wanted =
            Directive { register: 0, policy: 1, counter: 0, demand, is_lifted: false, reason: String::new() };
        let directive = wanted.place(&self.status(0).placement.directives).unwrap();
        let fact = Fact::sign(
            self.fixtures.fleet,
            Statement::Directive(directive.into()),
            &[&self.fixtures.operator],
        );
        assert_eq!(self.submit(0, fact.signed), InputVerdict::Accepted);
    }

    /// Releases `web` with state, which is bound to this machine.
    fn bind(&mut self, sequence: u64, kept: &[usize], added: &[usize]) -> RolloutId {
        let manifest = self.manifest_of("web", sequence, Plan { trial_s: 60, ..plan() });
        let manifest = Manifest { changes: Changes::ByItself, ..manifest };
        let replicas = Replicas { has_state: true, ..exactly(1) };
        let rollout = self.publish_manifest(self.with_replicas(manifest, replicas, kept, added));
        self.await_done(rollout);
        self.advance(Span::seconds(5));
        rollout
    }

    fn move_web_to(&mut self, node: usize) {
        let group = self.group("web").unwrap();
        let machines = vec![self.machines[node].id];
        self.direct(Demand::Move { group: group.id, component: web(), order: group.order, machines });
    }

    #[track_caller]
    fn await_stage_on(&mut self, node: usize, rollout: RolloutId, stage: Stage, limit: Span) {
        let has_come = self.run_until(limit, |fleet| fleet.stage(node, rollout) == Some(stage));
        assert!(has_come, "{:?}", self.stage(node, rollout));
    }

    /// The machines that run this version.
    fn holders(&self, version: &str) -> Vec<usize> {
        let tree = Digest::of(version.as_bytes());
        self.running().filter(|node| self.machines[*node].runs.values().any(|own| *own == tree)).collect()
    }

    fn group(&self, component: &str) -> Option<GroupStatus> {
        self.status(0).placement.groups.into_iter().find(|group| group.component == named(component))
    }

    fn replicas_ended(&self) -> usize {
        self.count_events(
            |_, event| matches!(event, Event::Service { what, .. } if what.contains("has ended")),
        )
    }
}

#[test]
fn a_release_that_raises_the_number_keeps_the_replicas_that_it_adds() {
    for seed in 0..4 {
        let mut fleet = fleet(5);
        fleet.seed(seed);
        fleet.network.jitter_ms = 300;
        fleet.place("web", 1, exactly(2), &[], &[0, 1]);
        fleet.place("web", 2, exactly(4), &[0, 1], &[2, 3]);
        fleet.advance(MINUTE);
        assert_eq!((fleet.holders("web-2"), fleet.replicas_ended()), (vec![0, 1, 2, 3], 0), "seed {seed}");
    }
}

/// Returns a fleet of five with two replicas at rest, at some moment between two heartbeats.
fn at_rest(phase_s: u64) -> Fleet {
    let mut fixtures = Fixtures::new(5);
    let Statement::Census(census) = &fixtures.census.statement else { unreachable!() };
    let census = Census { needs_agent: AgentVersion::UNRELEASED, ..Census::clone(census) };
    fixtures.census = Fact::sign(fixtures.fleet, Statement::Census(Arc::new(census)), &[&fixtures.enrol]);
    let mut fleet = started(Fleet::of(fixtures));
    fleet.place("web", 1, exactly(2), &[], &[1, 2]);
    fleet.advance(Span::seconds(60 + phase_s));
    fleet
}

#[test]
fn replicas_do_not_rest_while_a_grantor_may_be_of_the_version_before() {
    let mut fleet = fleet(5);
    fleet.place("web", 1, exactly(2), &[], &[1, 2]);
    fleet.advance(MINUTE);
    fleet.sent = Some(Vec::new());
    fleet.advance(MINUTE);
    let sent = fleet.sent.take().unwrap();
    let heartbeats = sent.iter().filter(|frame| matches!(frame, Frame::Placement(Message::Heartbeat(_))));
    assert!(heartbeats.count() >= 5 * 4 * 59);
}

#[test]
fn replicas_at_rest_cost_a_sixth_of_the_heartbeats_and_no_grantor_misses_any() {
    let mut fleet = at_rest(0);
    fleet.sent = Some(Vec::new());
    for _ in 0..60 {
        fleet.advance(Span::seconds(1));
        for node in 0..5 {
            let group = &fleet.status(node).placement.groups[0];
            assert!(
                group.has_majority && group.replicas.iter().all(|replica| !replica.is_silent),
                "{group:?}"
            );
        }
    }
    let sent = fleet.sent.take().unwrap();
    let heartbeats = sent.iter().filter(|frame| matches!(frame, Frame::Placement(Message::Heartbeat(_))));
    assert!((100..=5 * 4 * 60 / 6).contains(&heartbeats.count()));
}

#[test]
fn a_replica_at_rest_outlasts_a_short_silence_and_is_replaced_when_its_lease_ends() {
    for phase_s in 0..5 {
        let mut fleet = at_rest(phase_s);
        fleet.partition(&[&[1], &[0, 2, 3, 4]]);
        fleet.advance(Span::milliseconds(5_900));
        fleet.partition(&[]);
        fleet.advance(MINUTE);
        assert_eq!((fleet.holders("web-1"), fleet.replicas_ended()), (vec![1, 2], 0), "phase {phase_s}");

        fleet.crash(1);
        assert!(
            fleet.run_until(Span::seconds(13), |fleet| fleet.holders("web-1").len() == 2),
            "phase {phase_s}"
        );
    }
}

#[test]
fn a_drain_outlasts_a_replacement_that_fails() {
    let mut fleet = fleet(3);
    fleet.place("web", 1, exactly(1), &[], &[0]);
    [1, 2].into_iter().for_each(|node| fleet.set_unhealthy(node, "web-1", true));
    fleet.drain(0);
    assert!(fleet.run_until(MINUTE, |fleet| fleet.holders("web-1").len() == 2));
    let good = 3 - fleet.holders("web-1")[1];
    fleet.set_unhealthy(good, "web-1", false);
    let has_moved = |fleet: &Fleet| {
        let holders = fleet.holders("web-1");
        assert!(holders.contains(&0) || holders.contains(&good), "nothing serves");
        holders == [good]
    };
    assert!(fleet.run_until(MINUTE.times(3), has_moved), "{:?}", fleet.group("web"));
}

#[test]
fn a_drained_replica_without_another_place_stays_and_counts_as_drained() {
    let mut fleet = fleet(3);
    fleet.place("web", 1, exactly(3), &[], &[0, 1, 2]);
    fleet.drain(1);
    fleet.advance(MINUTE);
    assert_eq!(fleet.holders("web-1"), [0, 1, 2]);
    assert_eq!(fleet.group("web").unwrap().obstacles, [(Obstacle::HasOne, 2), (Obstacle::Drained, 1)]);
}

#[test]
fn a_machine_that_has_shut_down_keeps_its_seat_until_it_is_drained() {
    let mut fleet = fleet(4);
    fleet.place("web", 1, exactly(1), &[], &[3]);
    fleet.input(3, Input::Leaving);
    fleet.advance(Span(50));
    fleet.crash(3);
    fleet.advance(MINUTE);
    assert_eq!(fleet.holders("web-1").len(), 0);
    fleet.drain(3);
    fleet.advance(Span::seconds(5));
    assert_eq!(fleet.holders("web-1").len(), 1);
}

#[test]
fn a_replica_that_fails_moves_unless_all_do() {
    let mut fleet = fleet(5);
    fleet.place("web", 1, exactly(2), &[], &[0, 1]);
    (0..5).for_each(|node| fleet.set_unhealthy(node, "web-1", true));
    fleet.advance(MINUTE.times(3));
    assert_eq!((fleet.holders("web-1"), fleet.replicas_ended()), (vec![0, 1], 0));
    [0, 2, 3, 4].into_iter().for_each(|node| fleet.set_unhealthy(node, "web-1", false));
    fleet.advance(MINUTE.times(3));
    assert_matches!(fleet.holders("web-1")[..], [0, 2..=4], "{:?}", fleet.group("web"));
}

#[test]
fn running_replicas_follow_new_rules_for_being_beside_and_apart() {
    let mut fleet = fleet(3);
    fleet.place("db", 1, exactly(1), &[], &[0]);
    fleet.place("web", 1, Replicas { apart: vec![named("db")], ..exactly(1) }, &[], &[1]);
    fleet.drain(0);
    fleet.advance(MINUTE);
    assert_eq!((fleet.holders("db-1"), fleet.holders("web-1")), (vec![2], vec![1]));
    fleet.place("web", 2, Replicas { beside: vec![named("db")], ..exactly(1) }, &[1], &[]);
    fleet.advance(MINUTE);
    assert_eq!(fleet.holders("web-2"), [2]);
    fleet.place("web", 3, Replicas { apart: vec![named("db")], ..exactly(1) }, &[2], &[]);
    fleet.advance(MINUTE);
    assert_eq!(fleet.holders("web-3"), [1]);
}

#[test]
fn a_removed_component_is_not_ready_keeps_nothing_apart_and_can_come_back() {
    let mut fleet = fleet(4);
    fleet.place("db", 1, exactly(1), &[], &[0]);
    fleet.place("web", 1, Replicas { apart: vec![named("db")], ..exactly(1) }, &[], &[1]);
    let removal = fleet.remove("db", 2);
    assert!(fleet.run_until(MINUTE.times(3), |fleet| fleet.stage(0, removal) == Some(Stage::Trial)));
    fleet.advance(Span::seconds(2));
    assert_eq!(fleet.group("db").unwrap().ready(), 0);
    fleet.await_done(removal);
    fleet.advance(MINUTE);
    assert!(fleet.group("db").is_none() && fleet.group("web").unwrap().is_settled());
    assert_eq!(fleet.holders("web-1"), [1]);

    fleet.place("db", 3, exactly(1), &[], &[2]);
    fleet.advance(MINUTE);
    assert_eq!(fleet.holders("db-3"), [2]);
    fleet.crash(2);
    fleet.advance(MINUTE);
    assert_matches!(fleet.holders("db-3")[..], [0 | 3], "{:?}", fleet.group("db"));
    assert!(fleet.group("db").unwrap().is_settled());
}

#[test]
fn a_machine_has_no_replica_when_it_reboots_for_a_kernel() {
    let mut fleet = fleet(4);
    fleet.place("web", 1, exactly(2), &[], &[0, 1]);
    let kernel = fleet.publish_manifest(Manifest {
        kind: ComponentKind::Kernel,
        definition: Some(String::new()),
        needs_agent: AgentVersion::PREVIOUS,
        ..fleet.manifest_of("kernel", 1, Plan { trial_s: 20, ..plan() })
    });
    let have_rebooted = |fleet: &Fleet| {
        let holders = fleet.holders("web-1");
        assert!(holders.len() >= 2, "only {holders:?} serve");
        let reboots = |node: &&usize| fleet.stage(**node, kernel) == Some(Stage::Activating);
        assert_eq!(holders.iter().find(reboots), None);
        fleet.all_at(kernel, Stage::Confirmed)
    };
    assert!(fleet.run_until(MINUTE.times(10), have_rebooted));
    fleet.advance(MINUTE);
    assert!(fleet.group("web").unwrap().is_settled());
}

#[test]
fn without_most_grantors_replicas_stay_as_they_are() {
    let mut fleet = fleet(5);
    fleet.place("web", 1, exactly(2), &[], &[0, 2]);
    (2..5).for_each(|node| fleet.crash(node));
    fleet.advance(MINUTE);
    assert_eq!(fleet.holders("web-1"), [0]);
    assert!(!fleet.group("web").unwrap().has_majority);
    fleet.start(4);
    fleet.input(4, Input::Capacity(Capacity::default()));
    fleet.advance(MINUTE);
    assert_matches!(fleet.holders("web-1")[..], [0, 1 | 4], "{:?}", fleet.group("web"));
}

#[test]
fn replicas_are_added_ahead_of_yesterdays_peak() {
    for is_ahead in [true, false] {
        let mut fleet = fleet(4);
        let autoscaling = Some(Autoscaling { up_after_s: 10, down_after_s: 20, step: 4, is_ahead });
        fleet.place("web", 1, Replicas { min: 1, max: 4, autoscaling, ..Replicas::default() }, &[], &[0]);
        let mut replicas_at = |minute: u64, total: u32| {
            for second in (0..120).step_by(2) {
                let holders = fleet.holders("web-1");
                let usage =
                    Usage { load: Some(total / u32::try_from(holders.len()).unwrap()), ..Usage::default() };
                for node in 0..4 {
                    fleet.input(node, Input::WallClock(MONDAY + minute * 60 + second));
                    fleet.input(node, Input::Usage { component: web(), usage });
                }
                fleet.advance(Span::seconds(2));
            }
            fleet.holders("web-1").len()
        };
        assert_eq!(replicas_at(9 * 60 + 30, 2_900), 3);
        assert_eq!(replicas_at(11 * 60, 500), 1);
        assert_eq!(replicas_at((24 + 8) * 60 + 30, 500), 1);
        assert_eq!(replicas_at((24 + 8) * 60 + 50, 500), if is_ahead { 3 } else { 1 });
    }
}

/// S23: it does not wait for the end of its lease.
#[test]
fn a_retired_machine_ends_its_exclusive_replica_at_once_and_keeps_the_others() {
    for is_exclusive in [true, false] {
        let mut fleet = fleet(3);
        fleet.place("web", 1, Replicas { is_exclusive, ..exactly(1) }, &[], &[2]);
        assert_eq!(fleet.holders("web-1"), [2]);

        let staying = [fleet.machines[0].id, fleet.machines[1].id];
        let (census, _) = fleet.fixtures.next_census(2, 1, &staying, &fleet.fixtures.enrol);
        assert_eq!(fleet.submit(2, census.signed), InputVerdict::Accepted);
        fleet.advance(Span::seconds(1));
        assert_eq!(fleet.holders("web-1").contains(&2), !is_exclusive);
    }
}

#[test]
fn a_component_that_is_scaled_to_zero_takes_a_release_without_running_it() {
    for is_exclusive in [false, true] {
        let replicas = Replicas { is_exclusive, ..exactly(1) };
        let mut fleet = fleet(3);
        fleet.place("web", 1, replicas.clone(), &[], &[0]);
        let group = fleet.group("web").unwrap().id;
        fleet.direct(Demand::Scale { group, component: web(), replicas: 0 });
        assert!(fleet.run_until(MINUTE, |fleet| fleet.holders("web-1").is_empty()));

        fleet.place("web", 2, replicas, &[], &[1]);
        assert_eq!(fleet.count_events(|_, event| matches!(event, Event::Switched { .. })), 1);
        fleet.direct(Demand::Scale { group, component: web(), replicas: 1 });
        assert!(fleet.run_until(MINUTE, |fleet| fleet.holders("web-2").len() == 1));
    }
}

/// Places one exclusive replica on machine 1, and publishes a release that confines it.
fn confine_exclusive(has_same_files: bool) -> (Fleet, RolloutId) {
    let mut fleet = fleet(4);
    let replicas = Replicas { is_exclusive: true, ..exactly(1) };
    fleet.place("db", 1, replicas.clone(), &[], &[1]);

    let mut manifest = fleet.manifest_of("db", 2, Plan { trial_s: 60, ..plan() });
    if has_same_files {
        manifest = Manifest { order: manifest.order, ..fleet.manifest_of("db", 1, plan()) };
    }
    manifest = fleet.with_replicas(manifest, replicas, &[1], &[]);
    manifest.select.rings = vec!["r".to_owned()];
    manifest.confines_to = manifest.select.rings.clone();
    let rollout = fleet.publish_manifest(manifest);
    (fleet, rollout)
}

#[track_caller]
fn assert_stays_alone(fleet: &mut Fleet, rollout: RolloutId, ending: Ending) {
    let runs_elsewhere =
        |fleet: &Fleet| [0, 2, 3].iter().any(|node| fleet.machines[*node].runs.contains_key(&named("db")));
    assert!(!fleet.run_until(MINUTE.times(3), runs_elsewhere));
    assert_eq!(fleet.seen(rollout).ending, Some(ending));
    assert_eq!(fleet.replicas_ended(), 0);
    assert_eq!(fleet.status(0).placement.groups.len(), 1);
    assert_eq!(fleet.group("db").unwrap().ready(), 1);
}

#[test]
fn an_exclusive_replica_gets_another_audience_without_ending() {
    for has_same_files in [true, false] {
        let (mut fleet, rollout) = confine_exclusive(has_same_files);
        assert_stays_alone(&mut fleet, rollout, Ending::Done);
    }
}

#[test]
fn an_exclusive_replica_keeps_its_seat_if_the_release_for_another_audience_is_stopped() {
    let (mut fleet, rollout) = confine_exclusive(false);
    fleet.advance(Span::seconds(30));
    fleet.command(0, rollout, Instruction::Stop);
    assert_stays_alone(&mut fleet, rollout, Ending::Stopped);
}

#[test]
fn an_exclusive_replica_keeps_both_seats_when_its_agent_restarts_between_two_audiences() {
    let (mut fleet, rollout) = confine_exclusive(false);
    fleet.advance(Span::seconds(10));
    fleet.crash(1);
    fleet.start(1);
    fleet.input(1, Input::Capacity(Capacity::default()));
    assert_stays_alone(&mut fleet, rollout, Ending::Done);
}

#[test]
fn a_replica_is_replaced_for_an_upgrade_and_stays_to_judge_it() {
    let mut fleet = fleet(4);
    fleet.place("web", 1, exactly(2), &[], &[0, 1]);
    let is_replaced = |fleet: &Fleet| !fleet.machines[0].node.as_ref().unwrap().has_unreplaced_replica();
    fleet.input(0, Input::Upgrading(UpgradePhase::OutOfService));
    assert!(!is_replaced(&fleet));
    assert!(fleet.run_until(MINUTE, is_replaced));

    fleet.input(0, Input::Upgrading(UpgradePhase::OnTrial));
    fleet.advance(MINUTE);
    assert_eq!(fleet.holders("web-1").len(), 3);
    fleet.input(0, Input::Upgrading(UpgradePhase::None));
    fleet.advance(MINUTE);
    assert_eq!(fleet.holders("web-1").len(), 2);
}

#[test]
fn a_service_that_has_moved_is_confirmed_as_soon_as_it_is_healthy() {
    let mut fleet = fleet(3);
    let rollout = fleet.bind(1, &[], &[1]);
    fleet.move_web_to(2);
    fleet.await_stage_on(2, rollout, Stage::Confirmed, Span::seconds(20));
}

#[test]
fn a_service_that_fails_just_after_a_move_stays_until_it_recovers() {
    for is_restarted in [false, true] {
        let mut fleet = fleet(3);
        let rollout = fleet.bind(1, &[], &[1]);
        fleet.set_unhealthy(2, "web-1", true);
        fleet.move_web_to(2);
        fleet.await_stage_on(2, rollout, Stage::Failed, MINUTE);
        if is_restarted {
            fleet.advance(Span::seconds(1));
            fleet.crash(2);
            fleet.start(2);
        }
        fleet.advance(MINUTE.times(10));
        assert_eq!((fleet.holders("web-1"), fleet.entered(rollout, Stage::Reverting)), (vec![2], vec![]));
        fleet.set_unhealthy(2, "web-1", false);
        fleet.await_stage_on(2, rollout, Stage::Confirmed, Span::seconds(1));
    }
}

#[test]
fn a_first_start_after_a_move_is_repeated_until_its_obstacle_has_gone() {
    let mut fleet = fleet(3);
    let rollout = fleet.bind(1, &[], &[1]);
    fleet.unstartable.insert((2, Digest::of(b"web-1")));
    fleet.move_web_to(2);
    fleet.advance(MINUTE.times(10));
    assert_eq!(fleet.holders("web-1").len(), 0);
    fleet.unstartable.clear();
    fleet.await_stage_on(2, rollout, Stage::Confirmed, Span(RETRY_PAUSES_IN_PLACE.1.0 + 10_000));
}

#[test]
fn a_former_owner_never_goes_back_to_its_old_version_on_newer_data() {
    let mut fleet = fleet(4);
    fleet.bind(1, &[], &[1]);
    fleet.crash(1);
    fleet.move_web_to(2);
    assert!(fleet.run_until(MINUTE.times(2), |fleet| fleet.holders("web-1") == [2]));
    let second = fleet.bind(2, &[2], &[]);
    fleet.start(1);
    fleet.input(1, Input::Capacity(Capacity::default()));
    fleet.advance(MINUTE);

    fleet.set_unhealthy(1, "web-2", true);
    fleet.move_web_to(1);
    fleet.await_stage_on(1, second, Stage::Failed, MINUTE);
    fleet.advance(MINUTE);
    assert_eq!((fleet.holders("web-1"), fleet.holders("web-2")), (vec![], vec![1]));
}
