//! Tensor element types and their order-preserving mapping to integers.

/// Any bytes can be coded as any type: a wrong guess affects size, never correctness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ElementType {
    Bf16,
    F16,
    F32,
    F64,
    /// Quantised weights.
    I8,
}

/// Indexed by the type tag used in deltas.
pub(crate) const ELEMENT_TYPES: [ElementType; 5] =
    [ElementType::Bf16, ElementType::F16, ElementType::F32, ElementType::F64, ElementType::I8];

impl ElementType {
    pub(crate) const fn bytes(self) -> usize {
        self.bits() as usize / 8
    }

    pub(super) const fn bits(self) -> u32 {
        match self {
            Self::I8 => 8,
            Self::Bf16 | Self::F16 => 16,
            Self::F32 => 32,
            Self::F64 => 64,
        }
    }

    pub(super) const fn fraction_bits(self) -> u32 {
        match self {
            Self::I8 => 0,
            Self::Bf16 => 7,
            Self::F16 => 10,
            Self::F32 => 23,
            Self::F64 => 52,
        }
    }

    /// Index into [`ELEMENT_TYPES`].
    pub(crate) const fn index(self) -> usize {
        match self {
            Self::Bf16 => 0,
            Self::F16 => 1,
            Self::F32 => 2,
            Self::F64 => 3,
            Self::I8 => 4,
        }
    }

    /// Exponents up to this one share a class: weights below 2^-27 no longer matter.
    const fn least_exponent(self) -> u64 {
        match self {
            Self::I8 | Self::F16 => 0,
            Self::Bf16 | Self::F32 => 100,
            Self::F64 => 1023 - 27,
        }
    }

    /// Power-of-two magnitude class, below [`CLASSES`].
    #[inline(always)]
    pub(super) fn class(self, raw: u64) -> usize {
        let class = match self {
            Self::I8 => {
                u64::from(u8::BITS - raw.to_le_bytes()[0].cast_signed().unsigned_abs().leading_zeros())
            }
            _ => self.exponent(raw).saturating_sub(self.least_exponent()),
        };
        usize::try_from(class).unwrap_or(CLASSES).min(CLASSES - 1)
    }

    #[inline(always)]
    pub(super) fn exponent(self, raw: u64) -> u64 {
        (raw & (self.sign_mask() - 1)) >> self.fraction_bits()
    }

    #[inline(always)]
    pub(super) const fn sign_mask(self) -> u64 {
        1 << (self.bits() - 1)
    }

    #[inline(always)]
    pub(super) fn is_negative(self, raw: u64) -> bool {
        raw & self.sign_mask() != 0
    }

    /// Maps to an integer with the same ordering. -0 is just below 0; infinities and NaNs are at the extremes.
    #[inline(always)]
    pub(super) fn ordinal(self, raw: u64) -> i64 {
        let spare = 64 - self.bits();
        let ordinal = (raw << spare).cast_signed() >> spare;
        match self {
            Self::I8 => ordinal,
            _ => ordinal ^ ((ordinal >> 63) & (self.sign_mask() - 1).cast_signed()),
        }
    }

    /// Inverse of `ordinal`. Out-of-range values wrap.
    #[inline(always)]
    pub(super) fn raw_from_ordinal(self, ordinal: i64) -> u64 {
        let spare = 64 - self.bits();
        let ordinal = (ordinal << spare) >> spare;
        let raw = match self {
            Self::I8 => ordinal,
            _ => ordinal ^ ((ordinal >> 63) & (self.sign_mask() - 1).cast_signed()),
        };
        (raw.cast_unsigned() << spare) >> spare
    }
}

/// Number of magnitude classes.
pub(super) const CLASSES: usize = 32;
