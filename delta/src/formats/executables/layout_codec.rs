//! Encodes the new window's layout as differences from the old one's segments.
//!
//! All values are varints. Signed ones are differences from the predecessor, the old ELF file chosen for comparison:
//!
//! | bytes | what |
//! |---|---|
//! | unsigned | number of linked ELF files |
//! | signed column | index of each predecessor, minus the expected index |
//! | signed column | start of each file, relative to the start of the previous one |
//! | unsigned column | segment count |
//! | signed column | file offset of each segment |
//! | signed column | its address, minus the change in offset |
//! | signed column | its file size |
//! | signed column | its memory size, minus the change in file size |
//!
//! An unchanged layout encodes to no bytes. Relocatable objects are omitted: predicting their fields needs no layout.

use std::ops::Range;

use super::elf::{Architecture, SEGMENTS_MAX, Segment};
use super::layout::{ALL_SEGMENTS_MAX, ELEMENTS_MAX, Element, Layout};
use crate::error::Reason;
use crate::numbers;

/// How far from the expected index to search for a predecessor.
const SEARCH_RADIUS: usize = 12;

impl Layout {
    /// Encodes this layout relative to `old`.
    pub(crate) fn encode(&self, old: &Self) -> Vec<u8> {
        let olds = linked(old);
        let news = linked(self);
        let mut columns = Columns::default();
        let mut expected = 0;
        let mut before = (old.window.start, self.window.start);
        let mut same = olds.len() == news.len();
        for new in &news {
            let (number, old) = choose_predecessor(&olds, expected, new);
            same &= number == expected && (old.at, &old.segments) == (new.at, &new.segments);
            columns.put(number, expected, &old, new, &mut before);
            expected = number + 1;
        }
        if same {
            return Vec::new();
        }
        let mut out = Vec::new();
        numbers::put(&mut out, news.len() as u64);
        out.extend(columns.0.into_iter().flatten());
        out
    }

    /// Both sides must predict from the decoded layout, never from the original.
    pub(crate) fn decode(mut bytes: &[u8], old: &Self, window: Range<u64>) -> Result<Self, Reason> {
        let olds = linked(old);
        if bytes.is_empty() {
            let predecessors = (0..).zip(&olds).map(|(predecessor, _)| predecessor).collect();
            return Ok(Self::from_elements(window, olds.into_iter().cloned().collect(), predecessors));
        }
        let bytes = &mut bytes;
        let count = numbers::take_at_most(bytes, ELEMENTS_MAX as u64, "ELF files")?;
        let mut expected = 0_u64;
        let predecessors = column(count, || {
            let predecessor = expected.wrapping_add_signed(numbers::take_signed(bytes)?);
            expected = predecessor.wrapping_add(1);
            Ok(usize::try_from(predecessor).unwrap_or(usize::MAX))
        })?;
        let mut before = (old.window.start, window.start);
        let mut starts = predecessors.iter().map(|predecessor| {
            let old = olds.get(*predecessor).map_or(before.0, |old| old.at);
            let moved = numbers::take_signed(bytes)?;
            let at = before.1.wrapping_add(old.wrapping_sub(before.0)).wrapping_add_signed(moved);
            before = (old, at);
            Ok(at)
        });
        let starts = starts.by_ref().collect::<Result<Vec<_>, Reason>>()?;
        let mut all = 0;
        let counts = column(count, || {
            let count = numbers::take_at_most(bytes, SEGMENTS_MAX as u64, "segments")?;
            all += count;
            if all > ALL_SEGMENTS_MAX as u64 {
                return Err(Reason::Malformed("too many segments"));
            }
            Ok(usize::try_from(count).unwrap_or_default())
        })?;
        let mut signed = || column(all, || numbers::take_signed(bytes));
        let ats = signed()?;
        let addresses = signed()?;
        let files = signed()?;
        let memories = signed()?;
        if !bytes.is_empty() {
            return Err(Reason::Malformed("trailing bytes after the layout"));
        }
        let mut differences = ats.into_iter().zip(addresses).zip(files.into_iter().zip(memories));
        let mut elements = Vec::new();
        for ((predecessor, at), count) in predecessors.iter().zip(starts).zip(counts) {
            let old = olds.get(*predecessor);
            let mut segments = Vec::new();
            for number in 0..count {
                let Some(((at, address), (file, memory))) = differences.next() else { break };
                let old = old.and_then(|old| old.segments.get(number)).copied().unwrap_or_default();
                let segment = Segment {
                    at: old.at.wrapping_add_signed(at),
                    address: old.address.wrapping_add_signed(address.wrapping_add(at)),
                    file_bytes: old.file_bytes.wrapping_add_signed(file),
                    memory_bytes: old.memory_bytes.wrapping_add_signed(memory.wrapping_add(file)),
                };
                if !segment.is_valid() {
                    return Err(Reason::Malformed("invalid segment in the layout"));
                }
                segments.push(segment);
            }
            if at > 1 << 60 || segments.is_empty() {
                return Err(Reason::Malformed("invalid ELF file in the layout"));
            }
            elements.push(Element::new(at, old.map_or(Architecture::X86, |old| old.machine), segments));
        }
        if !elements.is_sorted_by_key(|element| element.at) {
            return Err(Reason::Malformed("ELF files are not in order"));
        }
        Ok(Self::from_elements(window, elements, predecessors))
    }

    /// For each old element, the first new one encoded against it, or `u32::MAX`.
    pub(super) fn successors(&self, old: &Self) -> Vec<u32> {
        let mut successors = vec![u32::MAX; old.elements.len()];
        let indices = (0..).zip(&old.elements).filter(|(_, element)| !element.is_relocatable());
        let indices: Vec<usize> = indices.map(|(index, _)| index).collect();
        for (new, predecessor) in (0..).zip(&self.predecessors) {
            let successor = indices.get(*predecessor).and_then(|index| successors.get_mut(*index));
            if let Some(successor) = successor.filter(|successor| **successor == u32::MAX) {
                *successor = new;
            }
        }
        successors
    }
}

fn linked(layout: &Layout) -> Vec<&Element> {
    layout.elements.iter().filter(|element| !element.is_relocatable()).collect()
}

/// Picks the most similar old file near the expected index.
fn choose_predecessor(olds: &[&Element], expected: usize, new: &Element) -> (usize, Element) {
    let around = expected.saturating_sub(SEARCH_RADIUS)..(expected + SEARCH_RADIUS).min(olds.len());
    let difference = |old: &Element| {
        let pairs = old.segments.iter().zip(&new.segments);
        let parts = pairs.map(|(old, new)| {
            usize::from(old.at != new.at)
                + usize::from(old.address != new.address)
                + usize::from(old.file_bytes != new.file_bytes)
                + usize::from(old.memory_bytes != new.memory_bytes)
        });
        parts.sum::<usize>() + 4 * old.segments.len().abs_diff(new.segments.len())
    };
    around
        .map(|number| (number, olds[number]))
        .min_by_key(|(number, old)| (difference(old), number.abs_diff(expected)))
        .map_or_else(
            || (expected, Element::new(0, new.machine, Vec::new())),
            |(number, old)| (number, old.clone()),
        )
}

fn column<T>(count: u64, mut next: impl FnMut() -> Result<T, Reason>) -> Result<Vec<T>, Reason> {
    (0..count).map(|_| next()).collect()
}

#[derive(Default)]
struct Columns([Vec<u8>; 7]);

impl Columns {
    fn put(&mut self, number: usize, expected: usize, old: &Element, new: &Element, before: &mut (u64, u64)) {
        let [predecessors, starts, counts, ats, addresses, files, memories] = &mut self.0;
        let difference = |new: u64, old: u64| new.wrapping_sub(old).cast_signed();
        numbers::put_signed(predecessors, difference(number as u64, expected as u64));
        let old_at = if old.segments.is_empty() { before.0 } else { old.at };
        let start = before.1.wrapping_add(old_at.wrapping_sub(before.0));
        numbers::put_signed(starts, difference(new.at, start));
        *before = (old_at, new.at);
        numbers::put(counts, new.segments.len() as u64);
        for (number, new) in new.segments.iter().enumerate() {
            let old = old.segments.get(number).copied().unwrap_or_default();
            let at = difference(new.at, old.at);
            let file = difference(new.file_bytes, old.file_bytes);
            numbers::put_signed(ats, at);
            numbers::put_signed(addresses, difference(new.address, old.address).wrapping_sub(at));
            numbers::put_signed(files, file);
            numbers::put_signed(memories, difference(new.memory_bytes, old.memory_bytes).wrapping_sub(file));
        }
    }
}
