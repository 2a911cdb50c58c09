//! Finds references in unwind tables: `.eh_frame`, its index, and the exception handling data (LSDAs) in
//! `.gcc_except_table`.

use std::io;
use std::ops::Range;

use super::dynamic::for_each_entry;
use super::elf::Section;
use super::find::ElfFile;
use super::kind::{ReferenceKind, signed};
use super::store::Writer;

/// DWARF pointer encodings: `DW_EH_PE_pcrel | DW_EH_PE_sdata4`, `DW_EH_PE_indirect` and `DW_EH_PE_omit`.
const RELATIVE: u8 = 0x1b;
const INDIRECT: u8 = 0x80;
const OMIT: u8 = 0xff;

/// Limit per file.
const LSDAS_MAX: usize = 768 << 10;

/// A common information entry, shared by the frame description entries (FDEs) that point to it.
#[derive(Clone, Copy)]
struct Cie {
    at: u64,
    function_encoding: u8,
    lsda_encoding: u8,
    /// Whether FDEs have augmentation data after the address range.
    augmented: bool,
    /// File offset of the pointer to the personality routine.
    personality_at: Option<u64>,
}

/// Scans `.eh_frame` and appends the file offsets of the LSDAs to `lsdas`.
pub(super) fn find_frames(
    file: &ElfFile<'_>,
    section: &Section,
    lsdas: &mut Vec<u64>,
    out: &mut Writer,
) -> io::Result<()> {
    let end = file.visible(section).end;
    let mut at = section.at;
    let mut cie = None;
    while at.checked_add(8).is_some_and(|next| next <= end) {
        let Some(bytes) = file.source.u32(at)?.filter(|bytes| !matches!(*bytes, 0 | u32::MAX)) else { break };
        let Some(next) = at.checked_add(4 + u64::from(bytes)).filter(|next| *next <= end) else { break };
        let id = file.source.u32(at + 4)?.unwrap_or(0);
        if id == 0 {
            cie = read_cie(file, at, next)?;
            if let Some(position) = cie.and_then(|cie| cie.personality_at).and_then(|at| file.position(at)) {
                out.push(position, ReferenceKind::SelfRelative, 0);
            }
        } else {
            let cie_at = (at + 4).wrapping_sub(u64::from(id));
            if cie.is_none_or(|cie| cie.at != cie_at) {
                cie = read_cie(file, cie_at, end)?;
            }
            if let Some(cie) = cie.filter(|_| bytes >= 12) {
                let found = find_frame(file, section, at, &cie, out)?;
                lsdas.extend(found.filter(|_| lsdas.len() < LSDAS_MAX));
            }
        }
        at = next;
    }
    Ok(())
}

/// Scans one FDE and returns the file offset of its LSDA.
fn find_frame(
    file: &ElfFile<'_>,
    section: &Section,
    at: u64,
    cie: &Cie,
    out: &mut Writer,
) -> io::Result<Option<u64>> {
    let Some(position) = file.position(at) else { return Ok(None) };
    out.push(position + 4, ReferenceKind::Backward, 0);
    if cie.function_encoding != RELATIVE {
        return Ok(None);
    }
    out.push(position + 8, ReferenceKind::SelfRelative, 0);
    out.push(position + 12, ReferenceKind::Length, 0);
    let length = file.source.u8(at + 16)?.unwrap_or(0);
    if cie.augmented && cie.lsda_encoding == RELATIVE && (4..0x80).contains(&length) {
        let lsda_offset = file.source.u32(at + 17)?.unwrap_or(0);
        if lsda_offset > 0 {
            out.push(position + 17, ReferenceKind::SelfRelative, 0);
            let address = section.address.wrapping_add(at + 17 - section.at);
            return Ok(file.file_at(address.wrapping_add(signed(u64::from(lsda_offset)))));
        }
    }
    Ok(None)
}

fn read_cie(file: &ElfFile<'_>, at: u64, end: u64) -> io::Result<Option<Cie>> {
    const LETTERS_MAX: usize = 8;
    let mut cie =
        Cie { at, function_encoding: 0, lsda_encoding: OMIT, augmented: false, personality_at: None };
    let (Some(id), Some(version)) =
        (file.source.u32(at.wrapping_add(4))?, file.source.u8(at.wrapping_add(8))?)
    else {
        return Ok(None);
    };
    if id != 0 || !matches!(version, 1 | 3 | 4) {
        return Ok(None);
    }
    let mut cursor = at + 9;
    let mut augmentation = Vec::new();
    while let Some(letter) = file.source.u8(cursor)?.filter(|letter| *letter != 0) {
        augmentation.push(letter);
        cursor += 1;
        if augmentation.len() > LETTERS_MAX || cursor >= end {
            return Ok(None);
        }
    }
    cursor += 1;
    // Skip the code alignment, data alignment and return address register.
    for _ in 0..3 {
        (_, cursor) = read_uleb128(file, cursor)?;
    }
    for letter in augmentation {
        let encoding = file.source.u8(cursor)?.unwrap_or(0);
        match letter {
            b'z' => {
                cie.augmented = true;
                (_, cursor) = read_uleb128(file, cursor)?;
            }
            b'R' => {
                cie.function_encoding = encoding;
                cursor += 1;
            }
            b'L' => {
                cie.lsda_encoding = encoding;
                cursor += 1;
            }
            b'P' if encoding & !INDIRECT == RELATIVE => {
                cie.personality_at = Some(cursor + 1);
                cursor += 5;
            }
            b'S' | b'B' => {}
            _ => break,
        }
    }
    Ok(Some(cie))
}

/// Scans `.eh_frame_hdr`: a pointer to `.eh_frame`, then pairs of function and FDE offsets relative to the section.
pub(super) fn find_frame_index(file: &ElfFile<'_>, section: &Section, out: &mut Writer) -> io::Result<()> {
    const HEADER_BYTES: u64 = 12;
    const ENCODINGS: u32 = u32::from_le_bytes([1, RELATIVE, 3, 0x3b]);
    let Some(base) = file.section_position(Some(section)) else { return Ok(()) };
    if file.source.u32(section.at)? != Some(ENCODINGS) {
        return Ok(());
    }
    out.push(base + 4, ReferenceKind::SelfRelative, 0);
    let at = section.at.saturating_add(HEADER_BYTES);
    let part = Section { at, bytes: section.bytes.saturating_sub(HEADER_BYTES), ..*section };
    for_each_entry::<4>(file, &part, |_, position, _| {
        out.push(position, ReferenceKind::Based, base);
        Ok(())
    })
}

/// Scans the type table at the end of each LSDA. The rest is function-relative and does not change when code moves.
pub(super) fn find_lsda_types(
    file: &ElfFile<'_>,
    section: &Section,
    lsdas: &mut Vec<u64>,
    out: &mut Writer,
) -> io::Result<()> {
    let range = file.visible(section);
    lsdas.retain(|at| range.contains(at));
    lsdas.sort_unstable();
    lsdas.dedup();
    let writable = file.sections.iter().filter(|other| other.is_loaded() && other.is_writable());
    let writable: Vec<_> = writable
        .filter(|other| !other.range().is_empty())
        .map(|other| other.address..other.address.saturating_add(other.bytes))
        .collect();
    for (index, at) in lsdas.iter().enumerate() {
        let Some(types) = read_types(file, *at)? else { continue };
        let next = lsdas.get(index + 1).copied().unwrap_or(range.end);
        let end = types.end.min(next);
        let mut first = end;
        // The type table is indexed backwards from its end.
        while let Some(before) = first.checked_sub(4).filter(|before| *before >= types.start) {
            let Some(distance) = file.source.u32(before)? else { break };
            let address = section.address.wrapping_add(before - section.at);
            let target = address.wrapping_add(signed(u64::from(distance)));
            let is_type = distance == 0 || writable.iter().any(|range| range.contains(&target));
            if !is_type || end - before > TYPES_BYTES_MAX {
                break;
            }
            first = before;
        }
        for at in (first..end).step_by(4) {
            if let (Some(position), Some(1..)) = (file.position(at), file.source.u32(at)?) {
                out.push(position, ReferenceKind::SelfRelative, 0);
            }
        }
    }
    Ok(())
}

/// Larger type tables are implausible.
const TYPES_BYTES_MAX: u64 = 4096;

/// The range of an LSDA that may hold its type table.
fn read_types(file: &ElfFile<'_>, at: u64) -> io::Result<Option<Range<u64>>> {
    let Some([landing, types]) = file.source.get::<2>(at)? else { return Ok(None) };
    if landing != OMIT || types & !INDIRECT != RELATIVE {
        return Ok(None);
    }
    let (distance, at) = read_uleb128(file, at + 2)?;
    let end = at.saturating_add(distance);
    let (calls, at) = read_uleb128(file, at + 1)?;
    let start = at.saturating_add(calls);
    Ok((start < end).then_some(start..end))
}

/// Returns the value and the offset after it.
fn read_uleb128(file: &ElfFile<'_>, mut at: u64) -> io::Result<(u64, u64)> {
    let mut number = 0_u64;
    for shift in [0, 7, 14, 21, 28] {
        let byte = file.source.u8(at)?.unwrap_or(0);
        at = at.saturating_add(1);
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            break;
        }
    }
    Ok((number, at))
}
