//! Finds references in dynamic linking sections: relocations, symbols, hash tables and `.dynamic`.

use std::io;

use super::elf::{KIND_DYNAMIC_SYMBOLS, KIND_RELOCATIONS, KIND_SYMBOLS, Section};
use super::find::ElfFile;
use super::kind::ReferenceKind;
use super::store::Writer;

pub(super) const RELOCATION_BYTES: usize = 24;
pub(super) const SYMBOL_BYTES: usize = 24;

/// Visits each table entry in the window with its file offset and position.
pub(super) fn for_each_entry<const N: usize>(
    file: &ElfFile<'_>,
    section: &Section,
    mut visit: impl FnMut(u64, u32, &[u8; N]) -> io::Result<()>,
) -> io::Result<()> {
    let visible = file.visible(section);
    let skipped = (visible.start - section.at).div_ceil(N as u64);
    let mut at = section.at.saturating_add(skipped * N as u64);
    while at.checked_add(N as u64).is_some_and(|end| end <= visible.end) {
        if let (Some(position), Some(entry)) = (file.position(at), file.source.get::<N>(at)?) {
            visit(at, position, &entry)?;
        }
        at += N as u64;
    }
    Ok(())
}

pub(super) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    bytes.get(at..).and_then(<[u8]>::first_chunk).map_or(0, |long| u64::from_le_bytes(*long))
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    bytes.get(at..).and_then(<[u8]>::first_chunk).map_or(0, |short| u32::from_le_bytes(*short))
}

/// RELA entries: address, symbol index and addend.
pub(super) fn find_relocations(file: &ElfFile<'_>, section: &Section, out: &mut Writer) -> io::Result<()> {
    /// Types whose addend is an address: RELATIVE and IRELATIVE for x86-64 and AArch64.
    const ADDRESS_TYPES: [u32; 4] = [8, 37, 1027, 1032];
    let symbols = file.sections.get(section.link as usize);
    let symbols = file.section_position(symbols.filter(|symbols| is_symbols(symbols)));
    for_each_entry::<RELOCATION_BYTES>(file, section, |_, position, entry| {
        if file.bounds.contains(&u64_at(entry, 0)) {
            out.push(position, ReferenceKind::Pointer, 0);
        }
        if let Some(symbols) = symbols.filter(|_| u32_at(entry, 12) > 0) {
            out.push(position + 12, ReferenceKind::SymbolIndex, symbols);
        }
        if ADDRESS_TYPES.contains(&u32_at(entry, 8)) && file.bounds.contains(&u64_at(entry, 16)) {
            out.push(position + 16, ReferenceKind::Pointer, 0);
        }
        Ok(())
    })
}

/// Samples whether relocated words contain their addends. Some linkers leave them zero; then a value that looks like an
/// address is just a number.
pub(super) fn holds_addresses(file: &ElfFile<'_>) -> io::Result<bool> {
    const RELATIVE_TYPES: [u32; 2] = [8, 1027];
    const SAMPLES: u64 = 64;
    let is_relocations = |section: &&Section| section.kind == KIND_RELOCATIONS && section.is_loaded();
    let Some(section) = file.sections.iter().find(is_relocations) else { return Ok(true) };
    let count = section.bytes / RELOCATION_BYTES as u64;
    let mut matching = 0;
    let mut sampled = 0;
    for sample in 0..SAMPLES.min(count) {
        let at = section.at.saturating_add(count * sample / SAMPLES * RELOCATION_BYTES as u64);
        let Some(entry) = file.source.get::<RELOCATION_BYTES>(at)? else { break };
        let offset = file.file_at(u64_at(&entry, 0)).filter(|_| RELATIVE_TYPES.contains(&u32_at(&entry, 8)));
        if let Some(offset) = offset {
            sampled += 1;
            matching += u64::from(file.source.u64(offset)? == Some(u64_at(&entry, 16)));
        }
    }
    Ok(2 * matching >= sampled)
}

/// RELR entries: addresses, each followed by bitmaps for the subsequent words.
pub(super) fn find_packed_relocations(
    file: &ElfFile<'_>,
    section: &Section,
    out: &mut Writer,
) -> io::Result<()> {
    for_each_entry::<8>(file, section, |_, position, entry| {
        let value = u64::from_le_bytes(*entry);
        if value & 1 == 0 && file.bounds.contains(&value) {
            out.push(position, ReferenceKind::Pointer, 0);
        }
        Ok(())
    })
}

fn is_symbols(section: &Section) -> bool {
    matches!(section.kind, KIND_SYMBOLS | KIND_DYNAMIC_SYMBOLS)
}

/// Symbols: name, address and size.
pub(super) fn find_symbols(file: &ElfFile<'_>, section: &Section, out: &mut Writer) -> io::Result<()> {
    const THREAD_LOCAL: u8 = 6;
    let names = file.section_position(file.sections.get(section.link as usize));
    for_each_entry::<SYMBOL_BYTES>(file, section, |_, position, entry| {
        if let Some(names) = names.filter(|_| u32_at(entry, 0) > 0) {
            out.push(position, ReferenceKind::Based, names);
        }
        let [kind, _, low, high] = u32_at(entry, 4).to_le_bytes();
        let defined = (low, high) != (0, 0) && high != 0xff && kind & 15 != THREAD_LOCAL;
        if defined && file.bounds.contains(&u64_at(entry, 8)) {
            out.push(position + 8, ReferenceKind::Pointer, 0);
            if u64_at(entry, 16) > 0 {
                out.push(position + 16, ReferenceKind::LongLength, 0);
            }
        }
        Ok(())
    })
}

/// The buckets of `.gnu.hash` are symbol indexes.
pub(super) fn find_gnu_hash(file: &ElfFile<'_>, section: &Section, out: &mut Writer) -> io::Result<()> {
    const HEADER_BYTES: usize = 16;
    let Some(symbols) = file.section_position(file.sections.get(section.link as usize)) else {
        return Ok(());
    };
    let Some(header) = file.source.get::<HEADER_BYTES>(section.at)? else { return Ok(()) };
    let buckets = u64::from(u32_at(&header, 0));
    let filter = u64::from(u32_at(&header, 8));
    let start = HEADER_BYTES as u64 + filter * 8;
    let end = start + buckets * 4;
    if end > section.bytes {
        return Ok(());
    }
    let part = Section { at: section.at.saturating_add(start), bytes: end - start, ..*section };
    find_symbol_indexes(file, &part, symbols, out)
}

/// In the SysV hash table, everything after the two counts is a symbol index.
pub(super) fn find_hash(file: &ElfFile<'_>, section: &Section, out: &mut Writer) -> io::Result<()> {
    const HEADER_BYTES: u64 = 8;
    let Some(symbols) = file.section_position(file.sections.get(section.link as usize)) else {
        return Ok(());
    };
    let at = section.at.saturating_add(HEADER_BYTES);
    let part = Section { at, bytes: section.bytes.saturating_sub(HEADER_BYTES), ..*section };
    find_symbol_indexes(file, &part, symbols, out)
}

fn find_symbol_indexes(
    file: &ElfFile<'_>,
    section: &Section,
    symbols: u32,
    out: &mut Writer,
) -> io::Result<()> {
    for_each_entry::<4>(file, section, |_, position, entry| {
        if u32::from_le_bytes(*entry) > 0 {
            out.push(position, ReferenceKind::SymbolIndex, symbols);
        }
        Ok(())
    })
}

/// `.dynamic` entries: tag and value.
pub(super) fn find_dynamic(file: &ElfFile<'_>, section: &Section, out: &mut Writer) -> io::Result<()> {
    /// Tags whose value is an address.
    const ADDRESSES: [u64; 16] =
        [3, 4, 5, 6, 7, 12, 13, 23, 25, 26, 32, 36, 0x6fff_fef5, 0x6fff_fff0, 0x6fff_fffc, 0x6fff_fffe];
    for_each_entry::<16>(file, section, |_, position, entry| {
        if ADDRESSES.contains(&u64_at(entry, 0)) && file.bounds.contains(&u64_at(entry, 8)) {
            out.push(position + 8, ReferenceKind::Pointer, 0);
        }
        Ok(())
    })
}
