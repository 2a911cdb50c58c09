//! Caches how far each block of memory moved, for the per-field hot path.
//!
//! Most targets lie well inside one region and move with it. The lookups (old span, region, new span) then give the
//! same result for a whole block, so they are done once.

use super::layout::{Layout, MappedRange, VIRTUAL_START};
use super::projection::Projection;
use super::target::Address;

/// Log2 of the smallest block size. Larger executables use larger blocks.
const BLOCK_LOG: u32 = 8;
const BLOCK_LOG_MAX: u32 = 12;
/// Limits the cache to 2 MiB.
const BLOCKS_MAX: u64 = 1 << 18;

/// Empty unless each layout is a single ELF file without overlapping spans.
pub(super) struct ShiftCache {
    /// The first address.
    start: u64,
    block_log: u32,
    blocks: Vec<ShiftBlock>,
}

/// All zeros until first used, so untouched blocks take no memory.
#[derive(Clone, Copy, Default)]
struct ShiftBlock {
    /// The address shift with its sign bit flipped, or [`UNCOMPUTED`] or [`NOT_UNIFORM`].
    moved: u32,
    /// Added to an address to get its position, modulo 2³².
    to_position: u32,
}

impl ShiftBlock {
    /// None unless the block is known to have shifted uniformly.
    #[inline]
    fn shifted(self, address: u64) -> Option<Shifted> {
        if self.moved <= NOT_UNIFORM {
            return None;
        }
        let moved = (self.moved ^ SIGN).cast_signed();
        let [a, b, c, d, ..] = address.to_le_bytes();
        let position = u32::from_le_bytes([a, b, c, d]).wrapping_add(self.to_position);
        Some(Shifted { by: i64::from(moved).cast_unsigned(), position })
    }
}

const UNCOMPUTED: u32 = 0;
const NOT_UNIFORM: u32 = 1;
const SIGN: u32 = 1 << 31;

/// An address in a uniformly shifted block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shifted {
    /// New address minus old, modulo 2⁶⁴.
    pub(super) by: u64,
    /// Position in the old window.
    pub(super) position: u32,
}

impl ShiftCache {
    pub(super) fn new(old: &Layout, new: &Layout) -> Self {
        let none = Self { start: 0, block_log: 0, blocks: Vec::new() };
        if !is_simple(old) || !is_simple(new) {
            return none;
        }
        let bounds = old.bounds(0);
        let bytes = bounds.end.saturating_sub(bounds.start);
        let fits = |log: &u32| bytes >> log < BLOCKS_MAX;
        let Some(block_log) = (BLOCK_LOG..=BLOCK_LOG_MAX).find(fits) else { return none };
        let start = bounds.start >> block_log << block_log;
        let count = bounds.end.saturating_sub(start).div_ceil(1 << block_log);
        let blocks = vec![ShiftBlock::default(); usize::try_from(count).unwrap_or_default()];
        Self { start, block_log, blocks }
    }

    /// Whether every address and position belongs to at most one span.
    #[inline]
    pub(super) fn is_unambiguous(&self) -> bool {
        !self.blocks.is_empty()
    }

    /// Like `get`, but never computes a missing block.
    #[inline]
    pub(super) fn cached(&self, address: u64) -> Option<Shifted> {
        let number = usize::try_from(address.wrapping_sub(self.start) >> self.block_log).ok()?;
        self.blocks.get(number)?.shifted(address)
    }

    /// The shift of an address, if its block shifted uniformly.
    #[inline]
    pub(super) fn get(
        &mut self,
        address: u64,
        layouts: (&Layout, &Layout),
        projection: &Projection,
    ) -> Option<Shifted> {
        let number = usize::try_from(address.wrapping_sub(self.start) >> self.block_log).ok()?;
        let mut block = *self.blocks.get(number)?;
        if block.moved == UNCOMPUTED {
            block = self.compute(number, layouts, projection);
        }
        block.shifted(address)
    }

    #[inline(never)]
    fn compute(&mut self, number: usize, layouts: (&Layout, &Layout), projection: &Projection) -> ShiftBlock {
        let first = self.start + ((number as u64) << self.block_log);
        let bytes = 1 << self.block_log;
        let block = uniform_block(first, bytes, layouts, projection);
        let block = block.unwrap_or(ShiftBlock { moved: NOT_UNIFORM, to_position: 0 });
        if let Some(known) = self.blocks.get_mut(number) {
            *known = block;
        }
        block
    }
}

/// None unless one projection piece and one span on each side cover the whole block.
fn uniform_block(
    first: u64,
    bytes: u32,
    (old, new): (&Layout, &Layout),
    projection: &Projection,
) -> Option<ShiftBlock> {
    let reach = bytes - 1;
    let last = first.checked_add(u64::from(reach))?;
    let span = old.span_of(0, first).filter(|span| span.has_address(last))?;
    let position = span.position + u32::try_from(first - span.address).ok()?;
    if position.checked_add(bytes)? > VIRTUAL_START {
        return None;
    }
    let new_position = projection.project_range(position, bytes)?;
    let new_span = new.span_at(new_position).filter(|span| span.has_position(new_position + reach))?;
    let new_first = new_span.address.wrapping_add(u64::from(new_position - new_span.position));
    let moved = i32::try_from(new_first.wrapping_sub(first).cast_signed()).ok()?.cast_unsigned() ^ SIGN;
    let [a, b, c, d, ..] = first.to_le_bytes();
    let to_position = position.wrapping_sub(u32::from_le_bytes([a, b, c, d]));
    (moved > NOT_UNIFORM).then_some(ShiftBlock { moved, to_position })
}

/// Whether the layout has one element, whose spans overlap in neither addresses nor positions.
fn is_simple(layout: &Layout) -> bool {
    let mut by_address: Vec<&MappedRange> = layout.spans().iter().collect();
    by_address.sort_by_key(|span| span.address);
    let mut by_position = by_address.clone();
    by_position.sort_by_key(|span| span.position);
    let apart = |pair: &[&MappedRange], distance: u64| u64::from(pair[0].bytes) <= distance;
    layout.elements.len() == 1
        && by_address.windows(2).all(|pair| apart(pair, pair[1].address - pair[0].address))
        && by_position.windows(2).all(|pair| apart(pair, (pair[1].position - pair[0].position).into()))
}

/// An address in the only element.
pub(super) fn address(value: u64) -> Address {
    Address { element: 0, value }
}

#[cfg(test)]
mod tests {
    use super::super::elf::{Architecture, Segment};
    use super::super::layout::Element;
    use super::*;
    use crate::matching::Region;

    fn layout(segments: &[(u64, u64, u64)]) -> Layout {
        let segment = |(at, address, bytes): &(u64, u64, u64)| Segment {
            at: *at,
            address: *address,
            file_bytes: *bytes,
            memory_bytes: *bytes,
        };
        let segments = segments.iter().map(segment).collect();
        Layout::from_elements(0..1 << 20, vec![Element::new(0, Architecture::X86, segments)], Vec::new())
    }

    #[test]
    fn block_has_a_shift_if_one_region_and_one_span_cover_it() {
        let old = layout(&[(0, 0x1000, 0x1000), (0x1000, 0x3000, 0x1000)]);
        let new = layout(&[(0, 0x1000, 0x1100), (0x1100, 0x4100, 0x1000)]);
        let regions = [
            Region { old: 0, new: 0x80, bytes: 0x1000 },
            Region { old: 0x1000, new: 0x1100, bytes: 0x280 },
            Region { old: 0x1300, new: 0x1400, bytes: 0x200 },
        ];
        let projection = Projection::new(&regions);
        let mut shifts = ShiftCache::new(&old, &new);
        let mut get = |address| shifts.get(address, (&old, &new), &projection);
        assert_eq!(get(0x1000), Some(Shifted { by: 0x80, position: 0 }));
        assert_eq!(get(0x1fff), Some(Shifted { by: 0x80, position: 0xfff }));
        assert_eq!(get(0x3080), Some(Shifted { by: 0x1100, position: 0x1080 }));
        assert_eq!(get(0x3080), Some(Shifted { by: 0x1100, position: 0x1080 }));
        // A region ends in the block; no region; no span; out of range (twice).
        assert_eq!([0x3210, 0x3700, 0x2800, 0x9000, u64::MAX].map(get), [None; 5]);
        assert_eq!(shifts.get(0x3310, (&old, &new), &projection).map(|shifted| shifted.by), Some(0x1100));
    }

    #[test]
    fn overlapping_spans_disable_the_cache() {
        let apart = layout(&[(0, 0x1000, 0x1000)]);
        let overlapping = layout(&[(0, 0x1000, 0x1000), (0x800, 0x5000, 0x1000)]);
        let projection = Projection::new(&[Region { old: 0, new: 0, bytes: 0x1000 }]);
        for (old, new) in [(&apart, &overlapping), (&overlapping, &apart)] {
            assert_eq!(ShiftCache::new(old, new).get(0x1000, (old, new), &projection), None);
        }
    }
}
