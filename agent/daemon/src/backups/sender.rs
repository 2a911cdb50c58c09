//! Runs `swell fleet backup` on a schedule. As a process of its own, it gives its memory back and cannot hold the agent up.

use std::process::{Output, Stdio};
use std::time::Duration;

use groundswell_config::backup::BackupConfig;
use groundswell_http::secret::SecretError;
use groundswell_protocol::backoff::Backoff;
use groundswell_release::disk::read_json;
use groundswell_running::service::OWN_BINARY;
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{roughly, truncated_join};
use serde::{Deserialize, Serialize};
use tokio::process::Command;
use tokio::time::{Instant, sleep, sleep_until};

use super::{Backups, patience, remember};

const FILE: &str = "backup-sent.json";
/// An agent that has just started needs a moment to link to the members.
const FIRST_AFTER: Duration = Duration::from_secs(10);
const RETRY_FIRST: Duration = Duration::from_secs(60);
const GAPS_SHOWN: usize = 3;

/// What outlasts the agent, so that restarts do not hide an overdue backup.
#[derive(Clone, Serialize, Deserialize)]
struct Sent {
    to: String,
    /// When the last whole backup was done, or else when the first was due.
    unix_s: u64,
    has_succeeded: bool,
}

#[derive(Clone)]
enum Failure {
    Unsent(String),
    Gaps(String),
}

#[derive(Debug, thiserror::Error)]
enum LaunchError {
    #[error("there is no key to encrypt it for: set `recovery_key` in agent.toml")]
    NoRecoveryKey,
    #[error(transparent)]
    Credentials(#[from] SecretError),
    #[error("`swell fleet backup` cannot be started: {0}")]
    NotStarted(#[from] std::io::Error),
}

#[derive(Clone)]
pub(super) struct Progress {
    sent: Sent,
    patience: Duration,
    failure: Option<Failure>,
}

impl Progress {
    pub(super) fn trouble(&self) -> Option<String> {
        let age = unix_seconds().abs_diff(self.sent.unix_s);
        let why = match &self.failure {
            // A setting that has never worked is most likely wrong, and somebody is still there to correct it.
            Some(Failure::Unsent(why)) if !self.sent.has_succeeded => return Some(why.clone()),
            Some(Failure::Unsent(why) | Failure::Gaps(why)) => why.as_str(),
            None => "one is under way",
        };
        if age <= self.patience.as_secs() {
            return None;
        }
        Some(format!("no complete backup was sent for {}: {why}", roughly(self.patience.as_secs())))
    }
}

impl Backups {
    /// Returns when this machine last sent a whole backup, in Unix seconds.
    pub(crate) fn last_success(&self) -> Option<u64> {
        let progress = self.progress.lock();
        let sent = &progress.as_ref()?.sent;
        sent.has_succeeded.then_some(sent.unix_s)
    }

    pub(super) async fn keep_sending(&self, config: &BackupConfig) {
        loop {
            sleep(FIRST_AFTER.min(config.every)).await;
            if self.membership.is_enrolled() && !self.membership.awaits_state() {
                break;
            }
        }
        let path = self.data.join(FILE);
        let to = config.to.to_string();
        let earlier = read_json::<Sent>(&path).ok().flatten().filter(|sent| sent.to == to);
        let sent = earlier.unwrap_or_else(|| Sent { to, unix_s: unix_seconds(), has_succeeded: false });
        let mut progress = Progress { sent, patience: patience(config), failure: None };

        let mut next_run = Instant::now();
        let mut backoff = Backoff::new(RETRY_FIRST, config.every);
        loop {
            *self.progress.lock() = Some(progress.clone());
            remember(&path, progress.sent.clone()).await;
            sleep_until(next_run).await;
            next_run = Instant::now() + config.every;

            progress.failure = self.send(config).await.err();
            if let Some(Failure::Unsent(why) | Failure::Gaps(why)) = &progress.failure {
                tracing::warn!("The fleet's backup has failed: {why}.");
                next_run = next_run.min(Instant::now() + backoff.next_pause());
            } else {
                progress.sent.unix_s = unix_seconds();
                progress.sent.has_succeeded = true;
                backoff.reset();
            }
        }
    }

    pub(super) async fn forget_progress(&self) {
        *self.progress.lock() = None;
        // Most machines never had the file.
        let _ = tokio::fs::remove_file(self.data.join(FILE)).await;
    }

    async fn send(&self, config: &BackupConfig) -> Result<(), Failure> {
        let output = self.run_command(config).await.map_err(|error| Failure::Unsent(error.to_string()))?;
        let Ok(report) = serde_json::from_slice::<Report>(&output.stdout) else {
            return Err(Failure::Unsent(error_of(&output)));
        };
        if !report.gaps.is_empty() {
            return Err(Failure::Gaps(format!(
                "it lacks {}",
                truncated_join(&report.gaps, "; ", GAPS_SHOWN)
            )));
        }
        tracing::info!(bytes = report.fetched_bytes, notes = ?report.notes, "The fleet's backup is up to date.");
        Ok(())
    }

    async fn run_command(&self, config: &BackupConfig) -> Result<Output, LaunchError> {
        let recovery_key = self.membership.recovery_key.ok_or(LaunchError::NoRecoveryKey)?;
        let mut command = Command::new(OWN_BINARY);
        command.arg0("swell").args(["fleet", "backup", "--json"]).arg(config.to.to_string());
        command.arg("--keep-days").arg(config.keep_days.to_string());
        command.arg("--socket").arg(&self.socket);
        command.arg("--agent-data").arg(&self.data);
        command.arg("--encrypt-for").arg(recovery_key.to_string());
        command.env("AWS_ACCESS_KEY_ID", config.access_key.read()?);
        command.env("AWS_SECRET_ACCESS_KEY", config.secret_key.read()?);
        command.env_remove("AWS_SESSION_TOKEN").env_remove("NOTIFY_SOCKET");
        command.stdin(Stdio::null()).kill_on_drop(true);
        Ok(command.output().await?)
    }
}

/// The part of the command's JSON that matters here.
#[derive(Deserialize)]
struct Report {
    fetched_bytes: u64,
    gaps: Vec<String>,
    notes: Vec<String>,
}

fn error_of(output: &Output) -> String {
    let message = |line: &str| {
        let json: serde_json::Value = serde_json::from_str(line).ok()?;
        let error = &json["error"];
        Some(format!("{}: {}; {}", error["what"].as_str()?, error["why"].as_str()?, error["todo"].as_str()?))
    };
    let found = String::from_utf8_lossy(&output.stderr).lines().rev().find_map(message);
    found.unwrap_or_else(|| format!("`swell fleet backup` exited with {}", output.status))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_trouble(age_s: u64, has_succeeded: bool, failure: Option<Failure>) -> bool {
        let sent = Sent { to: String::new(), unix_s: unix_seconds() - age_s, has_succeeded };
        Progress { sent, patience: Duration::from_secs(1_000), failure }.trouble().is_some()
    }

    #[test]
    fn only_a_setting_that_has_never_worked_needs_attention_at_once() {
        assert!(is_trouble(0, false, Some(Failure::Unsent(String::new()))));
        assert!(!is_trouble(0, true, Some(Failure::Unsent(String::new()))));
        assert!(!is_trouble(0, false, Some(Failure::Gaps(String::new()))));
    }

    #[test]
    fn a_run_that_never_ends_or_leaves_gaps_becomes_overdue() {
        assert!(is_trouble(2_000, true, None));
        assert!(is_trouble(2_000, true, Some(Failure::Gaps(String::new()))));
    }
}
