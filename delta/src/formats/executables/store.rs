//! Compact in-memory lists of references, at about one byte each.
//!
//! A 200 MB file has some 20 million references. Each is encoded as:
//!
//! | bytes | what |
//! |---|---|
//! | 1 | bits 5-7: the kind's index in the list's dialect, or 7 for any other; bits 0-4: the gap after the previous reference, capped at 31 |
//! | varint | if the gap field is 31: the gap minus 31 |
//! | 1 | if the index is 7: the kind, plus 128 if its base differs from the last one of that kind |
//! | varint | if 128 was added: the zigzag difference from that base |
//!
//! The encoder's state resets at each block of the file, so reading can start at any block.

use std::ops::Range;

use super::kind::{Reference, ReferenceKind};
use crate::limits::REFERENCES_BYTES_MAX;

const BLOCK_BYTES: u32 = 512;
/// Upper bound on one block's encoding: each reference covers at least one byte.
const BLOCK_REFERENCES_BYTES: usize = 12 * BLOCK_BYTES as usize;
const ANY_KIND: u8 = 7;
const GAP_ESCAPE: u32 = 31;
const NEW_BASE: u8 = 0x80;

/// Selects the kinds that get a three-bit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    X86,
    Aarch64,
    Data,
    /// Relocatable objects.
    Object,
}

impl Dialect {
    fn kinds(self) -> [ReferenceKind; ANY_KIND as usize] {
        use ReferenceKind::*;
        match self {
            Self::X86 => [Rel32, Slot, LongSlot, Rel8, FrameSlot, LineNumber, Rel32Imm8],
            Self::Aarch64 => [Branch26, Branch19, Branch14, Adr, Adrp, PageOffset, Pointer],
            Self::Data => [Pointer, Based, SelfRelative, Length, LongLength, SymbolIndex, Backward],
            Self::Object => [LongBased, SymbolIndex, Based, LongLength, Name, ForeignType, ForeignName],
        }
    }
}

/// The encoded references in one range of the window, in order.
#[derive(Debug)]
pub(super) struct ReferenceList {
    range: Range<u32>,
    dialect: Dialect,
    /// Offset into `bytes` for each block, starting with the one containing `range.start`.
    blocks: Vec<u32>,
    bytes: Vec<u8>,
    count: u32,
}

impl ReferenceList {
    /// Starts at or before the first reference and ends with the last.
    pub(super) fn range(&self) -> &Range<u32> {
        &self.range
    }

    pub(super) fn count(&self) -> u32 {
        self.count
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes.len() + 4 * self.blocks.len() + size_of::<Self>()
    }

    /// Visits the references entirely within `range`, in order.
    #[inline]
    pub(super) fn visit(&self, range: &Range<u32>, visit: &mut impl FnMut(Reference)) {
        for reference in self.iter_from(range.start) {
            if reference.at >= range.end {
                break;
            }
            if reference.at >= range.start && range.end - reference.at >= u32::from(reference.bytes()) {
                visit(reference);
            }
        }
    }

    /// Iterates from the start of the block containing `at`.
    pub(super) fn iter_from(&self, at: u32) -> Reader<'_> {
        let first = self.range.start / BLOCK_BYTES;
        let block = (at / BLOCK_BYTES).saturating_sub(first);
        let start = self.blocks.get(block as usize).map_or(self.bytes.len(), |start| *start as usize);
        let mut reader = Reader {
            rest: self.bytes.get(start..).unwrap_or_default(),
            next_block: 0,
            blocks: self.blocks.get(block as usize + 1..).unwrap_or_default(),
            bytes: self.bytes.len(),
            block: first + block,
            end: 0,
            bases: [0; ReferenceKind::COUNT],
            has_bases: false,
            kinds: self.dialect.kinds(),
        };
        reader.begin_block();
        reader
    }
}

/// Builds a [`ReferenceList`].
pub(super) struct Writer {
    list: ReferenceList,
    limit: u32,
    end: u32,
    bases: [Option<u32>; ReferenceKind::COUNT],
    /// Whether any of `bases` is set.
    has_bases: bool,
    short_codes: [u8; ReferenceKind::COUNT],
}

impl Writer {
    /// Accepts references from `start` to the end of the window.
    pub(super) fn new(start: u32, window_bytes: u32, dialect: Dialect) -> Self {
        let mut short = [ANY_KIND; ReferenceKind::COUNT];
        for (number, kind) in (0..).zip(dialect.kinds()) {
            short[usize::from(kind.number())] = number;
        }
        let list =
            ReferenceList { range: start..start, dialect, blocks: vec![0], bytes: Vec::new(), count: 0 };
        let end = block_start(start / BLOCK_BYTES);
        Self {
            list,
            limit: window_bytes,
            end,
            bases: [None; ReferenceKind::COUNT],
            has_bases: false,
            short_codes: short,
        }
    }

    /// Adds a reference, unless it begins before the end of the last one or reaches past the window.
    #[inline]
    pub(super) fn push(&mut self, at: u32, kind: ReferenceKind, base: u32) {
        let Some(end) = at.checked_add(u32::from(kind.bytes())) else { return };
        if at < self.list.range.end || end > self.limit {
            return;
        }
        if self.list.bytes.len() >= REFERENCES_BYTES_MAX {
            return;
        }
        self.enter_block(at / BLOCK_BYTES);
        let distance = at.saturating_sub(self.end);
        let number = usize::from(kind.number());
        let new_base = kind.has_base() && self.bases[number] != Some(base);
        let short = if new_base { ANY_KIND } else { self.short_codes[number] };
        let bytes = &mut self.list.bytes;
        bytes.push(short << 5 | distance.min(GAP_ESCAPE).to_le_bytes()[0]);
        if distance >= GAP_ESCAPE {
            put_varint(bytes, distance - GAP_ESCAPE);
        }
        if short == ANY_KIND {
            bytes.push(if new_base { kind.number() | NEW_BASE } else { kind.number() });
        }
        if new_base {
            let difference = base.wrapping_sub(self.bases[number].unwrap_or(0)).cast_signed();
            put_varint(bytes, ((difference << 1) ^ (difference >> 31)).cast_unsigned());
            self.bases[number] = Some(base);
            self.has_bases = true;
        }
        self.list.count += 1;
        self.list.range.end = end;
        self.end = end;
    }

    fn enter_block(&mut self, block: u32) {
        let first = self.list.range.start / BLOCK_BYTES;
        let entered = (block - first) as usize + 1;
        if self.list.blocks.len() < entered {
            let start = u32::try_from(self.list.bytes.len()).unwrap_or(u32::MAX);
            self.list.blocks.resize(entered, start);
            self.end = block_start(block);
            if self.has_bases {
                self.bases = [None; ReferenceKind::COUNT];
                self.has_bases = false;
            }
            // Grow by a quarter instead of doubling: spare capacity counts as memory use too.
            let bytes = &mut self.list.bytes;
            if bytes.capacity() - bytes.len() < BLOCK_REFERENCES_BYTES {
                bytes.reserve_exact(BLOCK_REFERENCES_BYTES.max(bytes.len() / 4));
            }
        }
    }

    /// Where the last reference ends.
    pub(super) fn end(&self) -> u32 {
        self.list.range.end
    }

    /// Releases spare capacity, since a window may have tens of thousands of lists.
    pub(super) fn finish(mut self) -> ReferenceList {
        self.list.bytes.shrink_to_fit();
        self.list.blocks.shrink_to_fit();
        self.list
    }
}

fn block_start(block: u32) -> u32 {
    block.saturating_mul(BLOCK_BYTES)
}

pub(super) struct Reader<'a> {
    rest: &'a [u8],
    /// The length of `rest` at which the next block starts.
    next_block: usize,
    blocks: &'a [u32],
    bytes: usize,
    block: u32,
    end: u32,
    bases: [u32; ReferenceKind::COUNT],
    /// Whether any of `bases` is non-zero.
    has_bases: bool,
    kinds: [ReferenceKind; ANY_KIND as usize],
}

impl Reader<'_> {
    fn begin_block(&mut self) {
        if self.has_bases {
            self.bases = [0; ReferenceKind::COUNT];
            self.has_bases = false;
        }
        self.end = block_start(self.block);
        self.next_block = self.blocks.first().map_or(0, |start| self.bytes - *start as usize);
    }

    fn byte(&mut self) -> Option<u8> {
        let (first, rest) = self.rest.split_first()?;
        self.rest = rest;
        Some(*first)
    }

    fn varint(&mut self) -> Option<u32> {
        let mut value = 0;
        for shift in [0, 7, 14, 21, 28] {
            let byte = self.byte()?;
            value |= u32::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                break;
            }
        }
        Some(value)
    }
}

impl Iterator for Reader<'_> {
    type Item = Reference;

    #[inline]
    fn next(&mut self) -> Option<Reference> {
        while self.rest.len() == self.next_block && !self.blocks.is_empty() {
            self.blocks = self.blocks.get(1..).unwrap_or_default();
            self.block += 1;
            self.begin_block();
        }
        let first = self.byte()?;
        let mut distance = u32::from(first) & GAP_ESCAPE;
        if distance == GAP_ESCAPE {
            distance = self.varint()?.wrapping_add(GAP_ESCAPE);
        }
        let kind = match self.kinds.get(usize::from(first >> 5)) {
            Some(kind) => *kind,
            None => {
                let number = self.byte()?;
                let kind = ReferenceKind::from_number(number & !NEW_BASE)?;
                if number & NEW_BASE != 0 {
                    let zigzag = self.varint()?;
                    let difference = (zigzag >> 1) ^ (zigzag & 1).wrapping_neg();
                    let base = &mut self.bases[usize::from(kind.number())];
                    *base = base.wrapping_add(difference);
                    self.has_bases = true;
                }
                kind
            }
        };
        let at = self.end.wrapping_add(distance);
        self.end = at.wrapping_add(u32::from(kind.bytes()));
        let base = if kind.has_base() { self.bases[usize::from(kind.number())] } else { 0 };
        Some(Reference { at, kind, base })
    }
}

fn put_varint(out: &mut Vec<u8>, mut value: u32) {
    while value >= 0x80 {
        out.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    out.push(value.to_le_bytes()[0]);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn written(gaps: &[(u32, u8, u32)], start: u32, dialect: Dialect) -> (ReferenceList, Vec<Reference>) {
        let mut writer = Writer::new(start, u32::MAX, dialect);
        let mut expected = Vec::new();
        for (gap, kind, base) in gaps {
            let kind = ReferenceKind::from_number(kind % ReferenceKind::LineNumber.number()).unwrap();
            let at = writer.end() + gap;
            let base = if kind.has_base() { *base } else { 0 };
            writer.push(at, kind, base);
            expected.push(Reference { at, kind, base });
        }
        (writer.finish(), expected)
    }

    proptest! {
        #[test]
        fn references_read_back_from_any_position(
            gaps in proptest::collection::vec((0_u32..9000, any::<u8>(), any::<u32>()), 0..60),
            start in 0_u32..20_000,
            ask in (0_u32..300_000, 0_u32..20_000),
        ) {
            let (list, expected) = written(&gaps, start, Dialect::Data);
            prop_assert_eq!(list.count() as usize, expected.len());
            let range = ask.0..ask.0 + ask.1;
            let mut found = Vec::new();
            list.visit(&range, &mut |reference| found.push(reference));
            let inside = |r: &&Reference| r.at >= range.start && r.at + u32::from(r.bytes()) <= range.end;
            let expected: Vec<_> = expected.iter().filter(inside).copied().collect();
            prop_assert_eq!(found, expected);
        }
    }

    #[test]
    fn a_common_reference_takes_one_byte() {
        let gaps = vec![(7, ReferenceKind::Rel32.number(), 0); 1000];
        let (list, _) = written(&gaps, 0, Dialect::X86);
        assert_eq!(list.bytes.len(), 1000);
    }
}
