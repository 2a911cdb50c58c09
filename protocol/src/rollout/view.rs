//! A juror's classification and tally of the open members. Its clock pauses while too few jurors are fresh.

mod absent;
mod capacity;
mod counts;
mod deferred;
mod evidence;
mod missed;
mod rules;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::ops::Range;

use self::absent::Spoken;
use self::counts::Counts;
pub(crate) use self::counts::MemberClass;
pub use self::counts::Tally;
pub use self::deferred::Deferral;
use super::freshness::LastHeard;
use super::outage::{Clocks, LastContact, Outages};
use super::roster::Roster;
use crate::bounds::{FRESH_PERIODS, OVERDUE_MAX, SILENCE, TRIAL_EXTRA, UNHEARD_MAX, UPGRADE_INSTALL_MAX};
use crate::facts::{Failure, SkipReason, TrialReport, VoteState};
use crate::identity::NodeId;
use crate::marks::mark;
use crate::measure::reading::Standing;
use crate::mutations::swappable;
use crate::time::{Span, Time};
use crate::trust::plan::Plan;

pub struct ViewContext<'a> {
    pub roster: &'a Roster,
    pub plan: &'a Plan,
    /// This node: always fresh to itself.
    pub me: NodeId,
    /// How many ranks are open.
    pub open: u32,
    /// The ranks that have taken the release and run nothing.
    pub unstarted: &'a BTreeSet<u32>,
    pub now: Time,
}

impl ViewContext<'_> {
    /// Counts the always-on members below `end` that run nothing. They cannot fail, so they must not dilute failures.
    fn unstarted_below(&self, end: u32) -> u32 {
        self.unstarted.range(..end).map(|rank| u32::from(!self.roster.is_device(*rank))).sum()
    }

    fn member_period(&self) -> Span {
        self.roster.member_period(self.plan, self.open)
    }

    fn quiet_period(&self) -> Span {
        self.roster.quiet_period(self.plan, self.open)
    }

    /// A relay can hold a beacon back until its author is dead. A vote that was signed after the bake is the only sign of
    /// life that is certainly newer (S4).
    fn needs_word_of_bake(&self) -> bool {
        swappable!(needs_word_of_bake());
        self.roster.is_large && self.plan.bake_s > 0
    }

    /// That vote may take a second bake, if the member restarts, and may have to be repeated.
    fn word_due(&self, bake_ends: Span) -> Span {
        let repeats = self.quiet_period().times(FRESH_PERIODS);
        Span(
            [self.plan.bake_time().0, SILENCE.0, repeats.0]
                .into_iter()
                .fold(bake_ends.0, u64::saturating_add),
        )
    }

    /// Returns how much longer a member may be silent for the reboot of an upgrade, however long it has installed.
    fn reboot_time_left(&self, heard: Option<Time>, began_at: Time) -> Span {
        if !self.roster.is_upgrade {
            return Span(0);
        }
        (heard.unwrap_or(began_at) + Span::seconds(self.plan.stage_s.into())).since(self.now)
    }

    /// Returns for how long a member may say that it is on trial.
    fn longest_trial(&self) -> Span {
        let mut longest = self.plan.trial_time().times(2).0.saturating_add(TRIAL_EXTRA.0);
        if self.roster.is_upgrade {
            // It waits for the package manager's lock, for its reboot, and for its services.
            let waits = Span::seconds(self.plan.stage_s.into()).times(3);
            longest = longest.saturating_add(waits.0).saturating_add(UPGRADE_INSTALL_MAX.0);
        }
        Span(longest)
    }

    fn time_to_begin(&self, is_unheard: bool) -> Span {
        let stage = Span::seconds(self.plan.stage_s.into());
        let silence = UNHEARD_MAX.max(self.quiet_period().times(2 * FRESH_PERIODS));
        if is_unheard { stage.min(silence) } else { stage }
    }
}

#[derive(Clone, Copy, Debug)]
struct MemberView {
    /// Its attempt and state.
    vote: Option<(u8, VoteState)>,
    /// Since when, on the juror's clock.
    since: Span,
    /// When this phase was first counted, on the driver's clock. Without a vote, that is when its rank opened.
    began_at: Time,
    /// Whether it was healthy and fresh at the end of its bake.
    baked: bool,
    counted: MemberClass,
    /// When `counted` next changes on the juror's clock, or `NEVER`.
    next: Span,
    /// Its silence affected the count, so its next beacon triggers a recount.
    silent: bool,
    /// Whether it is queued in `by_silence`.
    watched: bool,
}

impl MemberView {
    fn is_on_trial(&self) -> bool {
        match self.vote.map(|(_, state)| state) {
            Some(VoteState::Trying) => true,
            Some(VoteState::Healthy) => !self.baked,
            None | Some(VoteState::Staged | VoteState::Skip(_) | VoteState::Failed(_)) => false,
        }
    }
}

const NEVER: Span = Span(u64::MAX);

/// The release may have hung the machine, so silence counts against it.
fn silent_in_trial() -> MemberClass {
    swappable!(silent_in_trial());
    MemberClass::Silent
}

fn has_baked(clock: Span, bake_ends: Span) -> bool {
    swappable!(has_baked());
    clock >= bake_ends
}

/// The granularity of `by_silence`.
const SECOND: u64 = 1_000;

/// A restart clears the view. Counting again costs time, never safety.
///
/// A tally is incremental: it recounts only ranks that were opened, voted, ended a silence or reached a deadline.
#[derive(Debug, Default)]
pub struct View {
    clock: Span,
    last: Option<Time>,
    clock_runs: bool,
    /// By rank, as far as ranks were counted.
    members: Vec<Option<MemberView>>,
    /// By rank, the latest attempt and state.
    votes: Vec<Option<(u8, VoteState)>>,
    /// A vote that says "failed" has arrived since [`Self::take_new_failure`] was last called.
    has_new_failure: bool,
    /// By rank, whether the member reports that it has baked.
    baked: Vec<bool>,
    /// The members whose rules are not all clear, by rank.
    standings: BTreeMap<u32, Standing>,
    /// By rank, what the members' latest trials have shown.
    trials: BTreeMap<u32, TrialReport>,
    /// By rank, when the members' beacons last rose.
    heard: LastHeard,
    /// The ranks whose newest beacon says that they end in order.
    left: BTreeSet<usize>,
    spoken: Spoken,
    jurors: LastHeard,
    counts: Counts,
    /// The first rank of the current ring, and the counts of those below it.
    earlier: (u32, Counts),
    deferred: BTreeMap<u32, Deferral>,
    /// Ranks to recount; `is_changed` prevents duplicates.
    changed: Vec<u32>,
    is_changed: Vec<bool>,
    /// Ranks by their next deadline on the juror's clock, earliest first. May hold outdated entries.
    by_clock: BinaryHeap<Reverse<(Span, u32)>>,
    /// Ranks by the second in which they may fall silent, on the driver's clock.
    by_silence: BTreeMap<u64, Vec<u32>>,
    outages: Outages,
}

fn put<T: Clone>(list: &mut Vec<Option<T>>, rank: u32, what: T) {
    let index = rank as usize;
    if list.len() <= index {
        list.resize(index + 1, None);
    }
    list[index] = Some(what);
}

impl View {
    pub fn clock(&self) -> Span {
        self.clock
    }

    pub fn member_count(&self) -> usize {
        self.members.len().max(self.votes.len()).max(self.heard.len())
    }

    pub fn take_new_failure(&mut self) -> bool {
        std::mem::take(&mut self.has_new_failure)
    }

    pub fn record_vote(&mut self, rank: u32, attempt: u8, state: VoteState, baked: bool) {
        let is_new = self.votes.get(rank as usize) != Some(&Some((attempt, state)));
        self.has_new_failure |= is_new && matches!(state, VoteState::Failed(_));
        put(&mut self.votes, rank, (attempt, state));
        self.spoken.insert(rank);
        let index = rank as usize;
        if baked && self.baked.len() <= index {
            self.baked.resize(index + 1, false);
        }
        if let Some(before) = self.baked.get_mut(index) {
            *before = baked;
        }
        self.note_changed(rank);
    }

    fn note_changed(&mut self, rank: u32) {
        let index = rank as usize;
        if self.is_changed.len() <= index {
            self.is_changed.resize(index + 1, false);
        }
        if !std::mem::replace(&mut self.is_changed[index], true) {
            self.changed.push(rank);
        }
    }

    /// Returns whether the member's class may change.
    pub fn record_beacon(&mut self, rank: u32, at: Time) -> bool {
        self.spoken.insert(rank);
        self.record_earlier_beacon(rank, at)
    }

    /// Like [`Self::record_beacon`], for one from before the rollout.
    pub fn record_earlier_beacon(&mut self, rank: u32, at: Time) -> bool {
        self.heard.record(rank as usize, at);
        self.left.remove(&(rank as usize));
        let was_silent =
            matches!(self.members.get(rank as usize), Some(Some(MemberView { silent: true, .. })));
        if was_silent {
            self.note_changed(rank);
        }
        was_silent
    }

    pub fn record_leaving(&mut self, rank: u32) {
        self.left.insert(rank as usize);
        self.note_changed(rank);
    }

    pub fn has_left(&self, rank: usize) -> bool {
        self.left.contains(&rank)
    }

    pub fn jurors(&mut self) -> &mut LastHeard {
        &mut self.jurors
    }

    pub fn retain_heard(&mut self, keep: impl Fn(usize) -> bool) {
        let count = self.heard.len();
        (0..).zip(0..count).filter(|(_, index)| !keep(*index)).for_each(|(rank, _)| self.note_changed(rank));
        self.heard.retain(keep);
    }

    /// True while a quorum of jurors is fresh.
    pub fn clock_runs(&self) -> bool {
        self.clock_runs
    }

    /// Converts from the juror's clock, assuming that it keeps running.
    pub fn driver_time(&self, now: Time, clock: Span) -> Time {
        now + Span(clock.0.saturating_sub(self.clock.0))
    }

    /// Moves the clock to now, notes what is new, and counts the ranks below `open`, which never falls.
    pub fn tally(&mut self, context: &ViewContext<'_>, open: u32) -> Tally {
        let fresh_jurors = self.advance(context);
        let counted = open.min(context.roster.count());
        self.enter_ring(context.roster.ring_ranks(context.roster.current_ring(open)).start);
        let open = context.roster.open_members(open);
        let from = self.members.len();
        if from < open.len() {
            self.members.resize(open.len(), None);
            (0..).take(open.len()).skip(from).for_each(|rank| self.note_changed(rank));
        }
        self.note_expired_deadlines(context.now);
        for rank in std::mem::take(&mut self.changed) {
            self.is_changed[rank as usize] = false;
            if let Some(node) = open.get(rank as usize).filter(|_| !context.roster.is_device(rank)) {
                self.count(context, rank, node);
            }
        }
        let Counts { waiting, overdue, blocked, good, bad, silent, deferred, pinned, .. } = self.counts;
        let (first, earlier) = self.earlier;
        let members = context.roster.count();
        // No second machine can confirm it, and the rollout would stall until it is stopped anyway.
        let has_only_member_failed = bad > 0 && members - context.unstarted_below(members) == 1;
        let band = |permille: u16, of: u32| {
            let share = (u64::from(of) * u64::from(permille)).div_ceil(1000);
            if context.roster.quorum.faulty == 0 || has_only_member_failed || context.roster.is_upgrade {
                1
            } else {
                u32::try_from(share).unwrap_or(u32::MAX).max(2)
            }
        };
        // A large ring that went well must not hide the failures of a small one.
        let [counted, first] =
            [counted, first].map(|end| context.roster.always_on_below(end) - context.unstarted_below(end));
        let limit = |permille, earlier: u32| {
            band(permille, counted).min(earlier + band(permille, counted.saturating_sub(first)))
        };
        let mut tally = Tally {
            good,
            waiting,
            overdue,
            blocked,
            deferred,
            pinned,
            fresh_jurors,
            jurors: self.settled_among(&context.roster.juror_ranks),
            left: self.counts.left,
            lost: self.counts.all_lost(),
            by_rules: self.counts.suspect + self.counts.unmeasured,
            not_known: self.counts.unmeasured,
            earlier_good: earlier.good,
            earlier_lost: earlier.all_lost(),
            earlier_pinned: earlier.pinned,
            hold_at: limit(context.plan.hold_permille, earlier.failures()),
            stop_at: limit(context.plan.stop_permille, earlier.bad + earlier.silent),
            ..Tally::default()
        };
        let doubt = self.counts.doubt + tally.by_rules;
        let (doubted, doubt_ends) = if silent > 0 && bad + silent + doubt >= tally.hold_at {
            self.doubted(context)
        } else {
            // Too few to hold the rollout, whatever the cause.
            self.outages.clear();
            (0, None)
        };
        tally.zone_out = doubted;
        tally.bad = bad + (silent - doubted);
        tally.doubt = doubt + doubted;
        self.weigh_evidence(context, &mut tally);
        tally.next = [self.next_by_clock(), doubt_ends].into_iter().flatten().min();
        tally
    }

    fn enter_ring(&mut self, first: u32) {
        let (before, earlier) = &mut self.earlier;
        for seen in self.members.iter().take(first as usize).skip(*before as usize).flatten() {
            earlier.exchange(MemberClass::Open, seen.counted);
        }
        *before = first.max(*before);
    }

    pub fn first_good(&self, mut ranks: Range<u32>) -> Option<u32> {
        ranks.find(|rank| {
            self.members
                .get(*rank as usize)
                .copied()
                .flatten()
                .is_some_and(|seen| seen.counted == MemberClass::Good)
        })
    }

    /// The ranks that say that they are on trial.
    pub fn trying(&self) -> impl Iterator<Item = usize> {
        (0..)
            .zip(&self.votes)
            .filter(|(_, vote)| matches!(vote, Some((_, VoteState::Trying))))
            .map(|(rank, _)| rank)
    }

    /// Whether a member that says so has said it for longer than any trial takes.
    pub fn has_outlasted_trial(&self, rank: usize) -> bool {
        self.members.get(rank).copied().flatten().is_some_and(|seen| seen.counted == MemberClass::Doubt)
    }

    /// How many of the silent ranks may be silent because their zone is out, and when the clock alone will change that.
    fn doubted(&mut self, context: &ViewContext<'_>) -> (u32, Option<Span>) {
        let mut silent = BTreeMap::new();
        let mut witnesses = Vec::new();
        for (rank, at) in (0..).zip(self.heard.all()).filter_map(|(rank, at)| Some((rank, at?))) {
            let Some(zone) = context.roster.zone(rank) else { continue };
            match self.members.get(rank as usize).and_then(Option::as_ref) {
                Some(seen) if seen.counted == MemberClass::Silent => {
                    silent.insert(rank, LastContact { zone, at });
                }
                Some(seen) if seen.is_on_trial() => {}
                // It has spoken once, and is silent by design.
                None if context.roster.is_large
                    && context.roster.juror_ranks.binary_search(&rank).is_err() => {}
                _ => witnesses.push(LastContact { zone, at }),
            }
        }
        let clocks = Clocks {
            now: context.now,
            juror: self.clock,
            period: context.quiet_period(),
            grace: Span(Span::seconds(u64::from(context.plan.trial_s)).0.saturating_add(SILENCE.0)),
        };
        self.outages.doubted(clocks, &silent, witnesses.into_iter())
    }

    fn note_expired_deadlines(&mut self, now: Time) {
        while let Some(Reverse((at, rank))) = self.by_clock.peek().copied()
            && at <= self.clock
        {
            self.by_clock.pop();
            self.note_changed(rank);
        }
        let second = now.0 / SECOND;
        while let Some(passed) = self.by_silence.first_entry().filter(|entry| *entry.key() <= second) {
            for rank in passed.remove() {
                if let Some(seen) = self.members.get_mut(rank as usize).and_then(Option::as_mut) {
                    seen.watched = false;
                }
                self.note_changed(rank);
            }
        }
    }

    /// When the juror's clock alone will next change what any rank is counted as.
    fn next_by_clock(&mut self) -> Option<Span> {
        while let Some(Reverse((at, rank))) = self.by_clock.peek().copied() {
            if self.members.get(rank as usize).copied().flatten().is_some_and(|seen| seen.next == at) {
                return Some(at);
            }
            self.by_clock.pop();
        }
        None
    }

    fn advance(&mut self, context: &ViewContext<'_>) -> u32 {
        if let Some(last) = self.last
            && self.clock_runs
        {
            self.clock.0 = self.clock.0.saturating_add(context.now.since(last).0);
        }
        self.last = Some(context.now);
        let period = context.roster.juror_period(context.plan);
        let fresh_jurors = self.jurors.fresh(context.now, period, context.roster.seat(&context.me));
        mark!(ClockStands if self.clock_runs && fresh_jurors < context.roster.quorum.quorum);
        self.clock_runs = fresh_jurors >= context.roster.quorum.quorum;
        fresh_jurors
    }

    fn count(&mut self, context: &ViewContext<'_>, rank: u32, node: &NodeId) {
        let index = rank as usize;
        let clock = self.clock;
        let vote = self.votes.get(index).copied().flatten();
        let heard = self.heard.last(index);
        // Baking needs a beacon within the faster trial period. Silence is judged by the slower period of the zone's
        // witnesses.
        let lately = |period: Span| heard.is_some_and(|at| context.now < at + period.times(FRESH_PERIODS));
        let is_me = *node == context.me;
        let fresh = is_me || lately(context.member_period());
        let alive = is_me || lately(context.quiet_period());
        let first = MemberView {
            vote,
            since: clock,
            began_at: context.now,
            baked: false,
            counted: MemberClass::Open,
            next: NEVER,
            silent: false,
            watched: false,
        };
        let before = self.members[index].unwrap_or(first);
        let mut seen = before;
        if phase(seen.vote) != phase(vote) {
            seen = MemberView { watched: before.watched, ..first };
        }
        let deferral = self.deferred.get(&rank).copied();
        if alive
            && (deferral.is_some() || matches!(before.counted, MemberClass::Deferred | MemberClass::Pinned))
            && phase(vote) == phase(None)
        {
            // Its time to begin runs only from the end of the wait.
            seen.since = clock;
        }
        if alive && before.counted == MemberClass::Left {
            // The time that it was off was neither trial nor bake.
            seen.since = clock;
        }
        let has_left = self.has_left(index);
        let seconds = |s: u32| Span::seconds(u64::from(s));
        let since = seen.since;
        let silent_limit =
            Span(since.0.saturating_add(seconds(context.plan.trial_s).0).saturating_add(SILENCE.0));
        let mut next = NEVER;
        let mut wait_until = |limit: Span| {
            if limit > clock {
                next = next.min(limit);
            }
            limit <= clock
        };
        let mut freshness_matters = false;
        let standing = self.standings.get(&rank).copied().unwrap_or_default();
        let counted = match vote.map(|(_, state)| state) {
            None | Some(VoteState::Staged) => {
                freshness_matters = true;
                // Plans allow minutes for staging. A beacon from before its turn must not earn a dead machine that time.
                let is_unheard = vote.is_none() && !is_me && heard.is_none_or(|at| at < seen.began_at);
                let stage = context.time_to_begin(is_unheard);
                let hold = seconds(context.plan.hold_s);
                let mut for_longer_than = |limit: Span| wait_until(Span(since.0.saturating_add(limit.0)));
                let late = for_longer_than(stage);
                let overdue = for_longer_than(stage.max(hold));
                let absent = for_longer_than(OVERDUE_MAX);
                let is_off = !is_me && self.absent_from(context, rank, since).is_some_and(&mut wait_until);
                if is_off {
                    MemberClass::Lost
                } else if let Some(deferral) = deferral
                    && (alive || !late)
                {
                    deferral.class()
                } else if !alive || absent {
                    mark!(StagedTooLate if late);
                    if late { MemberClass::Lost } else { MemberClass::Open }
                } else if vote.is_some() && !overdue {
                    // It has the release, and another component is on trial there.
                    mark!(WaitsForItsTurn if late);
                    MemberClass::Waiting
                } else if late {
                    MemberClass::Overdue
                } else {
                    MemberClass::Open
                }
            }
            Some(VoteState::Skip(SkipReason::NoSpace)) => MemberClass::Blocked,
            Some(VoteState::Skip(_)) => MemberClass::Lost,
            Some(VoteState::Trying) => {
                freshness_matters = true;
                let endless = wait_until(Span(since.0.saturating_add(context.longest_trial().0)));
                let back_by = Span(clock.0.saturating_add(context.reboot_time_left(heard, seen.began_at).0));
                let silent = wait_until(silent_limit) && !alive && wait_until(back_by);
                if silent && has_left {
                    MemberClass::Left
                } else if silent {
                    mark!(SilentWhileTrying);
                    silent_in_trial()
                } else if endless {
                    // It cannot revert, or lies: others must not wait for it.
                    MemberClass::Doubt
                } else {
                    standing.before_bake(false)
                }
            }
            Some(VoteState::Healthy) => {
                freshness_matters = true;
                let bake = context.plan.bake_time_of(self.is_brief(rank));
                let bake_ends = Span(since.0.saturating_add(bake.0));
                wait_until(bake_ends);
                let baked = has_baked(clock, bake_ends);
                let is_clear = standing == Standing::Clear;
                let says_baked = self.baked.get(index).copied().unwrap_or(false);
                let lacks_word = context.needs_word_of_bake() && !says_baked;
                seen.baked |= baked && fresh && is_clear && !lacks_word;
                // Trust a silent member's own claim to have baked. Otherwise a juror that started late would blame the
                // release when others do not.
                seen.baked |= is_clear && !alive && says_baked;
                let silent = wait_until(silent_limit) && !alive;
                mark!(GoneAfterBake if silent && seen.baked);
                mark!(SilentInBake if silent && !seen.baked);
                match (seen.baked, silent) {
                    (true, false) => standing.after_bake(),
                    // It had baked, so it is replaced without blaming the release.
                    (true, true) => MemberClass::Lost,
                    (false, true) if has_left => MemberClass::Left,
                    // Silent since its bake: the release may have killed it.
                    (false, true) => MemberClass::Silent,
                    // It lies, or its agent is too old to say it. Others must not wait for it.
                    (false, false) if is_clear && lacks_word && wait_until(context.word_due(bake_ends)) => {
                        MemberClass::Lost
                    }
                    (false, false) => standing
                        .before_bake(!is_clear && wait_until(rules::patience_ends(context, bake_ends))),
                }
            }
            Some(VoteState::Failed(Failure::Recovered)) => MemberClass::Bad,
            Some(VoteState::Failed(Failure::Unknown | Failure::Doubt)) => MemberClass::Doubt,
        };
        let counted = if awaits_retry(vote) { counted.before_retry() } else { counted };
        if let Some(at) = heard.filter(|_| freshness_matters && alive && !is_me && !seen.watched) {
            let silent_at = at + context.quiet_period().times(FRESH_PERIODS);
            seen.watched = true;
            self.by_silence.entry(silent_at.0 / SECOND).or_default().push(rank);
        }
        let silent = freshness_matters && !fresh || counted == MemberClass::Lost && vote.is_none();
        self.store(rank, MemberView { counted, next, silent, ..seen });
    }

    fn store(&mut self, rank: u32, seen: MemberView) {
        let before = self.members[rank as usize].replace(seen);
        let class = before.map(|before| before.counted).unwrap_or_default();
        self.counts.exchange(class, seen.counted);
        if rank < self.earlier.0 {
            self.earlier.1.exchange(class, seen.counted);
        }
        if seen.next != NEVER && before.is_none_or(|before| before.next != seen.next) {
            self.by_clock.push(Reverse((seen.next, rank)));
        }
    }
}

/// Whether it has failed in doubt, and its next trial has not begun.
fn awaits_retry(vote: Option<(u8, VoteState)>) -> bool {
    matches!(vote, Some((2.., VoteState::Staged | VoteState::Skip(_))))
}

/// A member's timer restarts when this changes. `None` and `Staged` both mean that it has not begun.
fn phase(what: Option<(u8, VoteState)>) -> (u8, u8) {
    match what {
        None | Some((_, VoteState::Staged)) => (0, 0),
        Some((_, VoteState::Skip(_))) => (0, 1),
        Some((attempt, VoteState::Trying)) => (attempt, 2),
        Some((attempt, VoteState::Healthy)) => (attempt, 3),
        Some((attempt, VoteState::Failed(_))) => (attempt, 4),
    }
}
