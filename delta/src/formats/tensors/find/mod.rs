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
use crate::access::ReadAt;

/// A file with more tensors is treated as having none.
pub(crate) const TENSORS_MAX: usize = 1 << 16;
const NAME_BYTES_MAX: usize = 1 << 10;
const DIMENSIONS_MAX: usize = 16;

/// A tensor in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Tensor {
    pub(crate) at: u64,
    pub(crate) bytes: u64,
    pub(crate) element: ElementType,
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
    found.and_then(|tensors| sort_and_validate(tensors, file.size())).unwrap_or_default()
}

/// None if any tensor overlaps another, exceeds the file or ends in the middle of an element.
fn sort_and_validate(mut tensors: Vec<Tensor>, file_bytes: u64) -> Option<Vec<Tensor>> {
    tensors.retain(|tensor| tensor.bytes > 0);
    tensors.sort_by_key(|tensor| tensor.at);
    let mut end = 0;
    for tensor in &tensors {
        if tensor.at < end || !tensor.bytes.is_multiple_of(tensor.element.bytes() as u64) {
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
