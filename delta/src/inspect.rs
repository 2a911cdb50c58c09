//! Statistics about a delta: where its bytes go, and where each part of the new file comes from.
//!
//! Use [`inspect()`] for a file delta and [`inspect_tree`] for a tree delta. The figures are for display only. Sizes
//! are in bytes.

use crate::access::{ReadAt, ReadTree};
use crate::error::ApplyError;
use crate::tree::Tree;
use crate::{blob, patch};

pub use crate::inspection::{
    Containers, Inspection, MAP_PARTS, Map, MapPart, NEAR_BYTES, Origin, References, Stream, Subject, Window,
};

/// Inspects a file delta. Decompresses it, using a few MiB of memory.
///
/// Given the old file, it also applies the delta to count predictions. It validates the structure but no digests.
pub fn inspect(delta: &dyn ReadAt, old: Option<&dyn ReadAt>) -> Result<Inspection, ApplyError> {
    Ok(patch::inspect(delta, old)?)
}

/// Inspects a tree delta, and applies it to count predictions. `old` must be the tree that it was made from.
pub fn inspect_tree(
    delta: &dyn ReadAt,
    old: &Tree,
    old_files: &impl ReadTree,
) -> Result<Inspection, ApplyError> {
    blob::inspect(delta, old, old_files)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;

    #[test]
    fn inspection_reports_moved_corrected_and_literal_bytes() {
        let noise: Vec<u8> =
            (0..40_000_u32).flat_map(|n| n.wrapping_mul(2_654_435_761).to_be_bytes()).collect();
        let mut new = noise[100_000..].to_vec();
        new.extend_from_slice(&noise[..100_000]);
        new[100] ^= 1;
        let brought: Vec<u8> = (0..3_000_u32).map(|n| n.wrapping_mul(n).to_le_bytes()[1]).collect();
        new.extend_from_slice(&brought);
        let mut delta = Vec::new();
        crate::diff(&noise, &new, &Options::default(), &mut |_| {}, &mut delta).unwrap();
        let found = inspect(&delta, None).unwrap();
        assert_eq!((found.old_bytes, found.new_bytes), (Some(160_000), 163_000));
        assert_eq!(found.delta_bytes, delta.len() as u64);
        let map = found.map.unwrap();
        assert!((1..=20).contains(&map.of(Origin::Corrected)), "{}", map.of(Origin::Corrected));
        assert!(map.of(Origin::Moved) >= 159_000 && map.of(Origin::Literal) >= 2_900);
    }

    #[test]
    fn truncated_or_invalid_deltas_are_refused() {
        let mut delta = Vec::new();
        crate::diff(
            &&b"one two three"[..],
            &&b"one two four"[..],
            &Options::default(),
            &mut |_| {},
            &mut delta,
        )
        .unwrap();
        for end in 0..delta.len() {
            assert!(inspect(&delta[..end].to_vec(), None).is_err(), "{end}");
        }
        assert!(inspect(&vec![0xff; 1000], None).is_err());
    }
}
