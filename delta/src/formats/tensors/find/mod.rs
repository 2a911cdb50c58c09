//! Locates the tensors in a model file.
//!
//! A malformed file yields no tensors; nothing is guessed and the file name is ignored. Only the encoder runs this
//! code. The delta records the tensor positions, so the applier never parses a model.

mod gguf;
mod numpy;
mod onnx;
mod safetensors;
#[cfg(test)]
mod tests;
mod zip;

use super::element::ElementType;
use super::record::{self, Record};
use crate::access::ReadAt;
use crate::error::Reason;

/// A file with more tensors is treated as having none.
pub(crate) const TENSORS_MAX: usize = 1 << 16;
const NAME_BYTES_MAX: usize = 1 << 10;
const DIMENSIONS_MAX: usize = 16;
const BAD_INDEX: Reason = Reason::Malformed("the file has no valid index of tensors");

/// A tensor in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Tensor<E = ElementType> {
    pub(crate) at: u64,
    pub(crate) bytes: u64,
    pub(crate) element: E,
    /// Empty if unnamed.
    pub(crate) name: Vec<u8>,
}

/// Returns non-overlapping tensors in file order. Empty if the format is unknown or the file is malformed.
pub(crate) fn find(file: &dyn ReadAt) -> Vec<Tensor> {
    let mut start = [0; 8];
    if file.read_exact_at(&mut start, 0).is_err() {
        return Vec::new();
    }
    let found = match &start {
        [b'G', b'G', b'U', b'F', ..] => gguf::find(file),
        [0x93, b'N', b'U', b'M', b'P', b'Y', ..] => {
            numpy::find(file, 0..file.size()).map(|tensor| vec![tensor])
        }
        [b'P', b'K', 3, 4, ..] => zip::find(file),
        [onnx::FIRST_BYTE, ..] => onnx::find(file).or_else(|| safetensors::find(file)),
        _ => safetensors::find(file),
    };
    let tensors = found.unwrap_or_default();
    if tensors.iter().any(|tensor| !tensor.bytes.is_multiple_of(tensor.element.bytes() as u64)) {
        return Vec::new();
    }
    sort_and_validate(tensors, file.size()).unwrap_or_default()
}

/// Like [`find`], and includes the tensors of quantised and unknown types.
pub(super) fn find_records(file: &dyn ReadAt) -> Vec<Tensor<Record>> {
    if let Ok(tensors) = declared_records(file) {
        return sort_and_validate(tensors, file.size()).unwrap_or_default();
    }
    let with_record = |Tensor { at, bytes, element, name }| Tensor {
        at,
        bytes,
        element: record::of_element(element),
        name,
    };
    find(file).into_iter().map(with_record).collect()
}

pub(super) fn is_truncated(file: &dyn ReadAt) -> bool {
    match declared_records(file) {
        Ok(tensors) => tensors.iter().any(|tensor| tensor.bytes > file.size().saturating_sub(tensor.at)),
        Err(reason) => matches!(reason, Reason::Truncated),
    }
}

/// Returns what the header of a GGUF or safetensors file lists, or [`Reason::Truncated`] if that itself is cut off.
fn declared_records(file: &dyn ReadAt) -> Result<Vec<Tensor<Record>>, Reason> {
    if gguf::has_magic(file) { gguf::records(file) } else { safetensors::records(file) }
}

/// None if any tensor overlaps another or exceeds the file.
fn sort_and_validate<E>(mut tensors: Vec<Tensor<E>>, file_bytes: u64) -> Option<Vec<Tensor<E>>> {
    tensors.retain(|tensor| tensor.bytes > 0);
    tensors.sort_by_key(|tensor| tensor.at);
    let mut end = 0;
    for tensor in &tensors {
        if tensor.at < end {
            return None;
        }
        end = tensor.at.checked_add(tensor.bytes)?;
    }
    (end <= file_bytes && tensors.len() <= TENSORS_MAX).then_some(tensors)
}

/// Size of a tensor with this shape. None on overflow.
fn bytes_of(shape: &[u64], element: ElementType) -> Option<u64> {
    shape.iter().try_fold(element.bytes() as u64, |bytes, dimension| bytes.checked_mul(*dimension))
}
