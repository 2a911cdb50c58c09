//! Builds the primer: the preset dictionary for a window's literals.
//!
//! Inserted text resembles its surroundings, and rewritten code what it replaces, so the primer holds the old bytes
//! around each gap. It depends only on the regions, which the applier decodes before the literals.

use super::old::OldWindow;
use crate::error::Reason;
use crate::limits::PRIMER_BYTES_MAX;
use crate::matching::Region;

/// Context taken on each side of a gap.
const CONTEXT_BYTES: u32 = 64;
/// Most old bytes taken for one gap.
const GAP_BYTES_MAX: u32 = 8 << 10;

/// Concatenates the old bytes around each gap, in order.
pub(super) fn gather(
    regions: &[Region],
    old_bytes: u32,
    new_bytes: u32,
    old: &mut OldWindow<'_>,
) -> Result<Vec<u8>, Reason> {
    let mut primer = Vec::new();
    let ends = regions.iter().skip(1).map(|next| next.new).chain([new_bytes]);
    for (region, end) in regions.iter().zip(ends) {
        let gap = end - (region.new + region.bytes);
        if gap == 0 {
            continue;
        }
        let at = region.old + region.bytes;
        let start = at.saturating_sub(CONTEXT_BYTES);
        let bytes = gap.saturating_add(2 * CONTEXT_BYTES).min(GAP_BYTES_MAX).min(old_bytes - start);
        if primer.len() + bytes as usize > PRIMER_BYTES_MAX {
            break;
        }
        let from = primer.len();
        primer.resize(from + bytes as usize, 0);
        old.read(u64::from(start), primer.get_mut(from..).unwrap_or_default())?;
    }
    Ok(primer)
}
