//! A project's version, as git has it.

use std::path::{Path, PathBuf};

use groundswell_protocol::trust::names::{is_label, to_note};

use super::tools::Tools;

/// Leaves room for a suffix.
const VERSION_BYTES_MAX: usize = 48;

pub struct Commit {
    /// A tag without its `v`, with the commits since; else the start of the commit's id.
    pub version: String,
    pub subject: String,
    pub has_changes: bool,
}

/// `None` without git, a repository or a commit. Changes to what is `set_aside` do not count.
pub fn head(folder: &Path, set_aside: &[PathBuf]) -> Option<Commit> {
    let git = |words: &[&str], more: &[String]| {
        let output = Tools::command("git", folder).args(words).args(more).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let described = git(&["describe", "--tags", "--always"], &[])?;
    let number = described.strip_prefix('v').filter(|rest| rest.starts_with(char::is_numeric));
    let version = Some(number.unwrap_or(&described).to_owned())
        .filter(|one| is_label(one) && one.len() <= VERSION_BYTES_MAX);
    let excluded: Vec<String> =
        set_aside.iter().map(|path| format!(":(exclude,literal){}", path.display())).collect();
    Some(Commit {
        version: version.or_else(|| git(&["rev-parse", "--short", "HEAD"], &[]))?,
        subject: to_note(&git(&["log", "-1", "--no-show-signature", "--format=%s"], &[])?),
        has_changes: !git(&["status", "--porcelain", "--untracked-files=all", "--", "."], &excluded)?
            .is_empty(),
    })
}

/// False without git or a repository.
pub(super) fn ignores(path: &Path) -> bool {
    let mut command = Tools::command("git", path.parent().unwrap_or(path));
    command
        .args(["check-ignore", "--quiet", "--"])
        .arg(path)
        .output()
        .is_ok_and(|output| output.status.success())
}
