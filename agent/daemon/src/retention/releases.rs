//! Tracks the trees and blobs of each known release, and finds those that are obsolete: stopped or superseded.
//!
//! The core keeps stopped releases so that the stop spreads, and still lists their blobs, which nobody needs. The
//! manifests that it persists say which blob belongs to which release.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use groundswell_api::calls::message;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::fact::body_id;
use groundswell_protocol::facts::{Fact, RolloutId, Statement, VoteState};
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::{Ending, Installed};
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::node::{Recipe, Record, Work};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_storage::LARGE_BYTES;

/// A smaller delta stays although no machine needs it, since an export can still read it from here.
const LARGE_DELTA_BYTES: u64 = message::PART_MAX as u64;

#[derive(Clone, Debug)]
struct ReleaseBlobs {
    component: ComponentName,
    /// The tree of each build.
    trees: Vec<Digest>,
    /// The deltas, with their sizes.
    deltas: Vec<(Digest, u64)>,
    /// The deltas of earlier releases that it lists.
    earlier_deltas: Vec<Digest>,
    learnt: Instant,
}

impl ReleaseBlobs {
    fn blobs(&self) -> impl Iterator<Item = Digest> {
        self.blobs_with_deltas_below(u64::MAX)
    }

    fn blobs_with_deltas_below(&self, limit: u64) -> impl Iterator<Item = Digest> {
        let deltas = self.deltas.iter().filter(move |(_, bytes)| *bytes < limit);
        deltas.map(|(blob, _)| blob).chain(&self.trees).copied()
    }
}

/// The blobs of every manifest that this node has persisted.
#[derive(Clone, Debug, Default)]
pub(super) struct Releases(BTreeMap<RolloutId, ReleaseBlobs>);

/// Tells garbage collection what to keep and what it may remove.
#[derive(Clone, Debug, Default)]
pub(super) struct RetentionPlan {
    /// Trees to keep in slots. A component is absent if the manifest of one of its releases is unknown.
    pub(super) slots: BTreeMap<ComponentName, Vec<Digest>>,
    /// What the core has installed of each configured component.
    pub(super) installed: BTreeMap<ComponentName, Installed>,
    /// Blobs used only by obsolete releases, with the arrival time of the latest such manifest.
    pub(super) obsolete_blobs: BTreeMap<Digest, Instant>,
    /// Trees used only by obsolete releases, with the arrival times of their manifests.
    pub(super) obsolete_trees: BTreeMap<Digest, Instant>,
    /// Trees of large releases that are done, with the arrival times of their manifests.
    pub(super) finished_large_trees: BTreeMap<Digest, Instant>,
    /// When the newest manifest arrived, which ends what publishers had counted on. `None` while more are to come.
    pub(super) newest: Option<Instant>,
    /// Trees that this node is about to fetch or build.
    pub(super) wanted_trees: BTreeSet<Digest>,
    /// Trees that are being fetched, built or repaired.
    pub(super) trees_in_progress: BTreeSet<Digest>,
    /// The deltas from which those are built.
    pub(super) deltas_in_progress: BTreeSet<Digest>,
}

impl RetentionPlan {
    /// Keeps all that `work` reads, whatever has become of the releases that it came with. A chain of deltas leads
    /// through releases that are obsolete.
    pub(super) fn spare(&mut self, work: &Work) {
        self.trees_in_progress.insert(work.tree);
        let Recipe::Deltas { from, steps } = &work.recipe else { return };
        self.deltas_in_progress.extend(steps.iter().map(|step| step.blob));
        if let Some(trees) = self.slots.get_mut(&work.component) {
            trees.push(*from);
        }
    }
}

impl Releases {
    /// If the record is a manifest, remembers its blobs and returns its tree.
    pub(super) fn learn(&mut self, record: &Record) -> Option<Digest> {
        let Record::Fact(signed) = record else { return None };
        let Ok((_, Statement::Manifest(manifest))) = Fact::read_body(&signed.body, None) else { return None };
        let release = ReleaseBlobs {
            component: manifest.component.clone(),
            trees: manifest.trees().collect(),
            deltas: manifest
                .all_builds()
                .iter()
                .flat_map(|build| &build.deltas)
                .map(|delta| (delta.blob, delta.bytes))
                .collect(),
            earlier_deltas: manifest.earlier_deltas.iter().map(|delta| delta.blob).collect(),
            learnt: Instant::now(),
        };
        self.0.insert(RolloutId(body_id(&signed.body)), release);
        Some(manifest.tree)
    }

    pub(super) fn trees_of(&self, rollout: RolloutId) -> &[Digest] {
        self.0.get(&rollout).map_or(&[], |release| &release.trees)
    }

    /// Forgets the releases that the core no longer tracks. One that it keeps in reserve may return to the status.
    pub(super) fn forget_untracked(&mut self, is_tracked: impl Fn(RolloutId) -> bool) {
        self.0.retain(|rollout, _| is_tracked(*rollout));
    }

    /// Works out what to keep. Unless it `keeps_earlier_deltas`, those stay only while this machine may need them.
    pub(super) fn retention_plan(&self, status: &Status, keeps_earlier_deltas: bool) -> RetentionPlan {
        let newest = if status.rollouts.iter().any(awaits_manifest) {
            None
        } else {
            self.0.values().map(|release| release.learnt).max()
        };
        let mut plan = RetentionPlan { newest, ..RetentionPlan::default() };
        keep_installed(&mut plan, status);
        self.keep_rollouts(&mut plan, status);
        self.find_obsolete(&mut plan, status, keeps_earlier_deltas);
        plan
    }

    fn keep_rollouts(&self, plan: &mut RetentionPlan, status: &Status) {
        for rollout in &status.rollouts {
            let Some(release) = self.0.get(&rollout.rollout) else {
                plan.slots.remove(&rollout.component);
                continue;
            };
            if !is_obsolete(rollout) && !is_idle(rollout) {
                plan.wanted_trees.extend(&release.trees);
            }
            if rollout.ending == Some(Ending::Done) && rollout.bytes >= LARGE_BYTES {
                plan.finished_large_trees.extend(release.trees.iter().map(|tree| (*tree, release.learnt)));
            }
            if keeps_slot(rollout)
                && let Some(trees) = plan.slots.get_mut(&release.component)
            {
                trees.extend(&release.trees);
            }
        }
    }

    /// Lists the blobs and trees that no live release uses.
    fn find_obsolete(&self, plan: &mut RetentionPlan, status: &Status, keeps_earlier_deltas: bool) {
        let mut live = BTreeSet::new();
        for rollout in status.rollouts.iter().filter(|rollout| !is_obsolete(rollout)) {
            let Some(release) = self.0.get(&rollout.rollout) else { continue };
            if has_reached_everybody(rollout, status) {
                live.extend(release.blobs_with_deltas_below(LARGE_DELTA_BYTES));
            } else {
                live.extend(release.blobs());
            }
            if keeps_earlier_deltas || matches!(rollout.my_stage, Stage::Known | Stage::Fetching) {
                live.extend(&release.earlier_deltas);
            }
        }

        for release in self.0.values() {
            let all = release.blobs().chain(release.earlier_deltas.iter().copied());
            for blob in all.filter(|blob| !live.contains(blob)) {
                let learnt = plan.obsolete_blobs.entry(blob).or_insert(release.learnt);
                *learnt = release.learnt.max(*learnt);
            }
            for tree in release.trees.iter().filter(|tree| !live.contains(*tree)) {
                plan.obsolete_trees.insert(*tree, release.learnt);
            }
        }
    }
}

/// Whether every machine of its audience runs it, so that none will come for its deltas.
fn has_reached_everybody(rollout: &RolloutStatus, status: &Status) -> bool {
    let healthy = rollout.votes.iter().filter(|vote| vote.state == Some(VoteState::Healthy));
    let running: BTreeSet<_> = healthy.map(|vote| vote.node).collect();
    rollout.ending == Some(Ending::Done)
        && running.len() >= rollout.members as usize
        && audiences::members(status, &rollout.select).all(|member| running.contains(&member.node))
}

/// Whether a part of its bundle has yet to arrive. A publisher asks about the blobs of all parts before it sends the first manifest.
fn awaits_manifest(rollout: &RolloutStatus) -> bool {
    rollout.ending.is_none() && rollout.gates.bundle.iter().any(|part| part.rollout.is_none())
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

fn keep_installed(plan: &mut RetentionPlan, status: &Status) {
    for component in &status.components {
        let installed = &component.installed;
        let slots = [&installed.active, &installed.previous, &installed.anchor, &installed.trial];
        let trees = slots.into_iter().flatten().map(|slot| slot.tree).collect();
        plan.slots.insert(component.component.clone(), trees);
        plan.installed.insert(component.component.clone(), installed.clone());
    }
}

/// Whether the release's version stays in its slot.
fn keeps_slot(rollout: &RolloutStatus) -> bool {
    // The core tracks a done release only while it is the newest for some audience, whose machines may all be off. It
    // may also be retried where it has failed.
    if rollout.ending == Some(Ending::Done) {
        return true;
    }
    let is_settled = rollout.ending.is_some() && is_idle(rollout) && rollout.my_stage != Stage::Failed;
    !is_obsolete(rollout) && !is_settled
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::node::status::VoteStatus;
    use groundswell_protocol::node::status::gates::PartStatus;
    use groundswell_release::sample;

    use super::*;

    #[test]
    fn a_large_delta_stays_until_every_machine_runs_its_release() {
        let web = sample::rollout("web", 1);
        let [small, large] = [1, 2].map(|number| Digest([number; 32]));
        let blobs = ReleaseBlobs {
            component: web.component.clone(),
            trees: Vec::new(),
            deltas: vec![(small, 1), (large, LARGE_DELTA_BYTES)],
            earlier_deltas: Vec::new(),
            learnt: Instant::now(),
        };
        let releases = Releases(BTreeMap::from([(web.rollout, blobs)]));
        let obsolete = |state, ending| {
            let vote = VoteStatus {
                rank: 0,
                node: web.leader,
                state,
                attempt: 1,
                numbers: Default::default(),
                note: String::new(),
                readings: None,
                trial: None,
            };
            let mut status =
                sample::status(vec![RolloutStatus { ending, members: 1, votes: vec![vote], ..web.clone() }]);
            status.members.clear();
            Vec::from_iter(releases.retention_plan(&status, true).obsolete_blobs.into_keys())
        };
        assert!(obsolete(Some(VoteState::Healthy), None).is_empty());
        assert!(obsolete(None, Some(Ending::Done)).is_empty());
        assert_eq!(obsolete(Some(VoteState::Healthy), Some(Ending::Done)), [large]);
    }

    #[test]
    fn earlier_deltas_stay_for_others_or_until_this_machine_has_used_them() {
        let web = sample::rollout("web", 1);
        let blobs = ReleaseBlobs {
            component: web.component.clone(),
            trees: Vec::new(),
            deltas: Vec::new(),
            earlier_deltas: vec![Digest([1; 32])],
            learnt: Instant::now(),
        };
        let releases = Releases(BTreeMap::from([(web.rollout, blobs)]));
        let stays = |my_stage, for_others| {
            let status = sample::status(vec![RolloutStatus { my_stage, ..web.clone() }]);
            releases.retention_plan(&status, for_others).obsolete_blobs.is_empty()
        };
        assert!(stays(Stage::Confirmed, true) && stays(Stage::Known, false));
        assert!(!stays(Stage::Confirmed, false));
    }

    #[test]
    fn what_a_publisher_counts_on_is_kept_until_its_bundle_is_whole_or_has_ended() {
        let first = sample::rollout("db", 1);
        let second = sample::rollout("web", 2);
        let learnt = Instant::now();
        let blobs = ReleaseBlobs {
            component: first.component.clone(),
            trees: Vec::new(),
            deltas: Vec::new(),
            earlier_deltas: Vec::new(),
            learnt,
        };
        let releases = Releases(BTreeMap::from([(first.rollout, blobs)]));
        let newest = |rollout, ending| {
            let mut known = RolloutStatus { ending, ..first.clone() };
            let component = second.component.clone();
            known.gates.bundle.push(PartStatus { component, order: second.order, rollout, awaited: false });
            releases.retention_plan(&sample::status(vec![known]), true).newest
        };
        assert_eq!(newest(None, None), None);
        assert_eq!(newest(Some(second.rollout), None), Some(learnt));
        assert_eq!(newest(None, Some(Ending::Stopped)), Some(learnt));
    }
}
