//! Decides which of the snapshots from before migrations must stay.

use std::collections::BTreeMap;

use groundswell_api::snapshots::{Migration, Snapshot};

/// Returns the snapshots that have the data from before each component's latest migration. `all` has the oldest first.
///
/// A migration that fails or is interrupted may have done harm already, and the next attempt saves that. So besides the
/// newest, the first of the latest release stays, and the first since the running version has last changed.
pub fn pinned_by_migrations(all: &[Snapshot]) -> Vec<u64> {
    let mut by_component: BTreeMap<_, Vec<(u64, &Migration)>> = BTreeMap::new();
    for snapshot in all {
        if let Some(migration) = &snapshot.before_migration {
            by_component.entry(&migration.component).or_default().push((snapshot.id, migration));
        }
    }

    let mut pinned = Vec::new();
    for attempts in by_component.values() {
        let Some(&(newest, latest)) = attempts.last() else { continue };
        let from_same_version = attempts.iter().rev().take_while(|(_, one)| one.from == latest.from);
        let of_same_release = attempts.iter().rev().take_while(|(_, one)| *one == latest);
        pinned.extend(from_same_version.last().map(|(id, _)| *id));
        pinned.extend(of_same_release.last().map(|(id, _)| *id));
        pinned.push(newest);
    }
    pinned.sort_unstable();
    pinned.dedup();
    pinned
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::digest::Digest;
    use groundswell_protocol::trust::manifest::ReleaseOrder;
    use groundswell_protocol::trust::names::ComponentName;

    use super::*;

    /// Each attempt is a component, the version that runs, and the one that migrates. Ids begin with 1.
    fn pinned(attempts: &[(&str, u8, u8)]) -> Vec<u64> {
        let mut all = Vec::new();
        for (id, &(component, from, to)) in (1..).zip(attempts) {
            let migration = Migration {
                component: ComponentName::new(component).unwrap(),
                version: to.to_string(),
                order: ReleaseOrder { epoch: 0, sequence: to.into() },
                from: Some(Digest([from; 32])),
                to: Digest([to; 32]),
            };
            all.push(Snapshot { id, before_migration: Some(Box::new(migration)), ..Snapshot::default() });
        }
        pinned_by_migrations(&all)
    }

    #[test]
    fn failed_attempts_do_not_push_out_the_data_from_before_them() {
        let attempts = [2, 3, 4, 4, 4].map(|to| ("web", 1, to));
        assert_eq!(pinned(&attempts), [1, 3, 5]);
    }

    #[test]
    fn each_application_keeps_only_that_of_its_latest_update() {
        assert_eq!(pinned(&[("web", 1, 2), ("blog", 1, 2), ("web", 2, 3)]), [2, 3]);
    }
}
