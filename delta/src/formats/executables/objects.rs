//! Finds references in relocatable objects such as kernel modules, whose relocations and symbols are section-relative.

use std::io;

use super::btf;
use super::dynamic::{SYMBOL_BYTES, for_each_entry, u32_at, u64_at};
use super::elf::{KIND_RELOCATIONS, KIND_SYMBOLS, Section};
use super::find::{ElfFile, push_headers};
use super::kind::ReferenceKind;
use super::store::{Dialect, ReferenceList, Writer};

/// Size of a `__versions` entry: a checksum and a symbol name.
const VERSION_BYTES: usize = 64;

pub(super) fn find(file: &ElfFile<'_>) -> io::Result<Option<ReferenceList>> {
    let mut order: Vec<&Section> = file.sections.iter().collect();
    order.sort_by_key(|section| section.at);
    let start = file.header.at.max(file.layout.window.start);
    let Some(mut writer) = file.writer(start, Dialect::Object) else { return Ok(None) };
    let mut headers_done = false;
    for section in order {
        if section.at > file.header.section_header_at(0) && !headers_done {
            push_headers(file, &mut writer);
            headers_done = true;
        }
        match section.kind {
            KIND_RELOCATIONS => find_relocations(file, section, &mut writer)?,
            KIND_SYMBOLS => find_symbols(file, section, &mut writer)?,
            _ => match section.name() {
                b".BTF" => btf::find(file, section, &mut writer)?,
                b"__versions" => find_checksums::<VERSION_BYTES>(file, section, &mut writer)?,
                b"__kcrctab" | b"__kcrctab_gpl" => find_checksums::<4>(file, section, &mut writer)?,
                _ => {}
            },
        }
    }
    if !headers_done {
        push_headers(file, &mut writer);
    }
    Ok(Some(writer.finish()))
}

fn find_relocations(file: &ElfFile<'_>, section: &Section, out: &mut Writer) -> io::Result<()> {
    const SECTION_SYMBOL: u8 = 3;
    let target = file.section_position(file.sections.get(section.info as usize));
    let symbols = file.sections.get(section.link as usize).filter(|other| other.kind == KIND_SYMBOLS);
    let Some((symbols, first)) = symbols.zip(file.section_position(symbols)) else { return Ok(()) };
    for_each_entry::<24>(file, section, |_, position, entry| {
        if let Some(target) = target {
            out.push(position, ReferenceKind::LongBased, target);
        }
        out.push(position + 12, ReferenceKind::SymbolIndex, first);
        let at = symbols.at.saturating_add(u64::from(u32_at(entry, 12)) * SYMBOL_BYTES as u64);
        let Some(symbol) = file.source.get::<8>(at)? else { return Ok(()) };
        let [kind, _, low, high] = u32_at(&symbol, 4).to_le_bytes();
        if kind & 15 == SECTION_SYMBOL {
            let named = file.sections.get(usize::from(u16::from_le_bytes([low, high])));
            if let Some(named) = file.section_position(named) {
                out.push(position + 16, ReferenceKind::LongBased, named);
            }
        }
        Ok(())
    })
}

fn find_symbols(file: &ElfFile<'_>, section: &Section, out: &mut Writer) -> io::Result<()> {
    let names = file.section_position(file.sections.get(section.link as usize));
    for_each_entry::<SYMBOL_BYTES>(file, section, |_, position, entry| {
        if let Some(names) = names.filter(|_| u32_at(entry, 0) > 0) {
            out.push(position, ReferenceKind::Based, names);
        }
        let [_, _, low, high] = u32_at(entry, 4).to_le_bytes();
        let home = file.sections.get(usize::from(u16::from_le_bytes([low, high])));
        if let Some(home) = file.section_position(home) {
            out.push(position + 8, ReferenceKind::LongBased, home);
            if u64_at(entry, 16) > 0 {
                out.push(position + 16, ReferenceKind::LongLength, 0);
            }
        }
        Ok(())
    })
}

/// Each `N`-byte entry starts with a symbol checksum.
fn find_checksums<const N: usize>(file: &ElfFile<'_>, section: &Section, out: &mut Writer) -> io::Result<()> {
    for_each_entry::<N>(file, section, |_, position, _| {
        out.push(position, ReferenceKind::Checksum, 0);
        Ok(())
    })
}
