//! Finds references in the Go runtime's function and type tables. These hold 32-bit offsets from a few base addresses,
//! which are recorded only in `moduledata`.

mod functions;
mod module;
mod types;

use std::io;

use super::find::ElfFile;
use super::prepared::PreparedReferences;
use super::store::Writer;

pub(super) use functions::SECTIONS;

/// Collects the references that lie in general data sections.
pub(super) fn prepare(file: &ElfFile<'_>, out: &mut PreparedReferences) -> io::Result<()> {
    let Some(table) = functions::FunctionTable::read(file)? else { return Ok(()) };
    let Some(module) = module::ModuleData::find(file, &table)? else { return Ok(()) };
    functions::prepare(file, &table, &module, out)?;
    types::prepare(file, &module, out)
}

pub(super) fn find_function_table(
    file: &ElfFile<'_>,
    prepared: &PreparedReferences,
    out: &mut Writer,
) -> io::Result<()> {
    let Some(table) = functions::FunctionTable::read(file)? else { return Ok(()) };
    let module = module::ModuleData::find(file, &table)?;
    functions::find(file, &table, module.as_ref(), prepared, out)
}
