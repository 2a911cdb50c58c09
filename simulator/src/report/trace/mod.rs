//! The trace of a run: the data behind its HTML report.
//!
//! Tracing only observes, so it never changes a run's fingerprint. Memory is independent of the run's length: at most
//! [`timeline::BUCKETS_MAX`] time buckets, bounded lists, and a few bytes per machine. The world calls a [`TraceRecorder`],
//! which costs one comparison per call when tracing is off.

mod causes;
mod faults;
mod histogram;
mod names;
mod recorder;
mod rollouts;
mod states;
#[cfg(test)]
mod tests;
mod timeline;
mod traffic;

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::event::{Event, Stage};
use groundswell_protocol::trust::plan::Rung;

use self::causes::Causes;
use self::names::Names;
use self::timeline::Coarsen;
use crate::fleet::{Fleet, Release};
use crate::scenario::{Scenario, file};
use crate::time::Moment;

pub use causes::{Action, CausalLink, Causation, Chain, LINKS_MAX};
pub use faults::{FaultSpan, Faults, SPANS_MAX};
pub use histogram::Histogram;
pub use names::describe_stop;
pub use recorder::{OPERATOR, PARTITION, TraceRecorder};
pub use rollouts::{
    FAILED, Gate, HEALTHY, HOLDS, Proposal, RolloutEnd, RolloutHistory, StopBallot, Term, describe_hold,
};
pub use states::{DisplayState, ROWS_MAX, StateRow};
pub use timeline::{BUCKETS_MAX, BucketScale, Point, Series, Sums};
pub use traffic::{Amount, FrameKind, GOSSIP, KINDS, PAYLOAD, SYNC, TrafficTrace};

/// Longest text of a scenario that a trace keeps, in bytes.
const SCENARIO_TEXT_MAX: usize = 65_536;

/// Time from the first sending of a fact to each arrival, by kind of fact.
#[derive(Clone, Debug, Default)]
pub struct Latency {
    /// Gossiped manifests, commands, policies and censuses.
    pub documents: Histogram,
    /// Gossiped ballots and proposals.
    pub decisions: Histogram,
    /// Gossiped votes.
    pub votes: Histogram,
    /// A sample of gossiped beacons.
    pub beacons: Histogram,
    /// Facts other than beacons that arrived by sync.
    pub synced: Histogram,
}

#[derive(Debug)]
pub struct Trace {
    /// The bucket width shared by all series.
    pub clock: BucketScale,
    /// When the run ended.
    pub ended: Moment,
    pub nodes: u32,
    /// Index of the goal release.
    pub goal: usize,
    /// The plan's settings as label and value.
    pub plan: Vec<(&'static str, String)>,
    /// One per release.
    pub rollouts: Vec<RolloutHistory>,
    /// Machines that are on.
    pub on: Series,
    /// Machines in each state, in the order of [`DisplayState::ALL`].
    pub state_counts: [Series; DisplayState::ALL.len()],
    /// Raster rows, in rank order.
    pub rows: Vec<StateRow>,
    /// Faults and operator actions.
    pub faults: Faults,
    pub traffic: TrafficTrace,
    pub latency: Latency,
    /// Causal chains of the first violation, the stop or the end, in that order, where present.
    pub chains: Vec<Chain>,
    /// The scenario as text.
    pub scenario_text: String,
    names: Names,
    causes: Causes,
    /// The row of each machine that has one.
    row_of: Vec<Option<u16>>,
    machines: Vec<MachineStatus>,
    counts: [u64; DisplayState::ALL.len()],
    running: Vec<u64>,
    violations_seen: usize,
    has_stop_chain: bool,
    has_end_chain: bool,
}

#[derive(Clone, Debug)]
struct MachineStatus {
    on: bool,
    state: DisplayState,
    /// Index of the running release.
    runs: Option<u8>,
    /// State per release; `newest` indexes the one that changed last.
    stages: Vec<DisplayState>,
    newest: usize,
}

impl Trace {
    pub fn new(scenario: &Scenario, fleet: &Fleet, releases: &[Release]) -> Self {
        let goal = scenario.goal.release();
        let names = Names {
            nodes: fleet.nodes.clone(),
            releases: releases.iter().zip(0..).map(|(release, index)| (release.rollout, index)).collect(),
            trees: releases.iter().zip(0..).map(|(release, index)| (release.tree, index)).collect(),
            versions: releases.iter().map(|release| release.spec.version.to_string()).collect(),
        };
        let journeys: Vec<RolloutHistory> =
            releases.iter().map(|r| RolloutHistory::new(r, |node| names.index_of(node))).collect();
        let ranks = releases.get(goal).map(|release| &release.roster.members);
        let mut by_rank: Vec<(Option<u32>, u32)> = (0..scenario.nodes).map(|node| (None, node)).collect();
        for (rank, member) in (0..).zip(ranks.into_iter().flatten()) {
            if let Some(slot) =
                names.index_of(*member).and_then(|position| by_rank.get_mut(position as usize))
            {
                slot.0 = Some(rank);
            }
        }
        by_rank.sort_by_key(|(rank, node)| (rank.is_none(), *rank, *node));
        let order: Vec<u32> = by_rank.iter().map(|(_, node)| *node).collect();
        let mut row_of = vec![None; order.len()];
        let mut rows = Vec::new();
        for index in states::sample(&order) {
            let (rank, node) = by_rank[index];
            row_of[node as usize] = u16::try_from(rows.len()).ok();
            rows.push(StateRow { node, rank, runs: vec![(0, DisplayState::Off)] });
        }
        let machine = MachineStatus {
            on: false,
            state: DisplayState::Off,
            runs: None,
            stages: vec![DisplayState::Idle; releases.len()],
            newest: 0,
        };
        let mut counts = [0; DisplayState::ALL.len()];
        counts[DisplayState::Off as usize] = u64::from(scenario.nodes);
        let mut text = file::write(scenario);
        if text.len() > SCENARIO_TEXT_MAX {
            let end = (0..=SCENARIO_TEXT_MAX).rev().find(|end| text.is_char_boundary(*end)).unwrap_or(0);
            text.truncate(end);
            text.push('…');
        }
        Self {
            clock: BucketScale::default(),
            ended: Moment::default(),
            nodes: scenario.nodes,
            goal,
            plan: describe_plan(scenario),
            running: vec![0; journeys.len()],
            rollouts: journeys,
            on: Series::default(),
            state_counts: Default::default(),
            rows,
            faults: Faults::default(),
            traffic: TrafficTrace::default(),
            latency: Latency::default(),
            chains: Vec::new(),
            scenario_text: text,
            names,
            causes: Causes::default(),
            row_of,
            machines: vec![machine; order.len()],
            counts,
            violations_seen: 0,
            has_stop_chain: false,
            has_end_chain: false,
        }
    }

    /// Whether only some machines have a row.
    pub fn is_sampled(&self) -> bool {
        u64::from(self.nodes) > self.rows.len() as u64
    }

    /// The bucket for `now`, widening all buckets until it fits.
    fn bucket(&mut self, now: Moment) -> u32 {
        loop {
            if let Some(bucket) = self.clock.bucket(now) {
                return bucket;
            }
            self.clock.widen();
            let series = std::iter::once(&mut self.on).chain(&mut self.state_counts);
            series.for_each(Coarsen::coarsen);
            self.rollouts.iter_mut().for_each(Coarsen::coarsen);
            self.rows.iter_mut().for_each(Coarsen::coarsen);
            self.traffic.coarsen();
        }
    }

    fn release_index(&self, rollout: RolloutId) -> Option<usize> {
        self.names.releases.get(&rollout).copied()
    }

    fn power(&mut self, now: Moment, node: u32, on: bool) {
        let bucket = self.bucket(now);
        let machine = &mut self.machines[node as usize];
        if machine.on == on {
            return;
        }
        machine.on = on;
        let count = if on { self.on.last() + 1 } else { self.on.last().saturating_sub(1) };
        self.on.set(bucket, count);
        if !on {
            self.set_running(bucket, node, None);
        }
        self.update_state(bucket, node);
    }

    fn set_running(&mut self, bucket: u32, node: u32, release: Option<usize>) {
        let machine = &mut self.machines[node as usize];
        let before = std::mem::replace(&mut machine.runs, release.and_then(|r| u8::try_from(r).ok()));
        if before.map(usize::from) == release {
            return;
        }
        if let Some(before) = before.map(usize::from) {
            self.running[before] = self.running[before].saturating_sub(1);
            self.rollouts[before].running.set(bucket, self.running[before]);
        }
        if let Some(release) = release {
            self.running[release] += 1;
            self.rollouts[release].set_running(bucket, node, self.running[release]);
        }
    }

    fn stage(&mut self, bucket: u32, node: u32, release: usize, from: Stage, to: Stage) {
        match to {
            Stage::Healthy if from == Stage::Trial => {
                self.rollouts[release].add_trial_result(bucket, node, HEALTHY);
            }
            Stage::Reprobing | Stage::Failed if from != Stage::Reprobing => {
                self.rollouts[release].add_trial_result(bucket, node, FAILED);
            }
            _ => {}
        }
        let machine = &mut self.machines[node as usize];
        machine.stages[release] = DisplayState::of(to);
        machine.newest = release;
        self.update_state(bucket, node);
    }

    /// The machine learnt of a stop, so it returns to idle unless it has begun switching.
    fn abandon(&mut self, bucket: u32, node: u32, release: usize) {
        let state = &mut self.machines[node as usize].stages[release];
        if matches!(state, DisplayState::Fetching | DisplayState::Staged) {
            *state = DisplayState::Idle;
            self.update_state(bucket, node);
        }
    }

    /// Recomputes a machine's displayed state and the counts per state.
    fn update_state(&mut self, bucket: u32, node: u32) {
        let machine = &mut self.machines[node as usize];
        let state = if machine.on {
            let busy = machine.stages.iter().copied().find(|state| state.is_busy());
            busy.or(machine.stages.get(machine.newest).copied()).unwrap_or(DisplayState::Idle)
        } else {
            DisplayState::Off
        };
        let before = std::mem::replace(&mut machine.state, state);
        if before == state {
            return;
        }
        for (state, more) in [(before, false), (state, true)] {
            let count = &mut self.counts[state as usize];
            *count = if more { *count + 1 } else { count.saturating_sub(1) };
            self.state_counts[state as usize].set(bucket, *count);
        }
        if let Some(row) = self.row_of[node as usize] {
            self.rows[usize::from(row)].set(bucket, state);
        }
    }

    fn on_event(&mut self, now: Moment, node: u32, event: &Event) {
        // Skip a machine's own vote: the decision behind it was just recorded.
        let of_itself =
            matches!(event, Event::Vote { node: who, .. } if self.names.index_of(*who) == Some(node));
        if let Some(text) = self.names.event(event).filter(|_| !of_itself) {
            self.causes.add_action(Action::Other(text));
        }
        let bucket = self.bucket(now);
        match event {
            Event::Rollout { rollout, .. } => {
                if let Some(release) = self.release_index(*rollout) {
                    self.rollouts[release].begins(bucket, now, node);
                }
            }
            Event::Opened { rollout, to, .. } => {
                if let Some(release) = self.release_index(*rollout) {
                    self.rollouts[release].opened(bucket, Gate { at: now, node, open: *to });
                }
            }
            Event::Term { rollout, term, leader } => {
                let leader = self.names.index_of(*leader);
                if let Some(release) = self.release_index(*rollout) {
                    self.rollouts[release].term(Term { at: now, term: *term, leader });
                }
            }
            Event::Proposed { rollout, open, .. } => {
                if let Some(release) = self.release_index(*rollout) {
                    self.rollouts[release].proposed(Proposal { at: now, node, open: *open });
                }
            }
            Event::StopBallot { rollout, reason } => {
                if let Some(release) = self.release_index(*rollout) {
                    self.rollouts[release].add_stop(StopBallot { at: now, node, reason: *reason });
                }
            }
            Event::Stopped { rollout, why } => {
                self.ended(now, node, *rollout, Some(why));
                if let Some(release) = self.release_index(*rollout) {
                    self.abandon(bucket, node, release);
                }
            }
            Event::Done { rollout } => self.ended(now, node, *rollout, None),
            Event::Holding { rollout, hold } => {
                if let Some(release) = self.release_index(*rollout) {
                    self.rollouts[release].set_hold(bucket, node, *hold);
                }
            }
            Event::Stage { rollout, from, to, .. } => {
                if let Some(release) = self.release_index(*rollout) {
                    self.stage(bucket, node, release, *from, *to);
                }
            }
            _ => {}
        }
    }

    fn ended(&mut self, now: Moment, node: u32, rollout: RolloutId, stopped: Option<&String>) {
        let Some(release) = self.release_index(rollout) else { return };
        let history = &mut self.rollouts[release];
        // A stop overrides an earlier "done" from a machine that did not know of it yet.
        if history.end.as_ref().is_none_or(|end| end.stopped.is_none() && stopped.is_some()) {
            history.end =
                Some(RolloutEnd { at: now, node, stopped: stopped.map(|why| faults::clipped(why)) });
        }
    }
}

fn describe_plan(scenario: &Scenario) -> Vec<(&'static str, String)> {
    let plan = &scenario.plan;
    let seconds = |seconds: u32| format!("{seconds} s");
    let permille = |permille: u16| format!("{}.{} %", permille / 10, permille % 10);
    let rungs: Vec<String> = plan
        .ladder
        .iter()
        .map(|rung| match rung {
            Rung::Nodes(nodes) => nodes.to_string(),
            Rung::Permille(of) => permille(*of),
        })
        .collect();
    vec![
        ("ladder", rungs.join(" → ")),
        ("trial", seconds(plan.trial_s)),
        ("bake", seconds(plan.bake_s)),
        ("stage", seconds(plan.stage_s)),
        ("stall timeout", seconds(plan.hold_s)),
        ("holds at", permille(plan.hold_permille)),
        ("stops at", permille(plan.stop_permille)),
        ("reverts spread over", seconds(plan.revert_spread_s)),
        ("beacons every", format!("{} ms", plan.beacon_ms)),
    ]
}
