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
use super::tape::Kind;

/// Kinds with a short code. A local is one byte wide, the others four.
const COMMON: [Kind; 7] =
    [Kind::Local, Kind::Constant, Kind::Offset, Kind::Function, Kind::Global, Kind::Type, Kind::Relative];
const RARE: u8 = 7;
const FAR: u32 = 31;
const LONG_LOCAL: u8 = 0;
const CARRIED: u8 = 1;
const BODY: u8 = 2;

#[derive(Debug, Default)]
pub(super) struct Notes {
    bytes: Vec<u8>,
    /// Offset of the current block's entries.
    start: usize,
    /// End of the block's last field, or the block's start if it has none.
    end: u64,
    /// The body of the block's last local.
    body: Option<u32>,
    /// Applies to the current block.
    spoiled: bool,
    /// In bytes.
    room: usize,
}

/// A field, exactly as parsing the wide form would report it.
#[derive(Clone, Copy)]
pub(super) struct Note {
    pub(super) at: u64,
    pub(super) bytes: u8,
    pub(super) kind: Kind,
    pub(super) body: u32,
    /// The kind is [`FieldKind::Relative`] because of an instruction in the previous block.
    pub(super) carried: bool,
}

/// A state to roll back to.
#[derive(Clone, Copy, Debug)]
pub(super) struct Taken {
    bytes: usize,
    end: u64,
    body: Option<u32>,
    spoiled: bool,
}

impl Notes {
    pub(super) fn new(room: usize) -> Self {
        Self { room, ..Self::default() }
    }

    #[inline]
    pub(super) fn take(&mut self, note: Note) {
        let Note { at, bytes, kind, body, carried } = note;
        if kind == Kind::Local && self.body != Some(body) {
            self.body = Some(body);
            self.bytes.extend_from_slice(&[RARE << 5, BODY]);
            self.put(body);
        }
        let rare = match (kind, bytes) {
            (Kind::Local, 2) => Some(LONG_LOCAL),
            (Kind::Relative, _) if carried => Some(CARRIED),
            _ => None,
        };
        let number = match kind {
            _ if rare.is_some() => RARE,
            Kind::Local => 0,
            Kind::Constant => 1,
            Kind::Offset => 2,
            Kind::Function => 3,
            Kind::Global => 4,
            Kind::Type => 5,
            Kind::Relative => 6,
            Kind::Word | Kind::Plain => return self.spoil(),
        };
        let distance = u32::try_from(at.saturating_sub(self.end)).unwrap_or(u32::MAX);
        self.bytes.push(number << 5 | distance.min(FAR).to_le_bytes()[0]);
        if distance >= FAR {
            self.put(distance - FAR);
        }
        if let Some(rare) = rare {
            self.bytes.push(rare);
        }
        self.end = at + u64::from(bytes);
    }

    /// Excludes the current block from the cache.
    pub(super) fn spoil(&mut self) {
        self.spoiled = true;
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
        let is_noted = !self.spoiled && self.bytes.len() <= self.room;
        if !is_noted {
            self.bytes.truncate(self.start);
        }
        is_noted
    }

    /// Returns the offset of the new block's entries.
    pub(super) fn begin_block(&mut self, at: u64) -> usize {
        // Grow by a quarter instead of doubling: spare capacity counts as memory use too.
        const MORE_BYTES: usize = 64 << 10;
        if self.bytes.capacity() - self.bytes.len() < MORE_BYTES {
            self.bytes.reserve_exact(MORE_BYTES.max(self.bytes.len() / 4));
        }
        (self.start, self.end, self.body, self.spoiled) = (self.bytes.len(), at, None, false);
        self.start
    }

    pub(super) fn reopen_block(&mut self, start: usize, is_noted: bool) {
        self.start = start;
        self.spoiled |= !is_noted;
    }

    pub(super) fn taken(&self) -> Taken {
        Taken { bytes: self.bytes.len(), end: self.end, body: self.body, spoiled: self.spoiled }
    }

    pub(super) fn give_up(&mut self, taken: Taken) {
        self.bytes.truncate(taken.bytes);
        (self.end, self.body, self.spoiled) = (taken.end, taken.body, taken.spoiled);
    }

    /// A block's entries, given its offset and the next block's.
    pub(super) fn of_block(&self, start: usize, next: Option<usize>) -> &[u8] {
        self.bytes.get(start..next.unwrap_or(self.bytes.len())).unwrap_or_default()
    }
}

/// Decodes the entries of the block starting at `at`. `is_sequential` is true if the previous block was read last.
pub(super) fn read(mut notes: &[u8], mut at: u64, goes_on: bool, found: &mut Vec<Reference>) {
    let mut body = 0;
    while let Some((first, rest)) = notes.split_first() {
        notes = rest;
        let mut distance = u32::from(*first) & FAR;
        if distance == FAR {
            distance = number(&mut notes).wrapping_add(FAR);
        }
        let (kind, bytes) = match COMMON.get(usize::from(*first >> 5)) {
            Some(Kind::Local) => (Kind::Local, 1),
            Some(kind) => (*kind, 4),
            None => {
                let Some((rare, rest)) = notes.split_first() else { break };
                notes = rest;
                match *rare {
                    LONG_LOCAL => (Kind::Local, 2),
                    CARRIED if goes_on => (Kind::Relative, 4),
                    CARRIED => (Kind::Constant, 4),
                    _ => {
                        body = number(&mut notes);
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
