//! Watches folders, such as those where sticks are mounted, and imports the exported releases in them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use groundswell_api::messages::{ErrorAnswer, ImportView};
use groundswell_protocol::backoff::Backoff;
use groundswell_release::export::EXTENSION;
use groundswell_running::service::OWN_BINARY;
use groundswell_units::formatting::sanitise;
use serde::Deserialize;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::Imports;

const LOOK_EVERY: Duration = Duration::from_secs(2);
/// The pauses after failures. The disk may have been full, or a delta's base still on trial.
const RETRY: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(600));
/// How deep a scan goes. This reaches /media/USER/STICK/FOLDER/FILE.
const DEPTH_MAX: usize = 4;
/// How many files and folders a scan looks at, since a stick may hold much else.
const ENTRIES_MAX: usize = 4_096;

/// A file as one scan saw it. If its size or time changes, it counts as another.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ReleaseFile {
    path: PathBuf,
    bytes: u64,
    modified: Option<SystemTime>,
}

#[derive(Clone, Copy)]
enum FileState {
    Pending { due: Instant, backoff: Backoff },
    Imported,
}

#[derive(Default)]
struct Scan {
    /// The files that were found, the newest first.
    files: Vec<ReleaseFile>,
    /// The scan ended at [`ENTRIES_MAX`].
    is_cut_short: bool,
}

pub(super) struct FolderWatcher {
    imports: Imports,
    folders: Vec<PathBuf>,
    socket: PathBuf,
    files: BTreeMap<ReleaseFile, FileState>,
}

impl FolderWatcher {
    pub(super) fn new(imports: Imports, folders: Vec<PathBuf>, socket: PathBuf) -> Self {
        Self { imports, folders, socket, files: BTreeMap::new() }
    }

    /// Imports each file once it has stopped growing, and again if it changes or comes back.
    pub(super) async fn run(mut self) {
        let mut was_cut_short = false;
        loop {
            let folders = self.folders.clone();
            let found = tokio::task::spawn_blocking(move || scan(folders)).await.unwrap_or_default();
            if found.is_cut_short && !was_cut_short {
                self.warn_of_limit();
            }
            was_cut_short = found.is_cut_short;

            self.import_due(found.files).await;
            sleep(LOOK_EVERY).await;
        }
    }

    async fn import_due(&mut self, found: Vec<ReleaseFile>) {
        let present = BTreeSet::from_iter(&found);
        self.files.retain(|file, _| present.contains(file));

        let began = Instant::now();
        for file in found {
            // A file that arrives meanwhile must not wait for all the older ones.
            let has_time = began.elapsed() <= LOOK_EVERY;
            let state = match self.files.get(&file).copied() {
                // The next scan shows whether it is still growing.
                None => FileState::Pending { due: Instant::now(), backoff: RETRY },
                Some(FileState::Pending { due, backoff }) if has_time && due <= Instant::now() => {
                    self.import(&file.path, backoff).await
                }
                Some(unchanged) => unchanged,
            };
            self.files.insert(file, state);
        }
    }

    async fn import(&self, path: &Path, mut backoff: Backoff) -> FileState {
        let file = path.display().to_string();
        self.imports.show(ImportView { file: file.clone(), outcome: None });

        let outcome = run_import_command(path, &self.socket).await.map_err(|error| error.to_string());
        let state = match &outcome {
            Ok(what) => {
                tracing::info!(file, "Imported: {what}.");
                FileState::Imported
            }
            Err(why) => {
                tracing::warn!(file, "Not imported: {why}.");
                FileState::Pending { due: Instant::now() + backoff.next_pause(), backoff }
            }
        };
        self.imports.show(ImportView { file, outcome: Some(outcome) });
        state
    }

    fn warn_of_limit(&self) {
        let folders: Vec<String> = self.folders.iter().map(|folder| folder.display().to_string()).collect();
        let file = folders.join(", ");
        let why = format!(
            "only the first {ENTRIES_MAX} files and directories are looked at: put the release nearer to the top, \
             or use an emptier stick"
        );
        tracing::warn!(file, "Perhaps not imported: {why}.");
        self.imports.show(ImportView { file, outcome: Some(Err(why)) });
    }
}

/// Searches the folders level by level.
fn scan(mut folders: Vec<PathBuf>) -> Scan {
    let mut files = Vec::new();
    let mut entries_left = ENTRIES_MAX;
    for _ in 0..DEPTH_MAX {
        for folder in std::mem::take(&mut folders) {
            if entries_left == 0 {
                break;
            }
            let Ok(entries) = fs::read_dir(folder) else { continue };
            for entry in entries.filter_map(Result::ok).take(entries_left) {
                entries_left -= 1;
                // macOS leaves hidden files of the same name on a stick.
                if entry.file_name().as_encoded_bytes().starts_with(b".") {
                    continue;
                }
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    folders.push(entry.path());
                } else if let Some(file) = release_file(&entry) {
                    files.push(file);
                }
            }
        }
    }
    files.sort_by_key(|file| Reverse((file.modified, file.path.clone())));
    Scan { files, is_cut_short: entries_left == 0 }
}

fn release_file(entry: &fs::DirEntry) -> Option<ReleaseFile> {
    let path = entry.path();
    if !path.extension()?.eq_ignore_ascii_case(EXTENSION) {
        return None;
    }
    let metadata = entry.metadata().ok().filter(fs::Metadata::is_file)?;
    Some(ReleaseFile { path, bytes: metadata.len(), modified: metadata.modified().ok() })
}

#[derive(Debug, thiserror::Error)]
enum CommandError {
    #[error(transparent)]
    NotStarted(#[from] std::io::Error),
    #[error("{}", describe_failure(stderr))]
    Failed { stderr: Vec<u8> },
    #[error(transparent)]
    BadReport(#[from] serde_json::Error),
}

/// Imports in a process of its own, since a read from a failing stick may never return. Returns its summary or error.
async fn run_import_command(file: &Path, socket: &Path) -> Result<String, CommandError> {
    let mut command = Command::new(OWN_BINARY);
    command.arg0("swell").args(["release", "import", "--json", "--socket"]).args([socket, file]);
    command.env("NO_COLOR", "1").stdin(std::process::Stdio::null()).kill_on_drop(true);
    let output = command.output().await?;
    if !output.status.success() {
        return Err(CommandError::Failed { stderr: output.stderr });
    }
    let report: ImportReport = serde_json::from_slice(&output.stdout)?;
    Ok(report.summary)
}

/// The answer of `swell release import --json`.
#[derive(Deserialize)]
struct ImportReport {
    summary: String,
}

/// Puts the command's error on one line, with whatever else it has printed, such as a panic.
fn describe_failure(stderr: &[u8]) -> String {
    let mut parts = Vec::new();
    for line in String::from_utf8_lossy(stderr).lines() {
        let text = match serde_json::from_str(line) {
            // It may hold names that come from the file.
            Ok(ErrorAnswer { error }) => {
                sanitise(&format!("{}: {}\nhint: {}", error.what, error.why, error.todo))
            }
            Err(_) => line.to_owned(),
        };
        parts.extend(text.lines().map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned));
    }
    parts.join("; ")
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
        let Scan { files, is_cut_short } = scan(vec![stick.path().to_owned()]);
        assert!(!is_cut_short);
        let paths: Vec<PathBuf> = files.into_iter().map(|file| file.path).collect();
        assert_eq!(paths, (0..100).rev().map(path_of).collect::<Vec<_>>());
    }
}
