//! Learns which agent each member runs, in a fleet that is small enough for released agents.
//!
//! Those know no overlay, so one of them makes all others link directly again. A machine therefore greets every member
//! once. One that does not answer is dialled, and a link tells its version too.

use super::linking::Backoff;
use super::message::Letter;
use super::ring::{Ring, Side};
use super::{Action, Overlay};
use crate::bounds::DIRECT_FLEET_MAX;
use crate::identity::NodeId;
use crate::small_map::{SmallMap, SmallSet};
use crate::time::{Span, Time};
use crate::version::AgentVersion;

/// The time that the ring gets to form before the first greetings.
const HEAD_START: Span = Span::seconds(2);
/// Greetings go out a few at a time, since all members may start at once and each greets all others.
const GREETED_AT_ONCE: usize = 2;
const GREETING_PAUSE: Span = Span::milliseconds(250);

#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The members whose agents know no overlay.
    old: SmallSet<NodeId>,
    /// The run in which each member has last sent a letter.
    met: SmallMap<NodeId, u64>,
    /// The members that were not heard from yet.
    unknown: SmallSet<NodeId>,
    rounds: Backoff,
    /// How many steps along the ring this round has come.
    steps: usize,
}

impl Survey {
    pub(super) fn restart(&mut self, now: Time, ring: &Ring) {
        self.old.retain(|node| ring.contains(node));
        self.met.retain(|node, _| ring.contains(node));
        self.rounds = Backoff { tries: 0, next_at: now + HEAD_START };
        self.steps = 0;
        self.unknown.clear();
        if ring.len() > DIRECT_FLEET_MAX {
            return;
        }
        for node in (1..ring.len()).filter_map(|steps| ring.step(Side::After, steps)) {
            if !self.met.contains_key(&node) && !self.old.contains(&node) {
                self.unknown.insert(node);
            }
        }
    }

    /// Call when the fleet has become small. There, a member that was met in a tunnel counts as short of links.
    pub(super) fn forget_meetings(&mut self) {
        self.met.clear();
    }

    pub(super) fn note_version(&mut self, node: NodeId, version: AgentVersion) {
        self.unknown.remove(&node);
        if version < AgentVersion::OVERLAY {
            self.old.insert(node);
        } else {
            self.old.remove(&node);
        }
    }

    pub(super) fn knows_old_agent(&self) -> bool {
        !self.old.is_empty()
    }

    pub(super) fn is_old(&self, node: &NodeId) -> bool {
        self.old.contains(node)
    }

    pub(super) fn has_met_in_tunnel(&self, node: &NodeId) -> bool {
        self.met.contains_key(node) && !self.knows_old_agent()
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        (!self.unknown.is_empty()).then_some(self.rounds.next_at)
    }
}

impl Overlay {
    pub(super) fn survey_if_due(&mut self, now: Time) {
        if self.survey.deadline().is_none_or(|at| now < at) {
            return;
        }
        if !self.is_active() {
            return self.survey.unknown.clear();
        }
        if !self.has_relay() {
            self.survey.rounds.next_at = now + HEAD_START;
            return;
        }
        self.survey.unknown.retain(|node| !self.neighbours.contains_key(node));
        let mut greeted = 0;
        while greeted < GREETED_AT_ONCE {
            self.survey.steps += 1;
            let Some(node) = self.ring.step(Side::After, self.survey.steps) else {
                self.survey.steps = 0;
                return self.survey.rounds.note_try(now, &mut self.generator);
            };
            if self.survey.unknown.contains(&node) {
                self.open_tunnel(now, node);
                greeted += 1;
            }
        }
        self.survey.rounds.next_at = now + GREETING_PAUSE;
    }

    /// Reports the version in a member's first letter since its start. A large fleet remembers no meetings, so there it is
    /// the first letter in each tunnel.
    pub(super) fn note_met(&mut self, now: Time, node: NodeId, letter: &Letter, is_first_in_tunnel: bool) {
        let is_surveyed = self.ring.len() <= DIRECT_FLEET_MAX;
        let is_new_run = is_surveyed && self.survey.met.get(&node) != Some(&letter.stamp.run);
        if is_new_run {
            self.survey.met.insert(node, letter.stamp.run);
        }
        if is_new_run || self.survey.is_old(&node) {
            self.survey.note_version(node, letter.agent);
            // It may have been the last released agent.
            self.linking.review_soon(now);
        } else if is_surveyed || !is_first_in_tunnel {
            return;
        }
        self.actions.push(Action::Runs { node, version: letter.agent });
    }
}
