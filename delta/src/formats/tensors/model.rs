//! The adaptive context model that codes a new element given the old one. Encoder and decoder share it.
//!
//! A training step moves weights by amounts largely independent of their size, so the difference in ULPs doubles with
//! each smaller power of two. Probabilities are therefore kept per magnitude class of the old value. Untrained rows of
//! a table stay unchanged while their neighbours move, so probabilities also depend on short- and long-term activity:
//! how much recent elements changed relative to the average for their classes.
//!
//! Each group of elements is coded as unchanged, as differences, or as literals if the differences are as large as the
//! elements.

use super::element::{CLASSES, ElementType};
use super::range::{Coder, Probability};

/// Number of elements that share one [`GroupMode`].
pub(super) const GROUP_ELEMENTS: u32 = 2048;

/// How a group is coded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GroupMode {
    Unchanged,
    Difference,
    /// Coded without reference to the old values.
    Literal,
}

/// Adaptive state for one element type.
pub(super) struct Model {
    element: ElementType,
    /// Elements left in the current group.
    group_left: u32,
    mode: GroupMode,
    is_unchanged: Probability,
    is_literal: Probability,
    activity: Activity,
    drift: Drift,
    /// Whether the difference was mispredicted. Context: class, long- and short-term activity.
    missed: Vec<Probability>,
    /// Whether the second guess is right. Context: class.
    second: Vec<Probability>,
    /// Sign of the difference. Context: class, and whether the difference is one ULP.
    sign: Vec<Probability>,
    /// Bit length of the difference, as a bit tree or in unary. Context: class and long-term activity.
    length: Vec<Probability>,
    /// The two bits below the leading one. Context: bit length and class.
    top: Vec<Probability>,
    literals: LiteralModel,
}

/// Size of the bit tree for lengths, which range from 0 to 64.
const LENGTHS: usize = 128;
/// Types up to this width have short differences, whose length is coded in unary.
const UNARY_BITS_MAX: u32 = 16;

impl Model {
    pub(super) fn new(element: ElementType) -> Self {
        let table = |count: usize| vec![Probability::EVEN; count];
        Self {
            element,
            group_left: 0,
            mode: GroupMode::Unchanged,
            is_unchanged: Probability::EVEN,
            is_literal: Probability::EVEN,
            activity: Activity::new(),
            drift: Drift::new(element),
            missed: table(CLASSES * LONG_LEVELS * SHORT_LEVELS),
            second: table(CLASSES),
            sign: table(CLASSES * 2),
            length: table(CLASSES * LONG_LEVELS * LENGTHS),
            top: table(LENGTHS * CLASSES * 4),
            literals: LiteralModel::new(element),
        }
    }

    #[cfg(test)]
    pub(super) fn memory_bytes(element: ElementType) -> usize {
        let model = Self::new(element);
        let tables = [&model.missed, &model.second, &model.sign, &model.length, &model.top];
        let own = model.literals.exponent.capacity() + model.literals.top.capacity();
        let entries = own + tables.map(Vec::capacity).iter().sum::<usize>();
        size_of::<Self>()
            + entries * size_of::<Probability>()
            + model.drift.cells.capacity() * size_of::<(i64, i64)>()
    }

    pub(super) fn group_left(&self) -> u32 {
        self.group_left
    }

    /// Ends the group early, when the element type changes.
    pub(super) fn end_group(&mut self) {
        self.group_left = 0;
    }

    /// Starts a group and codes its mode. `mode` is ignored when decoding.
    pub(super) fn begin_group<C: Coder>(&mut self, coder: &mut C, mode: GroupMode) {
        self.group_left = GROUP_ELEMENTS;
        self.mode = if coder.bit(&mut self.is_unchanged, mode == GroupMode::Unchanged) {
            GroupMode::Unchanged
        } else if coder.bit(&mut self.is_literal, mode == GroupMode::Literal) {
            GroupMode::Literal
        } else {
            GroupMode::Difference
        };
    }

    /// Codes one element of the current group and returns its new value. `new` is ignored when decoding.
    #[inline(always)]
    pub(super) fn code_element<C: Coder>(&mut self, coder: &mut C, old: u64, new: u64) -> u64 {
        self.group_left = self.group_left.saturating_sub(1);
        match self.mode {
            GroupMode::Unchanged => old,
            GroupMode::Difference => self.code_difference(coder, old, new),
            GroupMode::Literal => self.literals.code_element(coder, new),
        }
    }

    /// Picks the cheapest mode, estimating costs in half bits.
    pub(super) fn best_mode(&self, elements: impl Iterator<Item = (u64, u64)>) -> GroupMode {
        let mut difference_cost = 0_u64;
        let mut literal_cost = 0_u64;
        let mut same = true;
        for (old, new) in elements {
            let moved = self.element.ordinal(new).wrapping_sub(self.element.ordinal(old));
            same &= moved == 0;
            difference_cost +=
                2 * u64::from(bit_length(moved.unsigned_abs())) + if moved == 0 { 1 } else { 4 };
            literal_cost += 2 * u64::from(self.element.fraction_bits()) + 8;
        }
        match (same, difference_cost > literal_cost) {
            (true, _) => GroupMode::Unchanged,
            (false, false) => GroupMode::Difference,
            (false, true) => GroupMode::Literal,
        }
    }

    #[inline(always)]
    fn code_difference<C: Coder>(&mut self, coder: &mut C, old: u64, new: u64) -> u64 {
        let element = self.element;
        let class = element.class(old);
        let negative = element.is_negative(old);
        let toward = |rank_moved: i64| if negative { rank_moved.wrapping_neg() } else { rank_moved };
        let (long, short) = self.activity.levels();
        let context = class * LONG_LEVELS + long;

        // A positive difference points away from zero.
        let actual = toward(element.ordinal(new).wrapping_sub(element.ordinal(old)));
        let expected = self.drift.expected(old);
        let missed = coder.bit(&mut self.missed[context * SHORT_LEVELS + short], actual != expected);
        let by = if !missed {
            self.activity.learn(class, 0);
            expected
        } else {
            let by = self.code_miss(coder, old, class, context, actual);
            self.activity.learn(class, 1 + bit_length(by.unsigned_abs()));
            by
        };
        element.raw_from_ordinal(element.ordinal(old).wrapping_add(toward(by)))
    }

    /// Codes a difference that the first guess missed.
    #[inline(always)]
    fn code_miss<C: Coder>(
        &mut self,
        coder: &mut C,
        old: u64,
        class: usize,
        context: usize,
        actual: i64,
    ) -> i64 {
        if let Some(guess) = self.drift.second(old)
            && coder.bit(&mut self.second[class], actual == guess)
        {
            self.drift.confirm(old);
            return guess;
        }
        let length = self.code_length(coder, context, bit_length(actual.unsigned_abs()));
        let magnitude = if length <= 1 {
            u64::from(length)
        } else {
            let below = length - 1;
            let probabilities = &mut self.top[(length as usize * CLASSES + class) * 4..][..4];
            (1 << below) | code_bits(coder, probabilities, below, actual.unsigned_abs())
        };
        let sign = &mut self.sign[class * 2 + usize::from(magnitude == 1)];
        let is_negative = length > 0 && coder.bit(sign, actual < 0);
        let by = magnitude.cast_signed();
        let by = if is_negative { by.wrapping_neg() } else { by };
        self.drift.learn(old, by);
        by
    }

    #[inline(always)]
    fn code_length<C: Coder>(&mut self, coder: &mut C, context: usize, length: u32) -> u32 {
        let probabilities = &mut self.length[context * LENGTHS..][..LENGTHS];
        if self.element.bits() > UNARY_BITS_MAX {
            let length = code_bit_tree(coder, probabilities, LENGTHS.ilog2(), u64::from(length));
            return u32::try_from(length).map_or(u64::BITS, |length| length.min(u64::BITS));
        }
        // These types always predict no change, so a miss has a length of at least one.
        let mut at = 1;
        while at < UNARY_BITS_MAX + 1 && coder.bit(&mut probabilities[at as usize], length > at) {
            at += 1;
        }
        at
    }
}

#[inline(always)]
fn bit_length(value: u64) -> u32 {
    u64::BITS - value.leading_zeros()
}

/// Codes a small value, highest bit first, with the preceding bits as context.
#[inline(always)]
fn code_bit_tree<C: Coder>(coder: &mut C, probabilities: &mut [Probability], bits: u32, value: u64) -> u64 {
    let mut node = 1;
    for bit in (0..bits).rev() {
        let bit = coder.bit(&mut probabilities[node], (value >> bit) & 1 != 0);
        node = (node << 1) | usize::from(bit);
    }
    node as u64 - (1 << bits)
}

/// Range-codes the top two of `bits` bits and stores the rest uncoded.
#[inline(always)]
fn code_bits<C: Coder>(coder: &mut C, probabilities: &mut [Probability], bits: u32, value: u64) -> u64 {
    let upper = bits.min(2);
    let mut lower = bits - upper;
    let mut found = code_bit_tree(coder, probabilities, upper, value >> lower);
    while lower > 0 {
        let count = lower.min(32);
        lower -= count;
        found = (found << count) | coder.plain(count, value >> lower);
    }
    found
}

/// Moving averages of how much recent elements changed, relative to their class.
struct Activity {
    /// Mean bit length per class, with 16 fractional bits.
    mean: [i32; CLASSES],
    long: i32,
    short: i32,
}

const LONG_LEVELS: usize = 12;
const SHORT_LEVELS: usize = 8;

impl Activity {
    fn new() -> Self {
        Self { mean: [0; CLASSES], long: 0, short: 0 }
    }

    #[inline(always)]
    fn levels(&self) -> (usize, usize) {
        let level = |of: i32, shift: u32, count: usize| {
            let level = (of >> shift).saturating_add_unsigned(u32::try_from(count / 2).unwrap_or(0));
            usize::try_from(level).unwrap_or(0).min(count - 1)
        };
        (level(self.long, 14, LONG_LEVELS), level(self.short, 15, SHORT_LEVELS))
    }

    #[inline(always)]
    fn learn(&mut self, class: usize, length: u32) {
        let length = length.cast_signed() << 16;
        let usual = &mut self.mean[class];
        let over = length - *usual;
        *usual += over >> 8;
        let over = over.clamp(-(4 << 16), 4 << 16);
        self.long += (over - self.long) >> 5;
        self.short += (over - self.short) >> 2;
    }
}

/// Predicts untrained elements, which stay unchanged or shrink slightly under weight decay. In ULPs, the decay is a
/// coarse step function of the fraction alone.
struct Drift {
    shift: u32,
    /// Indexed by the fraction's top bits: the expected difference, and the most recent other one.
    cells: Vec<(i64, i64)>,
}

const DRIFT_BITS: u32 = 8;

impl Drift {
    fn new(element: ElementType) -> Self {
        match element {
            // Decay is less than half a ULP for these types.
            ElementType::Bf16 | ElementType::F16 | ElementType::I8 => Self { shift: 0, cells: Vec::new() },
            ElementType::F32 | ElementType::F64 => {
                Self { shift: element.fraction_bits() - DRIFT_BITS, cells: vec![(0, 0); 1 << DRIFT_BITS] }
            }
        }
    }

    #[inline(always)]
    fn cell(&self, old: u64) -> usize {
        usize::try_from((old >> self.shift) & ((1 << DRIFT_BITS) - 1)).unwrap_or(0)
    }

    #[inline(always)]
    fn expected(&self, old: u64) -> i64 {
        self.cells.get(self.cell(old)).map_or(0, |cell| cell.0)
    }

    #[inline(always)]
    fn second(&self, old: u64) -> Option<i64> {
        self.cells.get(self.cell(old)).map(|cell| cell.1)
    }

    /// Makes the second guess the first, since trained elements rarely repeat a difference.
    #[inline(always)]
    fn confirm(&mut self, old: u64) {
        let cell = self.cell(old);
        if let Some(cell) = self.cells.get_mut(cell) {
            *cell = (cell.1, cell.0);
        }
    }

    #[inline(always)]
    fn learn(&mut self, old: u64, by: i64) {
        let cell = self.cell(old);
        if let Some(cell) = self.cells.get_mut(cell) {
            cell.1 = by;
        }
    }
}

/// Codes sign, exponent and fraction without reference to the old element.
struct LiteralModel {
    element: ElementType,
    sign: Probability,
    exponent: Vec<Probability>,
    top: Vec<Probability>,
}

impl LiteralModel {
    fn new(element: ElementType) -> Self {
        let exponents = 1 << (element.bits() - 1 - element.fraction_bits());
        Self {
            element,
            sign: Probability::EVEN,
            exponent: vec![Probability::EVEN; exponents],
            top: vec![Probability::EVEN; CLASSES * 4],
        }
    }

    #[inline(always)]
    fn code_element<C: Coder>(&mut self, coder: &mut C, new: u64) -> u64 {
        let element = self.element;
        let fraction_bits = element.fraction_bits();
        let negative = coder.bit(&mut self.sign, element.is_negative(new));
        let exponent_bits = element.bits() - 1 - fraction_bits;
        let exponent = code_bit_tree(coder, &mut self.exponent, exponent_bits, element.exponent(new));
        let without_fraction = (exponent << fraction_bits) | if negative { element.sign_mask() } else { 0 };
        let probabilities = &mut self.top[element.class(without_fraction) * 4..][..4];
        without_fraction | code_bits(coder, probabilities, fraction_bits, new)
    }
}
