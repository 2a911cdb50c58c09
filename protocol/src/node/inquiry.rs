//! Lets a juror ask other jurors for beacons and votes that did not reach it.
//!
//! They may be lost on their way, or withheld by those who should pass them on,
//! but every node reaches someone. So a juror sends [`Frame::Missed`] to one juror after another.
//!
//! It asks before the silent nodes stop being fresh, and backs off while answers do not help, as with a dead node.
//! Answers are signed facts, as trustworthy as gossip. A juror that withholds them only costs time, since the next is
//! chosen at random.

use super::Node;
use super::outbox::Outbox;
use super::rollout::Rollout;
use crate::bounds::{
    INQUIRY_EVERY_MAX, INQUIRY_PAUSE_MAX, INQUIRY_RANKS_MAX, INQUIRY_RANKS_SCANNED, JURY_MAX, MISSED_PERIODS,
};
use crate::facts::{Key, RolloutId};
use crate::identity::NodeId;
use crate::marks::mark;
use crate::time::{Span, Time};
use crate::wire::frame::Frame;

/// State of one rollout's inquiries.
#[derive(Debug, Default)]
pub(super) struct Inquiry {
    next_at: Time,
    pause: Span,
    /// How many nodes were missing last time.
    missed: usize,
    /// Where the next scan starts.
    rank: u32,
    /// Recent answers; at most one per juror.
    answered: Vec<(NodeId, Time)>,
}

impl Inquiry {
    fn schedule_next(&mut self, now: Time, period: Span, missed: usize, rank: u32) {
        let pace = period.min(INQUIRY_EVERY_MAX);
        let no_progress = missed > 0 && missed == self.missed;
        self.pause = if no_progress { self.pause.times(2).min(INQUIRY_PAUSE_MAX).max(pace) } else { pace };
        self.next_at = now + self.pause;
        self.missed = missed;
        self.rank = rank;
    }

    /// Allows each juror twice the honest rate, since answers are much larger than requests. Records the answer.
    fn may_answer(&mut self, now: Time, juror: NodeId, period: Span) -> bool {
        let pause = Span(period.min(INQUIRY_EVERY_MAX).0 / 2);
        self.answered.retain(|(_, at)| now < *at + pause);
        let may = self.answered.iter().all(|(answered, _)| *answered != juror);
        if may {
            self.answered.push((juror, now));
        }
        may
    }
}

impl Node {
    pub(super) fn inquire_if_due(&mut self, rollout: &mut Rollout, now: Time, out: &mut impl Outbox) {
        if now >= rollout.inquiry.next_at {
            let seats = self.jurors_missed(rollout, now);
            let context = rollout.view_context(self.me, now);
            let (mut ranks, rank) =
                rollout.view.missed(&context, rollout.inquiry.rank, INQUIRY_RANKS_SCANNED);
            if rollout.only_jury_counts()
                && let Some(panel) = &rollout.panel
            {
                let space = INQUIRY_RANKS_MAX.saturating_sub(ranks.len());
                ranks.extend(panel.overdue(&rollout.roster, now).take(space));
                ranks.sort_unstable();
                ranks.dedup();
            }
            let missed = seats.count_ones() as usize + ranks.len();
            let period = rollout.roster.bearable(rollout.manifest.plan.beacon_period());
            rollout.inquiry.schedule_next(now, period, missed, rank);
            if missed > 0
                && let Some(juror) = self.choose_juror(rollout, seats)
            {
                mark!(JurorMissed if seats != 0);
                mark!(MemberMissed if !ranks.is_empty());
                out.send(juror, Frame::Missed { rollout: rollout.id, seats, ranks }.encode());
            }
        }
        rollout.review_at = rollout.review_at.min(rollout.inquiry.next_at);
    }

    /// Bitmask of the seats whose jurors will soon not be fresh. The leader is held to its own period.
    pub(super) fn jurors_missed(&self, rollout: &Rollout, now: Time) -> u64 {
        let plan = &rollout.manifest.plan;
        let silence = rollout.roster.juror_period(plan).times(MISSED_PERIODS);
        let leaders_silence = Span(rollout.leader_period().0 * 3 / 2);
        let leader = rollout.roster.leader(rollout.derived.term);
        let mut seats = 0;
        for (seat, juror) in rollout.roster.jury.iter().enumerate().filter(|(_, juror)| **juror != self.me) {
            let silence = if leader == Some(*juror) { leaders_silence } else { silence };
            // Beacons were rare before the rollout arrived.
            let heard = rollout
                .view
                .juror_heard(seat)
                .map_or(rollout.timers.since, |at| at.max(rollout.timers.since));
            if now >= heard + silence {
                seats |= seat_bit(seat);
            }
        }
        seats
    }

    /// Picks a juror to ask, preferably one still heard from. Half the time it is a linked one, which is reachable;
    /// otherwise any, so that an attacker cannot steer the choice.
    pub(super) fn choose_juror(&mut self, rollout: &Rollout, missed: u64) -> Option<NodeId> {
        let all: Vec<(usize, NodeId)> = rollout.roster.jury.iter().copied().enumerate().collect();
        let others = || all.iter().copied().filter(|(_, juror)| *juror != self.me);
        let heard = || others().filter(|(seat, _)| missed & seat_bit(*seat) == 0);
        let linked: Vec<_> = heard().filter(|(_, juror)| self.links.contains(juror)).collect();
        let heard: Vec<_> = heard().collect();
        let others: Vec<_> = others().collect();
        let from = match (linked.is_empty(), heard.is_empty()) {
            (false, _) if self.generator.below(2) == 0 => linked,
            (_, false) => heard,
            (_, true) => others,
        };
        from.get(self.draw(from.len())).map(|(_, juror)| *juror)
    }

    /// Sends the requested votes, and beacons only of nodes that were heard recently or have left: old ones would make dead nodes look
    /// alive. This node's own beacon keeps its schedule.
    pub(super) fn answer_inquiry(
        &mut self,
        now: Time,
        from: NodeId,
        rollout: RolloutId,
        seats: u64,
        ranks: &[u32],
        out: &mut impl Outbox,
    ) {
        let Some(position) = self.rollouts.position(rollout) else { return };
        let tracked = self.rollouts.at_mut(position);
        let period = tracked.manifest.plan.beacon_period();
        if !tracked.roster.is_juror(&from) || !tracked.inquiry.may_answer(now, from, period) {
            return;
        }
        let tracked = self.rollouts.at(position);
        let ranks = ranks.iter().filter_map(|rank| usize::try_from(*rank).ok());
        let members: Vec<(usize, NodeId)> =
            ranks.filter_map(|rank| Some((rank, *tracked.roster.members.get(rank)?))).collect();
        let mut facts = Vec::new();
        if tracked.only_jury_counts() {
            let votes = members.iter().filter_map(|(_, node)| self.registers.get(&Key::Vote(rollout, *node)));
            facts.extend(votes.cloned());
        }
        let alive = recently_heard(tracked, now, seats, &members);
        let others = alive.into_iter().filter(|node| *node != self.me);
        let beacons = others.filter_map(|node| self.newest_beacon(&node, |needs| needs <= tracked.needs));
        facts.extend(beacons.cloned());
        self.send_for(tracked, from, &facts, false, out);
    }
}

fn recently_heard(rollout: &Rollout, now: Time, seats: u64, members: &[(usize, NodeId)]) -> Vec<NodeId> {
    let roster = &rollout.roster;
    let plan = &rollout.manifest.plan;
    let view = &rollout.view;
    let lately =
        |at: Option<Time>, period: Span| at.is_some_and(|at| now < at + period.times(MISSED_PERIODS));
    let juror_period = roster.juror_period(plan);
    let member_period = roster.quiet_period(plan, rollout.derived.open);
    let jurors =
        roster.jury.iter().enumerate().filter(|(seat, _)| {
            seats & seat_bit(*seat) != 0 && lately(view.juror_heard(*seat), juror_period)
        });
    let members = members
        .iter()
        .filter(|(rank, _)| lately(view.member_heard(*rank), member_period) || view.has_left(*rank));
    jurors.map(|(_, juror)| *juror).chain(members.map(|(_, node)| *node)).collect()
}

fn seat_bit(seat: usize) -> u64 {
    1 << (seat % JURY_MAX)
}

const _: () = assert!(JURY_MAX <= 64, "a question has a bit for each seat");
