//! Rules for fleets with more electors than jury seats.
//!
//! All-to-all traffic would grow with the fleet on every node, so in a rollout with a drawn jury:
//!
//! - Votes go directly to the jurors and are excluded from sync. `Staged` is sent only with a control's numbers.
//! - Jurors and open nodes send their beacons to the jurors, repeating their vote in case it was lost. Only the leader
//!   and nodes with a new vote or a short bake use the plan's period; others use [`crate::bounds::BEACON_QUIET`].
//! - Non-jurors count no votes, and request a juror's beacon when they need fresh news.
//! - Open non-jurors slow down as their number grows, to stay within [`crate::bounds::JURY_BEACONS_PER_SECOND`].
//! - Fetches use the linked peers, since holders are not known.
//!
//! Manifests, ballots, proposals and commands spread as usual.

use std::sync::Arc;

use super::Node;
use super::outbox::Outbox;
use super::rollout::Rollout;
use crate::bounds::{COUNT_EVERY, FREEZE_AFTER, JURY_MAX, SYNC_EVERY_IDLE};
use crate::facts::{Fact, Key, Statement, Vote, VoteState};
use crate::identity::NodeId;
use crate::measure::panel::Panel;
use crate::measure::reading::Standing;
use crate::mutations::swappable;
use crate::rollout::gate::{jurors_on_trial_max, wave_capacity};
use crate::time::{Span, Time};
use crate::version::AgentVersion;
use crate::wire::frame::Frame;

/// Members per millisecond between recounts, whose cost grows with the open ranks.
const COUNTED_PER_MILLISECOND: u64 = 20;

impl Rollout {
    pub(super) fn has_drawn_jury(&self) -> bool {
        !self.roster.everybody_judges
    }

    pub(super) fn counts_votes(&self) -> bool {
        self.is_juror || !self.has_drawn_jury() && !self.is_on_device
    }

    /// Whether an open member may begin its trial. It may have been replaced while it was away or busy, and only
    /// retries may begin while failures hold the rollout.
    pub(super) fn wave_admits(&self, rank: u32) -> bool {
        swappable!(wave_admits());
        if rank < self.ballots.promoted() || self.is_done() {
            return true;
        }
        if self.view.is_deferred(rank) {
            return false;
        }
        let open = self.derived.open;
        let wave = wave_capacity(&self.roster, &self.tally);
        // If the others open more, or do not stop it in time, they do not see these failures.
        let hold = self.manifest.plan.hold_time();
        let is_held = self.timers.failures.is_some_and(|(since, open_then)| {
            open <= open_then && self.view.clock().0 < since.0.saturating_add(hold.0)
        });
        if is_held && !self.view.has_tried(rank) {
            return false;
        }
        if self.has_drawn_jury() {
            !self.view.is_replaced(rank) || open.saturating_sub(self.tally.lost) < wave
        } else {
            let retrying = if self.view.has_tried(rank) { 0 } else { self.view.retrying() };
            let is_undecided =
                retrying > 0 && self.tally.bad + self.tally.doubt + retrying >= self.tally.hold_at;
            let jurors = &self.roster.juror_ranks;
            let leaves_quorum =
                jurors_on_trial_max(&self.roster).filter(|_| jurors.contains(&rank)).is_none_or(|most| {
                    self.view.has_capacity(
                        rank,
                        jurors.iter().copied(),
                        self.tally.jurors.0.saturating_add(most),
                    )
                });
            !is_undecided && leaves_quorum && self.view.has_capacity(rank, 0..open, wave)
        }
    }

    /// Whether the fact is a vote that only renews its numbers, as the next one will.
    fn is_routine_report(&self, fact: &Fact) -> bool {
        let Statement::Vote(vote) = &fact.statement else { return false };
        let is_news = vote.beat < 2 || vote.beat == Vote::BAKED_WITH_READINGS || vote.check.is_some();
        let is_clear = |panel: &Panel| {
            vote.readings.as_ref().is_some_and(|all| all.standing(panel.rules()) == Standing::Clear)
        };
        !is_news && self.is_in_sample() && !self.ended() && self.panel.as_deref().is_some_and(is_clear)
    }

    /// Interval at which votes are counted in batches.
    pub(super) fn count_every(&self) -> Span {
        COUNT_EVERY.max(Span(u64::from(self.roster.count()) / COUNTED_PER_MILLISECOND))
    }
}

impl Node {
    /// Whether the fleet has more electors than a jury has seats.
    pub(super) fn is_large(&self) -> bool {
        self.members.electors.len() > JURY_MAX
    }

    /// Whether any decision here depends on that node's beacons.
    pub(super) fn is_watched(&self, node: &NodeId) -> bool {
        !self.is_large()
            || self.rollouts.iter().any(|rollout| {
                !rollout.has_drawn_jury()
                    || rollout.roster.is_juror(node)
                    || rollout.is_juror && rollout.roster.rank(node).is_some()
            })
    }

    pub(super) fn tracks_freshness_of(&self, node: &NodeId) -> bool {
        let near = |rollout: &Rollout| !rollout.has_drawn_jury() || rollout.roster.is_juror(node);
        !self.is_large() || self.rollouts.iter().any(near)
    }

    /// True in a small fleet, or while any rollout has all electors as jurors.
    pub(super) fn is_all_to_all(&self) -> bool {
        !self.is_large() || self.rollouts.iter().any(|rollout| !rollout.has_drawn_jury())
    }

    /// Whether all nodes track this node's beacons, so that syncs should carry one.
    pub(super) fn is_watched_by_all(&self) -> bool {
        self.is_all_to_all() || self.rollouts.iter().any(|rollout| rollout.is_juror)
    }

    /// Live rollouts whose drawn jury must hear from this node.
    fn rollouts_to_report_on(&self, now: Time) -> impl Iterator<Item = &Rollout> {
        self.rollouts.live(now).filter(|rollout| rollout.has_drawn_jury() && rollout.takes_part())
    }

    pub(super) fn spread_beacon(&mut self, now: Time, fact: &Arc<Fact>, out: &mut impl Outbox) {
        let of_version = |rollout: &Rollout| rollout.needs == fact.needs;
        let small = |rollout: &Rollout| !rollout.has_drawn_jury() && rollout.is_live(now);
        if !self.is_large() || self.rollouts.iter().any(|rollout| of_version(rollout) && small(rollout)) {
            self.send_beacon_to_all(now, fact, out);
        }
        if self.is_large() {
            for rollout in self.rollouts_to_report_on(now).filter(|rollout| of_version(rollout)) {
                let vote = self.registers.get(&Key::Vote(rollout.id, self.me));
                let vote = vote.filter(|vote| !rollout.is_routine_report(vote));
                let facts: Vec<_> = std::iter::once(fact).chain(vote).collect();
                self.send_to_jury(rollout, &facts, out);
            }
        }
    }

    /// Whether any node needs this node's beacon for this agent version.
    pub(super) fn is_beacon_needed(&self, version: AgentVersion, now: Time) -> bool {
        let of_version = |rollout: &Rollout| rollout.needs == version;
        let small = |rollout: &Rollout| !rollout.has_drawn_jury() && rollout.is_live(now);
        !self.is_large()
            || self.rollouts.iter().any(|rollout| of_version(rollout) && small(rollout))
            || self.rollouts_to_report_on(now).any(of_version)
    }

    /// Sends one of this node's facts once it is durable.
    pub(super) fn spread(&mut self, fact: &Arc<Fact>, out: &mut impl Outbox) {
        if self.is_device() {
            // Its next check-in takes it along.
        } else if let Statement::Vote(vote) = &fact.statement
            && let Some(rollout) = self.rollouts.get(vote.rollout).filter(|rollout| rollout.has_drawn_jury())
        {
            self.send_to_jury(rollout, &[fact], out);
            // New numbers alone decide nothing at once, and the next ones make up for a loss.
            let is_urgent = vote.readings.is_none() || vote.beat == 0 && vote.state != VoteState::Staged;
            if is_urgent && vote.node == self.me {
                self.beacons.speed_up_after_vote();
            }
        } else if self.reaches_all_directly(fact) {
            // Gossip would deliver each several times.
            let frame =
                Frame::Facts { facts: vec![fact.signed.clone()], confirm: false, last: false }.encode();
            out.send_all(self.members.always_on().iter().copied().filter(|node| *node != self.me), frame);
        } else {
            self.publish(fact, out);
        }
    }

    /// For routine reports in a fleet that is small enough to be fully linked.
    fn reaches_all_directly(&self, fact: &Fact) -> bool {
        let rollout = fact.key.rollout().and_then(|id| self.rollouts.get(id));
        rollout.is_some_and(|rollout| rollout.is_routine_report(fact) && rollout.manifest.left_out.is_empty())
            && self.members.always_on().len() <= JURY_MAX
            && self.members.always_on().iter().all(|node| {
                *node == self.me || self.links.contains(node) && self.versions.shared_with(node) >= fact.needs
            })
    }

    /// Cheaper than a sync, which would also carry every ballot in flight. No juror could do that for half a fleet at
    /// once.
    pub(super) fn request_beacon(&self, juror: NodeId, out: &mut impl Outbox) {
        let frame = Frame::Want { keys: vec![Key::Beacon(juror).short()] };
        out.send(juror, frame.encode_for(self.versions.shared_with(&juror)));
    }

    /// Unambiguous, because summaries never list beacons.
    pub(super) fn is_beacon_request(&self, keys: &[u64]) -> bool {
        keys.len() == 1 && self.is_large() && keys[0] == Key::Beacon(self.me).short()
    }

    /// A member cannot see that its wave is full, so jurors withhold their beacon. The request names no rollout, so
    /// they do that only if no wave admits it.
    fn must_wait(&self, member: &NodeId) -> bool {
        let mut must_wait = false;
        for rollout in self.rollouts.unfinished().filter(|rollout| rollout.has_drawn_jury()) {
            let rank = rollout.roster.rank(member).filter(|rank| *rank < rollout.derived.open);
            let Some(rank) = rank.filter(|_| rollout.is_juror) else { continue };
            if rollout.wave_admits(rank) {
                return false;
            }
            must_wait = true;
        }
        must_wait
    }

    /// Also returns the requester's own votes: sync does not carry them, and its disk may have been restored.
    pub(super) fn answer_beacon_request(
        &mut self,
        now: Time,
        to: NodeId,
        version: AgentVersion,
        out: &mut impl Outbox,
    ) {
        if self.must_wait(&to) {
            return;
        }
        if let Some(beacon) = self.beacon_on_demand(now, version, out) {
            let of_asker = self.rollouts.unfinished().filter(|rollout| rollout.has_drawn_jury());
            let of_asker = of_asker.filter(|rollout| rollout.needs <= version);
            let votes = of_asker.filter_map(|rollout| self.registers.get(&Key::Vote(rollout.id, to)));
            let facts = votes.map(|vote| vote.signed.clone()).chain([beacon]).collect();
            out.send(to, Frame::Facts { facts, confirm: false, last: false }.encode());
        }
    }

    fn send_to_jury(&self, rollout: &Rollout, facts: &[&Arc<Fact>], out: &mut impl Outbox) {
        let facts = facts.iter().map(|fact| fact.signed.clone()).collect();
        let frame = Frame::Facts { facts, confirm: false, last: false }.encode();
        out.send_all(rollout.roster.jury.iter().copied().filter(|juror| *juror != self.me), frame);
    }

    /// Longer in a large fleet, where a node hears from few others.
    pub(super) fn freeze_after(&self) -> Span {
        if self.is_large() {
            FREEZE_AFTER.max(SYNC_EVERY_IDLE.times(2 * u64::from(self.electors().confirmers())))
        } else {
            FREEZE_AFTER
        }
    }
}
