//! The number spaces (functions, types, globals, addresses) and maps of how each shifted from the old module to the
//! new.

use super::transcoder::{FieldKind, INDEX_MASK};

pub(super) const SPACES: usize = 6;

/// `None` for locals and unpredicted fields.
pub(super) fn space_of(kind: FieldKind) -> Option<usize> {
    match kind {
        FieldKind::Function => Some(0),
        FieldKind::Type => Some(1),
        FieldKind::Global => Some(2),
        FieldKind::Constant | FieldKind::Offset => Some(3),
        FieldKind::Relative => Some(4),
        FieldKind::Word => Some(5),
        FieldKind::Local | FieldKind::Plain => None,
    }
}

/// The bits of a field that hold its value. The others are left unchanged.
pub(super) fn mask_of(kind: FieldKind) -> u32 {
    match kind {
        FieldKind::Function | FieldKind::Type | FieldKind::Global => INDEX_MASK,
        _ => u32::MAX,
    }
}

/// The numbers from `from` up to the next run, which all shift by the same amount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ShiftRun {
    pub(crate) from: u32,
    /// Added modulo 2³².
    pub(crate) shift: u32,
}

/// The shifts of one space, as runs in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ShiftMap {
    pub(super) runs: Vec<ShiftRun>,
}

impl ShiftMap {
    #[inline]
    pub(super) fn apply(&self, number: u32) -> u32 {
        let next = self.runs.partition_point(|run| run.from <= number);
        let shift = next.checked_sub(1).and_then(|at| self.runs.get(at)).map_or(0, |run| run.shift);
        number.wrapping_add(shift)
    }
}

/// Log2 of the maximum bucket count.
const BUCKETS_LOG: u32 = 12;

/// A [`ShiftMap`] for frequent lookups: each searches only one bucket's runs.
#[derive(Debug)]
pub(super) struct BucketedShiftMap {
    shifts: ShiftMap,
    /// For each bucket, the count of runs that start before it; then the total.
    runs_before: Vec<u32>,
    /// Log2 of the bucket width.
    bucket_shift: u32,
}

impl BucketedShiftMap {
    pub(super) fn new(shifts: ShiftMap) -> Self {
        let last = shifts.runs.last().map_or(0, |run| run.from);
        let bucket_shift = (u32::BITS - last.leading_zeros()).saturating_sub(BUCKETS_LOG);
        let mut runs_before = Vec::with_capacity((last >> bucket_shift) as usize + 2);
        let mut count = 0;
        for bucket in 0..=last >> bucket_shift {
            while shifts.runs.get(count as usize).is_some_and(|run| run.from >> bucket_shift < bucket) {
                count += 1;
            }
            runs_before.push(count);
        }
        runs_before.push(u32::try_from(shifts.runs.len()).unwrap_or(u32::MAX));
        Self { shifts, runs_before, bucket_shift }
    }

    #[inline]
    pub(super) fn apply(&self, number: u32) -> u32 {
        let bucket = (number >> self.bucket_shift) as usize;
        let runs = &self.shifts.runs;
        let next = match self.runs_before.get(bucket..bucket + 2) {
            Some(&[from, until]) => {
                let from = from as usize;
                let until = until as usize;
                let within = runs.get(from..until).unwrap_or_default();
                from + within.partition_point(|run| run.from <= number)
            }
            _ => runs.len(),
        };
        let shift = next.checked_sub(1).and_then(|at| runs.get(at)).map_or(0, |run| run.shift);
        number.wrapping_add(shift)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn bucketed_lookup_matches_plain_lookup(
            mut runs in proptest::collection::vec((0_u32..30, 0_u32..27, any::<u32>()), 0..40),
            numbers in proptest::collection::vec((any::<u32>(), 0_u32..32), 40),
        ) {
            runs.sort_unstable_by_key(|(from, scale, _)| from << scale);
            let runs: Vec<_> =
                runs.into_iter().map(|(from, scale, shift)| ShiftRun { from: from << scale, shift }).collect();
            let shifts = ShiftMap { runs };
            let sorted = BucketedShiftMap::new(shifts.clone());
            let edges = shifts.runs.iter().flat_map(|run| [run.from.wrapping_sub(1), run.from]);
            for number in numbers.into_iter().map(|(number, shift)| number >> shift).chain(edges) {
                prop_assert_eq!(sorted.apply(number), shifts.apply(number));
            }
        }
    }
}
