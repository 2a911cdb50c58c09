//! The agent as a process: the signals that end it, and the launcher or service manager that starts the next one.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use groundswell_api::client::switch_mark;
use groundswell_protocol::node::DriverError;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_running::notify;
use groundswell_running::self_update::SWITCH_EXIT;
use groundswell_running::self_update::channel::Launched;
use groundswell_running::service::systemd;
use groundswell_units::clock::unix_ms;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::startup::AgentOptions;

pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// How long clients that are connected have to get their answers, before this agent ends for another.
const HANDOVER_DELAY: Duration = Duration::from_millis(300);
/// How long work on units may hold up the machine's shutdown.
const UNITS_PATIENCE: Duration = Duration::from_secs(10);

/// What becomes of the components' processes when the agent ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shutdown {
    StopServices,
    /// They go on running, and the next agent adopts them.
    KeepServices,
}

pub(crate) struct Process {
    pub(crate) started_unix_ms: u64,
    /// The channel to the launcher, if one has started this agent.
    pub(crate) launcher: Option<Arc<Launched>>,
    /// A drill fetches and builds, but starts no program and replaces no state.
    pub(crate) is_drill: bool,
    handover_at: Option<Instant>,
}

impl Process {
    pub(crate) fn new(launcher: Option<Arc<Launched>>, options: AgentOptions<'_>) -> Self {
        Self { started_unix_ms: unix_ms(), launcher, is_drill: options.drill, handover_at: None }
    }

    /// Returns whether something starts another agent when this one ends.
    pub(crate) fn is_supervised(&self) -> bool {
        self.launcher.is_some() || std::env::var_os("NOTIFY_SOCKET").is_some()
    }

    /// Schedules this agent's end. New clients of `socket` wait for the next agent.
    pub(crate) fn begin_handover(&mut self, socket: &Path) {
        // If this fails, clients get an error instead.
        if fs::write(switch_mark(socket), []).is_ok() {
            let _ = fs::remove_file(socket);
        }
        self.handover_at.get_or_insert(Instant::now() + HANDOVER_DELAY);
    }

    /// Returns when this agent ends so that another can start.
    pub(crate) fn handover_at(&self) -> Option<Instant> {
        self.handover_at
    }

    /// Refuses a release that the agent to which the launcher may still go back could not run.
    pub(crate) fn admit(&self, manifest: &Manifest) -> Result<(), DriverError> {
        if let Some(launcher) = &self.launcher
            && let Some(fallback) = launcher.fallback_version()
            && manifest.needs_agent > fallback
        {
            let why = format!("agent {fallback} could not run it, and the new agent is not confirmed yet");
            return Err(DriverError::Refused(why));
        }
        Ok(())
    }

    pub(crate) fn report_stopping(&self) {
        notify::notify(notify::STOPPING);
        if let Some(launcher) = &self.launcher {
            launcher.report_stopping();
        }
    }

    pub(crate) fn exit_code(&self) -> u8 {
        if self.handover_at.is_some() { SWITCH_EXIT } else { 0 }
    }
}

/// Returns once the agent should stop waiting for units. While the machine shuts down, systemd starts no service and
/// closes no socket before the agent has ended, so each would wait for the other.
pub(crate) async fn until_holding_up_shutdown() {
    loop {
        sleep(UNITS_PATIENCE).await;
        if systemd::is_shutting_down().await {
            return;
        }
    }
}

/// Listens for the signals that end the agent.
pub(crate) fn stop_signals() -> io::Result<mpsc::Receiver<Shutdown>> {
    let (sender, receiver) = mpsc::channel(1);
    for (kind, shutdown) in [
        (SignalKind::terminate(), Shutdown::StopServices),
        (SignalKind::interrupt(), Shutdown::StopServices),
        (SignalKind::hangup(), Shutdown::KeepServices),
    ] {
        let mut signals = signal(kind)?;
        let sender = sender.clone();
        tokio::spawn(async move {
            while signals.recv().await.is_some() {
                if sender.send(shutdown).await.is_err() {
                    return;
                }
            }
        });
    }
    Ok(receiver)
}
