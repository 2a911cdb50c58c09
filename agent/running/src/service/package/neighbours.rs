//! What installing packages would do to the machine's other packages. dpkg would deconfigure one that they break,
//! remove one that they conflict with and replace, and take files from one that they replace. Going back undoes none of
//! this.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::process::Command;

use super::control::{Package, is_satisfied, mentions};
use super::error::PackageError;
use crate::service::tool::{self, QUICK, SLOW};

/// The packages of the leaving version that must be removed first. Fails if any other package would suffer.
///
/// `arriving` describes `files`, and `known` is dpkg's database.
pub(super) async fn make_way<'a>(
    files: &[PathBuf],
    arriving: &[Package],
    leaving: &[Package],
    known: &'a [Package],
) -> Result<Vec<&'a Package>, PackageError> {
    check_compatible(arriving).await?;

    let before: Vec<&Package> = known.iter().filter(|package| package.is_present()).collect();
    let mut staying: Vec<&Package> = before.iter().copied().filter(|old| !old.is_among(arriving)).collect();
    let mut removed = Vec::new();
    // A removal may leave another package without what it needs.
    'again: loop {
        let after: Vec<&Package> = staying.iter().copied().chain(arriving).collect();
        let changed: Vec<&Package> = before
            .iter()
            .copied()
            .filter(|old| old.is_among(arriving))
            .chain(removed.iter().copied())
            .collect();

        let mut harms = Vec::new();
        for (position, &package) in staying.iter().enumerate() {
            let harm = match harm_by_relations(package, files, arriving).await? {
                None => lost_dependency(package, &changed, &before, &after).await,
                harm => harm,
            };
            if harm.is_some() && package.is_among(leaving) && !package.is_held() {
                removed.push(staying.remove(position));
                continue 'again;
            }
            harms.extend(harm);
        }
        if harms.is_empty() {
            return Ok(removed);
        }
        return Err(PackageError::InTheWay { harms });
    }
}

/// Fails if two of the new packages cannot be installed together.
async fn check_compatible(arriving: &[Package]) -> Result<(), PackageError> {
    for (position, package) in arriving.iter().enumerate() {
        for earlier in &arriving[..position] {
            if let Some(clash) = clash(package, earlier).await {
                return Err(PackageError::Incompatible { clash });
            }
        }
    }
    Ok(())
}

/// Says so if either package breaks the other, or conflicts with it.
async fn clash(first: &Package, second: &Package) -> Option<String> {
    // Two architectures of one package are for dpkg to judge.
    if first.name == second.name {
        return None;
    }
    for (subject, object) in [(first, second), (second, first)] {
        for (field, verb) in [(&subject.breaks, "breaks"), (&subject.conflicts, "conflicts with")] {
            if is_satisfied(field, &[object]).await {
                return Some(format!(
                    "{} {} {verb} {} {}",
                    subject.name, subject.version, object.name, object.version
                ));
            }
        }
    }
    None
}

/// Says so if a new package clashes with `installed`, or would take a file from it.
async fn harm_by_relations(
    installed: &Package,
    files: &[PathBuf],
    arriving: &[Package],
) -> Result<Option<String>, PackageError> {
    for (file, new) in files.iter().zip(arriving) {
        if let Some(why) = clash(new, installed).await {
            return Ok(Some(format!("{why}, and {} is installed", installed.name)));
        }
        // `Replaces` is often there for a file that has long moved.
        if new.name != installed.name
            && new.replaces(installed).await
            && let Some(path) = common_file(file, installed).await?
        {
            return Ok(Some(format!(
                "{} would take {} from the installed {}",
                new.name,
                path.display(),
                installed.name
            )));
        }
    }
    Ok(None)
}

/// Says so if `installed` has a dependency that is met `before` the change, and not `after`. dpkg would break such a
/// package without a word.
async fn lost_dependency(
    installed: &Package,
    changed: &[&Package],
    before: &[&Package],
    after: &[&Package],
) -> Option<String> {
    for dependency in installed.dependencies() {
        if changed.iter().any(|old| mentions(dependency, old))
            && !is_satisfied(dependency, after).await
            && is_satisfied(dependency, before).await
        {
            return Some(format!("the installed {} needs {dependency}", installed.name));
        }
    }
    None
}

/// Returns the first file in the `.deb` at `archive` that `installed` owns too.
async fn common_file(archive: &Path, installed: &Package) -> Result<Option<PathBuf>, PackageError> {
    let mut list = Command::new("dpkg-query");
    let listed = tool::output(list.args(["--listfiles", "--", &installed.qualified_name()]), QUICK).await?;
    let owned: BTreeSet<PathBuf> = listed.lines().map(PathBuf::from).collect();

    let failed = |source| PackageError::Unreadable { file: archive.to_owned(), source };
    let (reader, writer) = io::pipe().map_err(failed)?;
    let search = tokio::task::spawn_blocking(move || {
        let mut contents = tar::Archive::new(reader);
        let mut common = None;
        for entry in contents.entries()? {
            let entry = entry?;
            let path = Path::new("/").join(entry.path()?);
            if !entry.header().entry_type().is_dir() && owned.contains(&path) {
                common.get_or_insert_with(|| path.components().collect());
            }
        }
        // dpkg-deb fails unless all is read.
        io::copy(&mut contents.into_inner(), &mut io::sink()).map(|_| common)
    });

    let mut unpack = Command::new("dpkg-deb");
    let unpacked =
        tool::run(unpack.args(["--fsys-tarfile", "--"]).arg(archive).stdout(Stdio::from(writer)), SLOW).await;
    // Closes the pipe.
    drop(unpack);
    let common = search.await.map_err(io::Error::other).flatten().map_err(failed);
    unpacked?;
    common
}
