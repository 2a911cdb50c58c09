//! Removes the slots that neither the core, a rollout, a task nor the component's rule keeps, and says why.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Instant;

use groundswell_api::versions::{CleanReport, CleanRequest, CleanedVersion, Place, Reason};
use groundswell_components::record::ComponentRecord;
use groundswell_components::{keep, versions};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::record::Installed;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_storage::slots::{Component, SlotError};
use groundswell_units::clock::unix_ms;

use super::collector::GarbageCollector;
use super::releases::RetentionPlan;
use super::sources::Candidate;

/// What a clean-up is about to do with one component's slots.
struct Selection {
    slots: Component,
    keep: Vec<Digest>,
    versions: Vec<CleanedVersion>,
}

#[derive(Debug, thiserror::Error)]
enum CleanError {
    #[error(transparent)]
    Slots(#[from] SlotError),
    #[error("its component.json cannot be read, so all stay: {0}")]
    Record(#[source] std::io::Error),
}

impl GarbageCollector {
    /// Cleans the slots of each component that the request is for. Those of `trees` stay, and `chunks` remain in some
    /// slot.
    pub(super) fn clean_slots(
        &self,
        plan: &RetentionPlan,
        trees: &BTreeSet<Digest>,
        chunks: BTreeSet<Digest>,
        listed_at: Instant,
    ) -> CleanReport {
        let mut report = CleanReport { dry_run: self.request.dry_run, ..CleanReport::default() };
        let is_meant =
            |name: &&ComponentName| self.request.component.as_ref().is_none_or(|wanted| wanted == *name);
        self.sources.release();
        let mut selections = Vec::new();
        for component in plan.installed.keys().filter(is_meant) {
            match self.select(component, plan, trees) {
                Ok(selection) => selections.push(selection),
                Err(error) => add_error(&mut report, component, &error),
            }
        }
        self.sources.hold(self.candidates(&selections), chunks);

        for selection in selections {
            let component = selection.slots.name().clone();
            match self.remove_others(selection, listed_at) {
                Ok(versions) => report.versions.extend(versions),
                Err(error) => add_error(&mut report, &component, &error.into()),
            }
        }
        report.freed_bytes =
            report.versions.iter().filter(|version| version.removed).map(|version| version.bytes).sum();
        report
    }

    fn select(
        &self,
        component: &ComponentName,
        plan: &RetentionPlan,
        trees: &BTreeSet<Digest>,
    ) -> Result<Selection, CleanError> {
        let slots = self.slots.component(component.as_str())?;
        let record = match ComponentRecord::read(&self.data, component.as_str()) {
            Ok(record) => record,
            Err(_) if self.request.versions == Some(0) => ComponentRecord::default(),
            Err(error) => return Err(CleanError::Record(error)),
        };

        let mut keep: Vec<Digest> = record.still_needed().chain(trees.iter().copied()).collect();
        let installed = &plan.installed[component];
        let removal = finished_removal(installed, &record);
        let mut versions = by_rule(&self.data, &slots, record, installed, &self.request);
        // Without a plan for the component, one of its manifests is unknown, and all versions stay.
        let mut planned = plan.slots.get(component).cloned();

        // No later release will displace the last version of a removed component. Only an operator gives it up.
        let is_told_to_empty = self.request.component.is_some() && self.request.bytes == Some(0);
        if is_told_to_empty
            && let Some(removal) = removal
            && let Some(planned) = &mut planned
        {
            if !self.request.dry_run {
                slots.give_up_previous(&removal)?;
            }
            for version in versions.iter_mut().filter(|version| version.reason == Reason::Fallback) {
                version.reason = Reason::TooLarge;
                // A rollout that needs the version has listed it once more.
                if let Some(position) = planned.iter().position(|tree| *tree == version.tree) {
                    planned.remove(position);
                }
            }
        }

        let staying = versions.iter().filter(|version| version.reason.stays() || planned.is_none());
        keep.extend(staying.map(|version| &version.tree).chain(planned.iter().flatten()));
        Ok(Selection { slots, keep, versions })
    }

    /// Returns all slots on this machine. Those of a component that is not being cleaned stay.
    fn candidates(&self, selections: &[Selection]) -> Vec<Candidate> {
        let mut candidates = Vec::new();
        for slots in self.slots.opened() {
            let selection = selections.iter().find(|selection| selection.slots.name() == slots.name());
            for slot in slots.slots() {
                let stays = selection.is_none_or(|selection| selection.keep.contains(&slot.tree));
                candidates.push(Candidate { slots: slots.clone(), tree: slot.tree, stays });
            }
        }
        candidates
    }

    fn remove_others(
        &self,
        selection: Selection,
        listed_at: Instant,
    ) -> Result<Vec<CleanedVersion>, SlotError> {
        let Selection { slots, mut keep, mut versions } = selection;
        keep.extend(slots.held_trees());
        if !self.request.dry_run {
            let bytes = slots.remove_unused(&keep, listed_at)?;
            if bytes > 0 {
                tracing::info!(component = %slots.name(), bytes, "Removed versions that are no longer needed.");
            }
        }

        // A version that stays although the rule lets it go is reported as needed by a rollout or a task.
        for version in versions.iter_mut().filter(|version| !version.reason.stays()) {
            version.removed =
                if self.request.dry_run { !keep.contains(&version.tree) } else { !slots.has(&version.tree) };
            if !version.removed {
                version.reason = Reason::Rollout;
            }
        }
        Ok(versions)
    }
}

/// Returns the tree of the component's removal, if that is done in the fleet and nothing has followed it.
fn finished_removal(installed: &Installed, record: &ComponentRecord) -> Option<Digest> {
    let tree = installed.active.as_ref()?.tree;
    if installed.trial.is_some()
        || installed.anchor.as_ref()?.tree != tree
        || !record.released(tree)?.is_removal()
    {
        return None;
    }
    Some(tree)
}

fn add_error(report: &mut CleanReport, component: &ComponentName, error: &CleanError) {
    tracing::warn!(%component, "Old versions were not cleaned up: {error}.");
    report.errors.push(format!("{component}: {error}"));
}

/// Returns the versions on disk, with what the rule says of each.
fn by_rule(
    data: &Path,
    slots: &Component,
    mut record: ComponentRecord,
    installed: &Installed,
    request: &CleanRequest,
) -> Vec<CleanedVersion> {
    record.keep = request.apply_to(record.keep);
    let history = versions::list(data, slots, &record, installed);
    let exempt: Vec<Digest> =
        history.iter().filter(|listed| listed.place != Place::OnDisk).map(|listed| listed.tree).collect();
    let judged: BTreeMap<Digest, Reason> = keep::judge(&record, &exempt, unix_ms()).into_iter().collect();
    let on_disk = history.into_iter().filter_map(|listed| {
        let reason = match listed.place {
            Place::Active => Reason::Active,
            Place::Fallback => Reason::Fallback,
            Place::OnDisk => judged.get(&listed.tree).copied().unwrap_or(Reason::Unconfirmed),
            Place::Gone => return None,
        };
        let component = slots.name().clone();
        let version = listed.version;
        Some(CleanedVersion {
            component,
            version,
            tree: listed.tree,
            bytes: listed.bytes,
            removed: false,
            reason,
        })
    });
    on_disk.collect()
}
