//! The fuzz entry and seeds for bitcode.

use std::io::Read;

use super::{Narrower, WideReader, samples};
use crate::fuzz_input::{edit, take, take_part};

/// Fuzzes with corrupted modules and with arbitrary bytes as a wide form.
///
/// # Panics
/// If a module widens but does not round-trip.
pub fn bitcode(mut data: &[u8]) {
    let mut module = samples::any(take(&mut data));
    edit(&mut module, take_part(&mut data));
    assert_round_trip(&module);
    if let Some(module) = narrowed(data) {
        assert_round_trip(&module);
    }
}

fn assert_round_trip(module: &[u8]) {
    let Some(blocks) = super::count_blocks(module) else { return };
    let mut wide = Vec::new();
    let mut rest = module;
    if WideReader::new(&mut rest, blocks).read_to_end(&mut wide).is_ok() {
        let packed = &module[..module.len() - rest.len()];
        assert_eq!(narrowed(&wide).as_deref(), Some(packed), "module does not round-trip");
    }
}

fn narrowed(wide: &[u8]) -> Option<Vec<u8>> {
    let mut narrower = Narrower::default();
    narrower.feed(wide).then(|| narrower.finish())?
}

/// The wide form of a sample module other than `samples::any(seed)`.
pub(crate) fn wide(seed: u8) -> Vec<u8> {
    let module = samples::any(seed + 8);
    let blocks = super::count_blocks(&module).expect("BUG: sample is not a module");
    let mut wide = Vec::new();
    WideReader::new(&module[..], blocks).read_to_end(&mut wide).expect("BUG: a sample does not widen");
    wide
}
