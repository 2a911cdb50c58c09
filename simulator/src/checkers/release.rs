//! The checkers' model of a release: members, votes, openings and the limit that the gate sets. The gate's arithmetic
//! is deliberately implemented a second time here.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use groundswell_protocol::bounds::{ABSENT_GRACE, SILENCE, UNHEARD_MAX};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Failure, RolloutId, Vote, VoteState};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::measure::{Action, Rule, RuleState};
use groundswell_protocol::search::NodeIndex;
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::manifest::{ReleaseOrder, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::schedule::Schedule;

use crate::fleet::{Fleet, Release};
use crate::scenario::releases::Thief;
use crate::time::Moment;

/// Tolerance for jurors whose clocks run slightly fast.
pub(super) const CLOCK_FAST_PERMILLE: u64 = 20;

/// A summary of all votes by one node on one release.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct VoteHistory {
    pub(super) tried: Option<Moment>,
    /// When it first switched to the release, of which f + 1 jurors knew.
    switched: Option<Moment>,
    pub(super) healthy: Option<Moment>,
    pub(super) failed: Option<Moment>,
    /// It has said that its trial was a brief one.
    is_brief: bool,
    /// It was healthy with every rule within its limit.
    cleared: bool,
    /// Its rules gave a juror reason to replace it.
    doubted: bool,
    skipped: bool,
    /// Its clock, which had leapt or ran fast, told it that its bake was over.
    baked_early: bool,
    says_baked: bool,
}

pub(super) struct ReleaseModel {
    pub(super) rollout: RolloutId,
    pub(super) component: ComponentName,
    pub(super) order: ReleaseOrder,
    pub(super) select: Select,
    pub(super) tree: Digest,
    pub(super) signed: bool,
    /// It is critical, and only the emergency role has not signed it.
    pub(super) lacks_emergency_role: bool,
    /// It fails nowhere.
    pub(super) is_good: bool,
    pub(super) plan: Plan,
    /// The part of the plan's that applies.
    pub(super) schedule: Schedule,
    /// By zone, when some juror may last have taken its window for closed.
    pub(super) closed_at: BTreeMap<String, Moment>,
    /// By rank; empty without a schedule.
    zones: Vec<String>,
    /// Members that a pin has kept from it, and whether the rollout may go on without them.
    pub(super) pinned: BTreeMap<NodeId, bool>,
    pub(super) rings: Vec<Range<u32>>,
    /// The last ring that an operator has approved.
    pub(super) approved: Option<u32>,
    /// Rings in which the check has passed.
    pub(super) checked: BTreeSet<usize>,
    /// The parts of its bundle, in order.
    pub(super) bundle: Vec<RolloutId>,
    /// The releases that end it once they are done.
    pub(super) confined_by: Vec<RolloutId>,
    pub(super) rolls_back: bool,
    pub(super) has_replicas: bool,
    /// Its signed plan and its kind allow going back from it once it is done.
    pub(super) may_be_recalled: bool,
    pub(super) is_recalled: bool,
    /// An operator has stopped it.
    pub(super) is_aborted: bool,
    /// When each machine first switched to it.
    pub(super) first_switches: BTreeMap<u32, Moment>,
    /// It is a rollback in one wave without a bake, which keeps no quorum off trial and is done despite failures.
    goes_back_at_once: bool,
    pub(super) rules: Vec<Rule>,
    /// Interval between a juror's beacons.
    pub(super) juror_period: Span,
    pub(super) jury: Vec<NodeId>,
    seats: NodeIndex,
    pub(super) quorum: usize,
    pub(super) stoppers: usize,
    pub(super) faulty: usize,
    pub(super) promoted: u32,
    /// Members that have activated the release.
    begun: BTreeSet<NodeId>,
    pub(super) by_rank: Vec<NodeId>,
    ranks: BTreeMap<NodeId, u32>,
    everybody_judges: bool,
    /// Members do not see each other's votes.
    pub(super) only_jury_counts: bool,
    /// A bake counts only once its member has said that it is over.
    needs_word_of_bake: bool,
    /// Jurors replace a member sooner if they have not heard of it since the rollout began.
    expects_presence: bool,
    opens: BTreeMap<NodeId, u32>,
    /// Each increase in open ranks, with its time.
    opened: Vec<(u32, Moment)>,
    pub(super) votes: BTreeMap<NodeId, VoteHistory>,
    /// Nodes where the release failed and the previous version is healthy.
    pub(super) recovered: BTreeSet<NodeId>,
    /// Indices of jurors that voted to stop. They open no further ranks.
    pub(super) stop_voters: BTreeSet<u32>,
    /// A juror gave up on it while a comparison held it.
    pub(super) stayed_unclear: bool,
    /// Since when there have been enough failures to require a stop.
    pub(super) evidence_since: Option<Moment>,
}

impl ReleaseModel {
    pub(super) fn new(fleet: &Fleet, release: &Release, all: &[Release]) -> Self {
        let roster = &release.roster;
        let jurors = roster.jury.len().max(1);
        let faulty = (jurors - 1) / 3;
        let machines = roster.members.iter().filter_map(|node| fleet.index_of(*node));
        let zones = machines.map(|machine| fleet.labels[machine as usize].zone.clone());
        let zones: Vec<String> = if release.schedule.is_empty() { Vec::new() } else { zones.collect() };
        Self {
            lacks_emergency_role: !release.spec.signed && release.spec.thief == Thief::ReleaseKeys,
            is_good: release.spec.is_good(),
            schedule: release.schedule.clone(),
            closed_at: zones.iter().map(|zone| (zone.clone(), Moment::default())).collect(),
            zones,
            pinned: BTreeMap::new(),
            rings: super::rings::ranks_by_ring(fleet, release),
            approved: None,
            checked: BTreeSet::new(),
            bundle: all
                .iter()
                .filter(|part| part.is_bundled_with(release))
                .map(|part| part.rollout)
                .collect(),
            confined_by: all
                .iter()
                .filter(|later| later.confines(release))
                .map(|later| later.rollout)
                .collect(),
            rolls_back: release.spec.rolls_back,
            has_replicas: release.spec.replicas.is_some(),
            may_be_recalled: release.may_be_recalled(),
            is_recalled: false,
            is_aborted: false,
            first_switches: BTreeMap::new(),
            goes_back_at_once: release.spec.rolls_back
                && release.plan.bake_s == 0
                && release.plan.targets(roster.count()).len() == 1,
            rollout: release.rollout,
            component: release.spec.component.clone(),
            order: release.order,
            select: release.spec.select.clone(),
            tree: release.tree,
            signed: release.spec.signed,
            plan: release.plan.clone(),
            rules: release.plan.all_rules(),
            juror_period: roster.juror_period(&release.plan),
            jury: roster.jury.clone(),
            seats: NodeIndex::of(&roster.jury),
            quorum: (jurors + faulty + 1).div_ceil(2),
            stoppers: faulty + 1,
            faulty,
            promoted: 0,
            begun: BTreeSet::new(),
            ranks: (0..).zip(&roster.members).map(|(rank, node)| (*node, rank)).collect(),
            by_rank: roster.members.clone(),
            everybody_judges: roster.everybody_judges,
            only_jury_counts: roster.only_jury_counts(),
            needs_word_of_bake: roster.is_large && release.plan.bake_s > 0,
            expects_presence: roster.is_large,
            opens: BTreeMap::new(),
            opened: Vec::new(),
            votes: BTreeMap::new(),
            recovered: BTreeSet::new(),
            stop_voters: BTreeSet::new(),
            stayed_unclear: false,
            evidence_since: None,
        }
    }

    /// Whether the two must never both activate (S8).
    pub(super) fn conflicts_with(&self, other: &Self) -> bool {
        self.rollout != other.rollout
            && (&self.component, self.order) == (&other.component, other.order)
            && self.select.overlaps(&other.select)
    }

    pub(super) fn members(&self) -> u32 {
        u32::try_from(self.by_rank.len()).unwrap_or(u32::MAX)
    }

    /// The `open` value at which this node may activate: its rank plus one, or "done" for a non-member.
    pub(super) fn required_open(&self, node: &NodeId) -> u32 {
        self.ranks.get(node).map_or(self.members() + 1, |rank| rank + 1)
    }

    pub(super) fn seat(&self, node: &NodeId) -> Option<usize> {
        self.seats.find(&self.jury, node).and_then(|seat| usize::try_from(seat).ok())
    }

    /// How many jurors a node must contact before activating: f + 1, or all others if there are fewer.
    pub(super) fn confirmers(&self) -> usize {
        self.stoppers.min(self.jury.len().saturating_sub(1))
    }

    pub(super) fn leader(&self, term: u32) -> Option<NodeId> {
        let seat = usize::try_from(term).ok()?.checked_rem(self.jury.len())?;
        self.jury.get(seat).copied()
    }

    pub(super) fn record_vote(&mut self, now: Moment, vote: &Vote, has_skewed_clock: bool) {
        let node = vote.node;
        let state = vote.state;
        let history = self.votes.entry(node).or_default();
        history.skipped |= matches!(vote.effective_state(), VoteState::Skip(_));
        history.is_brief |= vote.trial.is_some_and(|report| report.is_brief);
        history.says_baked |= vote.is_baked();
        history.baked_early |= has_skewed_clock && vote.is_baked();
        let mut is_clear = true;
        let limits = self
            .rules
            .iter()
            .enumerate()
            .filter(|(_, rule)| rule.limit().is_some() && rule.then != Action::Warn);
        for (index, rule) in limits {
            let said = vote.readings.as_ref().and_then(|readings| Some(readings.rules.get(index)?.state));
            is_clear &= matches!(said, Some(RuleState::Ok | RuleState::Unused(_)));
            let may_fail = said == Some(RuleState::Firing)
                || said == Some(RuleState::Pending) && rule.then == Action::Stop;
            history.doubted |= may_fail && state == VoteState::Trying;
        }
        history.cleared |= is_clear && state == VoteState::Healthy;
        history.doubted |= !is_clear && state == VoteState::Healthy;
        match state {
            VoteState::Staged | VoteState::Skip(_) => {}
            VoteState::Trying => history.tried = history.tried.or(Some(now)),
            VoteState::Healthy => history.healthy = history.healthy.or(Some(now)),
            VoteState::Failed(failure) => {
                history.failed = history.failed.or(Some(now));
                if failure == Failure::Recovered {
                    self.recovered.insert(node);
                }
            }
        }
    }

    pub(super) fn record_open(&mut self, now: Moment, juror: NodeId, open: u32) {
        let opened = self.opens.entry(juror).or_default();
        *opened = open.max(*opened);
        self.note_opening(now);
    }

    pub(super) fn record_promotion(&mut self, now: Moment, open: u32) {
        self.promoted = self.promoted.max(open);
        self.note_opening(now);
    }

    fn note_opening(&mut self, now: Moment) {
        let open = self.open();
        if open > self.opened.last().map_or(0, |(open, _)| *open) {
            self.opened.push((open, now));
        }
    }

    pub(super) fn first_opened_at(&self) -> Option<Moment> {
        self.opened.first().map(|(_, at)| *at)
    }

    /// How many ranks a quorum or an operator has opened.
    pub(super) fn open(&self) -> u32 {
        let mut opens: Vec<u32> = self.opens.values().copied().collect();
        opens.sort_unstable_by(|a, b| b.cmp(a));
        opens.get(self.quorum - 1).copied().unwrap_or(0).max(self.promoted)
    }

    /// How many jurors have opened at least `needed` ranks.
    pub(super) fn openers(&self, needed: u32) -> usize {
        self.jury.iter().filter(|juror| self.opens.get(*juror).is_some_and(|open| *open >= needed)).count()
    }

    fn failure_threshold(&self, open: u32, permille: u16) -> usize {
        if self.faulty == 0 {
            return 1;
        }
        let share = (u64::from(open.max(1)) * u64::from(permille)).div_ceil(1000);
        usize::try_from(share).unwrap_or(usize::MAX).max(2)
    }

    /// Whether the failures of nodes selected by `counts` reach the stop threshold.
    pub(super) fn must_stop(&self, counts: impl Fn(&NodeId) -> bool) -> bool {
        let bad = self.recovered.iter().filter(|node| counts(node)).count();
        bad >= self.failure_threshold(self.open().min(self.members()), self.plan.stop_permille)
    }

    /// Whether a comparison could speak against the release: it needs a rule, and machines that cannot all be one liar.
    pub(super) fn may_stop_by_comparison(&self) -> bool {
        let canaries =
            self.votes.values().filter(|history| history.tried.or(history.healthy).is_some()).count();
        self.rules.iter().any(|rule| rule.is_comparison() && rule.then == Action::Stop)
            && canaries > usize::from(self.faulty > 0)
    }

    /// An upper bound on the ranks an honest juror may have opened by now. Any doubt about what it saw is resolved in
    /// its favour.
    pub(super) fn max_open(&self, now: Moment, lies: impl Fn(&NodeId) -> bool) -> u32 {
        let count = self.members();
        let open = self.open().min(count);
        if self.open() >= count {
            let done = self.classify(now, 0..count, Counting::Settled, lies).is_complete(count);
            return if done { count + 1 } else { count };
        }
        // The ladder begins anew in each ring. Whether the next may open at all is a matter of S12.
        let ring = self.rings[self.ring_at(open)].clone();
        let counted = self.classify(now, ring.start..open, Counting::Replaced, lies);
        let most = self.max_in_wave(&counted, &ring);
        let mut jurors = ring.clone().filter(|rank| self.jury.contains(&self.by_rank[*rank as usize]));
        let first_waiting =
            usize::try_from(counted.either() + self.max_on_trial()).ok().and_then(|most| jurors.nth(most));
        let most = first_waiting
            .filter(|_| self.everybody_judges)
            .map_or(most, |rank| most.min((rank - ring.start).into()));
        u32::try_from(most).unwrap_or(u32::MAX).saturating_add(ring.start).min(ring.end)
    }

    /// An upper bound on the ranks that may be open in a ring while only its first wave may run the release.
    pub(super) fn max_in_first_wave(
        &self,
        now: Moment,
        ring: &Range<u32>,
        lies: impl Fn(&NodeId) -> bool,
    ) -> u64 {
        let open = self.open().clamp(ring.start, ring.end);
        let counted = self.classify(now, ring.start..open, Counting::Replaced, lies);
        u64::from(ring.start + self.canaries_of(ring)) + counted.lost_only + counted.good_or_lost
    }

    /// The size of a ring's first wave.
    pub(super) fn canaries_of(&self, ring: &Range<u32>) -> u32 {
        self.plan.targets(ring.end - ring.start).first().copied().unwrap_or(0)
    }

    /// Whether a juror may have seen all members of a ring settled by then, and one of them good.
    pub(super) fn may_be_complete(&self, at: Moment, ring: usize, lies: impl Fn(&NodeId) -> bool) -> bool {
        let ranks = self.rings[ring].clone();
        self.opened.iter().any(|(open, since)| *open >= ranks.end && *since <= at)
            && self.classify(at, ranks.clone(), Counting::Settled, lies).is_complete(ranks.end - ranks.start)
    }

    /// Records a member's first activation. Returns the number of activated members if it exceeds the current wave plus
    /// replacements for failed or lost nodes.
    pub(super) fn record_activation(
        &mut self,
        now: Moment,
        node: NodeId,
        lies: impl Fn(&NodeId) -> bool,
        last_off: impl Fn(&NodeId) -> Moment,
        cannot_tell: impl Fn(&NodeId) -> bool,
    ) -> Option<usize> {
        let count = self.members();
        if self.expects_presence {
            self.votes.entry(node).or_default().switched.get_or_insert(now);
        }
        if !self.begun.insert(node)
            || self.only_jury_counts
            || self.open() > count
            || !self.ranks.contains_key(&node)
        {
            return None;
        }
        // A late member of an earlier ring takes a place in the wave of the current one.
        let ring = self.rings[self.ring_at(self.open().min(count).saturating_sub(1))].clone();
        let is_in_ring = |node: &&NodeId| self.ranks.get(*node).is_none_or(|rank| *rank >= ring.start);
        let begun = self.begun.iter().filter(is_in_ring).count();
        let forgotten = |node: &&NodeId| {
            let history = self.votes.get(*node).copied().unwrap_or_default();
            (if history.failed.is_some() { cannot_tell(node) } else { history.healthy.is_none() })
                && history.tried.is_some_and(|at| at < last_off(node))
        };
        let forgotten = self.begun.iter().filter(forgotten).count() as u64;
        let counted = self.classify(now, ring.clone(), Counting::Begun, lies);
        let most = (forgotten + self.max_in_wave(&counted, &ring))
            .max(self.promoted.saturating_sub(ring.start).into());
        (is_in_ring(&&node) && begun as u64 > most).then_some(begun)
    }

    /// A member that went back for a critical release leaves its place in the wave, and needs one to begin again.
    pub(super) fn record_making_way(&mut self, node: &NodeId) {
        self.begun.remove(node);
    }

    /// So does a member that lost its disk before its verdict, and has gone on to a later release.
    pub(super) fn record_later_activation(&mut self, node: &NodeId) {
        let history = self.votes.get(node).copied().unwrap_or_default();
        if history.healthy.is_none() && history.failed.is_none() {
            self.record_making_way(node);
        }
    }

    /// When all electors are jurors, a quorum of them must stay off trial.
    fn max_on_trial(&self) -> u64 {
        if self.plan.whole_waves || self.goes_back_at_once {
            return self.members().into();
        }
        self.jury.len().saturating_sub(self.quorum).max(1) as u64
    }

    fn max_in_wave(&self, counted: &MemberCounts, ring: &Range<u32>) -> u64 {
        let size = ring.end - ring.start;
        let targets = self.plan.targets(size);
        let good = counted.good_only + counted.good_or_lost;
        let mut most = 0;
        for reached in 0..=targets.iter().filter(|target| u64::from(**target) <= good).count() {
            // Reaching this target means counting some of the ambiguous nodes as good.
            let needed = reached.checked_sub(1).map_or(0, |before| u64::from(targets[before]));
            let spent = needed.saturating_sub(counted.good_only);
            let lost = counted.lost_only + counted.good_or_lost.saturating_sub(spent);
            let target = u64::from(targets.get(reached).copied().unwrap_or(size));
            most = most.max(target + lost);
        }
        most
    }

    fn classify(
        &self,
        now: Moment,
        ranks: Range<u32>,
        counting: Counting,
        lies: impl Fn(&NodeId) -> bool,
    ) -> MemberCounts {
        let open = ranks.end;
        let begun = counting == Counting::Begun;
        let passed = |since: Moment, seconds: u64| {
            since <= now && now.milliseconds_since(since) + 10 >= seconds * (1000 - CLOCK_FAST_PERMILLE)
        };
        let silent = u64::from(self.plan.trial_s) + SILENCE.0 / 1000;
        let mut counted = MemberCounts::default();
        let mut failed_alone = 0;
        let mut failed_or_good = 0;
        let is_counted = |node: &NodeId| !begun || self.begun.contains(node) || lies(node);
        for (rank, node) in
            ranks.map(|rank| (rank, &self.by_rank[rank as usize])).filter(|(_, node)| is_counted(node))
        {
            let history = self.votes.get(node).copied().unwrap_or_default();
            let since = self.opened.iter().find(|(open, _)| *open > rank).map(|(_, at)| *at);
            let to_begin = u64::from(self.plan.stage_s).min(UNHEARD_MAX.0 / 1000);
            let is_absent = |opened: Moment| {
                let grace_ends =
                    opened.after_milliseconds(ABSENT_GRACE.0 * (1000 - CLOCK_FAST_PERMILLE) / 1000);
                self.expects_presence
                    && grace_ends <= now
                    && history.switched.is_none_or(|at| grace_ends <= at)
            };
            let late = !begun && since.is_some_and(|since| passed(since, to_begin) || is_absent(since));
            let gone = |since: Option<Moment>| since.is_some_and(|since| passed(since, silent));
            let later = self.plan.later.filter(|_| history.is_brief);
            let bake_s = later.map_or(self.plan.bake_s, |later| later.bake_s);
            let has_baked = history.healthy.is_some_and(|at| passed(at, u64::from(bake_s)));
            let has_word = history.says_baked || !self.needs_word_of_bake;
            let good = history.cleared && has_word && (has_baked || history.baked_early) || lies(node);
            let closed_at = self.zones.get(rank as usize).and_then(|zone| self.closed_at.get(zone));
            let deferred = match counting {
                Counting::Replaced => {
                    self.pinned.contains_key(node)
                        || closed_at.zip(since).is_some_and(|(at, since)| *at >= since)
                }
                Counting::Settled => self.pinned.get(node) == Some(&true),
                Counting::Begun => false,
            };
            let lost = history.skipped && !begun || late || deferred || gone(history.healthy) || lies(node);
            let failed = history.failed.is_some() || history.doubted || gone(history.tried);
            match (good || failed && self.goes_back_at_once, lost, failed) {
                (true, true, _) => counted.good_or_lost += 1,
                (true, false, true) => failed_or_good += 1,
                (true, false, false) => counted.good_only += 1,
                (false, true, _) => counted.lost_only += 1,
                (false, false, true) => failed_alone += 1,
                (false, false, false) => {}
            }
        }
        // Nothing opens at the hold threshold, which limits how many failed nodes can have been replaced.
        let mut replaceable = (self.failure_threshold(open, self.plan.hold_permille) - 1) as u64;
        let replaced = replaceable.min(failed_alone);
        counted.lost_only += replaced;
        replaceable -= replaced;
        let either = replaceable.min(failed_or_good);
        counted.good_or_lost += either;
        counted.good_only += failed_or_good - either;
        counted
    }
}

/// Open members, by how a juror may have classified them.
#[derive(Default)]
struct MemberCounts {
    good_only: u64,
    good_or_lost: u64,
    lost_only: u64,
}

impl MemberCounts {
    fn either(&self) -> u64 {
        self.good_only + self.good_or_lost + self.lost_only
    }

    fn is_complete(&self, members: u32) -> bool {
        self.either() >= u64::from(members) && self.good_only + self.good_or_lost >= 1
    }
}

/// What members are counted for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Counting {
    /// To open others in their place, also while they wait for a window or a pin.
    Replaced,
    /// To go on without them for good.
    Settled,
    /// Only those that have activated.
    Begun,
}

pub(super) fn juror_indices(nodes: &[NodeId], jury: &[NodeId]) -> BTreeSet<u32> {
    let machine = |node: &NodeId| nodes.binary_search(node).ok().and_then(|index| u32::try_from(index).ok());
    jury.iter().filter_map(machine).collect()
}
