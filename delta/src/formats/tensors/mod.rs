//! Delta coding of model weights.
//!
//! Further training changes nearly every weight, mostly by a few units in the last place (ULPs), so byte matching finds
//! nothing. Instead, the differences in ULPs go through an adaptive range coder whose contexts are the old weight's
//! magnitude and how much its neighbours changed.
//!
//! [`find()`] locates the tensors in a file, [`pairs`] matches old to new, [`encode()`] writes the differences and a
//! [`Decoder`] rebuilds the new tensors block by block. The encoding is:
//!
//! | bytes | what |
//! |---|---|
//! | varint | length of the range coder's stream |
//! | varint | length of the plain (uncoded) bits, in bytes |
//! | … | the range coder's stream, in units of four bytes, highest bit first |
//! | … | the plain bits, lowest bit first |
//!
//! `element` defines the element types, `model` the context model and `range` the range coder.
//!
//! That coder is slow, and knows no quantised blocks. Large or quantised weights go to [`streamed`] instead.

mod decode;
mod element;
mod encode;
mod find;
mod format;
mod model;
mod pair;
mod range;
mod record;
mod streamed;
#[cfg(test)]
mod tests;

pub(super) use format::Tensors;
pub(super) use streamed::StreamedTensors;

use decode::Decoder;
use encode::encode;
use find::find;
use pair::{TensorPair, pairs, read_pairs, write_pairs};

/// Upper bound on a [`Decoder`]'s memory.
const TENSORS_MEMORY_BYTES: usize = 2 << 20;
// The bytes around tensors have no references and few literals, so the decoder can use that budget.
const _: () = assert!(TENSORS_MEMORY_BYTES <= crate::limits::REFERENCES_BYTES_MAX);
