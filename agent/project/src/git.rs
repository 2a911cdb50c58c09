//! Asks git for a project's version, and for what it ignores.

use std::path::{Path, PathBuf};

use groundswell_protocol::trust::names::{is_label, to_note};

use super::tools::Tools;

/// The longest version that is taken from a tag. It leaves room for a suffix.
const VERSION_BYTES_MAX: usize = 48;

/// The commit that is checked out.
pub struct Commit {
    /// A tag without its `v`, with the commits since; else the start of the commit's id.
    pub version: String,
    pub subject: String,
    /// Whether the project's files differ from the commit.
    pub has_changes: bool,
}

/// Describes the commit in `folder`, or returns `None` without git, a repository or a commit. Changes to what is
/// `set_aside` do not count, and those to what is `borrowed` from the rest of the repository do.
pub fn head(folder: &Path, set_aside: &[PathBuf], borrowed: &[PathBuf]) -> Option<Commit> {
    // The commits of a repository that ignores the folder say nothing about it.
    if is_ignored_folder(folder) {
        return None;
    }
    let version = version(folder)?;
    let subject = git(folder, &["log", "-1", "--no-show-signature", "--format=%s"])?;

    let excluded: Vec<String> =
        set_aside.iter().map(|path| format!(":(exclude,literal){}", path.display())).collect();
    let mut status =
        vec!["status", "--porcelain", "--untracked-files=all", "--ignore-submodules=none", "--", "."];
    if let Some(top) = repository(folder) {
        status.extend(borrowed.iter().filter(|path| path.starts_with(top)).filter_map(|path| path.to_str()));
    }
    status.extend(excluded.iter().map(String::as_str));
    let changes = git(folder, &status)?;

    Some(Commit { version, subject: to_note(&subject), has_changes: !changes.is_empty() })
}

fn version(folder: &Path) -> Option<String> {
    let described = git(folder, &["describe", "--tags", "--always"])?;
    let number = described.strip_prefix('v').filter(|rest| rest.starts_with(char::is_numeric));
    let version = number.unwrap_or(&described);
    if is_label(version) && version.len() <= VERSION_BYTES_MAX {
        return Some(version.to_owned());
    }
    git(folder, &["rev-parse", "--short", "HEAD"])
}

/// Runs git and returns its output, or `None` if it fails.
fn git(folder: &Path, arguments: &[&str]) -> Option<String> {
    let output = Tools::command("git", folder).args(arguments).output().ok()?;
    if !output.status.success() {
        return None;
    }
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Returns whether git ignores `path`. Without git or a repository, it does not.
pub(super) fn ignores(path: &Path) -> bool {
    let mut command = Tools::command("git", path.parent().unwrap_or(path));
    command
        .args(["check-ignore", "--quiet", "--"])
        .arg(path)
        .output()
        .is_ok_and(|output| output.status.success())
}

/// Whether a repository above the folder ignores all of it.
pub(super) fn is_ignored_folder(folder: &Path) -> bool {
    !folder.join(".git").exists() && ignores(folder)
}

/// Returns the top of the repository that `folder` belongs to. One that ignores the folder does not count.
pub(super) fn repository(folder: &Path) -> Option<&Path> {
    let top = folder.ancestors().find(|above| above.join(".git").exists())?;
    if is_ignored_folder(folder) {
        return None;
    }
    Some(top)
}

#[derive(Debug, thiserror::Error)]
pub(super) enum GitError {
    #[error("git cannot run ({0})")]
    CannotRun(std::io::Error),
    #[error("git says {said:?}")]
    Failed { said: String },
}

/// Runs git with the words of `arguments`, and splits its output at NUL characters.
pub(super) fn records(folder: &Path, arguments: &str) -> Result<Vec<Vec<u8>>, GitError> {
    let mut command = Tools::command("git", folder);
    // In a hook of git these are set, and would be wrong for a subfolder or a submodule.
    for name in ["GIT_DIR", "GIT_INDEX_FILE", "GIT_WORK_TREE"] {
        command.env_remove(name);
    }
    command.arg("--no-optional-locks").args(arguments.split(' '));
    let output = command.output().map_err(GitError::CannotRun)?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(GitError::Failed { said: said.lines().next().unwrap_or_default().to_owned() });
    }
    let records = output.stdout.split(|byte| *byte == 0).filter(|record| !record.is_empty());
    Ok(records.map(<[u8]>::to_vec).collect())
}
