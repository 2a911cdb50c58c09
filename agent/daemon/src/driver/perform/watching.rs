//! Periodically scans the slots and warns about programs that write into theirs: the next version will not have that
//! data.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;

use super::super::Agent;
use crate::control::api::{WRITTEN_SHOWN, WrittenView};
use crate::slots::{Changes, Slots};

const EVERY: Duration = Duration::from_secs(10);
/// The pause after a scan is at least this multiple of its duration.
const SHARE: u32 = 200;

/// The scan schedule and latest results. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(in crate::driver) struct Watch(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// `None` before the first scan.
    next: Option<Instant>,
    is_looking: bool,
    /// Number of changes in each version at its last warning.
    told: BTreeMap<(ComponentName, Digest), usize>,
    /// Results of the last scan.
    found: Vec<WrittenView>,
}

impl Agent {
    /// Scans on a blocking thread.
    pub(super) fn watch_if_due(&self) {
        let watch = self.bytes.watch.clone();
        if watch.begin() {
            let slots = Arc::clone(&self.slots);
            tokio::task::spawn_blocking(move || watch.look(&slots));
        }
    }
}

impl Watch {
    /// Changes in the active slots, as of the last scan.
    pub(in crate::driver) fn views(&self) -> Vec<WrittenView> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).found.clone()
    }

    fn begin(&self) -> bool {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = !state.is_looking && state.next.is_none_or(|next| next <= Instant::now());
        state.is_looking |= is_due;
        is_due
    }

    fn look(&self, slots: &Slots) {
        let began = Instant::now();
        slots.review();
        let found = slots.changes();
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.is_looking = false;
        state.next = Some(Instant::now() + EVERY.max(began.elapsed() * SHARE));
        state.found =
            found.iter().map(|(component, tree, changes)| view(component, *tree, changes)).collect();
        state
            .told
            .retain(|(component, tree), _| found.iter().any(|(name, of, _)| (name, of) == (component, tree)));
        for (component, tree, changes) in found {
            let count = changes.altered.len() + changes.added.len();
            let told = state.told.entry((component.clone(), tree)).or_default();
            // Warn again only when the count has doubled.
            if count >= *told * 2 {
                *told = count.max(1);
                tracing::warn!(
                    %component,
                    version = tree.short(),
                    "A program writes into the folder of its version, and the next version will not have these changes: {}.",
                    changes.words()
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
    fn one_look_follows_the_other_after_a_pause() {
        let place = tempfile::tempdir().expect("a place");
        let slots = Slots::open(&place.path().join("components")).expect("slots");
        let watch = Watch::default();
        assert!(watch.begin() && !watch.begin(), "one at a time");
        watch.look(&slots);
        assert!(!watch.begin(), "not yet");
    }
}
