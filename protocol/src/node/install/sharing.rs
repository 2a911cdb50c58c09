//! Decides which trials may run on one machine at the same time.

use super::Node;
use crate::facts::RolloutId;
use crate::node::event::Stage;
use crate::node::rollout::Rollout;
use crate::node::status::{TrialWait, WaitReason};
use crate::trust::manifest::{ComponentKind, Manifest};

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
        (rollouts.len() >= usize::from(self.trials_at_once))
            .then_some(TrialWait { reason: WaitReason::Limit, rollouts })
    }

    /// The blocking trials, but only while this release is staged and its rank is open.
    pub(in crate::node) fn trial_wait(&self, rollout: &Rollout) -> Option<TrialWait> {
        let is_open = rollout.is_done() || rollout.my_rank.is_some_and(|rank| rank < rollout.derived.open);
        let waits = is_open && rollout.install.stage == Stage::Staged && !rollout.is_stopped();
        waits.then(|| self.blocking_trials(rollout)).flatten()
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
            (self.depends_on(one, other) || self.depends_on(other, one)).then_some(WaitReason::Dependency)
        }
    }

    /// Transitive, through the known releases of other components.
    fn depends_on(&self, one: &Manifest, other: &Manifest) -> bool {
        let mut required: Vec<_> = one.requires.iter().map(|required| &required.component).collect();
        let mut index = 0;
        while let Some(&component) = required.get(index) {
            let releases = self.rollouts.of_component(component);
            for next in releases.flat_map(|rollout| &rollout.manifest.requires) {
                if !required.contains(&&next.component) {
                    required.push(&next.component);
                }
            }
            index += 1;
        }
        required.contains(&&other.component)
    }
}
