//! Size and memory limits. Every size read from untrusted input is checked against one before allocation.

/// Longest [`TreePath`](crate::TreePath) or link target. Leaves part of Linux's `PATH_MAX` (4,096) for the slot
/// directory.
pub const PATH_BYTES_MAX: usize = 1024;
/// Longest path component (Linux's `NAME_MAX`).
pub const NAME_BYTES_MAX: usize = 255;
/// Entries per tree.
pub const ENTRIES_MAX: u32 = 262_144;
/// Enough for about 900,000 chunks, or 58 GB of files.
pub const TREE_ENCODING_BYTES_MAX: usize = 32 << 20;
/// Total size of a tree's files (1 TiB).
pub const TREE_BYTES_MAX: u64 = 1 << 40;

/// New files up to this size are diffed in memory; larger ones are read on demand.
pub(crate) const LOADED_BYTES_MAX: u64 = 64 << 20;

/// Total size of a new file's sources, if it has several.
pub(crate) const SOURCES_BYTES_MAX: u64 = WINDOW_BYTES_MAX as u64;
/// Source files per new file.
pub(crate) const SOURCES_MAX: usize = 8;
/// A group's sources are loaded into memory up to this total size, since there may be too many to keep open.
pub(crate) const BASE_LOADED_BYTES_MAX: u64 = 8 << 20;
/// The work budget of a tree delta is this multiple of both trees' sizes, plus [`WORK_BASE_BYTES`]. It counts each
/// group's sources and decompressed containers. Real deltas stay far below it; a hostile one could name large sources
/// for many small files.
pub(crate) const WORK_FACTOR: u64 = 16;
/// The fixed part of the work budget: even a small tree may hold files that decompress a thousandfold.
pub(crate) const WORK_BASE_BYTES: u64 = 2 * PLAIN_BYTES_MAX;
/// Uncompressed size of a delta's plan.
pub(crate) const PLAN_BYTES_MAX: usize = 16 << 20;

/// The buffer that files are read, hashed and copied through.
pub(crate) const BUFFER_BYTES: usize = 128 << 10;

/// Peak memory of [`apply`](crate::apply) for any file size, excluding container recompression.
/// [`apply_tree`](crate::apply_tree) adds 8 MiB of small old files, the plan and both trees (at most a few times
/// [`TREE_ENCODING_BYTES_MAX`]).
pub const APPLY_MEMORY_BYTES: usize = 64 << 20;

const _: () = assert!(
    (1 << LITERALS_WINDOW_LOG)
        + 3 * (1 << NUMBERS_WINDOW_LOG)
        + PRIMER_BYTES_MAX
        + 3 * 12 * REGIONS_MAX as usize
        + REFERENCES_BYTES_MAX
        + 16 * BUFFER_BYTES
        <= APPLY_MEMORY_BYTES
);
const _: () = assert!((1 << WHOLE_WINDOW_LOG) + 16 * BUFFER_BYTES <= APPLY_MEMORY_BYTES);

/// Size of either side of a patch window. Larger files use several windows.
pub const WINDOW_BYTES_MAX: u32 = 256 << 20;
/// Regions per window. The applier keeps them all, in both old and new order.
pub(crate) const REGIONS_MAX: u32 = 1 << 19;
/// Memory for one window's references. Those that do not fit are not predicted.
pub(crate) const REFERENCES_BYTES_MAX: usize = 26 << 20;
/// Memory for the field notes taken while a WebAssembly module is widened.
pub(crate) const NOTES_BYTES_MAX: usize = 16 << 20;
const _: () = assert!(NOTES_BYTES_MAX <= REFERENCES_BYTES_MAX);
/// Only the last window may produce less.
pub(crate) const WINDOW_BYTES_MIN: u64 = 16 << 20;
/// Windows per patch.
pub(crate) const WINDOWS_MAX: u64 = 1 << 16;
/// Size of the preset dictionary for a window's literals.
pub(crate) const PRIMER_BYTES_MAX: usize = 2 << 20;
/// Log2 of the compression window for a whole-file body.
pub(crate) const WHOLE_WINDOW_LOG: u32 = 25;
/// Larger files are not searched for containers, because the search is in memory.
pub(crate) const OPENED_FILE_BYTES_MAX: u64 = 256 << 20;
/// Size of a file with its containers decompressed, in scratch space.
pub(crate) const PLAIN_BYTES_MAX: u64 = 4 << 30;
/// Size of the encoded list of tensor pairs.
pub(crate) const PAIRS_BYTES_MAX: u64 = 2 << 20;
/// Size of the encoded description of a file's containers.
pub(crate) const CHAIN_BYTES_MAX: u64 = 24 << 20;
/// Size of a window's encoded layout.
pub(crate) const LAYOUT_BYTES_MAX: u64 = 4 << 20;
/// A window's streams may be compressed as one up to this total size.
pub(crate) const JOINED_BYTES_MAX: u64 = 64 << 10;
/// Log2 of the compression window for number streams.
pub(crate) const NUMBERS_WINDOW_LOG: u32 = 21;
/// Log2 of the compression window for literals.
pub(crate) const LITERALS_WINDOW_LOG: u32 = 23;

/// Default memory for containers, on top of [`APPLY_MEMORY_BYTES`]. Enough for an xz compressor with a 32 MiB
/// dictionary, as used for Linux kernels.
pub const CONTAINER_MEMORY_BYTES: u64 = 416 << 20;

/// The caller's limits. A delta that exceeds them is rejected before anything is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub delta_bytes: u64,
    /// Size of the new file, or total size of the new tree.
    pub new_bytes: u64,
    /// Entries in the new tree.
    pub entries: u32,
    /// Memory for decompressing and recompressing containers, on top of [`APPLY_MEMORY_BYTES`].
    pub container_memory_bytes: u64,
}

impl Default for Limits {
    /// Generous limits, for a caller that has already checked the signed sizes against free disk space.
    fn default() -> Self {
        Self {
            delta_bytes: 16 << 30,
            new_bytes: 16 << 30,
            entries: ENTRIES_MAX,
            container_memory_bytes: CONTAINER_MEMORY_BYTES,
        }
    }
}
