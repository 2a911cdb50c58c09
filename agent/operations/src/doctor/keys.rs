//! The checks of `swell doctor` on the fleet directory: whether its keys can sign, who can read them, and whether they have a
//! backup.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::policy::{Policy, RoleName};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::keys::{self, KeyFile};
use groundswell_release::problem::Problem;
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{count, when};

use super::{Findings, Level};
use crate::catalog::{Agent, model};
use crate::certificates::root;
use crate::context::{Context, path_word};
use crate::secrets_key;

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
) -> Result<(), Problem> {
    let local = match context.directory.read_bundle() {
        Ok(local) => local,
        Err(problem) if backup.is_some() => return Err(problem),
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

    let local_keys = read_keys(findings, context);
    check_roles(findings, &local_keys, newest.newest_policy());
    check_protection(findings, &local_keys, newest.newest_policy());
    findings.ok_unless_found("keys", "they can sign releases and commands, and are locked");
    if let Some(backup) = backup {
        check_has_secrets_key(findings, context);
        check_roots(findings, backup, context);
    }
    check_backup(findings, &local_keys, backup, context)?;
    check_spare(findings, context);
    Ok(())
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

/// Reads the directory's keys, and that for secrets wherever it is. Each that cannot be read is a finding.
fn read_keys(findings: &mut Findings, context: &Context) -> Vec<LocalKey> {
    let mut paths = keys::files_in(&context.directory.keys_path()).unwrap_or_default();
    if let Some(path) = secrets_key::usual_file(context)
        && path.exists()
        && !paths.contains(&path)
    {
        paths.push(path);
    }

    let mut local_keys = Vec::new();
    for path in paths {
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
    let folder = context.directory.keys_path();
    let mut seen = context.directory.backed_up_keys();
    if let Some(backup) = backup {
        seen = find_copies(backup, local_keys)?;
        // A folder without any copy was named by mistake, and says nothing of the backup.
        if !seen.is_empty() {
            context.directory.record_backed_up_keys(&seen)?;
        }
    }
    if local_keys.is_empty() {
        if backup.is_some() {
            let what = format!("{} has no keys to compare the backup with", folder.display());
            findings.add("keys backup", Level::Problem, what, "run this where the keys are");
        }
        return Ok(());
    }

    let Some(files) = paths_where(local_keys, |key| !seen.contains_key(&key.public())) else {
        let oldest = seen.values().min().copied().unwrap_or(0);
        let what = format!("a backup of each key was verified {}", when(oldest, unix_seconds()));
        findings.ok_unless_found("keys backup", what);
        return Ok(());
    };
    let mut sources = vec![path_word(&folder)];
    sources.extend(
        local_keys.iter().filter(|key| !key.path.starts_with(&folder)).map(|key| path_word(&key.path)),
    );
    let remedy = copy_remedy(&sources.join(" and "), context);
    if seen.is_empty() && backup.is_none() {
        findings.add("keys backup", Level::Warning, "no copy of the keys is known", remedy);
    } else {
        findings.add("keys backup", Level::Problem, format!("the backup has no copy of {files}"), remedy);
    }
    Ok(())
}

fn copy_remedy(sources: &str, context: &Context) -> String {
    format!(
        "copy {sources} to a safe place that is not this machine, then run `swell doctor --keys-backup THAT_DIRECTORY{}`",
        context.directory_option()
    )
}

/// A fleet from 0.5.0 or earlier gets that key with its first secret, which would make today's backup incomplete.
fn check_has_secrets_key(findings: &mut Findings, context: &Context) {
    // A teammate has neither this key nor that for secrets.
    if !context.directory.recovery_key_path().exists() {
        return;
    }
    let Some(path) = secrets_key::usual_file(context).filter(|path| !path.exists()) else { return };
    let path = path_word(path);
    findings.add(
        "keys backup",
        Level::Problem,
        format!("there is no {path}, so the backup may lack the key to the fleet's secrets"),
        format!("put it there; if the fleet never had one, run `swell fleet key --new {path}` and back that up too"),
    );
}

/// Checks that each root of a private CA is in the backup, or in a release and so in the fleet's own backups.
fn check_roots(findings: &mut Findings, backup: &Path, context: &Context) {
    let mut roots = root::all_in(&context.directory.keys_path());
    let saved = root::all_in(&keys_within(backup));
    roots.retain(|(_, stored)| saved.iter().all(|(_, copy)| copy != stored));
    if roots.is_empty() {
        return;
    }
    let fleet = context
        .daemon()
        .and_then(|daemon| model::read(Agent { daemon: &daemon, node: &daemon.status()?.node }));
    for (path, stored) in roots {
        if !fleet.as_ref().is_ok_and(|fleet| root::is_released(&stored, fleet)) {
            let what = format!("the backup has no copy of {}", path_word(path));
            let remedy = copy_remedy(&path_word(context.directory.keys_path()), context);
            findings.add("keys backup", Level::Problem, what, remedy);
        }
    }
}

fn check_spare(findings: &mut Findings, context: &Context) {
    if let Some(remedy) = context.way_to_deleted_keys() {
        findings.add("spare keys", Level::Warning, "a copy of the keys is left on this machine", remedy);
        return;
    }
    match context.safeguard_keys() {
        Ok(Some(spare)) => {
            findings.ok_unless_found("spare keys", format!("{} outlasts `git clean`", spare.display()));
        }
        Ok(None) => {}
        Err(problem) => {
            let what = format!("`git clean` can delete the keys: {}: {}", problem.what, problem.why);
            findings.add("spare keys", Level::Warning, what, problem.todo);
        }
    }
}

/// People name the copy of the whole fleet directory too.
fn keys_within(backup: &Path) -> PathBuf {
    FleetDirectory::at(backup).keys_path().canonicalize().unwrap_or_else(|_| backup.to_owned())
}

/// Returns the keys of which `backup` has a copy, each with the present time. Neither a link to the original nor the spare
/// is a copy.
fn find_copies(backup: &Path, local_keys: &[LocalKey]) -> Result<BTreeMap<PublicKey, u64>, Problem> {
    let mut paths = keys::files_in(backup)?;
    paths.extend(keys::files_in(&keys_within(backup))?);
    if let Ok(spares) = Context::spares() {
        paths.retain(|path| !spares.contains(path));
    }

    let identity = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    let mut copies = BTreeMap::new();
    for path in paths {
        let is_original = local_keys.iter().any(|key| identity(&key.path) == identity(&path));
        if !is_original && let Some(key) = keys::public_of_copy(&path) {
            copies.insert(key, unix_seconds());
        }
    }
    Ok(copies)
}
