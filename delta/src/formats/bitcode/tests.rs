//! Round-trip and stability tests for the wide form of bitcode.

use proptest::prelude::*;

use super::samples::{function, index, module};
use super::*;

fn wide_of(mut packed: &[u8]) -> Option<Vec<u8>> {
    let blocks = count_blocks(packed)?;
    let mut wide = Vec::new();
    WideReader::new(&mut packed, blocks).read_to_end(&mut wide).ok()?;
    Some(wide)
}

fn narrow_of(wide: &[u8]) -> Option<Vec<u8>> {
    let mut narrower = Narrower::default();
    wide.chunks(100).all(|part| narrower.feed(part)).then_some(())?;
    narrower.finish()
}

proptest! {
    #[test]
    fn module_round_trips(seed: u64) {
        let module = module(seed);
        let wide = wide_of(&module).expect("it is a module");
        prop_assert_eq!(narrow_of(&wide), Some(module));
    }

    #[test]
    fn corrupt_module_is_rejected_or_round_trips(seed: u64, at: usize, bit in 0..9) {
        let mut module = module(seed);
        let at = at % module.len();
        match bit {
            8 => module.truncate(at),
            _ => module[at] ^= 1 << bit,
        }
        if let Some(wide) = wide_of(&module) {
            let back = narrow_of(&wide).expect("a widened module must narrow");
            prop_assert!(module.starts_with(&back));
        }
    }

    #[test]
    fn corrupt_wide_form_is_rejected_or_round_trips(seed: u64, at: usize, byte: u8) {
        let mut wide = wide_of(&module(seed)).expect("it is a module");
        let at = at % wide.len();
        wide[at] = byte;
        if let Some(module) = narrow_of(&wide)
            && let Some(wide) = wide_of(&module)
        {
            // Only some of the top-level blocks may be recognised.
            let back = narrow_of(&wide).expect("a widened module must narrow");
            prop_assert!(module.starts_with(&back));
        }
    }
}

#[test]
fn reader_stops_after_the_last_top_level_block() {
    let module = module(7);
    let followed = [&module[..], b"./the next member of an archive"].concat();
    let blocks = count_blocks(&followed).unwrap();
    let mut rest = &followed[..];
    WideReader::new(&mut rest, blocks).read_to_end(&mut Vec::new()).unwrap();
    assert_eq!(rest, &followed[module.len()..]);
}

#[test]
fn overlong_vbr_is_rejected() {
    let module = |version: &[u64]| {
        let mut bits = bits::BitWriter::default();
        bits.extend(&MAGIC, |_| {});
        // A module block with 3-bit abbreviation ids, one word long, holding a record with one operand.
        [(1, 2), (8, 8), (3, 4), (0, 18), (1, 32), (3, 3), (1, 6), (1, 6)]
            .into_iter()
            .for_each(|(n, width)| bits.write(n, width));
        version.iter().for_each(|piece| bits.write(*piece, 6));
        bits.write(0, 3);
        bits.align();
        bits.into_bytes()
    };
    assert!(wide_of(&module(&[2])).is_some());
    assert!(wide_of(&module(&[34, 1])).is_some());
    assert!(wide_of(&module(&[34, 0])).is_none());
}

#[test]
fn one_more_type_or_value_changes_no_instruction() {
    let wide = [false, true].map(|more| wide_of(&function(more)).unwrap());
    let alike = wide[0].iter().rev().zip(wide[1].iter().rev()).take_while(|(one, other)| one == other);
    // Seven records of 3 bytes and 2 for each of their 17 values.
    assert!(alike.count() > 7 * 3 + 17 * 2, "{wide:?}");
    assert_eq!(wide.map(|wide| narrow_of(&wide).unwrap()), [false, true].map(function));
}

#[test]
fn index_round_trips_and_widens_independently_of_digest_order() {
    let old = index(300, 1);
    let new = index(300, 2);
    let old_wide = wide_of(&old).unwrap();
    let new_wide = wide_of(&new).unwrap();
    assert_eq!(narrow_of(&old_wide), Some(old));
    assert_eq!(narrow_of(&new_wide), Some(new));
    // Only the 300 eight-byte digests differ, in nearly every byte.
    assert_eq!(old_wide.len(), new_wide.len());
    let other = old_wide.iter().zip(&new_wide).filter(|(old, new)| old != new).count();
    assert!((2_000..=2_400).contains(&other), "{other}");
}

#[test]
fn index_out_of_digest_order_round_trips() {
    let index = index(300, 1);
    let mut corrupted = index.clone();
    // These bytes hold digests, which determine the order.
    for at in 400..1_000 {
        corrupted.copy_from_slice(&index);
        corrupted[at] ^= 0x55;
        assert!(wide_of(&corrupted).is_none_or(|wide| narrow_of(&wide).as_ref() == Some(&corrupted)));
    }
}
