//! Says which snapshot or copy is the current data. Every command and hint that needs "the newest" asks here.

use groundswell_protocol::state::{Claim, Position};

use crate::order::Made;

/// The best that there is of a component's present data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Current<T> {
    pub point: T,
    /// Nothing better was found than a point that [`is_undone`]. It must not be used without an operator's consent.
    pub is_undone: bool,
}

/// Chooses the newest of the points that the present data has grown out of. `claims` has the newest claim to each
/// dataset, as far as that is known.
pub(super) fn current<T: Copy>(
    oldest_first: &[T],
    made: impl Fn(T) -> Made,
    claims: &[Claim],
) -> Option<Current<T>> {
    let dataset_of = |point: T| made(point).stamp.map(|(dataset, _)| dataset);
    let newest = *oldest_first.last()?;
    // Another dataset is no earlier state of this one, and a point without a position may be undone too.
    let is_fit = |point: &T| dataset_of(*point) == dataset_of(newest) && !is_undone(made(*point), claims);
    Some(match oldest_first.iter().copied().rfind(is_fit) {
        Some(point) => Current { point, is_undone: false },
        None => Current { point: newest, is_undone: true },
    })
}

/// Whether a restore, an import or a takeover may have dropped some of what the point has.
///
/// A claim names only the point that its own generation began with. Of the generations before that point's, nothing
/// shows what was kept, so they count as undone.
pub fn is_undone(made: Made, claims: &[Claim]) -> bool {
    let Some((dataset, position)) = made.stamp else { return false };
    let Some(claim) = claims.iter().find(|claim| claim.dataset == dataset) else { return false };
    if generation_of(position) >= generation_of(claim.position) {
        return false;
    }
    let leads_to = |from: Position| generation_of(from) == generation_of(position) && position <= from;
    !claim.restored_from.is_some_and(leads_to)
}

/// Whether it is the snapshot of an empty directory that belongs to no dataset, as a release after a purge makes one.
pub fn is_of_no_data(bytes: u64, made: Made) -> bool {
    bytes == 0 && made.stamp.is_none()
}

/// A machine that was cut off counts generations of its own, so the tenure is needed to tell them apart.
pub(super) fn generation_of(position: Position) -> (u32, u32) {
    (position.tenure, position.generation)
}
