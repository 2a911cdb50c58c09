//! Feeds the checkers hand-built histories, with and without each violation.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::HealthNumbers;
use groundswell_protocol::facts::{
    Ballot, BallotValue, Beacon, Fact, Failure, Heads, Propose, SignedFact, Statement, StopReason, Vote,
    VoteState,
};
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::{Installed, SlotRecord};
use groundswell_protocol::node::{Event, Record};
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::version::AgentVersion;
use groundswell_protocol::wire::frame::Frame;

use super::progress::WorldView;
use super::*;
use crate::fleet::{Fleet, Release};
use crate::generator::Generator;
use crate::machine::message::Message;
use crate::machine::reader::CachingReader;
use crate::scenario::catalogue::release;
use crate::scenario::plan;
use crate::scenario::releases::usual_component;

const NOW: Moment = Moment(1);
/// Long after every bake.
const LATER: Moment = Moment::seconds(30);

struct Fixture {
    fleet: Fleet,
    releases: Vec<Release>,
    checkers: Checkers,
}

impl Fixture {
    fn new() -> Self {
        let fleet = Fleet::new(4, &Generator::new(1));
        let mut specs =
            vec![release("1.0.0", 1), release("2.0.0", 2), release("3.0.0", 3), release("2.0.0-twin", 2)];
        specs[2].signed = false;
        for zone in ["zone-0", "zone-1"] {
            specs.push(release(&format!("4.0.0-{zone}"), 4));
            specs.last_mut().expect("just added").select.zones.push(zone.to_owned());
        }
        let releases: Vec<Release> = specs.iter().map(|spec| fleet.release(spec, &plan(), &[])).collect();
        let checkers = Checkers::new(&fleet, &releases, BTreeSet::new(), CachingReader::new(8, None));
        Self { fleet, releases, checkers }
    }

    fn sign(&self, machine: u32, statement: Statement) -> SignedFact {
        Fact::sign(self.fleet.id, statement, &[&self.fleet.keys[machine as usize]]).signed
    }

    fn ballot(&self, machine: u32, release: usize, value: BallotValue) -> SignedFact {
        let juror = self.fleet.nodes[machine as usize];
        let rollout = self.releases[release].rollout;
        self.sign(machine, Statement::Ballot(Ballot { rollout, juror, say: value }))
    }

    fn persist(&mut self, machine: u32, fact: &SignedFact) {
        self.checkers.on_durable(NOW, machine, &Record::Fact(fact.clone()));
    }

    fn send(&mut self, machine: u32, fact: &SignedFact) {
        self.checkers.on_send(NOW, machine, &Message::new(Frame::Gossip(fact.clone()).encode()));
    }

    /// All machines vote healthy; after the bake, three of four jurors open every rank.
    fn open(&mut self, release: usize) {
        for machine in 0..4 {
            let fact = self.vote(machine, release, VoteState::Healthy, 1);
            self.persist(machine, &fact);
        }
        for ranks in [1, 2, 3, 4] {
            for machine in 0..3 {
                let fact = self.ballot(machine, release, BallotValue::Open(ranks));
                self.checkers.on_durable(LATER, machine, &Record::Fact(fact));
            }
        }
    }

    fn vote(&self, machine: u32, release: usize, state: VoteState, beat: u32) -> SignedFact {
        let rollout = self.releases[release].rollout;
        let node = self.fleet.nodes[machine as usize];
        let numbers = HealthNumbers::default();
        let vote = Vote {
            rollout,
            node,
            state,
            attempt: 1,
            beat,
            numbers,
            readings: None,
            note: String::new(),
            check: None,
            trial: None,
        };
        self.sign(machine, Statement::Vote(vote))
    }

    fn machine_at_rank(&self, release: usize, rank: usize) -> u32 {
        self.fleet.index_of(self.releases[release].roster.members[rank]).expect("BUG: a member has a place")
    }

    /// Satisfies a machine's preconditions for activating.
    fn prepare(&mut self, machine: u32, release: usize) {
        let rollout = self.releases[release].rollout;
        self.checkers.on_event(NOW, machine, &Event::Opened { rollout, from: 0, to: 4 });
        for other in (0..4).filter(|other| *other != machine) {
            let beacon = Statement::Beacon(Beacon {
                rests: false,
                node: self.fleet.nodes[other as usize],
                boot: 1,
                incarnation: 1,
                count: 1,
                heads: Heads::default(),
                active: Vec::new(),
                installed: Vec::new(),
                addresses: Vec::new(),
                needs_agent: AgentVersion::FIRST,
                clock: None,
                behind: Vec::new(),
            });
            let frame = Frame::Gossip(self.sign(other, beacon));
            self.checkers.on_receive(machine, self.fleet.nodes[0], &Message::new(frame.encode()));
            let seen = Frame::Seen { entries: Vec::new() };
            self.checkers.on_receive(machine, self.fleet.nodes[other as usize], &Message::new(seen.encode()));
        }
        self.persist_trial(machine, release, 1);
    }

    fn persist_trial(&mut self, machine: u32, release: usize, boots: u8) {
        let record = self.trial(release, boots);
        self.checkers.on_durable(NOW, machine, &record);
    }

    fn trial(&self, release: usize, boots: u8) -> Record {
        let release = &self.releases[release];
        let slot = SlotRecord {
            rollout: release.rollout,
            order: release.order,
            version: release.spec.version.to_owned(),
            tree: release.tree,
            probes: Vec::new(),
        };
        let installed = Installed { trial: Some(slot), trial_boots: boots, ..Installed::default() };
        Record::Installed { component: self.fleet.component.clone(), installed: Box::new(installed) }
    }

    /// Runs the liveness checks with all machines running and connected since time zero.
    fn check_progress(&mut self, seconds: u64) {
        self.check_progress_with(seconds, &[true; 4]);
    }

    fn check_progress_with(&mut self, seconds: u64, on: &[bool]) {
        self.checkers.check_progress(&WorldView {
            now: Moment::seconds(seconds),
            calm_since: Moment(0),
            on,
            linked: &|_, _| true,
            overheard: &|_, _| false,
            can_query: &|_, _| true,
            superseded: &[],
            timeout_factor: 1,
        });
    }

    fn learn_release(&mut self, machine: u32, release: usize) {
        let release = &self.releases[release];
        let event = Event::Rollout {
            rollout: release.rollout,
            component: self.fleet.component.clone(),
            version: release.spec.version.to_owned(),
            order: release.order,
            members: 4,
        };
        self.checkers.on_event(NOW, machine, &event);
    }

    fn stop(&mut self, machine: u32, release: usize) {
        let rollout = self.releases[release].rollout;
        self.checkers.on_event(NOW, machine, &Event::Stopped { rollout, why: String::new() });
    }

    fn stage(&mut self, machine: u32, to: Stage) {
        let rollout = self.releases[1].rollout;
        let event = Event::Stage { rollout, from: Stage::Known, to, note: String::new() };
        self.checkers.on_event(NOW, machine, &event);
    }

    fn hold(&mut self, machine: u32, hold: Hold) {
        let rollout = self.releases[1].rollout;
        self.checkers.on_event(NOW, machine, &Event::Holding { rollout, hold });
    }

    fn activate(&mut self, machine: u32, from: Option<usize>, to: usize) {
        let current = from.map(|release| self.releases[release].tree);
        self.checkers.check_activation(LATER, machine, current, self.releases[to].tree);
    }

    fn violated(&self) -> Vec<Property> {
        self.checkers.violations().iter().map(|v| v.property).collect()
    }
}

#[test]
fn an_opened_release_may_activate() {
    let mut fixture = Fixture::new();
    fixture.open(1);
    fixture.prepare(0, 1);
    fixture.activate(0, Some(0), 1);
    assert_eq!(fixture.violated(), []);
}

#[test]
fn unsigned_and_unknown_trees_violate_s1() {
    let mut fixture = Fixture::new();
    fixture.open(2);
    fixture.prepare(0, 2);
    fixture.activate(0, Some(0), 2);
    fixture.checkers.check_activation(LATER, 1, None, Digest::of(b"nobody's"));
    assert_eq!(fixture.violated(), [Property::S1, Property::S1]);
}

#[test]
fn a_downgrade_violates_s2_but_a_revert_does_not() {
    let mut fixture = Fixture::new();
    fixture.open(0);
    fixture.open(1);
    fixture.prepare(0, 1);
    fixture.activate(0, Some(0), 1);
    let old = fixture.releases[0].tree;
    let is_new = fixture.releases[1].tree;
    fixture.checkers.check_revert(LATER, 0, &usual_component(), (Some(is_new), Some(old)), true);
    assert_eq!(fixture.violated(), []);
    fixture.prepare(0, 0);
    fixture.activate(0, Some(1), 0);
    fixture.checkers.check_revert(LATER, 1, &usual_component(), (Some(is_new), Some(old)), true);
    assert_eq!(fixture.violated(), [Property::S2, Property::S2]);
}

#[test]
fn proposing_in_another_leaders_term_violates_s3() {
    let mut fixture = Fixture::new();
    for machine in 0..2 {
        let leader = fixture.fleet.nodes[machine as usize];
        let rollout = fixture.releases[1].rollout;
        let seat = fixture.releases[1].roster.jury.iter().position(|juror| *juror == leader);
        let term = u32::try_from(seat.expect("BUG: everybody judges")).expect("BUG: few seats") + machine;
        let proposal = fixture.sign(machine, Statement::Propose(Propose { rollout, term, leader, open: 1 }));
        fixture.persist(machine, &proposal);
    }
    assert_eq!(fixture.violated(), [Property::S3]);
}

#[test]
fn activating_before_a_quorum_opened_violates_s4() {
    let mut fixture = Fixture::new();
    for machine in 0..2 {
        let fact = fixture.ballot(machine, 1, BallotValue::Open(1));
        fixture.persist(machine, &fact);
    }
    let first = fixture.machine_at_rank(1, 0);
    fixture.prepare(first, 1);
    fixture.activate(first, Some(0), 1);
    assert_eq!(fixture.violated(), [Property::S4]);
}

#[test]
fn activating_after_being_replaced_violates_s4() {
    let mut fixture = Fixture::new();
    for (ranks, at) in [(1, NOW), (2, Moment::seconds(70))] {
        for machine in 0..3 {
            let fact = fixture.ballot(machine, 1, BallotValue::Open(ranks));
            fixture.checkers.on_durable(at, machine, &Record::Fact(fact));
        }
    }
    assert_eq!(fixture.violated(), [], "the first one was silent for longer than the plan allows");
    let first = fixture.machine_at_rank(1, 0);
    let instead = fixture.machine_at_rank(1, 1);
    fixture.prepare(instead, 1);
    fixture.activate(instead, Some(0), 1);
    assert_eq!(fixture.violated(), []);
    fixture.prepare(first, 1);
    fixture.activate(first, Some(0), 1);
    assert_eq!(fixture.violated(), [Property::S4]);
}

#[test]
fn opening_more_than_the_votes_allow_violates_s4() {
    let mut fixture = Fixture::new();
    let opens = |fixture: &mut Fixture, at: Moment, ranks| {
        for machine in 0..3 {
            let fact = fixture.ballot(machine, 1, BallotValue::Open(ranks));
            fixture.checkers.on_durable(at, machine, &Record::Fact(fact));
        }
    };
    opens(&mut fixture, NOW, 1);
    let first = fixture.machine_at_rank(1, 0);
    let vote = fixture.vote(first, 1, VoteState::Healthy, 0);
    fixture.persist(first, &vote);
    assert_eq!(fixture.violated(), []);
    opens(&mut fixture, Moment::seconds(3), 2);
    assert_eq!(fixture.violated(), [Property::S4; 3], "it has not baked for 4 s");
    opens(&mut fixture, Moment::seconds(5), 2);
    assert_eq!(fixture.violated().len(), 3, "it has");
    opens(&mut fixture, Moment::seconds(5), 3);
    assert_eq!(fixture.violated().len(), 6, "a quorum must stay off trial");
}

#[test]
fn failed_nodes_are_replaced_only_below_the_hold_threshold() {
    let mut fixture = Fixture::new();
    let opens = |fixture: &mut Fixture, ranks| {
        let fact = fixture.ballot(0, 1, BallotValue::Open(ranks));
        fixture.persist(0, &fact);
        let fact = fixture.ballot(1, 1, BallotValue::Open(ranks));
        fixture.persist(1, &fact);
        let fact = fixture.ballot(2, 1, BallotValue::Open(ranks));
        fixture.persist(2, &fact);
    };
    opens(&mut fixture, 1);
    for (rank, next) in [(0, 2), (1, 3)] {
        let machine = fixture.machine_at_rank(1, rank);
        let vote = fixture.vote(machine, 1, VoteState::Failed(Failure::Recovered), 0);
        fixture.persist(machine, &vote);
        opens(&mut fixture, next);
    }
    assert_eq!(fixture.violated(), [Property::S4; 3], "two failures reach the hold threshold");
}

#[test]
fn activating_after_a_durable_stop_violates_s5() {
    let mut fixture = Fixture::new();
    fixture.open(1);
    fixture.stop(0, 1);
    fixture.checkers.on_restart(NOW, 0, &[]);
    fixture.prepare(0, 1);
    fixture.activate(0, Some(0), 1);
    assert_eq!(fixture.violated(), [], "it forgot what was not durable");
    fixture.stop(1, 1);
    let ballots: Vec<Record> =
        (0..2).map(|n| Record::Fact(fixture.ballot(n, 1, BallotValue::Stop(StopReason::Evidence)))).collect();
    fixture.checkers.on_restart(NOW, 1, &ballots);
    fixture.prepare(1, 1);
    fixture.activate(1, Some(0), 1);
    assert_eq!(fixture.violated(), [Property::S5]);
}

#[test]
fn an_unpersisted_stop_violates_s5() {
    let mut fixture = Fixture::new();
    fixture.stop(0, 1);
    let ballots: Vec<Record> =
        (0..2).map(|n| Record::Fact(fixture.ballot(n, 1, BallotValue::Stop(StopReason::Evidence)))).collect();
    fixture.checkers.on_disk_idle(NOW, 0, || ballots.clone());
    fixture.stop(1, 1);
    fixture.checkers.on_disk_idle(NOW, 1, || ballots[..1].to_vec());
    fixture.checkers.on_disk_idle(NOW, 1, || unreachable!("asked once"));
    assert_eq!(fixture.violated(), [Property::S5]);
}

#[test]
fn activating_without_fresh_beacons_or_while_paused_violates_s5() {
    let mut fixture = Fixture::new();
    fixture.open(1);
    let rollout = fixture.releases[1].rollout;
    fixture.persist_trial(0, 1, 1);
    fixture.checkers.on_event(NOW, 0, &Event::Opened { rollout, from: 0, to: 4 });
    fixture.activate(0, Some(0), 1);
    assert_eq!(fixture.violated(), [Property::S5, Property::L3], "no beacons and no acknowledgements");
    fixture.activate(0, Some(0), 1);
    assert_eq!(fixture.violated().len(), 2, "a resumed trial needs no new contact");
    let flow = |counter, pause| Event::Commanded {
        rollout,
        instruction: Instruction::Flow { counter, pause },
        note: String::new(),
    };
    for (machine, last) in [(1, flow(2, false)), (2, flow(2, true))] {
        fixture.checkers.on_event(NOW, machine, &flow(1, true));
        fixture.checkers.on_event(NOW, machine, &last);
        fixture.prepare(machine, 1);
        fixture.activate(machine, Some(0), 1);
    }
    assert_eq!(fixture.violated(), [Property::S5, Property::L3, Property::S5]);
}

#[test]
fn dropping_or_missing_a_needed_tree_violates_s6() {
    let mut fixture = Fixture::new();
    let old = fixture.releases[0].tree;
    let is_new = fixture.releases[1].tree;
    fixture.checkers.check_confirm(NOW, 0, &usual_component(), Some(is_new), (is_new, &[is_new, old]));
    fixture.checkers.check_boot(NOW, 0, Some(is_new), &std::iter::once(is_new).collect());
    assert_eq!(fixture.violated(), []);
    fixture.checkers.check_confirm(NOW, 0, &usual_component(), Some(is_new), (is_new, &[old]));
    fixture.checkers.check_boot(NOW, 0, Some(is_new), &std::iter::once(old).collect());
    assert_eq!(fixture.violated(), [Property::S6, Property::S6]);
    fixture.checkers.check_confirm(NOW, 0, &usual_component(), Some(is_new), (old, &[old, is_new]));
    fixture.checkers.check_revert(NOW, 0, &usual_component(), (Some(is_new), Some(old)), false);
    assert_eq!(fixture.violated().last(), Some(&Property::S6));
}

#[test]
fn oversized_tables_and_leaked_writes_violate_s7_once() {
    let mut fixture = Fixture::new();
    let size = |count| [TableSize { name: "syncs", count, most: 64 }];
    fixture.checkers.check_sizes(NOW, 0, &size(64), 3, 3);
    assert_eq!(fixture.violated(), []);
    fixture.checkers.check_sizes(NOW, 0, &size(65), 3, 3);
    fixture.checkers.check_sizes(NOW, 0, &size(66), 3, 3);
    fixture.checkers.check_sizes(NOW, 1, &size(1), 4, 3);
    assert_eq!(fixture.violated(), [Property::S7, Property::S7]);
}

#[test]
fn one_sequence_may_go_to_two_audiences_and_to_no_machine_outside_them() {
    let mut fixture = Fixture::new();
    for release in [4, 5] {
        let ballot = fixture.ballot(0, release, BallotValue::Open(1));
        fixture.persist(0, &ballot);
    }
    assert_eq!(fixture.violated(), []);
    fixture.activate(1, Some(0), 4);
    assert!(fixture.violated().contains(&Property::S2));
}

#[test]
fn opening_or_activating_duplicate_sequences_violates_s8() {
    let mut fixture = Fixture::new();
    let one = fixture.ballot(0, 1, BallotValue::Open(1));
    let other = fixture.ballot(0, 3, BallotValue::Open(1));
    fixture.persist(0, &one);
    fixture.persist(0, &other);
    assert_eq!(fixture.violated(), [Property::S8], "a juror opens both");
    let mut fixture = Fixture::new();
    fixture.open(1);
    fixture.learn_release(0, 1);
    fixture.learn_release(0, 3);
    fixture.prepare(0, 1);
    fixture.activate(0, Some(0), 1);
    assert_eq!(fixture.violated(), [Property::S8], "it knows both");
}

#[test]
fn sending_before_persisting_violates_s9() {
    let mut fixture = Fixture::new();
    let fact = fixture.ballot(0, 1, BallotValue::Open(1));
    fixture.send(0, &fact);
    assert_eq!(fixture.violated(), [Property::S9]);
}

#[test]
fn switching_before_the_trial_is_durable_violates_s9() {
    let mut fixture = Fixture::new();
    fixture.open(1);
    fixture.prepare(0, 1);
    fixture.persist_trial(0, 1, 0);
    fixture.activate(0, Some(0), 1);
    assert_eq!(fixture.violated(), [Property::S9]);
}

#[test]
fn reviving_a_retired_rollout_within_one_boot_violates_s9() {
    let mut fixture = Fixture::new();
    fixture.learn_release(0, 1);
    fixture.checkers.on_restart(NOW, 0, &[]);
    fixture.learn_release(0, 1);
    assert_eq!(fixture.violated(), []);
    fixture.learn_release(0, 1);
    assert_eq!(fixture.violated(), [Property::S9]);
}

#[test]
fn signing_a_lower_rank_violates_s10_but_repeating_does_not() {
    let mut fixture = Fixture::new();
    fixture.open(1);
    let one = fixture.ballot(0, 1, BallotValue::Open(1));
    let four = fixture.ballot(0, 1, BallotValue::Open(4));
    for fact in [&one, &four] {
        fixture.persist(0, fact);
        fixture.send(0, fact);
        fixture.send(0, fact);
    }
    fixture.send(0, &one);
    assert_eq!(fixture.violated(), [], "an old statement may be repeated");
    let late = fixture.ballot(0, 0, BallotValue::Open(1));
    let later = fixture.ballot(0, 0, BallotValue::Open(0));
    for fact in [&late, &later] {
        fixture.persist(0, fact);
        fixture.send(0, fact);
    }
    assert_eq!(fixture.violated(), [Property::S10]);
    let second = fixture.vote(0, 2, VoteState::Trying, 2);
    let first = fixture.vote(0, 2, VoteState::Trying, 1);
    for fact in [&second, &first] {
        fixture.persist(0, fact);
        fixture.send(0, fact);
    }
    assert_eq!(fixture.violated(), [Property::S10, Property::S10]);
}

#[test]
fn keeping_a_leader_that_never_proposes_violates_l2() {
    let mut fixture = Fixture::new();
    (0..4).for_each(|machine| fixture.learn_release(machine, 1));
    fixture.hold(0, Hold::WaitingForLeader);
    fixture.check_progress(60);
    assert_eq!(fixture.violated(), [], "the timeout has not expired");
    fixture.check_progress(300);
    assert_eq!(fixture.violated(), [Property::L2]);
}

#[test]
fn l2_does_not_apply_without_a_quorum() {
    let mut fixture = Fixture::new();
    (0..4).for_each(|machine| fixture.learn_release(machine, 1));
    fixture.hold(0, Hold::TooFewJurors);
    fixture.hold(1, Hold::TooFewJurors);
    fixture.check_progress_with(600, &[true, true, false, false]);
    assert_eq!(fixture.violated(), []);
}

#[test]
fn continuing_past_the_stop_threshold_violates_l3() {
    let mut fixture = Fixture::new();
    for machine in 0..2 {
        let vote = fixture.vote(machine, 1, VoteState::Failed(Failure::Recovered), 0);
        fixture.persist(machine, &vote);
    }
    fixture.check_progress(100);
    fixture.check_progress(159);
    assert_eq!(fixture.violated(), []);
    fixture.check_progress(161);
    assert_eq!(fixture.violated(), [Property::L3]);
    let mut fixture = Fixture::new();
    for machine in 0..2 {
        let vote = fixture.vote(machine, 1, VoteState::Failed(Failure::Recovered), 0);
        fixture.persist(machine, &vote);
    }
    fixture.check_progress(100);
    fixture.stop(3, 1);
    fixture.check_progress(400);
    assert_eq!(fixture.violated(), [], "it was stopped");
}

#[test]
fn only_stages_with_a_deadline_can_violate_l4() {
    let mut fixture = Fixture::new();
    fixture.stage(0, Stage::Staged);
    fixture.stage(1, Stage::Trial);
    fixture.check_progress(15);
    fixture.check_progress(3_600);
    assert_eq!(fixture.violated(), [Property::L4]);
    assert_eq!(fixture.checkers.violations()[0].machine, Some(1));
}

#[test]
fn too_many_boots_in_a_trial_violate_l4() {
    let mut fixture = Fixture::new();
    let third = fixture.trial(1, 3);
    let fourth = fixture.trial(1, 4);
    fixture.checkers.on_restart(NOW, 0, &[third]);
    assert_eq!(fixture.violated(), []);
    fixture.checkers.on_restart(NOW, 0, &[fourth]);
    assert_eq!(fixture.violated(), [Property::L4]);
}

#[test]
fn not_reporting_a_lost_quorum_violates_l6() {
    let mut fixture = Fixture::new();
    (0..4).for_each(|machine| fixture.learn_release(machine, 1));
    fixture.hold(0, Hold::TooFewJurors);
    fixture.check_progress_with(20, &[true, true, false, false]);
    assert_eq!(fixture.violated(), [], "silence is noticed after a while");
    fixture.check_progress_with(60, &[true, true, false, false]);
    assert_eq!(fixture.violated(), [Property::L6]);
    assert_eq!(fixture.checkers.violations()[0].machine, Some(1));
}
