//! Less traffic in a small fleet while no rollout is under way.
//!
//! Gossip delivers each beacon several times. A node that has a link with every member that it hears sends its beacons
//! over those links instead, leaves out every second one that says nothing new, and syncs less often. No reader waits
//! longer than it always did for one lost beacon.

use super::Node;
use super::outbox::Outbox;
use crate::bounds::{
    BEACON_ACTIVE_MAX, BEACON_GOSSIP_EVERY, BEACON_IDLE, BEACON_UNCHANGED, FREEZE_AFTER, JURY_MAX,
};
use crate::facts::{Beacon, Fact, Statement};
use crate::identity::NodeId;
use crate::time::Time;
use crate::version::AgentVersion;
use crate::wire::frame::Frame;

#[derive(Debug, Default)]
pub(super) struct Quiet {
    /// This node's boot number, and since when it has that.
    boot: Option<(u32, Time)>,
    gossiped_at: Option<Time>,
    /// The last beacon without a version that went to all, with a count of 0.
    sent: Option<Box<(Time, Beacon)>>,
}

impl Node {
    /// Not soon after a start, since gossip is what shows a clone to the other machine with its key. Nor with guests,
    /// which only gossip reaches.
    pub(super) fn is_quiet(&self, now: Time) -> bool {
        let members = self.members.always_on();
        let is_heard = |node: &NodeId| self.freshness.last(node).is_some_and(|at| now < at + FREEZE_AFTER);
        let is_settled =
            |(boot, since)| self.signer.boot() == Some(boot) && now >= since + BEACON_GOSSIP_EVERY;
        members.len() <= JURY_MAX
            && self.quiet.boot.is_some_and(is_settled)
            && self.rollouts.live(now).all(|one| self.only_waits(one, now))
            && !self.links.is_empty()
            && self.links.iter().all(|node| self.is_member(node))
            && members.iter().all(|node| *node == self.me || self.links.contains(node) || !is_heard(node))
    }

    /// When the beacon that is due now must go at the latest, if it may wait.
    pub(super) fn unchanged_beacon_waits_until(&self, now: Time) -> Option<Time> {
        let (at, sent) = self.quiet.sent.as_deref().filter(|(at, _)| now <= *at + BEACON_IDLE)?;
        let may_wait = self.rollouts.live(now).next().is_none()
            && self.lacking().next().is_none()
            // More are listed in turns.
            && self.components.len() < BEACON_ACTIVE_MAX
            && self.is_quiet(now)
            && *sent == Beacon { count: 0, ..self.compose_beacon(AgentVersion::FIRST, now) };
        may_wait.then_some(*at + BEACON_UNCHANGED)
    }

    pub(super) fn send_beacon_to_all(&mut self, now: Time, fact: &Fact, out: &mut impl Outbox) {
        if let Statement::Beacon(beacon) = &fact.statement {
            if self.quiet.boot.is_none_or(|(boot, _)| boot != beacon.boot) {
                self.quiet.boot = Some((beacon.boot, now));
            }
            let is_idle = fact.needs.is_first() && self.is_quiet(now);
            self.quiet.sent = is_idle.then(|| Box::new((now, Beacon { count: 0, ..beacon.clone() })));
        }
        let others = || self.members.always_on().iter().copied().filter(|node| *node != self.me);
        // The beacons of one moment go the same way.
        let has_gossiped =
            self.quiet.gossiped_at.is_some_and(|at| at < now && now < at + BEACON_GOSSIP_EVERY);
        let linked = || others().filter(|node| self.links.contains(node));
        if self.is_quiet(now)
            && (has_gossiped || others().all(|node| self.links.contains(&node)))
            && linked().all(|node| self.versions.shared_with(&node) >= fact.needs)
        {
            let frame = Frame::Facts { facts: vec![fact.signed.clone()], confirm: false, last: false };
            out.send_all(linked(), frame.encode());
        } else {
            self.quiet.gossiped_at = Some(now);
            self.publish(fact, out);
        }
    }
}
