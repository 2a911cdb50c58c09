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
/// `set_aside` do not count.
pub fn head(folder: &Path, set_aside: &[PathBuf]) -> Option<Commit> {
    let version = version(folder)?;
    let subject = git(folder, &["log", "-1", "--no-show-signature", "--format=%s"])?;

    let excluded: Vec<String> =
        set_aside.iter().map(|path| format!(":(exclude,literal){}", path.display())).collect();
    let mut status = vec!["status", "--porcelain", "--untracked-files=all", "--", "."];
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
