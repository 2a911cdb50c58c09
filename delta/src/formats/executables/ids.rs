//! Predicts renumbered ids (BTF types and names, symbol checksums): a learned mapping holds everywhere, and neighbours
//! shift alike.

use super::kind::{Reference, ReferenceKind};
use super::learning::{FOR_IDS, LearnedMoves};
use super::projection::Projection;

/// How far away a known id may be used as a neighbour.
const NEIGHBOURHOOD: u32 = 1 << 20;

/// Sentinel for an unknown shift. No real shift is this large.
const UNKNOWN: u32 = 1 << 31;

/// One table per class of id, allocated on first use.
#[derive(Default)]
pub(super) struct IdPredictor {
    types: Option<Box<LearnedMoves>>,
    foreign_types: Option<Box<LearnedMoves>>,
    foreign_names: Option<Box<LearnedMoves>>,
    checksums: Option<Box<LearnedMoves>>,
    /// The shift of type ids in each piece of the projection.
    piece_shifts: Vec<u32>,
    own_names: Option<Box<LearnedMoves>>,
    /// Base of the current name table, and how much its offsets shifted beyond the projection.
    names: Option<(u32, u32)>,
}

impl IdPredictor {
    /// None means unchanged.
    pub(super) fn predict(
        &self,
        reference: &Reference,
        old_value: u64,
        projection: &Projection,
    ) -> Option<u64> {
        let old = u32::try_from(old_value).ok()?;
        let moved = match reference.kind {
            // Keyed by the position of the definition: adjacent types shift alike.
            ReferenceKind::Type => {
                let types = self.types.as_ref()?;
                let position = reference.base;
                let by_piece = || {
                    let piece = projection.piece_over(position)?;
                    self.piece_shifts
                        .get(piece)
                        .filter(|by| **by != UNKNOWN)
                        .map(|by| position.wrapping_add(*by))
                };
                let moved = types.exception(position).or_else(by_piece);
                let moved = moved.or_else(|| types.neighbour(position, NEIGHBOURHOOD))?;
                old.wrapping_add(moved.wrapping_sub(position))
            }
            ReferenceKind::Name => {
                let position = reference.base.wrapping_add(old);
                let exception = self.own_names.as_ref().and_then(|names| names.exception(position));
                match exception {
                    Some(moved) => old.wrapping_add(moved.wrapping_sub(position)),
                    None => self.project_name(reference, old, projection)?,
                }
            }
            ReferenceKind::ForeignType => lookup(self.foreign_types.as_ref()?, old)?,
            ReferenceKind::ForeignName => lookup(self.foreign_names.as_ref()?, old)?,
            _ => self.checksums.as_ref()?.exception(old)?,
        };
        Some(u64::from(moved))
    }

    pub(super) fn learn(
        &mut self,
        reference: &Reference,
        old_value: u64,
        new_value: u64,
        projection: &Projection,
    ) {
        let (Ok(old), Ok(new)) = (u32::try_from(old_value), u32::try_from(new_value)) else { return };
        let (numbers, key, moved) = match reference.kind {
            ReferenceKind::Type => {
                let position = reference.base;
                if let Some(piece) = projection.piece_over(position) {
                    self.piece_shifts.resize(projection.piece_count(), UNKNOWN);
                    self.piece_shifts[piece] = new.wrapping_sub(old);
                }
                (&mut self.types, position, position.wrapping_add(new.wrapping_sub(old)))
            }
            ReferenceKind::Name => {
                let position = reference.base.wrapping_add(old);
                let moved = |new: u32| position.wrapping_add(new.wrapping_sub(old));
                let projected = self.project_name(reference, old, projection).map(moved);
                let names = self.own_names.get_or_insert_with(|| Box::new(LearnedMoves::new(FOR_IDS)));
                names.learn(position, projected, moved(new));
                if let Some(projected) = projection.project(position).filter(|projected| projected.covered) {
                    let extra_shift =
                        new.wrapping_sub(old).wrapping_sub(projected.position.wrapping_sub(position));
                    self.names = Some((reference.base, extra_shift));
                }
                return;
            }
            ReferenceKind::ForeignType => (&mut self.foreign_types, old, new),
            ReferenceKind::ForeignName => (&mut self.foreign_names, old, new),
            _ => (&mut self.checksums, old, new),
        };
        let numbers = numbers.get_or_insert_with(|| Box::new(LearnedMoves::new(FOR_IDS)));
        numbers.learn(key, None, moved);
        numbers.learn_near(key, moved);
    }
}

impl IdPredictor {
    /// The new offset of a name that moved with its region.
    fn project_name(&self, reference: &Reference, old: u32, projection: &Projection) -> Option<u32> {
        let position = reference.base.wrapping_add(old);
        let projected = projection.project(position)?.position;
        let (_, extra_shift) = self.names.filter(|(names, _)| *names == reference.base)?;
        Some(old.wrapping_add(projected.wrapping_sub(position)).wrapping_add(extra_shift))
    }
}

fn lookup(numbers: &LearnedMoves, old: u32) -> Option<u32> {
    numbers.exception(old).or_else(|| numbers.neighbour(old, NEIGHBOURHOOD))
}
