//! The replicas of a release are counted over its whole audience, so environments that share one release share them.

use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::definition::Definition;

use crate::fleet::Fleet;
use crate::release::Release;

/// What a release with replicas does to the environments of its audience.
#[derive(Debug, PartialEq, Eq)]
pub enum Sharing {
    /// They would give up replicas of their own, and one's clients would reach another's data.
    Merges,
    /// They share the replicas from now on.
    Begins,
}

impl Fleet {
    /// Returns `None` if the release shares nothing that is not shared already.
    pub fn sharing_of_replicas(&self, manifest: &Manifest) -> Option<Sharing> {
        let environments = self.environments(&manifest.select);
        if environments.len() < 2 || !Definition::of(manifest)?.has_replicas() {
            return None;
        }

        let mut before = self.done(&manifest.component, &manifest.select);
        before.retain(|release| !release.is_removal());
        for release in &before {
            if before.iter().any(|other| self.are_twins(release, other)) {
                return Some(Sharing::Merges);
            }
        }
        let is_shared = |release: &&Release| {
            release.definition.has_replicas()
                && self.environments(release.audience()).is_superset(&environments)
        };
        if before.iter().any(is_shared) {
            return None;
        }
        Some(Sharing::Begins)
    }

    /// A version that was tried in one ring of a shared service is no twin, unless it has data.
    fn are_twins(&self, one: &Release, other: &Release) -> bool {
        let [first, second] = [one, other].map(|release| self.environments(release.audience()));
        first.is_disjoint(&second) || (first != second && one.definition.state.is_some())
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::trust::manifest::Select;

    use super::*;
    use crate::environment;
    use crate::testing::{fleet, release};

    fn sharing(before: &[&Select], definition: &str) -> Option<Sharing> {
        let mut fleet = fleet(&["production", "staging"]);
        for (sequence, audience) in (1..).zip(before) {
            fleet.insert(release("db", sequence, audience, definition));
        }
        fleet.sharing_of_replicas(&release("db", 9, &Select::default(), definition).manifest)
    }

    #[test]
    fn environments_never_lose_their_own_replicas_silently() {
        let [production, staging] = &["production", "staging"].map(environment);
        let all = &Select::default();
        for worker in ["run = ['a']\nreplicas = 1", "run = ['a']\nexclusive = true"] {
            assert_eq!(sharing(&[production, staging], worker), Some(Sharing::Merges));
            assert_eq!(sharing(&[production], worker), Some(Sharing::Begins));
            assert_eq!(sharing(&[], worker), Some(Sharing::Begins));
            assert_eq!(sharing(&[all, staging], worker), None);
        }
        assert_eq!(sharing(&[all, staging], "run = ['a']\nreplicas = 1\n[state]"), Some(Sharing::Merges));
        assert_eq!(sharing(&[production, staging], "run = ['a']"), None);
    }
}
