//! Maps between a window's bytes and the virtual addresses of the ELF files in it.
//!
//! A window may hold one ELF file or thousands, as in a tar, a disk image or an expanded container. Each is an
//! [`Element`] with its own address space. All are mapped into one 32-bit space of **positions**. The position of a
//! byte in the window is its offset there. Memory with no byte in the window (`.bss`, or file contents outside it) gets
//! positions from [`VIRTUAL_START`] upwards, in segment order.
//!
//! The delta carries the new layout ([`encode`](Layout::encode)), because the applier predicts addresses before it has
//! rebuilt the headers.

use std::cmp::Reverse;
use std::io;
use std::ops::Range;

use super::elf::{Architecture, ElfHeader, MAGIC, Segment};
use super::source::Source;
use crate::access::ReadAt;

/// First position for memory that has no byte in the window.
pub(super) const VIRTUAL_START: u32 = crate::limits::WINDOW_BYTES_MAX;
/// Further ELF files in a window are ignored.
pub(super) const ELEMENTS_MAX: usize = 16 << 10;
/// Maximum file and section headers read per window.
const HEADERS_MAX: usize = 1 << 20;
/// Maximum segments per window.
pub(super) const ALL_SEGMENTS_MAX: usize = 64 << 10;

/// The address map of one window.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Layout {
    pub(super) window: Range<u64>,
    pub(super) elements: Vec<Element>,
    /// Sorted by element, then address.
    spans: Vec<MappedRange>,
    /// Indexes into `spans`, sorted by position.
    by_position: Vec<u32>,
    /// In a decoded layout: for each element, the index of the old linked file it was encoded against.
    pub(super) predecessors: Vec<usize>,
}

/// An ELF file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Element {
    /// Offset in the containing file, not in the window.
    pub(super) at: u64,
    /// Size; zero if unknown, as it is not encoded in deltas.
    pub(super) bytes: u64,
    pub(super) machine: Architecture,
    /// Empty for a relocatable object.
    pub(super) segments: Vec<Segment>,
    spans: Range<u32>,
}

/// A range that is contiguous in both addresses and positions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MappedRange {
    pub(super) address: u64,
    pub(super) position: u32,
    pub(super) bytes: u32,
    pub(super) element: u32,
    /// `segment index * PARTS + part index`.
    pub(super) role: u8,
}

impl MappedRange {
    pub(super) fn has_position(&self, position: u32) -> bool {
        position.wrapping_sub(self.position) < self.bytes
    }

    pub(super) fn has_address(&self, address: u64) -> bool {
        address.wrapping_sub(self.address) < u64::from(self.bytes)
    }
}

/// The parts of a segment: before the window, in it, after it, and not stored.
const PARTS: usize = 4;

impl Layout {
    /// Scans a window for ELF files. None if there are none.
    pub(crate) fn read(bytes: &dyn ReadAt, window: Range<u64>) -> io::Result<Option<Self>> {
        let source = Source::new(bytes, 0..bytes.size());
        let mut layout = Self { window: window.clone(), ..Self::default() };
        let mut segments = 0;
        let mut headers = HEADERS_MAX;
        let mut at = match read_element(&source, 0, &mut headers)? {
            Some(element) => {
                let end = element.bytes;
                if end > window.start {
                    segments += element.segments.len();
                    layout.elements.push(element);
                }
                end.max(window.start)
            }
            None => window.start,
        };
        while let Some(found) = search(&source, at..window.end)? {
            at = found + 1;
            let Some(element) = read_element(&source, found, &mut headers)? else { continue };
            segments += element.segments.len();
            if layout.elements.len() == ELEMENTS_MAX || segments > ALL_SEGMENTS_MAX {
                break;
            }
            at = found + element.bytes;
            layout.elements.push(element);
        }
        layout.build_spans();
        Ok((!layout.elements.is_empty()).then_some(layout))
    }

    pub(super) fn from_elements(
        window: Range<u64>,
        elements: Vec<Element>,
        predecessors: Vec<usize>,
    ) -> Self {
        let mut layout = Self { window, elements, predecessors, ..Self::default() };
        layout.build_spans();
        layout
    }

    /// Assigns positions to every segment.
    fn build_spans(&mut self) {
        self.spans.clear();
        let mut free = u64::from(VIRTUAL_START);
        for (index, element) in self.elements.iter_mut().enumerate() {
            let first = self.spans.len();
            for (number, segment) in element.segments.iter().enumerate() {
                for (part, bytes) in parts(element.at, segment, &self.window).into_iter().enumerate() {
                    let position = match part {
                        1 => (element.at + segment.at + (bytes.start - segment.address))
                            .saturating_sub(self.window.start),
                        _ => {
                            let position = free;
                            // Leave a one-page gap for addresses just past the end.
                            free += (bytes.end - bytes.start).div_ceil(PAGE_BYTES) * PAGE_BYTES + PAGE_BYTES;
                            position
                        }
                    };
                    let stored = bytes.end - bytes.start;
                    // References may also point at the end of a segment.
                    let length = if part == PARTS - 1 { stored + END_BYTES } else { stored };
                    let (Ok(position), Ok(length)) = (u32::try_from(position), u32::try_from(length)) else {
                        continue;
                    };
                    if length > 0 && position.checked_add(length).is_some() {
                        let role = u8::try_from(number * PARTS + part).unwrap_or(u8::MAX);
                        let element = u32::try_from(index).unwrap_or(u32::MAX);
                        self.spans.push(MappedRange {
                            address: bytes.start,
                            position,
                            bytes: length,
                            element,
                            role,
                        });
                    }
                }
            }
            let spans = self.spans.get_mut(first..).unwrap_or_default();
            // Of spans with the same address, the one in the window sorts last, so lookups find it.
            spans.sort_by_key(|span| (span.address, Reverse(span.position)));
            let short = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
            element.spans = short(first)..short(self.spans.len());
        }
        self.by_position = (0..u32::try_from(self.spans.len()).unwrap_or(u32::MAX)).collect();
        self.by_position.sort_by_key(|index| self.spans[*index as usize].position);
    }

    /// None if the file offset is outside the window.
    pub(super) fn position_in_window(&self, file_at: u64) -> Option<u32> {
        let position = file_at.checked_sub(self.window.start)?;
        u32::try_from(position).ok().filter(|position| *position < self.window_bytes())
    }

    pub(super) fn window_bytes(&self) -> u32 {
        let bytes = self.window.end.saturating_sub(self.window.start);
        u32::try_from(bytes).map_or(VIRTUAL_START, |bytes| bytes.min(VIRTUAL_START))
    }

    pub(super) fn element(&self, index: u32) -> Option<&Element> {
        self.elements.get(index as usize)
    }

    pub(super) fn spans(&self) -> &[MappedRange] {
        &self.spans
    }

    fn spans_of(&self, element: u32) -> &[MappedRange] {
        let range = self.element(element).map_or(0..0, |element| element.spans.clone());
        self.spans.get(range.start as usize..range.end as usize).unwrap_or_default()
    }

    #[inline]
    pub(super) fn span_at(&self, position: u32) -> Option<MappedRange> {
        let at = self.by_position.partition_point(|index| self.spans[*index as usize].position <= position);
        let index = *self.by_position.get(at.checked_sub(1)?)?;
        self.spans.get(index as usize).copied().filter(|span| span.has_position(position))
    }

    #[inline]
    pub(super) fn span_of(&self, element: u32, address: u64) -> Option<MappedRange> {
        let spans = self.spans_of(element);
        let at = spans.partition_point(|span| span.address <= address);
        let span = spans.get(at.checked_sub(1)?)?;
        span.has_address(address).then_some(*span)
    }

    pub(super) fn position_of(&self, element: u32, address: u64) -> Option<u32> {
        let span = self.span_of(element, address)?;
        span.position.checked_add(u32::try_from(address.wrapping_sub(span.address)).ok()?)
    }

    /// The element containing a window position, whether or not that byte is loaded.
    pub(super) fn element_at(&self, position: u32) -> u32 {
        let at = self.window.start.saturating_add(u64::from(position));
        let next = self.elements.partition_point(|element| element.at <= at);
        u32::try_from(next.saturating_sub(1)).unwrap_or(u32::MAX)
    }

    /// The address of a page of an element, counted from its first page.
    pub(super) fn page(&self, element: u32, number: u32) -> u64 {
        let first = self.bounds(element).start & !(PAGE_BYTES - 1);
        first.wrapping_add(u64::from(number).wrapping_mul(PAGE_BYTES))
    }

    pub(super) fn span_with_role(&self, element: u32, role: u8) -> Option<MappedRange> {
        self.spans_of(element).iter().find(|span| span.role == role).copied()
    }

    /// An element's address range. For a kernel, only the upper half counts, which excludes per-CPU data.
    pub(super) fn bounds(&self, element: u32) -> Range<u64> {
        let spans = self.spans_of(element);
        let end = spans.iter().map(|span| span.address + u64::from(span.bytes)).max();
        let half = end.unwrap_or(0) >> 63;
        let first = spans.iter().find(|span| span.address >> 63 == half);
        first.map_or(0, |span| span.address)..end.unwrap_or(0)
    }
}

const PAGE_BYTES: u64 = 4096;
const END_BYTES: u64 = 16;

/// The addresses of a segment's parts.
fn parts(element_at: u64, segment: &Segment, window: &Range<u64>) -> [Range<u64>; PARTS] {
    let file_at = element_at.saturating_add(segment.at);
    let before = window.start.saturating_sub(file_at).min(segment.file_bytes);
    let until = window.end.saturating_sub(file_at).min(segment.file_bytes).max(before);
    let address = |bytes: u64| segment.address.saturating_add(bytes);
    [
        address(0)..address(before),
        address(before)..address(until),
        address(until)..address(segment.file_bytes),
        address(segment.file_bytes)..address(segment.memory_bytes),
    ]
}

/// Reads the ELF file at `at`, charging its headers to `budget`. None if it is invalid or over budget.
fn read_element(source: &Source<'_>, at: u64, budget: &mut usize) -> io::Result<Option<Element>> {
    let header = ElfHeader::read(source, at)?;
    let cost = header.map(|header| 1 + usize::from(header.sections));
    let Some((header, left)) = header.zip(cost.and_then(|cost| budget.checked_sub(cost))) else {
        return Ok(None);
    };
    *budget = left;
    let segments = header.segments(source)?;
    let sections = header.sections(source)?;
    let bytes = header.extent(&segments, &sections);
    let fits = at.checked_add(bytes).is_some_and(|end| end <= source.size());
    let empty = segments.is_empty() && sections.is_empty();
    let element = Element { at, bytes, machine: header.machine, segments, spans: 0..0 };
    Ok((fits && !empty).then_some(element))
}

/// Finds the next ELF magic. Reads start small and grow, because files in an archive are usually adjacent.
fn search(source: &Source<'_>, range: Range<u64>) -> io::Result<Option<u64>> {
    const STEP_BYTES: Range<u64> = 4 << 10..256 << 10;
    let end = range.end.min(source.size());
    let overlap = MAGIC.len() as u64 - 1;
    let mut at = range.start;
    let mut step = STEP_BYTES.start;
    let mut buffer = Vec::new();
    while at + overlap < end {
        let bytes = (end - at).min(step);
        buffer.resize(usize::try_from(bytes).unwrap_or_default(), 0);
        source.fill(at, &mut buffer)?;
        if let Some(within) = find_magic(&buffer) {
            return Ok(Some(at + within as u64));
        }
        at += bytes - overlap;
        step = (2 * step).min(STEP_BYTES.end);
    }
    Ok(None)
}

fn find_magic(bytes: &[u8]) -> Option<usize> {
    let mut from = 0;
    loop {
        let rest = bytes.get(from..)?;
        let within = rest.iter().position(|byte| *byte == MAGIC[0])?;
        if rest.get(within..)?.starts_with(&MAGIC) {
            return Some(from + within);
        }
        from += within + 1;
    }
}

impl Element {
    pub(super) fn new(at: u64, machine: Architecture, segments: Vec<Segment>) -> Self {
        Self { at, bytes: 0, machine, segments, spans: 0..0 }
    }

    /// Relocatable objects have no addresses, so positions are used instead.
    pub(super) fn is_relocatable(&self) -> bool {
        self.segments.is_empty()
    }
}
