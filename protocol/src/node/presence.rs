//! Tells the jury of a large rollout that this member is there, before its turn has come.
//!
//! Jurors otherwise hear of a member only once it is open, and every wave would wait anew for those that are off. With
//! this word they [count the silence](crate::rollout::view) from the rollout's beginning.

use super::Node;
use super::outbox::Outbox;
use super::rollouts::Position;
use crate::bounds::{BEACON_COPIES, PRESENCE_WAIT};
use crate::facts::Key;
use crate::time::{Span, Time};

impl Node {
    /// Call when a rollout arrives, and at the start.
    pub(super) fn plan_word_of_presence(&mut self, position: Position, now: Time) {
        let rollout = self.rollouts.at_mut(position);
        let is_unheard = rollout.my_rank.is_some() && !rollout.takes_part() && !rollout.is_on_device;
        if rollout.roster.is_large && is_unheard {
            let jitter = Span(self.generator.below(rollout.roster.presence_spread().0.max(1)));
            rollout.present_at = Some(now + PRESENCE_WAIT + jitter);
        }
    }

    pub(super) fn say_present_if_due(&mut self, now: Time, out: &mut impl Outbox) {
        for position in self.rollouts.positions() {
            let may_sign = self.may_sign();
            let rollout = self.rollouts.at_mut(position);
            if rollout.present_at.take_if(|at| *at <= now).is_none() {
                continue;
            }
            // A vote, or the beacons of an open member, say as much.
            let has_voted = self.registers.get(&Key::Vote(rollout.id, self.me)).is_some();
            if has_voted || rollout.takes_part() || rollout.ended() {
                continue;
            }
            if !may_sign {
                rollout.present_at = self.enrolled.then_some(now + PRESENCE_WAIT);
                continue;
            }
            let id = rollout.id;
            let needs = rollout.needs;
            let beacon = self.sign_beacon(now, needs, out);
            self.send_to_jury(now, id, &[beacon], BEACON_COPIES, out);
        }
    }
}
