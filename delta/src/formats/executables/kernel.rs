//! Finds references specific to Linux kernels: tables of self-relative offsets, and relocations appended to the ELF
//! file.

use std::io;
use std::ops::Range;

use super::elf::Section;
use super::find::ElfFile;
use super::kind::{ReferenceKind, signed};
use super::store::{Dialect, Writer};

/// Known tables, which the heuristic may miss: section name, words per entry, and a bit mask of the words that are
/// offsets.
const TABLES: [(&[u8], usize, u8); 8] = [
    (b"__ksymtab", 3, 0b111),
    (b"__ksymtab_gpl", 3, 0b111),
    (b"__ex_table", 3, 0b011),
    (b"__bug_table", 3, 0b011),
    (b".altinstructions", 3, 0b011),
    (b".pci_fixup", 4, 0b1000),
    (b".smp_locks", 1, 1),
    (b".orc_unwind_ip", 1, 1),
];
/// Smaller values are taken to be plain integers.
const SHORTEST_DISTANCE: i64 = 256;

/// Whether a section is a known table or over 30% of its words are self-relative offsets into code.
pub(super) fn is_offset_table(file: &ElfFile<'_>, section: &Section) -> io::Result<bool> {
    if TABLES.iter().any(|(name, ..)| section.name() == *name) {
        return Ok(true);
    }
    let code: Vec<Range<u64>> = file
        .sections
        .iter()
        .filter(|section| section.is_code() && section.is_loaded())
        .map(|section| section.address..section.address.saturating_add(section.bytes))
        .collect();
    let mut all = 0_u64;
    let mut into_code = 0_u64;
    for_each_word(file, section, |_, address, word| {
        let target = address.wrapping_add(signed(u64::from(word)));
        all += 1;
        into_code += u64::from(word != 0 && code.iter().any(|code| code.contains(&target)));
    })?;
    Ok(all > 8 && into_code * 10 > all * 3)
}

pub(super) fn find_table(file: &ElfFile<'_>, section: &Section, out: &mut Writer) -> io::Result<()> {
    let known = TABLES.iter().find(|(name, ..)| section.name() == *name);
    let (words_each, distances) = known.map_or((1, 1), |(_, words, distances)| (*words, *distances));
    let mut number = 0;
    for_each_word(file, section, |position, address, word| {
        let is_distance = distances >> (number % words_each) & 1 == 1;
        number += 1;
        let distance = signed(u64::from(word));
        let target = address.wrapping_add(distance);
        if is_distance && distance.cast_signed().abs() > SHORTEST_DISTANCE && file.bounds.contains(&target) {
            out.push(position, ReferenceKind::SelfRelative, 0);
        }
    })
}

fn for_each_word(
    file: &ElfFile<'_>,
    section: &Section,
    mut visit: impl FnMut(u32, u64, u32),
) -> io::Result<()> {
    let range = file.visible(section);
    let address = section.address.wrapping_add(range.start - section.at);
    let first = range.start + address.wrapping_neg() % 4;
    file.source.for_each_piece(first..range.end, 0, |at, bytes, _| {
        let address = section.address.wrapping_add(at - section.at);
        let positions = file.position(at).map_or(0..0, |position| position..u32::MAX).step_by(4);
        let (words, _) = bytes.as_chunks();
        for ((position, word), distance) in positions.zip(words).zip((0..).step_by(4)) {
            visit(position, address.wrapping_add(distance), u32::from_le_bytes(*word));
        }
        4 * words.len()
    })
}

/// The payload of a compressed kernel has relocations after the ELF file: sign-extended 32-bit addresses.
pub(super) fn find_relocations(file: &ElfFile<'_>) -> io::Result<Option<Writer>> {
    let sections = file.sections.iter().map(|section| section.range().end);
    let headers = file.header.section_header_at(file.header.sections);
    let start = sections.fold(headers, u64::max).next_multiple_of(4);
    let end = file.layout.window.end.min(file.source.size());
    let alone = start < end && file.layout.elements.len() == 1;
    let Some(mut writer) = file.writer(start, Dialect::X86).filter(|_| alone) else { return Ok(None) };
    file.source.for_each_piece(start..end, 0, |at, bytes, _| {
        let positions = file.position(at).map_or(0..0, |position| position..u32::MAX).step_by(4);
        let (words, _) = bytes.as_chunks();
        for (position, word) in positions.zip(words) {
            if file.bounds.contains(&signed(u64::from(u32::from_le_bytes(*word)))) {
                writer.push(position, ReferenceKind::SignedPointer, 0);
            }
        }
        4 * words.len()
    })?;
    Ok(Some(writer))
}
