//! A command that is to end by itself, such as a probe, under a keeper of its own: once it is over, so is all that it started.

use super::group::{ExitWatch, KILL_WAIT, ended, start_keeper};
use super::keeper::{KILL_NOW, Report};
use super::shim::keeper_of;
use rustix::process::{Signal, pidfd_send_signal};
use std::ffi::OsStr;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::net::unix::pipe::Receiver;
use tokio::time::timeout;

/// A running command. Dropped without being ended it goes on running.
#[derive(Debug)]
pub(crate) struct Errand {
    keeper: Child,
    exit: ExitWatch,
    reports: Lines<BufReader<Receiver>>,
    status: Option<ExitStatus>,
}

impl Errand {
    /// Starts the program by way of `shim`, the `swell` binary. `prepare` sets its folder, environment and output. Must be
    /// called inside a tokio runtime.
    ///
    /// # Errors
    /// When the keeper cannot be started or watched; nothing runs then.
    pub(crate) fn start(
        shim: &Path,
        program: &OsStr,
        arguments: &[String],
        prepare: impl FnOnce(&mut Command),
    ) -> io::Result<Self> {
        let mut command = keeper_of(shim, program, arguments);
        prepare(&mut command);
        let (keeper, exit, reports) = start_keeper(command)?;
        Ok(Self { keeper, exit, reports: BufReader::new(reports).lines(), status: None })
    }

    /// Waits until the command itself has ended; may be dropped and called again.
    pub(crate) async fn ended(&mut self) {
        while self.status.is_none()
            && let Ok(Some(line)) = self.reports.next_line().await
        {
            if let Some(Report::Ended { status, .. }) = Report::parse(&line) {
                self.status = Some(ExitStatus::from_raw(status));
            }
        }
    }

    /// Kills all that is left of it, and says how the command itself ended.
    pub(crate) async fn kill(mut self) -> Option<ExitStatus> {
        for signal in [KILL_NOW, Signal::KILL] {
            // A keeper that is gone already needs no signal.
            let _ = pidfd_send_signal(self.exit.get_ref(), signal);
            if timeout(KILL_WAIT, ended(&self.exit)).await.is_ok() {
                break;
            }
        }
        let keeper = self.keeper.try_wait().ok().flatten()?;
        // With the keeper its end of the pipe is closed, so this takes no time.
        self.ended().await;
        // Without a report the keeper itself did not come up.
        self.status.or(Some(keeper))
    }
}
