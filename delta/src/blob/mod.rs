//! Self-contained deltas between trees: [`diff_trees`] makes one and [`apply_tree`] applies it.
//!
//! Files are identified by entry index. Sizes and digests are in the two trees and are not repeated. Empty files cost
//! no bytes, nor do unchanged ones, which are copied from the first old file with the same digest.
//!
//! All other files are in **groups**, each with one **body**. A group is one new file or many small ones, made from up
//! to eight old files or many small ones. Format 3, integers little-endian:
//!
//! | bytes | what |
//! |---|---|
//! | 6 | `GSDELT` |
//! | 2 | format: 3 |
//! | 32 | the old tree's digest |
//! | 32 | the new tree's digest |
//! | … | the groups' bodies, one after another |
//! | … | the index: a patch that makes the new tree's encoding from the old tree's |
//! | … | the plan: a body with an empty base |
//! | 4, 4 | sizes of the new tree's encoding and of the index |
//! | 4, 4 | sizes of the plan, raw and compressed |
//!
//! The plan lists the groups. Numbers are LEB128; differences are zigzag-encoded:
//!
//! | number | what |
//! |---|---|
//! | 1 | how many groups, then each: |
//! | 1 | kind: 0 patch, 1 whole |
//! | 1 + n | new files: count, then each entry index minus the previous new one in the plan |
//! | 1 + n | patch: old files: count, then each entry index minus the previous old one in the plan |
//! | 1 | size of the body in bytes |
//!
//! A body (`patch/body.rs`) turns the concatenated old files, if any, into the concatenated new files.

mod apply;
mod base;
mod body;
mod budget;
mod files;
mod framing;
mod groups;
mod inspect;
mod make;
mod plan;
mod sources;
mod splitter;
mod streamed;

pub use apply::apply_tree;
pub(crate) use apply::{write_groups, write_tree};
pub(crate) use files::{FilesByDigest, file};
pub(crate) use framing::ParsedDelta;
pub use framing::{DELTA_MAGIC, DELTA_VERSION};
pub(crate) use inspect::inspect;
pub use make::{DeltaSummary, DiffError, diff_trees};
pub use streamed::forecast;

#[cfg(test)]
mod tests;
