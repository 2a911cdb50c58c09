//! The fuzz entry for executables.

use super::{Layout, References};
use crate::access::ReadAt;
use crate::fuzz_input::{edit, sample, take, take_part};

/// Fuzzes reference discovery with corrupted executables, and layout decoding with arbitrary bytes.
///
/// # Panics
/// If references overlap, are out of order or lie outside the window.
pub fn references(mut data: &[u8]) {
    let mut old = sample(take(&mut data)).old.clone();
    edit(&mut old, take_part(&mut data));
    let skip = u64::from(take(&mut data)).min(old.size());
    let window = skip..old.size();
    let layout = Layout::read(&old, window.clone()).expect("memory can be read");
    let Some(layout) = layout else { return };
    let _ = Layout::decode(data, &layout, window.clone());
    let encoded = layout.encode(&layout);
    assert!(encoded.is_empty(), "an unchanged layout must encode to nothing");
    let found = References::find(&layout, &old).expect("memory can be read");
    let bytes = u32::try_from(window.end - window.start).expect("BUG: samples are small");
    let mut end = 0;
    for reference in found.within(0..bytes) {
        assert!(reference.at >= end, "references overlap");
        end = reference.at + u32::from(reference.bytes());
        assert!(end <= bytes, "a reference lies outside the window");
    }
}
