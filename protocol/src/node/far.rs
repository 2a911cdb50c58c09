//! Large fleets: where the jury is drawn from many, news of single nodes is the jury's alone.
//!
//! With more electors than a jury has seats it is not for everybody to hear from everybody: that would
//! cost each node as much as there are nodes. So in a rollout whose jury was drawn
//!
//! - votes go from their author to the jurors, and syncs do not carry them; `Staged` is not said, since the gate
//!   takes it for silence;
//! - jurors and open nodes send their beacon to the jurors, with their vote: what was lost on the way comes again with
//!   the next one. At the plan's pace speaks who leads, has a new vote or is in a short bake; the others speak rarely
//!   ([`crate::bounds::BEACON_QUIET`]);
//! - who sits on no jury counts nothing, and hears from jurors when it asks for fresh news: it wants their beacon
//!   and nothing else;
//! - the more nodes are open the more rarely each that is no juror speaks, so that a juror hears from no more
//!   than [`crate::bounds::JURY_NEWS_PER_SECOND`] of them; its first words after a new vote come at the plan's pace;
//! - bytes are looked for at the peers that are linked, since nobody hears of holders.
//!
//! Manifests, ballots, proposals and commands spread as ever. In fleets of fewer electors nothing differs.

use std::sync::Arc;

use super::Node;
use super::outbox::Outbox;
use super::tracked::Tracked;
use crate::bounds::{COUNT_EVERY, FREEZE_AFTER, JURY_MAX, SYNC_EVERY_IDLE};
use crate::facts::{Fact, Key, Statement};
use crate::identity::NodeId;
use crate::mutations::swappable;
use crate::rollout::gate::wave;
use crate::time::{Span, Time};
use crate::version::AgentVersion;
use crate::wire::frame::Frame;

/// One more count a second for so many members fewer: a juror's count costs as much as ranks are open.
const COUNTED_PER_MILLISECOND: u64 = 20;

impl Tracked {
    /// Whether its jury was drawn from many.
    pub(super) fn is_far(&self) -> bool {
        !self.roster.everybody_judges
    }

    /// Whether this node counts votes of it.
    pub(super) fn counts(&self) -> bool {
        self.i_judge || !self.is_far()
    }

    /// Whether the wave has a place for an open member. Another may have been opened instead of it while it was away,
    /// fetched, or tried another component; and while failures hold the rollout only those try it that try it again.
    pub(super) fn has_place_for(&self, rank: u32) -> bool {
        swappable!(has_place_for());
        if rank < self.said.promoted() || self.is_done() {
            return true;
        }
        let (open, wave) = (self.derived.open, wave(&self.roster, &self.tally));
        // If others go on, or do not stop it in time, they do not see what I see.
        let hold = self.manifest.plan.hold_time();
        let is_held = self.watch.failures.is_some_and(|(since, open_then)| {
            open <= open_then && self.view.clock().0 < since.0.saturating_add(hold.0)
        });
        if is_held && !self.view.has_tried(rank) {
            return false;
        }
        if self.is_far() {
            !self.view.is_replaced(rank) || open.saturating_sub(self.tally.lost) < wave
        } else {
            let retrying = if self.view.has_tried(rank) { 0 } else { self.view.retrying() };
            let is_undecided =
                retrying > 0 && self.tally.bad + self.tally.doubt + retrying >= self.tally.hold_at;
            !is_undecided && self.view.has_room(rank, open, wave)
        }
    }

    /// How long votes wait to be counted together.
    pub(super) fn count_every(&self) -> Span {
        COUNT_EVERY.max(Span(u64::from(self.roster.count()) / COUNTED_PER_MILLISECOND))
    }
}

impl Node {
    /// Whether the fleet has more electors than a jury has seats.
    pub(super) fn is_large(&self) -> bool {
        self.members.electors.len() > JURY_MAX
    }

    /// Whether anything here turns on a node's signs of life.
    pub(super) fn is_watched(&self, node: &NodeId) -> bool {
        !self.is_large()
            || self.rollouts.iter().any(|tracked| {
                !tracked.is_far()
                    || tracked.roster.is_juror(node)
                    || tracked.i_judge && tracked.roster.rank(node).is_some()
            })
    }

    /// Whether it is noted here when a node was last heard from.
    pub(super) fn keeps_fresh(&self, node: &NodeId) -> bool {
        let near = |tracked: &Tracked| !tracked.is_far() || tracked.roster.is_juror(node);
        !self.is_large() || self.rollouts.iter().any(near)
    }

    /// Whether everybody hears from everybody: in a small fleet, or for a rollout that all electors judge.
    pub(super) fn is_near(&self) -> bool {
        !self.is_large() || self.rollouts.iter().any(|tracked| !tracked.is_far())
    }

    /// Whether others turn on this node's signs of life, so that a sync is to carry one.
    pub(super) fn is_watched_by_all(&self) -> bool {
        self.is_near() || self.rollouts.iter().any(|tracked| tracked.i_judge)
    }

    /// The rollouts, of those that are live, whose jurors must hear from this node.
    fn juries(&self, now: Time) -> impl Iterator<Item = &Tracked> {
        self.rollouts.live(now).filter(|tracked| tracked.is_far() && tracked.takes_part())
    }

    /// Sends this node's newest beacon to those who must hear it.
    pub(super) fn spread_beacon(&mut self, now: Time, fact: &Arc<Fact>, out: &mut impl Outbox) {
        let of_version = |tracked: &Tracked| tracked.needs == fact.needs;
        let small = |tracked: &Tracked| !tracked.is_far() && tracked.is_live(now);
        if !self.is_large() || self.rollouts.iter().any(|tracked| of_version(tracked) && small(tracked)) {
            self.publish(fact, out);
        }
        if self.is_large() {
            for tracked in self.juries(now).filter(|tracked| of_version(tracked)) {
                let vote = self.registers.get(&Key::Vote(tracked.id, self.me));
                let facts: Vec<_> = std::iter::once(fact).chain(vote).collect();
                self.tell_jury(tracked, &facts, out);
            }
        }
    }

    /// Whether anybody waits for this node's beacon for agents of this version.
    pub(super) fn is_awaited(&self, version: AgentVersion, now: Time) -> bool {
        let of_version = |tracked: &Tracked| tracked.needs == version;
        let small = |tracked: &Tracked| !tracked.is_far() && tracked.is_live(now);
        !self.is_large()
            || self.rollouts.iter().any(|tracked| of_version(tracked) && small(tracked))
            || self.juries(now).any(of_version)
    }

    /// Sends a fact of mine that has become durable to those who must hear it.
    pub(super) fn spread(&mut self, fact: &Arc<Fact>, out: &mut impl Outbox) {
        if let Statement::Vote(vote) = &fact.statement
            && let Some(tracked) = self.rollouts.get(vote.rollout).filter(|tracked| tracked.is_far())
        {
            self.tell_jury(tracked, &[fact], out);
            self.beacons.repeat_news();
        } else {
            self.publish(fact, out);
        }
    }

    /// Asks a juror for news of itself alone. A sync would bring it too, and with it everything that differs while
    /// ballots are on their way: of half a fleet at once that is more than any juror can send.
    pub(super) fn ask_for_news(&self, juror: NodeId, out: &mut impl Outbox) {
        let frame = Frame::Want { keys: vec![Key::Beacon(juror).short()] };
        out.send(juror, frame.encode_for(self.versions.shared_with(&juror)));
    }

    /// Whether what a peer wants is news of this node: no sync carries beacons.
    pub(super) fn is_asked_for_news(&self, keys: &[u64]) -> bool {
        keys.len() == 1 && self.is_large() && keys[0] == Key::Beacon(self.me).short()
    }

    /// Whether a member must not begin now: another was opened in the place of it, and it does not see how many have
    /// begun. It asks for news to begin one rollout and does not say which, so it is kept back if it may begin none.
    fn is_kept_back(&self, member: &NodeId) -> bool {
        let mut is_kept_back = false;
        for tracked in self.rollouts.unfinished().filter(|tracked| tracked.is_far()) {
            let rank = tracked.roster.rank(member).filter(|rank| *rank < tracked.derived.open);
            let Some(rank) = rank.filter(|_| tracked.i_judge) else { continue };
            if tracked.has_place_for(rank) {
                return false;
            }
            is_kept_back = true;
        }
        is_kept_back
    }

    /// Answers whoever asks for news of this node, and tells it with what it has voted itself: no sync does, and its
    /// disk may be an old one.
    pub(super) fn answer_with_news(
        &mut self,
        now: Time,
        to: NodeId,
        version: AgentVersion,
        out: &mut impl Outbox,
    ) {
        if self.is_kept_back(&to) {
            return;
        }
        if let Some(beacon) = self.beacon_on_demand(now, version, out) {
            let of_asker = self.rollouts.unfinished().filter(|tracked| tracked.is_far());
            let of_asker = of_asker.filter(|tracked| tracked.needs <= version);
            let votes = of_asker.filter_map(|tracked| self.registers.get(&Key::Vote(tracked.id, to)));
            let facts = votes.map(|vote| vote.signed.clone()).chain([beacon]).collect();
            out.send(to, Frame::Facts { facts, confirm: false, last: false }.encode());
        }
    }

    fn tell_jury(&self, tracked: &Tracked, facts: &[&Arc<Fact>], out: &mut impl Outbox) {
        let facts = facts.iter().map(|fact| fact.signed.clone()).collect();
        let frame = Frame::Facts { facts, confirm: false, last: false }.encode();
        out.send_all(tracked.roster.jury.iter().copied().filter(|juror| *juror != self.me), frame);
    }

    /// For how long a node that hears from few may be without news before that is suspicious.
    pub(super) fn freeze_after(&self) -> Span {
        if self.is_large() {
            FREEZE_AFTER.max(SYNC_EVERY_IDLE.times(2 * u64::from(self.electors().confirmers())))
        } else {
            FREEZE_AFTER
        }
    }
}
