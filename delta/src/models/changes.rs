//! A fixed-size cache from a field's old value to its new one.

/// Direct-mapped: a collision evicts the earlier entry. Its content depends only on the sequence of inserts.
pub(super) struct ChangeCache {
    entries: Vec<Option<Change>>,
}

#[derive(Clone, Copy)]
struct Change {
    kind: u64,
    was: u64,
    is: u64,
}

/// The table takes 1 MiB.
const ENTRIES_LOG: u32 = 15;

impl ChangeCache {
    pub(super) fn new() -> Self {
        Self { entries: vec![None; 1 << ENTRIES_LOG] }
    }

    /// The last new value recorded for this kind and old value.
    pub(super) fn get(&self, kind: u64, was: u64) -> Option<u64> {
        let change = self.entries.get(slot_index(kind, was))?.as_ref()?;
        (change.kind == kind && change.was == was).then_some(change.is)
    }

    pub(super) fn set(&mut self, kind: u64, was: u64, is: u64) {
        if let Some(entry) = self.entries.get_mut(slot_index(kind, was)) {
            *entry = Some(Change { kind, was, is });
        }
    }
}

/// Fibonacci hashing (Knuth, The Art of Computer Programming, 6.4).
fn slot_index(kind: u64, was: u64) -> usize {
    const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;
    let mixed = (was ^ kind.rotate_left(32)).wrapping_mul(GOLDEN);
    usize::try_from((mixed ^ mixed >> 29).wrapping_mul(GOLDEN) >> (u64::BITS - ENTRIES_LOG))
        .unwrap_or_default()
}
