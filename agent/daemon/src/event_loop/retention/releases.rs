//! Tracks the trees and blobs of each known release, and finds those that are obsolete: stopped or superseded.
//!
//! The core keeps stopped releases so that the stop spreads, and still lists their blobs, which nobody needs. The
//! manifests that it persists say which blob belongs to which release.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::fact::body_id;
use groundswell_protocol::facts::{Fact, RolloutId, Statement};
use groundswell_protocol::node::Record;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::{Ending, Installed};
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::trust::names::ComponentName;

#[derive(Clone, Debug)]
struct ReleaseBlobs {
    component: ComponentName,
    /// Of all builds.
    trees: Vec<Digest>,
    deltas: Vec<Digest>,
    learnt: Instant,
}

/// The blobs of every manifest that this node has persisted.
#[derive(Clone, Debug, Default)]
pub(in crate::event_loop) struct Releases(BTreeMap<RolloutId, ReleaseBlobs>);

/// Tells garbage collection what to keep and what it may remove.
#[derive(Clone, Debug, Default)]
pub(in crate::event_loop) struct RetentionPlan {
    /// Trees to keep in slots. A component is absent if the manifest of one of its releases is unknown.
    pub(in crate::event_loop) slots: BTreeMap<ComponentName, Vec<Digest>>,
    /// For every configured component.
    pub(in crate::event_loop) installed: BTreeMap<ComponentName, Installed>,
    /// Blobs used only by obsolete releases, with the arrival time of the latest such manifest.
    pub(in crate::event_loop) obsolete_blobs: BTreeMap<Digest, Instant>,
    /// With the arrival times of their manifests.
    pub(in crate::event_loop) obsolete_trees: BTreeMap<Digest, Instant>,
    /// When the newest manifest arrived.
    pub(in crate::event_loop) newest: Option<Instant>,
    /// Trees that this node is about to fetch or build.
    pub(in crate::event_loop) wanted_trees: BTreeSet<Digest>,
}

impl Releases {
    /// If the record is a manifest, remembers its blobs and returns its tree.
    pub(in crate::event_loop) fn learn(&mut self, record: &Record) -> Option<Digest> {
        let Record::Fact(signed) = record else { return None };
        let Ok((_, Statement::Manifest(manifest))) = Fact::read_body(&signed.body, None) else { return None };
        let named = ReleaseBlobs {
            component: manifest.component.clone(),
            trees: manifest.trees().collect(),
            deltas: manifest
                .all_builds()
                .iter()
                .flat_map(|one| &one.deltas)
                .map(|delta| delta.blob)
                .collect(),
            learnt: Instant::now(),
        };
        self.0.insert(RolloutId(body_id(&signed.body)), named);
        Some(manifest.tree)
    }

    pub(in crate::event_loop) fn trees_of(&self, rollout: RolloutId) -> &[Digest] {
        self.0.get(&rollout).map_or(&[], |named| &named.trees)
    }

    /// Also forgets releases that the core no longer tracks.
    pub(in crate::event_loop) fn retention_plan(&mut self, status: &Status) -> RetentionPlan {
        let newest = self.0.values().map(|named| named.learnt).max();
        let mut needs = RetentionPlan { newest, ..RetentionPlan::default() };
        let tracked: BTreeMap<RolloutId, &RolloutStatus> =
            status.rollouts.iter().map(|rollout| (rollout.rollout, rollout)).collect();
        for component in &status.components {
            let slots = &component.installed;
            let slots = [&slots.active, &slots.previous, &slots.anchor, &slots.trial];
            let trees = slots.into_iter().flatten().map(|slot| slot.tree).collect();
            needs.slots.insert(component.component.clone(), trees);
            needs.installed.insert(component.component.clone(), component.installed.clone());
        }
        let mut live = BTreeSet::new();
        for (id, rollout) in &tracked {
            let Some(named) = self.0.get(id) else {
                needs.slots.remove(&rollout.component);
                continue;
            };
            if !is_obsolete(rollout) {
                live.extend(named.deltas.iter().chain(&named.trees).copied());
            }
            if !is_obsolete(rollout) && !is_idle(rollout) {
                needs.wanted_trees.extend(&named.trees);
            }
            // A rollout that completed elsewhere but failed here may be retried.
            let is_settled = is_idle(rollout) && rollout.my_stage != Stage::Failed;
            // A done release is kept only while it is the newest for some audience, whose machines may all be off.
            let is_done = rollout.ending == Some(Ending::Done);
            if is_done || !(is_obsolete(rollout) || rollout.ending.is_some() && is_settled) {
                needs.slots.entry(named.component.clone()).and_modify(|trees| trees.extend(&named.trees));
            }
        }
        for (id, named) in &self.0 {
            if tracked.get(id).is_none_or(|rollout| is_obsolete(rollout)) {
                for blob in named.deltas.iter().chain(&named.trees).filter(|blob| !live.contains(*blob)) {
                    let learnt = needs.obsolete_blobs.entry(*blob).or_insert(named.learnt);
                    *learnt = named.learnt.max(*learnt);
                }
                let trees = named.trees.iter().filter(|tree| !live.contains(*tree));
                needs.obsolete_trees.extend(trees.map(|tree| (*tree, named.learnt)));
            }
        }
        self.0.retain(|id, _| tracked.contains_key(id));
        needs
    }
}

/// Whether the release was stopped or superseded, and this node neither runs nor builds it.
fn is_obsolete(rollout: &RolloutStatus) -> bool {
    matches!(rollout.ending, Some(Ending::Stopped | Ending::Superseded))
        && (is_idle(rollout) || matches!(rollout.my_stage, Stage::Known | Stage::Staged))
}

/// Whether this node does not run the release and has stopped working on it.
fn is_idle(rollout: &RolloutStatus) -> bool {
    matches!(
        rollout.my_stage,
        Stage::NotMine | Stage::Skipped | Stage::Failed | Stage::Reverted | Stage::Stuck
    )
}
