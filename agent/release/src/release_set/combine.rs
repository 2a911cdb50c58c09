//! Makes a bundle of built releases: orders them, and gives each a new, unsigned manifest.

use std::path::Path;
use std::sync::Arc;

use groundswell_protocol::bounds::{MANIFEST_LIST_MAX, MANIFEST_MAX};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{SignedFact, Statement};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::measure::Rule;
use groundswell_protocol::trust::bundle::{Bundle, Part};
use groundswell_protocol::trust::left_out::{LeftOut, MemberSet};
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest, Requirement};
use groundswell_protocol::trust::schedule::DAY;

use super::order::{order_by_needs, settings_first};
use super::{CANNOT_COMBINE, ReleaseSet, mismatch, name_of, part_path};
use crate::definition::Definition;
use crate::directory::ReleaseDirectory;
use crate::disk::NewDirectory;
use crate::problem::Problem;
use crate::{keys, min_agent};

/// A new bundle, with notes for its builder.
#[derive(Debug)]
pub struct Combined {
    pub bundle: ReleaseSet,
    /// How it differs from what was given.
    pub notes: Vec<String>,
}

/// Writes a bundle of the `given` releases to `out`. Members in `left_out`, or excluded by any part, get none of it.
pub fn combine(given: &[ReleaseDirectory], left_out: &[NodeId], out: &Path) -> Result<Combined, Problem> {
    check_parts(given)?;
    let mut notes = Vec::new();
    let releases = order_parts(given, &mut notes)?;
    let bundle = new_bundle(&releases)?;
    let needs_agent = min_agent::for_release(given.iter().map(|release| release.manifest().needs_agent));
    let expires = latest_expiry(given, &mut notes);
    let left_out = all_left_out(given, left_out)?;
    let with_clients = all_with_clients(given);
    let has_main_approval =
        given.iter().any(|release| release.manifest().plan.canary.approve && is_main(release.manifest()));

    let pending = NewDirectory::begin(out)?;
    for (index, release) in releases.iter().enumerate() {
        let mut manifest = Manifest {
            bundle: Some(bundle.clone()),
            needs_agent,
            expires,
            left_out: left_out.clone(),
            with_clients: with_clients.clone(),
            ..release.manifest().as_ref().clone()
        };
        if has_main_approval && !is_main(&manifest) {
            // There is one thing to look at, and so one approval to give.
            manifest.plan.canary.approve = false;
        }
        notes.extend(drop_requirements_on(&bundle.parts[..index], &mut manifest));
        write_part(release, manifest, pending.path())?;
    }

    if given.iter().any(|release| !release.signed().signatures.is_empty()) {
        notes.push("the signatures of the parts do not carry over: sign the bundle".to_owned());
    }
    pending.finish()?;
    Ok(Combined { bundle: ReleaseSet::open(out)?, notes })
}

/// Whether the releases are a rollback.
fn goes_back(given: &[ReleaseDirectory]) -> bool {
    let manifests = || given.iter().map(ReleaseDirectory::manifest);
    manifests().any(|manifest| manifest.rolls_back) && manifests().all(|manifest| manifest.fits_in_rollback())
}

/// Returns the releases in the order in which they roll out.
fn order_parts<'a>(
    given: &'a [ReleaseDirectory],
    notes: &mut Vec<String>,
) -> Result<Vec<&'a ReleaseDirectory>, Problem> {
    // A rollback carries the needs of the old release, which do not say in what order to go back.
    let order = if goes_back(given) { settings_first(given) } else { order_by_needs(given, notes)? };
    Ok(order.into_iter().map(|index| &given[index]).collect())
}

/// Lists the releases as the parts of a bundle with a random id.
fn new_bundle(releases: &[&ReleaseDirectory]) -> Result<Bundle, Problem> {
    let mut id = Digest([0; 32]);
    keys::fill_with_randomness(&mut id.0)?;
    let manifests: Vec<&Manifest> = releases.iter().map(|release| release.manifest().as_ref()).collect();
    let parts = manifests
        .iter()
        .map(|manifest| Part { component: manifest.component.clone(), order: manifest.order })
        .collect();
    Ok(Bundle { id: Bundle::id_for(id, &manifests), parts })
}

/// Whether a part is more than the settings, a further process or a removal that go with a service.
fn is_main(manifest: &Manifest) -> bool {
    let is_further_process = Definition::of(manifest).is_some_and(|one| one.application.is_some());
    manifest.kind != ComponentKind::Config && !manifest.removes && !is_further_process
}

/// Returns the members that go first in all parts, so that the parts have the same canary. A comparison needs its
/// canaries drawn at random, and a rollback has none.
fn all_with_clients(given: &[ReleaseDirectory]) -> MemberSet {
    let manifests = || given.iter().map(ReleaseDirectory::manifest);
    if manifests().any(|one| one.rolls_back || one.plan.rules.iter().any(Rule::is_comparison)) {
        return MemberSet::default();
    }
    manifests().flat_map(|manifest| manifest.with_clients.indexes()).collect()
}

/// Returns the expiry for all parts. An earlier one could revert the whole bundle while a part still waits to start.
fn latest_expiry(given: &[ReleaseDirectory], notes: &mut Vec<String>) -> u64 {
    let latest = given.iter().map(|release| release.manifest().expires).max().unwrap_or_default();
    if given.iter().any(|release| latest - release.manifest().expires > u64::from(DAY)) {
        notes.push("all parts expire when the last of them does".to_owned());
    }
    latest
}

/// Removes the manifest's requirements on earlier parts of its bundle, and returns a note for each.
fn drop_requirements_on(earlier_parts: &[Part], manifest: &mut Manifest) -> Vec<String> {
    let name = name_of(manifest);
    let is_on_earlier_part =
        |required: &mut Requirement| earlier_parts.iter().any(|part| part.component == required.component);
    let mut notes = Vec::new();
    for dropped in manifest.requires.extract_if(.., is_on_earlier_part) {
        notes.push(format!(
            "{name} no longer requires {} to be done: it follows that part environment by environment",
            dropped.component
        ));
    }
    notes
}

/// Copies `release` into the bundle's folder, with `manifest` in place of its own.
fn write_part(release: &ReleaseDirectory, manifest: Manifest, folder: &Path) -> Result<(), Problem> {
    let name = name_of(&manifest);
    let path = part_path(folder, &manifest.component);
    let body = Statement::Manifest(Arc::new(manifest)).body(release.fleet());
    if body.len() > MANIFEST_MAX {
        let why =
            format!("the manifest of {name} would have {} bytes; the limit is {MANIFEST_MAX}", body.len());
        return Err(Problem::usage(CANNOT_COMBINE, why, "shorten its definition or plan"));
    }
    release.copy_into(&path, &SignedFact { body, signatures: Vec::new().into() })
}

/// Checks that the releases can be the parts of one bundle.
fn check_parts(given: &[ReleaseDirectory]) -> Result<(), Problem> {
    if !(2..=MANIFEST_LIST_MAX).contains(&given.len()) {
        let why = format!("a bundle has 2 to {MANIFEST_LIST_MAX} parts, not {}", given.len());
        return Err(Problem::usage(
            CANNOT_COMBINE,
            why,
            "name one release of each component that must go with the others",
        ));
    }
    for (index, release) in given.iter().enumerate() {
        let manifest = release.manifest();
        if manifest.bundle.is_some() {
            let why = format!("{} is a part of a bundle already", release.path().display());
            return Err(Problem::usage(
                CANNOT_COMBINE,
                why,
                "name the releases as `swell release build` made them",
            ));
        }
        if let Some(same) =
            given[..index].iter().find(|earlier| earlier.manifest().component == manifest.component)
        {
            let earlier = same.path().display();
            let later = release.path().display();
            let why = format!("{earlier} and {later} are both releases of {}", manifest.component);
            return Err(Problem::usage(CANNOT_COMBINE, why, "name one release of each component"));
        }
        if let Some(why) = mismatch(&given[0], release) {
            return Err(Problem::refused(
                CANNOT_COMBINE,
                why,
                "build them again with one fleet directory, and the same environments and lane",
            ));
        }
    }
    Ok(())
}

/// Returns the members that `more` or any part leaves out. All parts share this list, since the same
/// members judge them.
fn all_left_out(given: &[ReleaseDirectory], more: &[NodeId]) -> Result<LeftOut, Problem> {
    let Statement::Census(census) = given[0].pinned_census()?.statement else {
        unreachable!("BUG: the pinned census is of another type");
    };
    let of_parts = given.iter().flat_map(|release| release.manifest().left_out.indexes());
    let left_out: LeftOut = more.iter().filter_map(|node| census.index_of(node)).chain(of_parts).collect();
    let has_jury =
        census.members.iter().enumerate().any(|(index, member)| member.elector && !left_out.contains(index));
    let has_members = |release: &ReleaseDirectory| {
        let manifest = Manifest { left_out: left_out.clone(), ..Manifest::clone(release.manifest()) };
        manifest.members(&census).next().is_some()
    };
    if has_jury && given.iter().all(has_members) {
        return Ok(left_out);
    }
    let why = "it would leave out all voters, or all members that a part selects";
    Err(Problem::refused(CANNOT_COMBINE, why, "update the agents of some members first"))
}
