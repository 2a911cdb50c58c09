//! Prepares for the loss of a machine that has a replica with state, and for its return after it was replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use groundswell_api::components::{Action, ComponentState};
use groundswell_api::network::NoticeKind;
use groundswell_components::status::Statuses;
use groundswell_network::link::Link;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Definition;
use tokio::time::sleep;

use crate::mailbox::{Mailbox, Request};
use crate::node::LocalNode;
use crate::peers::Peers;

/// How many grantors keep the files. One may be the lost machine, and its successor may displace another.
const KEEPERS: usize = 3;
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// So many refusals are enough in any fleet, since a machine knows the addresses of only some members.
const REFUSALS_ENOUGH: usize = 4;
/// A link that is seen so many times in a row was not refused, and has brought the fleet's newest orders.
const LOOKS_UNTIL_ACCEPTED: u32 = 10;

/// A release whose files are kept for a successor.
pub(crate) struct Kept {
    pub(crate) manifest: Manifest,
    /// These machines run it. In a large fleet they may have no link with this one.
    pub(crate) sources: Vec<NodeId>,
}

/// Returns the releases whose files this machine keeps for a successor: those of replicas with state, and of their
/// settings. Nobody else may have them once their machine is lost.
pub(crate) fn releases_to_keep(node: &LocalNode, own: NodeId) -> BTreeMap<RolloutId, Kept> {
    let placement = node.placement(node.now());
    let mut releases = BTreeMap::new();
    if !placement.grantors.iter().take(KEEPERS).any(|grantor| *grantor == own) {
        return releases;
    }

    for group in placement.groups.iter().filter(|group| group.is_done) {
        let Some(machines) = &group.fixed else { continue };
        if node.installed(&group.component).is_some_and(|slots| slots.active.is_some())
            && machines.contains(&own)
        {
            continue;
        }
        let sources: Vec<NodeId> = machines.iter().copied().filter(|machine| *machine != own).collect();
        let mut manifests = node.manifests_of(&group.component).map(|(_, manifest)| manifest);
        let Some(main) = manifests.find(|manifest| manifest.order == group.order) else { continue };
        let mut components = vec![group.component.clone()];
        components.extend(main.requires.iter().map(|required| required.component.clone()));
        if let Some(definition) = main.definition.as_deref().and_then(|text| Definition::parse(text).ok()) {
            components.extend(definition.config);
        }

        for component in &components {
            for (rollout, manifest) in node.manifests_of(component) {
                if node.is_done(rollout) && manifest.select.overlaps(&group.audience) {
                    releases.insert(
                        rollout,
                        Kept { manifest: without_deltas(manifest), sources: sources.clone() },
                    );
                }
            }
        }
    }
    releases
}

/// Puts the keepers first among the `holders` of a done release, if this machine has yet to start a replica with state.
pub(crate) fn add_keepers(node: &LocalNode, own: NodeId, holders: &mut Vec<NodeId>) {
    let placement = node.placement(node.now());
    let is_successor = placement.groups.iter().any(|group| {
        let is_own = group.fixed.iter().flatten().any(|machine| *machine == own);
        is_own && node.installed(&group.component).is_none_or(|slots| slots.active.is_none())
    });
    if !is_successor {
        return;
    }
    for keeper in placement.grantors.into_iter().take(KEEPERS) {
        if keeper != own && !holders.contains(&keeper) {
            holders.insert(0, keeper);
        }
    }
}

/// A successor has no earlier version, and the deltas may be gone.
fn without_deltas(manifest: &Manifest) -> Manifest {
    let mut manifest = manifest.clone();
    manifest.deltas.clear();
    for build in manifest.builds.iter_mut().flat_map(|builds| &mut builds.others) {
        build.deltas.clear();
    }
    manifest
}

/// Stops this machine's replicas with state while the fleet turns it away.
///
/// A machine that was replaced gets no documents any more, so it never hears that they have moved. Silence proves
/// nothing, and stops nothing.
pub(crate) async fn stop_while_turned_away(link: Link, peers: Peers, statuses: Statuses, mailbox: Mailbox) {
    // Each is stopped once, so that an operator can start it again.
    let mut stopped = BTreeSet::<ComponentName>::new();
    let mut accepted_looks = 0_u32;
    loop {
        sleep(LOOK_EVERY).await;
        let notices = link.notices().into_iter().filter(|notice| notice.kind == NoticeKind::TurnedAway);
        let refusing: Vec<NodeId> =
            notices.filter_map(|notice| notice.node).filter(|node| peers.is_member(node)).collect();
        if refusing.is_empty() && stopped.is_empty() {
            continue;
        }

        let is_accepted = peers.linked_members().iter().any(|node| !refusing.contains(node));
        accepted_looks = if is_accepted { accepted_looks.saturating_add(1) } else { 0 };
        let members = peers.census().map_or(0, |census| census.always_on().count());
        if !is_accepted && are_enough(refusing.len(), members) {
            for name in own_replicas(&peers, &mailbox).await {
                let may_run = statuses
                    .get(&name)
                    .is_some_and(|status| status.borrow().view(&name).state != ComponentState::Stopped);
                if may_run && !stopped.contains(&name) && act(&mailbox, &name, Action::Stop).await {
                    tracing::warn!(
                        component = %name,
                        "Stopped, since the fleet turns this machine away and may run it elsewhere. Its data stays, \
                         and `swell component start` starts it again."
                    );
                    stopped.insert(name);
                }
            }
        } else if accepted_looks >= LOOKS_UNTIL_ACCEPTED {
            let still_own = own_replicas(&peers, &mailbox).await;
            for name in stopped.intersection(&still_own) {
                act(&mailbox, name, Action::Start).await;
            }
            stopped.clear();
        }
    }
}

/// A single member may only be full, or have an old census. `members` includes this machine.
fn are_enough(refusals: usize, members: usize) -> bool {
    refusals >= REFUSALS_ENOUGH || refusals * 2 > members.saturating_sub(1)
}

async fn own_replicas(peers: &Peers, mailbox: &Mailbox) -> BTreeSet<ComponentName> {
    let mut groups = mailbox.ask(Request::Placement).await.unwrap_or_default().groups;
    groups.retain(|group| group.fixed.iter().flatten().any(|node| *node == peers.own_node()));
    groups.into_iter().map(|group| group.component).collect()
}

/// Returns whether it was done. A failed start shows in the component's status.
async fn act(mailbox: &Mailbox, component: &ComponentName, action: Action) -> bool {
    matches!(mailbox.ask(|answer| Request::Act(component.clone(), action, answer)).await, Ok(Ok(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_of_the_others_must_refuse() {
        assert!(!are_enough(0, 1) && !are_enough(0, 2) && !are_enough(1, 3) && !are_enough(3, 100));
        assert!(are_enough(1, 2) && are_enough(2, 3) && are_enough(4, 100));
    }
}
