//! Heuristically finds pointers and jump tables in data sections that have no dedicated parser.

use std::io;

use super::elf::Section;
use super::find::ElfFile;
use super::jump_tables::JumpTableStarts;
use super::kind::{Reference, ReferenceKind, signed};
use super::prepared::PreparedReferences;
use super::store::Writer;

const LOOKAHEAD_BYTES: usize = 20;
/// Smaller values are rarely addresses.
const SMALLEST_ADDRESS: u64 = 0x1000;
/// Minimum entries in a jump table.
const TABLE_WORDS_MIN: usize = 3;

pub(super) fn find(
    file: &ElfFile<'_>,
    section: &Section,
    tables: &JumpTableStarts,
    prepared: &PreparedReferences,
    out: &mut Writer,
) -> io::Result<()> {
    let range = file.visible(section);
    let first = range.start + (section.address.wrapping_sub(range.start - section.at) & 3);
    let code: Vec<_> = file
        .sections
        .iter()
        .filter(|section| section.is_code() && section.is_loaded())
        .map(|section| section.address..section.address.saturating_add(section.bytes))
        .collect();
    let positions = file
        .position(range.start)
        .map_or(0..0, |start| start..file.position(range.end - 1).map_or(start, |last| last + 1));
    let mut scan = Scan {
        prepared: prepared.within(positions),
        finds_pointers: (section.is_writable() || file.has_high_addresses())
            && (file.holds_addresses || section.name().starts_with(b".got")),
        finds_pairs: file.is_kernel(),
        smallest: file.bounds.start.max(SMALLEST_ADDRESS),
        end: file.bounds.end,
        code: &code,
        table: None,
    };
    file.source.for_each_piece(first..range.end, LOOKAHEAD_BYTES, |at, bytes, last| {
        let until = if last { bytes.len() } else { bytes.len().saturating_sub(LOOKAHEAD_BYTES) };
        let (Some(position), true) = (file.position(at), until >= 4) else { return bytes.len() };
        scan.scan_piece(position, section.address.wrapping_add(at - section.at), bytes, until, tables, out)
    })
}

struct Scan<'a> {
    finds_pairs: bool,
    /// References in this section that other parsers found.
    prepared: &'a [Reference],
    finds_pointers: bool,
    smallest: u64,
    end: u64,
    code: &'a [std::ops::Range<u64>],
    table: Option<JumpTable>,
}

/// The jump table being scanned.
struct JumpTable {
    position: u32,
    address: u64,
    words: usize,
}

impl Scan<'_> {
    fn scan_piece(
        &mut self,
        position: u32,
        address: u64,
        bytes: &[u8],
        until: usize,
        tables: &JumpTableStarts,
        out: &mut Writer,
    ) -> usize {
        let mut done = 0;
        while done < until {
            let Some(word) = bytes.get(done..).and_then(<[u8]>::first_chunk) else { break };
            let word = u32::from_le_bytes(*word);
            let Some(here) = u32::try_from(done).ok().and_then(|done| position.checked_add(done)) else {
                break;
            };
            let address = address.wrapping_add(done as u64);
            self.write_prepared(here, out);
            if !self.finds_pointers && !self.finds_pairs && self.table.is_none() && self.prepared.is_empty() {
                // Only jump tables are possible here, so skip to the next candidate.
                let skip = tables.words_until_next(here);
                if skip > 0 {
                    done = done.saturating_add(skip.saturating_mul(4)).min(until.next_multiple_of(4));
                    continue;
                }
            }
            let next = self.prepared.first().map_or(u32::MAX, |next| next.at);
            if out.end() > here || next < here.saturating_add(8) {
                // Overlaps a known reference.
                done += 4;
                continue;
            }
            if tables.may_begin(here) {
                self.table = Some(JumpTable { position: here, address, words: 0 });
            }
            if self.try_table_entry(word, out) {
                done += 4;
                continue;
            }
            if self.finds_pairs
                && self.try_offset_pair(here, address, bytes.get(done..).unwrap_or_default(), out)
            {
                done += 8;
                continue;
            }
            if self.finds_pointers
                && address.is_multiple_of(8)
                && let Some(value) = bytes.get(done..).and_then(<[u8]>::first_chunk)
                && (self.smallest..self.end).contains(&u64::from_le_bytes(*value))
            {
                out.push(here, ReferenceKind::Pointer, 0);
                done += 8;
                continue;
            }
            done += 4;
        }
        done
    }

    /// Writes the prepared references up to and including `here`.
    fn write_prepared(&mut self, here: u32, out: &mut Writer) {
        while let Some((next, rest)) = self.prepared.split_first().filter(|(next, _)| next.at <= here) {
            out.push(next.at, next.kind, next.base);
            self.prepared = rest;
        }
    }

    /// Accepts two words as self-relative offsets if this entry and the next both start with an offset into code.
    /// Kernels have many such tables for code patching: the patch site, a target or key, and sometimes an eight-byte
    /// offset to a static key.
    fn try_offset_pair(&self, position: u32, address: u64, bytes: &[u8], out: &mut Writer) -> bool {
        let word = |at: usize| {
            let word = bytes.get(at..).and_then(<[u8]>::first_chunk)?;
            Some(signed(u64::from(u32::from_le_bytes(*word)))).filter(|distance| *distance != 0)
        };
        let target = |at: usize| Some(address.wrapping_add(at as u64).wrapping_add(word(at)?));
        let points_to_code = |at: usize| target(at).is_some_and(|target| self.is_code(target));
        let points_into_file =
            |at: usize| target(at).is_some_and(|target| (self.smallest..self.end).contains(&target));
        let is_pair = points_to_code(0) && points_into_file(4) && (points_to_code(8) || points_to_code(16));
        if is_pair {
            out.push(position, ReferenceKind::SelfRelative, 0);
            out.push(position + 4, ReferenceKind::SelfRelative, 0);
            if points_to_code(16) && !points_to_code(8) && points_into_file(8) && word(12).is_none() {
                out.push(position + 8, ReferenceKind::SelfRelative, 0);
            }
        }
        is_pair
    }

    fn is_code(&self, address: u64) -> bool {
        self.code.iter().any(|code| code.contains(&address))
    }

    /// Accepts a word as the next jump table entry if it points into code.
    fn try_table_entry(&mut self, word: u32, out: &mut Writer) -> bool {
        let Some(table) = &mut self.table else { return false };
        let target = table.address.wrapping_add(signed(u64::from(word)));
        if !self.code.iter().any(|code| code.contains(&target)) {
            self.table = None;
            return false;
        }
        table.words += 1;
        // The first entries are held back until the table reaches its minimum length.
        let first = if table.words == TABLE_WORDS_MIN { 0 } else { table.words - 1 };
        if table.words >= TABLE_WORDS_MIN {
            for index in first..table.words {
                let position =
                    u32::try_from(4 * index).ok().and_then(|more| table.position.checked_add(more));
                if let Some(position) = position {
                    out.push(position, ReferenceKind::Based, table.position);
                }
            }
        }
        true
    }
}
