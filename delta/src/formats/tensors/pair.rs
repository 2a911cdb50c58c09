//! Matches new tensors to old ones and serialises the pairs.
//!
//! Pairs are stored in the order of the new file:
//!
//! | bytes | what |
//! |---|---|
//! | varint | number of pairs; then for each: |
//! | 1 | element type: 0 bf16, 1 f16, 2 f32, 3 f64, 4 i8 |
//! | varint | gap since the previous pair in the new file |
//! | signed varint | gap since the previous pair in the old file |
//! | varint | number of elements |

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use super::element::{ELEMENT_TYPES, ElementType};
use super::find::{TENSORS_MAX, Tensor};
use crate::error::Reason;
use crate::numbers;

/// A new tensor and the old one it is coded against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TensorPair<E = ElementType> {
    pub(crate) old_at: u64,
    pub(crate) new_at: u64,
    pub(crate) bytes: u64,
    pub(crate) element: E,
}

impl<E> TensorPair<E> {
    pub(crate) fn old_range(&self) -> Range<u64> {
        self.old_at..self.old_at + self.bytes
    }

    pub(crate) fn new_range(&self) -> Range<u64> {
        self.new_at..self.new_at + self.bytes
    }
}

/// Matches tensors by name and type, falling back to the next unused one of the same type and size. The result is in
/// the order of the new file.
///
/// Duplicate names, which occur in subgraphs, pair in order. If sizes differ the common prefix is paired, because
/// embedding tables grow at the end.
pub(crate) fn pairs<E: Copy + Ord>(old: &[Tensor<E>], new: &[Tensor<E>]) -> Vec<TensorPair<E>> {
    let mut by_name: BTreeMap<(&[u8], E), VecDeque<&Tensor<E>>> = BTreeMap::new();
    for tensor in old.iter().filter(|tensor| !tensor.name.is_empty()) {
        by_name.entry((&tensor.name, tensor.element)).or_default().push_back(tensor);
    }
    let named: Vec<Option<&Tensor<E>>> =
        new.iter().map(|tensor| by_name.get_mut(&(&tensor.name[..], tensor.element))?.pop_front()).collect();

    let mut taken: Vec<u64> = named.iter().flatten().map(|tensor| tensor.at).collect();
    taken.sort_unstable();
    let mut by_size: BTreeMap<(u64, E), VecDeque<&Tensor<E>>> = BTreeMap::new();
    for tensor in old.iter().filter(|tensor| taken.binary_search(&tensor.at).is_err()) {
        by_size.entry((tensor.bytes, tensor.element)).or_default().push_back(tensor);
    }
    let mut found = Vec::new();
    for (tensor, named) in new.iter().zip(named) {
        let in_turn = || by_size.get_mut(&(tensor.bytes, tensor.element))?.pop_front();
        if let Some(old) = named.or_else(in_turn) {
            let bytes = tensor.bytes.min(old.bytes);
            found.push(TensorPair { old_at: old.at, new_at: tensor.at, bytes, element: tensor.element });
        }
    }
    found
}

/// `pairs` must be sorted and non-overlapping in the new file.
pub(crate) fn write_pairs(pairs: &[TensorPair], out: &mut Vec<u8>) {
    numbers::put(out, pairs.len() as u64);
    let mut old_end = 0;
    let mut new_end = 0;
    for pair in pairs {
        out.push(u8::try_from(pair.element.index()).expect("BUG: element type tag exceeds a byte"));
        numbers::put(out, pair.new_at - new_end);
        numbers::put_signed(out, pair.old_at.wrapping_sub(old_end).cast_signed());
        numbers::put(out, pair.bytes / pair.element.bytes() as u64);
        old_end = pair.old_at + pair.bytes;
        new_end = pair.new_at + pair.bytes;
    }
}

/// Parses pairs and advances `bytes`. They lie within both files, sorted and non-overlapping in the new one.
pub(crate) fn read_pairs(
    bytes: &mut &[u8],
    old_bytes: u64,
    new_bytes: u64,
) -> Result<Vec<TensorPair>, Reason> {
    const OUTSIDE: Reason = Reason::Malformed("a tensor is outside its file");
    let count = numbers::take_at_most(bytes, TENSORS_MAX as u64, "tensors")?;
    let mut old_end = 0_u64;
    let mut new_end = 0_u64;
    let mut pairs = Vec::new();
    for _ in 0..count {
        let (number, rest) = bytes.split_first().ok_or(Reason::Truncated)?;
        *bytes = rest;
        let element = ELEMENT_TYPES.get(usize::from(*number)).copied();
        let element = element.ok_or(Reason::Malformed("a tensor has elements of an unknown type"))?;
        let new_at = new_end.checked_add(numbers::take(bytes)?).ok_or(OUTSIDE)?;
        let old_at = old_end.checked_add_signed(numbers::take_signed(bytes)?).ok_or(OUTSIDE)?;
        let bytes = numbers::take(bytes)?.checked_mul(element.bytes() as u64).ok_or(OUTSIDE)?;
        new_end = new_at.checked_add(bytes).filter(|end| *end <= new_bytes).ok_or(OUTSIDE)?;
        old_end = old_at.checked_add(bytes).filter(|end| *end <= old_bytes).ok_or(OUTSIDE)?;
        pairs.push(TensorPair { old_at, new_at, bytes, element });
    }
    Ok(pairs)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn tensors(described: &[(&str, u64, ElementType)]) -> Vec<Tensor> {
        let mut at = 100;
        let tensors = described.iter().map(|(name, bytes, element)| {
            at += bytes;
            Tensor { at: at - bytes, bytes: *bytes, element: *element, name: name.as_bytes().to_vec() }
        });
        tensors.collect()
    }

    #[test]
    fn tensors_pair_by_name_then_by_size_in_order() {
        let old = tensors(&[
            ("a", 8, ElementType::F32),
            ("b", 8, ElementType::F32),
            ("c", 16, ElementType::F32),
            ("d", 8, ElementType::Bf16),
            ("", 8, ElementType::F32),
            ("twice", 8, ElementType::I8),
            ("twice", 4, ElementType::I8),
        ]);
        let new = tensors(&[
            ("c", 24, ElementType::F32),
            ("a", 8, ElementType::F32),
            ("renamed", 8, ElementType::F32),
            ("another", 8, ElementType::F32),
            ("d", 8, ElementType::F16),
            ("twice", 8, ElementType::I8),
            ("twice", 4, ElementType::I8),
        ]);
        let found: Vec<_> =
            pairs(&old, &new).iter().map(|pair| (pair.old_at, pair.new_at, pair.bytes)).collect();
        assert_eq!(
            found,
            [(116, 100, 16), (100, 124, 8), (108, 132, 8), (140, 140, 8), (148, 156, 8), (156, 164, 4)]
        );
    }

    fn some_pairs() -> impl Strategy<Value = Vec<TensorPair>> {
        let pair = (0_u64..100, 0_u64..9000, 0_u64..50, proptest::sample::select(&ELEMENT_TYPES[..]));
        proptest::collection::vec(pair, 0..20).prop_map(|pairs| {
            let mut new_end = 0;
            let placed = pairs.into_iter().map(|(gap, old_at, count, element)| {
                let bytes = count * element.bytes() as u64;
                let new_at = new_end + gap;
                new_end = new_at + bytes;
                TensorPair { old_at, new_at, bytes, element }
            });
            placed.collect()
        })
    }

    proptest! {
        #[test]
        fn pairs_read_back_as_written(pairs in some_pairs()) {
            let mut bytes = Vec::new();
            write_pairs(&pairs, &mut bytes);
            let mut rest = &bytes[..];
            prop_assert_eq!(read_pairs(&mut rest, 10_000, 20_000).unwrap(), pairs);
            prop_assert!(rest.is_empty());
        }

        #[test]
        fn parsed_pairs_lie_within_the_files(
            pairs in some_pairs(), at in any::<prop::sample::Index>(), byte: u8, old: u16, new: u16,
        ) {
            let mut bytes = Vec::new();
            write_pairs(&pairs, &mut bytes);
            let at = at.index(bytes.len());
            bytes[at] = byte;
            let mut end = 0;
            for pair in read_pairs(&mut &bytes[..], old.into(), new.into()).unwrap_or_default() {
                prop_assert!(pair.new_at >= end && pair.old_at + pair.bytes <= old.into());
                end = pair.new_at + pair.bytes;
            }
            prop_assert!(end <= new.into());
        }
    }
}
