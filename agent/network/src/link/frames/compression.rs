//! Compresses a stream's batches against the ones before them.
//!
//! A fact alone hardly shrinks, but it repeats the ids, keys and wide integers of earlier ones. A zstd stream would take
//! tens of KiB for each link. So a stream keeps only its last bytes, and borrows its thread's context for each batch.

use std::cell::RefCell;

use zstd::zstd_safe::{self, CCtx, DCtx};

/// Both ends must keep the same number of bytes, so this is part of the protocol.
const HISTORY_BYTES: usize = 4 * 1024;
const LEVEL: i32 = 1;
/// Below this, zstd's headers take what it could save.
const COMPRESSED_BYTES_MIN: usize = 32;
/// Every zstd frame begins with these bytes, so they are not sent.
const MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The longest header of a zstd frame, without [`MAGIC`].
const HEADER_BYTES_MAX: usize = 14;

thread_local! {
    static COMPRESSOR: RefCell<CCtx<'static>> = RefCell::new(CCtx::create());
    static DECOMPRESSOR: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
}

/// The end of the batches that a stream has carried.
#[derive(Default)]
pub(super) struct History(Vec<u8>);

impl History {
    pub(super) fn remember(&mut self, batch: &[u8]) {
        let newest = &batch[batch.len().saturating_sub(HISTORY_BYTES)..];
        let surplus = (self.0.len() + newest.len()).saturating_sub(HISTORY_BYTES);
        self.0.drain(..surplus);
        self.0.reserve_exact(newest.len());
        self.0.extend_from_slice(newest);
        // zstd would parse a history that happens to begin like a trained dictionary.
        if let Some(first) = self.0.first_mut() {
            *first = 0;
        }
    }

    /// Returns `None` unless the batch gets shorter.
    pub(super) fn compress(&self, batch: &[u8]) -> Option<Vec<u8>> {
        if batch.len() < COMPRESSED_BYTES_MIN {
            return None;
        }
        let mut compressed: Vec<u8> = Vec::with_capacity(zstd_safe::compress_bound(batch.len()));
        COMPRESSOR
            .with_borrow_mut(|context| context.compress_using_dict(&mut compressed, batch, &self.0, LEVEL))
            .ok()?;
        compressed.drain(..MAGIC.len());
        (compressed.len() < batch.len()).then_some(compressed)
    }

    /// Returns `None` unless the bytes yield exactly `size`. No more than that is ever written.
    pub(super) fn decompress(&self, compressed: &[u8], size: usize) -> Option<Vec<u8>> {
        let whole = [&MAGIC[..], compressed].concat();
        let mut batch: Vec<u8> = Vec::with_capacity(size);
        DECOMPRESSOR
            .with_borrow_mut(|context| context.decompress_using_dict(&mut batch, &whole, &self.0))
            .ok()?;
        (batch.len() == size).then_some(batch)
    }
}

/// Returns the size that a compressed batch claims to have.
pub(super) fn declared_size(compressed: &[u8]) -> Option<usize> {
    let header = [&MAGIC[..], &compressed[..compressed.len().min(HEADER_BYTES_MAX)]].concat();
    let size = zstd_safe::get_frame_content_size(&header).ok()??;
    usize::try_from(size).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_stays_small() {
        let mut history = History::default();
        for size in [3_000, 100, 3_000, 100_000, 1] {
            history.remember(&vec![1; size]);
            assert!(history.0.capacity() <= HISTORY_BYTES);
        }
    }

    #[test]
    fn a_history_is_never_taken_for_a_trained_dictionary() {
        let batch = [0x37, 0xa4, 0x30, 0xec].repeat(50);
        let mut history = History::default();
        history.remember(&batch);
        let compressed = history.compress(&batch).unwrap();
        assert_eq!(history.decompress(&compressed, batch.len()), Some(batch));
    }
}
