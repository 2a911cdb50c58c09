//! Compresses the pieces of snapshots and copies.

use std::io;

/// Higher levels gain little on a database's pages, and an update waits for this.
const LEVEL: i32 = 1;
/// No piece is larger. The limit keeps a damaged one from taking all memory.
const PIECE_MAX: usize = 8 << 20;

pub(crate) fn compress(piece: &[u8]) -> io::Result<Vec<u8>> {
    zstd::bulk::compress(piece, LEVEL)
}

/// Returns `None` if `stored` is damaged.
pub(crate) fn decompress(stored: &[u8]) -> Option<Vec<u8>> {
    let length = zstd::zstd_safe::get_frame_content_size(stored).ok()??;
    let length = usize::try_from(length).ok().filter(|length| *length <= PIECE_MAX)?;
    zstd::bulk::decompress(stored, length).ok()
}
