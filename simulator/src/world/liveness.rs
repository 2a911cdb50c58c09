//! The world's side of the liveness checks: isolates a healthy subset of machines that must finish alone (`Act::Core`),
//! runs the periodic checks, and detects when a scenario cannot finish.

use std::collections::BTreeSet;

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::measure::{ONE, Objective};
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::record::Ending;

use super::World;
use super::links::Links;
use crate::checkers::impossible::Impossible;
use crate::checkers::progress::WorldView;
use crate::fleet::Release;
use crate::machine::Machine;
use crate::machine::parts::BlobParts;
use crate::scenario::{Lie, Scenario};
use crate::time::Moment;

/// The partition side of permanently isolated machines.
const OUTSIDE: u8 = 255;
/// How often the subset is allowed to be smaller than a quorum.
const SMALL_SUBSET_PERMILLE: u32 = 150;
/// How long a scenario that cannot finish keeps running, so that every machine can report why.
const GIVE_UP_MILLISECONDS: u64 = 300_000;
/// Machines whose table sizes are checked per tick.
const MEASURED_AT_ONCE: u32 = 64;
const TIMEOUT_FACTOR_WITHOUT_GOSSIP: u64 = 5;

impl World {
    pub(super) fn must_settle(&self, node: u32) -> bool {
        !self.is_liar(node) && self.healthy_subset.as_ref().is_none_or(|core| core.contains(&node))
    }

    /// Picks a random subset of honest machines, clears its faults and cuts off all others.
    pub(super) fn isolate_healthy_subset(&mut self, step: usize) {
        let mut rng = self.step_rng(step);
        let mut honest: Vec<u32> = (0..self.scenario.nodes).filter(|node| !self.is_liar(*node)).collect();
        let jurors = self.releases[self.scenario.goal.release()].roster.jury.len();
        let quorum = (jurors + jurors.saturating_sub(1) / 3 + 1).div_ceil(2);
        let least = if rng.chance(SMALL_SUBSET_PERMILLE) { 1 } else { quorum.min(honest.len()).max(1) };
        let most = honest.len().max(least);
        rng.shuffle(&mut honest);
        let size = least + rng.index(most - least + 1);
        let subset: BTreeSet<u32> = honest.into_iter().take(size).collect();
        for node in 0..self.scenario.nodes {
            let inside = subset.contains(&node);
            self.links.set_side(node, if inside { 0 } else { OUTSIDE });
            if inside {
                let machine = &mut self.machines[node as usize];
                machine.awaits_power_on = false;
                machine.disk.set_broken(false);
                machine.disk.clear_all_faults();
                if !machine.is_on() {
                    self.push(self.now.after_milliseconds(1), node, super::SimEvent::PowerOn { node });
                }
            }
        }
        let what =
            format!("{} of {} machines are healed, the rest is cut off", subset.len(), self.scenario.nodes);
        self.narrator.log(self.now, &what);
        self.healthy_subset = Some(subset);
        self.end_all_faults();
        self.links_changed();
    }

    /// Runs the liveness checks, and the size checks on a rotating sample of machines.
    pub(super) fn run_periodic_checks(&mut self) {
        if self.links.is_split() || self.faults.affect_links() {
            self.checkers.on_faulty_links(self.now);
        }
        let awake = |machine: &Machine| machine.is_on() && !self.faults.is_frozen(machine.index);
        let on: Vec<bool> = self.machines.iter().map(awake).collect();
        let islands = self.links.islands(&on);
        let superseded = self.releases.iter().filter(|release| self.is_superseded(release));
        let superseded: Vec<_> = superseded.map(|release| release.rollout).collect();
        let view = WorldView {
            now: self.now,
            calm_since: self.calm_since,
            on: &on,
            linked: &|one, other| {
                islands[one as usize] == islands[other as usize] && self.faults.same_frame_version(one, other)
            },
            overheard: &|one, other| {
                islands[one as usize] == islands[other as usize]
                    && self.liars.iter().any(|(_, lie)| *lie == Lie::Replays)
            },
            can_query: &|one, other| {
                can_query(&self.scenario, &self.links, one, other)
                    && !self.liars.contains(&(other, Lie::Withholds))
            },
            superseded: &superseded,
            timeout_factor: if self.scenario.gossip { 1 } else { TIMEOUT_FACTOR_WITHOUT_GOSSIP },
        };
        self.checkers.check_progress(&view);
        self.check_independence();
        let count = self.scenario.nodes;
        let measured = self.now.as_milliseconds() / 1000 * u64::from(MEASURED_AT_ONCE);
        let turn = u32::try_from(measured % u64::from(count.max(1))).unwrap_or(0);
        for step in 0..count.min(MEASURED_AT_ONCE) {
            let machine = &self.machines[((turn + step) % count) as usize];
            if machine.is_on() {
                let (sizes, waits_for) = machine.sizes();
                self.checkers.check_sizes(
                    self.now,
                    machine.index,
                    &sizes,
                    waits_for,
                    machine.disk.pending_writes(),
                );
            }
        }
    }

    /// Whether the scenario cannot finish and has been observed for long enough.
    pub(super) fn cannot_end(&self) -> bool {
        self.steps_over()
            && self.now.milliseconds_since(self.calm_since.max(self.last_step())) >= GIVE_UP_MILLISECONDS
            && self.now.milliseconds_since(self.last_activity()) >= GIVE_UP_MILLISECONDS / 2
            && self.why_impossible().is_some()
    }

    pub(super) fn last_step(&self) -> Moment {
        let timed = self.scenario.steps.iter().filter_map(|step| match step.when {
            crate::scenario::When::At(milliseconds) => Some(Moment::milliseconds(milliseconds)),
            _ => None,
        });
        timed.max().unwrap_or_default()
    }

    /// A reason outside the protocol's control why the machines cannot settle, if there is one.
    pub(super) fn why_impossible(&self) -> Option<Impossible> {
        let rivals = self.outstanding().filter(|one| self.has_audiences(one));
        let of_goal =
            std::iter::once(self.goal()).chain(rivals).find_map(|release| self.why_impossible_for(release));
        // It holds every rollout, also those of other components that outlast the goal's.
        let mut of_others = self.outstanding().filter_map(|release| self.why_impossible_for(release));
        of_goal.or_else(|| of_others.find(|why| matches!(why, Impossible::TooFewElectors { .. })))
    }

    fn why_impossible_for(&self, goal: &Release) -> Option<Impossible> {
        let ending = self.ending_of(goal);
        let version = goal.spec.version.to_owned();
        let running: Vec<u32> = (0..self.scenario.nodes)
            .filter(|node| self.must_settle(*node) && self.machines[*node as usize].is_on())
            .collect();
        if self.narrator.publisher(goal.rollout).is_none() {
            return Some(Impossible::NeverPublished { version });
        }
        let jurors: Vec<u32> =
            goal.roster.jury.iter().filter_map(|juror| self.fleet.index_of(*juror)).collect();
        let on: Vec<bool> = self.machines.iter().map(Machine::is_on).collect();
        let islands = self.links.islands(&on);
        let reaches = |node: u32, juror: u32| {
            !self.is_liar(juror)
                && self.machines[juror as usize].is_on()
                && islands[node as usize] == islands[juror as usize]
        };
        let reached = |node: u32| jurors.iter().filter(|juror| reaches(node, **juror)).count();
        let quorum = goal.roster.quorum;
        let needed = quorum.confirmers() as usize;
        // Recovering signed facts needs an answer from each elector itself.
        let others = |node: u32| {
            let meets = |juror: u32| {
                juror != node && reaches(node, juror) && can_query(&self.scenario, &self.links, juror, node)
            };
            jurors.iter().filter(|juror| meets(**juror)).count()
        };
        // Opening needs a quorum of jurors that each reach a quorum.
        let mut reach_counts: Vec<usize> =
            running.iter().filter(|node| jurors.contains(node)).map(|node| reached(*node)).collect();
        reach_counts.sort_unstable_by(|one, other| other.cmp(one));
        let reaching = |least: usize| reach_counts.iter().filter(|count| **count >= least).count();
        let most = reach_counts.iter().copied().filter(|least| reaching(*least) >= *least).max().unwrap_or(0);
        if ending.is_none() && most < quorum.quorum as usize {
            let of = jurors.len();
            let quorum = quorum.quorum as usize;
            return Some(Impossible::TooFewElectors { there: most, of, quorum });
        }
        let has_outlived_jury = ending == Some(Ending::Done) && self.has_own_voters_on(goal);
        if !has_outlived_jury
            && let Some(machine) = running.iter().copied().find(|node| others(*node) < needed)
        {
            return Some(Impossible::CannotRecover { machine, needed });
        }
        if ending.is_none() && self.is_paused(goal.rollout) {
            return Some(Impossible::Paused { version });
        }
        if ending.is_none() && self.is_budget_beyond_reach(goal) {
            return Some(Impossible::BudgetUsedUp { version });
        }
        if let Some(gate) = self.closed_gates() {
            return Some(gate);
        }
        if matches!(ending, Some(Ending::Stopped | Ending::Superseded)) {
            return None;
        }
        let reachable: Vec<u32> = (0..self.scenario.nodes)
            .filter(|node| {
                self.machines[*node as usize].is_on()
                    && running.iter().any(|one| self.links.connected(*one, *node))
            })
            .collect();
        self.missing_data(goal, &reachable)
    }

    /// Reports a release, or a piece of it, that none of these machines has.
    pub(super) fn missing_data(&self, release: &Release, nodes: &[u32]) -> Option<Impossible> {
        let rollout = release.rollout;
        let version = release.spec.version.clone();
        let slots = |node: &u32| self.machines[*node as usize].slots.get(&release.spec.component);
        if nodes.iter().filter_map(slots).any(|slots| slots.serves(rollout, release.tree)) {
            return None;
        }
        let parts: Vec<&BlobParts> =
            nodes.iter().filter_map(slots).filter_map(|slots| slots.parts.get(&rollout)).collect();
        // The delta and the full release are separate blobs; either is enough.
        let lacking = |blob: &&BlobParts| {
            let held = |piece: u32| parts.iter().any(|p| p.bytes() == blob.bytes() && p.has(piece));
            (0..blob.count()).filter(|piece| !held(*piece)).collect::<Vec<u32>>()
        };
        let piece = match parts.iter().map(lacking).min_by_key(Vec::len) {
            Some(lacking) => Some(lacking.first().copied()?),
            None => None,
        };
        Some(Impossible::NobodyHolds { version, piece })
    }

    /// Whether jurors wait for the error budget, and the load will not free it within the run.
    fn is_budget_beyond_reach(&self, release: &Release) -> bool {
        let load = &self.scenario.load;
        let limit = self.scenario.limit_seconds;
        let is_overdrawn = |objective: Objective| {
            let past = load.past_errors.filter(|_| u64::from(objective.over_s) >= limit);
            // Machines differ, so a fleet may fail somewhat more than a typical one.
            2 * i64::from(load.errors.max(past.unwrap_or_default()).0) > ONE - objective.target
        };
        release.plan.objective.is_some_and(is_overdrawn)
            && self.checkers.is_held(release.rollout, Hold::BudgetUsedUp)
    }

    fn is_paused(&self, rollout: RolloutId) -> bool {
        self.paused.contains(&rollout)
    }
}

/// Whether answers pass between two machines on one island. Gossip relays them; sync needs a direct link.
fn can_query(scenario: &Scenario, links: &Links, one: u32, other: u32) -> bool {
    scenario.gossip || one == other || links.connected(one, other)
}
