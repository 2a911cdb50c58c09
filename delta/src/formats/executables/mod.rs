//! Finds the references in ELF executables and predicts their values in the next version.
//!
//! Inserting one instruction changes most call displacements and pointers, but only because their targets moved, and
//! the patch's regions already say where to. Both sides therefore predict these fields, and the delta carries only the
//! mispredictions.
//!
//! - A [`Layout`] maps a window, which may hold thousands of ELF files, to virtual addresses. The delta carries the
//!   difference between the old and new layouts.
//! - [`References`] are the fields found in the old window's code, tables and headers. Those in x86-64 code, by far the
//!   most, are decoded whenever a region covers them, which is faster than storing them.
//! - A [`Predictor`] predicts each field region by region and learns from its actual value.
//! - [`blank`], [`comparable_old`] and [`comparable_new`] build images in which moved code still matches.
//!
//! Predictions depend only on the old bytes, the encoded layout, the regions and the new fields so far, so encoder and
//! applier agree. A malformed old file can make the delta larger, but never incorrect.
//!
//! # Modules
//! - Address mapping: `elf`, `layout`, `layout_codec`.
//! - Scanning: `find` dispatches to `x86`, `aarch64`, `data`, `jump_tables`, `dynamic`, `unwind`, `objects`, `go`,
//!   `kernel`, `kallsyms` and `btf`.
//! - Representation: `kind`, `target`, `references`, `store`.
//! - Prediction: `predictor`, using `projection`, `shifts`, `learning`, `frames`, `lines`, `members` and `ids`.
//! - Matching: `comparable`.

mod aarch64;
mod aliases;
mod btf;
mod comparable;
mod data;
mod dynamic;
mod elf;
mod find;
mod format;
mod frames;
#[cfg(any(all(test, feature = "all-formats"), feature = "fuzzing"))]
pub(super) mod fuzzing;
mod go;
mod ids;
mod jump_tables;
mod kallsyms;
mod kernel;
mod kind;
mod layout;
mod layout_codec;
mod learning;
mod lines;
mod members;
mod model;
mod objects;
mod pages;
mod predictor;
mod prepared;
mod projection;
mod references;
#[cfg(test)]
#[expect(clippy::cast_possible_truncation, reason = "samples are small")]
mod samples;
mod shifts;
mod source;
mod store;
mod target;
#[cfg(test)]
#[expect(clippy::cast_possible_truncation, reason = "samples are small")]
mod tests;
mod unwind;
mod x86;

pub(super) use format::Executables;

use comparable::{blank, comparable_new, comparable_old};
use kind::{Reference, ReferenceTag};
use layout::Layout;
use model::{ElfModel, PredictorInputs};
use predictor::Predictor;
use projection::Projection;
use references::References;
