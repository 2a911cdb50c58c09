//! Locates and parses Go's `moduledata`, which holds the base addresses of the runtime tables.

use std::io;

use super::functions::FunctionTable;
use crate::formats::executables::dynamic::u64_at;
use crate::formats::executables::elf::Section;
use crate::formats::executables::find::ElfFile;

/// Word indexes in `moduledata`.
const FUNCTION_BUCKETS: usize = 19;
const TEXT: usize = 22;
const TYPES: usize = 37;
const TYPES_END: usize = 38;
const FUNCTION_DATA: usize = 40;
const WORDS_ADDED_IN_1_20: usize = 2;
const WORDS: usize = 41;

/// Base addresses.
pub(super) struct ModuleData {
    pub(super) text: u64,
    pub(super) types: u64,
    pub(super) types_end: u64,
    /// Base of funcdata offsets.
    pub(super) function_data: u64,
    /// Lookup table with the first function in each 4096 bytes of code.
    pub(super) function_buckets: u64,
}

impl ModuleData {
    /// Searches for its first two words: the addresses of the function table and of the function names.
    pub(super) fn find(file: &ElfFile<'_>, table: &FunctionTable) -> io::Result<Option<Self>> {
        const SECTIONS: [&[u8]; 3] = [b".go.module", b".noptrdata", b".data"];
        let signature = [table.address, table.address.wrapping_add(table.names)];
        for name in SECTIONS {
            let Some(section) = file.section(name) else { continue };
            if let Some(at) = find_pair(file, section, signature)? {
                return Self::read(file, table, at);
            }
        }
        Ok(None)
    }

    fn read(file: &ElfFile<'_>, table: &FunctionTable, at: u64) -> io::Result<Option<Self>> {
        let mut words = [0; WORDS];
        for (number, word) in (0..).zip(&mut words) {
            let Some(value) = file.source.u64(at + 8 * number)? else { return Ok(None) };
            *word = value;
        }
        let word = |number: usize| {
            let number = if number > TEXT && !table.is_1_20_or_later() {
                number - WORDS_ADDED_IN_1_20
            } else {
                number
            };
            words[number]
        };
        let module = Self {
            text: word(TEXT),
            types: word(TYPES),
            types_end: word(TYPES_END),
            function_data: word(FUNCTION_DATA),
            function_buckets: word(FUNCTION_BUCKETS),
        };
        let sane = file.bounds.contains(&module.text) && file.bounds.contains(&module.types);
        Ok((sane && module.types <= module.types_end).then_some(module))
    }
}

/// File offset of the first occurrence of two adjacent words.
fn find_pair(file: &ElfFile<'_>, section: &Section, pair: [u64; 2]) -> io::Result<Option<u64>> {
    let mut found = None;
    file.source.for_each_piece(file.visible(section), 16, |at, bytes, last| {
        let until = if last { bytes.len().saturating_sub(15) } else { bytes.len().saturating_sub(16) };
        if found.is_none() {
            let within = (0..until).step_by(8).find(|within| {
                let rest = bytes.get(*within..).unwrap_or_default();
                u64_at(rest, 0) == pair[0] && u64_at(rest, 8) == pair[1]
            });
            found = within.map(|within| at + within as u64);
        }
        until.next_multiple_of(8).min(bytes.len())
    })?;
    Ok(found)
}
