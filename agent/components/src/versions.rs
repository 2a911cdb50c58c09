//! Lists the versions of a component that this machine has or had, and finds one by name.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::path::Path;

use groundswell_api::versions::{Place, VersionView};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Fact, SignedFact, Statement};
use groundswell_protocol::node::record::{Installed, SlotRecord};
use groundswell_protocol::wire::codec;
use groundswell_release::nearest::nearest;
use groundswell_storage::archive;
use groundswell_storage::slots::Component;

use crate::record::ComponentRecord;

/// Shorter prefixes of a tree would be mistaken for versions.
const PREFIX_MIN: usize = 4;

/// Returns each tree once, the latest last. It joins what the disk, the component's record and the core (`installed`)
/// know.
#[must_use]
pub fn list(
    data: &Path,
    slots: &Component,
    record: &ComponentRecord,
    installed: &Installed,
) -> Vec<VersionView> {
    let active = slots.active().map(|slot| slot.tree);
    let previous = slots.previous().map(|slot| slot.tree);
    let anchor = slots.anchor().map(|slot| slot.tree);

    // The record lacks versions that an older agent installed, but the core knows them.
    let mut known_to_core: Vec<&SlotRecord> =
        [&installed.anchor, &installed.previous, &installed.active].into_iter().flatten().collect();
    let fallbacks: Vec<Digest> =
        known_to_core.iter().map(|slot| slot.tree).chain(previous).chain(anchor).collect();
    known_to_core.extend(&installed.trial);
    // The archive is read only if a version has no other name.
    let released = LazyCell::new(|| released_names(data, slots));

    let mut views = Vec::new();
    for tree in trees_in_order(&known_to_core, record, slots) {
        let recorded = record.versions.iter().rfind(|version| version.tree == tree);
        let name = if let Some(slot) = known_to_core.iter().rfind(|slot| slot.tree == tree) {
            Some(&slot.version)
        } else if let Some(recorded) = recorded {
            Some(&recorded.version)
        } else {
            released.get(&tree)
        };
        let bytes_on_disk = slots.bytes(&tree);
        let place = match bytes_on_disk {
            None => Place::Gone,
            Some(_) if active == Some(tree) => Place::Active,
            Some(_) if fallbacks.contains(&tree) => Place::Fallback,
            Some(_) => Place::OnDisk,
        };
        views.push(VersionView {
            version: name.cloned(),
            tree,
            place,
            bytes: bytes_on_disk.or(recorded.map(|version| version.bytes)).unwrap_or(0),
            confirmed: anchor == Some(tree) || recorded.is_some_and(|version| version.confirmed),
            ran_unix_ms: recorded.map(|version| version.ran_unix_ms),
            snapshot: recorded.and_then(|version| version.snapshot),
        });
    }
    views
}

/// Returns the core's trees, then the record's, then those that are only on disk.
fn trees_in_order(known_to_core: &[&SlotRecord], record: &ComponentRecord, slots: &Component) -> Vec<Digest> {
    let from_core = known_to_core.iter().map(|slot| slot.tree);
    let from_record = record.versions.iter().map(|version| version.tree);
    let mut trees = Vec::new();
    for tree in from_core.chain(from_record) {
        // A tree that is named twice takes the later place.
        trees.retain(|earlier| *earlier != tree);
        trees.push(tree);
    }
    for slot in slots.slots() {
        if !trees.contains(&slot.tree) {
            trees.push(slot.tree);
        }
    }
    trees
}

/// Reads the versions' names from the archived manifests. Nothing else names one that is built but not yet switched
/// to.
fn released_names(data: &Path, slots: &Component) -> BTreeMap<Digest, String> {
    let releases = archive::read(data, slots.name(), |_| false).unwrap_or_default();
    let names = releases.iter().filter_map(|release| {
        let fact: SignedFact = codec::decode(&release.signed).ok()?;
        let (_, Statement::Manifest(manifest)) = Fact::read_body(&fact.body, None).ok()? else { return None };
        Some((manifest.tree, manifest.version.clone()))
    });
    names.collect()
}

/// Why a name does not lead to one version on disk.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum FindError {
    #[error("version {0} is no longer on this disk")]
    Gone(String),
    #[error("there is no version {0} here")]
    Unknown(String),
    #[error("there is no version {wanted} here; did you mean {nearest}?")]
    Misspelt { wanted: String, nearest: String },
    #[error("{wanted} fits several trees; name one of them: {}", trees.join(", "))]
    Ambiguous { wanted: String, trees: Vec<String> },
}

/// Finds the version on disk that has this name, or else whose tree begins with it.
pub fn find<'a>(versions: &'a [VersionView], wanted: &str) -> Result<&'a VersionView, FindError> {
    let mut found: Vec<_> = versions.iter().filter(|view| view.version.as_deref() == Some(wanted)).collect();
    if found.is_empty() && wanted.len() >= PREFIX_MIN {
        found.extend(versions.iter().filter(|view| view.tree.to_string().starts_with(wanted)));
    }

    let wanted = wanted.to_owned();
    match found[..] {
        [view] if view.place == Place::Gone => Err(FindError::Gone(wanted)),
        [view] => Ok(view),
        [] => {
            let names: Vec<&str> = versions.iter().rev().filter_map(|view| view.version.as_deref()).collect();
            match nearest(&wanted, &names).map(ToString::to_string) {
                Some(nearest) => Err(FindError::Misspelt { wanted, nearest }),
                None => Err(FindError::Unknown(wanted)),
            }
        }
        _ => {
            let trees: Vec<String> = found.iter().map(|view| view.tree.short()).collect();
            Err(FindError::Ambiguous { wanted, trees })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_wins_over_a_prefix_and_ambiguity_is_an_error() {
        let versions = [("1111", 0xaa), ("2.0", 0x11), ("2.0", 0xbb)].map(|(name, id)| VersionView {
            version: Some(name.to_owned()),
            tree: Digest([id; 32]),
            place: Place::OnDisk,
            bytes: 0,
            confirmed: true,
            ran_unix_ms: None,
            snapshot: None,
        });
        assert_eq!(find(&versions, "1111"), Ok(&versions[0]));
        assert_eq!(find(&versions, "11111"), Ok(&versions[1]));
        assert!(find(&versions, "2.0").unwrap_err().to_string().ends_with("11111111, bbbbbbbb"));
        assert!(find(&versions, "1").unwrap_err().to_string().contains("no version 1 here"));
    }
}
