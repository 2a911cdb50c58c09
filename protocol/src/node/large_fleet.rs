//! Who gets a node's votes and beacons, and which way they take.
//!
//! | always-on members | votes and beacons go to | by |
//! |---|---|---|
//! | up to [`FULL_MESH_MAX`] | all | gossip |
//! | up to [`DIRECT_FLEET_MAX`] | all; the jurors alone if the jury is drawn | a [circle](super::circle) |
//! | more | the jurors alone | their circle, which a member enters at two or three of them |
//!
//! Where only the jury counts:
//!
//! - Votes are excluded from sync. `Staged` is sent only with a control's numbers.
//! - Only jurors and open members send beacons, and repeat their vote with each in case it was lost.
//! - Open members slow down as their number grows, to stay within [`crate::bounds::JURY_BEACONS_PER_SECOND`].
//! - Jurors decide whether a member's wave has room for it, when it asks them for fresh news.
//!
//! Manifests, ballots, proposals and commands spread by gossip, and large documents by [offers](super::offers). In a large
//! fleet, the ballots that open a wave go [through the leader](super::openings).

use std::sync::Arc;

use super::Node;
use super::outbox::Outbox;
use super::rollout::Rollout;
use super::syncing::send_facts;
use crate::bounds::{
    BEACON_COPIES, BEACON_QUIET, COUNT_EVERY, DIRECT_FLEET_MAX, FULL_MESH_MAX, JURY_MAX, LEADER_TIMEOUT,
    VOTE_COPIES,
};
use crate::facts::{Fact, Key, RolloutId, Statement, Vote, VoteState};
use crate::identity::NodeId;
use crate::measure::panel::Panel;
use crate::measure::reading::Standing;
use crate::mutations::swappable;
use crate::rollout::gate::{Hold, jurors_on_trial_max, wave_capacity};
use crate::time::{Span, Time};
use crate::version::AgentVersion;
use crate::wire::frame::Frame;

/// Members per millisecond between recounts, whose cost grows with the open ranks.
const COUNTED_PER_MILLISECOND: u64 = 20;

impl Rollout {
    pub(super) fn only_jury_counts(&self) -> bool {
        self.roster.only_jury_counts()
    }

    pub(super) fn counts_votes(&self) -> bool {
        self.is_juror || !self.only_jury_counts() && !self.is_on_device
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
        if self.roster.goes_back_at_once {
            return true;
        }
        let open = self.derived.open;
        let wave = wave_capacity(&self.roster, &self.tally);
        // If the others open more, or do not stop it in time, they do not see these failures.
        let hold = self.manifest.plan.hold_time();
        let is_held = self.timers.failures.is_some_and(|(since, open_then)| {
            open <= open_then && self.view.clock().0 < since.0.saturating_add(hold.0)
        });
        // A member that was opened before the canary, and passed over, must not slip through its gate.
        let is_gated = self.rings.is_canary_through
            && matches!(self.allowed.hold, Hold::Check | Hold::CheckFailed | Hold::Approval);
        if (is_held || is_gated) && !self.view.has_tried(rank) {
            return false;
        }
        let jurors = &self.roster.juror_ranks;
        let leaves_quorum = match jurors_on_trial_max(&self.roster) {
            Some(most) if jurors.contains(&rank) => {
                self.view.has_capacity(rank, jurors.iter().copied(), self.tally.jurors.0.saturating_add(most))
            }
            _ => true,
        };
        if self.only_jury_counts() {
            !self.view.is_replaced(rank) || leaves_quorum && open.saturating_sub(self.tally.lost) < wave
        } else {
            let retrying = if self.view.has_tried(rank) { 0 } else { self.view.retrying() };
            let is_undecided =
                retrying > 0 && self.tally.bad + self.tally.doubt + retrying >= self.tally.hold_at;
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

    /// The beacon period that the leader is held to. In a large fleet its beacons pass relays, and an election costs every
    /// member 64 ballots. So the period doubles with each term that opens nothing, or overload would feed itself.
    pub(super) fn leader_period(&self) -> Span {
        let period = self.manifest.plan.beacon_period();
        if !self.roster.is_large {
            return period;
        }
        self.roster.bearable(period).times(self.timers.leader_timeout.0 / LEADER_TIMEOUT.0)
    }

    /// Interval at which votes are counted in batches.
    pub(super) fn count_every(&self) -> Span {
        COUNT_EVERY.max(Span(u64::from(self.roster.count()) / COUNTED_PER_MILLISECOND))
    }
}

impl Node {
    /// Whether a node hears from few others, since only the jury of a new rollout would count its votes.
    pub(super) fn is_large(&self) -> bool {
        self.members.electors.len() > JURY_MAX || self.members.always_on().len() > DIRECT_FLEET_MAX
    }

    /// Whether frames take the [overlay](crate::overlay). Otherwise all members are linked with each other.
    pub(super) fn is_routed(&self) -> bool {
        self.members.always_on().len() > FULL_MESH_MAX
    }

    /// Whether it is a member and no device.
    pub(super) fn is_always_on(&self, node: &NodeId) -> bool {
        self.is_member(node) && !self.members.is_device(node)
    }

    /// The always-on members that this node has a link with.
    pub(super) fn neighbours(&self) -> Vec<NodeId> {
        self.links.iter().copied().filter(|node| self.is_always_on(node)).collect()
    }

    /// Whether any decision here depends on that node's beacons.
    pub(super) fn is_watched(&self, node: &NodeId) -> bool {
        !self.is_large()
            || self.rollouts.iter().any(|rollout| {
                !rollout.only_jury_counts()
                    || rollout.roster.is_juror(node)
                    || rollout.is_juror && rollout.roster.rank(node).is_some()
            })
    }

    pub(super) fn tracks_freshness_of(&self, node: &NodeId) -> bool {
        let near = |rollout: &Rollout| !rollout.only_jury_counts() || rollout.roster.is_juror(node);
        !self.is_large() || self.rollouts.iter().any(near)
    }

    /// True in a small fleet, or while all members count the votes of any rollout.
    pub(super) fn is_all_to_all(&self) -> bool {
        !self.is_large() || self.rollouts.iter().any(|rollout| !rollout.only_jury_counts())
    }

    /// Whether all nodes track this node's beacons, so that syncs should carry one.
    pub(super) fn is_watched_by_all(&self) -> bool {
        self.is_all_to_all() || self.rollouts.iter().any(|rollout| rollout.is_juror)
    }

    /// Live rollouts whose jury alone must hear from this node.
    fn rollouts_to_report_on(&self, now: Time) -> impl Iterator<Item = &Rollout> {
        self.rollouts.live(now).filter(|rollout| {
            let is_over = rollout.roster.is_large && rollout.ended();
            rollout.only_jury_counts() && rollout.takes_part() && !is_over
        })
    }

    /// Whether all members get this node's beacon for this agent version. Those who have made a fleet large since a
    /// rollout began have no part in it.
    fn is_beacon_for_all(&self, version: AgentVersion, now: Time) -> bool {
        let is_counted_by_all = |rollout: &Rollout| {
            rollout.needs == version
                && !rollout.only_jury_counts()
                && (rollout.is_juror || rollout.my_rank.is_some())
        };
        !self.is_large() || self.rollouts.live(now).any(is_counted_by_all)
    }

    pub(super) fn spread_beacon(&mut self, now: Time, fact: &Arc<Fact>, out: &mut impl Outbox) {
        if self.circles_among_all(now, fact) {
            self.enter_circle(now, fact, out);
        } else if self.is_beacon_for_all(fact.needs, now) {
            self.send_beacon_to_all(now, fact, out);
        }
        let mut reports = Vec::new();
        for rollout in self.rollouts_to_report_on(now).filter(|rollout| rollout.needs == fact.needs) {
            let vote = self.registers.get(&Key::Vote(rollout.id, self.me));
            let vote = vote.filter(|vote| !rollout.is_routine_report(vote));
            let facts: Vec<_> = std::iter::once(fact).chain(vote).cloned().collect();
            reports.push((rollout.id, facts));
        }
        for (rollout, facts) in reports {
            self.send_to_jury(now, rollout, &facts, BEACON_COPIES, out);
        }
    }

    /// Whether any node needs this node's beacon for this agent version.
    pub(super) fn is_beacon_needed(&self, version: AgentVersion, now: Time) -> bool {
        self.is_beacon_for_all(version, now)
            || self.rollouts_to_report_on(now).any(|rollout| rollout.needs == version)
    }

    /// Sends one of this node's facts once it is durable, or the vote of a device.
    pub(super) fn spread(&mut self, now: Time, fact: &Arc<Fact>, out: &mut impl Outbox) {
        if self.is_device() {
            // Its next check-in takes it along.
        } else if let Statement::Vote(vote) = &fact.statement
            && let Some(rollout) =
                self.rollouts.get(vote.rollout).filter(|rollout| rollout.only_jury_counts())
        {
            let roster = &rollout.roster;
            let period = roster.quiet_period(&rollout.manifest.plan, rollout.derived.open);
            let is_repeated_soon = roster.is_large && period <= BEACON_QUIET;
            // New numbers alone decide nothing at once, and the next ones make up for a loss.
            let is_urgent = vote.readings.is_none()
                || vote.beat == 0 && vote.state != VoteState::Staged
                || vote.beat == Vote::BAKED_WITH_READINGS;
            let copies = if is_urgent { VOTE_COPIES } else { BEACON_COPIES };
            self.send_to_jury(now, vote.rollout, std::slice::from_ref(fact), copies, out);
            if is_urgent && vote.node == self.me && !is_repeated_soon {
                self.beacons.speed_up_after_vote();
            }
        } else if self.circles_among_all(now, fact) {
            self.enter_circle(now, fact, out);
        } else if self.reaches_all_directly(fact) {
            // Gossip would deliver each several times.
            let frame =
                Frame::Facts { facts: vec![fact.signed.clone()], confirm: false, last: false }.encode();
            out.send_all(self.members.always_on().iter().copied().filter(|node| *node != self.me), frame);
        } else if !self.hand_in_ballot(now, fact, out) {
            self.publish(fact, out);
        }
    }

    /// Passes an own fact round among all members. One neighbour gets it too, in case all partners withhold it.
    fn enter_circle(&mut self, now: Time, fact: &Arc<Fact>, out: &mut impl Outbox) {
        self.pass_round(now, fact);
        let needs = self.registers.needs(fact);
        let mut neighbours = self.neighbours();
        neighbours.retain(|node| self.versions.shared_with(node) >= needs);
        if let Some(neighbour) = neighbours.get(self.draw(neighbours.len())) {
            send_facts(*neighbour, std::slice::from_ref(fact), false, false, out);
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

    /// Sends a new fact, and those that go with it, to so many jurors. If the fleet has shrunk to a full mesh, it goes to all.
    pub(super) fn send_to_jury(
        &mut self,
        now: Time,
        rollout: RolloutId,
        facts: &[Arc<Fact>],
        copies: usize,
        out: &mut impl Outbox,
    ) {
        let Some(position) = self.rollouts.position(rollout) else { return };
        let mut jurors = self.rollouts.at(position).roster.jury.clone();
        let is_in_circle = jurors.contains(&self.me);
        jurors.retain(|juror| *juror != self.me);
        if !self.is_routed() {
            let facts = facts.iter().map(|fact| fact.signed.clone()).collect();
            let frame = Frame::Facts { facts, confirm: false, last: false };
            return out.send_all(jurors.into_iter(), frame.encode());
        }
        // Other jurors each time, so that no few can withhold everything. A neighbour costs no relay anything.
        let first = self.draw(jurors.len());
        jurors.rotate_left(first);
        let neighbour = jurors.iter().rposition(|juror| self.links.contains(juror));
        if let Some(neighbour) = neighbour {
            jurors.swap(0, neighbour);
        }
        jurors.truncate(if is_in_circle { 1 } else { copies });
        if let Some(new) = facts.first() {
            self.pass_round(now, new);
        }
        for juror in jurors {
            self.send_for(self.rollouts.at(position), juror, facts, false, out);
        }
    }
}
