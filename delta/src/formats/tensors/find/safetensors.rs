//! Locates tensors in safetensors files: an eight-byte length, a JSON index, data.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{BAD_INDEX, Tensor, bytes_of};
use crate::access::{ReadAt, load};
use crate::error::Reason;
use crate::formats::tensors::element::ElementType;
use crate::formats::tensors::record::{self, Record};

/// The format allows 100 MB, but the largest models need on the order of 100 kB.
const INDEX_BYTES_MAX: u64 = 16 << 20;

/// An entry of the index. `__metadata__` has none of these fields.
#[derive(Deserialize)]
struct TensorEntry {
    #[serde(default)]
    dtype: Option<String>,
    #[serde(default)]
    shape: Vec<u64>,
    #[serde(default)]
    data_offsets: Option<(u64, u64)>,
}

pub(super) fn find(file: &dyn ReadAt) -> Option<Vec<Tensor>> {
    let (data_at, index) = index(file).ok()?;
    let mut tensors = Vec::new();
    for (name, entry) in index {
        let (Some(dtype), Some((start, end))) = (entry.dtype, entry.data_offsets) else { continue };
        let Some(element) = element(&dtype) else { continue };
        let bytes = end.checked_sub(start)?;
        if bytes_of(&entry.shape, element)? != bytes {
            return None;
        }
        tensors.push(Tensor { at: data_at.checked_add(start)?, bytes, element, name: name.into_bytes() });
    }
    Some(tensors)
}

pub(super) fn records(file: &dyn ReadAt) -> Result<Vec<Tensor<Record>>, Reason> {
    let (data_at, index) = index(file)?;
    let mut tensors = Vec::new();
    for (name, entry) in index {
        let (Some(dtype), Some((start, end))) = (entry.dtype, entry.data_offsets) else { continue };
        tensors.push(Tensor {
            at: data_at.checked_add(start).ok_or(BAD_INDEX)?,
            bytes: end.checked_sub(start).ok_or(BAD_INDEX)?,
            element: element(&dtype).map_or(record::OPAQUE, record::of_element),
            name: name.into_bytes(),
        });
    }
    Ok(tensors)
}

/// Returns where the data begins, and the index.
fn index(file: &dyn ReadAt) -> Result<(u64, BTreeMap<String, TensorEntry>), Reason> {
    let mut start = [0; 9];
    file.read_exact_at(&mut start, 0).map_err(|_| BAD_INDEX)?;
    let [size @ .., first] = start;
    let data_at = u64::from_le_bytes(size).saturating_add(8);
    if first != b'{' || data_at > INDEX_BYTES_MAX {
        return Err(BAD_INDEX);
    }
    let text = load(file, 8..data_at.min(file.size())).map_err(|_| BAD_INDEX)?;
    if data_at > file.size() {
        // The format has no magic, and other files too may begin with a number and a brace.
        let is_index = String::from_utf8_lossy(&text).contains("\"data_offsets\"");
        return Err(if is_index { Reason::Truncated } else { BAD_INDEX });
    }
    Ok((data_at, serde_json::from_slice(&text).map_err(|_| BAD_INDEX)?))
}

fn element(dtype: &str) -> Option<ElementType> {
    match dtype {
        "BF16" => Some(ElementType::Bf16),
        "F16" => Some(ElementType::F16),
        "F32" => Some(ElementType::F32),
        "F64" => Some(ElementType::F64),
        "I8" | "U8" => Some(ElementType::I8),
        _ => None,
    }
}
