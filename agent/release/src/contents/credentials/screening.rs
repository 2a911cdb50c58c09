//! Applies the rule to a tree or an image, by what its builder has asked for.

use std::io;
use std::path::{Path, PathBuf};

use groundswell_delta::{ListedKind, ReadAt, ReadTree, Reading};

use super::{Credential, is_of_installed_package, layers, names, read_searched};
use crate::contents::name_some;
use crate::ignoring::{IGNORE_FILE, Ignoring};
use crate::image::{self, Image};
use crate::problem::Problem;
use crate::tree_files::SourceFolder;

/// A file with a credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// It is from the top of the tree, or of the image.
    pub path: String,
    pub credential: Credential,
}

/// What a builder has said of the files in a folder, or of those that are made from it.
pub struct Wishes {
    folder: PathBuf,
    /// The highest folder whose `.swellignore` counts.
    top: PathBuf,
    /// The definition names these paths.
    named: Vec<PathBuf>,
}

impl Wishes {
    pub fn of(folder: &Path) -> Self {
        Self::within(folder, folder, Vec::new())
    }

    pub fn within(top: &Path, folder: &Path, named: Vec<PathBuf>) -> Self {
        Self { folder: folder.to_owned(), top: top.to_owned(), named }
    }

    /// Whether the credential was asked for by name.
    pub fn ask_for(&self, found: &Found) -> bool {
        let is_named = self.named.iter().any(|named| named.trim_prefix(".") == Path::new(&found.path));
        (is_named && found.credential.is_whole_file())
            || Ignoring::new(&self.top).asks_for(&self.below_top(&found.path))
    }

    /// Whether the file is to stay out. A build's command may have put it into the tree all the same.
    pub fn exclude(&self, path: &str) -> bool {
        Ignoring::new(&self.top).hides(&self.below_top(path))
    }

    fn below_top(&self, path: &str) -> PathBuf {
        self.folder.trim_prefix(&self.top).join(path)
    }

    /// Refuses these credentials. `to_withhold` says how to keep them out.
    pub fn refusal(&self, found: &[Found], to_withhold: &str) -> Problem {
        let paths: Vec<String> = found.iter().map(|file| file.path.clone()).collect();
        let mut todo = to_withhold.to_owned();
        if found.iter().any(|file| file.credential == Credential::PackageLogin) {
            todo += "; a registry's login belongs in your own ~/.npmrc or ~/.netrc, and in no URL";
        }
        Problem::refused(
            format!("cannot release {}", self.folder.display()),
            format!("private keys or credentials would go to the machines unsealed: {}", name_some(&paths)),
            format!("{todo}. {}", self.how_to_ask(paths.first().map_or("", String::as_str))),
        )
    }

    /// Returns the sentence that shows the line with which a file is asked for.
    pub fn how_to_ask(&self, path: &str) -> String {
        let escaped = path.replace('\\', r"\\").replace('[', r"\[").replace('*', r"\*").replace('?', r"\?");
        format!("To ship one as it is, add a line like `!/{escaped}` to {}", self.file().display())
    }

    pub fn file(&self) -> PathBuf {
        self.folder.join(IGNORE_FILE)
    }
}

/// Returns the files of `tree` that must stay out of its release. Refuses a credential that the program may need, unless
/// it was asked for.
pub fn screen<'a>(tree: impl Into<SourceFolder<'a>>, wishes: &Wishes) -> Result<Vec<Found>, Problem> {
    let mut found = unasked(tree, wishes)?;
    let is_needed =
        |file: &mut Found| !file.credential.is_needless(Path::new(&file.path)) && !wishes.exclude(&file.path);
    let refused: Vec<Found> = found.extract_if(.., is_needed).collect();
    if refused.is_empty() {
        return Ok(found);
    }
    let to_withhold = format!(
        "name them in {}, and hand over what the program needs with `swell env set` or `swell secret set`",
        wishes.file().display()
    );
    Err(wishes.refusal(&refused, &to_withhold))
}

/// Returns the credentials in `tree` that were not asked for. Refuses an archive of an image that has one.
pub fn unasked<'a>(tree: impl Into<SourceFolder<'a>>, wishes: &Wishes) -> Result<Vec<Found>, Problem> {
    let source = tree.into();
    let tree = source.path;
    // The build says what is wrong with a folder that cannot be opened.
    let Ok(files) = source.open() else { return Ok(Vec::new()) };
    let mut found = Vec::new();
    for entry in files.list().map_err(|error| Problem::reading(tree, &error))? {
        let path = Path::new(entry.path.as_str());
        let is_file = matches!(entry.kind, ListedKind::File { .. });
        if !is_file || !is_screened(path) {
            continue;
        }
        let full_path = tree.join(path);
        if may_be_image(path)
            && let Ok(images) = Image::all_in_archive(&full_path)
        {
            images.iter().try_for_each(|image| screen_image(image, wishes))?;
            continue;
        }

        let unreadable = |error| Problem::reading(&full_path, &error);
        let file = files.open(&entry.path).map_err(unreadable)?;
        if let Some(credential) = credential_in(path, &file).map_err(unreadable)? {
            found.push(Found { path: entry.path.as_str().to_owned(), credential });
        }
    }
    found.retain(|file| !wishes.ask_for(file));
    found.sort_by(|left, right| left.path.cmp(&right.path));
    Ok(found)
}

/// Whether [`unasked`] has anything to decide about this file.
pub(in crate::contents) fn may_have_credential(path: &Path, file: &impl ReadAt) -> io::Result<bool> {
    Ok(is_screened(path) && (may_be_image(path) || credential_in(path, file)?.is_some()))
}

fn is_screened(path: &Path) -> bool {
    !is_of_installed_package(path) && !path.starts_with(image::FOLDER)
}

fn may_be_image(path: &Path) -> bool {
    names::extension(path) == "tar"
}

fn credential_in(path: &Path, file: &impl ReadAt) -> io::Result<Option<Credential>> {
    Ok(Credential::of(path, &read_searched(Reading::new(file), file.size())?))
}

/// Refuses an image with a credential that was not asked for. Nothing can be left out of its layers.
pub fn screen_image(image: &Image, wishes: &Wishes) -> Result<(), Problem> {
    let mut found = layers::search(image).map_err(|error| {
        Problem::bad_input("cannot search the image for credentials", error, "build it again")
    })?;
    found.retain(|file| !wishes.ask_for(file));
    if found.is_empty() {
        return Ok(());
    }
    let to_withhold = "they are in the image: name them in .dockerignore, give a step of the Dockerfile its login with \
        `RUN --mount=type=secret`, and hand over what the program needs as variables or secrets";
    Err(wishes.refusal(&found, to_withhold))
}
