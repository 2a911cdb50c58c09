//! Encodes a window's regions as four streams, which compress better separately.
//!
//! - `lengths`: the size of each region.
//! - `gaps`: the literal bytes before it.
//! - `turns`: the recent region that it continues, either on the same diagonal (after a replacement) or from its end in
//!   the old file (after an insertion).
//! - `shifts`: the change of diagonal, if it continues none.

use crate::error::Reason;
use crate::matching::Region;
use crate::numbers;

/// How many regions back a turn may point.
const TURNS_BACK: usize = 8;
/// The turn of a region whose position is in `shifts`.
const TURN_EXPLICIT: u8 = 16;
const _: () = assert!(TURN_EXPLICIT as usize == 2 * TURNS_BACK);

#[derive(Default)]
pub(super) struct ControlStreams {
    pub(super) lengths: Vec<u8>,
    pub(super) gaps: Vec<u8>,
    pub(super) turns: Vec<u8>,
    pub(super) shifts: Vec<u8>,
}

/// Newest first.
struct RecentRegions {
    regions: [Region; TURNS_BACK],
}

impl RecentRegions {
    fn new() -> Self {
        Self { regions: [Region { old: 0, new: 0, bytes: 0 }; TURNS_BACK] }
    }

    /// For each turn, the old offset of a region that starts at `new`.
    fn candidates(&self, new: i64) -> impl Iterator<Item = i64> + '_ {
        self.regions.iter().flat_map(move |region| {
            let alignment = i64::from(region.old) - i64::from(region.new);
            let end = i64::from(region.old) + i64::from(region.bytes);
            [new.saturating_add(alignment), end]
        })
    }

    fn push(&mut self, region: Region) {
        self.regions.rotate_right(1);
        self.regions[0] = region;
    }
}

impl ControlStreams {
    /// The regions are in the new file's order and do not overlap there.
    pub(super) fn encode(regions: &[Region]) -> Self {
        let mut control = Self::default();
        let mut recent = RecentRegions::new();
        let mut done = 0;
        for region in regions {
            numbers::put(&mut control.lengths, u64::from(region.bytes));
            numbers::put(&mut control.gaps, u64::from(region.new - done));
            let old = i64::from(region.old);
            let new = i64::from(region.new);
            match (0..TURN_EXPLICIT).zip(recent.candidates(new)).find(|(_, position)| *position == old) {
                Some((turn, _)) => control.turns.push(turn),
                None => {
                    control.turns.push(TURN_EXPLICIT);
                    let straight = recent.candidates(new).next().unwrap_or_default();
                    numbers::put_signed(&mut control.shifts, old - straight);
                }
            }
            done = region.new + region.bytes;
            recent.push(*region);
        }
        control
    }

    /// Decodes `count` regions and checks that each lies within both windows.
    pub(super) fn decode(&self, count: usize, old_bytes: u32, new_bytes: u32) -> Result<Vec<Region>, Reason> {
        const OUTSIDE: Reason = Reason::Malformed("a region lies outside its window");
        let mut lengths = &self.lengths[..];
        let mut gaps = &self.gaps[..];
        let mut shifts = &self.shifts[..];
        let mut turns = self.turns.iter();
        // Each region takes at least a byte of `lengths`, which bounds the allocation.
        let mut regions = Vec::with_capacity(count.min(lengths.len()));
        let mut recent = RecentRegions::new();
        let mut done = 0_u64;
        for _ in 0..count {
            let bytes = numbers::take(&mut lengths)?;
            let new = done.checked_add(numbers::take(&mut gaps)?).ok_or(OUTSIDE)?;
            let turn = *turns.next().ok_or(Reason::Malformed("there are fewer turns than regions"))?;
            let mut positions = recent.candidates(i64::try_from(new).map_err(|_| OUTSIDE)?);
            let old = if turn == TURN_EXPLICIT {
                let straight = positions.next().unwrap_or_default();
                straight.checked_add(numbers::take_signed(&mut shifts)?)
            } else {
                positions.nth(usize::from(turn))
            };
            drop(positions);
            let old = old.and_then(|old| u64::try_from(old).ok()).ok_or(OUTSIDE)?;
            let fits =
                |at: u64, window: u32| at.checked_add(bytes).is_some_and(|end| end <= u64::from(window));
            if bytes == 0 || !fits(new, new_bytes) || !fits(old, old_bytes) {
                return Err(OUTSIDE);
            }
            done = new + bytes;
            let short = |number: u64| u32::try_from(number).map_err(|_| OUTSIDE);
            let region = Region { old: short(old)?, new: short(new)?, bytes: short(bytes)? };
            recent.push(region);
            regions.push(region);
        }
        if !(lengths.is_empty() && gaps.is_empty() && turns.len() == 0 && shifts.is_empty()) {
            return Err(Reason::Malformed("there are more numbers than regions"));
        }
        Ok(regions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const OLD_BYTES: u32 = 5000;
    const NEW_BYTES: u32 = 100_000;

    fn regions() -> impl Strategy<Value = Vec<Region>> {
        let region = (0_u32..500, 0..OLD_BYTES, 1_u32..200);
        proptest::collection::vec(region, 0..100).prop_map(|parts| {
            let mut done = 0;
            let regions = parts.into_iter().map(|(gap, old, bytes)| {
                let region = Region { old, new: done + gap, bytes: bytes.min(OLD_BYTES - old) };
                done = region.new + region.bytes;
                region
            });
            regions.collect()
        })
    }

    #[test]
    fn a_huge_gap_is_refused() {
        let mut control = ControlStreams::encode(&[Region { old: 100, new: 0, bytes: 1 }]);
        numbers::put(&mut control.lengths, 1);
        numbers::put(&mut control.gaps, u64::MAX / 2 - 1);
        control.turns.push(0);
        assert!(control.decode(2, OLD_BYTES, NEW_BYTES).is_err());
    }

    proptest! {
        #[test]
        fn regions_read_back_as_written(regions in regions()) {
            let control = ControlStreams::encode(&regions);
            prop_assert_eq!(control.decode(regions.len(), OLD_BYTES, NEW_BYTES).unwrap(), regions);
        }

        #[test]
        fn decoded_regions_lie_within_the_windows(
            lengths in proptest::collection::vec(any::<u8>(), 0..40),
            gaps in proptest::collection::vec(any::<u8>(), 0..40),
            turns in proptest::collection::vec(0..=TURN_EXPLICIT + 1, 0..40),
            shifts in proptest::collection::vec(any::<u8>(), 0..40),
            count in 0_usize..40,
        ) {
            let control = ControlStreams { lengths, gaps, turns, shifts };
            if let Ok(regions) = control.decode(count, OLD_BYTES, NEW_BYTES) {
                let mut done = 0;
                for region in regions {
                    prop_assert!(region.new >= done && region.bytes > 0);
                    done = region.new + region.bytes;
                    prop_assert!(done <= NEW_BYTES && region.old + region.bytes <= OLD_BYTES);
                }
            }
        }
    }
}
