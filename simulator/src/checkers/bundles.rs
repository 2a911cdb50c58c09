//! S14: the parts of a bundle go live in order, and go back in reverse order.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::names::ComponentName;

use super::release::ReleaseModel;
use super::{Checkers, Property};
use crate::time::Moment;

/// The active tree of a component on the machine.
pub(super) type Runs<'a> = &'a dyn Fn(&ComponentName) -> Option<Digest>;

impl Checkers {
    /// The parts before and after this one; none if it is in no bundle.
    fn other_parts(&self, id: RolloutId) -> (Vec<&ReleaseModel>, Vec<&ReleaseModel>) {
        let parts = self.releases.get(&id).map_or(&[][..], |model| &model.bundle);
        let own = parts.iter().position(|part| *part == id).unwrap_or(0);
        let models = |parts: &[RolloutId]| parts.iter().filter_map(|part| self.releases.get(part)).collect();
        (models(&parts[..own]), models(parts.get(own + 1..).unwrap_or_default()))
    }

    /// A machine begins a part only when each earlier one, or a later release of it, has passed its trial there.
    pub(super) fn begins_out_of_order(&self, machine: u32, id: RolloutId, runs: Runs<'_>) -> Option<String> {
        let is_there = |part: &ReleaseModel| {
            let running = self.releases.values().find(|model| Some(model.tree) == runs(&part.component));
            running.is_some_and(|running| running.order >= part.order)
                && !self.on_trial.contains(&(machine, part.rollout))
        };
        let mut earlier = self.other_parts(id).0.into_iter();
        let missing = earlier.find(|part| !is_there(part) && !self.follows_rollback(part))?;
        Some(format!("begins a part of a bundle before {} has passed here", missing.component))
    }

    /// Called before a machine reverts from `current`.
    pub fn check_revert_order(&mut self, now: Moment, machine: u32, current: Digest, runs: Runs<'_>) {
        let id = self.releases.values().find(|model| model.tree == current).map(|model| model.rollout);
        let what = id.and_then(|id| self.reverts_out_of_order(machine, id, runs));
        if let Some(what) = what.filter(|_| !self.liars.contains(&machine)) {
            self.record_violation(now, Property::S14, Some(machine), what);
        }
    }

    /// After a stop, a part that is well stays until the later ones have gone back, if they can.
    fn reverts_out_of_order(&self, machine: u32, id: RolloutId, runs: Runs<'_>) -> Option<String> {
        let is_well = self.releases.get(&id)?.is_good
            && !self.given_up.contains(&machine)
            && !self.watch_of(machine, id).went_back;
        let stays = |part: &&ReleaseModel| {
            runs(&part.component) == Some(part.tree)
                && self.began_from.get(&(machine, part.tree)).is_some_and(Option::is_some)
        };
        let later = self.other_parts(id).1.into_iter().find(stays).filter(|_| is_well)?;
        Some(format!(
            "takes back a part of a bundle while {}, which comes after it, still runs",
            later.component
        ))
    }

    /// A juror lets a part into a ring when the parts before it have been through that ring, and all parts through
    /// the rings before. None is done before all are through.
    pub(super) fn opens_out_of_order(&self, now: Moment, id: RolloutId, open: u32) -> Option<String> {
        let model = self.releases.get(&id)?;
        let (before, after) = self.other_parts(id);
        let ring = model.ring_entered_by(open)?;
        let is_through = |part: &ReleaseModel, rings: usize| {
            let is_replaced = |later: &ReleaseModel| {
                later.component == part.component
                    && later.order > part.order
                    && later.open() > later.members()
            };
            part.ring_before(rings).is_none_or(|last| {
                part.open() > part.rings[last].end || part.may_be_complete(now, last, |node| self.lies(node))
            }) || self.releases.values().any(is_replaced)
        };
        let needed =
            before.into_iter().map(|part| (part, ring + 1)).chain(after.into_iter().map(|part| (part, ring)));
        let mut behind =
            needed.filter(|(part, rings)| !is_through(part, *rings) && !self.follows_rollback(part));
        let (part, _) = behind.next()?;
        Some(format!("opens {open} ranks of a part of a bundle before {} is far enough", part.component))
    }
}
