//! Normalised images of a window for the matcher. Moved code differs from the original in its displacements, so these
//! images replace each reference with a value that survives the move.

use std::collections::HashMap;

use super::aliases::GotAliases;
use super::kallsyms::TOKENS;
use super::kind::{Reference, ReferenceKind};
use super::layout::{Layout, VIRTUAL_START};
use super::projection::Projection;
use super::references::References;
use super::target::{Address, Locator};

/// Zeroes every reference.
pub(crate) fn blank(mut window: Vec<u8>, references: &References) -> Vec<u8> {
    for_each_field(references, &mut window, |reference, field| {
        let value = read(field);
        write(field, reference.kind.blanked(value));
    });
    window
}

/// Replaces each reference in the old window with its target's projected position in the new one.
pub(crate) fn comparable_old(
    window: &[u8],
    layout: &Layout,
    references: &References,
    projection: &Projection,
) -> Vec<u8> {
    let aliases = GotAliases::read(layout, window);
    comparable(window, layout, references, |position| {
        let position = aliases.resolve(position);
        if position >= VIRTUAL_START {
            position
        } else {
            projection.project(position).map_or(position, |projected| projected.position)
        }
    })
}

/// Replaces each reference in the new window with its target's position.
pub(crate) fn comparable_new(window: &[u8], layout: &Layout, references: &References) -> Vec<u8> {
    let aliases = GotAliases::read(layout, window);
    comparable(window, layout, references, |position| aliases.resolve(position))
}

fn comparable(
    window: &[u8],
    layout: &Layout,
    references: &References,
    moved: impl Fn(u32) -> u32,
) -> Vec<u8> {
    let mut image = window.to_vec();
    let mut locator = Locator::new(layout);
    let mut before: Option<(u32, Address)> = None;
    let mut tokens = HashMap::new();
    for_each_field(references, &mut image, |reference, field| {
        let old_value = read(field);
        let address = before.take().filter(|(at, _)| reference.at.wrapping_sub(*at) <= 8);
        let address = address.map(|(_, address)| address);
        match reference.kind {
            ReferenceKind::Type => return write(field, moved(reference.base).into()),
            ReferenceKind::Name => {
                let position = u32::try_from(old_value).map_or(0, |name| reference.base.wrapping_add(name));
                return write(field, moved(position).into());
            }
            kind if kind.is_token() => {
                let names =
                    tokens.entry(reference.base).or_insert_with(|| token_ranks(window, reference.base));
                let ranked = old_value.to_le_bytes().map(|token| names[usize::from(token)]);
                return write(field, u64::from_le_bytes(ranked));
            }
            ReferenceKind::ForeignType | ReferenceKind::ForeignName | ReferenceKind::Checksum => {
                return write(field, 0);
            }
            _ => {}
        }
        if let Some(target) = locator.decode_target(&reference, old_value, reference.base, address) {
            if !reference.kind.is_length() {
                before = Some((reference.at, locator.target(target)));
            }
            // A target surrounded by zeros is only an index into a table and identifies nothing.
            let is_distinctive =
                reference.kind != ReferenceKind::LongBased || !is_zero_around(window, target);
            write(
                field,
                if is_distinctive { reference.kind.normalised(old_value, moved(target)) } else { 0 },
            );
        }
    });
    image
}

fn for_each_field(references: &References, image: &mut [u8], mut visit: impl FnMut(Reference, &mut [u8])) {
    for reference in references.within(0..u32::MAX) {
        let at = reference.at as usize;
        if let Some(field) = image.get_mut(at..at + usize::from(reference.bytes())) {
            visit(reference, field);
        }
    }
}

fn is_zero_around(window: &[u8], position: u32) -> bool {
    let at = position as usize;
    window.get(at.saturating_sub(4)..at + 12).is_some_and(|around| around.iter().all(|byte| *byte == 0))
}

/// Ranks kallsyms tokens by their text, because their ids differ in every build.
fn token_ranks(window: &[u8], position: u32) -> [u8; TOKENS] {
    let table = window.get(position as usize..).unwrap_or_default();
    let mut order: Vec<(&[u8], usize)> = table.split(|byte| *byte == 0).take(TOKENS).zip(0..).collect();
    order.sort();
    let mut ranks = std::array::from_fn(|token| token.to_le_bytes()[0]);
    for (rank, (_, token)) in order.into_iter().enumerate() {
        ranks[token] = rank.to_le_bytes()[0];
    }
    ranks
}

fn read(field: &[u8]) -> u64 {
    let mut bytes = [0; 8];
    for (to, from) in bytes.iter_mut().zip(field) {
        *to = *from;
    }
    u64::from_le_bytes(bytes)
}

fn write(field: &mut [u8], value: u64) {
    for (to, from) in field.iter_mut().zip(value.to_le_bytes()) {
        *to = from;
    }
}
