//! The file formats that deltas understand. Each is a folder here and a cargo feature of the same name.
//!
//! | format | what it does | hook |
//! |---|---|---|
//! | `tensors` | codes the weights of models as differences between numbers | [`BodyCodec`], [`StreamCodec`] |
//! | `wasm` | gives the numbers of a module fixed sizes, and predicts its indices | [`BodyCodec`] |
//! | `containers` | decompresses streams, and recompresses them to the same bytes | [`BodyCodec`] |
//! | `bitcode` | turns the bit fields of LLVM bitcode into whole bytes | [`EmbeddedCodec`] |
//! | `executables` | predicts the addresses in ELF files | [`FieldPredictor`] |
//!
//! The folders are private. Other code finds a format in the [`registry`] and uses it through [`Format`].
//!
//! Tar headers (`models/tar.rs`) are predicted in every build. Nothing in a delta marks that they were, so a build without
//! that model could neither refuse such a delta nor make one that other builds apply.

#[cfg(feature = "bitcode")]
mod bitcode;
#[cfg(feature = "containers")]
mod containers;
#[cfg(feature = "executables")]
mod executables;
pub(crate) mod interface;
pub(crate) mod registry;
pub(crate) mod streaming;
#[cfg(feature = "tensors")]
mod tensors;
#[cfg(feature = "wasm")]
mod wasm;

use crate::windows::FieldPredictor;
use interface::{BodyCodec, EmbeddedCodec, StreamCodec};

/// A file format. It provides the hook that matches its marker in the [`registry`].
trait Format {
    /// The hook for whole files.
    fn body_codec(&self) -> Option<&dyn BodyCodec> {
        None
    }

    /// The hook for whole files of any size.
    fn stream_codec(&self) -> Option<&dyn StreamCodec> {
        None
    }

    /// The hook for any window, including those in another format's body.
    fn field_predictor(&self) -> Option<&dyn FieldPredictor> {
        None
    }

    /// The hook for streams within a file or a container.
    fn embedded_codec(&self) -> Option<&dyn EmbeddedCodec> {
        None
    }
}

/// The formats' fuzz entries and seeds.
#[cfg(any(all(test, feature = "all-formats"), feature = "fuzzing"))]
pub(crate) mod fuzzing {
    pub use super::bitcode::fuzzing::bitcode;
    pub(crate) use super::bitcode::fuzzing::wide;
    pub(crate) use super::containers::fuzzing::shells_seed;
    pub use super::containers::fuzzing::{containers, shells};
    pub use super::executables::fuzzing::references;
}
