//! What machines report of a component that goes back: which releases they run, and whose files they keep.

use std::collections::BTreeSet;

use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::manifest::Select;
use groundswell_release::audiences;
use groundswell_release::rollback::PastRelease;

use super::step::Step;
use crate::catalog::{Agent, definition_of, is_removal, rollouts_of};

impl Step<'_> {
    /// Returns the unfinished rollouts for some of these machines, the newest first.
    pub(super) fn under_way(&self, audience: &Select) -> impl Iterator<Item = &RolloutStatus> {
        rollouts_of(self.node, &self.name)
            .rev()
            .filter(|rollout| rollout.ending.is_none() && rollout.select.overlaps(audience))
    }

    /// Returns what the members of the audience may be running.
    pub(super) fn running(&self, audience: &Select) -> Vec<&PastRelease> {
        let mut ids = BTreeSet::new();
        for member in self.node.members.iter().filter(|member| audience.selects(&member.enrolment)) {
            ids.extend(member.installed.iter().map(|slot| slot.rollout));
        }
        ids.extend(self.under_way(audience).map(|rollout| rollout.rollout));
        ids.extend(audiences::done(self.node, &self.name, audience).iter().map(|rollout| rollout.rollout));
        self.history.past.releases.iter().filter(|release| ids.contains(&release.rollout)).collect()
    }

    /// Whether some machine is likely to have the target's files. It may ask machines.
    pub(super) fn seems_available(&self) -> bool {
        let target = &self.target;
        if target.has_files {
            return true;
        }
        let audience = &target.manifest.select;
        // After a removal, an operator may have freed the last version.
        if self.running(audience).iter().any(|release| is_removal(&release.manifest)) {
            return self.is_kept_elsewhere(target);
        }
        // Machines report only what they run, but each also keeps the version before.
        let completed = self
            .history
            .past
            .releases
            .iter()
            .filter(|release| release.completed && release.manifest.select.covers(audience));
        let mut kept = self.running(&Select::default());
        kept.extend(completed.take(2));
        kept.iter().any(|release| release.manifest.tree == target.manifest.tree)
            || self.is_kept_elsewhere(target)
    }

    /// Asks the machines that the target was for, since the agent's own may be in another environment.
    fn is_kept_elsewhere(&self, target: &PastRelease) -> bool {
        let Ok(daemon) = self.fleet.context.daemon() else { return false };
        let holders = Agent { daemon: &daemon, node: self.node }.holders();
        let Some(files) = holders.open(target) else { return false };
        // A machine keeps a version's index as long as its files. Only settings are small enough to make sure.
        if !definition_of(&target.manifest).unwrap_or_default().is_settings() {
            return true;
        }
        let digests: Vec<_> = files.chunk_digests().collect();
        holders.blobs(target, target.manifest.tree).join(&digests).is_some()
    }
}
