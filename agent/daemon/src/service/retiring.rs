//! Stops old processes in the background while their successor serves.

use super::handle::ProcessHandle;
use super::process::Process;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Limit on processes in their grace period. Beyond it the oldest is killed, so that rapid switches do not pile up
/// versions.
const RETIRING_MAX: usize = 3;

/// Processes that are shutting down. Dropping this neither kills them nor removes their records.
#[derive(Debug, Default)]
pub(super) struct Retiring {
    tasks: JoinSet<()>,
    kill_tokens: VecDeque<CancellationToken>,
}

impl Retiring {
    /// Stops a process gracefully in the background.
    pub(super) fn retire(&mut self, process: Process, grace: Duration) {
        let kill_now = self.admit();
        self.tasks.spawn(async move {
            let pid = process.pid();
            let ending = process.terminate(grace, &kill_now).await;
            tracing::info!(pid, exit = ending.exit, "a retired service process has ended");
            kill_now.cancel();
        });
    }

    /// Stops an earlier agent's process gracefully in the background.
    pub(super) fn retire_orphan(&mut self, orphan: ProcessHandle, grace: Duration) {
        let kill_now = self.admit();
        self.tasks.spawn(async move {
            let pid = orphan.service_pid();
            orphan.terminate(grace, &kill_now).await;
            tracing::info!(pid, "a service process of an earlier agent has ended");
            kill_now.cancel();
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    /// Waits for one process to exit. Cancel-safe. Must not be called when empty.
    pub(super) async fn one_ended(&mut self) {
        let _ = self.tasks.join_next().await;
        self.kill_tokens.retain(|hurry| !hurry.is_cancelled());
    }

    /// Takes at most the grace period plus a few seconds.
    pub(super) async fn all_ended(&mut self) {
        while !self.is_empty() {
            self.one_ended().await;
        }
    }

    fn admit(&mut self) -> CancellationToken {
        // A finished task cancels its own token, so only running ones count.
        self.kill_tokens.retain(|hurry| !hurry.is_cancelled());
        while self.kill_tokens.len() >= RETIRING_MAX {
            if let Some(oldest) = self.kill_tokens.pop_front() {
                oldest.cancel();
            }
        }
        let kill_now = CancellationToken::new();
        self.kill_tokens.push_back(kill_now.clone());
        kill_now
    }
}
