//! Predicts the value of each reference in the new file.
//!
//! The old target is projected through the regions into the new window and encoded again. If an earlier reference
//! showed that the target went elsewhere, that takes precedence. Targets outside all regions move like their
//! neighbours.

mod confirm;

use super::frames::Frames;
use super::kallsyms::TOKENS;
use super::kind::{Kind, Reference, Sort};
use super::layout::{BEYOND, Layout};
use super::learning::{FOR_TARGETS, Learned};
use super::lines::Lines;
use super::members::Members;
use super::numbers::Numbers;
use super::projection::{Projected, Projection};
use super::shifts::Shifts;
use super::target::{Address, Locator};
use crate::matching::Region;

/// How far away a known neighbour may be, for targets inside the window.
const NEIGHBOURHOOD_BYTES: u32 = 4096;

/// Targets this close to the last misprojected one are assumed to have moved with it.
const STREAK_BYTES: u32 = 64;
/// A length may change by half its value plus this much.
const LENGTH_CHANGE_BYTES: u64 = 64;

/// Predicts fields and learns from their actual values. Fields must arrive in the order of the new file.
pub(crate) struct Predictor<'a> {
    old: Locator<'a>,
    new: Locator<'a>,
    regions: &'a [Region],
    /// Index of the current region.
    current: usize,
    /// The run containing the last field.
    within: Within,
    projection: Projection,
    shifts: Shifts,
    /// Cache of the last base and its address.
    base: Option<(u32, u64)>,
    learned: Learned,
    frames: Frames,
    lines: Lines,
    members: Members,
    numbers: Numbers,
    /// New kallsyms token for each old one.
    tokens: [u8; TOKENS],
    /// The new element for each old one.
    successors: Vec<u32>,
    /// The most recent prediction.
    last: Option<Predicted>,
    /// The last misprojected target: its old, projected and actual positions.
    astray: Option<(u32, u32, u32)>,
    before: Option<Before>,
    /// AArch64: the page that each register was last loaded with, in the new file.
    pages: [Option<Address>; REGISTERS],
}

const REGISTERS: usize = 32;

/// Extracts an AArch64 register number.
fn register(word: u64, shift: u32) -> usize {
    usize::from((word >> shift).to_le_bytes()[0] & 31)
}

struct Predicted {
    new_at: u32,
    target: u32,
    /// The target's new position according to the regions.
    projected: Option<Projected>,
    guess: Option<u32>,
    /// The field value that encodes `guess`.
    named: Option<u64>,
}

/// A very different length means that its end was projected somewhere unrelated.
fn is_plausible_length(was: u64, named: u64) -> bool {
    named.abs_diff(was) <= was / 2 + LENGTH_CHANGE_BYTES
}

/// Old positions in one region whose addresses are contiguous in both files.
#[derive(Clone, Copy, Default)]
struct Within {
    start: u32,
    bytes: u32,
    /// The enclosing region.
    region_start: u32,
    region_bytes: u32,
    /// Added to a position to get its old address.
    to_address: u64,
    /// Added to an old address to get the new one.
    by: u64,
}

impl Within {
    #[inline]
    fn has(self, place: u32) -> bool {
        place.wrapping_sub(self.start) < self.bytes
    }
}

#[derive(Clone, Copy)]
struct Before {
    old_at: u32,
    /// Its target in each file.
    old: Target,
    new: Target,
    /// Whether the target moved as projected.
    expected: bool,
}

#[derive(Clone, Copy)]
enum Target {
    Place(u32),
    Address(Address),
}

impl Target {
    fn address(self, locator: &mut Locator<'_>) -> Address {
        match self {
            Self::Place(place) => locator.target(place),
            Self::Address(address) => address,
        }
    }
}

impl<'a> Predictor<'a> {
    /// `regions` must be in the order of the new window.
    pub(crate) fn new(old: &'a Layout, new: &'a Layout, regions: &'a [Region]) -> Self {
        Self {
            old: Locator::new(old),
            new: Locator::new(new),
            regions,
            current: 0,
            within: Within::default(),
            projection: Projection::new(regions),
            shifts: Shifts::new(old, new),
            base: None,
            learned: Learned::new(FOR_TARGETS),
            frames: Frames::default(),
            lines: Lines::default(),
            members: Members::new(),
            numbers: Numbers::default(),
            tokens: std::array::from_fn(|token| token.to_le_bytes()[0]),
            successors: new.successors(old),
            last: None,
            astray: None,
            before: None,
            pages: [None; REGISTERS],
        }
    }

    /// Predicts the value of a field that moves to `new_at`. None means unchanged.
    #[inline]
    pub(crate) fn predict(&mut self, reference: &Reference, was: u64, new_at: u32) -> Option<u64> {
        self.last = None;
        match reference.kind.sort() {
            Sort::Place => self.predict_place(reference, was, new_at),
            Sort::Frame => self.frames.predict(reference.kind, was, reference.at),
            Sort::Line => self.lines.predict(was, reference.at),
            Sort::Member => self.members.predict(was, reference.at),
            Sort::Number => self.numbers.predict(reference, was, &self.projection),
            Sort::Token => {
                Some(u64::from_le_bytes(was.to_le_bytes().map(|token| self.tokens[usize::from(token)])))
            }
        }
    }

    /// A correct projection near the last miss ends that miss's influence.
    #[inline]
    fn return_from_astray(&mut self, target: u32) {
        if self.astray.is_some_and(|(old, ..)| old.abs_diff(target) <= STREAK_BYTES) {
            self.astray = None;
        }
    }

    #[inline]
    fn predict_place(&mut self, reference: &Reference, was: u64, new_at: u32) -> Option<u64> {
        self.enter(reference.at, new_at);
        if let Some(distance) = reference.kind.distance(was)
            && self.within.has(reference.at.wrapping_add(distance))
            && self.within.has(reference.at)
        {
            // Most branches stay within the region, so their displacement is unchanged.
            return Some(was);
        }
        let before = self.before.filter(|before| reference.at.wrapping_sub(before.old_at) <= 8);
        let old_before =
            before.filter(|_| reference.kind.is_length()).map(|before| before.old.address(&mut self.old));
        let target = self.old.named_by(reference, was, reference.base, old_before)?;
        let projected = self.project(target);
        let guess = self.guess(target, projected);
        self.last = Some(Predicted { new_at, target, projected, guess, named: None });
        if reference.kind.is_length() && before.is_some_and(|before| !before.expected) {
            // The whole object moved elsewhere, so keep its length.
            return None;
        }
        let base = if reference.kind.has_base() { self.base(reference)? } else { 0 };
        let moved = Reference { at: new_at, ..*reference };
        let new_before =
            before.filter(|_| reference.kind.is_length()).map(|before| before.new.address(&mut self.new));
        let named = self.new.naming(&moved, was, guess?, base, new_before)?;
        if let Some(last) = &mut self.last {
            last.named = Some(named);
        }
        let plausible = !reference.kind.is_length() || is_plausible_length(was, named);
        plausible.then_some(named)
    }

    /// Learns the actual value of the field that was just predicted.
    #[inline]
    pub(crate) fn learn(&mut self, reference: &Reference, was: u64, new_at: u32, is: u64) {
        match reference.kind.sort() {
            Sort::Place => self.learn_place(reference, new_at, is),
            Sort::Frame => self.frames.learn(reference.kind, was, is),
            Sort::Line => self.lines.learn(was, reference.at, is),
            Sort::Member => self.members.learn(was, reference.at, is),
            Sort::Number => self.numbers.learn(reference, was, is, &self.projection),
            Sort::Token => {
                let tokens = was.to_le_bytes().into_iter().zip(is.to_le_bytes());
                for (old, new) in tokens.take(usize::from(reference.bytes())) {
                    self.tokens[usize::from(old)] = new;
                }
            }
        }
    }

    #[inline]
    fn learn_place(&mut self, reference: &Reference, new_at: u32, is: u64) {
        let before = self.before.take().filter(|before| reference.at.wrapping_sub(before.old_at) <= 8);
        if reference.kind == Kind::Page {
            let page = self.new.page(new_at, is);
            self.pages[register(is, 0)] = Some(page);
            return;
        }
        let Some(last) = self.last.take().filter(|last| last.new_at == new_at) else { return };
        let before = before.filter(|_| reference.kind.is_length());
        let before = before.map(|before| before.new.address(&mut self.new));
        let Some(actual) = self.actual(reference, &last, is, before) else { return };
        let expected = last.projected == Some(Projected { place: actual, covered: true });
        if reference.kind.is_before_length() {
            let (old, new) = (Target::Place(last.target), Target::Place(actual));
            self.before = Some(Before { old_at: reference.at, old, new, expected });
        }
        if expected && last.guess == Some(actual) {
            // Nothing new to learn.
            self.return_from_astray(last.target);
            return;
        }
        self.learned.learn(last.target, last.projected.map(|projected| projected.place), actual);
        if let Some(projected) = last.projected.filter(|projected| projected.covered) {
            if projected.place != actual {
                self.astray = Some((last.target, projected.place, actual));
            } else {
                self.return_from_astray(last.target);
            }
        }
        let covered = last.projected.is_some_and(|projected| projected.covered);
        if !covered || last.guess != Some(actual) {
            self.learned.learn_near(last.target, actual);
        }
    }

    /// Decodes the actual target of the field that was just predicted.
    #[inline]
    fn actual(
        &mut self,
        reference: &Reference,
        last: &Predicted,
        is: u64,
        before: Option<Address>,
    ) -> Option<u32> {
        if last.guess.is_some() && last.named.is_some_and(|named| reference.kind.is_one_to_one(named, is)) {
            return last.guess;
        }
        if reference.kind == Kind::InPage {
            return self.pages[register(is, 5)].and_then(|page| self.new.in_page(page, is));
        }
        let base = self.base(reference)?;
        self.new.named_by(&Reference { at: last.new_at, ..*reference }, is, base, before)
    }

    fn base(&self, reference: &Reference) -> Option<u32> {
        if !reference.kind.has_base() || matches!(reference.kind, Kind::Page | Kind::InPage) {
            return Some(reference.base);
        }
        let projected = self.far(reference.base);
        self.guess(reference.base, projected)
    }

    #[inline]
    fn guess(&self, target: u32, projected: Option<Projected>) -> Option<u32> {
        if let Some(place) = self.learned.exception(target) {
            return Some(place);
        }
        if let Some(projected) = projected.filter(|projected| projected.covered) {
            let astray = self.astray.filter(|(old, wrong, _)| {
                target.abs_diff(*old) <= STREAK_BYTES
                    && target.wrapping_sub(*old) == projected.place.wrapping_sub(*wrong)
            });
            return Some(
                astray.map_or(projected.place, |(old, _, new)| target.wrapping_sub(old).wrapping_add(new)),
            );
        }
        let farthest = if target >= BEYOND { u32::MAX } else { NEIGHBOURHOOD_BYTES };
        self.learned.neighbour(target, farthest).or(projected.map(|projected| projected.place))
    }

    /// Advances to the region and the run that contain a field.
    #[inline]
    fn enter(&mut self, at: u32, new_at: u32) {
        let ends = |region: &Region| region.new + (region.bytes.max(1) - 1);
        let current = self.current;
        while self.regions.get(self.current).is_some_and(|region| ends(region) < new_at) {
            self.current += 1;
        }
        if self.current != current || !self.within.has(at) {
            self.within = self.find_within(at, new_at);
        }
    }

    fn find_within(&mut self, at: u32, new_at: u32) -> Within {
        let nowhere = Within::default();
        let Some(region) = self.regions.get(self.current) else { return nowhere };
        let spans = self.old.layout.span_at(at).zip(self.new.layout.span_at(new_at));
        let Some((old, new)) = spans else { return nowhere };
        let (start, end) = (u64::from(region.old), u64::from(region.old) + u64::from(region.bytes));
        let to_old = |place: u64| place.saturating_add(region.old.into()).saturating_sub(region.new.into());
        let new_end = u64::from(new.place) + u64::from(new.bytes);
        let start = start.max(old.place.into()).max(to_old(new.place.into()));
        let end = end.min(u64::from(old.place) + u64::from(old.bytes)).min(to_old(new_end));
        let short = |place: u64| u32::try_from(place).unwrap_or(u32::MAX);
        let to_address = old.address.wrapping_sub(old.place.into());
        let to_new_address = new.address.wrapping_sub(new.place.into());
        let moved = u64::from(region.new).wrapping_sub(region.old.into());
        Within {
            region_start: region.old,
            region_bytes: region.bytes,
            start: short(start),
            bytes: short(end.saturating_sub(start)),
            to_address,
            by: to_new_address.wrapping_sub(to_address).wrapping_add(moved),
        }
    }

    /// Projects a target, preferring the current region.
    #[inline]
    fn project(&self, target: u32) -> Option<Projected> {
        if let Some(region) = self.regions.get(self.current)
            && target.wrapping_sub(region.old) < region.bytes
        {
            return Some(Projected { place: region.new + (target - region.old), covered: true });
        }
        self.far(target)
    }

    fn far(&self, target: u32) -> Option<Projected> {
        if target < BEYOND { self.projection.project(target) } else { self.beyond(target) }
    }

    /// Memory outside the window moves with its segment.
    fn beyond(&self, target: u32) -> Option<Projected> {
        let old = self.old.layout.span_at(target)?;
        let element = *self.successors.get(old.element as usize)?;
        let new = self.new.layout.span_with_role(element, old.role)?;
        Some(Projected { place: new.place.checked_add(target - old.place)?, covered: false })
    }
}
