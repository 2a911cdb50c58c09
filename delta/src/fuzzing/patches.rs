//! Makes and applies patches in memory.

use std::sync::OnceLock;

use crate::fuzz_input::{NEW_BYTES_MAX, SAMPLES, sample};
use crate::{Effort, Options, ScratchMemory, apply, diff};

/// The patch between the files of that sample.
pub(super) fn sample_patch(which: u8) -> &'static [u8] {
    static PATCHES: [OnceLock<Vec<u8>>; SAMPLES] = [const { OnceLock::new() }; SAMPLES];
    let pair = sample(which);
    PATCHES[usize::from(which) % SAMPLES].get_or_init(|| patch(&pair.old, &pair.new, Effort::Best))
}

pub(super) fn patch(old: &[u8], new: &[u8], effort: Effort) -> Vec<u8> {
    let mut patch = Vec::new();
    let options = Options { effort, ..Options::default() };
    diff(&old, &new, &options, &mut |_| {}, &mut patch).expect("memory can be read and written");
    patch
}

/// `None` if the patch fails.
pub(super) fn applied(old: &[u8], patch: &[u8]) -> Option<Vec<u8>> {
    let mut new = Vec::new();
    let limits = crate::Limits { new_bytes: NEW_BYTES_MAX, ..crate::Limits::default() };
    apply(&old, &patch, &mut new, &ScratchMemory, &limits).is_ok().then_some(new)
}
