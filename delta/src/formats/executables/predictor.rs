//! Predicts the value of each reference in the new file.
//!
//! The old target is projected through the regions into the new window and encoded again. If an earlier reference
//! showed that the target went elsewhere, that takes precedence. Targets outside all regions move like their
//! neighbours.

mod confirm;

use super::frames::FramePredictor;
use super::ids::IdPredictor;
use super::kallsyms::TOKENS;
use super::kind::{FieldClass, Reference, ReferenceKind};
use super::layout::{Layout, VIRTUAL_START};
use super::learning::{FOR_TARGETS, LearnedMoves};
use super::lines::LinePredictor;
use super::members::MemberPredictor;
use super::projection::{Projected, Projection};
use super::shifts::ShiftCache;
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
    run: ContiguousRun,
    projection: Projection,
    shifts: ShiftCache,
    /// Cache of the last base and its address.
    base: Option<(u32, u64)>,
    learned: LearnedMoves,
    frames: FramePredictor,
    lines: LinePredictor,
    members: MemberPredictor,
    ids: IdPredictor,
    /// New kallsyms token for each old one.
    tokens: [u8; TOKENS],
    /// The new element for each old one.
    successors: Vec<u32>,
    /// The most recent prediction.
    last: Option<LastPrediction>,
    /// The last misprojected target: its old, projected and actual positions.
    last_miss: Option<(u32, u32, u32)>,
    previous: Option<PreviousField>,
    /// AArch64: the page that each register was last loaded with, in the new file.
    pages: [Option<Address>; REGISTERS],
}

const REGISTERS: usize = 32;

/// Extracts an AArch64 register number.
fn register(word: u64, shift: u32) -> usize {
    usize::from((word >> shift).to_le_bytes()[0] & 31)
}

struct LastPrediction {
    new_at: u32,
    target: u32,
    /// The target's new position according to the regions.
    projected: Option<Projected>,
    guess: Option<u32>,
    /// The field value that encodes `guess`.
    encoded: Option<u64>,
}

/// A very different length means that its end was projected somewhere unrelated.
fn is_plausible_length(old_value: u64, predicted: u64) -> bool {
    predicted.abs_diff(old_value) <= old_value / 2 + LENGTH_CHANGE_BYTES
}

/// Old positions in one region whose addresses are contiguous in both files.
#[derive(Clone, Copy, Default)]
struct ContiguousRun {
    start: u32,
    bytes: u32,
    /// The enclosing region.
    region_start: u32,
    region_bytes: u32,
    /// Added to a position to get its old address.
    to_address: u64,
    /// Added to an old address to get the new one.
    shift: u64,
}

impl ContiguousRun {
    #[inline]
    fn contains(self, position: u32) -> bool {
        position.wrapping_sub(self.start) < self.bytes
    }
}

#[derive(Clone, Copy)]
struct PreviousField {
    old_at: u32,
    /// Its target in each file.
    old: Target,
    new: Target,
    /// Whether the target moved as projected.
    expected: bool,
}

#[derive(Clone, Copy)]
enum Target {
    Position(u32),
    Address(Address),
}

impl Target {
    fn address(self, locator: &mut Locator<'_>) -> Address {
        match self {
            Self::Position(position) => locator.target(position),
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
            run: ContiguousRun::default(),
            projection: Projection::new(regions),
            shifts: ShiftCache::new(old, new),
            base: None,
            learned: LearnedMoves::new(FOR_TARGETS),
            frames: FramePredictor::default(),
            lines: LinePredictor::default(),
            members: MemberPredictor::new(),
            ids: IdPredictor::default(),
            tokens: std::array::from_fn(|token| token.to_le_bytes()[0]),
            successors: new.successors(old),
            last: None,
            last_miss: None,
            previous: None,
            pages: [None; REGISTERS],
        }
    }

    /// Predicts the value of a field that moves to `new_at`. None means unchanged.
    #[inline]
    pub(crate) fn predict(&mut self, reference: &Reference, old_value: u64, new_at: u32) -> Option<u64> {
        self.last = None;
        match reference.kind.class() {
            FieldClass::Position => self.predict_position(reference, old_value, new_at),
            FieldClass::Frame => self.frames.predict(reference.kind, old_value, reference.at),
            FieldClass::Line => self.lines.predict(old_value, reference.at),
            FieldClass::Member => self.members.predict(old_value, reference.at),
            FieldClass::Id => self.ids.predict(reference, old_value, &self.projection),
            FieldClass::Token => {
                Some(u64::from_le_bytes(old_value.to_le_bytes().map(|token| self.tokens[usize::from(token)])))
            }
        }
    }

    /// A correct projection near the last miss ends that miss's influence.
    #[inline]
    fn clear_miss_near(&mut self, target: u32) {
        if self.last_miss.is_some_and(|(old, ..)| old.abs_diff(target) <= STREAK_BYTES) {
            self.last_miss = None;
        }
    }

    #[inline]
    fn predict_position(&mut self, reference: &Reference, old_value: u64, new_at: u32) -> Option<u64> {
        self.seek(reference.at, new_at);
        if let Some(distance) = reference.kind.distance(old_value)
            && self.run.contains(reference.at.wrapping_add(distance))
            && self.run.contains(reference.at)
        {
            // Most branches stay within the region, so their displacement is unchanged.
            return Some(old_value);
        }
        let before = self.previous.filter(|before| reference.at.wrapping_sub(before.old_at) <= 8);
        let old_before =
            before.filter(|_| reference.kind.is_length()).map(|before| before.old.address(&mut self.old));
        let target = self.old.decode_target(reference, old_value, reference.base, old_before)?;
        let projected = self.project(target);
        let guess = self.guess(target, projected);
        self.last = Some(LastPrediction { new_at, target, projected, guess, encoded: None });
        if reference.kind.is_length() && before.is_some_and(|before| !before.expected) {
            // The whole object moved elsewhere, so keep its length.
            return None;
        }
        let base = if reference.kind.has_base() { self.new_base(reference)? } else { 0 };
        let moved = Reference { at: new_at, ..*reference };
        let new_before =
            before.filter(|_| reference.kind.is_length()).map(|before| before.new.address(&mut self.new));
        let encoded = self.new.encode_target(&moved, old_value, guess?, base, new_before)?;
        if let Some(last) = &mut self.last {
            last.encoded = Some(encoded);
        }
        let plausible = !reference.kind.is_length() || is_plausible_length(old_value, encoded);
        plausible.then_some(encoded)
    }

    /// Learns the actual value of the field that was just predicted.
    #[inline]
    pub(crate) fn learn(&mut self, reference: &Reference, old_value: u64, new_at: u32, new_value: u64) {
        match reference.kind.class() {
            FieldClass::Position => self.learn_position(reference, new_at, new_value),
            FieldClass::Frame => self.frames.learn(reference.kind, old_value, new_value),
            FieldClass::Line => self.lines.learn(old_value, reference.at, new_value),
            FieldClass::Member => self.members.learn(old_value, reference.at, new_value),
            FieldClass::Id => self.ids.learn(reference, old_value, new_value, &self.projection),
            FieldClass::Token => {
                let tokens = old_value.to_le_bytes().into_iter().zip(new_value.to_le_bytes());
                for (old, new) in tokens.take(usize::from(reference.bytes())) {
                    self.tokens[usize::from(old)] = new;
                }
            }
        }
    }

    #[inline]
    fn learn_position(&mut self, reference: &Reference, new_at: u32, new_value: u64) {
        let before = self.previous.take().filter(|before| reference.at.wrapping_sub(before.old_at) <= 8);
        if reference.kind == ReferenceKind::Adrp {
            let page = self.new.page(new_at, new_value);
            self.pages[register(new_value, 0)] = Some(page);
            return;
        }
        let Some(last) = self.last.take().filter(|last| last.new_at == new_at) else { return };
        let before = before.filter(|_| reference.kind.is_length());
        let before = before.map(|before| before.new.address(&mut self.new));
        let Some(actual) = self.actual_target(reference, &last, new_value, before) else { return };
        let expected = last.projected == Some(Projected { position: actual, covered: true });
        if reference.kind.may_precede_length() {
            let old = Target::Position(last.target);
            let new = Target::Position(actual);
            self.previous = Some(PreviousField { old_at: reference.at, old, new, expected });
        }
        if expected && last.guess == Some(actual) {
            // Nothing new to learn.
            self.clear_miss_near(last.target);
            return;
        }
        self.learned.learn(last.target, last.projected.map(|projected| projected.position), actual);
        if let Some(projected) = last.projected.filter(|projected| projected.covered) {
            if projected.position != actual {
                self.last_miss = Some((last.target, projected.position, actual));
            } else {
                self.clear_miss_near(last.target);
            }
        }
        let covered = last.projected.is_some_and(|projected| projected.covered);
        if !covered || last.guess != Some(actual) {
            self.learned.learn_near(last.target, actual);
        }
    }

    /// Decodes the actual target of the field that was just predicted.
    #[inline]
    fn actual_target(
        &mut self,
        reference: &Reference,
        last: &LastPrediction,
        new_value: u64,
        before: Option<Address>,
    ) -> Option<u32> {
        if last.guess.is_some()
            && last.encoded.is_some_and(|encoded| reference.kind.has_same_target(encoded, new_value))
        {
            return last.guess;
        }
        if reference.kind == ReferenceKind::PageOffset {
            return self.pages[register(new_value, 5)]
                .and_then(|page| self.new.decode_page_offset(page, new_value));
        }
        let base = self.new_base(reference)?;
        self.new.decode_target(&Reference { at: last.new_at, ..*reference }, new_value, base, before)
    }

    fn new_base(&self, reference: &Reference) -> Option<u32> {
        if !reference.kind.has_base()
            || matches!(reference.kind, ReferenceKind::Adrp | ReferenceKind::PageOffset)
        {
            return Some(reference.base);
        }
        let projected = self.project_globally(reference.base);
        self.guess(reference.base, projected)
    }

    #[inline]
    fn guess(&self, target: u32, projected: Option<Projected>) -> Option<u32> {
        if let Some(position) = self.learned.exception(target) {
            return Some(position);
        }
        if let Some(projected) = projected.filter(|projected| projected.covered) {
            let last_miss = self.last_miss.filter(|(old, wrong, _)| {
                target.abs_diff(*old) <= STREAK_BYTES
                    && target.wrapping_sub(*old) == projected.position.wrapping_sub(*wrong)
            });
            return Some(
                last_miss
                    .map_or(projected.position, |(old, _, new)| target.wrapping_sub(old).wrapping_add(new)),
            );
        }
        let farthest = if target >= VIRTUAL_START { u32::MAX } else { NEIGHBOURHOOD_BYTES };
        self.learned.neighbour(target, farthest).or(projected.map(|projected| projected.position))
    }

    /// Advances to the region and the run that contain a field.
    #[inline]
    fn seek(&mut self, at: u32, new_at: u32) {
        let ends = |region: &Region| region.new + (region.bytes.max(1) - 1);
        let current = self.current;
        while self.regions.get(self.current).is_some_and(|region| ends(region) < new_at) {
            self.current += 1;
        }
        if self.current != current || !self.run.contains(at) {
            self.run = self.find_run(at, new_at);
        }
    }

    fn find_run(&mut self, at: u32, new_at: u32) -> ContiguousRun {
        let nowhere = ContiguousRun::default();
        let Some(region) = self.regions.get(self.current) else { return nowhere };
        let spans = self.old.layout.span_at(at).zip(self.new.layout.span_at(new_at));
        let Some((old, new)) = spans else { return nowhere };
        let start = u64::from(region.old);
        let end = u64::from(region.old) + u64::from(region.bytes);
        let to_old =
            |position: u64| position.saturating_add(region.old.into()).saturating_sub(region.new.into());
        let new_end = u64::from(new.position) + u64::from(new.bytes);
        let start = start.max(old.position.into()).max(to_old(new.position.into()));
        let end = end.min(u64::from(old.position) + u64::from(old.bytes)).min(to_old(new_end));
        let short = |position: u64| u32::try_from(position).unwrap_or(u32::MAX);
        let to_address = old.address.wrapping_sub(old.position.into());
        let to_new_address = new.address.wrapping_sub(new.position.into());
        let moved = u64::from(region.new).wrapping_sub(region.old.into());
        ContiguousRun {
            region_start: region.old,
            region_bytes: region.bytes,
            start: short(start),
            bytes: short(end.saturating_sub(start)),
            to_address,
            shift: to_new_address.wrapping_sub(to_address).wrapping_add(moved),
        }
    }

    /// Projects a target, preferring the current region.
    #[inline]
    fn project(&self, target: u32) -> Option<Projected> {
        if let Some(region) = self.regions.get(self.current)
            && target.wrapping_sub(region.old) < region.bytes
        {
            return Some(Projected { position: region.new + (target - region.old), covered: true });
        }
        self.project_globally(target)
    }

    fn project_globally(&self, target: u32) -> Option<Projected> {
        if target < VIRTUAL_START { self.projection.project(target) } else { self.project_virtual(target) }
    }

    /// Memory outside the window moves with its segment.
    fn project_virtual(&self, target: u32) -> Option<Projected> {
        let old = self.old.layout.span_at(target)?;
        let element = *self.successors.get(old.element as usize)?;
        let new = self.new.layout.span_with_role(element, old.role)?;
        Some(Projected { position: new.position.checked_add(target - old.position)?, covered: false })
    }
}
