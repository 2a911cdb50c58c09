//! The *sample*: the ranks whose votes carry numbers. The first become canaries, and the last stay controls.
//!
//! In a large fleet it moves on with the current ring, so its size depends on neither members nor rings. Elsewhere it is
//! the same from start to end, since released agents must agree on it.

use std::ops::Range;

use super::roster::Roster;
use super::view::Tally;
use crate::bounds::{SAMPLE_FIRST, SAMPLE_LAST};

/// The sample of one ring, or of a whole rollout. Devices among its ranks report nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SampledRanks {
    /// The ranks that it stands for.
    pub(crate) own: Range<u32>,
    /// The ring's first ranks, its last, and the rollout's last; rising and disjoint. Those beyond the ring are
    /// controls for a small ring, and for a last wave.
    parts: [Range<u32>; 3],
}

impl SampledRanks {
    fn new(own: Range<u32>, rollout_end: u32) -> Self {
        let first = own.start..own.start.saturating_add(SAMPLE_FIRST).min(rollout_end);
        let last = own.end.saturating_sub(SAMPLE_LAST).max(first.end)..own.end.max(first.end);
        let spare = rollout_end.saturating_sub(SAMPLE_LAST).max(last.end)..rollout_end;
        Self { own, parts: [first, last, spare] }
    }

    pub(crate) fn contains(&self, rank: u32) -> bool {
        self.parts.iter().any(|part| part.contains(&rank))
    }
}

impl Roster {
    /// The ranks that report numbers while `open` ranks are open, rising.
    pub fn sample(&self, open: u32) -> impl Iterator<Item = u32> {
        self.sampled_ranks(open).parts.into_iter().flatten().filter(|rank| !self.is_device(*rank))
    }

    pub fn is_in_sample(&self, rank: u32, open: u32) -> bool {
        self.sampled_ranks(open).contains(rank) && !self.is_device(rank)
    }

    /// Whether the rank is in the sample at any time.
    pub(crate) fn is_ever_in_sample(&self, rank: u32) -> bool {
        !self.is_device(rank) && (0..self.ring_count()).any(|ring| self.sample_of_ring(ring).contains(rank))
    }

    pub(crate) fn sampled_ranks(&self, open: u32) -> SampledRanks {
        self.sample_of_ring(self.current_ring(open))
    }

    /// How many members are good, without those of rings that had a sample of their own.
    pub(crate) fn compared_good(&self, tally: &Tally) -> u32 {
        if self.is_large { tally.good.saturating_sub(tally.earlier_good) } else { tally.good }
    }

    fn sample_of_ring(&self, ring: usize) -> SampledRanks {
        let last_ring = self.ring_count().saturating_sub(1);
        let end = self.device_ranks(last_ring).start;
        if !self.is_large {
            return SampledRanks::new(0..end, end);
        }
        // A ring of devices alone has no canaries, so the sample stays where it was.
        let always_on = |ring: usize| self.ring_ranks(ring).start..self.device_ranks(ring).start;
        let own = (0..=ring).rev().map(always_on).find(|ranks| !ranks.is_empty());
        SampledRanks::new(own.unwrap_or(0..end), end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rollout::derived::Derived;
    use crate::rollout::gate::{GateBlockers, Hold, allowed};

    #[track_caller]
    fn assert_sample(roster: &Roster, open: u32, expected: impl Iterator<Item = u32>) {
        let expected = Vec::from_iter(expected);
        assert_eq!(Vec::from_iter(roster.sample(open)), expected);
        let reporting = (0..roster.count()).filter(|rank| roster.is_in_sample(*rank, open));
        assert_eq!(Vec::from_iter(reporting), expected);
        assert!(expected.iter().all(|rank| roster.is_ever_in_sample(*rank)));
    }

    #[test]
    fn each_ring_of_a_large_fleet_has_its_own_sample() {
        let ends = [3, 200, 200, 1_000];
        let roster = Roster::large(&ends, &ends);
        assert_sample(&roster, 0, (0..64).chain(968..1_000));
        for open in [4, 200] {
            assert_sample(&roster, open, (3..67).chain(168..200).chain(968..1_000));
        }
        for open in [201, roster.done()] {
            assert_sample(&roster, open, (200..264).chain(968..1_000));
        }
        assert!(!roster.is_ever_in_sample(264));
    }

    #[test]
    fn without_rings_or_beside_released_agents_the_sample_stays() {
        for count in [0_u32, 5, 64, 72, 96, 97, 300] {
            let ends = [count / 2, count];
            let mut small = Roster::large(&ends, &ends);
            small.is_large = false;
            for roster in [small, Roster::large(&[count], &[count])] {
                for open in [0, 1, count] {
                    assert_sample(&roster, open, (0..count).filter(|rank| *rank < 64 || rank + 32 >= count));
                }
            }
        }
    }

    #[test]
    fn a_ring_of_devices_keeps_the_sample_of_the_ring_before() {
        let roster = Roster::large(&[50, 100, 400], &[40, 50, 300]);
        assert_sample(&roster, 100, (0..40).chain(268..300));
        assert_sample(&roster, 101, (100..164).chain(268..300));
    }

    #[test]
    fn the_lost_first_wave_of_a_ring_is_replaced_without_a_comparison() {
        let roster = Roster::large(&[200, 1_000], &[200, 1_000]);
        let derived = Derived { open: 208, ..Derived::default() };
        let blockers = GateBlockers { numbers: Some(Hold::NotKnown), ..GateBlockers::default() };
        let lost = Tally { good: 200, earlier_good: 200, lost: 8, hold_at: 2, ..Tally::default() };
        assert_eq!(allowed(&roster, &derived, &lost, &blockers).open, 216);
        let passed = Tally { good: 208, lost: 0, ..lost };
        assert_eq!(allowed(&roster, &derived, &passed, &blockers).hold, Hold::NotKnown);
    }
}
