//! Periodically scans the slots and warns about programs that write into theirs: the next version will not have that
//! data.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_api::messages::{WRITTEN_SHOWN, WrittenView};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_storage::slots::{Changes, Slots};
use parking_lot::Mutex;

const SCAN_PAUSE_MIN: Duration = Duration::from_secs(10);
/// The pause after a scan is at least this multiple of its duration.
const PAUSE_FACTOR: u32 = 200;
/// No program runs in the other slots, and each is scanned before it is restored or removed.
const SCANS_PER_FULL_SCAN: u64 = 30;

/// The scan schedule. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(super) struct SlotWatcher(Arc<Mutex<WatchState>>);

#[derive(Debug, Default)]
struct WatchState {
    /// When the next scan is due, or `None` before the first.
    next: Option<Instant>,
    is_scanning: bool,
    scans: u64,
    /// Number of changes in each version at its last warning.
    reported: BTreeMap<(ComponentName, Digest), usize>,
}

impl SlotWatcher {
    /// Returns the changes that scans have found in the active slots, except what has been repaired or replaced since.
    pub(super) fn views(&self, slots: &Slots) -> Vec<WrittenView> {
        // The usual answer needs no look at the disk.
        if self.0.lock().reported.is_empty() {
            return Vec::new();
        }
        slots.changes().iter().map(|(component, tree, changes)| view(component, *tree, changes)).collect()
    }

    /// Returns whether a scan is due. If so, the caller must [`scan`](Self::scan).
    pub(super) fn try_begin_scan(&self) -> bool {
        let mut state = self.0.lock();
        let is_due = !state.is_scanning && state.next.is_none_or(|next| next <= Instant::now());
        state.is_scanning |= is_due;
        is_due
    }

    pub(super) fn scan(&self, slots: &Slots) {
        let began = Instant::now();
        if self.0.lock().scans.is_multiple_of(SCANS_PER_FULL_SCAN) {
            slots.scan_for_changes();
        } else {
            slots.scan_active_for_changes();
        }
        let found = slots.changes();
        let mut state = self.0.lock();
        state.is_scanning = false;
        state.scans += 1;
        state.next = Some(Instant::now() + SCAN_PAUSE_MIN.max(began.elapsed() * PAUSE_FACTOR));

        state.reported.retain(|(component, tree), _| {
            found.iter().any(|(name, changed, _)| (name, changed) == (component, tree))
        });
        for (component, tree, changes) in found {
            let count = changes.altered.len() + changes.added.len();
            let reported = state.reported.entry((component.clone(), tree)).or_default();
            // Warn again only when the count has doubled.
            if count >= *reported * 2 {
                *reported = count.max(1);
                tracing::warn!(
                    %component,
                    version = tree.short(),
                    "A program writes into the directory of its version, and the next version will not have these \
                     changes: {}.",
                    changes.describe()
                );
            }
        }
    }
}

fn view(component: &ComponentName, tree: Digest, changes: &Changes) -> WrittenView {
    let added = changes.added.iter().map(|path| path.display().to_string());
    let paths = changes.altered.iter().map(ToString::to_string).chain(added);
    WrittenView {
        component: component.clone(),
        tree,
        paths: paths.take(WRITTEN_SHOWN).collect(),
        count: (changes.altered.len() + changes.added.len()) as u64,
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn scans_never_overlap_and_pause_in_between() {
        let dir = tempfile::tempdir().expect("a place");
        let slots = Slots::open(&dir.path().join("components")).expect("slots");
        let watch = SlotWatcher::default();
        assert!(watch.try_begin_scan() && !watch.try_begin_scan(), "one at a time");
        watch.scan(&slots);
        assert!(!watch.try_begin_scan(), "not yet");
    }
}
