//! Finds the references in a window by dispatching each section of each ELF file to its scanner.

use std::io;
use std::ops::Range;
use std::rc::Rc;

use super::elf::{self, Architecture, ElfHeader, Section};
use super::jump_tables::JumpTableStarts;
use super::kind::ReferenceKind;
use super::layout::Layout;
use super::prepared::PreparedReferences;
use super::references::{ReferenceSource, References};
use super::source::Source;
use super::store::{Dialect, Writer};
use super::{aarch64, btf, data, dynamic, go, kallsyms, kernel, objects, unwind, x86};
use crate::access::ReadAt;

impl References {
    /// Finds and stores all references.
    pub(crate) fn find(layout: &Layout, bytes: &dyn ReadAt) -> io::Result<Self> {
        Self::find_all(layout, bytes, true)
    }

    /// Like `find`, but x86-64 code is scanned on demand.
    pub(crate) fn find_lazily(layout: &Layout, bytes: &dyn ReadAt) -> io::Result<Self> {
        Self::find_all(layout, bytes, false)
    }

    fn find_all(layout: &Layout, bytes: &dyn ReadAt, eager: bool) -> io::Result<Self> {
        let source = Source::new(bytes, 0..bytes.size());
        let mut parts = Vec::new();
        for (index, element) in (0..).zip(&layout.elements) {
            let Some(header) = ElfHeader::read(&source, element.at)? else { continue };
            let mut sections = header.sections(&source)?;
            elf::clear_overlapping(&mut sections);
            if !element.is_relocatable() {
                sections.truncate(LINKED_SECTIONS_MAX);
            }
            let bounds = layout.bounds(index);
            let mut file =
                ElfFile { source: &source, layout, header, sections, bounds, holds_addresses: true };
            if element.is_relocatable() {
                parts.extend(objects::find(&file)?.into_iter().map(ReferenceSource::Stored));
            } else {
                file.holds_addresses = dynamic::holds_addresses(&file)?;
                find_linked(&file, eager, &mut parts)?;
            }
        }
        Ok(Self::new(parts))
    }
}

/// Further sections of a linked file are ignored.
const LINKED_SECTIONS_MAX: usize = 256;

/// An ELF file being scanned.
pub(super) struct ElfFile<'a> {
    pub(super) source: &'a Source<'a>,
    pub(super) layout: &'a Layout,
    pub(super) header: ElfHeader,
    pub(super) sections: Vec<Section>,
    /// The address range it occupies in memory.
    pub(super) bounds: Range<u64>,
    /// Whether relocated words contain addresses rather than zeros.
    pub(super) holds_addresses: bool,
}

impl ElfFile<'_> {
    pub(super) fn section(&self, name: &[u8]) -> Option<&Section> {
        self.sections.iter().find(|section| section.name() == name)
    }

    /// Converts a file offset to a window position.
    pub(super) fn position(&self, file_at: u64) -> Option<u32> {
        self.layout.position_in_window(file_at)
    }

    /// The file range of a section, clipped to the window. Never starts before the section, even if empty.
    pub(super) fn visible(&self, section: &Section) -> Range<u64> {
        let range = section.range();
        let window = &self.layout.window;
        let start = section.at.max(window.start);
        start..range.end.min(window.end).min(self.source.size()).max(start)
    }

    /// Position of a section's first byte.
    pub(super) fn section_position(&self, section: Option<&Section>) -> Option<u32> {
        self.position(section.filter(|section| !section.range().is_empty())?.at)
    }

    /// Converts an address to a file offset.
    pub(super) fn file_at(&self, address: u64) -> Option<u64> {
        let stored =
            self.sections.iter().filter(|section| section.is_loaded() && !section.range().is_empty());
        let mut distances = stored.map(|section| (section, address.wrapping_sub(section.address)));
        let (section, distance) = distances.find(|(section, distance)| *distance < section.bytes)?;
        section.at.checked_add(distance)
    }

    /// Whether addresses are large enough to be distinguished from small integers.
    pub(super) fn has_high_addresses(&self) -> bool {
        const HIGH: u64 = 1 << 20;
        let loaded = self.sections.iter().filter(|section| section.is_loaded() && section.address > 0);
        loaded.map(|section| section.address).min().is_some_and(|lowest| lowest >= HIGH)
    }

    /// Kernels are linked in the upper half of the address space.
    pub(super) fn is_kernel(&self) -> bool {
        self.bounds.end >> 63 == 1
    }

    /// A writer for references from `file_at` onwards.
    pub(super) fn writer(&self, file_at: u64, dialect: Dialect) -> Option<Writer> {
        Some(Writer::new(self.position(file_at)?, self.layout.window_bytes(), dialect))
    }
}

fn find_linked(file: &ElfFile<'_>, eager: bool, parts: &mut Vec<ReferenceSource>) -> io::Result<()> {
    let mut tables = JumpTableStarts::new(file);
    find_code(file, eager, &mut tables, parts)?;
    let mut prepared = PreparedReferences::default();
    go::prepare(file, &mut prepared)?;
    kallsyms::prepare(file, &mut prepared)?;
    prepared.sort();
    let mut lsdas = Vec::new();
    let data = file.sections.iter().filter(|section| !section.is_code());
    // The exception table goes last, because its entries are found through `.eh_frame`.
    let (later, first): (Vec<_>, Vec<_>) = data.partition(|section| section.name() == EXCEPTION_TABLE);
    for section in first.into_iter().chain(later) {
        if file.visible(section).is_empty() {
            continue;
        }
        if let Some(mut writer) = file.writer(file.visible(section).start, Dialect::Data) {
            find_data(file, section, &tables, &prepared, &mut lsdas, &mut writer)?;
            parts.push(ReferenceSource::Stored(writer.finish()));
        }
    }
    if let Some(writer) = find_headers(file) {
        parts.push(ReferenceSource::Stored(writer.finish()));
    }
    if file.is_kernel()
        && let Some(writer) = kernel::find_relocations(file)?
    {
        parts.push(ReferenceSource::Stored(writer.finish()));
    }
    Ok(())
}

fn find_code(
    file: &ElfFile<'_>,
    eager: bool,
    tables: &mut JumpTableStarts,
    parts: &mut Vec<ReferenceSource>,
) -> io::Result<()> {
    let context = Rc::new(x86::FileContext::new(file));
    for section in file.sections.iter().filter(|section| section.is_code()) {
        let start = file.visible(section).start;
        match file.header.machine {
            _ if file.visible(section).is_empty() => {}
            Architecture::X86 => {
                x86::mark_lea_targets(file, section, tables)?;
                let Some(code) = x86::CodeSection::new(file, section, &context) else { continue };
                if !eager {
                    parts.push(ReferenceSource::Code(code));
                } else if let Some(mut writer) = file.writer(start, Dialect::X86) {
                    x86::find(file, &code, &mut writer)?;
                    parts.push(ReferenceSource::Stored(writer.finish()));
                }
            }
            Architecture::Aarch64 => {
                if let Some(mut writer) = file.writer(start, Dialect::Aarch64) {
                    aarch64::find(file, section, tables, &mut writer)?;
                    parts.push(ReferenceSource::Stored(writer.finish()));
                }
            }
        }
    }
    Ok(())
}

const EXCEPTION_TABLE: &[u8] = b".gcc_except_table";

fn find_data(
    file: &ElfFile<'_>,
    section: &Section,
    tables: &JumpTableStarts,
    prepared: &PreparedReferences,
    lsdas: &mut Vec<u64>,
    out: &mut Writer,
) -> io::Result<()> {
    match (section.kind, section.name()) {
        (elf::KIND_RELOCATIONS, _) => dynamic::find_relocations(file, section, out),
        (elf::KIND_PACKED_RELOCATIONS, _) => dynamic::find_packed_relocations(file, section, out),
        (elf::KIND_SYMBOLS | elf::KIND_DYNAMIC_SYMBOLS, _) => dynamic::find_symbols(file, section, out),
        (elf::KIND_GNU_HASH, _) => dynamic::find_gnu_hash(file, section, out),
        (elf::KIND_HASH, _) => dynamic::find_hash(file, section, out),
        (elf::KIND_DYNAMIC, _) => dynamic::find_dynamic(file, section, out),
        (_, b".eh_frame") => unwind::find_frames(file, section, lsdas, out),
        (_, b".eh_frame_hdr") => unwind::find_frame_index(file, section, out),
        (_, b".BTF") => btf::find(file, section, out),
        (_, EXCEPTION_TABLE) => unwind::find_lsda_types(file, section, lsdas, out),
        (_, name) if go::SECTIONS.contains(&name) => go::find_function_table(file, prepared, out),
        _ if !section.is_loaded() => Ok(()),
        _ if file.is_kernel() && kernel::is_offset_table(file, section)? => {
            kernel::find_table(file, section, out)
        }
        _ => data::find(file, section, tables, prepared, out),
    }
}

/// Finds the addresses and offsets in the section headers.
fn find_headers(file: &ElfFile<'_>) -> Option<Writer> {
    let mut writer = file.writer(file.header.section_header_at(0), Dialect::Object)?;
    push_headers(file, &mut writer);
    Some(writer)
}

pub(super) fn push_headers(file: &ElfFile<'_>, out: &mut Writer) {
    let Some(base) = file.position(file.header.at) else { return };
    for (index, section) in (0..).zip(&file.sections) {
        let Some(at) = file.position(file.header.section_header_at(index)) else { break };
        if section.kind == 0 || at.checked_add(elf::SECTION_HEADER_BYTES.into()).is_none() {
            continue;
        }
        if section.is_loaded() && section.address > 0 {
            out.push(at + 16, ReferenceKind::Pointer, 0);
        }
        out.push(at + 24, ReferenceKind::FileOffset, base);
    }
}
