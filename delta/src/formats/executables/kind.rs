//! References and the ways in which they encode their targets.

/// A [`Reference`] without its position.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Name {
    kind: Kind,
    base: u32,
}

/// A field that encodes an address or another predictable value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reference {
    /// Position in the window.
    pub(crate) at: u32,
    pub(super) kind: Kind,
    /// Depends on the kind; usually the position that the value is relative to. Zero if unused.
    pub(super) base: u32,
}

impl Reference {
    /// Field size, at most eight.
    pub(crate) fn bytes(&self) -> u8 {
        self.kind.bytes()
    }

    pub(crate) fn name(&self) -> Name {
        Name { kind: self.kind, base: self.base }
    }

    pub(crate) fn named(at: u32, name: Name) -> Self {
        Self { at, kind: name.kind, base: name.base }
    }
}

/// Selects the predictor for a kind of field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sort {
    /// Refers to a position, which is projected through the regions.
    Place,
    /// Stack slot or frame size.
    Frame,
    /// Source line number.
    Line,
    /// Struct member offset.
    Member,
    /// BTF id or name offset, or symbol checksum.
    Number,
    /// Kallsyms tokens.
    Token,
}

/// How a field encodes its target. Fields are signed 32-bit values unless noted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Kind {
    /// Displacement from the end of the field.
    Ahead,
    /// Displacement from the end of the instruction, followed by a one-byte immediate.
    Ahead1,
    /// Displacement followed by a two-byte immediate.
    Ahead2,
    /// Displacement followed by a four-byte immediate.
    Ahead4,
    /// Offset from the start of the field.
    Here,
    /// Backward offset from the start of the field.
    Back,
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
    Symbol,
    /// Index of a four-byte word from the base.
    Word,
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
    Near,
    /// AArch64: 21-bit page displacement. The base is the target's page offset.
    Page,
    /// AArch64: the target's page offset. The base is the page number.
    InPage,
    /// 64-bit file offset from the base.
    Offset,
    /// 8-bit displacement from the end of the field.
    Short,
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
    Number,
    /// Index of an eight-byte entry from the base.
    Function,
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
    Down,
    /// 24-bit big-endian index of a word from the base.
    Rank,
    /// One-byte kallsyms token. The base is the token table.
    Token,
    /// Four tokens.
    Tokens4,
    /// Eight tokens.
    Tokens8,
}

impl Kind {
    pub(super) const COUNT: usize = 44;

    const ALL: [Self; Self::COUNT] = [
        Self::Ahead,
        Self::Ahead1,
        Self::Ahead2,
        Self::Ahead4,
        Self::Here,
        Self::Back,
        Self::Pointer,
        Self::ShortPointer,
        Self::SignedPointer,
        Self::Based,
        Self::LongBased,
        Self::Symbol,
        Self::Word,
        Self::Length,
        Self::LongLength,
        Self::Branch26,
        Self::Branch19,
        Self::Branch14,
        Self::Near,
        Self::Page,
        Self::InPage,
        Self::Offset,
        Self::Short,
        Self::Slot,
        Self::LongSlot,
        Self::FrameSlot,
        Self::LongFrameSlot,
        Self::Enter,
        Self::LongEnter,
        Self::Leave,
        Self::LongLeave,
        Self::Number,
        Self::Function,
        Self::Member,
        Self::Type,
        Self::ForeignType,
        Self::Name,
        Self::ForeignName,
        Self::Checksum,
        Self::Down,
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
            Self::Pointer | Self::LongBased | Self::LongLength | Self::Offset | Self::Tokens8 => 8,
            Self::Rank => 3,
            Self::Token | Self::Short | Self::Slot | Self::FrameSlot | Self::Enter | Self::Leave => 1,
            _ => 4,
        }
    }

    #[inline]
    pub(super) fn has_base(self) -> bool {
        matches!(
            self,
            Self::Based
                | Self::LongBased
                | Self::Symbol
                | Self::Word
                | Self::Page
                | Self::InPage
                | Self::Offset
                | Self::Function
                | Self::Type
                | Self::Name
                | Self::Down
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
            Self::Ahead => Some(u32::from_le_bytes([a, b, c, d]).wrapping_add(4)),
            Self::Branch26 => Some(bits(value, 0, 26)),
            Self::Branch19 => Some(bits(value, 5, 19)),
            Self::Branch14 => Some(bits(value, 5, 14)),
            Self::Short => Some(i32::from(a.cast_signed()).cast_unsigned().wrapping_add(1)),
            _ => None,
        }
    }

    /// Whether `actual` equals `predicted` in an encoding where that implies the same target.
    #[inline]
    pub(super) fn is_one_to_one(self, named: u64, is: u64) -> bool {
        match self {
            Self::Pointer => named == is,
            Self::Ahead | Self::Ahead1 | Self::Ahead2 | Self::Ahead4 | Self::Here | Self::Based => {
                named == signed(is)
            }
            _ => false,
        }
    }

    pub(super) fn is_length(self) -> bool {
        matches!(self, Self::Length | Self::LongLength)
    }

    /// Whether a following length may start at this field's target. Never true of x86 rel32 displacements.
    #[inline]
    pub(super) fn is_before_length(self) -> bool {
        !matches!(
            self,
            Self::Ahead | Self::Ahead1 | Self::Ahead2 | Self::Ahead4 | Self::Length | Self::LongLength
        )
    }

    #[inline]
    pub(super) fn sort(self) -> Sort {
        match self {
            Self::Slot
            | Self::LongSlot
            | Self::FrameSlot
            | Self::LongFrameSlot
            | Self::Enter
            | Self::LongEnter
            | Self::Leave
            | Self::LongLeave => Sort::Frame,
            Self::Number => Sort::Line,
            Self::Member => Sort::Member,
            Self::Type | Self::ForeignType | Self::Name | Self::ForeignName | Self::Checksum => Sort::Number,
            Self::Token | Self::Tokens4 | Self::Tokens8 => Sort::Token,
            _ => Sort::Place,
        }
    }

    pub(super) fn is_of_tokens(self) -> bool {
        self.sort() == Sort::Token
    }

    /// Bytes from the start of the field to the origin of its displacement.
    pub(super) fn ahead(self) -> u64 {
        match self {
            Self::Short => 1,
            Self::Ahead => 4,
            Self::Ahead1 => 5,
            Self::Ahead2 => 6,
            Self::Ahead4 => 8,
            _ => 0,
        }
    }
}

/// Extracts a signed word displacement of `count` bits at `shift` and converts it to bytes.
#[inline]
pub(super) fn bits(word: u64, shift: u32, count: u32) -> u32 {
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
    fn numbers_of_kinds_lead_back_to_them() {
        for (number, kind) in Kind::ALL.into_iter().enumerate() {
            assert_eq!(usize::from(kind.number()), number);
            assert_eq!(Kind::from_number(kind.number()), Some(kind));
        }
        assert_eq!(Kind::from_number(u8::MAX), None);
    }
}
