//! Fuzz entries for single-file patches.

use super::patches::{applied, patch, sample_patch};
use crate::Effort;
use crate::fuzz_input::pairs::pair;
use crate::fuzz_input::{edit, sample, take, take_part};

/// Any two files must round-trip.
pub fn round_trip(mut data: &[u8]) {
    let effort = effort(take(&mut data));
    let old = take_part(&mut data);
    check(old, data, effort);
}

/// Arbitrarily corrupted samples must round-trip.
pub fn round_trip_edited(mut data: &[u8]) {
    let sample = sample(take(&mut data));
    let effort = effort(take(&mut data));
    let mut old = sample.old.clone();
    let mut new = sample.new.clone();
    edit(&mut old, take_part(&mut data));
    edit(&mut new, data);
    check(&old, &new, effort);
}

/// Generated pairs of every kind must round-trip.
pub fn round_trip_pair(mut data: &[u8]) {
    let effort = effort(take(&mut data));
    let pair = pair(data);
    check(&pair.old, &pair.new, effort);
}

fn check(old: &[u8], new: &[u8], effort: Effort) {
    let patch = patch(old, new, effort);
    let output = applied(old, &patch).expect("a patch makes its new file");
    assert_eq!(output, new, "a patch made another file");
}

fn effort(choice: u8) -> Effort {
    if choice.is_multiple_of(2) { Effort::Fast } else { Effort::Best }
}

/// A corrupt patch, or one applied to the wrong old file, must fail or produce the correct file.
pub fn changed_patch(mut data: &[u8]) {
    let which = take(&mut data);
    let old = &sample(which.wrapping_add(take(&mut data))).old;
    let sample = sample(which);
    let mut changed = sample_patch(which).to_vec();
    edit(&mut changed, data);
    let _ = crate::inspect::inspect(&changed, Some(old));
    if let Some(output) = applied(old, &changed) {
        assert_eq!(output, sample.new, "a changed patch made another file");
    }
}
