//! The set of references in a window. They are stored in memory or, for x86-64 code, decoded on demand.

use std::ops::Range;

use super::kind::Reference;
use super::store::ReferenceList;
use super::x86::{CodeSection, Lanes};
use crate::limits::REFERENCES_BYTES_MAX;
use crate::models::Piece;

/// Sorted and non-overlapping.
#[derive(Debug, Default)]
pub(crate) struct References {
    parts: Vec<ReferenceSource>,
    lanes: Lanes,
}

/// Supplies the references in one range of the window.
#[derive(Debug)]
pub(super) enum ReferenceSource {
    Stored(ReferenceList),
    Code(CodeSection),
}

impl ReferenceSource {
    fn range(&self) -> &Range<u32> {
        match self {
            Self::Stored(list) => list.range(),
            Self::Code(code) => code.range(),
        }
    }

    fn is_empty(&self) -> bool {
        matches!(self, Self::Stored(list) if list.count() == 0)
    }

    fn memory_bytes(&self) -> usize {
        match self {
            Self::Stored(list) => list.memory_bytes(),
            Self::Code(_) => 0,
        }
    }
}

impl References {
    /// Sorts the parts, dropping any that overlap an earlier one or exceed the memory budget.
    pub(super) fn new(mut parts: Vec<ReferenceSource>) -> Self {
        parts.retain(|part| !part.is_empty());
        parts.sort_by_key(|part| part.range().start);
        let mut end = 0;
        let mut left = REFERENCES_BYTES_MAX;
        parts.retain(|part| {
            let size = part.memory_bytes();
            let fits = part.range().start >= end && size <= left;
            if fits {
                end = part.range().end;
                left -= size;
            }
            fits
        });
        Self { parts, lanes: Lanes::default() }
    }

    /// Number of stored references.
    #[cfg(test)]
    pub(crate) fn count(&self) -> u64 {
        let counts = self
            .parts
            .iter()
            .map(|part| if let ReferenceSource::Stored(kept) = part { kept.count() } else { 0 });
        counts.map(u64::from).sum()
    }

    /// The stored references that lie entirely within `range`.
    pub(crate) fn within(&self, range: Range<u32>) -> impl Iterator<Item = Reference> {
        let start = range.start;
        let end = range.end;
        let first = self.parts.partition_point(|part| part.range().end <= start);
        let parts = self.parts.iter().skip(first);
        parts
            .take_while(move |part| part.range().start < end)
            .filter_map(|part| if let ReferenceSource::Stored(list) = part { Some(list) } else { None })
            .flat_map(move |list| list.iter_from(start))
            .take_while(move |reference| reference.at < end)
            .filter(move |reference| {
                reference.at >= start && end - reference.at >= u32::from(reference.bytes())
            })
    }

    /// Visits the references entirely within `piece`, in order. May skip those that cannot change.
    #[inline]
    pub(crate) fn visit(&mut self, piece: &Piece<'_>, mut visit: impl FnMut(Reference)) {
        let range = piece.range();
        let first = self.parts.partition_point(|part| part.range().end <= range.start);
        for part in self.parts.iter().skip(first).take_while(|part| part.range().start < range.end) {
            match part {
                ReferenceSource::Stored(list) => list.visit(&range, &mut visit),
                ReferenceSource::Code(code) => code.visit(piece, &mut self.lanes, &mut visit),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::kind::ReferenceKind;
    use super::super::store::{Dialect, Writer};
    use super::*;
    use proptest::prelude::*;

    fn stored(start: u32, gaps: &[u32]) -> ReferenceSource {
        let mut writer = Writer::new(start, u32::MAX, Dialect::X86);
        for gap in gaps {
            let at = writer.end() + gap;
            writer.push(at, ReferenceKind::Rel32, 0);
        }
        ReferenceSource::Stored(writer.finish())
    }

    proptest! {
        #[test]
        fn parts_in_any_order_never_overlap(
            parts in proptest::collection::vec((0_u32..50_000, proptest::collection::vec(0_u32..90, 0..9)), 0..9),
        ) {
            let parts = parts.iter().map(|(start, gaps)| stored(*start, gaps)).collect();
            let mut end = 0;
            for reference in References::new(parts).within(0..u32::MAX) {
                prop_assert!(reference.at >= end);
                end = reference.at + u32::from(reference.bytes());
            }
        }
    }
}
