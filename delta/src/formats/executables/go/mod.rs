//! Finds references in the Go runtime's function and type tables. These hold 32-bit offsets from a few base addresses,
//! which are recorded only in `moduledata`.

mod functions;
mod module;
mod types;

use std::io;

use super::find::File;
use super::prepared::Prepared;
use super::store::Writer;

pub(super) use functions::SECTIONS;

/// Collects the references that lie in general data sections.
pub(super) fn prepare(file: &File<'_>, out: &mut Prepared) -> io::Result<()> {
    let Some(table) = functions::Table::read(file)? else { return Ok(()) };
    let Some(module) = module::Module::find(file, &table)? else { return Ok(()) };
    functions::prepare(file, &table, &module, out)?;
    types::prepare(file, &module, out)
}

pub(super) fn find_function_table(file: &File<'_>, prepared: &Prepared, out: &mut Writer) -> io::Result<()> {
    let Some(table) = functions::Table::read(file)? else { return Ok(()) };
    let module = module::Module::find(file, &table)?;
    functions::find(file, &table, module.as_ref(), prepared, out)
}
