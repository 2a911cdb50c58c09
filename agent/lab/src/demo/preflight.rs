//! Tests the user's health check before any agent starts. It must pass on the good versions and fail on the bad one.
//!
//! If the user gave no bad version, files of the new one are damaged, likeliest first, until the check fails. The check
//! runs as it would on a node, but in copies, so the user's files are never modified.

use std::cmp::Reverse;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use groundswell_release::problem::Problem;
use groundswell_running::service::base_environment;
use tokio::process::Command;
use tokio::time::{Instant, timeout};

use super::UserVersions;
use super::narrator::Narrator;
use super::publisher::blocking;
use super::tree::copy_tree;

/// Limits the search for a bad version; each candidate costs one run of the check.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(60);
/// Equal to the exec probe's timeout on the nodes.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
/// How many files are tried individually.
const FILES_MAX: usize = 32;
/// Replaces a file if truncating it does not fail the check.
const BROKEN_PROGRAM: &[u8] = b"#!/bin/false\n";

/// Returns the bad version's path, creating it under `scratch` if needed. Fails if the check cannot tell good versions
/// from bad.
pub(super) async fn find_bad_version(
    own: &UserVersions,
    scratch: &Path,
    narrator: &mut Narrator,
) -> Result<PathBuf, Problem> {
    narrator.live("the health check is tried on each version");
    for (tree, name) in [(&own.old, "--old"), (&own.new, "--new")] {
        if let Some(why) = check_failure(own, tree, scratch).await? {
            return Err(Problem::bad_input(
                format!("the health check fails on the good version {name}"),
                why,
                format!("it is run by a shell inside {}: try it there until it succeeds", tree.display()),
            ));
        }
    }
    if let Some(bad) = &own.bad {
        return match check_failure(own, bad, scratch).await? {
            Some(_) => Ok(bad.clone()),
            None => Err(Problem::bad_input(
                "the health check passes on the bad version",
                format!("`{}` succeeds inside {}", own.trial, bad.display()),
                "give a --trial that fails there, or another --bad",
            )),
        };
    }
    make_bad_version(own, scratch, narrator).await
}

/// Damages a copy of the new version until the check fails: one file at a time, and in the end all together.
async fn make_bad_version(
    own: &UserVersions,
    scratch: &Path,
    narrator: &mut Narrator,
) -> Result<PathBuf, Problem> {
    let files = likeliest_first(&own.new, &own.trial)?;
    let deadline = Instant::now() + SEARCH_TIMEOUT;
    let single_files = files.chunks(1).take(FILES_MAX);
    for targets in single_files.chain([files.as_slice()]) {
        for damage in [Damage::Truncated, Damage::Replaced] {
            let bad = scratch.join("bad");
            replace_with_copy(&own.new, &bad).await?;
            for file in targets {
                damage.apply(&bad.join(file))?;
            }
            if check_failure(own, &bad, scratch).await?.is_some() {
                let what =
                    if let [file] = targets { file.display().to_string() } else { "every file".to_owned() };
                narrator.line(&format!("3.0 will be the new version with {what} {}", damage.describe()));
                return Ok(bad);
            }
        }
        if Instant::now() >= deadline {
            break;
        }
    }
    Err(Problem::bad_input(
        "the health check would notice no bad release",
        format!("`{}` succeeds whichever file of the new version is damaged", own.trial),
        "give a --trial that runs or reads the release's files, like './bin/tool --version', or name a version on which \
         it fails with --bad",
    ))
}

/// Runs the check in a copy of `tree`, with an exec probe's environment. Returns how it has failed, if it has.
async fn check_failure(own: &UserVersions, tree: &Path, scratch: &Path) -> Result<Option<String>, Problem> {
    let copy = scratch.join("tried");
    replace_with_copy(tree, &copy).await?;
    let mut check = Command::new("/bin/sh");
    check.arg("-c").arg(&own.trial).current_dir(&copy);
    check.env_clear().envs(base_environment()).env("SWELL_SLOT", &copy);
    check.stdin(Stdio::null()).kill_on_drop(true);
    Ok(match timeout(CHECK_TIMEOUT, check.output()).await {
        Err(_) => Some(format!("`{}` did not end within {} s", own.trial, CHECK_TIMEOUT.as_secs())),
        Ok(Err(error)) => Some(format!("`{}` cannot be run: {error}", own.trial)),
        Ok(Ok(output)) if output.status.success() => None,
        Ok(Ok(output)) => {
            let stderr = String::from_utf8_lossy(&output.stderr);
            let last = stderr.lines().last().map(|line| format!(": {line}")).unwrap_or_default();
            Some(format!("`{}` failed, {}{last}", own.trial, output.status))
        }
    })
}

async fn replace_with_copy(from: &Path, to: &Path) -> Result<(), Problem> {
    let from = from.to_owned();
    let to = to.to_owned();
    blocking(move || {
        if to.exists() {
            fs::remove_dir_all(&to).map_err(|error| Problem::writing(&to, &error))?;
        }
        copy_tree(&from, &to)
    })
    .await
}

/// Relative paths of the non-empty files: first those that the check mentions, then by descending size.
fn likeliest_first(tree: &Path, trial: &str) -> Result<Vec<PathBuf>, Problem> {
    let mut files = Vec::new();
    let mut pending = vec![tree.to_owned()];
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(&directory).map_err(|error| Problem::reading(&directory, &error))? {
            let entry = entry.map_err(|error| Problem::reading(&directory, &error))?;
            let path = entry.path();
            let meta = entry.metadata();
            let meta = meta.map_err(|error| Problem::reading(&path, &error))?;
            if meta.is_dir() {
                pending.push(path);
            } else if meta.is_file() && meta.len() > 0 {
                let inside = path.trim_prefix(tree).to_owned();
                let is_mentioned = trial.contains(&*entry.file_name().to_string_lossy());
                let likelihood = (is_mentioned, meta.len());
                files.push((Reverse(likelihood), inside));
            }
        }
    }
    files.sort();
    Ok(files.into_iter().map(|(_, path)| path).collect())
}

#[derive(Clone, Copy)]
enum Damage {
    Truncated,
    Replaced,
}

impl Damage {
    fn describe(self) -> &'static str {
        match self {
            Self::Truncated => "cut in half",
            Self::Replaced => "broken",
        }
    }

    fn apply(self, path: &Path) -> Result<(), Problem> {
        let damage = || -> std::io::Result<()> {
            let meta = fs::metadata(path)?;
            fs::set_permissions(path, fs::Permissions::from_mode(meta.permissions().mode() | 0o200))?;
            match self {
                Self::Truncated => fs::OpenOptions::new().write(true).open(path)?.set_len(meta.len() / 2),
                Self::Replaced => fs::write(path, BROKEN_PROGRAM),
            }
        };
        damage().map_err(|error| Problem::writing(path, &error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two versions of a tool with a large file that no check reads.
    fn versions(trial: &str) -> (tempfile::TempDir, UserVersions) {
        let dir = tempfile::tempdir().expect("a place");
        for (name, version) in [("old", "1"), ("new", "2")] {
            let tree = dir.path().join(name);
            fs::create_dir_all(tree.join("bin")).expect("a directory");
            fs::write(tree.join("manual"), [b'x'; 100_000]).expect("a file");
            let tool = tree.join("bin/tool");
            fs::write(&tool, format!("#!/bin/sh\necho {version}\n")).expect("a file");
            fs::set_permissions(&tool, fs::Permissions::from_mode(0o755)).expect("a mode");
        }
        let tree = |name: &str| dir.path().join(name);
        let own = UserVersions { old: tree("old"), new: tree("new"), bad: None, trial: trial.to_owned() };
        (dir, own)
    }

    async fn run_preflight(trial: &str, bad: Option<&str>) -> Result<PathBuf, Problem> {
        let (dir, mut own) = versions(trial);
        own.bad = bad.map(|bad| dir.path().join(bad));
        let scratch = dir.path().join("scratch");
        fs::create_dir(&scratch).expect("a directory");
        let found = find_bad_version(&own, &scratch, &mut Narrator::new()).await;
        assert_eq!(
            fs::read(own.new.join("manual")).expect("read").len(),
            100_000,
            "nothing of theirs changes"
        );
        found
    }

    #[tokio::test]
    async fn finds_damage_that_fails_the_check() {
        assert!(run_preflight("./bin/tool --version", None).await.is_ok());
        assert!(run_preflight("test $(wc -c < manual) = 100000", None).await.is_ok());
    }

    #[tokio::test]
    async fn check_that_cannot_tell_good_from_bad_is_rejected() {
        let why = |problem: Problem| problem.what;
        assert!(
            run_preflight("true", None).await.map_err(why).expect_err("blind").contains("no bad release")
        );
        assert!(run_preflight("false", None).await.map_err(why).expect_err("strict").contains("--old"));
        assert!(
            run_preflight("./bin/tool", Some("old"))
                .await
                .map_err(why)
                .expect_err("good")
                .contains("bad version")
        );
    }
}
