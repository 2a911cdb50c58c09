//! Releases that came from a file. Such a release must be done, like any that a late machine takes, but no juror need
//! answer. A machine that runs it passes that on to those of its site that are cut off too.

use super::super::Node;
use super::super::event::{Event, Stage};
use super::super::outbox::Outbox;
use super::super::rollout::Rollout;
use super::send;
use crate::bounds::HELD_MAX;
use crate::device::message::Message;
use crate::facts::RolloutId;
use crate::identity::NodeId;

impl Node {
    /// Does nothing for a rollout that is not known.
    pub(in crate::node) fn import(&mut self, id: RolloutId, out: &mut impl Outbox) {
        if let Some(rollout) = self.rollouts.get_mut(id).filter(|one| !one.is_imported) {
            rollout.is_imported = true;
            // Its bytes may have come with it.
            rollout.install.end_staging_pause();
            self.schedule.mark_changed();
            out.report(Event::Imported { rollout: id });
        }
    }

    /// For [`Input::Imported`](crate::node::Input::Imported) at the next start.
    pub fn imported(&self) -> Vec<RolloutId> {
        self.rollouts.iter().filter(|one| one.is_imported).map(|one| one.id).collect()
    }

    pub(super) fn passes_on(&self, id: RolloutId) -> bool {
        self.rollouts.get(id).is_some_and(|one| one.needs_no_jury() && one.install.stage == Stage::Confirmed)
    }

    /// A machine that reaches an elector goes by the jury.
    pub(super) fn handle_imported_nearby(&mut self, all: &[RolloutId], out: &mut impl Outbox) {
        let reaches_elector = self.links.iter().any(|node| self.members.electors.binary_search(node).is_ok());
        if self.is_device() || !reaches_elector {
            all.iter().for_each(|id| self.import(*id, out));
        }
    }

    /// Call after a sync, which has brought the peer the facts.
    pub(in crate::node) fn offer_imported(&self, peer: NodeId, out: &mut impl Outbox) {
        let all: Vec<RolloutId> =
            self.imported().into_iter().filter(|id| self.passes_on(*id)).take(HELD_MAX).collect();
        if !all.is_empty() {
            send(peer, Message::Imported(all), out);
        }
    }

    pub(in crate::node) fn pass_on_imported(&mut self, now: crate::time::Time, out: &mut impl Outbox) {
        self.tell_neighbours(out);
        for peer in self.links.iter().copied().collect::<Vec<_>>() {
            self.begin_sync(now, peer, out);
        }
    }
}

impl Rollout {
    pub(in crate::node) fn needs_no_jury(&self) -> bool {
        self.is_imported && self.is_done()
    }
}
