//! Finds references in Go's function table (pclntab). Each function has offsets into the tables of names, files, lines
//! and frame sizes, and to its funcdata.

use std::io;

use super::module::ModuleData;
use crate::formats::executables::elf::Section;
use crate::formats::executables::find::ElfFile;
use crate::formats::executables::kind::ReferenceKind;
use crate::formats::executables::prepared::PreparedReferences;
use crate::formats::executables::store::Writer;

/// Sections that may hold the table.
pub(in crate::formats::executables) const SECTIONS: [&[u8]; 2] = [b".gopclntab", b".data.rel.ro.gopclntab"];

const MAGIC_1_18: u32 = 0xffff_fff0;
const MAGIC_1_20: u32 = 0xffff_fff1;

/// The pclntab header, with the offsets of its subtables.
pub(super) struct FunctionTable {
    pub(super) at: u64,
    pub(super) address: u64,
    end: u64,
    /// Size of the fixed part of a function entry.
    function_bytes: u64,
    functions: u64,
    pub(super) names: u64,
    units: u64,
    files: u64,
    values: u64,
    index: u64,
}

/// A function's entry.
struct Function {
    at: u64,
    /// Numbers of pcdata and funcdata offsets after the fixed part.
    values: u64,
    datas: u64,
}

/// Further funcdata is ignored.
const FUNCDATA_MAX: usize = 512 << 10;
/// Funcdata indexes.
const STACK_OBJECTS: u64 = 2;
const INLINED_CALLS: u64 = 3;

impl FunctionTable {
    pub(super) fn read(file: &ElfFile<'_>) -> io::Result<Option<Self>> {
        let Some(section) = SECTIONS.iter().find_map(|name| file.section(name)) else { return Ok(None) };
        let at = section.at;
        let magic = file.source.u32(at)?;
        let pointer = file.source.u8(at.saturating_add(7))?;
        let function_bytes = match (magic, pointer) {
            (Some(MAGIC_1_18), Some(8)) => 40,
            (Some(MAGIC_1_20), Some(8)) => 44,
            _ => return Ok(None),
        };
        let mut fields = [0; 8];
        for (number, field) in (0..).zip(&mut fields) {
            *field = file.source.u64(at + 8 + 8 * number)?.unwrap_or(u64::MAX);
        }
        let [functions, _, _, names, units, files, values, index] = fields;
        let end = file.visible(section).end;
        let address = section.address;
        let table = Self { at, address, end, function_bytes, functions, names, units, files, values, index };
        Ok((functions <= section.bytes / function_bytes).then_some(table))
    }

    pub(super) fn is_1_20_or_later(&self) -> bool {
        self.function_bytes > 40
    }

    fn position(&self, file: &ElfFile<'_>, offset: u64) -> Option<u32> {
        file.position(self.at.saturating_add(offset))
    }

    /// Skips entries that are out of order or overlap.
    fn for_each_function(
        &self,
        file: &ElfFile<'_>,
        mut visit: impl FnMut(Function) -> io::Result<()>,
    ) -> io::Result<()> {
        const TABLES_MAX: u32 = 64;
        let index = self.at.saturating_add(self.index);
        let mut end = index;
        for number in 0..self.functions {
            let Some(offset) = file.source.u32(index.saturating_add(8 * number + 4))? else { break };
            let at = index.saturating_add(u64::from(offset));
            if at < end || at.saturating_add(self.function_bytes) > self.end {
                continue;
            }
            let values = file.source.u32(at + 28)?.filter(|values| *values <= TABLES_MAX);
            let datas = file.source.u8(at + self.function_bytes - 1)?;
            let (Some(values), Some(datas)) = (values.map(u64::from), datas.map(u64::from)) else { continue };
            end = at + self.function_bytes + 4 * (values + datas);
            visit(Function { at, values, datas })?;
        }
        Ok(())
    }
}

/// Finds the references in the pclntab section.
pub(super) fn find(
    file: &ElfFile<'_>,
    table: &FunctionTable,
    module: Option<&ModuleData>,
    prepared: &PreparedReferences,
    out: &mut Writer,
) -> io::Result<()> {
    let position = |offset| table.position(file, offset);
    let text = file.section_position(file.section(b".text"));
    let data = module.and_then(|module| file.file_at(module.function_data)).and_then(|at| file.position(at));
    let data = data.or_else(|| file.section_position(file.section(b".rodata")));
    let (Some(text), Some(data), Some(index)) = (text, data, position(table.index)) else { return Ok(()) };
    let (Some(names), Some(units)) = (position(table.names), position(table.units)) else { return Ok(()) };
    let (Some(files), Some(values)) = (position(table.files), position(table.values)) else { return Ok(()) };
    for position in (units..files.max(units)).step_by(4) {
        if file.source.u32(table.at + table.units + u64::from(position - units))? != Some(u32::MAX) {
            out.push(position, ReferenceKind::Based, files);
        }
    }
    for number in 0..=table.functions {
        let Some(position) = position(table.index.saturating_add(8 * number)) else { break };
        out.push(position, ReferenceKind::Based, text);
        if number < table.functions {
            out.push(position.saturating_add(4), ReferenceKind::Based, index);
        }
    }
    table.for_each_function(file, |function| {
        let Some(position) = file.position(function.at) else { return Ok(()) };
        out.push(position, ReferenceKind::Based, text);
        out.push(position + 4, ReferenceKind::Based, names);
        for offset in [16_u32, 20, 24] {
            if file.source.u32(function.at + u64::from(offset))? != Some(0) {
                out.push(position + offset, ReferenceKind::Based, values);
            }
        }
        out.push(position + 32, ReferenceKind::WordIndex, units);
        for number in 0..function.values + function.datas {
            let at = function.at + table.function_bytes + 4 * number;
            let (Some(value), Some(position)) = (file.source.u32(at)?, file.position(at)) else { break };
            if number < function.values && value != 0 {
                out.push(position, ReferenceKind::Based, values);
            }
            if number >= function.values && value != u32::MAX {
                out.push(position, ReferenceKind::Based, data);
            }
        }
        Ok(())
    })?;
    prepared.write(out.end()..u32::MAX, out);
    Ok(())
}

/// Finds the references in funcdata and the function lookup buckets.
pub(super) fn prepare(
    file: &ElfFile<'_>,
    table: &FunctionTable,
    module: &ModuleData,
    out: &mut PreparedReferences,
) -> io::Result<()> {
    let Some(start) = file.file_at(module.function_data) else { return Ok(()) };
    let (Some(names), Some(types)) =
        (table.position(file, table.names), file.file_at(module.types).and_then(|at| file.position(at)))
    else {
        return Ok(());
    };
    // File offsets with the kind in the low two bits: integers sort faster than tuples.
    let mut funcdata: Vec<u64> = Vec::new();
    table.for_each_function(file, |function| {
        for number in 0..function.datas {
            let at = function.at + table.function_bytes + 4 * (function.values + number);
            let offset = file.source.u32(at)?.filter(|offset| *offset != u32::MAX);
            if let Some(offset) = offset.filter(|_| funcdata.len() < FUNCDATA_MAX) {
                let tag = u64::from(number == INLINED_CALLS) << 1 | u64::from(number == STACK_OBJECTS);
                funcdata.push((start + u64::from(offset)) << 2 | tag);
            }
        }
        Ok(())
    })?;
    funcdata.sort_unstable();
    funcdata.dedup();
    for (index, entry) in funcdata.iter().enumerate() {
        let at = entry >> 2;
        let end = funcdata.get(index + 1).map_or(at, |next| next >> 2);
        if entry & 2 != 0 {
            prepare_inlined(file, at..end, names, out);
        }
        if entry & 1 != 0 {
            prepare_objects(file, at..end, types, out)?;
        }
    }
    prepare_buckets(file, table, module, out);
    Ok(())
}

/// Inlined calls are 16 bytes each, with the function's name offset at byte 4.
fn prepare_inlined(
    file: &ElfFile<'_>,
    range: std::ops::Range<u64>,
    names: u32,
    out: &mut PreparedReferences,
) {
    for at in range.clone().step_by(16).take_while(|at| at + 16 <= range.end) {
        if let Some(position) = file.position(at) {
            out.add(position + 4, ReferenceKind::Based, names);
        }
    }
}

/// Stack objects: a count, then 16 bytes each, ending in the offset of the GC pointer mask.
fn prepare_objects(
    file: &ElfFile<'_>,
    range: std::ops::Range<u64>,
    types: u32,
    out: &mut PreparedReferences,
) -> io::Result<()> {
    let count = file.source.u64(range.start)?.unwrap_or(0);
    let at = range.start.saturating_add(8);
    for at in
        (at..range.end).step_by(16).take_while(|at| at + 16 <= range.end).zip(0..count).map(|(at, _)| at)
    {
        if let Some(position) = file.position(at) {
            out.add(position + 12, ReferenceKind::Based, types);
        }
    }
    Ok(())
}

/// One bucket per 4096 bytes of code: the index of its first function, then 16 sub-bucket bytes.
fn prepare_buckets(
    file: &ElfFile<'_>,
    table: &FunctionTable,
    module: &ModuleData,
    out: &mut PreparedReferences,
) {
    const BUCKET_BYTES: usize = 20;
    let Some(start) = file.file_at(module.function_buckets) else { return };
    let Some(index) = table.position(file, table.index) else { return };
    let text = file.section(b".text").map_or(0, |section: &Section| section.bytes);
    // A section without contents may claim any size; buckets beyond the window have no position.
    let in_window = file.layout.window.end.saturating_sub(start).div_ceil(BUCKET_BYTES as u64);
    for number in 0..(text / 4096).min(in_window) {
        if let Some(position) = file.position(start.saturating_add(number * BUCKET_BYTES as u64)) {
            out.add(position, ReferenceKind::FunctionIndex, index);
        }
    }
}
