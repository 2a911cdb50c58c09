//! Decides which trials may run on one machine at the same time.

use super::Node;
use crate::facts::RolloutId;
use crate::node::event::Stage;
use crate::node::status::{TrialWait, WaitReason};
use crate::node::tracked::Tracked;
use crate::trust::manifest::{Kind, Manifest};

impl Node {
    pub(super) fn trials_in_the_way(&self, tracked: &Tracked) -> Option<TrialWait> {
        let manifest = &tracked.manifest;
        let others = self.rollouts.iter().filter(|other| {
            // An old version that cannot start, say because its port is taken, blocks only its own component.
            let cannot_end = other.install.cannot_go_back() && other.manifest.component != manifest.component;
            other.id != tracked.id && other.install.is_under_way() && !cannot_end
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
    pub(in crate::node) fn trial_wait(&self, tracked: &Tracked) -> Option<TrialWait> {
        let is_open = tracked.is_done() || tracked.my_rank.is_some_and(|rank| rank < tracked.derived.open);
        let waits = is_open && tracked.install.stage == Stage::Staged && !tracked.is_stopped();
        waits.then(|| self.trials_in_the_way(tracked)).flatten()
    }

    /// Two trials conflict if one's failure could be blamed on the other.
    fn conflict(&self, one: &Manifest, other: &Manifest) -> Option<WaitReason> {
        if one.component == other.component {
            Some(WaitReason::SameComponent)
        } else if one.kind == Kind::Kernel || other.kind == Kind::Kernel {
            Some(WaitReason::Kernel)
        } else {
            (self.depends_on(one, other) || self.depends_on(other, one)).then_some(WaitReason::Dependency)
        }
    }

    /// Transitive, through the known releases of other components.
    fn depends_on(&self, one: &Manifest, other: &Manifest) -> bool {
        let mut required: Vec<_> = one.requires.iter().map(|required| &required.component).collect();
        let mut place = 0;
        while let Some(&component) = required.get(place) {
            let releases = self.rollouts.of_component(component);
            for next in releases.flat_map(|tracked| &tracked.manifest.requires) {
                if !required.contains(&&next.component) {
                    required.push(&next.component);
                }
            }
            place += 1;
        }
        required.contains(&&other.component)
    }
}
