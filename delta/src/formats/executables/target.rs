//! Decodes a field's value to its target position, and encodes a target as a field value.

use super::kind::{Reference, ReferenceKind, branch_offset, signed, signed_byte};
use super::layout::{Layout, MappedRange, VIRTUAL_START};
use super::pages::PageIndex;

/// Marks an address outside every span. Its value is a position.
const NO_ELEMENT: u32 = u32::MAX;

/// An address in some element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Address {
    pub(super) element: u32,
    pub(super) value: u64,
}

impl Address {
    fn plus(self, distance: u64) -> Self {
        Self { value: self.value.wrapping_add(distance), ..self }
    }
}

#[inline]
fn address_in(span: Option<MappedRange>, position: u32) -> Address {
    match span {
        Some(span) => {
            let within = u64::from(position.wrapping_sub(span.position));
            Address { element: span.element, value: span.address.wrapping_add(within) }
        }
        None => Address { element: NO_ELEMENT, value: u64::from(position) },
    }
}

/// Converts between positions and addresses, caching recent spans.
pub(super) struct Locator<'a> {
    pub(super) layout: &'a Layout,
    /// The span of the last field.
    fields: Option<MappedRange>,
    /// Spans of recent targets, newest first. Targets alternate between code, constants and variables.
    targets: [Option<MappedRange>; RECENT_SPANS],
    by_position: PageIndex,
    by_address: PageIndex,
}

const RECENT_SPANS: usize = 3;

impl<'a> Locator<'a> {
    pub(super) fn new(layout: &'a Layout) -> Self {
        let spans = if layout.elements.len() == 1 { layout.spans() } else { &[] };
        let by_position = PageIndex::new(spans, |span| span.position.into());
        let by_address = PageIndex::new(spans, |span| span.address);
        Self { layout, fields: None, targets: [None; RECENT_SPANS], by_position, by_address }
    }

    /// The address of a field.
    #[inline]
    fn field(&mut self, position: u32) -> Address {
        if self.fields.is_none_or(|span| !span.has_position(position)) {
            self.fields = self.layout.span_at(position);
        }
        address_in(self.fields, position)
    }

    /// The address of a target.
    #[inline]
    pub(super) fn target(&mut self, position: u32) -> Address {
        if let Some(span) = self.by_position.get(position.into()).filter(|span| span.has_position(position)) {
            return address_in(Some(*span), position);
        }
        let known = self.targets.iter().flatten().find(|span| span.has_position(position));
        let span = known.copied().or_else(|| self.remember(self.layout.span_at(position)));
        address_in(span, position)
    }

    fn remember(&mut self, span: Option<MappedRange>) -> Option<MappedRange> {
        self.targets.rotate_right(1);
        self.targets[0] = span;
        span
    }

    #[inline]
    fn position(&mut self, address: Address) -> Option<u32> {
        if address.element == NO_ELEMENT {
            return u32::try_from(address.value).ok().filter(|position| *position < VIRTUAL_START);
        }
        let is_in = |span: &&MappedRange| span.element == address.element && span.has_address(address.value);
        if let Some(span) = self.by_address.get(address.value).filter(is_in) {
            let within = u32::try_from(address.value.wrapping_sub(span.address)).ok()?;
            return span.position.checked_add(within);
        }
        let known = self.targets.iter().flatten().find(is_in).copied();
        let span = known.or_else(|| self.remember(self.layout.span_of(address.element, address.value)))?;
        let within = u32::try_from(address.value.wrapping_sub(span.address)).ok()?;
        span.position.checked_add(within)
    }

    /// The element containing a field, needed to resolve absolute addresses.
    pub(super) fn element_of_field(&mut self, position: u32) -> u32 {
        let element = self.field(position).element;
        if element == NO_ELEMENT { self.layout.element_at(position) } else { element }
    }

    /// The target of a 32-bit relative field.
    #[inline]
    pub(super) fn decode_rel32(&mut self, at: u32, kind: ReferenceKind, value: u64) -> Option<u32> {
        let address = self.field(at).plus(kind.pc_offset().wrapping_add(signed(value)));
        self.position(address)
    }

    /// The displacement from the field at `at` to `position`.
    #[inline]
    pub(super) fn encode_rel32(&mut self, at: u32, kind: ReferenceKind, position: u32) -> u64 {
        let target = self.target(position).value;
        target.wrapping_sub(self.field(at).value).wrapping_sub(kind.pc_offset())
    }

    /// The target of a field. `before` is the previous field's target, used for lengths.
    #[inline]
    pub(super) fn decode_target(
        &mut self,
        reference: &Reference,
        value: u64,
        base: u32,
        before: Option<Address>,
    ) -> Option<u32> {
        let at = reference.at;
        let address = match reference.kind {
            ReferenceKind::Rel8 => self.field(at).plus(1_u64.wrapping_add(signed_byte(value))),
            ReferenceKind::Rel32
            | ReferenceKind::Rel32Imm8
            | ReferenceKind::Rel32Imm16
            | ReferenceKind::Rel32Imm32
            | ReferenceKind::SelfRelative => {
                return self.decode_rel32(at, reference.kind, value);
            }
            ReferenceKind::Backward => self.field(at).plus(value.wrapping_neg()),
            ReferenceKind::Pointer | ReferenceKind::ShortPointer => {
                Address { element: self.element_of_field(at), value }
            }
            ReferenceKind::SignedPointer => {
                Address { element: self.element_of_field(at), value: signed(value) }
            }
            ReferenceKind::Based => self.target(base).plus(signed(value)),
            ReferenceKind::LongBased => self.target(base).plus(value),
            ReferenceKind::Complement => self.target(base).plus(!signed(value)),
            ReferenceKind::Rank => self.target(base).plus(swap_u24(value) * WORD_BYTES),
            ReferenceKind::SymbolIndex | ReferenceKind::WordIndex | ReferenceKind::FunctionIndex => {
                self.target(base).plus(value * reference.kind.entry_bytes())
            }
            // Use the last byte covered: whatever follows may have moved differently.
            ReferenceKind::Length | ReferenceKind::LongLength => {
                before.filter(|_| value > 0)?.plus(value - 1)
            }
            ReferenceKind::Branch26 => self.field(at).plus(signed(branch_offset(value, 0, 26).into())),
            ReferenceKind::Branch19 => self.field(at).plus(signed(branch_offset(value, 5, 19).into())),
            ReferenceKind::Branch14 => self.field(at).plus(signed(branch_offset(value, 5, 14).into())),
            ReferenceKind::Adr => self.field(at).plus(split_immediate(value)),
            ReferenceKind::Adrp => self.page(at, value).plus(u64::from(reference.base)),
            ReferenceKind::Slot
            | ReferenceKind::LongSlot
            | ReferenceKind::FrameSlot
            | ReferenceKind::LongFrameSlot
            | ReferenceKind::Enter
            | ReferenceKind::LongEnter
            | ReferenceKind::Leave
            | ReferenceKind::LongLeave
            | ReferenceKind::LineNumber
            | ReferenceKind::Member
            | ReferenceKind::Type
            | ReferenceKind::ForeignType
            | ReferenceKind::Name
            | ReferenceKind::ForeignName
            | ReferenceKind::Checksum
            | ReferenceKind::Token
            | ReferenceKind::Tokens4
            | ReferenceKind::Tokens8 => return None,
            ReferenceKind::FileOffset => {
                let position = u64::from(base).checked_add(value)?;
                return u32::try_from(position).ok().filter(|position| *position < VIRTUAL_START);
            }
            ReferenceKind::PageOffset => {
                let element = self.element_of_field(at);
                let page = self.layout.page(element, reference.base);
                Address { element, value: page.wrapping_add(page_offset(value)) }
            }
        };
        self.position(address)
    }

    /// The page loaded by the ADRP at `at`.
    pub(super) fn page(&mut self, at: u32, word: u64) -> Address {
        let field = self.field(at);
        let value = (field.value & !PAGE_MASK).wrapping_add(split_immediate(word) << PAGE_SHIFT);
        Address { value, ..field }
    }

    /// The target of an instruction that adds an offset to `page`.
    pub(super) fn decode_page_offset(&mut self, page: Address, word: u64) -> Option<u32> {
        self.position(page.plus(page_offset(word)))
    }

    /// The field value that refers to `position`. Opcode bits are kept from `old_value`.
    #[inline]
    pub(super) fn encode_target(
        &mut self,
        reference: &Reference,
        old_value: u64,
        position: u32,
        base: u32,
        before: Option<Address>,
    ) -> Option<u64> {
        let target = self.target(position).value;
        let from = |origin: u64| target.wrapping_sub(origin);
        let field = self.field(reference.at).value;
        Some(match reference.kind {
            ReferenceKind::Rel8 => {
                let distance = from(field).wrapping_sub(1);
                (signed_byte(distance) == distance).then_some(distance)?
            }
            ReferenceKind::Rel32
            | ReferenceKind::Rel32Imm8
            | ReferenceKind::Rel32Imm16
            | ReferenceKind::Rel32Imm32
            | ReferenceKind::SelfRelative => from(field).wrapping_sub(reference.kind.pc_offset()),
            ReferenceKind::Backward => field.wrapping_sub(target),
            ReferenceKind::Pointer | ReferenceKind::ShortPointer | ReferenceKind::SignedPointer => target,
            ReferenceKind::Based | ReferenceKind::LongBased => from(self.target(base).value),
            ReferenceKind::Complement => !from(self.target(base).value),
            ReferenceKind::Rank => swap_u24(divide_exact(from(self.target(base).value), WORD_BYTES)?),
            ReferenceKind::SymbolIndex | ReferenceKind::WordIndex | ReferenceKind::FunctionIndex => {
                divide_exact(from(self.target(base).value), reference.kind.entry_bytes())?
            }
            ReferenceKind::Length | ReferenceKind::LongLength => from(before?.value).wrapping_add(1),
            ReferenceKind::Branch26 => with_bits(old_value, from(field) >> 2, 0, 26),
            ReferenceKind::Branch19 => with_bits(old_value, from(field) >> 2, 5, 19),
            ReferenceKind::Branch14 => with_bits(old_value, from(field) >> 2, 5, 14),
            ReferenceKind::Adr => with_split_immediate(old_value, from(field)),
            ReferenceKind::Adrp => {
                let pages = (target >> PAGE_SHIFT).wrapping_sub(field >> PAGE_SHIFT);
                with_split_immediate(old_value, pages)
            }
            ReferenceKind::Slot
            | ReferenceKind::LongSlot
            | ReferenceKind::FrameSlot
            | ReferenceKind::LongFrameSlot
            | ReferenceKind::Enter
            | ReferenceKind::LongEnter
            | ReferenceKind::Leave
            | ReferenceKind::LongLeave
            | ReferenceKind::LineNumber
            | ReferenceKind::Member
            | ReferenceKind::Type
            | ReferenceKind::ForeignType
            | ReferenceKind::Name
            | ReferenceKind::ForeignName
            | ReferenceKind::Checksum
            | ReferenceKind::Token
            | ReferenceKind::Tokens4
            | ReferenceKind::Tokens8 => return None,
            ReferenceKind::FileOffset => u64::from(position.wrapping_sub(base)),
            ReferenceKind::PageOffset => with_page_offset(old_value, target & PAGE_MASK)?,
        })
    }
}

const SYMBOL_BYTES: u64 = 24;
const WORD_BYTES: u64 = 4;
const FUNCTION_BYTES: u64 = 8;
const PAGE_SHIFT: u32 = 12;
const PAGE_MASK: u64 = (1 << PAGE_SHIFT) - 1;

impl ReferenceKind {
    /// Entry size for index kinds; 1 for all others.
    #[inline]
    pub(super) fn entry_bytes(self) -> u64 {
        match self {
            Self::SymbolIndex => SYMBOL_BYTES,
            Self::WordIndex => WORD_BYTES,
            Self::FunctionIndex => FUNCTION_BYTES,
            _ => 1,
        }
    }

    /// Zeroes the bits that encode the target.
    pub(super) fn blanked(self, old_value: u64) -> u64 {
        self.normalised(old_value, 0)
    }

    /// Replaces the bits that encode the target with a value derived from `position`.
    pub(super) fn normalised(self, old_value: u64, position: u32) -> u64 {
        let value = u64::from(position);
        match self {
            Self::Branch26 => with_bits(old_value, value >> 2, 0, 26),
            Self::Branch19 => with_bits(old_value, value >> 2, 5, 19),
            Self::Branch14 => with_bits(old_value, value >> 2, 5, 14),
            Self::Adr => with_split_immediate(old_value, value),
            Self::Adrp => with_split_immediate(old_value, value >> 2),
            Self::PageOffset => with_bits(old_value, value, 10, 12),
            // Hash, so that different targets differ in every byte.
            Self::Pointer | Self::LongBased => value.wrapping_mul(0x9e37_79b9_7f4a_7c15),
            Self::Based | Self::SymbolIndex | Self::WordIndex | Self::SelfRelative => {
                value.wrapping_mul(0x9e37_79b9)
            }
            _ => value,
        }
    }
}

/// Reverses the byte order of a 24-bit value.
fn swap_u24(value: u64) -> u64 {
    let [a, b, c, ..] = value.to_le_bytes();
    u64::from(u32::from_le_bytes([c, b, a, 0]))
}

/// None if there is a remainder.
#[inline]
pub(super) fn divide_exact(distance: u64, size: u64) -> Option<u64> {
    distance.is_multiple_of(size).then_some(distance / size)
}

fn with_bits(word: u64, value: u64, shift: u32, bits: u32) -> u64 {
    let mask = ((1 << bits) - 1) << shift;
    (word & !mask) | ((value << shift) & mask)
}

/// The immediate of ADR and ADRP: two low bits at 29, the others at 5.
pub(super) fn split_immediate(word: u64) -> u64 {
    let value = ((word >> 5) & 0x7_ffff) << 2 | ((word >> 29) & 3);
    ((value << 43).cast_signed() >> 43).cast_unsigned()
}

fn with_split_immediate(word: u64, value: u64) -> u64 {
    with_bits(with_bits(word, value >> 2, 5, 19), value, 29, 2)
}

/// The page offset in bytes. Loads and stores scale their immediate by the access size; ADD does not.
pub(super) fn page_offset(word: u64) -> u64 {
    ((word >> 10) & PAGE_MASK) << page_offset_shift(word)
}

fn page_offset_shift(word: u64) -> u32 {
    let is_memory = (word >> 24) & 0x3b == 0x39;
    let wide_vector = (word >> 26) & 1 == 1 && (word >> 23) & 1 == 1;
    let size = ((word >> 30) & 3) as u8;
    match (is_memory, wide_vector) {
        (false, _) => 0,
        (true, true) => 4,
        (true, false) => u32::from(size),
    }
}

fn with_page_offset(word: u64, offset: u64) -> Option<u64> {
    let scaled = divide_exact(offset, 1 << page_offset_shift(word))?;
    Some(with_bits(word, scaled, 10, 12))
}
