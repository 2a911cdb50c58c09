//! Round trips, sizes and damaged input for streamed weights.

use std::assert_matches;

use proptest::prelude::*;

use super::*;
use crate::formats::tensors::element::ELEMENT_TYPES;
use crate::formats::tensors::record::{OPAQUE, of_element, of_quantised};
use crate::memory::MemoryTree;
use crate::{DiffError, Limits, Options, ScratchMemory, apply, apply_tree, diff, diff_trees, forecast, scan};

fn noise(seed: u8, bytes: usize) -> Vec<u8> {
    let mut out = vec![0; bytes];
    blake3::Hasher::new().update(&[seed]).finalize_xof().fill(&mut out);
    out
}

/// Returns a GGUF file with one Q8_0 tensor, whose bytes are moved by less than `spread`.
fn model(seed: u8, records: usize, spread: u8) -> Vec<u8> {
    let mut file = b"GGUF\x03\0\0\0".to_vec();
    file.extend([1_u64, 0, 1].into_iter().flat_map(u64::to_le_bytes));
    file.extend(b"w\x01\0\0\0");
    file.extend((records as u64 * 32).to_le_bytes());
    file.push(8);
    file.resize(64, 0);
    let weights = noise(seed, records * 34).into_iter().zip(noise(!seed, records * 34));
    file.extend(weights.map(|(weight, step)| weight.wrapping_add(step % spread).wrapping_sub(spread / 2)));
    file
}

fn decode(coded: &[u8], old: &[u8]) -> Result<Vec<u8>, Reason> {
    block::decode(&mut SectionReader::new(&coded, 0..coded.len() as u64)?, &old, u64::MAX)
}

#[test]
fn a_grown_fine_tune_gives_the_same_small_patch_on_any_number_of_threads() {
    let old = model(1, 32_000, 1);
    let new = model(1, 32_100, 3);
    let [patch, parallel] = [1, 3].map(|threads| {
        let mut patch = Vec::new();
        let bytes = diff(&old, &new, &Options { threads, ..Options::default() }, &mut |_| {}, &mut patch);
        assert_eq!(bytes.unwrap(), patch.len() as u64);
        patch
    });
    assert!(patch == parallel);
    assert!(patch.len() < new.len() / 4, "{}", patch.len());
    let mut rebuilt = Vec::new();
    apply(&old, &patch, &mut rebuilt, &ScratchMemory, &Limits::default()).unwrap();
    assert!(rebuilt == new);
    crate::inspect::inspect(&patch, Some(&old)).unwrap();
    for length in (0..100).chain([patch.len() - 1]) {
        assert!(apply(&old, &&patch[..length], io::sink(), &ScratchMemory, &Limits::default()).is_err());
    }
}

#[test]
fn the_newer_quantised_types_are_cut_into_their_blocks() {
    // Each is a type, and the weights and bytes in its block.
    for (kind, weights, bytes) in [(40, 64, 36), (41, 128, 18), (42, 64, 18), (43, 2, 2)] {
        let mut file = model(1, 0, 1);
        file[37..45].copy_from_slice(&(100_u64 * weights).to_le_bytes());
        file[45] = kind;
        file.extend(noise(kind, 100 * bytes));
        let blocks = plan(&file, &file);
        let tensor = blocks.last().unwrap();
        assert_eq!((tensor.bytes, record_bytes(tensor.record)), (100 * bytes as u64, bytes), "{kind}");
        file.truncate(file.len() - 1);
        assert!(is_truncated(&file));
    }
}

#[test]
fn renamed_weights_find_their_base_and_a_file_that_changed_is_noticed() {
    let old = MemoryTree::default().with("a", model(2, 32_000, 1)).with("b", model(1, 32_000, 1));
    let new = MemoryTree::default().with("c", model(1, 32_000, 3)).with("note", "text");
    let [old_tree, new_tree] = [&old, &new].map(|files| scan(files).unwrap());
    let make = |old: &MemoryTree, new: &MemoryTree| {
        let mut delta = Vec::new();
        diff_trees(&old_tree, old, &new_tree, new, &Options::default(), &mut delta, &mut |_| {})
            .map(|_| delta)
    };
    let delta = make(&old, &new).unwrap();
    assert!(delta.size() < new_tree.bytes() / 4);
    let expected = forecast(&old_tree, &old, &new_tree, &new).unwrap();
    assert!(expected.abs_diff(delta.size()) < expected / 10);
    let mut rebuilt = MemoryTree::default();
    apply_tree(&old_tree, &old, &delta, &new_tree.digest(), &mut rebuilt, &ScratchMemory, &Limits::default())
        .unwrap();
    assert!(rebuilt.entries == new.entries);

    let other = model(1, 32_000, 2);
    assert_matches!(make(&old, &rebuilt.with("c", other.clone())), Err(DiffError::Changed { .. }));
    assert_matches!(make(&old.with("b", other), &new), Err(DiffError::Changed { .. }));
}

#[test]
fn weights_that_end_anywhere_too_early_are_truncated() {
    let index = br#"{"a":{"data_offsets":[0,8],"dtype":"F8_E4M3","shape":[8]}}"#;
    let safetensors = [&(index.len() as u64).to_le_bytes()[..], index, &[0; 8]].concat();
    for (file, recognised_from) in [(model(1, 2, 1), 8), (safetensors, 28)] {
        for length in 0..=file.len() {
            assert_eq!(
                is_truncated(&&file[..length]),
                (recognised_from..file.len()).contains(&length),
                "{length}"
            );
        }
    }
    assert!(!is_truncated(&b"GGUF is a file format".to_vec()));
}

/// The frames are written out here, so that the test does not depend on zstd's encoder.
#[test]
fn the_format_of_a_block_is_stable() {
    let mut coded = vec![10, 1, 110, 5, 1, 1, 4, 1, 8, 2, 16, 2, 32, 4];
    for digit in [0x03, 0x1f, 0x79, 0x00, 0x7f, 0x01, 0x81, 0x80, 0x7f, 0x02] {
        coded.extend([10, 0x28, 0xb5, 0x2f, 0xfd, 0x20, 1, 9, 0, 0, digit]);
    }
    assert_eq!(
        decode(&coded, &[0x11; 10]).unwrap(),
        [0x12, 0x20, 0x12, 0x10, 0x10, 0x12, 0x12, 0x11, 0x10, 0x13]
    );
}

fn records() -> Vec<Record> {
    let quantised = (0..64).filter_map(of_quantised).map(|(record, _)| record);
    quantised.chain(ELEMENT_TYPES.map(of_element)).chain([OPAQUE, &[]]).collect()
}

proptest! {
    #[test]
    fn any_block_round_trips_and_a_damaged_one_does_not_panic(
        record in proptest::sample::select(records()), count in 1_usize..200, seed: u8, mask: u8, by in 1_u8..,
    ) {
        let old = noise(seed, count * record_bytes(record).max(1));
        let new: Vec<u8> = old.iter().zip(noise(!seed, old.len())).map(|(old, flips)| old ^ (flips & mask)).collect();
        let block = Block { new_at: 0, old_at: Some(0), bytes: new.size(), record };
        let coded = block.load(&old, &new).unwrap().encode(&mut Encoder::new().unwrap()).unwrap();
        prop_assert!(decode(&coded, &old).unwrap() == new);
        for at in 0..coded.len().min(24) {
            let mut damaged = coded.clone();
            damaged[at] ^= by;
            let _ = decode(&damaged, &old);
            prop_assert!(decode(&coded[..at], &old).is_err());
        }
    }

    #[test]
    fn blocks_cover_a_file_with_a_damaged_index(at in 0_usize..64, byte: u8) {
        let old = model(1, 9, 1);
        let mut new = old.clone();
        new[at] = byte;
        is_truncated(&new);
        prop_assert_eq!(plan(&old, &new).iter().map(|block| block.bytes).sum::<u64>(), new.size());
    }
}
