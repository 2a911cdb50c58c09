//! Checks the fleet directory: whether its keys can sign, who can read them, and whether they have a backup.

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

/// In the fleet directory: when a copy of each key was last seen.
const BACKED_UP_FILE: &str = "keys-backup.json";

type Keys = Vec<(PathBuf, KeyFile)>;

fn words<'a>(files: impl Iterator<Item = &'a (PathBuf, KeyFile)>) -> Option<String> {
    Some(files.map(|(path, _)| path_word(path)).collect::<Vec<_>>().join(" "))
        .filter(|words| !words.is_empty())
}

/// `agents` is what the agent has of the fleet's documents.
pub(super) fn check(
    all: &mut Findings,
    agents: Option<&FleetBundle>,
    backup: Option<&Path>,
    context: &Context,
) -> Result<(), CliError> {
    let directory = &context.directory;
    let sync = format!("`swell fleet sync{}`", context.directory_option());
    let own = match directory.read_bundle() {
        Ok(own) => own,
        Err(problem) if backup.is_some() => return Err(problem.into()),
        Err(problem) => {
            let level = if context.has_directory() { Level::Problem } else { Level::NotChecked };
            all.add(
                "keys",
                level,
                format!("{}: {}", problem.what, problem.why),
                "run this where the fleet directory is, or name it with --dir",
            );
            return Ok(());
        }
    };
    let versions =
        |bundle: &FleetBundle| (bundle.newest_policy().version, bundle.census().map(|census| census.version));
    match agents {
        Some(theirs) if theirs.fleet() != own.fleet() => {
            all.add(
                "directory",
                Level::Problem,
                "it is of another fleet than the agent",
                "name another --dir or --agent",
            );
        }
        Some(theirs) if versions(theirs) != versions(&own) => {
            all.add(
                "directory",
                Level::Warning,
                "it and the fleet have different policies or lists of members",
                sync,
            );
        }
        Some(_) => all.otherwise("directory", "it has the same policy and members as the fleet"),
        None => {}
    }
    let newest = agents
        .filter(|theirs| theirs.fleet() == own.fleet() && versions(theirs) > versions(&own))
        .unwrap_or(&own);
    let mut found = Keys::new();
    for path in keys::files_in(&directory.keys_path()).unwrap_or_default() {
        match keys::read_file(&path) {
            Ok(key) => found.push((path, key)),
            Err(problem) => {
                all.add("keys", Level::Problem, format!("{}: {}", problem.what, problem.why), problem.todo);
            }
        }
    }
    check_roles(all, &found, newest.newest_policy());
    check_protection(all, &found, newest.newest_policy());
    all.otherwise("keys", "they can sign releases and commands, and are locked");
    Ok(check_backup(all, &found, backup, context)?)
}

fn check_roles(all: &mut Findings, found: &Keys, policy: &Policy) {
    for (name, job) in [
        (RoleName::Release, "deploy or roll back"),
        (RoleName::Operator, "restart a service or stop a rollout"),
    ] {
        let role = policy.role(name);
        let own = role.keys.iter().filter(|key| found.iter().any(|(_, file)| file.public() == **key)).count();
        if own < usize::from(role.threshold) {
            let what = format!(
                "you cannot {job} alone: it takes {}, and here are {own}",
                count(role.threshold, &format!("{} key", name.as_str()))
            );
            all.add(
                "keys",
                Level::Warning,
                what,
                "make sure that whoever is on call can reach the others, or has them for --key or --signer",
            );
        }
    }
}

fn check_protection(all: &mut Findings, found: &Keys, policy: &Policy) {
    if let Some(files) =
        words(found.iter().filter(|(_, key)| policy.role(RoleName::Root).keys.contains(&key.public())))
    {
        let remedy = format!(
            "after the backup, move {files} to removable media; `swell fleet rotate --root-keys DIR` finds it there"
        );
        all.add(
            "keys",
            Level::Warning,
            "a root key is on this machine, and whoever steals it owns the fleet",
            remedy,
        );
    }
    if let Some(files) = words(found.iter().filter(|(_, key)| matches!(key, KeyFile::Plain(_)))) {
        all.add(
            "keys",
            Level::Warning,
            "some keys have no passphrase",
            format!("`swell fleet passphrase {files}`"),
        );
    }
}

fn check_backup(
    all: &mut Findings,
    found: &Keys,
    backup: Option<&Path>,
    context: &Context,
) -> Result<(), Problem> {
    let file = context.directory.path().join(BACKED_UP_FILE);
    let folder = context.directory.keys_path();
    let mut seen: BTreeMap<PublicKey, u64> = read_json(&file).ok().flatten().unwrap_or_default();
    if let Some(backup) = backup {
        // People name the copy of the whole fleet directory too.
        let backup =
            Some(backup.join("keys")).filter(|inner| inner.is_dir()).unwrap_or_else(|| backup.to_owned());
        let identity = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
        let copies = keys::files_in(&backup)?.into_iter();
        let copies = copies.filter(|copy| found.iter().all(|(own, _)| identity(own) != identity(copy)));
        seen = copies.filter_map(|copy| Some((keys::public_of_copy(&copy)?, unix_seconds()))).collect();
        // A folder without any copy was named by mistake, and says nothing of the backup.
        if !seen.is_empty() {
            write_json(&file, &seen, 0o644)?;
        }
    }
    let missing = words(found.iter().filter(|(_, key)| !seen.contains_key(&key.public())));
    let remedy = format!(
        "copy {} to a safe place that is not this machine, then run `swell doctor --keys-backup THAT_FOLDER{}`",
        path_word(&folder),
        context.directory_option()
    );
    match (missing, seen.values().min()) {
        _ if found.is_empty() => {}
        (Some(_), None) if backup.is_none() => {
            all.add("keys backup", Level::Warning, "no copy of the keys is known", remedy);
        }
        (Some(files), _) => {
            all.add("keys backup", Level::Problem, format!("the backup has no copy of {files}"), remedy);
        }
        (None, at) => all.otherwise(
            "keys backup",
            format!("a copy of each key was seen {}", when(at.copied().unwrap_or(0), unix_seconds())),
        ),
    }
    Ok(())
}
