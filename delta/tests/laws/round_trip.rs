//! A delta reproduces the new file, and is never much larger than that file compressed.

use proptest::prelude::*;

use crate::modes::MODES;
use crate::pairs::{KINDS, Pair, pair};

/// Choices for a pair of any kind.
fn choices() -> impl Strategy<Value = Vec<u8>> {
    let kind = 0..u8::try_from(KINDS.len()).unwrap();
    (kind, proptest::collection::vec(any::<u8>(), 0..400)).prop_map(|(kind, mut choices)| {
        choices.insert(0, kind);
        choices
    })
}

fn assert_round_trip(old: &[u8], new: &[u8]) {
    for mode in MODES {
        let delta = (mode.make)(old, new);
        let (output, result) = (mode.apply)(old, &delta, new);
        result.unwrap_or_else(|error| panic!("{}: {error}", mode.name));
        assert!(output == new, "{}: another file", mode.name);
        assert_eq!((mode.make)(old, new), delta, "{}: another delta of the same files", mode.name);
    }
}

/// Holds even if both files are incompressible.
fn assert_size_bound(old: &[u8], new: &[u8]) {
    let packed = zstd::bulk::compress(new, 19).unwrap();
    for mode in MODES.iter().filter(|mode| mode.name != "tree") {
        let delta = (mode.make)(old, new);
        assert!(delta.len() <= packed.len() + 64, "{}: {} {}", mode.name, delta.len(), packed.len());
    }
}

#[test]
fn pairs_of_every_kind_round_trip_in_both_directions() {
    for kind in 0..u8::try_from(KINDS.len()).unwrap() {
        for rest in [Vec::new(), (0..=255).rev().collect::<Vec<u8>>()] {
            let choices = [&[kind][..], &rest].concat();
            let Pair { old, new } = pair(&choices);
            assert_round_trip(&old, &new);
            assert_round_trip(&new, &old);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn a_delta_reproduces_the_new_file(choices in choices()) {
        let Pair { old, new } = pair(&choices);
        assert_round_trip(&old, &new);
    }

    #[test]
    fn a_delta_is_never_much_larger_than_the_compressed_file(choices in choices()) {
        let Pair { old, new } = pair(&choices);
        assert_size_bound(&old, &new);
    }
}
