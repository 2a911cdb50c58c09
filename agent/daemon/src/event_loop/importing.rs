//! Releases that come from a file: takes their facts, remembers them, and watches folders for such files.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use groundswell_api::messages::ImportView;
use groundswell_protocol::facts::{RolloutId, SignedFact};
use groundswell_protocol::node::{Input, InputVerdict};
use groundswell_release::disk::{read_json, write_json};
use groundswell_release::export::EXTENSION;
use groundswell_running::service::OWN_BINARY;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::Agent;
use super::backend::{AgentBackend, Request};
use crate::control::Backend;

const FILE: &str = "imported.json";
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// The disk may have been full, or a delta's base still on trial. The pause doubles.
const RETRY_AFTER: Duration = Duration::from_secs(10);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(600);
/// Reaches /media/USER/STICK/FOLDER/FILE.
const DEPTH_MAX: usize = 4;
/// A stick may hold much else.
const ENTRIES_MAX: usize = 4_096;
/// Of the outcomes that the status shows.
const SHOWN_MAX: usize = 32;

impl Agent {
    pub(super) fn restore_imported(&mut self) {
        let all: Vec<RolloutId> = read_json(&self.config.data.join(FILE)).ok().flatten().unwrap_or_default();
        all.into_iter().for_each(|rollout| self.feed(Input::Imported(rollout)));
    }

    pub(super) fn save_imported(&self) {
        let path = self.config.data.join(FILE);
        let all = self.node.imported();
        let saved: Vec<RolloutId> = read_json(&path).ok().flatten().unwrap_or_default();
        if all.iter().any(|rollout| !saved.contains(rollout))
            && let Err(problem) = write_json(&path, &all, 0o600)
        {
            tracing::warn!("After a restart the release must be imported again: {}.", problem.why);
        }
    }

    /// Returns whether all are done, and so imported.
    pub(super) fn import(&mut self, rollouts: &[RolloutId]) -> bool {
        let are_done = rollouts.iter().all(|rollout| self.node.is_done(*rollout));
        rollouts.iter().filter(|_| are_done).for_each(|rollout| self.feed(Input::Imported(*rollout)));
        are_done
    }
}

impl AgentBackend {
    pub(super) async fn import_facts(
        &self,
        facts: Vec<SignedFact>,
        rollouts: Vec<RolloutId>,
    ) -> Result<(), String> {
        // An older census or policy may be refused, and do no harm.
        let mut refused = None;
        for fact in facts {
            if let InputVerdict::Refused(why) = self.submit(fact).await {
                refused.get_or_insert(why.words());
            }
        }
        match self.ask(|answer| Request::Import(rollouts, answer)).await {
            Some(true) => Ok(()),
            Some(false) => Err(refused.map_or_else(
                || "the file does not prove that it is done, or it was stopped or replaced since".to_owned(),
                |why| format!("the fleet's rules refuse it: {why}"),
            )),
            None => Err("the agent is shutting down".to_owned()),
        }
    }

    /// Imports each file once it has stopped growing, and again if it changes or comes back.
    pub(super) async fn watch_folders(self, folders: Vec<PathBuf>, socket: PathBuf) {
        let mut due: BTreeMap<Found, (Option<Instant>, Duration)> = BTreeMap::new();
        let mut was_cut_short = false;
        loop {
            let searched = folders.clone();
            let (found, is_cut_short) =
                tokio::task::spawn_blocking(move || find(searched)).await.unwrap_or_default();
            if is_cut_short && !was_cut_short {
                let file =
                    folders.iter().map(|folder| folder.display().to_string()).collect::<Vec<_>>().join(", ");
                let why = format!(
                    "only the first {ENTRIES_MAX} files and folders are looked at: put the release nearer to the top, or use an emptier stick"
                );
                tracing::warn!(file, "Perhaps not imported: {why}.");
                self.show_import(ImportView { file, outcome: Some(Err(why)) });
            }
            was_cut_short = is_cut_short;
            let present: BTreeSet<&Found> = found.iter().collect();
            due.retain(|file, _| present.contains(file));
            let began = Instant::now();
            for file in found {
                let name = file.0.display().to_string();
                match due.get_mut(&file) {
                    None => drop(due.insert(file, (Some(Instant::now()), RETRY_AFTER))),
                    // A file that arrives meanwhile must not wait for all the older ones.
                    Some(_) if began.elapsed() > LOOK_EVERY => {}
                    Some((at, pause)) if at.is_some_and(|at| at <= Instant::now()) => {
                        self.show_import(ImportView { file: name.clone(), outcome: None });
                        let outcome = import_file(&file.0, &socket).await;
                        match &outcome {
                            Ok(what) => tracing::info!(file = name, "Imported: {what}."),
                            Err(why) => tracing::warn!(file = name, "Not imported: {why}."),
                        }
                        *at = outcome.is_err().then(|| Instant::now() + *pause);
                        *pause = RETRY_AFTER_MAX.min(*pause * 2);
                        self.show_import(ImportView { file: name, outcome: Some(outcome) });
                    }
                    Some(_) => {}
                }
            }
            sleep(LOOK_EVERY).await;
        }
    }

    fn show_import(&self, view: ImportView) {
        self.membership.imports.send_modify(|all| {
            all.retain(|other| other.file != view.file);
            all.drain(..all.len().saturating_sub(SHOWN_MAX));
            all.push(view);
        });
    }
}

/// A file with its size and time.
type Found = (PathBuf, u64, Option<SystemTime>);

/// The newest first, and whether there was more than is looked at.
fn find(mut folders: Vec<PathBuf>) -> (Vec<Found>, bool) {
    let mut found = Vec::new();
    let mut left = ENTRIES_MAX;
    for _ in 0..DEPTH_MAX {
        let entries = std::mem::take(&mut folders)
            .into_iter()
            .flat_map(std::fs::read_dir)
            .flatten()
            .flatten()
            .take(left);
        // macOS leaves hidden files of the same name on a stick.
        for entry in entries
            .inspect(|_| left -= 1)
            .filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."))
        {
            let path = entry.path();
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case(EXTENSION)) {
                found.extend(
                    entry
                        .metadata()
                        .ok()
                        .filter(std::fs::Metadata::is_file)
                        .map(|file| (path, file.len(), file.modified().ok())),
                );
            }
        }
    }
    found.sort_by_key(|(path, _, changed)| Reverse((*changed, path.clone())));
    (found, left == 0)
}

/// In a process of its own, since a read from a failing stick may never return.
async fn import_file(file: &Path, socket: &Path) -> Result<String, String> {
    let mut command = Command::new(OWN_BINARY);
    command
        .arg0("swell")
        .args(["release", "import", "--socket"])
        .args([socket, file])
        .env("NO_COLOR", "1")
        .kill_on_drop(true);
    let output =
        command.stdin(std::process::Stdio::null()).output().await.map_err(|error| error.to_string())?;
    let text = String::from_utf8_lossy(if output.status.success() { &output.stdout } else { &output.stderr });
    let lines = text
        .lines()
        .map(|line| line.trim().trim_start_matches("error: "))
        .filter(|line| !line.is_empty() && !line.starts_with("next:"));
    let text = lines.collect::<Vec<_>>().join("; ");
    if output.status.success() { Ok(text) } else { Err(text) }
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;

    #[test]
    fn all_files_of_a_full_stick_are_found_and_the_newest_first() {
        let stick = tempfile::tempdir().unwrap();
        let path_of = |number: u64| stick.path().join(format!("web-{number}.{EXTENSION}"));
        for number in 0..100 {
            let changed = SystemTime::UNIX_EPOCH + Duration::from_secs(number);
            File::create(path_of(number)).unwrap().set_modified(changed).unwrap();
        }
        let (found, is_cut_short) = find(vec![stick.path().to_owned()]);
        assert!(!is_cut_short);
        let paths: Vec<PathBuf> = found.into_iter().map(|(path, ..)| path).collect();
        assert_eq!(paths, (0..100).rev().map(path_of).collect::<Vec<_>>());
    }
}
