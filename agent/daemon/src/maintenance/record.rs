//! `maintenance/NAME/record.json` in the data folder: what a job keeps across restarts.

use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use groundswell_api::maintenance::{Outcome, Run, StartedBy};
use groundswell_config::timetable::Progress;
use groundswell_release::disk::{read_json, write_json};
use groundswell_release::problem::Problem;
use groundswell_units::formatting::truncated_join;
use serde::{Deserialize, Serialize};

const FILE: &str = "record.json";
const RUNS_MAX: usize = 10;
/// A clock that is set back by less waits for the time to catch up, so that no run is repeated.
const CLOCK_STEP_MAX: u64 = 3_600;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct JobRecord {
    /// The timetable that `progress` belongs to.
    schedule: String,
    pub(super) progress: Progress,
    /// When the run that is under way began, in Unix seconds, and who started it.
    pub(super) running: Option<(u64, StartedBy)>,
    /// The latest runs, newest first.
    pub(super) runs: Vec<Run>,
    /// When the last successful run ended, in Unix seconds.
    pub(super) succeeded: Option<u64>,
}

/// Returns the folder that holds a folder for each job.
pub(super) fn root(data: &Path) -> PathBuf {
    data.join("maintenance")
}

/// Why a job's folder or record was not written.
#[derive(Debug, thiserror::Error)]
pub(super) enum RecordError {
    #[error("cannot create {0}: {1}")]
    Folder(PathBuf, #[source] std::io::Error),
    #[error("{}: {}", .0.what, .0.why)]
    File(#[from] Problem),
}

/// Creates a folder that only the agent can read, since output may contain secrets.
pub(super) fn create_folder(folder: &Path) -> Result<(), RecordError> {
    let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder);
    created.map_err(|error| RecordError::Folder(folder.to_owned(), error))
}

impl JobRecord {
    /// Reads a job's record. A damaged one counts as empty, since it must not end the backups.
    pub(super) fn read(folder: &Path) -> Self {
        match read_json(&folder.join(FILE)) {
            Ok(record) => record.unwrap_or_default(),
            Err(problem) => {
                tracing::warn!("{}: {}; the job starts afresh.", problem.what, problem.why);
                Self::default()
            }
        }
    }

    pub(super) fn write(&self, folder: &Path) -> Result<(), RecordError> {
        create_folder(folder)?;
        Ok(write_json(&folder.join(FILE), self, 0o600)?)
    }

    /// Begins anew if the timetable has changed, or if the clock was set far back.
    pub(super) fn reset_if_outdated(&mut self, schedule: String, now: u64) {
        let Progress { since, tried_round, done_round } = self.progress;
        let latest = tried_round.max(done_round).unwrap_or(0).max(since);
        let clock_was_set_back = latest > now + CLOCK_STEP_MAX;
        if self.schedule != schedule || clock_was_set_back {
            self.schedule = schedule;
            self.progress = Progress { since: now, ..Progress::default() };
        }
    }

    /// Records a run that has ended.
    pub(super) fn add(&mut self, run: Run) {
        if run.outcome == Outcome::Ok {
            self.succeeded = Some(run.began + run.took_ms / 1_000);
        }
        self.running = None;
        self.runs.insert(0, run);
        self.runs.truncate(RUNS_MAX);
    }
}

/// Joins what a run did or found into one line.
pub(super) fn summary(parts: &[String]) -> String {
    const SHOWN: usize = 5;
    truncated_join(parts, "; ", SHOWN)
}
