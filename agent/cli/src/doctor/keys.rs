//! The checks of `swell doctor` on the fleet directory: whether its keys can sign, who can read them, and whether they have a
//! backup.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::policy::{Policy, RoleName};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::disk::{read_json, write_json};
use groundswell_release::keys::{self, KeyFile};
use groundswell_release::problem::Problem;
use groundswell_terminal::failure::CliError;
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{count, when};

use super::{Findings, Level};
use crate::context::{Context, path_word};

/// The file in the fleet directory that says when a copy of each key was last seen.
const BACKED_UP_FILE: &str = "keys-backup.json";

/// A key in the fleet directory.
struct LocalKey {
    path: PathBuf,
    file: KeyFile,
}

/// Returns the paths of the keys that match as words of a command line, or `None` if no key does.
fn paths_where(local_keys: &[LocalKey], matches: impl Fn(&KeyFile) -> bool) -> Option<String> {
    let matching = local_keys.iter().filter(|key| matches(&key.file));
    let words: Vec<_> = matching.map(|key| path_word(&key.path)).collect();
    if words.is_empty() { None } else { Some(words.join(" ")) }
}

/// Runs all checks. `agent_bundle` has the fleet's documents as the agent knows them, and `backup` is `--keys-backup`.
pub(super) fn check(
    findings: &mut Findings,
    agent_bundle: Option<&FleetBundle>,
    backup: Option<&Path>,
    context: &Context,
) -> Result<(), CliError> {
    let local = match context.directory.read_bundle() {
        Ok(local) => local,
        Err(problem) if backup.is_some() => return Err(problem.into()),
        Err(problem) => {
            let level = if context.has_directory() { Level::Problem } else { Level::NotChecked };
            findings.add(
                "keys",
                level,
                format!("{}: {}", problem.what, problem.why),
                "run this where the fleet directory is, or name it with --dir",
            );
            return Ok(());
        }
    };

    let mut newest = &local;
    if let Some(remote) = agent_bundle {
        check_directory(findings, &local, remote, context);
        if remote.fleet() == local.fleet() && versions(remote) > versions(&local) {
            newest = remote;
        }
    }

    let local_keys = read_keys(findings, &context.directory.keys_path());
    check_roles(findings, &local_keys, newest.newest_policy());
    check_protection(findings, &local_keys, newest.newest_policy());
    findings.ok_unless_found("keys", "they can sign releases and commands, and are locked");
    Ok(check_backup(findings, &local_keys, backup, context)?)
}

/// Returns the versions of a bundle's policy and census.
fn versions(bundle: &FleetBundle) -> (u32, Option<u32>) {
    (bundle.newest_policy().version, bundle.census().map(|census| census.version))
}

fn check_directory(findings: &mut Findings, local: &FleetBundle, remote: &FleetBundle, context: &Context) {
    if remote.fleet() != local.fleet() {
        findings.add(
            "directory",
            Level::Problem,
            "it belongs to a different fleet than the agent",
            "name another --dir or --agent",
        );
    } else if versions(remote) != versions(local) {
        let sync = format!("`swell fleet sync{}`", context.directory_option());
        findings.add(
            "directory",
            Level::Warning,
            "it and the fleet have different policies or member lists",
            sync,
        );
    }
    findings.ok_unless_found("directory", "it has the same policy and members as the fleet");
}

/// Reads the keys in a folder. Each that cannot be read is a finding.
fn read_keys(findings: &mut Findings, folder: &Path) -> Vec<LocalKey> {
    let mut local_keys = Vec::new();
    for path in keys::files_in(folder).unwrap_or_default() {
        match keys::read_file(&path) {
            Ok(file) => local_keys.push(LocalKey { path, file }),
            Err(problem) => {
                findings.add(
                    "keys",
                    Level::Problem,
                    format!("{}: {}", problem.what, problem.why),
                    problem.todo,
                );
            }
        }
    }
    local_keys
}

fn check_roles(findings: &mut Findings, local_keys: &[LocalKey], policy: &Policy) {
    let public_keys: Vec<PublicKey> = local_keys.iter().map(|key| key.file.public()).collect();
    for (name, job) in [
        (RoleName::Release, "deploy or roll back"),
        (RoleName::Operator, "restart a service or stop a rollout"),
    ] {
        let role = policy.role_with(name, |_| true);
        let present = role.keys.iter().filter(|key| public_keys.contains(key)).count();
        if present < usize::from(role.threshold) {
            let what = format!(
                "you cannot {job} alone: it takes {}, and here are {present}",
                count(role.threshold, &format!("{} key", name.as_str()))
            );
            findings.add(
                "keys",
                Level::Warning,
                what,
                "make sure that whoever is on call can reach the others, or has them for --key or --signer",
            );
        }
    }
}

fn check_protection(findings: &mut Findings, local_keys: &[LocalKey], policy: &Policy) {
    let root_keys = &policy.role(RoleName::Root).keys;
    if let Some(files) = paths_where(local_keys, |key| root_keys.contains(&key.public())) {
        let remedy = format!(
            "after the backup, move {files} to removable media; `swell fleet rotate --root-keys DIR` finds it there"
        );
        findings.add(
            "keys",
            Level::Warning,
            "a root key is on this machine, and whoever steals it owns the fleet",
            remedy,
        );
    }
    if let Some(files) = paths_where(local_keys, |key| matches!(key, KeyFile::Plain(_))) {
        findings.add(
            "keys",
            Level::Warning,
            "some keys have no passphrase",
            format!("`swell fleet passphrase {files}`"),
        );
    }
}

fn check_backup(
    findings: &mut Findings,
    local_keys: &[LocalKey],
    backup: Option<&Path>,
    context: &Context,
) -> Result<(), Problem> {
    let file = context.directory.path().join(BACKED_UP_FILE);
    let folder = context.directory.keys_path();
    let mut seen: BTreeMap<PublicKey, u64> = read_json(&file).ok().flatten().unwrap_or_default();
    if let Some(backup) = backup {
        seen = find_copies(backup, local_keys)?;
        // A folder without any copy was named by mistake, and says nothing of the backup.
        if !seen.is_empty() {
            write_json(&file, &seen, 0o644)?;
        }
    }
    if local_keys.is_empty() {
        return Ok(());
    }

    let Some(files) = paths_where(local_keys, |key| !seen.contains_key(&key.public())) else {
        let oldest = seen.values().min().copied().unwrap_or(0);
        let what = format!("a backup of each key was verified {}", when(oldest, unix_seconds()));
        findings.ok_unless_found("keys backup", what);
        return Ok(());
    };
    let remedy = format!(
        "copy {} to a safe place that is not this machine, then run `swell doctor --keys-backup THAT_DIRECTORY{}`",
        path_word(&folder),
        context.directory_option()
    );
    if seen.is_empty() && backup.is_none() {
        findings.add("keys backup", Level::Warning, "no copy of the keys is known", remedy);
    } else {
        findings.add("keys backup", Level::Problem, format!("the backup has no copy of {files}"), remedy);
    }
    Ok(())
}

/// Returns the keys of which `backup` has a copy, each with the present time. A link to the original is no copy.
fn find_copies(backup: &Path, local_keys: &[LocalKey]) -> Result<BTreeMap<PublicKey, u64>, Problem> {
    // People name the copy of the whole fleet directory too.
    let inner = backup.join("keys");
    let folder = if inner.is_dir() { &inner } else { backup };

    let identity = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    let mut copies = BTreeMap::new();
    for path in keys::files_in(folder)? {
        let is_original = local_keys.iter().any(|key| identity(&key.path) == identity(&path));
        if !is_original && let Some(key) = keys::public_of_copy(&path) {
            copies.insert(key, unix_seconds());
        }
    }
    Ok(copies)
}
