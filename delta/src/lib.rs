//! Binary deltas between files and between trees of files, and content-defined chunks.
//!
//! This crate opens no files and uses no clock or network. It starts threads only to make deltas, up to
//! [`Options::threads`].
//!
//! - A [`Tree`] is the canonical index of a version's files, identified by its digest. [`scan()`] builds one and
//!   [`verify`] checks files against it.
//! - A **chunk** is a content-defined range of a file ([`chunks`]), identified by its BLAKE3 digest.
//!   [`build_from_chunks`] assembles a tree from chunks.
//! - A **delta** turns one tree into another ([`diff_trees`], [`apply_tree`]), or one file into another ([`diff`],
//!   [`apply`]). [`apply_chain`] applies several in one operation.
//!
//! The caller provides file access through [`ReadTree`], [`WriteTree`] and [`ReadAt`], and [`Scratch`] space for data
//! that does not fit in memory.
//!
//! # How a delta is made
//! 1. Known formats are transformed (`formats/`). Wheels, tarballs, packages and kernel images are decompressed, to be
//!    recompressed to the same bytes. WebAssembly integers get fixed widths. Tensors are coded as weight differences.
//! 2. Similar regions of the two files are found with a suffix array, as in bsdiff, then optimised together by cost
//!    (`matching/`).
//! 3. Addresses and derived fields are predicted from how the regions moved (`formats/executables/`, `models/`). Both
//!    sides predict identically, so only mispredictions are stored.
//! 4. The rest is split into streams by kind, each compressed with the best method for it (`windows/`, `codec/`).
//!
//! # Cargo features
//! Each file format is a feature: `executables`, `containers`, `bitcode` (which needs `containers`), `wasm` and `tensors`.
//! The default, `all-formats`, has them all. A build without a format makes generic deltas of such files, which every
//! build applies, and refuses a delta that needs it with [`Reason::MissingFeature`].
//!
//! # Guarantees
//! - **All input is untrusted.** Every size is checked against [`Limits`] or a named constant before allocation. Bad
//!   input gives an error with a [`Fault`], never a panic or a wrong result.
//! - **Output is verified.** A delta's tree digests are checked before anything is written, and each file's digest
//!   before [`WriteTree::finish`].
//! - **Applying streams** on one thread, in at most [`APPLY_MEMORY_BYTES`] plus the trees. Recompressing containers may
//!   add [`Limits::container_memory_bytes`].
//! - **Making a delta needs up to about ten times the larger file in memory.** Files above [`WINDOW_BYTES_MAX`] are
//!   processed in windows and need no more. Large or quantised weights are [streamed](is_streamed) in a few megabytes.
//! - **A file delta is at most 64 bytes larger than the `zstd -19` output** for the new file, unless it is streamed.
//! - **Output is deterministic**, whatever the thread count. Deltas do depend on the cargo features.
//! - **File formats are reached only through `Format` and `formats/registry.rs`.** Their markers in a delta never
//!   change. `swell` is always built with all formats.
//!
//! # The formats
//! All integers are little-endian; each format has a magic and a version. A tree, format 1, or 2 if anything in it is
//! private:
//!
//! | bytes | what |
//! |---|---|
//! | 6, 2 | `GSTREE`, 1 or 2 |
//! | 4 | number of entries, then each: |
//! | 1 | kind: 0 directory, 1 symbolic link, 2 file, 3 executable file, 4 private directory, 5 private file |
//! | 2 + n | path: length, UTF-8; strictly ascending |
//! | 2 | private: permission bits, not world-readable |
//! | 2 + n | link: target: length, UTF-8 |
//! | 8, 32 | file: size, BLAKE3 |
//! | 4 | file: number of chunks, then each: |
//! | 4, 32 | size, BLAKE3 |
//!
//! A delta between trees (`GSDELT`, format 3) is described in `blob/mod.rs`; a single-file patch (`GSPT`, format 6) in
//! `patch/mod.rs`, its body in `patch/body.rs` and `windows/header.rs`.

// Shared code has helpers that only some formats call, and must not name those formats. The full build finds dead code.
#![cfg_attr(not(feature = "all-formats"), allow(dead_code, unused_imports))]

mod access;
mod assemble;
mod blob;
mod block_filter;
mod chunk;
mod codec;
mod error;
mod formats;
#[cfg(any(all(test, feature = "all-formats"), feature = "fuzzing"))]
mod fuzz_input;
#[cfg(any(all(test, feature = "all-formats"), feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzzing;
mod hashing;
pub mod inspect;
mod inspection;
mod limits;
mod matching;
#[cfg(any(test, feature = "fuzzing"))]
mod memory;
mod models;
mod numbers;
mod options;
mod patch;
mod progress;
mod reading;
mod route;
mod scan;
mod tree;
mod windows;

pub use access::{
    Listed, ListedKind, OpenFile, ReadAt, ReadTree, Scratch, ScratchFile, ScratchMemory, WriteTree,
};
pub use assemble::build_from_chunks;
pub use blake3::Hash;
pub use blob::{DELTA_MAGIC, DELTA_VERSION, DeltaSummary, DiffError, apply_tree, diff_trees, forecast};
pub use chunk::{CHUNK_BYTES_AVERAGE, CHUNK_BYTES_MAX, CHUNK_BYTES_MIN, Chunk, chunks};
pub use error::{ApplyError, Fault, Reason};
pub use formats::streaming::{is_streamed, is_truncated};
pub use limits::{
    APPLY_MEMORY_BYTES, CONTAINER_MEMORY_BYTES, ENTRIES_MAX, Limits, NAME_BYTES_MAX, PATH_BYTES_MAX,
    TREE_BYTES_MAX, TREE_ENCODING_BYTES_MAX, WINDOW_BYTES_MAX,
};
pub use options::{Effort, Options};
pub use patch::{Applied, PATCH_MAGIC, PATCH_VERSION, apply, diff};
pub use progress::Progress;
pub use reading::Reading;
pub use route::{CHAIN_STEPS_MAX, ChainStep, apply_chain, chain_target};
pub use scan::{ScanError, VerifyError, index_file, scan, verify};
pub use tree::{
    ChunkRef, Entry, EntryKind, PathError, Private, TREE_MAGIC, TREE_VERSION, TREE_VERSION_PRIVATE, Tree,
    TreeError, TreePath,
};
