//! Decides which trials may run on one machine at the same time, and which goes first.

use super::Node;
use crate::facts::RolloutId;
use crate::node::event::Stage;
use crate::node::rollout::Rollout;
use crate::node::status::{TrialWait, WaitReason};
use crate::time::Time;
use crate::trust::lane::Lane;
use crate::trust::manifest::{ComponentKind, Manifest};
use crate::trust::names::ComponentName;

impl Node {
    pub(super) fn blocking_trials(&self, rollout: &Rollout) -> Option<TrialWait> {
        let manifest = &rollout.manifest;
        let others = self.rollouts.iter().filter(|other| {
            // An old version that cannot start, say because its port is taken, blocks only its own component.
            let cannot_end = other.install.cannot_revert() && other.manifest.component != manifest.component;
            other.id != rollout.id && other.install.is_in_progress() && !cannot_end
        });
        let mut rollouts: Vec<RolloutId> = Vec::new();
        for other in others {
            if let Some(reason) = self.conflict(manifest, &other.manifest) {
                return Some(TrialWait { reason, rollouts: vec![other.id] });
            }
            rollouts.push(other.id);
        }
        (rollouts.len() >= usize::from(self.trials_at_once) && manifest.plan.lane != Lane::Critical)
            .then_some(TrialWait { reason: WaitReason::Limit, rollouts })
    }

    /// The blocking trials, but only while this release is staged and its rank is open.
    pub(in crate::node) fn trial_wait(&self, rollout: &Rollout) -> Option<TrialWait> {
        let is_open = rollout.is_done() || rollout.my_rank.is_some_and(|rank| rank < rollout.derived.open);
        let waits = is_open && rollout.install.stage == Stage::Staged && !rollout.is_stopped();
        waits.then(|| self.blocking_trials(rollout)).flatten()
    }

    /// Releases of higher lanes that would begin here if no other trial were in the way. One that gets no answer from its
    /// jurors, or that `rollout` replaces, keeps nothing waiting.
    fn ready_above<'a>(&'a self, rollout: &'a Rollout, now: Time) -> impl Iterator<Item = &'a Rollout> {
        self.rollouts.iter().filter(move |other| {
            other.manifest.plan.lane > rollout.manifest.plan.lane
                && matches!(other.install.stage, Stage::Staged | Stage::Freshening)
                && other.install.lease_refused.is_none()
                && !other.install.lacks_news
                && (other.manifest.component != rollout.manifest.component
                    || other.manifest.order > rollout.manifest.order)
                && self.is_ready(other, now)
                && self.awaited_settings(other, now).is_none()
        })
    }

    pub(in crate::node) fn higher_lane(&self, rollout: &Rollout, now: Time) -> Option<RolloutId> {
        self.ready_above(rollout, now).map(|other| other.id).next()
    }

    /// Whether this trial keeps a critical release waiting, and is cheap to undo.
    pub(super) fn must_make_way(&self, rollout: &Rollout, now: Time) -> bool {
        let manifest = &rollout.manifest;
        manifest.kind != ComponentKind::Kernel
            && !manifest.rolls_back
            && !self.is_agent(&manifest.component)
            && self.ready_above(rollout, now).any(|other| {
                other.manifest.plan.lane == Lane::Critical
                    && self.conflict(manifest, &other.manifest).is_some()
            })
    }

    /// Two trials conflict if one's failure could be blamed on the other.
    fn conflict(&self, one: &Manifest, other: &Manifest) -> Option<WaitReason> {
        if one.component == other.component {
            Some(WaitReason::SameComponent)
        } else if one.kind == ComponentKind::Kernel || other.kind == ComponentKind::Kernel {
            Some(WaitReason::Kernel)
        } else if self.is_agent(&one.component) || self.is_agent(&other.component) {
            Some(WaitReason::Agent)
        } else {
            let is_bundled = one.bundle.is_some() && one.bundle == other.bundle;
            (is_bundled || self.depends_on(one, other) || self.depends_on(other, one))
                .then_some(WaitReason::Dependency)
        }
    }

    /// Transitive, through the known releases of other components.
    pub(super) fn depends_on(&self, one: &Manifest, other: &Manifest) -> bool {
        let mut required: Vec<_> = needed(one).collect();
        let mut index = 0;
        while let Some(&component) = required.get(index) {
            let releases = self.rollouts.of_component(component);
            for next in releases.flat_map(|rollout| needed(&rollout.manifest)) {
                if !required.contains(&next) {
                    required.push(next);
                }
            }
            index += 1;
        }
        // A release that is older than its application's first variables does not name them.
        let mut readers = required.iter().copied().chain([&one.component]);
        required.contains(&&other.component)
            || readers.any(|reader| other.component.holds_variables_of(reader))
    }
}

fn needed(manifest: &Manifest) -> impl Iterator<Item = &ComponentName> {
    manifest.requires.iter().map(|required| &required.component).chain(&manifest.uses)
}
