//! A machine's own replicas: it claims and renews their seats, and decides when each may run and when it must end.

use std::collections::BTreeMap;
use std::mem::swap;

use super::context::{Context, Group};
use super::message::{ReplicaState, Report, SeatAnswer, Usage, Verdict};
use crate::bounds::{
    CLAIM_WITHIN, EXCLUSIVE_EXTRA, EXCLUSIVE_MARGIN, FRESH_PERIODS, RESUME_WITHIN, USAGE_KEPT, VACATE_FOR,
};
use crate::identity::NodeId;
use crate::mutations::swappable;
use crate::time::{Span, Time};
use crate::trust::directive::GroupId;
use crate::trust::placement::Resources;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// It gives up unless it has the seat by then.
    Invited(Time),
    /// It was installed when the agent started, and may have been replaced meanwhile. Without an answer by then it runs.
    Restored(Time),
    Running,
    /// It is to be stopped, and keeps its seat until it is.
    Ending,
}

#[derive(Debug)]
struct Seat {
    number: u16,
    /// When the latest heartbeat that each grantor has granted was sent.
    grants: BTreeMap<NodeId, Time>,
    /// The same for a majority. `None` while it is only claimed.
    granted_at: Option<Time>,
}

/// What the rest of the node knows of a replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Situation {
    pub(crate) state: ReplicaState,
    pub(crate) is_exclusive: bool,
    /// Its machine is drained, or no longer suits it.
    pub(crate) must_leave: bool,
    /// It was started for a rollout that has not ended, or after an election, or it judges an upgrade. It stays without
    /// a seat.
    pub(crate) is_added: bool,
}

/// An exclusive replica that changes its group has a seat in both, so that neither starts another in its place.
#[derive(Debug)]
struct SecondClaim {
    claim: Replica,
    /// It is for the group that the replica has left, which some grantors may still know.
    is_former: bool,
}

#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) group: GroupId,
    pub(crate) phase: Phase,
    pub(crate) reserved: Resources,
    pub(crate) situation: Situation,
    seat: Option<Seat>,
    /// When its claim last changed. Answers to earlier heartbeats are about something else.
    pub(crate) since: Time,
    /// Each grantor's latest, with the time of the heartbeat.
    verdicts: BTreeMap<NodeId, (Time, Verdict)>,
    /// The planner or an operator has asked it to make way.
    vacates_until: Time,
    pub(crate) usage: Option<(Time, Usage)>,
    /// The seat and the end of the lease that the driver was last told.
    pub(crate) told: (Option<u16>, Option<Time>),
    second: Option<Box<SecondClaim>>,
}

impl SecondClaim {
    /// `own` is the group that its machine belongs to.
    fn is_needed(&self, own: GroupId, context: &Context, now: Time) -> bool {
        if self.is_former {
            // A group that goes on for other machines gets its seat back.
            return !context.groups.contains_key(&self.claim.group) && self.claim.has_lease(context, now);
        }
        self.claim.group == own && self.claim.phase != Phase::Ending
    }
}

impl Replica {
    pub(crate) fn new(group: &Group, phase: Phase, seat: Option<u16>, now: Time) -> Self {
        let mut replica = Self {
            group: group.id,
            phase,
            reserved: group.replicas().needs.clone(),
            situation: Situation { is_exclusive: group.replicas().is_exclusive, ..Situation::default() },
            seat: None,
            since: now,
            verdicts: BTreeMap::new(),
            vacates_until: Time(0),
            usage: None,
            told: (None, None),
            second: None,
        };
        replica.claim(seat, now);
        replica
    }

    pub(crate) fn restored(group: &Group, now: Time) -> Self {
        let mut replica = Self::new(group, Phase::Restored(now + RESUME_WITHIN), None, now);
        // Its process may have outlived the agent.
        replica.situation.state = ReplicaState::Starting;
        replica
    }

    fn claim(&mut self, number: Option<u16>, now: Time) {
        self.seat = number.map(|number| Seat { number, grants: BTreeMap::new(), granted_at: None });
        self.since = now + Span(1);
        self.verdicts.clear();
    }

    /// What a grantor has answered as one of an earlier committee must not make a majority of today's.
    pub(crate) fn follow_grantors(&mut self, before: &Context, after: &Context, now: Time) {
        if let Some(second) = &mut self.second {
            second.claim.follow_grantors(before, after, now);
        }
        if !self.situation.is_exclusive
            || before.grantors_of(self.group).id == after.grantors_of(self.group).id
        {
            return;
        }
        if let Some(seat) = &mut self.seat {
            seat.grants.clear();
        }
        self.since = now + Span(1);
    }

    /// A later release for another audience has taken its machine over.
    pub(crate) fn join(&mut self, group: GroupId, context: &Context, now: Time) {
        if self.phase == Phase::Ending && self.situation.is_exclusive {
            return;
        }
        self.second.take_if(|second| !second.is_needed(group, context, now));
        if group == self.group {
            return;
        }
        if !self.situation.is_exclusive || self.situation.state == ReplicaState::Waiting {
            self.group = group;
            self.second = None;
            self.claim(None, now);
            return;
        }

        let Some(group) = context.groups.get(&group) else { return };
        if group.is_done {
            self.take_second_seat(group.id, context, now);
        } else if self.second.as_ref().is_none_or(|second| second.is_former) {
            let claim = Self::new(group, Phase::Running, self.seat(), now);
            self.second = Some(Box::new(SecondClaim { claim, is_former: false }));
        }
    }

    /// Without a lease there, the replica ends, and the group fills its seats as usual.
    fn take_second_seat(&mut self, group: GroupId, context: &Context, now: Time) {
        let Some(second) = &mut self.second else {
            self.phase = Phase::Ending;
            return;
        };
        if second.claim.group != group || !second.claim.has_lease(context, now) {
            self.phase = Phase::Ending;
            return;
        }
        swap(&mut self.group, &mut second.claim.group);
        swap(&mut self.seat, &mut second.claim.seat);
        swap(&mut self.since, &mut second.claim.since);
        swap(&mut self.verdicts, &mut second.claim.verdicts);
        second.is_former = true;
    }

    /// Whether it has yet to get its seat in the group that it is joining.
    pub(crate) fn awaits_second_seat(&self, context: &Context, now: Time) -> bool {
        let Some(second) = &self.second else { return false };
        !second.is_former && !second.claim.has_lease(context, now)
    }

    pub(crate) fn second_claim(&self) -> Option<&Self> {
        self.second.as_ref().map(|second| &second.claim)
    }

    pub(crate) fn claim_in(&mut self, group: GroupId) -> Option<&mut Self> {
        if self.group == group {
            return Some(self);
        }
        self.second.as_mut()?.claim.claim_in(group)
    }

    pub(crate) fn seat(&self) -> Option<u16> {
        self.seat.as_ref().filter(|seat| seat.granted_at.is_some()).map(|seat| seat.number)
    }

    /// When an exclusive replica begins to stop, and when it is killed. Both are before any grantor's lease ends.
    pub(crate) fn lease_ends(&self, context: &Context) -> Option<(Time, Time)> {
        let at_grantors = self.seat.as_ref()?.granted_at? + context.lease(true);
        swappable!(lease_ends());
        self.situation.is_exclusive.then_some((at_grantors - EXCLUSIVE_EXTRA, at_grantors - EXCLUSIVE_MARGIN))
    }

    fn has_lease(&self, context: &Context, now: Time) -> bool {
        self.lease_ends(context).is_some_and(|(stop_at, _)| now < stop_at)
    }

    pub(crate) fn may_run(&self, context: &Context, now: Time) -> bool {
        self.phase == Phase::Running && (!self.situation.is_exclusive || self.has_lease(context, now))
    }

    pub(crate) fn is_leaving(&self, now: Time) -> bool {
        self.situation.must_leave || now < self.vacates_until || self.phase == Phase::Ending
    }

    /// Whether it serves and stays, and most grantors have renewed its seat for the heartbeat that was `sent` then.
    ///
    /// An exclusive replica never rests, since it stops when its lease runs out.
    pub(crate) fn is_at_rest(&self, now: Time, sent: Time) -> bool {
        let is_renewed = self.seat.as_ref().is_some_and(|seat| seat.granted_at >= Some(sent));
        let Situation { state, is_exclusive, .. } = self.situation;
        is_renewed && state == ReplicaState::Ready && !is_exclusive && !self.is_leaving(now)
    }

    pub(crate) fn is_replaced(&self, context: &Context) -> bool {
        let agreeing = self.verdicts.values().filter(|(_, verdict)| verdict.is_enough).count();
        self.seat.is_none() && agreeing >= context.grantors_of(self.group).majority()
    }

    pub(crate) fn vacate(&mut self, now: Time) {
        self.vacates_until = now + VACATE_FOR;
    }

    /// The planner has found room, or has seen it fail.
    pub(crate) fn make_way(&mut self, now: Time) {
        if self.situation.is_exclusive && self.is_leaving(now) {
            self.phase = Phase::Ending;
        } else if super::planner::must_move(self.situation.state == ReplicaState::Failing) {
            self.vacate(now);
        }
    }

    pub(crate) fn report(&self, context: &Context, now: Time) -> Report {
        let is_exclusive = self.situation.is_exclusive;
        Report {
            group: self.group,
            seat: self.seat.as_ref().map(|seat| seat.number),
            is_held: self.seat().is_some() && (!is_exclusive || self.has_lease(context, now)),
            is_exclusive,
            is_leaving: self.is_leaving(now),
            state: if self.phase == Phase::Ending { ReplicaState::Stopping } else { self.situation.state },
            usage: self.usage.filter(|(at, _)| now < *at + USAGE_KEPT).map(|(_, usage)| usage),
        }
    }

    /// Returns whether more than the lease's end may change by it.
    pub(crate) fn take_verdict(
        &mut self,
        context: &Context,
        now: Time,
        from: NodeId,
        sent: Time,
        verdict: Verdict,
    ) -> bool {
        if sent < self.since || self.verdicts.get(&from).is_some_and(|(latest, _)| *latest >= sent) {
            return false;
        }
        self.verdicts.insert(from, (sent, verdict));
        // A lease that has run out is not renewed: its seat must be claimed like any other.
        let may_renew = !self.situation.is_exclusive || self.has_lease(context, now);
        let Some(seat) = self.seat.as_mut().filter(|_| verdict.answer == SeatAnswer::Granted) else {
            return true;
        };
        seat.grants.insert(from, sent);
        let grantors = context.grantors_of(self.group);
        seat.grants.retain(|grantor, _| grantors.includes(grantor));
        let mut times: Vec<Time> = seat.grants.values().copied().collect();
        times.sort_unstable();
        let of_majority = times.iter().rev().nth(grantors.majority() - 1).copied();
        match (seat.granted_at, of_majority) {
            (None, Some(at)) if now < at + CLAIM_WITHIN => seat.granted_at = Some(at),
            (Some(before), Some(at)) if may_renew => {
                seat.granted_at = Some(at.max(before));
                return seat.number >= verdict.wanted || self.situation.is_exclusive && at > before;
            }
            _ => {}
        }
        true
    }

    /// Acts on the verdicts and the time.
    pub(crate) fn review(&mut self, context: &Context, now: Time) {
        if self.phase == Phase::Ending {
            return;
        }
        if let Some(second) = &mut self.second {
            second.claim.situation = Situation { is_added: true, must_leave: false, ..self.situation };
            second.claim.review(context, now);
        }
        let recent = context.period().times(FRESH_PERIODS);
        let grantors = context.grantors_of(self.group);
        self.verdicts.retain(|grantor, (sent, _)| now < *sent + recent && grantors.includes(grantor));
        // A grantor that has yet to learn of a higher number would end the replica that was added for it.
        let least = context.groups.get(&self.group).map_or(0, |group| group.wanted(0));
        self.verdicts.retain(|_, (_, verdict)| verdict.wanted >= least);
        let most_say = |what: &dyn Fn(&Verdict) -> bool| {
            self.verdicts.values().filter(|(_, verdict)| what(verdict)).count() >= grantors.majority()
        };
        let number = self.seat.as_ref().map(|seat| seat.number);
        let is_held = self.seat().is_some();
        let is_refused = most_say(&|one| matches!(one.answer, SeatAnswer::Try(_) | SeatAnswer::Full));
        let is_surplus = most_say(&|one| number >= Some(one.wanted));
        let is_enough = most_say(&|one| one.is_enough);
        let is_full = most_say(&|one| one.answer == SeatAnswer::Full);
        let suggested =
            grantors.members.iter().find_map(|grantor| match self.verdicts.get(grantor)?.1.answer {
                SeatAnswer::Try(number) => Some(number),
                _ => None,
            });
        let Situation { is_exclusive, is_added, state, .. } = self.situation;
        let is_leaving = self.is_leaving(now);
        let has_process = state != ReplicaState::Waiting;

        if is_held && is_exclusive {
            if is_surplus || !self.has_lease(context, now) {
                self.phase = Phase::Ending;
                return;
            }
        } else if number.is_some() {
            // Claims that have split the grantors between them are given up.
            let has_failed = !is_held && now >= self.since + CLAIM_WITHIN && suggested.is_some();
            if (has_failed || is_refused) && self.has_outlived_lease(context, now) {
                self.phase = Phase::Ending;
                return;
            }
            if self.is_deadlocked(context, now) {
                self.phase = Phase::Ending;
                return;
            }
            if is_leaving || is_refused || is_surplus || has_failed {
                self.claim(suggested.filter(|_| !is_leaving), now);
            }
        } else if suggested.is_some() && !is_leaving {
            self.claim(suggested, now);
        }
        let is_needless = self.seat.is_none()
            && !is_added
            && (is_enough
                || is_exclusive && (is_full || is_leaving)
                || !has_process && (is_full || is_leaving));
        self.phase = match self.phase {
            _ if is_needless => Phase::Ending,
            _ if self.seat().is_some() => Phase::Running,
            Phase::Invited(until) if now >= until => Phase::Ending,
            Phase::Restored(until) if now >= until && !is_exclusive => Phase::Running,
            phase => phase,
        };
    }

    /// Whether an exclusive replica has been without a seat since its agent started, for so long that its process is
    /// gone. Until it ends, grantors keep whatever they have granted it, even if they are split evenly.
    fn has_outlived_lease(&self, context: &Context, now: Time) -> bool {
        let Phase::Restored(until) = self.phase else { return false };
        self.situation.is_exclusive && now >= until + context.lease(true).times(2)
    }

    /// Whether the claim of an exclusive replica, which does not hold its seat, has been neither won nor lost for two
    /// leases. Rivals for the last free seat can split the grantors, who then have no other to suggest.
    fn is_deadlocked(&self, context: &Context, now: Time) -> bool {
        if !self.situation.is_exclusive || self.situation.is_added {
            return false;
        }
        let has_rival = self.verdicts.values().any(|(_, verdict)| verdict.answer == SeatAnswer::Full);
        let most_answer = self.verdicts.len() >= context.grantors_of(self.group).majority();
        has_rival && most_answer && now >= self.since + context.lease(true).times(2)
    }

    /// The next moment at which time alone changes something, other than through a heartbeat.
    pub(crate) fn deadline(&self, context: &Context, now: Time) -> Option<Time> {
        let phase_ends = match self.phase {
            Phase::Invited(until) | Phase::Restored(until) => Some(until),
            Phase::Running | Phase::Ending => None,
        };
        let stop_at = self.lease_ends(context).map(|(stop_at, _)| stop_at);
        phase_ends.into_iter().chain(stop_at).filter(|at| *at > now).min()
    }
}
