//! The seats that one grantor has given, and what their holders last reported.

use std::collections::{BTreeMap, BTreeSet};

use super::context::Context;
use super::message::{Heartbeat, ReplicaState, Report, Round, SeatAnswer};
use crate::bounds::{CLAIM_WITHIN, DOUBTED_FOR, RESTART_GRACE};
use crate::identity::NodeId;
use crate::lease::LeaseTable;
use crate::mutations::swappable;
use crate::time::{Span, Time};
use crate::trust::directive::GroupId;

pub(super) struct Entry {
    pub(super) report: Report,
    /// The seat that this grantor keeps for it.
    lease: Option<u16>,
    /// When it is forgotten.
    until: Time,
    pub(super) heard_at: Time,
    pub(super) is_restarting: bool,
    /// Since when it has reported this state.
    pub(super) state_since: Time,
    /// Since when it has had the better right to a seat which this grantor keeps for another.
    disputes_since: Option<Time>,
}

impl Entry {
    /// Whether it fills one of the wanted seats, as far as this grantor knows.
    pub(super) fn is_seated(&self, wanted: u16) -> bool {
        self.report.is_held && !self.report.is_leaving && self.report.seat.is_some_and(|seat| seat < wanted)
    }

    pub(super) fn is_fresh(&self, context: &Context, now: Time) -> bool {
        !self.is_restarting && now < self.heard_at + context.silent_after(self.report.is_exclusive)
    }
}

struct SeatLease {
    holder: NodeId,
    duration: Span,
}

#[derive(Default)]
pub(super) struct Seats {
    pub(super) entries: BTreeMap<NodeId, Entry>,
    taken: LeaseTable<u16, SeatLease>,
}

impl Seats {
    fn release(&mut self, node: &NodeId) {
        if let Some(seat) = self.entries.get_mut(node).and_then(|entry| entry.lease.take()) {
            self.taken.release(&seat);
        }
    }

    fn remove(&mut self, node: &NodeId) {
        self.release(node);
        self.entries.remove(node);
    }

    fn is_free(&self, seat: u16) -> bool {
        swappable!(is_seat_free());
        self.taken.get(&seat).is_none()
    }

    /// Whether another machine has it from most grantors, whatever this one has granted.
    fn is_held_by_other(&self, seat: u16, node: &NodeId) -> bool {
        self.entries
            .iter()
            .any(|(other, entry)| other != node && entry.report.is_held && entry.report.seat == Some(seat))
    }

    /// A seat that is held goes before a mere claim. Between equals, the lower id does.
    fn goes_before(&self, node: NodeId, report: &Report, rival: NodeId) -> bool {
        if node == rival {
            return false;
        }
        let is_rival_held = self.entries.get(&rival).is_some_and(|entry| entry.report.is_held);
        if report.is_held == is_rival_held {
            return node < rival;
        }
        report.is_held
    }

    /// Those that want a seat and have none here, by id.
    fn seekers(&self) -> impl Iterator<Item = (&NodeId, &Entry)> {
        self.entries.iter().filter(|(_, entry)| entry.lease.is_none() && !entry.report.is_leaving)
    }

    /// The free seats that no running replica is about to take.
    pub(super) fn vacant(&self, wanted: u16) -> impl Iterator<Item = u16> {
        (0..wanted).filter(|seat| self.is_free(*seat)).skip(self.seekers().count())
    }

    /// All grantors pair seekers and free seats in the same order, so that claims rarely collide.
    fn suggest(&self, node: &NodeId, wanted: u16) -> SeatAnswer {
        let own = self.entries.get(node).and_then(|entry| entry.lease);
        let before = self.seekers().take_while(|(other, _)| *other < node).count();
        let free = || (0..wanted).filter(|seat| self.is_free(*seat));
        // A claim that only a minority has granted would otherwise be renewed for ever.
        let own = own.filter(|seat| *seat < wanted && !self.is_held_by_other(*seat, node));
        match own.or_else(|| free().nth(before)) {
            Some(seat) => SeatAnswer::Try(seat),
            None if free().next().is_some() => SeatAnswer::Wait,
            None => SeatAnswer::Full,
        }
    }

    /// Whether a replica in this `state` that has no seat may end.
    pub(super) fn is_enough(&self, context: &Context, now: Time, wanted: u16, state: ReplicaState) -> bool {
        let counts = |entry: &&Entry| {
            let serves = entry.report.state == ReplicaState::Ready && entry.is_fresh(context, now);
            entry.is_seated(wanted) && (serves || state == ReplicaState::Failing)
        };
        self.entries.values().filter(counts).count() >= usize::from(wanted)
    }
}

#[derive(Default)]
pub(super) struct Book {
    pub(super) groups: BTreeMap<GroupId, Seats>,
    /// Each machine's latest heartbeat: its round, when it came, and its groups.
    machines: BTreeMap<NodeId, (Round, Time, Vec<GroupId>)>,
    /// Machines that lost a seat, and until when they are doubted.
    lost: BTreeMap<NodeId, Time>,
    /// Since when this node has been a grantor, in this run of its agent.
    listens_since: Time,
    /// Since when the grantors have been the same.
    pub(super) grantors_since: Time,
    /// Earlier grantors may still give exclusive seats, so this one neither gives nor renews any (S27).
    pub(super) is_barred: bool,
}

impl Book {
    pub(super) fn new(now: Time) -> Self {
        Self { listens_since: now, grantors_since: now, ..Self::default() }
    }

    /// From then on every lease that it may have given before, or that others gave, has shown or has ended.
    pub(super) fn informed_at(&self, context: &Context, is_exclusive: bool) -> Time {
        swappable!(informed_at());
        if is_exclusive && self.is_barred {
            return Time(u64::MAX);
        }
        (if is_exclusive { self.grantors_since } else { self.listens_since }) + context.lease(is_exclusive)
    }

    /// Returns whether the heartbeat is news. The seats of groups that it no longer names are free.
    pub(super) fn begin(&mut self, now: Time, from: NodeId, heartbeat: &Heartbeat) -> bool {
        if self.machines.get(&from).is_some_and(|(round, ..)| *round >= heartbeat.round) {
            return false;
        }
        let named: Vec<GroupId> = heartbeat.reports.iter().map(|report| report.group).collect();
        let before = self.machines.get(&from).map(|(.., groups)| groups.as_slice()).unwrap_or_default();
        for group in before.iter().filter(|group| named.binary_search(group).is_err()) {
            self.groups.entry(*group).and_modify(|seats| seats.remove(&from));
        }
        self.machines.insert(from, (heartbeat.round, now, named));
        true
    }

    /// `is_first`: no release of the group is done, so no earlier lease matters unless it is exclusive.
    pub(super) fn judge(
        &mut self,
        context: &Context,
        now: Time,
        (from, is_last): (NodeId, bool),
        report: Report,
        (wanted, is_first): (u16, bool),
    ) -> SeatAnswer {
        let is_informed =
            now >= self.informed_at(context, report.is_exclusive) || is_first && !report.is_exclusive;
        // By then a claim that it granted just before its restart has succeeded or failed.
        let may_renew = !report.is_exclusive || now >= self.listens_since + CLAIM_WITHIN;
        let duration = if is_last { RESTART_GRACE } else { context.lease(report.is_exclusive) };
        let seats = self.groups.entry(report.group).or_default();
        let before = seats.entries.get(&from);
        let mut lease = before.and_then(|entry| entry.lease);
        let state_since =
            before.filter(|one| one.report.state == report.state).map_or(now, |one| one.state_since);
        // If such a seat were kept and suggested again, three rivals could split the grantors for ever.
        let was_only_claimed = !report.is_exclusive
            && before.is_some_and(|entry| entry.report.seat.is_some() && !entry.report.is_held);
        let rival = report.seat.and_then(|seat| seats.taken.get(&seat)).map(|lease| lease.holder);
        let rival = rival.filter(|rival| !report.is_exclusive && seats.goes_before(from, &report, *rival));
        let disputes_since =
            if rival.is_some() { before.and_then(|entry| entry.disputes_since).or(Some(now)) } else { None };
        let entry = Entry {
            report,
            lease,
            until: now + duration,
            heard_at: now,
            is_restarting: is_last,
            state_since,
            disputes_since,
        };
        seats.entries.insert(from, entry);
        if report.is_exclusive && self.is_barred {
            return SeatAnswer::Wait;
        }

        // A holder gives up only if most grantors refuse it. If they are split evenly, all take the same side.
        let is_deadlocked = disputes_since.is_some_and(|since| now >= since + context.lease(false));
        if is_deadlocked && let Some(rival) = rival {
            seats.release(&rival);
        }

        // After a restart a machine has forgotten its number, and an exclusive process may still run under it.
        let may_run = report.is_exclusive && report.state != ReplicaState::Waiting;
        let has_forgotten =
            |own: u16| report.seat.is_none() && !report.is_leaving && !was_only_claimed && own < wanted;
        if lease.is_some_and(|own| report.seat != Some(own) && !may_run && !has_forgotten(own)) {
            seats.release(&from);
            lease = None;
        }
        let is_granted = report.seat.is_some_and(|seat| match lease {
            Some(own) => own == seat,
            None => {
                seats.is_free(seat) && if report.is_held { may_renew } else { is_informed && seat < wanted }
            }
        });
        match report.seat {
            Some(seat) if is_granted => {
                seats.taken.grant(now, seat, SeatLease { holder: from, duration });
                seats.entries.entry(from).and_modify(|entry| entry.lease = Some(seat));
                SeatAnswer::Granted
            }
            _ if !is_informed && lease.is_none() => SeatAnswer::Wait,
            _ if report.is_leaving => SeatAnswer::Full,
            _ => seats.suggest(&from, wanted),
        }
    }

    /// Returns when the next lease ends.
    pub(super) fn expire(&mut self, context: &Context, now: Time) -> Option<Time> {
        swappable!(expire_seats());
        let mut next = None::<Time>;
        for (group, seats) in &mut self.groups {
            let mut gone = Vec::new();
            for (node, entry) in &seats.entries {
                let is_retired = !entry.report.is_exclusive && context.census.member(node).is_none();
                // Its seat is not kept for the end of a restart.
                let is_given_up = entry.is_restarting
                    && context.is_sent_away(*group, node)
                    && now >= entry.heard_at + context.lease(entry.report.is_exclusive);
                if now >= entry.until || is_retired || is_given_up {
                    gone.push(*node);
                }
            }
            for node in gone {
                seats.remove(&node);
                self.lost.insert(node, now + DOUBTED_FOR);
            }
            for (_, ended) in seats.taken.expire(now, |lease| lease.duration) {
                seats.release(&ended.holder);
            }
            next = next.into_iter().chain(seats.taken.next_expiry(|lease| lease.duration)).min();
        }
        self.groups.retain(|_, seats| !seats.entries.is_empty());
        self.machines.retain(|_, (_, at, _)| now < *at + Span(RESTART_GRACE.0 + 1));
        self.lost.retain(|_, until| now < *until);
        next
    }

    pub(super) fn doubt(&mut self, node: NodeId, now: Time) {
        self.lost.insert(node, now + DOUBTED_FOR);
    }

    pub(super) fn doubted(&self) -> BTreeSet<NodeId> {
        self.lost.keys().copied().collect()
    }

    pub(super) fn machines(&self) -> usize {
        self.machines.len()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::digest::Digest;
    use crate::identity::PublicKey;
    use crate::placement::context::Grantors;
    use crate::trust::census::Census;

    const FIRST: NodeId = PublicKey([1; 32]);
    const SECOND: NodeId = PublicKey([2; 32]);

    fn context() -> Context {
        Context {
            me: FIRST,
            census: Arc::new(Census::new(1, 1, Digest::of(b""), &[])),
            grantors: Arc::new(Grantors { rings: Vec::new(), members: vec![FIRST], id: 0 }),
            grantors_by_group: BTreeMap::new(),
            groups: BTreeMap::new(),
            drained: BTreeSet::new(),
        }
    }

    /// The group has one seat.
    fn ask(book: &mut Book, now: Time, from: NodeId, seat: Option<u16>, is_held: bool) -> SeatAnswer {
        let report = Report {
            group: GroupId(1),
            seat,
            is_held,
            is_exclusive: false,
            is_leaving: false,
            state: ReplicaState::Ready,
            usage: None,
        };
        book.judge(&context(), now, (from, false), report, (1, false))
    }

    #[test]
    fn a_seat_is_kept_for_a_holder_that_restarts_but_not_for_a_claim_that_is_given_up() {
        let now = Time(60_000);
        for (was_held, answer_to_first) in [(true, SeatAnswer::Full), (false, SeatAnswer::Try(0))] {
            let mut book = Book::new(Time(0));
            assert_eq!(ask(&mut book, now, SECOND, Some(0), was_held), SeatAnswer::Granted);
            ask(&mut book, now, SECOND, None, false);
            assert_eq!(ask(&mut book, now, FIRST, None, false), answer_to_first);
        }
    }

    #[test]
    fn grantors_that_are_split_over_a_seat_all_take_the_same_side() {
        let start = Time(60_000);
        let later = start + context().lease(false);
        // Each machine comes with whether it holds the seat.
        let winners_and_losers = [
            ((FIRST, true), (SECOND, true)),
            ((FIRST, false), (SECOND, false)),
            ((FIRST, true), (SECOND, false)),
            ((SECOND, true), (FIRST, false)),
        ];
        for (winner, loser) in winners_and_losers {
            for order in [[winner, loser], [loser, winner]] {
                let mut book = Book::new(Time(0));
                for now in [start, later] {
                    for (node, is_held) in order {
                        ask(&mut book, now, node, Some(0), is_held);
                    }
                }
                assert_eq!(
                    ask(&mut book, later, winner.0, Some(0), winner.1),
                    SeatAnswer::Granted,
                    "{order:?}"
                );
                assert_eq!(ask(&mut book, later, loser.0, Some(0), loser.1), SeatAnswer::Full, "{order:?}");
            }
        }
    }
}
