//! Runs a short-lived command, such as a probe, under its own keeper, so that none of its descendants outlives it.

use super::group::{ExitWatch, KILL_WAIT, start_keeper, wait_for_exit};
use super::keeper::{KILL_NOW, KeeperReport};
use rustix::process::{Signal, pidfd_send_signal};
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitStatus};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::net::unix::pipe::Receiver;
use tokio::time::timeout;

/// A running command. Dropping this does not stop it.
#[derive(Debug)]
pub(crate) struct OneShotCommand {
    keeper: Child,
    exit: ExitWatch,
    reports: Lines<BufReader<Receiver>>,
    status: Option<ExitStatus>,
}

impl OneShotCommand {
    /// Takes a keeper's command. Needs a tokio runtime. On error nothing is left running.
    pub(crate) fn start(command: Command) -> io::Result<Self> {
        let (keeper, exit, reports) = start_keeper(command)?;
        Ok(Self { keeper, exit, reports: BufReader::new(reports).lines(), status: None })
    }

    /// Waits for the command itself, not its descendants. Cancel-safe.
    pub(crate) async fn wait(&mut self) {
        while self.status.is_none()
            && let Ok(Some(line)) = self.reports.next_line().await
        {
            if let Some(KeeperReport::Ended { status, .. }) = KeeperReport::parse(&line) {
                self.status = Some(ExitStatus::from_raw(status));
            }
        }
    }

    /// Kills all remaining processes and returns the command's exit status.
    pub(crate) async fn kill(mut self) -> Option<ExitStatus> {
        for signal in [KILL_NOW, Signal::KILL] {
            // A keeper that is gone already needs no signal.
            let _ = pidfd_send_signal(self.exit.get_ref(), signal);
            if timeout(KILL_WAIT, wait_for_exit(&self.exit)).await.is_ok() {
                break;
            }
        }
        let keeper = self.keeper.try_wait().ok().flatten()?;
        // The keeper's exit closed the pipe, so this returns at once.
        self.wait().await;
        // No report means that the keeper itself failed to start.
        self.status.or(Some(keeper))
    }
}
