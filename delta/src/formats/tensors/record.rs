//! How a tensor's bytes are laid out: as records of fields. A record is one number, or a block of quantised weights.
//!
//! Any bytes can be coded with any record, so a wrong one affects size, never correctness.

use super::element::ElementType;

/// The width of the numbers in a field. Its value in bits is stored in deltas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Width {
    Bit = 1,
    Nibble = 4,
    Byte = 8,
    Half = 16,
    Word = 32,
}

impl Width {
    pub(super) const ALL: [Self; 5] = [Self::Bit, Self::Nibble, Self::Byte, Self::Half, Self::Word];

    /// How many planes its differences are split into. A field's size is a multiple of this.
    pub(super) fn planes(self) -> usize {
        match self {
            Self::Bit | Self::Nibble => 1,
            Self::Byte | Self::Half => 2,
            Self::Word => 4,
        }
    }
}

/// The width of a field's numbers, and its size in bytes.
pub(super) type Field = (Width, u8);
pub(super) type Record = &'static [Field];

/// Types that are unknown here mostly pack weights of four bits.
pub(super) const OPAQUE: Record = &[(Width::Nibble, 1)];

pub(super) fn record_bytes(record: &[Field]) -> usize {
    record.iter().map(|(_, bytes)| usize::from(*bytes)).sum()
}

pub(super) fn of_element(element: ElementType) -> Record {
    match element {
        ElementType::I8 => &[(Width::Byte, 2)],
        ElementType::Bf16 | ElementType::F16 => &[(Width::Half, 2)],
        ElementType::F32 => &[(Width::Word, 4)],
        ElementType::F64 => &[(Width::Word, 4), (Width::Word, 4)],
    }
}

/// Returns the record of one of GGUF's quantised types, and the number of weights in it.
///
/// A delta spells out the record of each block, so a new type needs no new decoder while it uses the existing widths.
pub(super) fn of_quantised(kind: u32) -> Option<(Record, u64)> {
    use Width::{Bit, Byte, Half, Nibble};
    Some(match kind {
        2 | 20 => (&[(Half, 2), (Nibble, 16)], 32),      // Q4_0, IQ4_NL
        3 => (&[(Half, 4), (Nibble, 16)], 32),           // Q4_1
        6 => (&[(Half, 2), (Bit, 4), (Nibble, 16)], 32), // Q5_0
        7 => (&[(Half, 4), (Bit, 4), (Nibble, 16)], 32), // Q5_1
        8 => (&[(Half, 2), (Byte, 32)], 32),             // Q8_0
        12 => (&[(Half, 4), (Byte, 8), (Nibble, 4), (Nibble, 128)], 256), // Q4_K
        13 => (&[(Half, 4), (Byte, 8), (Nibble, 4), (Bit, 32), (Nibble, 128)], 256), // Q5_K
        14 => (&[(Nibble, 128), (Bit, 64), (Byte, 16), (Half, 2)], 256), // Q6_K
        39 => (&[(Nibble, 1), (Nibble, 16)], 32),        // MXFP4
        40 => (&[(Byte, 4), (Nibble, 32)], 64),          // NVFP4
        41 => (&[(Half, 2), (Bit, 16)], 128),            // Q1_0
        42 => (&[(Half, 2), (Bit, 16)], 64),             // Q2_0
        43 => (&[(Byte, 2)], 2),                         // F8_E4M3, in pairs
        _ => return None,
    })
}
