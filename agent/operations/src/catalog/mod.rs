//! Looks up the releases that exist already, at an agent and in folders on this machine.
//!
//! Building, publishing and rolling back all ask here. Nothing in this module changes the fleet.

pub(crate) mod archive;
pub mod audience;
pub(crate) mod claims;
pub mod envelopes;
pub mod model;
pub(crate) mod plain_values;
pub(crate) mod predecessors;
pub(crate) mod released_files;
pub(crate) mod surroundings;
pub mod variables;

use groundswell_protocol::bounds::SEQUENCE_LEAD_MAX;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::record::{Ending, Installed, SlotRecord};
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::node::{DocumentName, Status};
use groundswell_protocol::trust::manifest::{Manifest, ReleaseOrder, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::definition::Definition;
use groundswell_release::problem::Problem;

use self::released_files::Holders;
use crate::daemon::Daemon;

/// An agent that can be asked, with the status that it has reported.
#[derive(Clone, Copy)]
pub struct Agent<'a> {
    pub daemon: &'a Daemon,
    pub node: &'a Status,
}

impl<'a> Agent<'a> {
    /// Pairs the two for a command that also works without an agent.
    pub(crate) fn if_any(daemon: Option<&'a Daemon>, node: Option<&'a Status>) -> Option<Self> {
        Some(Self { daemon: daemon?, node: node? })
    }

    /// Returns the members as the only places where the files of a release may be.
    pub fn holders(self) -> Holders<'a> {
        Holders { local: &[], agent: Some(self) }
    }
}

/// Names a release, as in `web 1.2.0`.
pub fn title_of(manifest: &Manifest) -> String {
    format!("{} {}", manifest.component, manifest.version)
}

/// Names a release for a file, as in `web-1.2.0`.
pub(crate) fn file_stem(component: &ComponentName, version: &str) -> String {
    format!("{component}-{}", version.replace('/', "_"))
}

/// Returns a release's definition, if it has one that this program can read.
pub fn definition_of(manifest: &Manifest) -> Option<Definition> {
    Definition::of(manifest)
}

/// Returns the application, if the release is that of a further process.
pub(crate) fn application_of(manifest: &Manifest) -> Option<ComponentName> {
    definition_of(manifest)?.application
}

/// Whether a release takes its component off the machines.
pub fn is_removal(manifest: &Manifest) -> bool {
    definition_of(manifest).is_some_and(|definition| definition.is_removal())
}

/// Returns a rollout's status, unless the agent has retired it or never knew it.
pub(crate) fn tracked_rollout(node: &Status, id: RolloutId) -> Option<&RolloutStatus> {
    node.rollouts.iter().find(|rollout| rollout.rollout == id)
}

/// Returns the rollouts of a component that the agent tracks, the oldest first.
pub(crate) fn rollouts_of<'a>(
    node: &'a Status,
    component: &ComponentName,
) -> impl DoubleEndedIterator<Item = &'a RolloutStatus> {
    node.rollouts.iter().filter(move |rollout| rollout.component == *component)
}

pub(crate) fn is_under_way_or_done(rollout: &RolloutStatus) -> bool {
    matches!(rollout.ending, None | Some(Ending::Done))
}

/// Whether the agent takes `application`, but would not take `accessory`, since its agent.toml lists only the former.
pub(crate) fn lists_only(node: &Status, application: &ComponentName, accessory: &ComponentName) -> bool {
    let lists = |name: &ComponentName| node.components.iter().any(|local| local.component == *name);
    !node.takes_all && lists(application) && !lists(accessory)
}

/// Returns the newer of the fleet directory's documents and the agent's.
pub(crate) fn newest_documents(own: FleetBundle, daemon: &Daemon) -> Result<FleetBundle, Problem> {
    own.newer_of(&daemon.bundle()?).map_err(|why| {
        let todo = "name the fleet directory and an agent of one fleet";
        Problem::refused("the fleet directory and the agent disagree", why, todo)
    })
}

/// Returns all releases of a component that the agent knows, including retired ones. Those that jurors ignore for their
/// sequence are left out, or every later release would be numbered too far ahead as well.
pub(crate) fn known_releases(
    node: &Status,
    component: &ComponentName,
) -> impl Iterator<Item = (ReleaseOrder, RolloutId)> {
    let tracked = rollouts_of(node, component).map(|rollout| (rollout.order, rollout.rollout));
    let retired = node
        .ended
        .iter()
        .filter(|ended| ended.component == *component)
        .map(|ended| (ended.order, ended.rollout));

    let mut releases: Vec<_> = tracked.chain(retired).collect();
    let done = highest_done(node, component);
    releases.retain(|(order, _)| lead(*order, done) < SEQUENCE_LEAD_MAX);

    // The agent is too old to read these, but knows their names.
    for document in &node.needs_agent {
        if let DocumentName::Release { component: name, order, rollout, .. } = &document.name
            && name == component
        {
            releases.push((*order, *rollout));
        }
    }
    for local in node.components.iter().filter(|local| local.component == *component) {
        releases.extend(slots(&local.installed).map(|slot| (slot.order, slot.rollout)));
    }
    releases.into_iter()
}

/// Returns the orders that a new release for this audience is numbered after. Another audience's unfinished release counts
/// only in the first half of what jurors accept, so that staging cannot use up production's sequences.
pub(crate) fn orders_to_exceed(
    node: &Status,
    component: &ComponentName,
    audience: &Select,
) -> Vec<ReleaseOrder> {
    let done = highest_done(node, component);
    let mut orders = Vec::new();
    for (order, id) in known_releases(node, component) {
        let is_rival = match tracked_rollout(node, id) {
            Some(rollout) => rollout.select.overlaps(audience),
            None => node.ended.iter().all(|ended| ended.rollout != id),
        };
        if is_rival || lead(order, done) < SEQUENCE_LEAD_MAX / 2 {
            orders.push(order);
        }
    }
    orders
}

fn highest_done(node: &Status, component: &ComponentName) -> ReleaseOrder {
    let tracked = rollouts_of(node, component).filter(|rollout| rollout.ending == Some(Ending::Done));
    let retired =
        node.ended.iter().filter(|ended| ended.component == *component && ended.ending == Ending::Done);
    let orders = tracked.map(|rollout| rollout.order).chain(retired.map(|ended| ended.order));
    orders.max().unwrap_or_default()
}

/// Returns how far a sequence is ahead of the highest done one.
fn lead(order: ReleaseOrder, done: ReleaseOrder) -> u64 {
    if order <= done {
        return 0;
    }
    let base = if done.epoch == order.epoch { done.sequence } else { 0 };
    order.sequence - base
}

fn slots(installed: &Installed) -> impl Iterator<Item = &SlotRecord> {
    [&installed.active, &installed.previous, &installed.anchor, &installed.trial].into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use groundswell_application::environment;
    use groundswell_release::sample::{rollout, status};

    use super::*;

    #[test]
    fn a_sequence_that_is_too_far_ahead_numbers_no_later_release() {
        let mut node = status(vec![rollout("web", 60_000), rollout("web", 100_000), rollout("web", 900_000)]);
        let web = node.rollouts[0].component.clone();
        let highest = |node: &Status| known_releases(node, &web).map(|(order, _)| order.sequence).max();
        assert_eq!(highest(&node), Some(60_000));
        node.rollouts[0].ending = Some(Ending::Done);
        assert_eq!(highest(&node), Some(100_000));
    }

    #[test]
    fn a_sequence_near_the_bound_numbers_only_its_own_environment() {
        let mut node = status(vec![rollout("web", 7), rollout("web", SEQUENCE_LEAD_MAX - 1)]);
        for rollout in &mut node.rollouts {
            rollout.select = environment("staging");
        }
        let web = &node.rollouts[0].component;
        let highest = |name| orders_to_exceed(&node, web, &environment(name)).into_iter().max().unwrap();
        assert_eq!(highest("production").sequence, 7);
        assert_eq!(highest("staging").sequence, SEQUENCE_LEAD_MAX - 1);
    }
}
