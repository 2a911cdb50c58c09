//! Holds a backup back until the snapshots that an operator has made have copies, since it is made of those.

use std::time::{Duration, Instant};

use groundswell_api::calls::{CopyView, request};
use groundswell_api::snapshots::{Reason, Snapshot};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::observer::Observer;

use crate::daemon::Daemon;

const PATIENCE: Duration = Duration::from_secs(120);
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// An operator's snapshot that no member has.
pub(super) struct Uncopied {
    pub(super) owner: NodeId,
    pub(super) component: ComponentName,
    pub(super) snapshot: Snapshot,
}

/// Returns those that have got no copy in time.
pub(super) fn wait_for_copies(daemon: &Daemon, members: &[NodeId], observer: &dyn Observer) -> Vec<Uncopied> {
    let deadline = Instant::now() + PATIENCE;
    let mut left = find_uncopied(daemon, members);
    while let Some(Uncopied { component, snapshot, .. }) = left.first()
        && Instant::now() < deadline
    {
        let _spinner =
            observer.spinner(&format!("waiting for a copy of snapshot {} of {component}", snapshot.id));
        std::thread::sleep(LOOK_EVERY);
        left.retain(|one| {
            let Ok(views) = daemon.ask(one.owner, &request::State) else { return true };
            views.iter().any(|view| view.component == one.component && is_awaited(&one.snapshot, view))
        });
    }
    left
}

fn find_uncopied(daemon: &Daemon, members: &[NodeId]) -> Vec<Uncopied> {
    let mut views = Vec::new();
    for (owner, reply) in daemon.ask_each(members, &request::State) {
        views.extend(reply.into_iter().flatten().map(|view| (owner, view)));
    }
    views.sort_by(|(_, one), (_, other)| one.component.cmp(&other.component));

    let mut found = Vec::new();
    for group in views.chunk_by(|(_, one), (_, other)| one.component == other.component) {
        let component = &group[0].1.component;
        let owners = Vec::from_iter(group.iter().map(|(owner, _)| *owner));
        for (owner, reply) in daemon.ask_each(&owners, &request::Snapshots { component: component.clone() }) {
            let Some(snapshot) = reply.into_iter().flatten().rfind(is_by_operator) else { continue };
            if group.iter().any(|(node, view)| *node == owner && is_awaited(&snapshot, view)) {
                found.push(Uncopied { owner, component: component.clone(), snapshot });
            }
        }
    }
    found
}

fn is_by_operator(snapshot: &Snapshot) -> bool {
    snapshot.reason == Reason::Manual && snapshot.position.is_some() && snapshot.set_aside.is_none()
}

fn is_awaited(snapshot: &Snapshot, view: &CopyView) -> bool {
    // The backup names that gap anyway, with its cause.
    if view.is_failing && view.is_stale {
        return false;
    }
    match view.stamp {
        Some((dataset, position)) => snapshot.dataset == Some(dataset) && snapshot.position > Some(position),
        None => view.unix_ms < Some(snapshot.unix_ms),
    }
}
