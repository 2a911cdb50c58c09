//! The earlier versions that a build names, and the deltas from them.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_delta::Tree;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::manifest::DeltaOffer;
use groundswell_protocol::trust::names::ComponentName;

use super::{
    BuildProgress, BuildRequest, BuildStep, BuiltDelta, ProgressFn, open_directory, scan_with_progress,
};
use crate::delta::{self, DeltaBudget, DeltaOutcome, OldFiles, VersionPair};
use crate::directory::{ReleaseDirectory, ReleasePaths, link_or_copy};
use crate::forecast::{DELTA_BYTES_MAX, NoDelta};
use crate::problem::Problem;
use crate::release_set::ReleaseSet;
use crate::tree_files::Directory;

/// A tree that machines may have, and that a delta can start from.
pub(super) struct EarlierVersion {
    path: PathBuf,
    tree: Tree,
    /// The release that holds the tree's chunks; `None` for a plain directory.
    release: Option<ReleaseDirectory>,
}

/// Opens each path of [`BuildRequest::from`] as a release. A plain directory yields `None`.
pub(super) fn open_releases(request: &BuildRequest<'_>) -> Result<Vec<Option<ReleaseDirectory>>, Problem> {
    request.from.iter().map(|path| open_release(request, path)).collect()
}

fn open_release(request: &BuildRequest<'_>, path: &Path) -> Result<Option<ReleaseDirectory>, Problem> {
    let release = match part_of_bundle(path, &request.component)? {
        Some(part) => part,
        None if ReleaseDirectory::is_at(path) => ReleaseDirectory::open(path)?,
        None => {
            open_directory(path)?;
            return Ok(None);
        }
    };

    let what = || format!("cannot build from the release {}", path.display());
    if release.fleet() != request.fleet.fleet() {
        return Err(Problem::bad_input(
            what(),
            format!("it belongs to fleet {:?}, this one is {:?}", release.fleet(), request.fleet.fleet()),
            "name a release of this fleet, or the plain directory of its files",
        ));
    }
    if release.manifest().component != request.component {
        return Err(Problem::bad_input(
            what(),
            format!("it is a release of {}, not of {}", release.manifest().component, request.component),
            "name a release of the same component, or the plain directory of its files",
        ));
    }
    Ok(Some(release))
}

/// Reads the earlier versions that machines of the platform may have. A build for all platforms follows each build of
/// an earlier release.
pub(super) fn open_earlier(
    request: &BuildRequest<'_>,
    releases: &[Option<ReleaseDirectory>],
    platform: &str,
    report: ProgressFn<'_>,
) -> Result<Vec<EarlierVersion>, Problem> {
    let fits = |other: &str| other == platform || other.is_empty() || platform.is_empty();
    let mut sources: Vec<_> = request.from.iter().zip(releases).collect();
    for tree in request.from_by_platform {
        if fits(&tree.platform) {
            sources.push((&tree.path, &None));
        }
    }

    let mut earlier = Vec::new();
    for ((path, release), number) in sources.into_iter().zip(1..) {
        let Some(release) = release else {
            let tree = match request.scratch_tree(path) {
                Some(scratch) => scratch.index.clone(),
                None => {
                    let files = open_directory(path)?.without(request.withheld);
                    scan_with_progress(&files, BuildStep::ScanFrom, number, report)?
                }
            };
            earlier.push(EarlierVersion { path: path.clone(), tree, release: None });
            continue;
        };
        for build in release.manifest().all_builds().iter().filter(|build| fits(&build.platform)) {
            let tree = release.read_tree_of(build)?;
            earlier.push(EarlierVersion { path: path.clone(), tree, release: Some(release.clone()) });
        }
    }
    Ok(earlier)
}

/// Returns the component's release in the bundle at `path`, or `None` if `path` is no bundle.
fn part_of_bundle(path: &Path, component: &ComponentName) -> Result<Option<ReleaseDirectory>, Problem> {
    let Some(set) = ReleaseSet::open(path).ok().filter(|set| set.bundle().is_some()) else { return Ok(None) };
    let part = set.releases().iter().find(|part| part.manifest().component == *component);
    part.cloned().map(Some).ok_or_else(|| {
        Problem::bad_input(
            format!("cannot build from the bundle {}", path.display()),
            format!("it holds {}, and no {component}", set.name()),
            "name a release of the same component, or the plain directory of its files",
        )
    })
}

/// Copies the deltas of `release` that lead to this very tree, and returns their offers.
pub(super) fn copy_deltas(
    release: &ReleaseDirectory,
    platform: &str,
    tree: Digest,
    paths: &ReleasePaths<'_>,
) -> Result<Vec<DeltaOffer>, Problem> {
    let mut builds = release.manifest().all_builds().into_iter();
    let Some(build) = builds.find(|build| build.platform == platform && build.tree == tree) else {
        return Ok(Vec::new());
    };
    for offer in &build.deltas {
        link_or_copy(&release.blob_path(&offer.blob), &paths.blob(&offer.blob))?;
    }
    Ok(build.deltas)
}

/// Writes a delta from each earlier version. Returns the offers for the manifest, and an account of each version for
/// the builder. A delta is offered only if it is smaller than the files themselves.
pub(super) fn write_deltas(
    paths: &ReleasePaths<'_>,
    earlier: &[EarlierVersion],
    new: &Tree,
    new_files: &Directory,
    timeouts: [Duration; 2],
    report: ProgressFn<'_>,
) -> Result<(Vec<DeltaOffer>, Vec<BuiltDelta>), Problem> {
    let mut offers: Vec<DeltaOffer> = Vec::new();
    let mut deltas = Vec::new();
    let mut budget = DeltaBudget::new(timeouts, crate::memory::available());
    for (version, number) in earlier.iter().zip(1..) {
        let from = Digest(*version.tree.digest().as_bytes());
        let no_delta = |why: &str| BuiltDelta {
            from: version.path.clone(),
            bytes: None,
            why_none: Some(why.to_owned()),
            why_quick: None,
        };
        if version.tree == *new {
            deltas.push(no_delta("it is the same version"));
            continue;
        }
        if offers.iter().any(|offer| offer.from == from) {
            deltas.push(no_delta("the same version was named twice"));
            continue;
        }

        let report = |quick, done, left| {
            let step = BuildStep::Diff { quick, left };
            report(BuildProgress { step, number, done, total: Some(new.bytes()) });
        };
        let old = match &version.release {
            Some(release) => OldFiles::Chunks(release.blobs_path()),
            None => OldFiles::Plain(version.path.clone()),
        };
        let pair = VersionPair {
            old_tree: version.tree.clone(),
            old,
            new_tree: new.clone(),
            new: new_files.path().to_owned(),
            new_definition: new_files.definition.clone(),
        };
        let DeltaOutcome { blob, mut why_not } = delta::make(pair, paths, &mut budget, &report)?;
        let Some((blob, bytes)) = blob else {
            why_not.dedup();
            deltas.push(no_delta(&why_not.join("; as a quicker one, ")));
            continue;
        };

        let why_quick = why_not.pop();
        if bytes >= new.bytes() || bytes > DELTA_BYTES_MAX {
            let path = paths.blob(&blob);
            fs::remove_file(&path).map_err(|error| Problem::writing(&path, &error))?;
            let dropped = if bytes > DELTA_BYTES_MAX {
                no_delta(&NoDelta::TooLarge(bytes).to_string())
            } else {
                no_delta("it would be no smaller than the files themselves")
            };
            deltas.push(BuiltDelta { why_quick, ..dropped });
            continue;
        }
        offers.push(DeltaOffer { from, blob, bytes });
        deltas.push(BuiltDelta { from: version.path.clone(), bytes: Some(bytes), why_none: None, why_quick });
    }
    Ok((offers, deltas))
}
