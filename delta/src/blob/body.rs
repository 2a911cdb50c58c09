//! Makes and applies the bodies of a tree delta by calling the patch engine.

use std::io::{self, Write};

use super::budget::WorkBudget;
use crate::access::{ReadAt, Scratch};
use crate::error::Reason;
use crate::options::Options;
use crate::patch::{self, Body};

/// Encodes `new` against `old`, or on its own if that is smaller. Reports progress in bytes of `new`.
pub(super) fn make(
    old: &dyn ReadAt,
    new: &dyn ReadAt,
    options: &Options,
    on_progress: &mut dyn FnMut(u64),
) -> io::Result<Vec<u8>> {
    let bytes = u128::from(new.size());
    patch::make(old, new, options, &mut |progress| {
        let done = bytes * u128::from(progress.done) / u128::from(progress.total.max(1));
        on_progress(u64::try_from(done).unwrap_or(u64::MAX));
    })
}

/// Writes exactly `bytes` bytes; the caller verifies their digest. Containers are charged to `work` before they are
/// decompressed.
pub(super) fn apply(
    old: &dyn ReadAt,
    body: &dyn ReadAt,
    scratch: &dyn Scratch,
    container_memory_bytes: u64,
    work: &mut WorkBudget,
    out: &mut impl Write,
    bytes: u64,
) -> Result<(), Reason> {
    let located = Body::read_all(body, old.size(), bytes)?;
    work.spend(located.plain_bytes())?;
    located.apply(old, body, scratch, container_memory_bytes, out)
}

/// The transformed bytes that applying this body charges to the work budget.
pub(super) fn plain_bytes(body: &[u8], old_bytes: u64, bytes: u64) -> Result<u64, Reason> {
    Ok(Body::read_all(&body, old_bytes, bytes)?.plain_bytes())
}
