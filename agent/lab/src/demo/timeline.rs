//! Builds the timeline of one rollout from all nodes' events, in any order, and derives the demo's measurements.
//!
//! Every node has a rank in the rollout, and may try the release once that many ranks are open.

use std::collections::BTreeMap;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::Health;
use groundswell_protocol::facts::{RolloutId, VoteState};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Event;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::trust::manifest::Manifest;

use super::event_streams::MachineEvent;

/// A change that the demo prints a line for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Milestone {
    /// The number of ranks now open.
    Opened(u32),
    /// A node passed its trial.
    Healthy(NodeId),
    /// A node failed, with the reason it gave.
    Failed(NodeId, String),
    /// A new term's leader.
    Leader(NodeId),
    /// The voting juror's machine index, and the number of stop votes so far.
    StopVote(usize, usize),
    /// The rollout was stopped, with the reason.
    Stopped(String),
    /// The machine at this index is back on the previous version.
    Reverted(usize),
    Done,
}

/// A node that has run the release.
#[derive(Clone, Copy, Debug)]
struct Exposure {
    /// Time of the first probe failure in the series that made it unhealthy.
    failing_since: Option<u64>,
    /// When it was back on the previous version.
    back_at: Option<u64>,
}

/// A wave, from its opening to the next one's.
#[derive(Clone, Copy, Debug, PartialEq, serde::Serialize)]
pub(super) struct Wave {
    /// Nodes added by this wave, including substitutes.
    pub(super) nodes: u32,
    pub(super) seconds: f64,
}

/// When a wave began, and how far it went.
struct WaveStart {
    /// The wave's position in the plan.
    wave: usize,
    /// How many ranks were open at its end.
    open: u32,
    at: u64,
}

/// When each step of a rollout was first reported. Times are Unix milliseconds; `usize` keys are machine indices.
#[derive(Debug)]
pub(super) struct Timeline {
    rollout: RolloutId,
    tree: Digest,
    /// How many nodes have the release after each wave.
    targets: Vec<u32>,
    probe_period_ms: u64,
    published_at: u64,
    /// When each number of open ranks was reached.
    opened: BTreeMap<u32, u64>,
    healthy: BTreeMap<NodeId, u64>,
    failed: BTreeMap<NodeId, u64>,
    exposed: BTreeMap<usize, Exposure>,
    stop_votes: BTreeMap<usize, u64>,
    stopped: BTreeMap<usize, u64>,
    done: Option<u64>,
    confirmed: BTreeMap<usize, u64>,
    /// The leader of each term.
    leaders: BTreeMap<u32, NodeId>,
    /// When each term had its first proposal.
    proposed: BTreeMap<u32, u64>,
}

/// Records `at` for the key, unless it has an earlier time. Returns whether the key is new.
fn keep_earliest<K: Ord>(times: &mut BTreeMap<K, u64>, key: K, at: u64) -> bool {
    let is_new = !times.contains_key(&key);
    let time = times.entry(key).or_insert(at);
    *time = at.min(*time);
    is_new
}

impl Timeline {
    pub(super) fn new(rollout: RolloutId, manifest: &Manifest, members: u32, published_at: u64) -> Self {
        let periods = manifest.plan.probes.iter().map(|probe| u64::from(probe.period_ms));
        Self {
            rollout,
            tree: manifest.tree,
            targets: manifest.plan.targets(members),
            probe_period_ms: periods.max().unwrap_or(0),
            published_at,
            opened: BTreeMap::new(),
            healthy: BTreeMap::new(),
            failed: BTreeMap::new(),
            exposed: BTreeMap::new(),
            stop_votes: BTreeMap::new(),
            stopped: BTreeMap::new(),
            done: None,
            confirmed: BTreeMap::new(),
            leaders: BTreeMap::new(),
            proposed: BTreeMap::new(),
        }
    }

    /// Records an event, and returns the milestone if it is the first report of one.
    pub(super) fn record(&mut self, observed: &MachineEvent) -> Option<Milestone> {
        let index = observed.index;
        let at = observed.unix_ms;
        match &observed.event {
            Event::Opened { rollout, to, .. } if *rollout == self.rollout => {
                let higher = self.open() < *to;
                keep_earliest(&mut self.opened, *to, at);
                higher.then_some(Milestone::Opened(*to))
            }
            Event::Vote { rollout, node, state, note, .. } if *rollout == self.rollout => match state {
                VoteState::Healthy => {
                    keep_earliest(&mut self.healthy, *node, at).then_some(Milestone::Healthy(*node))
                }
                VoteState::Failed(_) => {
                    keep_earliest(&mut self.failed, *node, at).then(|| Milestone::Failed(*node, note.clone()))
                }
                _ => None,
            },
            Event::Term { rollout, term, leader } if *rollout == self.rollout => {
                let is_new = self.leaders.insert(*term, *leader).is_none();
                is_new.then_some(Milestone::Leader(*leader))
            }
            Event::Proposed { rollout, term, .. } if *rollout == self.rollout => {
                keep_earliest(&mut self.proposed, *term, at);
                None
            }
            Event::StopBallot { rollout, .. } if *rollout == self.rollout => {
                let is_new = keep_earliest(&mut self.stop_votes, index, at);
                is_new.then_some(Milestone::StopVote(index, self.stop_votes.len()))
            }
            Event::Stopped { rollout, why } if *rollout == self.rollout => {
                let is_new = self.stopped.is_empty();
                keep_earliest(&mut self.stopped, index, at);
                is_new.then(|| Milestone::Stopped(why.clone()))
            }
            Event::Done { rollout } if *rollout == self.rollout => {
                let is_new = self.done.is_none();
                self.done = Some(self.done.map_or(at, |done| done.min(at)));
                is_new.then_some(Milestone::Done)
            }
            Event::Stage { rollout, to, .. } if *rollout == self.rollout => {
                self.record_stage(index, *to, at);
                None
            }
            Event::Switched { tree, revert, .. } => self.record_switch(index, *tree, *revert, at),
            Event::Health { report, .. } if report.health == Health::Unhealthy => {
                let earlier = u64::from(report.numbers.failed_in_a_row.saturating_sub(1));
                self.record_failure(index, at.saturating_sub(earlier * self.probe_period_ms));
                None
            }
            _ => None,
        }
    }

    fn record_stage(&mut self, index: usize, to: Stage, at: u64) {
        match to {
            Stage::Confirmed => {
                keep_earliest(&mut self.confirmed, index, at);
            }
            // Covers a revert without any probe result, when the process never started.
            Stage::Reverting => self.record_failure(index, at),
            _ => {}
        }
    }

    fn record_failure(&mut self, index: usize, at: u64) {
        if let Some(exposure) = self.exposed.get_mut(&index)
            && exposure.back_at.is_none()
        {
            exposure.failing_since.get_or_insert(at);
        }
    }

    fn record_switch(&mut self, index: usize, tree: Digest, revert: bool, at: u64) -> Option<Milestone> {
        if !revert && tree == self.tree {
            self.exposed.entry(index).or_insert(Exposure { failing_since: None, back_at: None });
            return None;
        }
        let exposure = self.exposed.get_mut(&index)?;
        if !revert || exposure.back_at.is_some() {
            return None;
        }
        exposure.back_at = Some(at);
        Some(Milestone::Reverted(index))
    }

    pub(super) fn rollout(&self) -> RolloutId {
        self.rollout
    }

    /// How many ranks are open.
    pub(super) fn open(&self) -> u32 {
        self.opened.last_key_value().map_or(0, |(open, _)| *open)
    }

    /// A counter that rises with every opening and every passed trial.
    pub(super) fn progress(&self) -> usize {
        self.opened.len() + self.healthy.len()
    }

    /// How many nodes passed their trial.
    pub(super) fn healthy(&self) -> usize {
        self.healthy.len()
    }

    /// Whether the node passed its trial.
    pub(super) fn is_healthy(&self, node: &NodeId) -> bool {
        self.healthy.contains_key(node)
    }

    /// How many machines have confirmed the release.
    pub(super) fn confirmed(&self) -> usize {
        self.confirmed.len()
    }

    /// Whether any machine has reported it done or stopped.
    pub(super) fn has_ended(&self) -> bool {
        self.done.is_some() || !self.stopped.is_empty()
    }

    /// Whether `machines` machines know of the stop, and all that ran the release have reverted.
    pub(super) fn is_rolled_back(&self, machines: usize) -> bool {
        self.stopped.len() >= machines && self.exposed.values().all(|exposure| exposure.back_at.is_some())
    }

    pub(super) fn was_stopped(&self) -> bool {
        !self.stopped.is_empty()
    }

    /// Indices of the machines that ever ran the release.
    pub(super) fn exposed(&self) -> Vec<usize> {
        self.exposed.keys().copied().collect()
    }

    /// Time and leader of the first proposal in a term after `term`.
    pub(super) fn next_leader(&self, term: u32) -> Option<(u64, NodeId)> {
        let (term, at) = self.proposed.range(term + 1..).next()?;
        Some((*at, *self.leaders.get(term)?))
    }

    /// Returns the time from publishing to the last confirmation.
    pub(super) fn seconds_to_last_confirmed(&self) -> Option<f64> {
        let last = self.confirmed.values().max()?;
        Some(seconds(self.published_at, *last))
    }

    /// From the first failed probe until that node has reverted.
    pub(super) fn revert_seconds(&self) -> Option<f64> {
        let (since, back) = self.first_failing()?;
        Some(seconds(since, back?))
    }

    /// From the first failed probe until all nodes have reverted and know of the stop.
    pub(super) fn rollback_seconds(&self) -> Option<f64> {
        let (since, _) = self.first_failing()?;
        let back = self.exposed.values().filter_map(|exposure| exposure.back_at).max()?;
        let stopped = self.stopped.values().max()?;
        Some(seconds(since, back.max(*stopped)))
    }

    /// Returns when the first node began to fail, and when that node was back.
    fn first_failing(&self) -> Option<(u64, Option<u64>)> {
        let failing =
            self.exposed.values().filter_map(|exposure| Some((exposure.failing_since?, exposure.back_at)));
        failing.min_by_key(|(since, _)| *since)
    }

    /// Returns the size and duration of each wave, once the rollout has ended.
    pub(super) fn waves(&self) -> Vec<Wave> {
        let Some(end) = self.done.or_else(|| self.stopped.values().min().copied()) else {
            return Vec::new();
        };

        let starts = self.wave_starts();
        let mut waves = Vec::new();
        let mut open_before = 0;
        for (index, start) in starts.iter().enumerate() {
            let ended = starts.get(index + 1).map_or(end, |next| next.at);
            waves.push(Wave {
                nodes: start.open.saturating_sub(open_before),
                seconds: seconds(start.at, ended),
            });
            open_before = start.open;
        }
        waves
    }

    /// Groups the openings by wave. A rank opened to replace a failed node belongs to that node's wave.
    fn wave_starts(&self) -> Vec<WaveStart> {
        let members = self.targets.last().copied().unwrap_or(0);
        let mut starts: Vec<WaveStart> = Vec::new();
        for (&open, &at) in self.opened.range(..=members) {
            let failed = self.failed.values().filter(|failed_at| **failed_at <= at).count();
            let without_substitutes = open.saturating_sub(u32::try_from(failed).unwrap_or(u32::MAX));
            let wave = self.targets.iter().position(|target| without_substitutes <= *target).unwrap_or(0);
            match starts.last_mut() {
                Some(last) if last.wave >= wave => last.open = open,
                _ => starts.push(WaveStart { wave, open, at }),
            }
        }
        starts
    }
}

/// Seconds between two millisecond timestamps.
pub(super) fn seconds(from: u64, to: u64) -> f64 {
    std::time::Duration::from_millis(to.saturating_sub(from)).as_secs_f64()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use groundswell_protocol::facts::Failure;
    use groundswell_protocol::facts::health::{HealthNumbers, HealthReport};
    use groundswell_protocol::identity::PublicKey;
    use groundswell_protocol::trust::names::ComponentName;

    const ROLLOUT: RolloutId = RolloutId(Digest([1; 32]));
    const TREE: Digest = Digest([2; 32]);

    fn timeline(targets: &[u32]) -> Timeline {
        Timeline {
            rollout: ROLLOUT,
            tree: TREE,
            targets: targets.to_vec(),
            probe_period_ms: 100,
            published_at: 0,
            opened: BTreeMap::new(),
            healthy: BTreeMap::new(),
            failed: BTreeMap::new(),
            exposed: BTreeMap::new(),
            stop_votes: BTreeMap::new(),
            stopped: BTreeMap::new(),
            done: None,
            confirmed: BTreeMap::new(),
            leaders: BTreeMap::new(),
            proposed: BTreeMap::new(),
        }
    }

    fn record(timeline: &mut Timeline, index: usize, unix_ms: u64, event: Event) -> Option<Milestone> {
        timeline.record(&MachineEvent { index, unix_ms, event })
    }

    fn opened(to: u32) -> Event {
        Event::Opened { rollout: ROLLOUT, from: 0, to }
    }

    fn switched(tree: Digest, revert: bool) -> Event {
        Event::Switched { component: ComponentName::new("web").expect("name"), tree, revert }
    }

    #[test]
    fn wave_lasts_until_the_next_opening_or_the_end() {
        let mut timeline = timeline(&[1, 3, 12]);
        for (at, to) in [(1_000, 1), (3_000, 3), (5_000, 7), (6_000, 12), (9_000, 13)] {
            record(&mut timeline, 0, at, opened(to));
            // Other machines report the same opening later.
            assert_eq!(record(&mut timeline, 1, at + 500, opened(to)), None);
        }
        record(&mut timeline, 0, 9_000, Event::Done { rollout: ROLLOUT });
        let waves: Vec<_> = timeline.waves().iter().map(|wave| (wave.nodes, wave.seconds)).collect();
        assert_eq!(waves, [(1, 2.0), (2, 2.0), (9, 4.0)]);
    }

    #[test]
    fn a_substitute_belongs_to_the_wave_of_the_node_that_failed() {
        let mut timeline = timeline(&[1, 3, 12]);
        record(&mut timeline, 0, 1_000, opened(1));
        let vote = Event::Vote {
            rollout: ROLLOUT,
            node: PublicKey([3; 32]),
            state: VoteState::Failed(Failure::Unknown),
            attempt: 1,
            numbers: HealthNumbers::default(),
            note: "500".to_owned(),
        };
        assert_matches!(record(&mut timeline, 0, 2_000, vote), Some(Milestone::Failed(_, _)));
        record(&mut timeline, 0, 2_100, opened(2));
        record(&mut timeline, 0, 4_000, Event::Stopped { rollout: ROLLOUT, why: String::new() });
        assert_eq!(timeline.waves(), [Wave { nodes: 2, seconds: 3.0 }]);
    }

    #[test]
    fn revert_is_timed_from_the_first_failed_probe() {
        let mut timeline = timeline(&[1]);
        record(&mut timeline, 4, 1_000, switched(TREE, false));
        let report = HealthReport {
            health: Health::Unhealthy,
            numbers: HealthNumbers { failed_in_a_row: 3, ..HealthNumbers::default() },
            note: String::new(),
        };
        let component = ComponentName::new("web").expect("name");
        record(
            &mut timeline,
            7,
            1_500,
            Event::Health { component: component.clone(), report: report.clone() },
        );
        record(&mut timeline, 4, 2_000, Event::Health { component, report });
        assert_eq!(
            record(&mut timeline, 4, 2_300, switched(Digest([9; 32]), true)),
            Some(Milestone::Reverted(4))
        );
        assert!(!timeline.is_rolled_back(1));
        record(&mut timeline, 4, 5_800, Event::Stopped { rollout: ROLLOUT, why: String::new() });
        assert!(timeline.is_rolled_back(1));
        assert_eq!(timeline.revert_seconds(), Some(0.5));
        assert_eq!(timeline.rollback_seconds(), Some(4.0));
        assert_eq!(timeline.exposed(), [4]);
    }
}
