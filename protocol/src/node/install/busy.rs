//! A machine that is busy puts a switch off, for at most the plan's `busy_s`. Going back never waits.

use super::{Install, Installer, Node};
use crate::node::event::Stage;
use crate::node::outbox::Outbox;
use crate::node::rollout::Rollout;
use crate::time::{Span, Time};

impl Install {
    pub(super) fn put_off_for(&self, now: Time) -> Span {
        Span(self.put_off_before.0 + self.put_off_since.map_or(0, |since| now.since(since).0))
    }
}

impl<O: Outbox> Installer<'_, O> {
    /// Call while the release is staged. Only the time counts in which nothing else is in its way.
    pub(super) fn is_put_off(&mut self) -> bool {
        let node = &*self.node;
        let rollout = self.rollout();
        let now = self.now;
        let left = node.busy_time_left(rollout, now).filter(|_| node.is_ready_but_for_busy(rollout, now));
        let state = self.state_mut();
        match left {
            Some(left) => {
                state.put_off_since.get_or_insert(now);
                state.deadline = Some(now + left);
                state.drains = true;
            }
            None if state.put_off_since.is_some() => {
                state.put_off_before = state.put_off_for(now);
                state.put_off_since = None;
                state.deadline = None;
                state.drains = false;
            }
            None => {}
        }
        left.is_some()
    }
}

impl Node {
    /// `None` unless this machine is busy, and may still put the release off. A first release disturbs nothing.
    pub(in crate::node) fn busy_time_left(&self, rollout: &Rollout, now: Time) -> Option<Span> {
        let component = self.busy.as_ref().and(self.components.get(&rollout.manifest.component))?;
        let replaces = component.installed.active.is_some() || self.replaces_own_software(&rollout.manifest);
        let left = rollout.manifest.plan.busy_time().0.saturating_sub(rollout.install.put_off_for(now).0);
        (replaces && left > 0).then_some(Span(left))
    }

    /// Whether a switch may come soon, so that the driver should keep [`Input::Busy`](crate::node::Input::Busy) current.
    pub fn may_switch_soon(&self) -> bool {
        let is_near = |one: &Rollout| {
            matches!(
                one.install.stage,
                Stage::Staged | Stage::Freshening | Stage::Announcing | Stage::Activating
            )
        };
        self.rollouts.iter().any(|one| is_near(one) && !one.is_stopped())
    }
}
