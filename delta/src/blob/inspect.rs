//! Collects statistics about a tree delta.

use super::base::Base;
use super::framing::{DELTA_VERSION, ParsedDelta, target_digest};
use super::plan::{GroupKind, PlannedGroup};
use crate::access::{ReadAt, ReadTree};
use crate::error::{ApplyError, Reason};
use crate::inspection::{Inspection, Subject};
use crate::limits::Limits;
use crate::patch::{Body, mapped_bytes};
use crate::reading::Subrange;
use crate::tree::Tree;
use crate::windows::Inspector;

/// Parses every group, and applies it to count predictions.
pub(crate) fn inspect(
    delta: &dyn ReadAt,
    old: &Tree,
    old_files: &impl ReadTree,
) -> Result<Inspection, ApplyError> {
    let limits = Limits { delta_bytes: u64::MAX, new_bytes: u64::MAX, ..Limits::default() };
    let opened = ParsedDelta::read(old, delta, &target_digest(delta)?, &limits)?;
    let same_bytes = opened.copies().map(|file| file.bytes).sum::<u64>();
    let mut mapped = same_bytes;
    for (group, body) in opened.groups() {
        mapped = mapped.saturating_add(mapped_bytes(
            &read(group, &body, old, &opened.new)?,
            output_bytes(group, &opened.new),
        ));
    }
    let mut inspector = Inspector::new(mapped);
    inspector.add_unchanged(same_bytes);
    let mut patched = 0;
    let mut whole = 0;
    for (group, bytes) in opened.groups() {
        let body = read(group, &bytes, old, &opened.new)?;
        body.inspect(&mut inspector, &bytes, output_bytes(group, &opened.new))?;
        let files = group.files.len() as u64;
        match group.kind {
            GroupKind::Patch { .. } => patched += files,
            GroupKind::Whole => whole += files,
        }
        body.count_predictions(&mut inspector, &Base::open(old, old_files, group.sources())?, &bytes)?;
    }
    for part in opened.parts {
        inspector.add_part(part.name, part.raw_bytes, part.packed_bytes, "as a patch");
    }
    let subject = Subject::Tree { same: opened.copies().count() as u64, patched, whole };
    Ok(inspector.finish(delta.size(), subject, DELTA_VERSION, old.bytes(), opened.new.bytes())?)
}

fn output_bytes(group: &PlannedGroup, new: &Tree) -> u64 {
    group.files(new).map(|file| file.bytes).sum()
}

fn read(group: &PlannedGroup, body: &Subrange<&dyn ReadAt>, old: &Tree, new: &Tree) -> Result<Body, Reason> {
    Body::read_all(body, group.source_bytes(old), output_bytes(group, new))
}
