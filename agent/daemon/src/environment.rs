//! Follows this machine from one environment to another, and names the components that cannot come along.
//!
//! The core evicts by itself what was released only for other environments. `groundswell_application::moving` finds
//! the rest, such as a shared release whose variables differ.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use groundswell_application::Fleet;
use groundswell_application::moving::{Move, sources_of};
use groundswell_application::origins::Origins;
use groundswell_components::decryption::plain_files;
use groundswell_protocol::node::Node;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Definition;
use groundswell_release::disk::{read_json, write_json};
use groundswell_settings::overlay;
use groundswell_storage::slots::Slots;
use tokio::sync::watch;

use crate::membership::Membership;
use crate::node::LocalNode;

const FILE: &str = "environment.json";

pub(crate) struct Environment {
    path: PathBuf,
    membership: Arc<Membership>,
    slots: Arc<Slots>,
    /// What the newest member list that had this machine said.
    labelled: Option<String>,
    /// The environment whose programs run here. It is stored, so that a move outlasts a crash.
    settled: watch::Sender<Option<String>>,
    /// The core has yet to be told to evict these.
    due: BTreeSet<ComponentName>,
}

impl Environment {
    pub(crate) fn open(data: &Path, node: &Node, membership: Arc<Membership>, slots: Arc<Slots>) -> Self {
        let path = data.join(FILE);
        let stored: Option<String> = read_json(&path).unwrap_or_else(|problem| {
            tracing::warn!("This machine's last environment is not known, since {}.", problem.why);
            None
        });
        let settled = watch::Sender::new(stored.clone());
        let mut environment =
            Self { path, membership, slots, labelled: stored, settled, due: BTreeSet::new() };
        environment.follow_labels(node);
        environment
    }

    pub(crate) fn settled(&self) -> watch::Receiver<Option<String>> {
        self.settled.subscribe()
    }

    /// Call this whenever the member list has changed.
    pub(crate) fn follow_labels(&mut self, node: &Node) {
        let Some(own) = self.membership.enrolment() else { return };
        let Some(from) = self.labelled.replace(own.ring.clone()).filter(|from| *from != own.ring) else {
            return;
        };
        let Some(fleet) = model_with_sources(node, &self.membership, node.components()) else { return };
        tracing::info!("This machine has moved from the environment {from} to {}.", own.ring);

        let moved = Move::new(&fleet, &own, &from);
        for component in node.components() {
            let loses_source =
                node.evictions().any(|evicted| moved.with_sources(component).contains(evicted));
            if loses_source
                || moved.ends(component, |settings, name| self.has_overlay(&fleet, settings, name))
            {
                self.due.insert(component.clone());
            }
        }
    }

    fn has_overlay(&self, fleet: &Fleet, settings: &ComponentName, environment: &str) -> bool {
        if !fleet.releases(settings).iter().any(|release| release.definition.is_settings()) {
            return false;
        }
        let slot = self.slots.component(settings.as_str()).ok().and_then(|slots| slots.active());
        let Some(files) = slot.as_ref().and_then(plain_files) else { return false };
        ["environment", "ring"]
            .iter()
            .any(|kind| files.join(overlay::FOLDER).join(kind).join(environment).exists())
    }

    pub(crate) fn next_eviction(&mut self) -> Option<ComponentName> {
        self.due.pop_first()
    }

    /// Returns the components that may still run as the former environment's.
    pub(crate) fn departing(&self, node: &Node) -> BTreeSet<ComponentName> {
        self.due.iter().chain(node.evictions()).cloned().collect()
    }

    /// Ends a move once all that had to stop has stopped.
    pub(crate) fn settle(&self, node: &Node) {
        if *self.settled.borrow() == self.labelled || !self.due.is_empty() || node.is_changing_environment() {
            return;
        }
        self.settled.send_replace(self.labelled.clone());
        if let Err(problem) = write_json(&self.path, &self.labelled, 0o600) {
            tracing::warn!("This machine's environment was not recorded, since {}.", problem.why);
        }
    }
}

/// Whether the data that a component has written here in the environment `from` is that of the present one.
pub(crate) fn carries_state(
    component: &ComponentName,
    from: &str,
    node: &LocalNode,
    membership: &Membership,
) -> bool {
    let Some(own) = membership.enrolment() else { return false };
    let Some(fleet) = model_with_sources(node, membership, [component]) else { return false };
    let origins = Origins::of_node(node, component, &node.placement(node.now()).groups);
    Move::new(&fleet, &own, from).carries_state(component, &origins)
}

/// Returns the model of these components, their main processes, their variables and their settings.
pub(crate) fn model_with_sources<'a>(
    node: &Node,
    membership: &Membership,
    components: impl IntoIterator<Item = &'a ComponentName>,
) -> Option<Fleet> {
    let mut all = BTreeSet::new();
    for component in components {
        all.insert(component.clone());
        let texts = node.manifests_of(component).filter_map(|(_, manifest)| manifest.definition.as_deref());
        for definition in texts.filter_map(|text| Definition::parse(text).ok()) {
            all.extend(sources_of(component, &definition));
        }
    }
    Some(Fleet::of_node(node, membership.bundle()?.census()?, &all))
}
