//! Maps GOT slots to the symbols they are bound to.
//!
//! GOT slots, PLT stubs and their relocations all look alike, so such a table also matches itself shifted by one entry.
//! Only the symbol tells the entries apart.

use std::collections::HashMap;
use std::io;

use super::dynamic::{RELOCATION_BYTES, SYMBOL_BYTES, u32_at, u64_at};
use super::elf::{ElfHeader, KIND_RELOCATIONS};
use super::layout::Layout;
use super::source::Source;

/// GLOB_DAT and JUMP_SLOT for x86-64 and AArch64.
const SLOT_TYPES: [u32; 4] = [6, 7, 1025, 1026];

/// Slot position to symbol position.
#[derive(Default)]
pub(super) struct GotAliases(HashMap<u32, u32>);

impl GotAliases {
    pub(super) fn read(layout: &Layout, window: &[u8]) -> Self {
        let mut aliases = Self::default();
        aliases.collect(layout, window).expect("BUG: memory cannot be read");
        aliases
    }

    /// Positions other than GOT slots are returned unchanged.
    pub(super) fn resolve(&self, position: u32) -> u32 {
        self.0.get(&position).copied().unwrap_or(position)
    }

    fn collect(&mut self, layout: &Layout, window: &[u8]) -> io::Result<()> {
        let source = Source::new(&window, 0..window.len() as u64);
        for (index, element) in (0..).zip(&layout.elements) {
            let Some(at) = layout.position_in_window(element.at).filter(|_| !element.is_relocatable()) else {
                continue;
            };
            let Some(header) = ElfHeader::read(&source, u64::from(at))? else { continue };
            let sections = header.sections(&source)?;
            for section in sections.iter().filter(|section| section.kind == KIND_RELOCATIONS) {
                let Some(symbols) = sections.get(section.link as usize) else { continue };
                for number in 0..section.bytes / RELOCATION_BYTES as u64 {
                    let at = section.at.saturating_add(number * RELOCATION_BYTES as u64);
                    let Some(entry) = source.get::<RELOCATION_BYTES>(at)? else { break };
                    let symbol = u64::from(u32_at(&entry, 12)) * SYMBOL_BYTES as u64;
                    let symbol = u32::try_from(symbols.at.saturating_add(symbol));
                    let slot = layout.position_of(index, u64_at(&entry, 0));
                    let is_slot = SLOT_TYPES.contains(&u32_at(&entry, 8));
                    if let (Ok(symbol), Some(slot), true) = (symbol, slot, is_slot) {
                        self.0.insert(slot, symbol);
                    }
                }
            }
        }
        Ok(())
    }
}
