//! The gate: how many ranks a juror would open, and why not more.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::derived::Derived;
use super::roster::Roster;
use super::view::Tally;
use crate::marks::mark;
use crate::mutations::swappable;

/// Why a rollout is not advancing.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum Hold {
    None,
    /// Open nodes have not finished their trial or bake.
    WaitingForHealth,
    /// Too few jurors are fresh, so timers are paused.
    TooFewJurors,
    /// Failures have reached the hold band.
    Failures,
    /// An operator paused it.
    Paused,
    /// A later release of the component is here.
    Superseded,
    /// This juror has opened another release of the same order.
    Bound,
    /// Two signed releases have the same order.
    Conflict,
    /// The newest policy no longer accepts its signers.
    SignersRevoked,
    /// A newer census has been here too long.
    CensusOutdated,
    Expired,
    /// Its sequence is too far ahead.
    SequenceTooFar,
    /// Something that it requires is not done.
    RequirementNotDone,
    /// The leader has not proposed what this juror would allow.
    WaitingForLeader,
    Ended,
    /// Its plan or kind is outside the limits of the newest policy.
    OutsideLimits,
    /// Rules are pending or fire on enough machines to reach the hold band.
    Rule,
    /// Machines with the release measure worse than those without, or may do so.
    Comparison,
    /// A rule or the error budget has too little data.
    NotKnown,
    /// It has not begun, and the component's error budget is used up.
    BudgetUsedUp,
    /// The machines that are next are before the plan's start, outside its windows, or on a blackout day.
    Window,
    /// The machines that are next are pinned.
    Pinned,
    /// The next ring needs an operator's approval.
    Approval,
    /// A ring is complete, and has not been healthy for long enough.
    Soak,
    /// A ring is complete, and its check has not ended.
    Check,
    CheckFailed,
    /// No machine of the current ring runs the release, and none is left to try it.
    NoGoodMachine,
    /// Another part of its bundle is missing, or must get further first.
    Bundle,
    /// The devices of the current ring take it, as they come.
    Devices,
    /// Too many devices that began have not come back, or have failed in doubt.
    DevicesMissing,
    /// Failures of devices have reached the hold band.
    DevicesFailed,
    /// A machine has failed with its clients, and the others have too few requests to speak against that.
    Unrefuted,
}

impl Hold {
    /// Whether the rollout waits for a time, an operator or devices, and not because something is wrong.
    pub fn is_planned(self) -> bool {
        matches!(
            self,
            Self::Window
                | Self::Approval
                | Self::Paused
                | Self::Pinned
                | Self::Soak
                | Self::Devices
                | Self::DevicesMissing
        )
    }
}

/// Keeps a rollout from opening more than `open` ranks, and from being done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ceiling {
    pub open: u32,
    pub hold: Hold,
    /// Whether waiting for it counts towards the plan's `hold_s`.
    pub is_stall: bool,
}

/// Reasons other than the tally to close the gate, as one juror sees them.
#[derive(Clone, Copy, Debug, Default)]
pub struct GateBlockers {
    /// Another release of the same order was opened by this juror.
    pub bound: bool,
    /// A later release of the component, not stopped and not out of range, is known.
    pub superseded: bool,
    /// The newest policy no longer accepts the manifest's signers.
    pub signers_revoked: bool,
    /// Its plan or kind is outside the newest policy's limits.
    pub outside_limits: bool,
    /// A newer census has been known for `hold_s`, and this juror has not opened anything yet.
    pub census_outdated: bool,
    /// Expired on this juror's clock.
    pub expired: bool,
    /// The sequence is out of range of the newest done one.
    pub sequence_too_far: bool,
    /// Something required is not done.
    pub requirement_not_done: bool,
    /// Every unmet requirement is being rolled out.
    pub requirements_in_progress: bool,
    /// What a comparison or the error budget holds against opening more.
    pub numbers: Option<Hold>,
    /// What stands before the next ring, or keeps all its remaining machines from beginning.
    pub ceiling: Option<Ceiling>,
    /// Why open members are deferred.
    pub deferred_by: Option<Hold>,
    /// Why devices keep their ring from ending.
    pub devices: Option<Hold>,
    /// No stall ends it, so an operator must hear if no machine takes it.
    pub is_rollback: bool,
}

impl GateBlockers {
    pub(crate) fn hold(&self) -> Option<Hold> {
        [
            (self.bound, Hold::Bound),
            (self.superseded, Hold::Superseded),
            (self.signers_revoked, Hold::SignersRevoked),
            (self.outside_limits, Hold::OutsideLimits),
            (self.census_outdated, Hold::CensusOutdated),
            (self.expired, Hold::Expired),
            (self.sequence_too_far, Hold::SequenceTooFar),
            (self.requirement_not_done, Hold::RequirementNotDone),
        ]
        .into_iter()
        .find_map(|(shut, hold)| shut.then_some(hold))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowed {
    /// How many ranks; `Roster::done` to close the rollout. 0 while the gate is shut.
    pub open: u32,
    pub hold: Hold,
}

/// How many good members the current wave ends with. The `skipped` ones of earlier rings are not made up for.
fn target(roster: &Roster, tally: &Tally, skipped: u32) -> u32 {
    let reached =
        roster.targets.iter().filter(|target| tally.wave_is_complete(target.saturating_sub(skipped))).count();
    roster.targets.get(reached).copied().unwrap_or_else(|| roster.count()).saturating_sub(skipped)
}

/// How many deferred members fit into the current wave.
pub fn room(roster: &Roster, derived: &Derived, tally: &Tally) -> u32 {
    let taken = derived.open.min(roster.count()).saturating_sub(tally.lost);
    let wave = target(roster, tally, tally.earlier_lost);
    // Members of earlier rings take places of the next wave. After the last there is none, so that one has room for all.
    let is_last_wave = wave.saturating_add(tally.earlier_lost) >= roster.count();
    let places = if is_last_wave { roster.count() } else { wave };
    places.saturating_sub(taken)
}

/// Whether nothing more will happen in the current ring. A live member that has not begun may still find the release bad.
fn ring_is_settled(roster: &Roster, derived: &Derived, tally: &Tally) -> bool {
    let end = roster.ring_ranks(roster.current_ring(derived.open)).end;
    let awaited = tally.overdue + tally.deferred + tally.erring;
    derived.open >= end && tally.good.saturating_add(tally.lost) >= end && awaited == 0
}

/// Whether the current ring is settled, and gives evidence for the release.
pub fn ring_is_complete(roster: &Roster, derived: &Derived, tally: &Tally) -> bool {
    swappable!(ring_is_complete(ring_is_settled(roster, derived, tally)));
    ring_is_settled(roster, derived, tally) && tally.has_ring_taken_it() && !tally.failures_hold()
}

impl Tally {
    /// Counts the members that have taken the release without being good. They complete no wave, but can end a ring.
    fn taken_without_proof(&self) -> u32 {
        let failures = self.bad + self.doubt;
        if self.accepts_failures {
            return self.unstarted + failures;
        }
        // Members that run nothing must not outvote one that tried to.
        if failures + self.blocked > 0 { 0 } else { self.unstarted }
    }

    pub(crate) fn has_ring_taken_it(&self) -> bool {
        self.good > self.earlier_good || self.taken_without_proof() > 0
    }

    fn wave_is_complete(&self, target: u32) -> bool {
        swappable!(wave_is_complete(self.good, target));
        target <= self.good
    }

    fn failures_hold(&self) -> bool {
        swappable!(failures_hold());
        !self.accepts_failures && self.has_too_many_failures()
    }

    pub(crate) fn has_too_many_failures(&self) -> bool {
        self.bad + self.doubt >= self.hold_at || self.is_unrefuted
    }

    pub(crate) fn failures_stop(&self) -> bool {
        swappable!(failures_stop());
        self.bad >= self.stop_at
    }
}

/// Whether the release certainly runs somewhere. If others cannot get it, claims by up to f nodes are not enough.
pub fn runs_somewhere(roster: &Roster, tally: &Tally) -> bool {
    let others_fail_to_get_it = tally.overdue + tally.blocked > 0;
    let taken = tally.good + tally.taken_without_proof();
    taken > if others_fail_to_get_it { roster.quorum.faulty } else { 0 }
}

/// How many jurors may be on trial. When all electors are jurors, a quorum must stay off it; `None` if that does not apply.
pub fn jurors_on_trial_max(roster: &Roster) -> Option<u32> {
    let applies = roster.everybody_judges && !roster.goes_back_at_once && !roster.has_whole_waves;
    applies.then(|| roster.quorum.jurors.saturating_sub(roster.quorum.quorum).max(1))
}

/// The limit on members that have begun, not counting failed or lost ones.
pub fn wave_capacity(roster: &Roster, tally: &Tally) -> u32 {
    target(roster, tally, tally.earlier_lost)
}

pub fn allowed(roster: &Roster, derived: &Derived, tally: &Tally, blockers: &GateBlockers) -> Allowed {
    let closed = |hold| Allowed { open: 0, hold };
    if derived.stop.is_some() || derived.done(roster) {
        return closed(Hold::Ended);
    }
    if derived.paused {
        mark!(HeldByPause);
        return closed(Hold::Paused);
    }
    if let Some(hold) = blockers.hold() {
        mark!(HeldBySuccessor if hold == Hold::Superseded);
        return closed(hold);
    }
    if tally.failures_hold() {
        mark!(HeldByFailures);
        return closed(Hold::Failures);
    }
    if let Some(hold) = blockers.devices.filter(|hold| *hold != Hold::Devices) {
        return closed(hold);
    }
    let count = roster.count();
    let settled = tally.good.saturating_add(tally.lost);
    let is_complete = ring_is_complete(roster, derived, tally);
    let mut open = if derived.open >= count {
        if is_complete && runs_somewhere(roster, tally) { roster.done() } else { count }
    } else {
        let ring = if is_complete { roster.ring_at(derived.open) } else { roster.current_ring(derived.open) };
        let skipped = if is_complete { tally.lost } else { tally.earlier_lost };
        let mut open =
            target(roster, tally, skipped).saturating_add(tally.lost).min(roster.ring_ranks(ring).end);
        let first_waiting = jurors_on_trial_max(roster)
            .and_then(|most| roster.juror_ranks.get(tally.jurors.1.saturating_add(most) as usize));
        if let Some(rank) = first_waiting {
            mark!(StepBounded if open > *rank);
            open = open.min(*rank);
        }
        // Devices go after the ring's other members, and stand in for none of them.
        let devices = roster.device_ranks(ring);
        if !devices.is_empty() && settled >= devices.start { devices.end } else { open.min(devices.start) }
    };
    if let Some(ceiling) = blockers.ceiling.filter(|ceiling| open > ceiling.open) {
        if ceiling.open <= derived.open {
            return closed(ceiling.hold);
        }
        open = ceiling.open;
    }
    if open <= derived.open {
        return Allowed { open, hold: reason_to_wait(roster, derived, tally, blockers) };
    }
    // Until a machine is good, more are opened only to replace others, and a comparison cannot do without them.
    let only_replaces = roster.compared_good(tally) == 0 && derived.open > 0;
    let needs_numbers = open <= count && !only_replaces;
    if needs_numbers && let Some(hold) = blockers.numbers {
        return closed(hold);
    }
    Allowed { open, hold: Hold::None }
}

fn reason_to_wait(roster: &Roster, derived: &Derived, tally: &Tally, blockers: &GateBlockers) -> Hold {
    let lacks_evidence = ring_is_settled(roster, derived, tally) && !tally.has_ring_taken_it();
    let has_rings = roster.ring_ranks(0).end < roster.count();
    match blockers.deferred_by {
        Some(hold) if tally.deferred > 0 && tally.good + tally.lost >= derived.open => hold,
        _ if blockers.devices.is_some() => Hold::Devices,
        _ if lacks_evidence && tally.pinned > tally.earlier_pinned => Hold::Pinned,
        _ if lacks_evidence && (has_rings || blockers.is_rollback) => Hold::NoGoodMachine,
        _ => Hold::WaitingForHealth,
    }
}
