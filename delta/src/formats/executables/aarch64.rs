//! Finds references in AArch64 code: branches and PC-relative addresses.
//!
//! A data address takes two instructions: ADRP loads the page, then an ADD, load or store adds the page offset. Both
//! have the same target, so the scan looks ahead from each ADRP for its partner.

use std::io;

use super::elf::Section;
use super::find::ElfFile;
use super::jump_tables::JumpTableStarts;
use super::kind::{ReferenceKind, branch_offset, signed};
use super::store::Writer;
use super::target::{page_offset, split_immediate};

const PAGE_SHIFT: u32 = 12;
const WORD_BYTES: usize = 4;
/// How many instructions after ADRP are searched for its partner.
const PAIR_WORDS_MAX: usize = 12;
const REGISTERS: usize = 32;
/// Plausible reach of conditional branches and literal loads.
const NEAR_BYTES: u32 = 64 << 10;

pub(super) fn find(
    file: &ElfFile<'_>,
    section: &Section,
    _: &mut JumpTableStarts,
    out: &mut Writer,
) -> io::Result<()> {
    let range = file.visible(section);
    let first = range.start + (range.start - section.at).wrapping_neg() % 4;
    let lookahead = PAIR_WORDS_MAX * WORD_BYTES;
    let mut pages = [None; REGISTERS];
    file.source.for_each_piece(first..range.end, lookahead, |at, bytes, last| {
        let Some(position) = file.position(at) else { return bytes.len() };
        let address = section.address.wrapping_add(at - section.at);
        let (words, _) = bytes.as_chunks::<WORD_BYTES>();
        let count = if last { words.len() } else { words.len().saturating_sub(PAIR_WORDS_MAX) };
        for (index, step) in (0..count).zip((0_u32..).step_by(WORD_BYTES)) {
            let scan = Scan { file, words: &words[index..] };
            scan.scan_instruction(
                position.wrapping_add(step),
                address.wrapping_add(u64::from(step)),
                &mut pages,
                out,
            );
        }
        count * WORD_BYTES
    })
}

struct Scan<'a> {
    file: &'a ElfFile<'a>,
    words: &'a [[u8; WORD_BYTES]],
}

impl Scan<'_> {
    fn word_at(&self, index: usize) -> Option<u32> {
        self.words.get(index).map(|word| u32::from_le_bytes(*word))
    }

    fn scan_instruction(
        &self,
        position: u32,
        address: u64,
        pages: &mut [Option<u64>; REGISTERS],
        out: &mut Writer,
    ) {
        let Some(word) = self.word_at(0) else { return };
        let to = word as usize & 31;
        let from = word as usize >> 5 & 31;
        let long = u64::from(word);
        if is_branch(word) {
            let target = address.wrapping_add(signed(branch_offset(long, 0, 26).into()));
            if self.file.bounds.contains(&target) {
                out.push(position, ReferenceKind::Branch26, 0);
            }
        } else if is_short_branch(word) {
            if is_near(branch_offset(long, 5, 19)) {
                out.push(position, ReferenceKind::Branch19, 0);
            }
        } else if is_bit_branch(word) {
            out.push(position, ReferenceKind::Branch14, 0);
        } else if is_adr(word) {
            if is_near(low(split_immediate(long))) {
                out.push(position, ReferenceKind::Adr, 0);
            }
        } else if is_adrp(word) {
            let distance = split_immediate(u64::from(word)) << PAGE_SHIFT;
            let page = (address >> PAGE_SHIFT << PAGE_SHIFT).wrapping_add(distance);
            pages[to] = self.file.bounds.contains(&page).then_some(page);
            if let (Some(_), Some(within)) = (pages[to], self.paired_offset(to)) {
                out.push(position, ReferenceKind::Adrp, within);
            }
        } else if adds_page_offset(word) {
            let first = self.file.bounds.start >> PAGE_SHIFT;
            if let Some(page) = pages[from].and_then(|page| u32::try_from((page >> PAGE_SHIFT) - first).ok())
            {
                out.push(position, ReferenceKind::PageOffset, page);
            }
            // A load or ADD overwrites the page in its destination register.
            if word & 0x3f40_0000 != 0x3900_0000 {
                pages[to] = None;
            }
        }
    }

    /// The page offset added by the first instruction that uses `register` as its base.
    fn paired_offset(&self, register: usize) -> Option<u32> {
        let words = (1..PAIR_WORDS_MAX).map_while(|index| self.word_at(index));
        let using = |word: &u32| adds_page_offset(*word) && *word as usize >> 5 & 31 == register;
        let word =
            words.take_while(|word| !(is_adrp(*word) && *word as usize & 31 == register)).find(using)?;
        u32::try_from(page_offset(u64::from(word))).ok()
    }
}

/// A longer displacement would leave the function, so the word is probably data.
fn is_near(distance: u32) -> bool {
    distance.cast_signed().unsigned_abs() < NEAR_BYTES
}

fn low(long: u64) -> u32 {
    let [a, b, c, d, ..] = long.to_le_bytes();
    u32::from_le_bytes([a, b, c, d])
}

/// B and BL.
fn is_branch(word: u32) -> bool {
    word & 0x7c00_0000 == 0x1400_0000
}

/// B.cond, CBZ and CBNZ, and loads relative to the program counter.
fn is_short_branch(word: u32) -> bool {
    word & 0xff00_0000 == 0x5400_0000
        || word & 0x7e00_0000 == 0x3400_0000
        || word & 0x3b00_0000 == 0x1800_0000
}

/// TBZ and TBNZ.
fn is_bit_branch(word: u32) -> bool {
    word & 0x7e00_0000 == 0x3600_0000
}

fn is_adr(word: u32) -> bool {
    word & 0x9f00_0000 == 0x1000_0000
}

fn is_adrp(word: u32) -> bool {
    word & 0x9f00_0000 == 0x9000_0000
}

/// ADD of an immediate without a shift, and loads and stores with an offset.
fn adds_page_offset(word: u32) -> bool {
    word & 0xffc0_0000 == 0x9100_0000 || word & 0x3b00_0000 == 0x3900_0000
}
