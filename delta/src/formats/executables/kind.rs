//! References and the ways in which they encode their targets.

/// A [`Reference`] without its position.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReferenceTag {
    kind: ReferenceKind,
    base: u32,
}

/// A field that encodes an address or another predictable value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reference {
    /// Position in the window.
    pub(crate) at: u32,
    pub(super) kind: ReferenceKind,
    /// Depends on the kind; usually the position that the value is relative to. Zero if unused.
    pub(super) base: u32,
}

impl Reference {
    /// Field size, at most eight.
    pub(crate) fn bytes(&self) -> u8 {
        self.kind.bytes()
    }

    pub(crate) fn tag(&self) -> ReferenceTag {
        ReferenceTag { kind: self.kind, base: self.base }
    }

    pub(crate) fn from_tag(at: u32, tag: ReferenceTag) -> Self {
        Self { at, kind: tag.kind, base: tag.base }
    }
}

/// Selects the predictor for a kind of field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FieldClass {
    /// Refers to a position, which is projected through the regions.
    Position,
    /// Stack slot or frame size.
    Frame,
    /// Source line number.
    Line,
    /// Struct member offset.
    Member,
    /// BTF id or name offset, or symbol checksum.
    Id,
    /// Kallsyms tokens.
    Token,
}

/// How a field encodes its target. Fields are signed 32-bit values unless noted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum ReferenceKind {
    /// Displacement from the end of the field.
    Rel32,
    /// Displacement from the end of the instruction, followed by a one-byte immediate.
    Rel32Imm8,
    /// Displacement followed by a two-byte immediate.
    Rel32Imm16,
    /// Displacement followed by a four-byte immediate.
    Rel32Imm32,
    /// Offset from the start of the field.
    SelfRelative,
    /// Backward offset from the start of the field.
    Backward,
    /// 64-bit address.
    Pointer,
    /// Zero-extended 32-bit address.
    ShortPointer,
    /// Sign-extended 32-bit address.
    SignedPointer,
    /// Offset from the base.
    Based,
    /// 64-bit offset from the base.
    LongBased,
    /// Index of a 24-byte entry from the base.
    SymbolIndex,
    /// Index of a four-byte word from the base.
    WordIndex,
    /// Length in bytes, starting at the previous field's target.
    Length,
    /// 64-bit `Length`.
    LongLength,
    /// AArch64: 26-bit displacement of B or BL.
    Branch26,
    /// AArch64: 19-bit displacement of a conditional branch or literal load.
    Branch19,
    /// AArch64: 14-bit displacement of TBZ or TBNZ.
    Branch14,
    /// AArch64: 21-bit displacement.
    Adr,
    /// AArch64: 21-bit page displacement. The base is the target's page offset.
    Adrp,
    /// AArch64: the target's page offset. The base is the page number.
    PageOffset,
    /// 64-bit file offset from the base.
    FileOffset,
    /// 8-bit displacement from the end of the field.
    Rel8,
    /// 8-bit displacement from the stack pointer.
    Slot,
    /// 32-bit displacement from the stack pointer.
    LongSlot,
    /// 8-bit displacement from the frame pointer.
    FrameSlot,
    /// 32-bit displacement from the frame pointer.
    LongFrameSlot,
    /// 8-bit frame size in a prologue.
    Enter,
    /// 32-bit frame size in a prologue.
    LongEnter,
    /// 8-bit frame size in an epilogue.
    Leave,
    /// 32-bit frame size in an epilogue.
    LongLeave,
    /// An immediate that may be a source line number.
    LineNumber,
    /// Index of an eight-byte entry from the base.
    FunctionIndex,
    /// Displacement from any other register: a struct member offset.
    Member,
    /// BTF type id. The base is the position of the type's definition.
    Type,
    /// BTF id of a type in another file.
    ForeignType,
    /// BTF name offset from the base, which may wrap below position zero.
    Name,
    /// BTF offset of a name in another file.
    ForeignName,
    /// Symbol version CRC.
    Checksum,
    /// Bitwise complement of the offset from the base.
    Complement,
    /// 24-bit big-endian index of a word from the base.
    Rank,
    /// One-byte kallsyms token. The base is the token table.
    Token,
    /// Four tokens.
    Tokens4,
    /// Eight tokens.
    Tokens8,
}

impl ReferenceKind {
    pub(super) const COUNT: usize = 44;

    const ALL: [Self; Self::COUNT] = [
        Self::Rel32,
        Self::Rel32Imm8,
        Self::Rel32Imm16,
        Self::Rel32Imm32,
        Self::SelfRelative,
        Self::Backward,
        Self::Pointer,
        Self::ShortPointer,
        Self::SignedPointer,
        Self::Based,
        Self::LongBased,
        Self::SymbolIndex,
        Self::WordIndex,
        Self::Length,
        Self::LongLength,
        Self::Branch26,
        Self::Branch19,
        Self::Branch14,
        Self::Adr,
        Self::Adrp,
        Self::PageOffset,
        Self::FileOffset,
        Self::Rel8,
        Self::Slot,
        Self::LongSlot,
        Self::FrameSlot,
        Self::LongFrameSlot,
        Self::Enter,
        Self::LongEnter,
        Self::Leave,
        Self::LongLeave,
        Self::LineNumber,
        Self::FunctionIndex,
        Self::Member,
        Self::Type,
        Self::ForeignType,
        Self::Name,
        Self::ForeignName,
        Self::Checksum,
        Self::Complement,
        Self::Rank,
        Self::Token,
        Self::Tokens4,
        Self::Tokens8,
    ];

    pub(super) fn from_number(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number)).copied()
    }

    pub(super) fn number(self) -> u8 {
        self as u8
    }

    pub(super) fn bytes(self) -> u8 {
        match self {
            Self::Pointer | Self::LongBased | Self::LongLength | Self::FileOffset | Self::Tokens8 => 8,
            Self::Rank => 3,
            Self::Token | Self::Rel8 | Self::Slot | Self::FrameSlot | Self::Enter | Self::Leave => 1,
            _ => 4,
        }
    }

    #[inline]
    pub(super) fn has_base(self) -> bool {
        matches!(
            self,
            Self::Based
                | Self::LongBased
                | Self::SymbolIndex
                | Self::WordIndex
                | Self::Adrp
                | Self::PageOffset
                | Self::FileOffset
                | Self::FunctionIndex
                | Self::Type
                | Self::Name
                | Self::Complement
                | Self::Rank
                | Self::Token
                | Self::Tokens4
                | Self::Tokens8
        )
    }

    /// For branch-like kinds, the target's offset from the start of the field.
    #[inline]
    pub(super) fn distance(self, value: u64) -> Option<u32> {
        let [a, b, c, d, ..] = value.to_le_bytes();
        match self {
            Self::Rel32 => Some(u32::from_le_bytes([a, b, c, d]).wrapping_add(4)),
            Self::Branch26 => Some(branch_offset(value, 0, 26)),
            Self::Branch19 => Some(branch_offset(value, 5, 19)),
            Self::Branch14 => Some(branch_offset(value, 5, 14)),
            Self::Rel8 => Some(i32::from(a.cast_signed()).cast_unsigned().wrapping_add(1)),
            _ => None,
        }
    }

    /// Whether `actual` equals `predicted` in an encoding where that implies the same target.
    #[inline]
    pub(super) fn has_same_target(self, predicted: u64, actual: u64) -> bool {
        match self {
            Self::Pointer => predicted == actual,
            Self::Rel32
            | Self::Rel32Imm8
            | Self::Rel32Imm16
            | Self::Rel32Imm32
            | Self::SelfRelative
            | Self::Based => predicted == signed(actual),
            _ => false,
        }
    }

    pub(super) fn is_length(self) -> bool {
        matches!(self, Self::Length | Self::LongLength)
    }

    /// Whether a following length may start at this field's target. Never true of x86 rel32 displacements.
    #[inline]
    pub(super) fn may_precede_length(self) -> bool {
        !matches!(
            self,
            Self::Rel32
                | Self::Rel32Imm8
                | Self::Rel32Imm16
                | Self::Rel32Imm32
                | Self::Length
                | Self::LongLength
        )
    }

    #[inline]
    pub(super) fn class(self) -> FieldClass {
        match self {
            Self::Slot
            | Self::LongSlot
            | Self::FrameSlot
            | Self::LongFrameSlot
            | Self::Enter
            | Self::LongEnter
            | Self::Leave
            | Self::LongLeave => FieldClass::Frame,
            Self::LineNumber => FieldClass::Line,
            Self::Member => FieldClass::Member,
            Self::Type | Self::ForeignType | Self::Name | Self::ForeignName | Self::Checksum => {
                FieldClass::Id
            }
            Self::Token | Self::Tokens4 | Self::Tokens8 => FieldClass::Token,
            _ => FieldClass::Position,
        }
    }

    pub(super) fn is_token(self) -> bool {
        self.class() == FieldClass::Token
    }

    /// Bytes from the start of the field to the origin of its displacement.
    pub(super) fn pc_offset(self) -> u64 {
        match self {
            Self::Rel8 => 1,
            Self::Rel32 => 4,
            Self::Rel32Imm8 => 5,
            Self::Rel32Imm16 => 6,
            Self::Rel32Imm32 => 8,
            _ => 0,
        }
    }
}

/// Extracts a signed word displacement of `count` bits at `shift` and converts it to bytes.
#[inline]
pub(super) fn branch_offset(word: u64, shift: u32, count: u32) -> u32 {
    let [a, b, c, d, ..] = word.to_le_bytes();
    let value = (u32::from_le_bytes([a, b, c, d]) >> shift) << (32 - count);
    (value.cast_signed() >> (32 - count - 2)).cast_unsigned() & !3
}

/// Sign-extends from 32 bits.
#[inline]
pub(super) fn signed(value: u64) -> u64 {
    let [a, b, c, d, ..] = value.to_le_bytes();
    i64::from(i32::from_le_bytes([a, b, c, d])).cast_unsigned()
}

/// Sign-extends from 8 bits.
pub(super) fn signed_byte(value: u64) -> u64 {
    i64::from(value.to_le_bytes()[0].cast_signed()).cast_unsigned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kind_numbers_round_trip() {
        for (number, kind) in ReferenceKind::ALL.into_iter().enumerate() {
            assert_eq!(usize::from(kind.number()), number);
            assert_eq!(ReferenceKind::from_number(kind.number()), Some(kind));
        }
        assert_eq!(ReferenceKind::from_number(u8::MAX), None);
    }
}
