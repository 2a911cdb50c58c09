//! Makes a bundle of built releases: orders them, and gives each a new, unsigned manifest.

use std::path::Path;
use std::sync::Arc;

use groundswell_protocol::bounds::{MANIFEST_LIST_MAX, MANIFEST_MAX};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{SignedFact, Statement};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::bundle::{Bundle, Part};
use groundswell_protocol::trust::left_out::LeftOut;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest, Requirement};
use groundswell_protocol::trust::schedule::DAY;
use groundswell_protocol::version::AgentVersion;

use super::{ReleaseSet, mismatch, name_of, part_path};
use crate::dependencies::{Dependency, KnownRelease, Standing};
use crate::directory::ReleaseDirectory;
use crate::disk::NewDirectory;
use crate::keys;
use crate::problem::Problem;

const WHAT: &str = "cannot make the bundle";

#[derive(Debug)]
pub struct Combined {
    pub bundle: ReleaseSet,
    /// How it differs from what was given.
    pub notes: Vec<String>,
}

/// Writes the bundle to `out`, or nothing. It leaves out the members in `left_out`, and those that any part does.
pub fn combine(given: &[ReleaseDirectory], left_out: &[NodeId], out: &Path) -> Result<Combined, Problem> {
    check_parts(given)?;
    let mut notes = Vec::new();
    // A rollback's needs are those of long ago, and say nothing about the way back.
    let goes_back = given.iter().all(ReleaseDirectory::is_rollback);
    let order = if goes_back { settings_first(given) } else { order_by_needs(given, &mut notes)? };
    let releases: Vec<&ReleaseDirectory> = order.into_iter().map(|index| &given[index]).collect();
    let manifests = || releases.iter().map(|release| release.manifest());
    let mut id = Digest([0; 32]);
    keys::fill_with_randomness(&mut id.0)?;
    let parts = manifests().map(|one| Part { component: one.component.clone(), order: one.order }).collect();
    let bundle = Bundle { id, parts };
    let needs_agent = manifests().map(|one| one.needs_agent).fold(AgentVersion::EXTENSIBLE, Ord::max);
    // One part that expires takes all back, and the others may have to wait for a late start.
    let expires = manifests().map(|one| one.expires).max().unwrap_or_default();
    if manifests().any(|one| expires - one.expires > u64::from(DAY)) {
        notes.push("all parts expire when the last of them does".to_owned());
    }
    let left_out = all_left_out(given, left_out)?;

    let pending = NewDirectory::begin(out)?;
    for (index, release) in releases.iter().enumerate() {
        let mut manifest = Manifest {
            bundle: Some(bundle.clone()),
            needs_agent,
            expires,
            left_out: left_out.clone(),
            ..release.manifest().as_ref().clone()
        };
        let name = name_of(&manifest);
        let is_earlier = |required: &mut Requirement| {
            bundle.parts[..index].iter().any(|part| part.component == required.component)
        };
        notes.extend(manifest.requires.extract_if(.., is_earlier).map(|dropped| {
            format!(
                "{name} no longer requires {} to be done: it follows that part ring by ring",
                dropped.component
            )
        }));
        let path = part_path(pending.path(), &manifest.component);
        let body = Statement::Manifest(Arc::new(manifest)).body(release.fleet());
        if body.len() > MANIFEST_MAX {
            let why = format!(
                "the manifest of {name} would have {} bytes; the limit is {MANIFEST_MAX}",
                body.len()
            );
            return Err(Problem::usage(WHAT, why, "shorten its definition or plan"));
        }
        release.copy_into(&path, &SignedFact { body, signatures: Vec::new().into() })?;
    }
    if given.iter().any(|release| !release.signed().signatures.is_empty()) {
        notes.push("the signatures of the parts do not carry over: sign the bundle".to_owned());
    }
    pending.finish()?;
    Ok(Combined { bundle: ReleaseSet::open(out)?, notes })
}

fn check_parts(given: &[ReleaseDirectory]) -> Result<(), Problem> {
    if !(2..=MANIFEST_LIST_MAX).contains(&given.len()) {
        let why = format!("a bundle has 2 to {MANIFEST_LIST_MAX} parts, not {}", given.len());
        return Err(Problem::usage(
            WHAT,
            why,
            "name one release of each component that must go with the others",
        ));
    }
    for (index, release) in given.iter().enumerate() {
        let manifest = release.manifest();
        if manifest.bundle.is_some() {
            let why = format!("{} is a part of a bundle already", release.path().display());
            return Err(Problem::usage(WHAT, why, "name the releases as `swell release build` made them"));
        }
        if let Some(same) = given[..index].iter().find(|one| one.manifest().component == manifest.component) {
            let one = same.path().display();
            let other = release.path().display();
            let why = format!("{one} and {other} are both releases of {}", manifest.component);
            return Err(Problem::usage(WHAT, why, "name one release of each component"));
        }
        if let Some(why) = mismatch(&given[0], release) {
            return Err(Problem::refused(
                WHAT,
                why,
                "build them again with one fleet directory, and the same rings and lane",
            ));
        }
    }
    Ok(())
}

/// The same for all parts, which have one jury.
fn all_left_out(given: &[ReleaseDirectory], more: &[NodeId]) -> Result<LeftOut, Problem> {
    let Statement::Census(census) = given[0].pinned_census()?.statement else {
        unreachable!("BUG: the pinned census is of another type");
    };
    let of_parts = given.iter().flat_map(|release| release.manifest().left_out.indexes());
    let left_out: LeftOut = more.iter().filter_map(|node| census.index_of(node)).chain(of_parts).collect();
    let has_jury =
        census.members.iter().enumerate().any(|(index, one)| one.elector && !left_out.contains(index));
    let has_members = |one: &ReleaseDirectory| {
        Manifest { left_out: left_out.clone(), ..Manifest::clone(one.manifest()) }
            .members(&census)
            .next()
            .is_some()
    };
    if has_jury && given.iter().all(has_members) {
        return Ok(left_out);
    }
    let why = "it would leave out all electors, or all members that a part selects";
    Err(Problem::refused(WHAT, why, "update the agents of some members first"))
}

/// Indexes into `given`. Settings that another part reads go first, since they take effect with that part.
fn settings_first(given: &[ReleaseDirectory]) -> Vec<usize> {
    let is_read = |part: &Manifest| {
        part.kind == ComponentKind::Config
            && given.iter().any(|one| one.manifest().uses.contains(&part.component))
    };
    let mut order: Vec<usize> = (0..given.len()).collect();
    order.sort_by_key(|index| !is_read(given[*index].manifest()));
    order
}

/// One part's dependency on another.
struct Edge<'a> {
    from: usize,
    to: usize,
    dependency: Dependency<'a>,
    /// A requirement that an earlier release of that component can meet.
    may_yield: bool,
}

/// Indexes into `given`: each part after those that it depends on, and otherwise as given.
fn order_by_needs(given: &[ReleaseDirectory], notes: &mut Vec<String>) -> Result<Vec<usize>, Problem> {
    let parts: Vec<_> = given.iter().map(|one| KnownRelease::of(one.manifest(), Standing::Checked)).collect();
    let mut edges = Vec::new();
    for (from, part) in parts.iter().enumerate() {
        for dependency in part.dependencies() {
            let Some(to) = parts.iter().position(|other| other.component == *dependency.component()) else {
                continue;
            };
            let other = &parts[to];
            if !dependency.is_met_by(other) {
                let why = format!(
                    "{part} {dependency}, and the bundle has {other} with sequence {}",
                    other.order.sequence
                );
                return Err(Problem::refused(WHAT, why, "name a later release of that component"));
            }
            let may_yield = matches!(dependency, Dependency::Done(_)) && !dependency.names(other);
            edges.push(Edge { from, to, dependency, may_yield });
        }
    }
    let mut order: Vec<usize> = Vec::new();
    while order.len() < parts.len() {
        let open = |from: usize| {
            edges.iter().filter(|edge| edge.from == from && !order.contains(&edge.to)).collect::<Vec<_>>()
        };
        let left = || (0..parts.len()).filter(|index| !order.contains(index));
        let free = left().find(|index| open(*index).is_empty());
        let Some(next) = free.or_else(|| left().find(|index| open(*index).iter().all(|edge| edge.may_yield)))
        else {
            let blocking = |from: usize| open(from).into_iter().find(|edge| !edge.may_yield);
            return Err(contradiction(&parts, left().find_map(blocking), blocking));
        };
        let overtaken = left().take_while(|index| *index < next).flat_map(open).find(|edge| edge.to == next);
        notes.extend(overtaken.map(|edge| {
            format!("{} goes before {}, which {}", parts[next], parts[edge.from], edge.dependency)
        }));
        order.push(next);
    }
    Ok(order)
}

/// Follows the edges until one repeats.
fn contradiction<'a>(
    parts: &[KnownRelease],
    mut next: Option<&'a Edge<'a>>,
    blocking: impl Fn(usize) -> Option<&'a Edge<'a>>,
) -> Problem {
    let mut path: Vec<&Edge<'_>> = Vec::new();
    while let Some(edge) = next {
        if let Some(start) = path.iter().position(|earlier| earlier.from == edge.from) {
            path.drain(..start);
            break;
        }
        path.push(edge);
        next = blocking(edge.to);
    }
    let steps: Vec<String> =
        path.iter().map(|edge| format!("{} {}", parts[edge.from], edge.dependency)).collect();
    let why = format!("none of these parts can go first: {}", steps.join("; "));
    Problem::refused(WHAT, why, "take one of these out and build that part again")
}
