//! The list of all formats, including those left out of this build, so that an error can name the missing feature.

use super::Format;
use super::interface::{BodyCodec, EmbeddedCodec, StreamCodec};
use crate::error::Reason;
use crate::windows::FieldPredictor;

/// How a delta says that it needs a format. Markers are stored in deltas and never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Marker {
    /// The first byte of a body; 0 and 1 are generic (`patch/body.rs`).
    Body(u8),
    /// The first byte of a container's method; 0 to 4 are compressors (`containers/method.rs`).
    Embedded(u8),
    /// A window has a layout, and its body brings no predictor of its own.
    Layout,
}

struct FormatEntry {
    feature: &'static str,
    marker: Marker,
    /// None if the feature is off.
    format: Option<&'static dyn Format>,
}

macro_rules! entry {
    ($feature:literal, $marker:expr, $format:expr) => {
        FormatEntry {
            feature: $feature,
            marker: $marker,
            #[cfg(feature = $feature)]
            format: Some(&$format),
            #[cfg(not(feature = $feature))]
            format: None,
        }
    };
}

/// Formats are tried in this order, so changing it changes deltas.
const FORMATS: &[FormatEntry] = &[
    entry!("tensors", Marker::Body(5), super::tensors::StreamedTensors),
    entry!("tensors", Marker::Body(3), super::tensors::Tensors),
    entry!("wasm", Marker::Body(4), super::wasm::Wasm),
    entry!("containers", Marker::Body(2), super::containers::Containers),
    entry!("bitcode", Marker::Embedded(5), super::bitcode::Bitcode),
    entry!("executables", Marker::Layout, super::executables::Executables),
];

/// None if no format has the marker; an error if its format is left out of this build.
fn lookup(marker: Marker) -> Result<Option<&'static dyn Format>, Reason> {
    let entry = FORMATS.iter().find(|entry| entry.marker == marker);
    entry.map(|entry| entry.format.ok_or(Reason::MissingFeature(entry.feature))).transpose()
}

/// The body codecs of this build, with their tags.
pub(crate) fn body_codecs() -> impl Iterator<Item = (u8, &'static dyn BodyCodec)> {
    FORMATS.iter().filter_map(|entry| match entry.marker {
        Marker::Body(tag) => Some((tag, entry.format?.body_codec()?)),
        _ => None,
    })
}

/// The codec for a body that starts with `tag`.
pub(crate) fn body_codec(tag: u8) -> Result<&'static dyn BodyCodec, Reason> {
    lookup(Marker::Body(tag))?
        .and_then(Format::body_codec)
        .ok_or(Reason::Malformed("a body has an unknown kind"))
}

/// The stream codecs of this build, with their tags.
pub(crate) fn stream_codecs() -> impl Iterator<Item = (u8, &'static dyn StreamCodec)> {
    FORMATS.iter().filter_map(|entry| match entry.marker {
        Marker::Body(tag) => Some((tag, entry.format?.stream_codec()?)),
        _ => None,
    })
}

/// The embedded codecs of this build, with their tags.
pub(crate) fn embedded_codecs() -> impl Iterator<Item = (u8, &'static dyn EmbeddedCodec)> {
    FORMATS.iter().filter_map(|entry| match entry.marker {
        Marker::Embedded(tag) => Some((tag, entry.format?.embedded_codec()?)),
        _ => None,
    })
}

/// The codec for a container's method that starts with `tag`.
pub(crate) fn embedded_codec(tag: u8) -> Result<&'static dyn EmbeddedCodec, Reason> {
    lookup(Marker::Embedded(tag))?
        .and_then(Format::embedded_codec)
        .ok_or(Reason::Malformed("a container has an unknown method"))
}

/// The predictor for windows whose body brings none.
pub(crate) fn field_predictor() -> Result<&'static dyn FieldPredictor, Reason> {
    lookup(Marker::Layout)?
        .and_then(Format::field_predictor)
        .ok_or(Reason::Malformed("a window has an unknown form"))
}
