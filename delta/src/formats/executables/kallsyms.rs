//! Finds references in kallsyms, the kernel's own symbol table: sorted addresses, token-compressed names and a
//! name-order index.
//!
//! Tokens are renumbered in every build, so nearly all names change even if few symbols do. The tables sit in `.rodata`
//! without headers. They are located by their base address and accepted if the markers, which point to every 256th
//! name, match the names.

use std::io;

use super::elf::Section;
use super::find::ElfFile;
use super::kind::ReferenceKind;
use super::prepared::PreparedReferences;

/// Plausible range of the symbol count.
const SYMBOLS_MIN: u32 = 1000;
const SYMBOLS_MAX: u32 = 2_000_000;
const NAMES_PER_MARKER: u32 = 256;
pub(super) const TOKENS: usize = 256;
const TOKEN_BYTES_MAX: u64 = 64;
/// Maximum occurrences of the base address that are tried.
const CANDIDATES_MAX: usize = 16;
const RANK_BYTES: u64 = 3;

/// The symbol count and the file offset of each table.
struct Kallsyms {
    count: u32,
    offsets: u64,
    names: u64,
    markers: u64,
    tokens: u64,
    ranks: Option<u64>,
}

pub(super) fn prepare(file: &ElfFile<'_>, out: &mut PreparedReferences) -> io::Result<()> {
    if !file.is_kernel() {
        return Ok(());
    }
    let (Some(data), Some(text)) = (file.section(b".rodata"), file.section(b".text")) else { return Ok(()) };
    for at in find_address(file, data, text.address)? {
        let tables = match Kallsyms::read_old_layout(file, at)? {
            None => Kallsyms::read_new_layout(file, data, at)?,
            found => found,
        };
        if let Some(tables) = tables {
            return tables.prepare(file, text, out);
        }
    }
    Ok(())
}

/// File offsets at which a section contains `address`.
fn find_address(file: &ElfFile<'_>, section: &Section, address: u64) -> io::Result<Vec<u64>> {
    let mut found = Vec::new();
    let range = file.visible(section);
    file.source.for_each_piece(range.start.next_multiple_of(8)..range.end, 0, |at, bytes, _| {
        let (words, _) = bytes.as_chunks();
        for (offset, word) in (at..).step_by(8).zip(words) {
            if u64::from_le_bytes(*word) == address && found.len() < CANDIDATES_MAX {
                found.push(offset);
            }
        }
        8 * words.len()
    })?;
    Ok(found)
}

impl Kallsyms {
    /// Layout up to Linux 6.3: offsets, base address, symbol count, names, markers, optional ranks, tokens.
    fn read_old_layout(file: &ElfFile<'_>, address_at: u64) -> io::Result<Option<Self>> {
        let count = file.source.u32(address_at + 8)?.unwrap_or(0);
        if !(SYMBOLS_MIN..SYMBOLS_MAX).contains(&count) {
            return Ok(None);
        }
        let offsets = address_at.checked_sub((4 * u64::from(count)).next_multiple_of(8));
        let names = address_at + 16;
        let (Some(offsets), Some(markers)) = (offsets, markers_after(file, names, count)?) else {
            return Ok(None);
        };
        let end = markers + 4 * u64::from(count.div_ceil(NAMES_PER_MARKER));
        let ranks = end.next_multiple_of(8);
        let after_ranks = (ranks + RANK_BYTES * u64::from(count)).next_multiple_of(8);
        for (tokens, ranks) in [(ranks, None), (after_ranks, Some(ranks))] {
            if token_index_after(file, tokens)?.is_some() {
                return Ok(Some(Self { count, offsets, names, markers, tokens, ranks }));
            }
        }
        Ok(None)
    }

    /// Later layout: symbol count, names, markers, tokens, offsets, base address, ranks.
    fn read_new_layout(file: &ElfFile<'_>, data: &Section, address_at: u64) -> io::Result<Option<Self>> {
        let range = file.visible(data);
        let mut offsets = address_at.saturating_sub(4 * u64::from(SYMBOLS_MIN)) & !7;
        let floor = address_at.saturating_sub(4 * u64::from(SYMBOLS_MAX)).max(range.start + 1024);
        while offsets > floor {
            if let Some(tokens) = tokens_before(file, offsets)? {
                let most = u32::try_from((address_at - offsets) / 4).unwrap_or(0);
                for count in [most, most.saturating_sub(1)] {
                    if let Some((names, markers)) = names_before(file, tokens, count)? {
                        let ranks = Some(address_at + 8);
                        return Ok(Some(Self { count, offsets, names, markers, tokens, ranks }));
                    }
                }
                return Ok(None);
            }
            offsets -= 8;
        }
        Ok(None)
    }

    fn prepare(&self, file: &ElfFile<'_>, text: &Section, out: &mut PreparedReferences) -> io::Result<()> {
        let position = |at| file.position(at);
        let (Some(text), Some(offsets)) = (file.section_position(Some(text)), position(self.offsets)) else {
            return Ok(());
        };
        let (Some(names), Some(tokens)) = (position(self.names), position(self.tokens)) else {
            return Ok(());
        };
        for number in 0..u64::from(self.count) {
            let at = self.offsets + 4 * number;
            let (Some(offset), Some(position)) = (file.source.u32(at)?, position(at)) else { break };
            // Per-CPU symbols are absolute; the others are stored as `base - 1 - address`.
            let kind = if offset.cast_signed() < 0 {
                ReferenceKind::Complement
            } else {
                ReferenceKind::ShortPointer
            };
            out.add(position, kind, text);
        }
        let mut at = self.names;
        for _ in 0..self.count {
            let Some(name) = CompressedName::read(file, at)? else { break };
            for (kind, size) in
                [(ReferenceKind::Tokens8, 8), (ReferenceKind::Tokens4, 4), (ReferenceKind::Token, 1)]
            {
                while name.end - at.max(name.start) >= size {
                    at = at.max(name.start);
                    let Some(position) = position(at) else { return Ok(()) };
                    out.add(position, kind, tokens);
                    at += size;
                }
            }
            at = name.end;
        }
        for number in 0..u64::from(self.count.div_ceil(NAMES_PER_MARKER)) {
            if let Some(position) = position(self.markers + 4 * number) {
                out.add(position, ReferenceKind::Based, names);
            }
        }
        for (number, ranks) in (0..u64::from(self.count)).zip(self.ranks.into_iter().cycle()) {
            if let Some(position) = position(ranks + RANK_BYTES * number) {
                out.add(position, ReferenceKind::Rank, offsets);
            }
        }
        Ok(())
    }
}

/// The file range of a name's tokens.
struct CompressedName {
    start: u64,
    end: u64,
}

impl CompressedName {
    /// The tokens follow a one- or two-byte length.
    fn read(file: &ElfFile<'_>, at: u64) -> io::Result<Option<Self>> {
        let Some(first) = file.source.u8(at)?.filter(|first| *first > 0) else { return Ok(None) };
        if first < 0x80 {
            return Ok(Some(Self { start: at + 1, end: at + 1 + u64::from(first) }));
        }
        let second = u64::from(file.source.u8(at + 1)?.unwrap_or(0));
        let length = u64::from(first & 0x7f) | second << 7;
        Ok(Some(Self { start: at + 2, end: at + 2 + length }))
    }
}

/// Offset of the markers after `count` names. None if they do not match the names.
fn markers_after(file: &ElfFile<'_>, names: u64, count: u32) -> io::Result<Option<u64>> {
    let mut at = names;
    let mut marked = Vec::new();
    for number in 0..count {
        if number % NAMES_PER_MARKER == 0 {
            marked.push(at - names);
        }
        let Some(name) = CompressedName::read(file, at)? else { return Ok(None) };
        at = name.end;
    }
    let markers = at.next_multiple_of(8);
    for (number, offset) in (0..).zip(marked) {
        if file.source.u32(markers + 4 * number)?.map(u64::from) != Some(offset) {
            return Ok(None);
        }
    }
    Ok(Some(markers))
}

/// Offset of the token index, if a valid token table starts at `tokens`.
fn token_index_after(file: &ElfFile<'_>, tokens: u64) -> io::Result<Option<u64>> {
    let mut starts = Vec::new();
    let mut at = tokens;
    for _ in 0..TOKENS {
        starts.push(at - tokens);
        let limit = at + TOKEN_BYTES_MAX;
        while file.source.u8(at)?.is_some_and(|byte| byte != 0) && at < limit {
            at += 1;
        }
        at += 1;
    }
    let index = at.next_multiple_of(8);
    for (number, start) in (0..).zip(starts) {
        let found = file.source.get::<2>(index + 2 * number)?.map(u16::from_le_bytes);
        if found.map(u64::from) != Some(start) {
            return Ok(None);
        }
    }
    Ok(Some(index))
}

/// Offset of the token table whose index ends at `end`.
fn tokens_before(file: &ElfFile<'_>, end: u64) -> io::Result<Option<u64>> {
    const INDEX_BYTES: u64 = 2 * TOKENS as u64;
    let index = end.saturating_sub(INDEX_BYTES);
    let Some([0, 0, 1..=32, 0]) = file.source.get::<4>(index)? else { return Ok(None) };
    let last = file.source.get::<2>(end - 2)?.map_or(0, u16::from_le_bytes);
    let latest = index.saturating_sub(u64::from(last)) & !7;
    for back in (0..=TOKEN_BYTES_MAX).step_by(8) {
        let tokens = latest.saturating_sub(back);
        if token_index_after(file, tokens)? == Some(index) {
            return Ok(Some(tokens));
        }
    }
    Ok(None)
}

/// Offsets of `count` names and of their markers, which end at `end`.
fn names_before(file: &ElfFile<'_>, end: u64, count: u32) -> io::Result<Option<(u64, u64)>> {
    /// Maximum size of the names after the last marker.
    const REST_BYTES: u64 = 64 << 10;
    const TRIED_MAX: usize = 4;
    if !(SYMBOLS_MIN..SYMBOLS_MAX).contains(&count) {
        return Ok(None);
    }
    let markers = end.saturating_sub((4 * u64::from(count.div_ceil(NAMES_PER_MARKER))).next_multiple_of(8));
    let last = file.source.u32(markers + 4 * u64::from((count - 1) / NAMES_PER_MARKER))?.map_or(0, u64::from);
    let latest = markers.saturating_sub(last) & !7;
    let mut tried = 0;
    for back in (0..REST_BYTES).step_by(8) {
        let names = latest.saturating_sub(back);
        if file.source.u32(names.saturating_sub(8))? != Some(count) {
            continue;
        }
        if markers_after(file, names, count)? == Some(markers) {
            return Ok(Some((names, markers)));
        }
        tried += 1;
        if tried == TRIED_MAX {
            break;
        }
    }
    Ok(None)
}
