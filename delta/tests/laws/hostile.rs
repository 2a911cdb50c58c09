//! Truncated, corrupt and random deltas must never produce a wrong file.

use groundswell_delta::Fault;
use proptest::prelude::*;

use crate::modes::{DeltaMode, MODES};
use crate::pairs::{KINDS, Pair, pair};

/// A small pair of each kind.
fn samples() -> Vec<(&'static str, Pair)> {
    let kinds = (0_u8..).zip(KINDS);
    kinds.map(|(kind, (name, _))| (name, pair(&[kind, 3, 1, 4, 1, 5, 9, 2, 6, 5, 3, 5, 8, 9, 7]))).collect()
}

/// Applying must produce the correct file or an error that blames the delta.
fn check(mode: &DeltaMode, kind: &str, pair: &Pair, delta: &[u8], what: impl Fn() -> String) {
    let (output, result) = (mode.apply)(&pair.old, delta, &pair.new);
    assert!(output.len() <= pair.new.len(), "{} of {kind}, {}: too much is written", mode.name, what());
    match result {
        Ok(()) => assert!(output == pair.new, "{} of {kind}, {}: another file", mode.name, what()),
        Err(error) => {
            let fault = error.fault();
            assert_eq!(fault, Fault::Delta, "{} of {kind}, {}: {error}", mode.name, what());
        }
    }
}

/// Every offset near either end, and a sample in between.
fn offsets(length: usize) -> impl Iterator<Item = usize> {
    const ENDS: usize = 80;
    const BETWEEN: usize = 50;
    let step = (length / BETWEEN).max(1);
    (0..length).filter(move |at| *at < ENDS || at + ENDS >= length || at % step == 0)
}

#[test]
fn every_truncation_is_refused() {
    for (kind, pair) in samples() {
        for mode in MODES {
            let delta = (mode.make)(&pair.old, &pair.new);
            for length in offsets(delta.len()) {
                let (output, result) = (mode.apply)(&pair.old, &delta[..length], &pair.new);
                let error = result.expect_err("a truncated delta must fail");
                assert_eq!(error.fault(), Fault::Delta, "{} of {kind}, at {length}: {error}", mode.name);
                assert!(output.len() <= pair.new.len());
            }
        }
    }
}

#[test]
fn bytes_after_the_end_are_refused() {
    for (kind, pair) in samples() {
        for mode in MODES {
            let delta = [&(mode.make)(&pair.old, &pair.new)[..], &[0]].concat();
            let (_, result) = (mode.apply)(&pair.old, &delta, &pair.new);
            assert!(result.is_err(), "{} of {kind}", mode.name);
        }
    }
}

#[test]
fn a_flipped_bit_never_yields_a_wrong_file() {
    for (kind, pair) in samples() {
        for mode in MODES {
            let delta = (mode.make)(&pair.old, &pair.new);
            for at in offsets(delta.len()) {
                let mut flipped = delta.clone();
                flipped[at] ^= 1 << (at % 8);
                check(&mode, kind, &pair, &flipped, || format!("bit {} of byte {at}", at % 8));
            }
        }
    }
}

#[test]
fn no_bit_flip_in_a_small_delta_yields_a_wrong_file() {
    let pair =
        Pair { old: b"one two three four five six".repeat(9), new: b"one two six four five".repeat(9) };
    for mode in MODES {
        let delta = (mode.make)(&pair.old, &pair.new);
        for bit in 0..8 * delta.len() {
            let mut flipped = delta.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            check(&mode, "words", &pair, &flipped, || format!("bit {bit}"));
        }
    }
}

#[test]
fn the_delta_of_another_pair_is_refused() {
    let samples = samples();
    for (number, (kind, pair)) in samples.iter().enumerate() {
        let (_, other) = &samples[(number + 1) % samples.len()];
        for mode in MODES {
            let delta = (mode.make)(&other.old, &other.new);
            let (output, result) = (mode.apply)(&pair.old, &delta, &other.new);
            assert!(result.is_err() || output == other.new, "{} of {kind}", mode.name);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn corrupt_bytes_never_yield_a_wrong_file(
        sample in 0_u8..9, way in 0..MODES.len(),
        edits in proptest::collection::vec((any::<proptest::sample::Index>(), any::<u8>()), 1..6),
    ) {
        let pair = pair(&[sample, 2, 7, 1, 8, 2, 8]);
        let mode = &MODES[way];
        let mut delta = (mode.make)(&pair.old, &pair.new);
        for (at, byte) in &edits {
            let at = at.index(delta.len());
            delta[at] = *byte;
        }
        check(mode, KINDS[usize::from(sample)].0, &pair, &delta, || format!("{edits:?}"));
    }

    #[test]
    fn random_bytes_are_refused(way in 0..MODES.len(), bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        let (_, result) = (MODES[way].apply)(b"old", &bytes, b"new");
        prop_assert!(result.is_err());
    }
}
