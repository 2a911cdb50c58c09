//! Finds the processes that must end because their application has gone back without them.
//!
//! The core keeps a stopped release that has no version before it, since that beats an outage. But a new worker would
//! then run the stopped code beside the old application.

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Node;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::SlotRecord;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Definition;

use crate::node::find_manifest;

/// Returns the release that the core means to run.
pub(crate) fn wanted_slot<'a>(node: &'a Node, component: &ComponentName) -> Option<&'a SlotRecord> {
    let installed = node.installed(component)?;
    installed.trial.as_ref().or(installed.active.as_ref())
}

pub(crate) fn is_in_force(node: &Node, rollout: RolloutId) -> bool {
    node.is_under_way(rollout) || node.is_done(rollout)
}

/// Returns the stopped release of a further process that has nothing to go back to on this machine.
pub(crate) fn stopped_release(node: &Node, component: &ComponentName) -> Option<RolloutId> {
    let rollout = wanted_slot(node, component)?.rollout;
    if node.standing(rollout)?.stage != Stage::Stuck || is_in_force(node, rollout) {
        return None;
    }
    Definition::of(find_manifest(node, component, rollout)?)?.application.is_some().then_some(rollout)
}
