//! Chooses the old versions that stay on disk, by the component's rule.

use std::collections::BTreeSet;
use std::time::Duration;

use groundswell_protocol::digest::Digest;
use serde::{Deserialize, Serialize};

use super::record::ComponentRecord;

/// Why a version stays on disk, or goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    Active,
    /// The version to go back to.
    Fallback,
    /// A rollout needs it, or builds from its files.
    Rollout,
    WithinRule,
    TooMany,
    TooOld,
    TooLarge,
    /// It never ran here, or its rollout did not complete.
    Unconfirmed,
}

impl Reason {
    #[must_use]
    pub fn stays(self) -> bool {
        matches!(self, Self::Active | Self::Fallback | Self::Rollout | Self::WithinRule)
    }
}

/// The newest confirmed versions within the rule's count, age and bytes, newest first. `installed` do not count.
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
    let (mut count, mut bytes) = (0, 0_u64);
    let mut judged = Vec::new();
    for version in record.versions.iter().rev().filter(|old| old.confirmed && seen.insert(old.tree)) {
        let age = Duration::from_millis(now_unix_ms.saturating_sub(version.ran_unix_ms));
        let total = bytes.saturating_add(version.bytes);
        let reason = if count >= rule.versions {
            Reason::TooMany
        } else if rule.age.is_some_and(|most| age > most) {
            Reason::TooOld
        } else if rule.bytes.is_some_and(|most| total > most) {
            Reason::TooLarge
        } else {
            (count, bytes) = (count + 1, total);
            Reason::WithinRule
        };
        judged.push((version.tree, reason));
    }
    judged
}
