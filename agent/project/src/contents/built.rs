//! Finds out which of the files that git ignores are the build's output. Paths are absolute.
//!
//! Comparing the files before and after the command is not enough, since an incremental build skips what is up to
//! date. So what the same command wrote earlier is remembered, and what was built by hand is told by [`conventions`].

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use groundswell_release::definition::Runs;
use groundswell_release::disk::write_atomic;
use groundswell_release::problem::Problem;

use super::checkout::Checkout;
use super::conventions::{self, Recipe};
use crate::cache::{self, Key};
use crate::context::Context;
use crate::files::{is_virtual_environment, readable_entries};

/// A file's inode and the time of its last change, which no tool can set back as `cp -p` does with the other times.
type Stamp = (u64, i64, i64);
type Stamps = BTreeMap<PathBuf, Stamp>;

/// The files below each ignored path, without caches.
pub(super) struct Snapshot(BTreeMap<PathBuf, Stamps>);

/// What becomes of one ignored file or folder.
pub(super) struct Verdict {
    pub(super) path: PathBuf,
    /// These files go along.
    pub(super) taken: Vec<PathBuf>,
    /// How many of them this build has not written.
    pub(super) older: usize,
    /// These files stay, although there is a sign that the program needs them.
    pub(super) doubtful: Vec<PathBuf>,
}

impl Snapshot {
    pub(super) fn take(checkout: &Checkout, context: &Context<'_>) -> Self {
        let mut snapshot = BTreeMap::new();
        for path in &checkout.ignored {
            // With a pattern like `target/*`, git names what is in the folder.
            let mut folders = path.ancestors().take_while(|above| !context.project.starts_with(above));
            if folders.any(|folder| is_only_for_tools(context, folder)) {
                continue;
            }
            let mut stamps = Stamps::new();
            add_stamps(path, false, &mut stamps);
            if !stamps.is_empty() {
                snapshot.insert(path.clone(), stamps);
            }
        }
        Self(snapshot)
    }

    fn stamp(&self, file: &Path) -> Option<&Stamp> {
        file.ancestors().find_map(|above| self.0.get(above))?.get(file)
    }

    /// Judges each ignored path, and remembers for the next build which files this command has written.
    pub(super) fn judge(
        &self,
        before: &Self,
        root: &Path,
        context: &Context<'_>,
    ) -> Result<Vec<Verdict>, Problem> {
        if self.0.is_empty() {
            return Ok(Vec::new());
        }
        let record = record_path(context)?;
        let recorded = fs::read(&record).unwrap_or_default();
        let remembered: BTreeSet<&Path> =
            recorded.split(|byte| *byte == 0).map(|name| Path::new(OsStr::from_bytes(name))).collect();
        let is_fresh = |file: &Path| before.stamp(file) != self.stamp(file);
        let is_written = |file: &Path| is_fresh(file) || remembered.contains(file);
        let recipes = self.read_recipes(root, context);

        let mut verdicts = Vec::new();
        let mut written = Vec::new();
        for (path, stamps) in &self.0 {
            let recipes: Vec<&Recipe> = path.ancestors().filter_map(|above| recipes.get(above)).collect();
            let is_touched = stamps.keys().any(|file| is_written(file));
            let is_like_output = conventions::is_like_output(path) || path.ends_with("node_modules");
            let is_output = (is_touched && is_like_output) || recipes.iter().any(|recipe| recipe.makes(path));
            let is_in_doubt = is_touched || is_like_output || recipes.iter().any(|recipe| recipe.names(path));

            let mut verdict =
                Verdict { path: path.clone(), taken: Vec::new(), older: 0, doubtful: Vec::new() };
            for file in stamps.keys() {
                let is_own = is_written(file);
                if is_own {
                    written.push(file.as_os_str().as_bytes());
                }
                // A build that runs a migration writes to the developer's database.
                let goes =
                    if conventions::is_database(file) { is_output && is_own } else { is_output || is_own };
                if goes {
                    verdict.older += usize::from(!is_fresh(file));
                    verdict.taken.push(file.clone());
                } else if is_in_doubt {
                    verdict.doubtful.push(file.clone());
                }
            }
            verdicts.push(verdict);
        }
        write_atomic(&record, &written.join(&0_u8), 0o600)?;
        Ok(verdicts)
    }

    /// Reads the recipe of each folder between `root` and an ignored path.
    fn read_recipes(&self, root: &Path, context: &Context<'_>) -> BTreeMap<&Path, Recipe> {
        let run = context.definition.runs.command().unwrap_or_default().join(" ");
        let lines = format!("{}\n{run}", context.build.command.as_deref().unwrap_or_default());
        let mut recipes = BTreeMap::new();
        for path in self.0.keys() {
            for folder in path.ancestors().skip(1).take_while(|above| above.starts_with(root)) {
                let command = if folder == context.project { lines.as_str() } else { "" };
                recipes.entry(folder).or_insert_with(|| Recipe::read(folder, command));
            }
        }
        recipes
    }
}

/// Returns the program or the folder that the definition runs, if the project has it. It is needed wherever it lies,
/// even in a cache such as Cargo's `target`.
pub(super) fn entry_point(context: &Context<'_>) -> Option<PathBuf> {
    let path = match &context.definition.runs {
        Runs::Folder(folder) => context.project.join(folder),
        runs => context.project.join(runs.command()?.first().filter(|program| program.contains('/'))?),
    };
    let is_installed = path
        .ancestors()
        .any(|above| conventions::is_installed_modules(above) || is_virtual_environment(above));
    if is_installed || !path.starts_with(context.project) || !path.exists() {
        return None;
    }
    Some(path.components().collect())
}

fn is_only_for_tools(context: &Context<'_>, folder: &Path) -> bool {
    if conventions::is_installed_modules(folder) {
        return !ships_own_modules(context, folder);
    }
    conventions::is_cache(folder, true)
}

/// Whether a Node program has no other packages than those that its command installs into `modules`.
fn ships_own_modules(context: &Context<'_>, modules: &Path) -> bool {
    let Some(program) = context.definition.runs.command().and_then(|words| words.first()) else {
        return false;
    };
    let is_node = program.split('/').any(|part| ["node", "node_modules", "npm", "npx"].contains(&part));
    is_node && context.build.dependencies.is_none() && modules.parent() == Some(context.project)
}

fn add_stamps(path: &Path, is_in_package: bool, stamps: &mut Stamps) {
    let Ok(metadata) = path.symlink_metadata() else { return };
    // A package may call its files what it likes.
    if !is_in_package && conventions::is_cache(path, metadata.is_dir()) {
        return;
    }
    if !metadata.is_dir() {
        stamps.insert(path.to_owned(), (metadata.ino(), metadata.ctime(), metadata.ctime_nsec()));
        return;
    }
    let is_package = path.parent().is_some_and(|above| above.ends_with("node_modules"));
    for entry in readable_entries(path) {
        add_stamps(&entry.path(), is_in_package || is_package, stamps);
    }
}

fn record_path(context: &Context<'_>) -> Result<PathBuf, Problem> {
    let mut key = Key::default();
    key.add(context.project.as_os_str().as_bytes());
    key.add(context.build.command.as_deref().unwrap_or_default());
    Ok(cache::folder("written", &key, |_| Ok(()))?.join("paths"))
}
