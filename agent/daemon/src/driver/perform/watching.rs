//! Watching for programs that write into the folder of their version: what they store there does not follow them to the next
//! one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;

use super::super::Agent;
use crate::control::api::{WRITTEN_SHOWN, WrittenView};
use crate::slots::{Changes, Slots};

/// Pause between two looks.
const EVERY: Duration = Duration::from_secs(10);
/// A look may take one part in so many of the time.
const SHARE: u32 = 200;

/// When folders are looked at next, and what was said of them. Clones share it.
#[derive(Clone, Debug, Default)]
pub(in crate::driver) struct Watch(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// `None` before the first look.
    next: Option<Instant>,
    is_looking: bool,
    /// How many changes were told of each version.
    told: BTreeMap<(ComponentName, Digest), usize>,
    /// What was found by the last look.
    found: Vec<WrittenView>,
}

impl Agent {
    /// Looks at the folders of all versions where blocking is allowed, if it is time.
    pub(super) fn watch_if_due(&self) {
        let watch = self.bytes.watch.clone();
        if watch.begin() {
            let slots = Arc::clone(&self.slots);
            tokio::task::spawn_blocking(move || watch.look(&slots));
        }
    }
}

impl Watch {
    /// What programs wrote into the folders of the versions that run, as of the last look.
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
            // A program that writes a file a day is not named every day.
            if count >= *told * 2 {
                *told = count.max(1);
                tracing::warn!(
                    %component,
                    version = tree.short(),
                    "A program writes into the folder of its version, and the next version begins without that: {}.",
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
