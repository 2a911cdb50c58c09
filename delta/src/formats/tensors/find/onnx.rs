//! Locates tensors in ONNX files, which are one nested protobuf message. Fields that cannot lead to a tensor are
//! skipped.

use std::io::Read;

use super::{NAME_BYTES_MAX, TENSORS_MAX, Tensor};
use crate::access::ReadAt;
use crate::codec::SectionReader;
use crate::formats::tensors::element::ElementType;

/// The tag of the first field, the format's version.
pub(super) const FIRST_BYTE: u8 = 0x08;
/// Maximum message nesting. Subgraphs are rare.
const DEPTH_MAX: usize = 64;
/// Highest field number accepted in the top-level message. This rejects other file types early.
const MODEL_FIELDS: u64 = 31;

/// The messages that lead to tensors.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Message {
    Model,
    Graph,
    Node,
    Attribute,
    Tensor,
}

impl Message {
    /// The message type of a field, if it can lead to tensors.
    fn field(self, field: u64) -> Option<Self> {
        match (self, field) {
            (Self::Model, 7) | (Self::Attribute, 6 | 11) => Some(Self::Graph),
            (Self::Graph, 1) => Some(Self::Node),
            (Self::Node, 5) => Some(Self::Attribute),
            (Self::Graph, 5) | (Self::Attribute, 5 | 10) => Some(Self::Tensor),
            _ => None,
        }
    }
}

/// The fields read so far of the current tensor.
#[derive(Default)]
struct PartialTensor {
    element: Option<ElementType>,
    /// Offset and length of the data, stored as raw bytes or as packed floats.
    raw: Option<(u64, u64)>,
    floats: Option<(u64, u64)>,
    name: Vec<u8>,
}

pub(super) fn find(file: &dyn ReadAt) -> Option<Vec<Tensor>> {
    let mut section = SectionReader::new(file, 0..file.size()).ok()?;
    let mut stack = vec![(Message::Model, file.size())];
    let mut partial = PartialTensor::default();
    let mut tensors = Vec::new();
    while let Some((message, end)) = stack.last().copied() {
        if section.position() >= end {
            if message == Message::Tensor {
                tensors.extend(std::mem::take(&mut partial).tensor());
            }
            stack.pop();
            continue;
        }
        if let Some(inner) = field(&mut section, message, end, &mut partial)? {
            stack.push(inner);
        }
        if stack.len() > DEPTH_MAX || tensors.len() > TENSORS_MAX || section.position() > end {
            return None;
        }
    }
    Some(tensors)
}

/// Reads one field. For a relevant nested message, reads only the header and returns its type and end offset.
fn field(
    section: &mut SectionReader<'_>,
    message: Message,
    end: u64,
    partial: &mut PartialTensor,
) -> Option<Option<(Message, u64)>> {
    let tag = section.number().ok()?;
    let number = tag >> 3;
    if number == 0 || (message == Message::Model && number > MODEL_FIELDS) {
        return None;
    }
    match tag & 7 {
        0 => {
            let value = section.number().ok()?;
            if (message, number) == (Message::Tensor, 2) {
                partial.element = element(value);
            }
        }
        1 => section.skip(8).ok()?,
        5 => section.skip(4).ok()?,
        2 => {
            let bytes = section.number().ok()?;
            let at = section.position();
            let inner_end = at.checked_add(bytes).filter(|inner_end| *inner_end <= end)?;
            if let Some(inner) = message.field(number) {
                return Some(Some((inner, inner_end)));
            }
            match (message, number) {
                (Message::Tensor, 4) => partial.floats = Some((at, bytes)),
                (Message::Tensor, 9) => partial.raw = Some((at, bytes)),
                (Message::Tensor, 8) => {
                    let length = usize::try_from(bytes).ok().filter(|length| *length <= NAME_BYTES_MAX)?;
                    partial.name = vec![0; length];
                    section.read_exact(&mut partial.name).ok()?;
                    return Some(None);
                }
                _ => {}
            }
            section.skip(bytes).ok()?;
        }
        _ => return None,
    }
    Some(None)
}

impl PartialTensor {
    /// None unless the data is a whole number of elements of a supported type.
    fn tensor(self) -> Option<Tensor> {
        let element = self.element?;
        let floats = self.floats.filter(|_| element == ElementType::F32);
        let (at, bytes) = self.raw.or(floats)?;
        bytes.is_multiple_of(element.bytes() as u64).then_some(Tensor { at, bytes, element, name: self.name })
    }
}

fn element(data_type: u64) -> Option<ElementType> {
    match data_type {
        1 => Some(ElementType::F32),
        2 | 3 => Some(ElementType::I8),
        10 => Some(ElementType::F16),
        11 => Some(ElementType::F64),
        16 => Some(ElementType::Bf16),
        _ => None,
    }
}
