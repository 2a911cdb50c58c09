//! The fuzz entry and seeds for bitcode.

use std::io::Read;

use super::{Narrower, Widened, samples};
use crate::fuzzing::script::{edit, take, take_part};

/// Modules of bitcode in which anything may be wrong, and any bytes as the wide form of one: what widens comes back.
///
/// # Panics
/// When it does not.
pub fn bitcode(mut data: &[u8]) {
    let mut module = samples::any(take(&mut data));
    edit(&mut module, take_part(&mut data));
    comes_back(&module);
    if let Some(module) = narrowed(data) {
        comes_back(&module);
    }
}

fn comes_back(module: &[u8]) {
    let Some(blocks) = super::blocks(module) else { return };
    let (mut wide, mut rest) = (Vec::new(), module);
    if Widened::new(&mut rest, blocks).read_to_end(&mut wide).is_ok() {
        let packed = &module[..module.len() - rest.len()];
        assert_eq!(narrowed(&wide).as_deref(), Some(packed), "a module comes back as another");
    }
}

fn narrowed(wide: &[u8]) -> Option<Vec<u8>> {
    let mut narrower = Narrower::default();
    narrower.feed(wide).then(|| narrower.finish())?
}

/// Another module's wide form.
pub(crate) fn wide(lot: u8) -> Vec<u8> {
    let module = samples::any(lot + 8);
    let blocks = super::blocks(&module).expect("BUG: a sample is no module");
    let mut wide = Vec::new();
    Widened::new(&module[..], blocks).read_to_end(&mut wide).expect("BUG: a sample does not widen");
    wide
}
