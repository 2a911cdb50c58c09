//! Finds LEA instructions that point into read-only data, where jump tables may start. The tables precede the code, so
//! this runs up front. It matches a byte pattern because full decoding would take ten times as long.

use std::io;
use std::ops::Range;

use crate::formats::executables::elf::Section;
use crate::formats::executables::find::ElfFile;
use crate::formats::executables::jump_tables::JumpTableStarts;
use crate::formats::executables::kind::signed;

/// REX.W, opcode, ModRM and a 32-bit displacement.
const LEA_BYTES: usize = 7;

pub(in crate::formats::executables) fn mark_lea_targets(
    file: &ElfFile<'_>,
    section: &Section,
    tables: &mut JumpTableStarts,
) -> io::Result<()> {
    let constants = read_only_ranges(file);
    if constants.is_empty() {
        return Ok(());
    }
    file.source.for_each_piece(file.visible(section), LEA_BYTES - 1, |at, bytes, last| {
        let until = if last { bytes.len() } else { bytes.len().saturating_sub(LEA_BYTES - 1) };
        let address = section.address.wrapping_add(at - section.at);
        for_each_lea(bytes, |at, distance| {
            let target = address.wrapping_add((at + LEA_BYTES) as u64).wrapping_add(signed(distance.into()));
            for (range, position) in constants.iter().filter(|(range, _)| range.contains(&target)) {
                let within = u32::try_from(target - range.start).unwrap_or(u32::MAX);
                tables.mark(position.saturating_add(within));
            }
        });
        until
    })
}

/// Address range and start position of each read-only data section in the window.
fn read_only_ranges(file: &ElfFile<'_>) -> Vec<(Range<u64>, u32)> {
    let sections = file.sections.iter();
    let constants =
        sections.filter(|section| section.is_loaded() && !section.is_code() && !section.is_writable());
    let ranges = constants.filter_map(|section| {
        let visible = file.visible(section);
        let address = |at: u64| section.address.wrapping_add(at - section.at);
        Some((address(visible.start)..address(visible.end), file.position(visible.start)?))
    });
    ranges.collect()
}

/// Visits what looks like `lea register, [rip + distance]`.
fn for_each_lea(code: &[u8], mut visit: impl FnMut(usize, u32)) {
    const STRIDE: usize = 32;
    let looks_like =
        |rex: u8, opcode: u8, modrm: u8| (rex & 0xf8 == 0x48) & (opcode == 0x8d) & (modrm & 0xc7 == 5);
    let mut at = 0;
    while let Some(window) = code.get(at..at + STRIDE + 2) {
        let triples = window.iter().zip(&window[1..]).zip(&window[2..]);
        // Nearly all strides have no match, and this branch-free check takes only a few instructions.
        let any = triples.fold(false, |any, ((rex, opcode), modrm)| any | looks_like(*rex, *opcode, *modrm));
        if any {
            visit_triples(code, at..at + STRIDE, looks_like, &mut visit);
        }
        at += STRIDE;
    }
    visit_triples(code, at..code.len(), looks_like, &mut visit);
}

fn visit_triples(
    code: &[u8],
    range: Range<usize>,
    looks_like: impl Fn(u8, u8, u8) -> bool,
    visit: &mut impl FnMut(usize, u32),
) {
    for at in range {
        if let Some([rex, opcode, modrm, distance @ ..]) =
            code.get(at..).and_then(<[u8]>::first_chunk::<LEA_BYTES>)
            && looks_like(*rex, *opcode, *modrm)
        {
            visit(at, u32::from_le_bytes(*distance));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn lea_is_found_at_any_offset(
            mut code in proptest::collection::vec(any::<u8>(), 0..200),
            positions in proptest::collection::vec((any::<proptest::sample::Index>(), any::<u32>()), 0..4),
        ) {
            for (position, distance) in positions {
                if code.len() >= LEA_BYTES {
                    let at = position.index(code.len() - LEA_BYTES + 1);
                    code[at..at + 3].copy_from_slice(&[0x4c, 0x8d, 0x2d]);
                    code[at + 3..at + LEA_BYTES].copy_from_slice(&distance.to_le_bytes());
                }
            }
            let mut found = Vec::new();
            for_each_lea(&code, |at, distance| found.push((at, distance)));
            let expected: Vec<_> = code.windows(LEA_BYTES).enumerate().filter_map(|(at, bytes)| match *bytes {
                [0x48..=0x4f, 0x8d, modrm, a, b, c, d] if modrm & 0xc7 == 5 => {
                    Some((at, u32::from_le_bytes([a, b, c, d])))
                }
                _ => None,
            }).collect();
            prop_assert_eq!(found, expected);
        }
    }
}
