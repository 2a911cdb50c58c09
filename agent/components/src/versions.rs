//! Lists the versions of a component that this machine has or had, and finds one by name.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::path::Path;

use groundswell_api::versions::{Place, VersionView};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Fact, SignedFact, Statement};
use groundswell_protocol::node::record::Installed;
use groundswell_protocol::wire::codec;
use groundswell_release::nearest::nearest;
use groundswell_storage::archive;
use groundswell_storage::slots::Component;

use crate::record::ComponentRecord;

/// Shorter prefixes of a tree would be mistaken for versions.
const PREFIX_MIN: usize = 4;

/// Each tree once, the latest last.
#[must_use]
pub fn list(
    data: &Path,
    slots: &Component,
    record: &ComponentRecord,
    installed: &Installed,
) -> Vec<VersionView> {
    let [active, previous, anchor] =
        [slots.active(), slots.previous(), slots.anchor()].map(|slot| slot.map(|slot| slot.tree));
    let fallbacks = [&installed.anchor, &installed.previous, &installed.active].into_iter().flatten();
    let is_fallback =
        |tree| [previous, anchor].contains(&Some(tree)) || fallbacks.clone().any(|slot| slot.tree == tree);
    // The record lacks versions that an older agent installed.
    let named = fallbacks.clone().chain(&installed.trial);
    let mut trees = Vec::new();
    for tree in named.clone().map(|slot| slot.tree).chain(record.versions.iter().map(|one| one.tree)) {
        trees.retain(|earlier| *earlier != tree);
        trees.push(tree);
    }
    let mut unnamed: Vec<Digest> = slots.slots().iter().map(|slot| slot.tree).collect();
    unnamed.retain(|tree| !trees.contains(tree));
    let released = LazyCell::new(|| released_names(data, slots));
    let view = |tree| {
        let recorded = record.versions.iter().rfind(|one| one.tree == tree);
        let name = named.clone().rfind(|slot| slot.tree == tree).map(|slot| &slot.version);
        let bytes = slots.bytes(&tree);
        VersionView {
            version: name.or(recorded.map(|one| &one.version)).or_else(|| released.get(&tree)).cloned(),
            tree,
            place: match bytes {
                None => Place::Gone,
                Some(_) if active == Some(tree) => Place::Active,
                Some(_) if is_fallback(tree) => Place::Fallback,
                Some(_) => Place::OnDisk,
            },
            bytes: bytes.or(recorded.map(|one| one.bytes)).unwrap_or(0),
            confirmed: anchor == Some(tree) || recorded.is_some_and(|one| one.confirmed),
            ran_unix_ms: recorded.map(|one| one.ran_unix_ms),
            snapshot: recorded.and_then(|one| one.snapshot),
        }
    };
    trees.into_iter().chain(unnamed).map(view).collect()
}

/// Only its manifest names a version that is built but not yet switched to.
fn released_names(data: &Path, slots: &Component) -> BTreeMap<Digest, String> {
    let releases = archive::read(data, slots.name(), |_| false).unwrap_or_default();
    let names = releases.iter().filter_map(|release| {
        let fact: SignedFact = codec::decode(&release.signed).ok()?;
        let (_, Statement::Manifest(manifest)) = Fact::read_body(&fact.body, None).ok()? else { return None };
        Some((manifest.tree, manifest.version.clone()))
    });
    names.collect()
}

/// The version on disk that has this name, or else whose tree begins with it.
pub fn find<'a>(versions: &'a [VersionView], wanted: &str) -> Result<&'a VersionView, String> {
    let mut found: Vec<_> = versions.iter().filter(|one| one.version.as_deref() == Some(wanted)).collect();
    if found.is_empty() && wanted.len() >= PREFIX_MIN {
        found.extend(versions.iter().filter(|one| one.tree.to_string().starts_with(wanted)));
    }
    match found[..] {
        [one] if one.place == Place::Gone => Err(format!("version {wanted} is no longer on this disk")),
        [one] => Ok(one),
        [] => {
            let names: Vec<&str> = versions.iter().rev().filter_map(|one| one.version.as_deref()).collect();
            let hint = nearest(wanted, &names).map(|name| format!("; did you mean {name}?"));
            Err(format!("there is no version {wanted} here{}", hint.unwrap_or_default()))
        }
        _ => {
            let trees: Vec<String> = found.iter().map(|one| one.tree.short()).collect();
            Err(format!("{wanted} fits several trees; name one of them: {}", trees.join(", ")))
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
        assert!(find(&versions, "2.0").unwrap_err().ends_with("11111111, bbbbbbbb"));
        assert!(find(&versions, "1").unwrap_err().contains("no version 1 here"));
    }
}
