//! The adaptive context model that codes a new element given the old one. Encoder and decoder share it.
//!
//! A training step moves weights by amounts largely independent of their size, so the difference in ULPs doubles with
//! each smaller power of two. Probabilities are therefore kept per magnitude class of the old value. Untrained rows of
//! a table stay unchanged while their neighbours move, so probabilities also depend on short- and long-term activity:
//! how much recent elements changed relative to the average for their classes.
//!
//! Each group of elements is coded as unchanged, as differences, or as literals if the differences are as large as the
//! elements.

use super::element::{CLASSES, Element};
use super::range::{Chance, Coder};

/// Number of elements that share one [`GroupMode`].
pub(super) const GROUP_ELEMENTS: u32 = 2048;

/// How a group is coded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    Same,
    Apart,
    /// Coded without reference to the old values.
    Alone,
}

/// Adaptive state for one element type.
pub(super) struct Model {
    element: Element,
    /// Elements left in the current group.
    group_left: u32,
    way: Way,
    same: Chance,
    alone: Chance,
    lively: Lively,
    drift: Drift,
    /// Whether the difference was mispredicted. Context: class, long- and short-term activity.
    moved: Vec<Chance>,
    /// Whether the second guess is right. Context: class.
    second: Vec<Chance>,
    /// Sign of the difference. Context: class, and whether the difference is one ULP.
    sign: Vec<Chance>,
    /// Bit length of the difference, as a bit tree or in unary. Context: class and long-term activity.
    length: Vec<Chance>,
    /// The two bits below the leading one. Context: bit length and class.
    top: Vec<Chance>,
    own: Own,
}

/// Size of the bit tree for lengths, which range from 0 to 64.
const LENGTHS: usize = 128;
/// Types up to this width have short differences, whose length is coded in unary.
const STEPPED_BITS: u32 = 16;

impl Model {
    pub(super) fn new(element: Element) -> Self {
        let chances = |count: usize| vec![Chance::EVEN; count];
        Self {
            element,
            group_left: 0,
            way: Way::Same,
            same: Chance::EVEN,
            alone: Chance::EVEN,
            lively: Lively::new(),
            drift: Drift::new(element),
            moved: chances(CLASSES * LONG_LEVELS * SHORT_LEVELS),
            second: chances(CLASSES),
            sign: chances(CLASSES * 2),
            length: chances(CLASSES * LONG_LEVELS * LENGTHS),
            top: chances(LENGTHS * CLASSES * 4),
            own: Own::new(element),
        }
    }

    #[cfg(test)]
    pub(super) fn memory_bytes(element: Element) -> usize {
        let model = Self::new(element);
        let tables = [&model.moved, &model.second, &model.sign, &model.length, &model.top];
        let own = model.own.exponent.capacity() + model.own.top.capacity();
        let chances = own + tables.map(Vec::capacity).iter().sum::<usize>();
        size_of::<Self>()
            + chances * size_of::<Chance>()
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
    pub(super) fn begin_group<C: Coder>(&mut self, coder: &mut C, way: Way) {
        self.group_left = GROUP_ELEMENTS;
        self.way = if coder.bit(&mut self.same, way == Way::Same) {
            Way::Same
        } else if coder.bit(&mut self.alone, way == Way::Alone) {
            Way::Alone
        } else {
            Way::Apart
        };
    }

    /// Codes one element of the current group and returns its new value. `new` is ignored when decoding.
    #[inline(always)]
    pub(super) fn element<C: Coder>(&mut self, coder: &mut C, old: u64, new: u64) -> u64 {
        self.group_left = self.group_left.saturating_sub(1);
        match self.way {
            Way::Same => old,
            Way::Apart => self.follow(coder, old, new),
            Way::Alone => self.own.element(coder, new),
        }
    }

    /// Picks the cheapest mode, estimating costs in half bits.
    pub(super) fn best_way(&self, elements: impl Iterator<Item = (u64, u64)>) -> Way {
        let (mut apart, mut alone, mut same) = (0_u64, 0_u64, true);
        for (old, new) in elements {
            let moved = self.element.rank(new).wrapping_sub(self.element.rank(old));
            same &= moved == 0;
            apart += 2 * u64::from(length_of(moved.unsigned_abs())) + if moved == 0 { 1 } else { 4 };
            alone += 2 * u64::from(self.element.fraction()) + 8;
        }
        match (same, apart > alone) {
            (true, _) => Way::Same,
            (false, false) => Way::Apart,
            (false, true) => Way::Alone,
        }
    }

    #[inline(always)]
    fn follow<C: Coder>(&mut self, coder: &mut C, old: u64, new: u64) -> u64 {
        let element = self.element;
        let class = element.class(old);
        let negative = element.is_negative(old);
        let toward = |rank_moved: i64| if negative { rank_moved.wrapping_neg() } else { rank_moved };
        let (long, short) = self.lively.levels();
        let place = class * LONG_LEVELS + long;

        // A positive difference points away from zero.
        let is = toward(element.rank(new).wrapping_sub(element.rank(old)));
        let expected = self.drift.expected(old);
        let moved = coder.bit(&mut self.moved[place * SHORT_LEVELS + short], is != expected);
        let by = if !moved {
            self.lively.learn(class, 0);
            expected
        } else {
            let by = self.how_far(coder, old, class, place, is);
            self.lively.learn(class, 1 + length_of(by.unsigned_abs()));
            by
        };
        element.of_rank(element.rank(old).wrapping_add(toward(by)))
    }

    /// Codes a difference that the first guess missed.
    #[inline(always)]
    fn how_far<C: Coder>(&mut self, coder: &mut C, old: u64, class: usize, place: usize, is: i64) -> i64 {
        if let Some(guess) = self.drift.second(old)
            && coder.bit(&mut self.second[class], is == guess)
        {
            self.drift.confirm(old);
            return guess;
        }
        let length = self.length(coder, place, length_of(is.unsigned_abs()));
        let far = if length <= 1 {
            u64::from(length)
        } else {
            let below = length - 1;
            let chances = &mut self.top[(length as usize * CLASSES + class) * 4..][..4];
            (1 << below) | bits_of(coder, chances, below, is.unsigned_abs())
        };
        let sign = &mut self.sign[class * 2 + usize::from(far == 1)];
        let back = length > 0 && coder.bit(sign, is < 0);
        let by = far.cast_signed();
        let by = if back { by.wrapping_neg() } else { by };
        self.drift.learn(old, by);
        by
    }

    #[inline(always)]
    fn length<C: Coder>(&mut self, coder: &mut C, place: usize, length: u32) -> u32 {
        let chances = &mut self.length[place * LENGTHS..][..LENGTHS];
        if self.element.bits() > STEPPED_BITS {
            let length = tree(coder, chances, LENGTHS.ilog2(), u64::from(length));
            return u32::try_from(length).map_or(u64::BITS, |length| length.min(u64::BITS));
        }
        // These types always predict no change, so a miss has a length of at least one.
        let mut at = 1;
        while at < STEPPED_BITS + 1 && coder.bit(&mut chances[at as usize], length > at) {
            at += 1;
        }
        at
    }
}

#[inline(always)]
fn length_of(value: u64) -> u32 {
    u64::BITS - value.leading_zeros()
}

/// Codes a small value, highest bit first, with the preceding bits as context.
#[inline(always)]
fn tree<C: Coder>(coder: &mut C, chances: &mut [Chance], bits: u32, value: u64) -> u64 {
    let mut node = 1;
    for bit in (0..bits).rev() {
        let bit = coder.bit(&mut chances[node], (value >> bit) & 1 != 0);
        node = (node << 1) | usize::from(bit);
    }
    node as u64 - (1 << bits)
}

/// Range-codes the top two of `bits` bits and stores the rest uncoded.
#[inline(always)]
fn bits_of<C: Coder>(coder: &mut C, chances: &mut [Chance], bits: u32, value: u64) -> u64 {
    let upper = bits.min(2);
    let mut lower = bits - upper;
    let mut found = tree(coder, chances, upper, value >> lower);
    while lower > 0 {
        let count = lower.min(32);
        lower -= count;
        found = (found << count) | coder.plain(count, value >> lower);
    }
    found
}

/// Moving averages of how much recent elements changed, relative to their class.
struct Lively {
    /// Mean bit length per class, with 16 fractional bits.
    usual: [i32; CLASSES],
    long: i32,
    short: i32,
}

const LONG_LEVELS: usize = 12;
const SHORT_LEVELS: usize = 8;

impl Lively {
    fn new() -> Self {
        Self { usual: [0; CLASSES], long: 0, short: 0 }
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
        let usual = &mut self.usual[class];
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
    fn new(element: Element) -> Self {
        match element {
            // Decay is less than half a ULP for these types.
            Element::Bf16 | Element::F16 | Element::I8 => Self { shift: 0, cells: Vec::new() },
            Element::F32 | Element::F64 => {
                Self { shift: element.fraction() - DRIFT_BITS, cells: vec![(0, 0); 1 << DRIFT_BITS] }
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
struct Own {
    element: Element,
    sign: Chance,
    exponent: Vec<Chance>,
    top: Vec<Chance>,
}

impl Own {
    fn new(element: Element) -> Self {
        let exponents = 1 << (element.bits() - 1 - element.fraction());
        Self {
            element,
            sign: Chance::EVEN,
            exponent: vec![Chance::EVEN; exponents],
            top: vec![Chance::EVEN; CLASSES * 4],
        }
    }

    #[inline(always)]
    fn element<C: Coder>(&mut self, coder: &mut C, new: u64) -> u64 {
        let element = self.element;
        let fraction_bits = element.fraction();
        let negative = coder.bit(&mut self.sign, element.is_negative(new));
        let exponent_bits = element.bits() - 1 - fraction_bits;
        let exponent = tree(coder, &mut self.exponent, exponent_bits, element.exponent(new));
        let without_fraction = (exponent << fraction_bits) | if negative { element.sign() } else { 0 };
        let chances = &mut self.top[element.class(without_fraction) * 4..][..4];
        without_fraction | bits_of(coder, chances, fraction_bits, new)
    }
}
