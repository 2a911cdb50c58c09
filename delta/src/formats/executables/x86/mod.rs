//! Finds references in x86-64 code: call and jump targets, RIP-relative operands and, in position-dependent files,
//! absolute addresses.
//!
//! `code` drives the scan and `fields` classifies operands. `lanes`, `steps` and `quick` are table-driven fast paths;
//! `decode` and `opcodes` handle every instruction. `loads` finds candidate jump tables.

mod code;
mod decode;
mod fields;
mod lanes;
mod loads;
mod opcodes;
mod quick;
mod steps;

use std::io;

use super::find::ElfFile;
use super::store::Writer;
use crate::models::Piece;

use decode::INSTRUCTION_BYTES_MAX;
use lanes::LEAD_BYTES;

pub(super) use code::CodeSection;
pub(super) use fields::FileContext;
pub(super) use lanes::Lanes;
pub(super) use loads::mark_lea_targets;

/// Finds all references of a section of code.
pub(super) fn find(file: &ElfFile<'_>, code: &CodeSection, out: &mut Writer) -> io::Result<()> {
    let at = |position: u32| file.layout.window.start + u64::from(position);
    let range = code.range();
    let mut position = range.start;
    let mut before = Vec::new();
    let mut lanes = Lanes::default();
    file.source.for_each_piece(at(range.start)..at(range.end), INSTRUCTION_BYTES_MAX, |_, bytes, last| {
        // An empty region, so that no displacement is skipped.
        let piece = Piece { region: position..position, at: position, bytes, before: &before };
        code.visit(&piece, &mut lanes, &mut |reference| {
            out.push(reference.at, reference.kind, reference.base);
        });
        let done = if last { bytes.len() } else { bytes.len().saturating_sub(INSTRUCTION_BYTES_MAX) };
        before.clear();
        before.extend_from_slice(bytes.get(done.saturating_sub(LEAD_BYTES)..done).unwrap_or_default());
        position = position.saturating_add(u32::try_from(done).unwrap_or(u32::MAX));
        done
    })
}
