//! Fresh news before a switch, in a fleet without a full mesh (S5).
//!
//! A beacon that has passed relays may rise and still be old. So the member asks jurors a question with a new random
//! number, and counts only answers that repeat it. A juror does not answer while the member's wave has no room.
//!
//! Half a fleet may ask at once. Each member therefore asks few more jurors than it needs: its neighbours, who cost no
//! relay anything, and the others from a seat of its own. It announces its trial to the same ones.

use super::{Install, Installer, Node};
use crate::bounds::{CANVASS_PAUSE_MAX, CANVASS_PAUSE_MIN, CANVASS_WIDENS_BY};
use crate::facts::{Key, RolloutId, Vote, VoteState};
use crate::identity::NodeId;
use crate::mutations::swappable;
use crate::node::event::Stage;
use crate::node::outbox::Outbox;
use crate::node::rollout::Rollout;
use crate::small_map::SmallSet;
use crate::time::Time;
use crate::wire::frame::{Frame, News};

#[derive(Debug)]
pub(super) struct Canvass {
    nonce: u64,
    /// The other jurors, in the order in which they are asked.
    seats: Vec<u8>,
    /// How many of them are asked.
    width: usize,
    /// The jurors whose news shows nothing that this node lacks.
    agreed: SmallSet<NodeId>,
}

impl Canvass {
    pub(super) fn agreed(&self) -> u32 {
        u32::try_from(self.agreed.len()).unwrap_or(u32::MAX)
    }

    fn is_answered_by(&self, news: &News) -> bool {
        swappable!(is_answered_by());
        news.nonce == self.nonce
    }
}

impl Install {
    /// Call this for a juror's first good answer. While such answers keep coming, the others are slow and not lost, and a
    /// repeat would slow them more.
    pub(super) fn put_off_next_round(&mut self, now: Time) {
        if self.canvass.is_some() {
            self.deadline = self.deadline.max(Some(now + CANVASS_PAUSE_MIN));
        }
    }
}

impl<O: Outbox> Installer<'_, O> {
    /// Also in a fleet that has shrunk to a full mesh, if this member cannot see its wave.
    pub(super) fn needs_canvass(&self) -> bool {
        self.node.is_routed() || self.rollout().only_jury_counts()
    }

    pub(super) fn new_canvass(&mut self) -> Option<Box<Canvass>> {
        if !self.needs_canvass() || self.goes_by_hub() {
            return None;
        }
        let nonce = self.node.generator.draw();
        let first_seat = self.node.draw(self.rollout().roster.jury.len());
        let roster = &self.rollout().roster;
        let mut jurors = Vec::from_iter((0..=u8::MAX).zip(&roster.jury));
        jurors.rotate_left(first_seat);
        jurors.retain(|(_, juror)| **juror != self.node.me);
        jurors.sort_by_key(|(_, juror)| !self.node.links.contains(juror));
        let needed = roster.quorum.confirmers() as usize;
        Some(Box::new(Canvass {
            nonce,
            seats: jurors.into_iter().map(|(seat, _)| seat).collect(),
            width: needed + needed.div_ceil(6),
            agreed: SmallSet::default(),
        }))
    }

    /// Begins a round of a question that was first asked at `since`, and returns whom it goes to. Each later round
    /// asks more jurors and waits longer, so that repeats do not keep slow jurors from answering.
    pub(super) fn next_round(&mut self, since: Time) -> Vec<NodeId> {
        let waited = self.now.since(since);
        let rollout = self.node.rollouts.at_mut(self.position);
        let Some(canvass) = &mut rollout.install.canvass else { return Vec::new() };
        if waited >= CANVASS_PAUSE_MIN {
            canvass.width += CANVASS_WIDENS_BY;
        }
        rollout.install.deadline = Some(self.now + waited.clamp(CANVASS_PAUSE_MIN, CANVASS_PAUSE_MAX));
        let jury = &rollout.roster.jury;
        let asked = canvass.seats.iter().take(canvass.width);
        asked.filter_map(|seat| jury.get(usize::from(*seat))).copied().collect()
    }

    pub(super) fn ask_for_news(&mut self, since: Time) {
        let jurors = self.next_round(since);
        let rollout = self.node.rollouts.at(self.position);
        let Some(canvass) = &rollout.install.canvass else { return };
        let question = Frame::NewsRequest { rollout: rollout.id, nonce: canvass.nonce };
        self.out
            .send_all(jurors.into_iter().filter(|juror| !canvass.agreed.contains(juror)), question.encode());
    }
}

impl Rollout {
    /// A member of a large fleet cannot see whether its wave is full, so jurors see to that.
    fn keeps_waiting(&self, member: &NodeId) -> bool {
        let open_rank = self.roster.rank(member).filter(|rank| *rank < self.derived.open);
        !self.ended() && open_rank.is_some_and(|rank| !self.wave_admits(rank))
    }

    /// Whether the juror knows something of this rollout that could forbid the switch.
    fn is_behind(&self, news: &News) -> bool {
        // Further ranks may have been opened to replace this member.
        let lacks_ranks = !self.only_jury_counts() && news.open > self.derived.open;
        news.is_halted || lacks_ranks
    }
}

impl Node {
    pub(in crate::node) fn answer_news_request(
        &self,
        now: Time,
        member: NodeId,
        rollout: RolloutId,
        nonce: u64,
        out: &mut impl Outbox,
    ) {
        let Some(tracked) = self.rollouts.get(rollout) else { return };
        if !tracked.is_juror || !self.may_sign() || tracked.keeps_waiting(&member) {
            return;
        }
        let heads = self.heads(tracked.needs);
        // The member's disk may have been restored, and syncs may not carry its vote (S10). Whatever it signs from now on
        // outranks a first `Staged`.
        let vote = self.registers.get(&Key::Vote(rollout, member));
        let vote = vote.filter(|vote| vote.rank > Vote::rank_of(1, VoteState::Staged, u32::MAX));
        let news = News {
            rollout,
            nonce,
            open: tracked.derived.open,
            is_halted: tracked.is_stopped() || tracked.derived.paused && !tracked.is_done(),
            policy: heads.policy,
            census: heads.census,
            clock: self.clocks.own(now),
            your_vote: vote.map(|vote| vote.signed.clone()),
        };
        out.send(member, Frame::News(news).encode());
    }

    pub(in crate::node) fn handle_news(
        &mut self,
        now: Time,
        juror: NodeId,
        news: &News,
        out: &mut impl Outbox,
    ) {
        let Some(rollout) = self.rollouts.get(news.rollout) else { return };
        let is_awaited = rollout.install.stage == Stage::Freshening
            && rollout.install.canvass.as_ref().is_some_and(|canvass| canvass.is_answered_by(news));
        if !is_awaited || !rollout.roster.is_juror(&juror) {
            return;
        }
        let heads = self.heads(rollout.needs);
        if news.policy > heads.policy || news.census > heads.census || rollout.is_behind(news) {
            return self.begin_extra_sync(now, juror, out);
        }
        if !rollout.manifest.plan.schedule.is_empty()
            && let Some(seconds) = news.clock
        {
            self.record_clock(now, juror, seconds, out);
        }
        if let Some(Ok(Some(vote))) = news.your_vote.as_ref().map(|signed| self.validate_if_new(signed)) {
            self.accept_foreign_fact(now, &vote, out);
        }
        let Some(Rollout { install, .. }) = self.rollouts.get_mut(news.rollout) else { return };
        if let Some(canvass) = &mut install.canvass
            && !canvass.agreed.contains(&juror)
        {
            canvass.agreed.insert(juror);
            install.put_off_next_round(now);
            self.schedule.mark_changed();
        }
    }
}
