//! What may go from a folder into a release: what is left out, what is refused, and what its builder is warned of.

mod credentials;
mod own_keys;
pub mod programs;
#[cfg(test)]
mod tests;

use std::io::Read;
use std::path::{Path, PathBuf};

use groundswell_delta::{EntryKind, ListedKind, ReadAt, ReadTree, Reading};
use groundswell_protocol::digest::Digest;
use groundswell_units::formatting::truncated_list;

use crate::directory::ReleaseDirectory;
use crate::disk::read_bounded;
use crate::ignoring::{IGNORE_FILE, Ignoring};
use crate::problem::Problem;
use crate::tree_files::Directory;
pub use own_keys::holds_key;

/// The file that marks a folder as a backup of a fleet, and names its format.
pub const BACKUP_MARK: &str = "groundswell-backup-1";
const NAMED_MAX: usize = 8;
/// In a built release, only files up to this size are searched for keys.
const KEY_FILE_BYTES_MAX: u32 = 1024;

/// Names the first few.
pub fn name_some(paths: &[String]) -> String {
    truncated_list(&paths.iter().map(|path| path.escape_debug()).collect::<Vec<_>>(), NAMED_MAX)
}

/// `paths` are the files of `tree` that hold a key. No option overrides this.
pub fn refuse_keys(tree: &Path, mut paths: Vec<String>) -> Result<(), Problem> {
    if paths.is_empty() {
        return Ok(());
    }
    paths.sort();
    if paths.iter().all(|path| Path::new(path).starts_with(crate::image::FOLDER)) {
        return Err(Problem::refused(
            "cannot release the image",
            "it holds private keys of a fleet or a machine, which would go to every member",
            "move the fleet directory out of the project, or name it in .dockerignore; rotate the keys if the image was ever pushed",
        ));
    }
    Err(Problem::refused(
        format!("cannot release {}", tree.display()),
        format!("private keys of a fleet or a machine would go to every member: {}", name_some(&paths)),
        format!("move them out of it, or name them in {}", tree.join(IGNORE_FILE).display()),
    ))
}

/// Refuses a backup of a fleet, which has all its releases and its machines' state.
pub fn refuse_backup(tree: &Path, path: &str) -> Result<(), Problem> {
    let Some(folder) = Path::new(path).parent().filter(|_| Path::new(path).ends_with(BACKUP_MARK)) else {
        return Ok(());
    };
    Err(Problem::refused(
        format!("cannot release {}", tree.display()),
        format!("{} is a backup of a fleet, which would go to every member", tree.join(folder).display()),
        format!("move it out, or name it in {}", tree.join(IGNORE_FILE).display()),
    ))
}

/// Reads all files, and refuses what no release may carry.
pub(crate) fn check(files: &Directory) -> Result<(), Problem> {
    let tree = files.path();
    let mut keys = Vec::new();
    for entry in files.list().map_err(|error| Problem::reading(tree, &error))? {
        let path = entry.path.as_str();
        refuse_backup(tree, path)?;
        if matches!(entry.kind, ListedKind::File { .. })
            && (files.open(&entry.path).and_then(|file| holds_key(Reading::new(file))))
                .map_err(|error| Problem::reading(&tree.join(path), &error))?
        {
            keys.push(path.to_owned());
        }
    }
    refuse_keys(tree, keys)
}

/// Refuses a release with key files, as an older program may have built. What cannot be read is left to others.
pub fn check_built(release: &ReleaseDirectory) -> Result<(), Problem> {
    let Ok(tree) = release.read_tree() else { return Ok(()) };
    let is_key = |kind: &EntryKind| match kind {
        EntryKind::File { chunks, .. } => {
            chunks.first().filter(|one| one.bytes <= KEY_FILE_BYTES_MAX).is_some_and(|one| {
                let bytes =
                    read_bounded(&release.blob_path(&Digest(*one.digest.as_bytes())), one.bytes as usize);
                bytes.is_ok_and(|bytes| holds_key(bytes.as_slice()).unwrap_or(false))
            })
        }
        _ => false,
    };
    let keys = tree.entries().iter().filter(|entry| is_key(&entry.kind));
    refuse_keys(release.path(), keys.map(|entry| entry.path.as_str().to_owned()).collect()).map_err(
        |problem| Problem {
            todo: "build it again without them; rotate them if it was ever published".to_owned(),
            ..problem
        },
    )
}

/// What a builder should know of a folder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// Files, and folders as a whole.
    pub left_out: Vec<String>,
    /// Files that go into the release, and look like credentials.
    pub credentials: Vec<String>,
    /// Entries that go into it, although a `.swellignore` above the folder names them.
    pub ignored_above: Vec<String>,
    /// Links in settings, which are followed, that lead out of the folder or to what is left out.
    pub links_out: Vec<String>,
}

impl Survey {
    /// What cannot be read is left for the build to report.
    pub fn of(tree: &Path, is_settings: bool) -> Self {
        let Ok(files) = Directory::open_source(tree) else { return Self::default() };
        let Ok(listing) = files.listing() else { return Self::default() };
        let mut survey = Self { left_out: listing.left_out, ..Self::default() };
        let is_wanted =
            |path: &str| listing.ignoring.as_ref().is_some_and(|one| one.is_wanted(Path::new(path), false));
        let top = tree.canonicalize().unwrap_or_else(|_| tree.to_owned());
        let above = Ignoring::above(&top);
        for entry in listing.found.iter().filter(|entry| !is_wanted(entry.path.as_str())) {
            let path = entry.path.as_str();
            if above.names(&top.join(path), entry.kind == ListedKind::Directory) {
                survey.ignored_above.push(path.to_owned());
            }
            let leads_out = |target: PathBuf| {
                target
                    .strip_prefix(&top)
                    .map_or(true, |inner| survey.left_out.iter().any(|one| inner.starts_with(one)))
            };
            if is_settings
                && matches!(entry.kind, ListedKind::Symlink { .. })
                && top.join(path).canonicalize().is_ok_and(leads_out)
            {
                survey.links_out.push(path.to_owned());
            }
        }
        // Public packages come with keys for their tests.
        let is_of_package =
            |path: &str| [".packages/", "node_modules/"].iter().any(|folder| path.starts_with(folder));
        let own = listing.found.iter().filter(|entry| !is_of_package(entry.path.as_str()));
        for entry in own.filter(|entry| matches!(entry.kind, ListedKind::File { .. })) {
            let path = entry.path.as_str();
            let mut content = Vec::new();
            if let Some(file) =
                files.open(&entry.path).ok().filter(|file| file.size() <= credentials::BYTES_MAX)
            {
                let _ = Reading::new(file).read_to_end(&mut content);
            }
            if !is_wanted(path) && credentials::looks_like_credentials(path, &content, is_settings) {
                survey.credentials.push(path.to_owned());
            }
        }
        survey.left_out.retain(|path| !Path::new(path).ends_with(IGNORE_FILE));
        for list in
            [&mut survey.left_out, &mut survey.credentials, &mut survey.ignored_above, &mut survey.links_out]
        {
            list.sort();
        }
        survey
    }

    pub fn warnings(&self, is_encrypted: bool) -> Vec<String> {
        let credentials = if is_encrypted { &[][..] } else { &self.credentials };
        let own_file = format!("name them in its own {IGNORE_FILE}");
        let all = [
            (
                credentials,
                "every member can read what looks like credentials",
                format!(
                    "hand them over with `swell secret set` or as `secrets` of a Compose file, and name them in {IGNORE_FILE}"
                ),
            ),
            (
                &self.ignored_above,
                "it holds what a .swellignore above the folder names, which does not count",
                own_file.clone(),
            ),
            (
                &self.links_out,
                "it holds the targets of links that lead out of the folder, or to what is left out",
                own_file,
            ),
        ];
        let word = |(paths, what, todo): (&[String], &str, String)| {
            (!paths.is_empty()).then(|| {
                format!("{what}: {}; {todo}, or with a ! in front if they are meant to go", name_some(paths))
            })
        };
        all.into_iter().filter_map(word).collect()
    }
}
