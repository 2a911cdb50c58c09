//! Deltas between WebAssembly modules. They are diffed in a *wide form* in which indices, addresses and other numbers
//! have fixed sizes, so changing one shifts nothing else. The wide form records the original encodings and converts
//! back byte for byte.
//!
//! - [`widen()`] and [`NarrowingReader`] convert to and from the wide form.
//! - [`FieldIndex`] locates its fields, using the [`BlockMap`] built while widening.
//! - [`ShiftSurvey`] works out how their values shifted between two modules. It runs only when diffing.
//! - [`IndexModel`] predicts fields from those shifts and from earlier values, both when diffing and when applying.
//!
//! # The wide form
//! The wide form differs from the module as follows:
//!
//! | in a module | in the wide form |
//! |---|---|
//! | the size of a section | 1 byte: 0, or the size of the encoding if it is not the shortest; 4 bytes |
//! | the size of a body | 1 byte as above; the size is omitted. With bit `80`: a 4-byte size, then the raw body |
//! | the indices of functions, types and globals, except in the type section; the sizes of lists outside of bodies and of data segments | 4 bytes, of which the upper 4 bits are the size of the encoding if it is not the shortest |
//! | the indices in the custom name section | as above, holding the distance from the previous index minus 1 |
//! | the offset of a load or store, in two bytes or more | bit `80` in the alignment (and `20` if the encoding has five bytes and could be shorter); 4 bytes |
//! | `i32.const` in two bytes or more | opcode `f0`, or `f1` for five bytes that could be fewer: 4 bytes; `f2`: the encoding's size, 4 bytes |
//! | `i64.const` in two bytes or more | opcode `f3`: 4 bytes, sign-extended; `f4`: 8 bytes; `f5`: the encoding's size, 8 bytes |
//! | `local.get`, `.set`, `.tee` of local 128 or above | opcodes `f6`, `f7`, `f8`: 2 bytes |
//!
//! Everything else, including sections without fields, is copied verbatim. A body stays raw if it has unknown
//! instructions or padding that the table cannot express. A module is not widened if it is otherwise malformed or has a
//! body larger than [`BODY_BYTES_MAX`](module::BODY_BYTES_MAX).

mod buffered;
mod field_cache;
mod format;
mod hints;
mod index;
mod instructions;
mod leb;
mod locals;
mod model;
mod module;
mod narrow;
mod overrides;
mod predictor;
mod spaces;
mod survey;
#[cfg(test)]
mod tests;
mod transcoder;
mod wide_reader;
mod widen;

pub(super) use format::Wasm;

use hints::Hints;
use index::{BlockMap, FieldIndex};
use model::IndexModel;
use narrow::NarrowingReader;
use survey::ShiftSurvey;
use widen::{WidenError, widen};
