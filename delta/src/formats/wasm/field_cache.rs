//! Caches field positions while widening, at about a byte each, to avoid parsing the wide form again.
//!
//! A block's entries are consecutive. Each is:
//!
//! | bytes | meaning |
//! |---|---|
//! | 1 | bits 5-7: index into `COMMON`, or 7 for a rare entry; bits 0-4: gap since the previous field or the block's start, capped at 31 |
//! | number | if 31: the gap minus 31 |
//! | 1 | if 7: 0 a two-byte local, 1 a constant after a `global.get` in the previous block, 2 no field but a body ID follows |
//!
//! Data words are not cached, because only the patch says which of them are fields. A block that has any, or that does
//! not fit in the cache, is parsed again.

use super::index::Reference;
use super::transcoder::FieldKind;

/// Kinds with a short code. A local is one byte wide, the others four.
const COMMON: [FieldKind; 7] = [
    FieldKind::Local,
    FieldKind::Constant,
    FieldKind::Offset,
    FieldKind::Function,
    FieldKind::Global,
    FieldKind::Type,
    FieldKind::Relative,
];
const RARE: u8 = 7;
const LONG_GAP: u32 = 31;
const LONG_LOCAL: u8 = 0;
const CARRIED: u8 = 1;
const BODY: u8 = 2;

#[derive(Debug, Default)]
pub(super) struct FieldCache {
    bytes: Vec<u8>,
    /// Offset of the current block's entries.
    start: usize,
    /// End of the block's last field, or the block's start if it has none.
    end: u64,
    /// The body of the block's last local.
    body: Option<u32>,
    /// Applies to the current block.
    uncacheable: bool,
    /// In bytes.
    capacity: usize,
}

/// A field, exactly as parsing the wide form would report it.
#[derive(Clone, Copy)]
pub(super) struct CachedField {
    pub(super) at: u64,
    pub(super) bytes: u8,
    pub(super) kind: FieldKind,
    pub(super) body: u32,
    /// The kind is [`FieldKind::Relative`] because of an instruction in the previous block.
    pub(super) carried: bool,
}

/// A state to roll back to.
#[derive(Clone, Copy, Debug)]
pub(super) struct Savepoint {
    bytes: usize,
    end: u64,
    body: Option<u32>,
    uncacheable: bool,
}

impl FieldCache {
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, ..Self::default() }
    }

    #[inline]
    pub(super) fn record(&mut self, field: CachedField) {
        let CachedField { at, bytes, kind, body, carried } = field;
        if kind == FieldKind::Local && self.body != Some(body) {
            self.body = Some(body);
            self.bytes.extend_from_slice(&[RARE << 5, BODY]);
            self.put(body);
        }
        let rare = match (kind, bytes) {
            (FieldKind::Local, 2) => Some(LONG_LOCAL),
            (FieldKind::Relative, _) if carried => Some(CARRIED),
            _ => None,
        };
        let number = match kind {
            _ if rare.is_some() => RARE,
            FieldKind::Local => 0,
            FieldKind::Constant => 1,
            FieldKind::Offset => 2,
            FieldKind::Function => 3,
            FieldKind::Global => 4,
            FieldKind::Type => 5,
            FieldKind::Relative => 6,
            FieldKind::Word | FieldKind::Plain => return self.mark_uncacheable(),
        };
        let distance = u32::try_from(at.saturating_sub(self.end)).unwrap_or(u32::MAX);
        self.bytes.push(number << 5 | distance.min(LONG_GAP).to_le_bytes()[0]);
        if distance >= LONG_GAP {
            self.put(distance - LONG_GAP);
        }
        if let Some(rare) = rare {
            self.bytes.push(rare);
        }
        self.end = at + u64::from(bytes);
    }

    /// Excludes the current block from the cache.
    pub(super) fn mark_uncacheable(&mut self) {
        self.uncacheable = true;
    }

    fn put(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.bytes.push(value.to_le_bytes()[0] | 0x80);
            value >>= 7;
        }
        self.bytes.push(value.to_le_bytes()[0]);
    }

    /// Returns whether the block was cached.
    pub(super) fn end_block(&mut self) -> bool {
        let is_cached = !self.uncacheable && self.bytes.len() <= self.capacity;
        if !is_cached {
            self.bytes.truncate(self.start);
        }
        is_cached
    }

    /// Returns the offset of the new block's entries.
    pub(super) fn begin_block(&mut self, at: u64) -> usize {
        // Grow by a quarter instead of doubling: spare capacity counts as memory use too.
        const MORE_BYTES: usize = 64 << 10;
        if self.bytes.capacity() - self.bytes.len() < MORE_BYTES {
            self.bytes.reserve_exact(MORE_BYTES.max(self.bytes.len() / 4));
        }
        self.start = self.bytes.len();
        self.end = at;
        self.body = None;
        self.uncacheable = false;
        self.start
    }

    pub(super) fn reopen_block(&mut self, start: usize, is_cached: bool) {
        self.start = start;
        self.uncacheable |= !is_cached;
    }

    pub(super) fn savepoint(&self) -> Savepoint {
        Savepoint { bytes: self.bytes.len(), end: self.end, body: self.body, uncacheable: self.uncacheable }
    }

    pub(super) fn roll_back(&mut self, savepoint: Savepoint) {
        self.bytes.truncate(savepoint.bytes);
        self.end = savepoint.end;
        self.body = savepoint.body;
        self.uncacheable = savepoint.uncacheable;
    }

    /// A block's entries, given its offset and the next block's.
    pub(super) fn block_entries(&self, start: usize, next: Option<usize>) -> &[u8] {
        self.bytes.get(start..next.unwrap_or(self.bytes.len())).unwrap_or_default()
    }
}

/// Decodes the entries of the block starting at `at`. `is_sequential` is true if the previous block was read last.
pub(super) fn read(mut entries: &[u8], mut at: u64, is_sequential: bool, found: &mut Vec<Reference>) {
    let mut body = 0;
    while let Some((first, rest)) = entries.split_first() {
        entries = rest;
        let mut distance = u32::from(*first) & LONG_GAP;
        if distance == LONG_GAP {
            distance = number(&mut entries).wrapping_add(LONG_GAP);
        }
        let (kind, bytes) = match COMMON.get(usize::from(*first >> 5)) {
            Some(FieldKind::Local) => (FieldKind::Local, 1),
            Some(kind) => (*kind, 4),
            None => {
                let Some((rare, rest)) = entries.split_first() else { break };
                entries = rest;
                match *rare {
                    LONG_LOCAL => (FieldKind::Local, 2),
                    CARRIED if is_sequential => (FieldKind::Relative, 4),
                    CARRIED => (FieldKind::Constant, 4),
                    _ => {
                        body = number(&mut entries);
                        continue;
                    }
                }
            }
        };
        at += u64::from(distance);
        found.push(Reference { at, bytes, kind, body });
        at += u64::from(bytes);
    }
}

#[inline]
fn number(bytes: &mut &[u8]) -> u32 {
    let mut value = 0;
    for shift in [0, 7, 14, 21, 28] {
        let Some((first, rest)) = bytes.split_first() else { break };
        *bytes = rest;
        value |= u32::from(first & 0x7f) << shift;
        if *first < 0x80 {
            break;
        }
    }
    value
}
