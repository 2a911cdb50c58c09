//! Chooses the old versions that stay on disk, by the component's rule.

use std::collections::BTreeSet;
use std::time::Duration;

use groundswell_api::versions::Reason;
use groundswell_protocol::digest::Digest;

use crate::record::ComponentRecord;

/// Returns the newest confirmed versions within the rule's count, age and bytes, newest first. Those that are
/// `installed` do not count.
#[must_use]
pub fn retained(record: &ComponentRecord, installed: &[Digest], now_unix_ms: u64) -> Vec<Digest> {
    let judged = judge(record, installed, now_unix_ms).into_iter();
    judged.filter(|(_, reason)| reason.stays()).map(|(tree, _)| tree).collect()
}

/// Applies the rule to each confirmed version that is not installed, newest first.
#[must_use]
pub fn judge(record: &ComponentRecord, installed: &[Digest], now_unix_ms: u64) -> Vec<(Digest, Reason)> {
    let rule = record.keep;
    let mut seen: BTreeSet<Digest> = installed.iter().copied().collect();
    let mut count = 0;
    let mut bytes = 0_u64;
    let mut judged = Vec::new();
    for version in record.versions.iter().rev().filter(|version| version.confirmed) {
        let is_new = seen.insert(version.tree);
        if !is_new {
            continue;
        }

        let age = Duration::from_millis(now_unix_ms.saturating_sub(version.ran_unix_ms));
        let total = bytes.saturating_add(version.bytes);
        let reason = if count >= rule.versions {
            Reason::TooMany
        } else if rule.age.is_some_and(|limit| age > limit) {
            Reason::TooOld
        } else if rule.bytes.is_some_and(|limit| total > limit) {
            Reason::TooLarge
        } else {
            count += 1;
            bytes = total;
            Reason::WithinRule
        };
        judged.push((version.tree, reason));
    }
    judged
}

#[cfg(test)]
mod tests {
    use groundswell_release::definition::Keep;
    use proptest::prelude::*;
    use proptest::{collection, option};

    use super::*;
    use crate::record::VersionRecord;

    const NOW: u64 = 80;

    fn version((id, bytes, ran_unix_ms, confirmed): (u8, u64, u64, bool)) -> VersionRecord {
        let tree = Digest([id; 32]);
        let version = id.to_string();
        VersionRecord {
            tree,
            version,
            bytes,
            definition: None,
            confirmed,
            ran_unix_ms,
            snapshot: None,
            labels: None,
            baseline: None,
            validated: None,
            displaced: None,
            trials: 0,
            is_limited: false,
            is_open_ended: false,
            may_close_state_directory: false,
        }
    }

    proptest! {
        #[test]
        fn retained_versions_fit_the_rule_and_none_goes_without_cause(
            all in collection::vec((0..50_u64, 0..100_u64, any::<bool>()), 0..12),
            installed in collection::vec((0..12_u8).prop_map(|id| Digest([id; 32])), 0..3),
            (count, age, bytes) in (0..6_u16, option::of(0..100_u64), option::of(0..150_u64)),
        ) {
            let versions = (0..).zip(all).map(|(id, (bytes, ran, done))| version((id, bytes, ran, done)));
            let keep = Keep { versions: count, age: age.map(Duration::from_millis), bytes };
            let record = ComponentRecord { versions: versions.collect(), keep, ..ComponentRecord::default() };
            let fits = |set: &[&VersionRecord]| {
                set.len() <= count.into()
                    && set.iter().map(|one| one.bytes).sum::<u64>() <= bytes.unwrap_or(u64::MAX)
                    && set.iter().all(|one| one.confirmed && !installed.contains(&one.tree))
                    && set.iter().all(|one| one.ran_unix_ms + age.unwrap_or(NOW) >= NOW)
            };
            let kept = retained(&record, &installed, NOW);
            for (index, one) in record.versions.iter().enumerate() {
                let newer = record.versions[index + 1..].iter().filter(|newer| kept.contains(&newer.tree));
                prop_assert_eq!(kept.contains(&one.tree), fits(&newer.chain([one]).collect::<Vec<_>>()));
            }
        }
    }

    #[test]
    fn a_tree_that_ran_twice_counts_once() {
        let versions = [1, 2, 3, 3].map(|id| version((id, u64::MAX, NOW, true))).to_vec();
        let keep = Keep { versions: 2, ..Keep::default() };
        let record = ComponentRecord { versions, keep, ..ComponentRecord::default() };
        assert_eq!(retained(&record, &[], NOW), [Digest([3; 32]), Digest([2; 32])]);
    }
}
