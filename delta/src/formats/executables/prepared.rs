//! Buffers references that are found out of file order until the section scan reaches them.

use std::ops::Range;

use super::kind::{Reference, ReferenceKind};
use super::store::Writer;

/// Further references are dropped.
const PREPARED_MAX: usize = 768 << 10;

/// The buffered references of one ELF file.
#[derive(Default)]
pub(super) struct PreparedReferences {
    references: Vec<Reference>,
}

impl PreparedReferences {
    pub(super) fn add(&mut self, at: u32, kind: ReferenceKind, base: u32) {
        if self.references.len() < PREPARED_MAX {
            self.references.push(Reference { at, kind, base });
        }
    }

    /// Uses the stable sort, which exploits the long runs that are already in order.
    pub(super) fn sort(&mut self) {
        self.references
            .sort_by_key(|reference| u64::from(reference.at) << 8 | u64::from(reference.kind.number()));
    }

    /// The references that start in `range`. Call `sort` first.
    pub(super) fn within(&self, range: Range<u32>) -> &[Reference] {
        let start = self.references.partition_point(|reference| reference.at < range.start);
        let end = self.references.partition_point(|reference| reference.at < range.end);
        self.references.get(start..end).unwrap_or_default()
    }

    /// Writes the references that start in `range`.
    pub(super) fn write(&self, range: Range<u32>, out: &mut Writer) {
        for reference in self.within(range) {
            out.push(reference.at, reference.kind, reference.base);
        }
    }
}
