//! What watchers have told this machine as a collector.

use std::collections::BTreeMap;
use std::time::Duration;

use groundswell_api::reports::Findings;
use groundswell_protocol::identity::NodeId;
use tokio::time::Instant;

/// A watcher repeats its findings this often, unless all is well.
pub(super) const REPEAT_EVERY: Duration = Duration::from_secs(25);
/// Findings that are not repeated end, since their watcher may have died or restarted.
const VALID_FOR: Duration = Duration::from_secs(75);
/// A collector that has listened for this long has heard every watcher that has something to tell.
const SETTLES_IN: Duration = Duration::from_secs(40);
/// How many members one watcher can find silent.
pub(super) const WATCHED_MAX: usize = 128;

#[derive(Default)]
pub(super) struct Ledger {
    /// Each watcher's latest findings, and when they came.
    told: BTreeMap<NodeId, (Findings, Instant)>,
    /// Since when this machine has been a collector that is not cut off.
    listens_since: Option<Instant>,
}

pub(super) fn is_all_well(findings: &Findings) -> bool {
    findings.is_complete && findings.silent.is_empty()
}

pub(super) fn elapsed_ms(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX)
}

/// Adds the members of findings that are `age_ms` old. The longest silence counts.
pub(super) fn merge(sum: &mut Findings, findings: &Findings, age_ms: u64) {
    for (node, silent_ms) in &findings.silent {
        let longest = sum.silent.entry(*node).or_default();
        *longest = silent_ms.saturating_add(age_ms).max(*longest);
    }
}

impl Ledger {
    /// Puts a watcher's findings in the place of its earlier ones.
    pub(super) fn take(&mut self, watcher: NodeId, findings: Findings) {
        if is_all_well(&findings) {
            self.told.remove(&watcher);
        } else if findings.silent.len() <= WATCHED_MAX {
            self.told.insert(watcher, (findings, Instant::now()));
        }
    }

    /// Notes whether watchers can reach this machine as a collector, and forgets what they have not repeated.
    pub(super) fn review(&mut self, is_listening: bool) {
        self.told.retain(|_, (_, told_at)| told_at.elapsed() < VALID_FOR);
        if is_listening {
            self.listens_since.get_or_insert_with(Instant::now);
        } else {
            self.listens_since = None;
        }
    }

    pub(super) fn findings(&self) -> Findings {
        let is_settled = self.listens_since.is_some_and(|since| since.elapsed() >= SETTLES_IN);
        let mut sum = Findings { is_complete: is_settled, ..Findings::default() };
        for (findings, told_at) in self.told.values() {
            merge(&mut sum, findings, elapsed_ms(*told_at));
            sum.is_complete &= findings.is_complete;
        }
        sum
    }
}
