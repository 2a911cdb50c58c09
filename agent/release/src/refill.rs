//! Makes a release that has the manifest of another, with its version, plan and audience, but other files.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{SignedFact, Statement};
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::wire::codec;

use crate::build::{BuildStep, scan_with_progress, write_chunks, write_file};
use crate::directory::{ReleaseDirectory, ReleasePaths};
use crate::disk::NewDirectory;
use crate::problem::Problem;
use crate::tree_files::Directory;

/// Writes a release with the manifest of `terms` and the files in `tree` to the new directory `out`. It is unsigned and
/// has no deltas.
pub fn refill(terms: &ReleaseDirectory, tree: &Path, out: &Path) -> Result<ReleaseDirectory, Problem> {
    refill_with_definition(terms, terms.manifest().definition.clone(), tree, out)
}

/// Works like [`refill`], and replaces the definition too.
pub fn refill_with_definition(
    terms: &ReleaseDirectory,
    definition: Option<String>,
    tree: &Path,
    out: &Path,
) -> Result<ReleaseDirectory, Problem> {
    let files = Directory::open(tree).map_err(|error| Problem::reading(tree, &error))?;
    let new = scan_with_progress(&files, BuildStep::Scan, 0, &|_| {})?;

    let pending = NewDirectory::begin(out)?;
    let paths = ReleasePaths(pending.path());
    let index = new.encode();
    fs::create_dir(paths.blobs()).map_err(|error| Problem::writing(&paths.blobs(), &error))?;
    let manifest = Manifest {
        tree: Digest::of(&index),
        index_bytes: index.len() as u64,
        bytes: new.bytes(),
        deltas: Vec::new(),
        whole_files: Vec::new(),
        builds: None,
        definition,
        note: crate::notes::without_values(&terms.manifest().component, &terms.manifest().note),
        ..Manifest::clone(terms.manifest())
    };

    write_file(&paths.blob(&manifest.tree), &index)?;
    write_chunks(&paths, &new, tree, &files, &|_| {})?;
    write_file(&paths.census(), &codec::encode(&terms.pinned_census()?.signed))?;
    let body = Statement::Manifest(Arc::new(manifest)).body(terms.fleet());
    write_file(&paths.manifest(), &codec::encode(&SignedFact { body, signatures: Vec::new().into() }))?;
    pending.finish()?;
    ReleaseDirectory::open(out)
}
