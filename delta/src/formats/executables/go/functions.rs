//! Finds references in Go's function table (pclntab). Each function has offsets into the tables of names, files, lines
//! and frame sizes, and to its funcdata.

use std::io;

use super::module::Module;
use crate::formats::executables::elf::Section;
use crate::formats::executables::find::File;
use crate::formats::executables::kind::Kind;
use crate::formats::executables::prepared::Prepared;
use crate::formats::executables::store::Writer;

/// Sections that may hold the table.
pub(in crate::formats::executables) const SECTIONS: [&[u8]; 2] = [b".gopclntab", b".data.rel.ro.gopclntab"];

const MAGIC_1_18: u32 = 0xffff_fff0;
const MAGIC_1_20: u32 = 0xffff_fff1;

/// The pclntab header, with the offsets of its subtables.
pub(super) struct Table {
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
const BLOBS_MAX: usize = 512 << 10;
/// Funcdata indexes.
const STACK_OBJECTS: u64 = 2;
const INLINED_CALLS: u64 = 3;

impl Table {
    pub(super) fn read(file: &File<'_>) -> io::Result<Option<Self>> {
        let Some(section) = SECTIONS.iter().find_map(|name| file.section(name)) else { return Ok(None) };
        let at = section.at;
        let (magic, pointer) = (file.source.u32(at)?, file.source.u8(at.saturating_add(7))?);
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

    pub(super) fn is_recent(&self) -> bool {
        self.function_bytes > 40
    }

    fn place(&self, file: &File<'_>, offset: u64) -> Option<u32> {
        file.place(self.at.saturating_add(offset))
    }

    /// Skips entries that are out of order or overlap.
    fn each(&self, file: &File<'_>, mut visit: impl FnMut(Function) -> io::Result<()>) -> io::Result<()> {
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
    file: &File<'_>,
    table: &Table,
    module: Option<&Module>,
    prepared: &Prepared,
    out: &mut Writer,
) -> io::Result<()> {
    let place = |offset| table.place(file, offset);
    let text = file.place_of(file.section(b".text"));
    let data = module.and_then(|module| file.file_at(module.function_data)).and_then(|at| file.place(at));
    let data = data.or_else(|| file.place_of(file.section(b".rodata")));
    let (Some(text), Some(data), Some(index)) = (text, data, place(table.index)) else { return Ok(()) };
    let (Some(names), Some(units)) = (place(table.names), place(table.units)) else { return Ok(()) };
    let (Some(files), Some(values)) = (place(table.files), place(table.values)) else { return Ok(()) };
    for place in (units..files.max(units)).step_by(4) {
        if file.source.u32(table.at + table.units + u64::from(place - units))? != Some(u32::MAX) {
            out.push(place, Kind::Based, files);
        }
    }
    for number in 0..=table.functions {
        let Some(place) = place(table.index.saturating_add(8 * number)) else { break };
        out.push(place, Kind::Based, text);
        if number < table.functions {
            out.push(place.saturating_add(4), Kind::Based, index);
        }
    }
    table.each(file, |function| {
        let Some(place) = file.place(function.at) else { return Ok(()) };
        out.push(place, Kind::Based, text);
        out.push(place + 4, Kind::Based, names);
        for offset in [16_u32, 20, 24] {
            if file.source.u32(function.at + u64::from(offset))? != Some(0) {
                out.push(place + offset, Kind::Based, values);
            }
        }
        out.push(place + 32, Kind::Word, units);
        for number in 0..function.values + function.datas {
            let at = function.at + table.function_bytes + 4 * number;
            let (Some(value), Some(place)) = (file.source.u32(at)?, file.place(at)) else { break };
            if number < function.values && value != 0 {
                out.push(place, Kind::Based, values);
            }
            if number >= function.values && value != u32::MAX {
                out.push(place, Kind::Based, data);
            }
        }
        Ok(())
    })?;
    prepared.write(out.end()..u32::MAX, out);
    Ok(())
}

/// Finds the references in funcdata and the function lookup buckets.
pub(super) fn prepare(file: &File<'_>, table: &Table, module: &Module, out: &mut Prepared) -> io::Result<()> {
    let Some(start) = file.file_at(module.function_data) else { return Ok(()) };
    let (Some(names), Some(types)) =
        (table.place(file, table.names), file.file_at(module.types).and_then(|at| file.place(at)))
    else {
        return Ok(());
    };
    // File offsets with the kind in the low two bits: integers sort faster than tuples.
    let mut blobs: Vec<u64> = Vec::new();
    table.each(file, |function| {
        for number in 0..function.datas {
            let at = function.at + table.function_bytes + 4 * (function.values + number);
            let offset = file.source.u32(at)?.filter(|offset| *offset != u32::MAX);
            if let Some(offset) = offset.filter(|_| blobs.len() < BLOBS_MAX) {
                let is = u64::from(number == INLINED_CALLS) << 1 | u64::from(number == STACK_OBJECTS);
                blobs.push((start + u64::from(offset)) << 2 | is);
            }
        }
        Ok(())
    })?;
    blobs.sort_unstable();
    blobs.dedup();
    for (index, blob) in blobs.iter().enumerate() {
        let at = blob >> 2;
        let end = blobs.get(index + 1).map_or(at, |next| next >> 2);
        if blob & 2 != 0 {
            prepare_inlined(file, at..end, names, out);
        }
        if blob & 1 != 0 {
            prepare_objects(file, at..end, types, out)?;
        }
    }
    prepare_buckets(file, table, module, out);
    Ok(())
}

/// Inlined calls are 16 bytes each, with the function's name offset at byte 4.
fn prepare_inlined(file: &File<'_>, range: std::ops::Range<u64>, names: u32, out: &mut Prepared) {
    for at in range.clone().step_by(16).take_while(|at| at + 16 <= range.end) {
        if let Some(place) = file.place(at) {
            out.add(place + 4, Kind::Based, names);
        }
    }
}

/// Stack objects: a count, then 16 bytes each, ending in the offset of the GC pointer mask.
fn prepare_objects(
    file: &File<'_>,
    range: std::ops::Range<u64>,
    types: u32,
    out: &mut Prepared,
) -> io::Result<()> {
    let count = file.source.u64(range.start)?.unwrap_or(0);
    let at = range.start.saturating_add(8);
    for at in
        (at..range.end).step_by(16).take_while(|at| at + 16 <= range.end).zip(0..count).map(|(at, _)| at)
    {
        if let Some(place) = file.place(at) {
            out.add(place + 12, Kind::Based, types);
        }
    }
    Ok(())
}

/// One bucket per 4096 bytes of code: the index of its first function, then 16 sub-bucket bytes.
fn prepare_buckets(file: &File<'_>, table: &Table, module: &Module, out: &mut Prepared) {
    const BUCKET_BYTES: usize = 20;
    let Some(start) = file.file_at(module.function_buckets) else { return };
    let Some(index) = table.place(file, table.index) else { return };
    let text = file.section(b".text").map_or(0, |section: &Section| section.bytes);
    for number in 0..text / 4096 {
        if let Some(place) = file.place(start.saturating_add(number * BUCKET_BYTES as u64)) {
            out.add(place, Kind::Function, index);
        }
    }
}
