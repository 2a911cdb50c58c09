//! The process probe: does the component's process run, and is it still the same one?

use crate::service::{ServiceState, ServiceStatus};
use tokio::sync::watch;

/// Remembers the restart count between attempts.
#[derive(Debug)]
pub(super) struct ProcessWatch {
    service: Option<watch::Receiver<ServiceStatus>>,
    restarts: u32,
}

impl ProcessWatch {
    /// Begins to watch; only restarts from now on count.
    pub(super) fn new(service: Option<watch::Receiver<ServiceStatus>>) -> Self {
        let restarts = service.as_ref().map_or(0, |service| service.borrow().restarts);
        Self { service, restarts }
    }

    /// Passes if the process is running and has not exited since the last check.
    pub(super) fn check(&mut self) -> Result<(), String> {
        let Some(service) = &self.service else {
            return Err("the component has no process that could be probed".to_owned());
        };
        let status = service.borrow();
        let ended_since = status.restarts > self.restarts;
        self.restarts = status.restarts;
        let exit = status.last_exit.as_deref().unwrap_or("without a trace");
        match status.state {
            ServiceState::Running if !ended_since => Ok(()),
            // It has ended a batch, or an exit is being looked into. The check after that fails, with the reason.
            _ if status.starts_in_order() && !ended_since => Ok(()),
            ServiceState::Stopped => Err("the process is stopped".to_owned()),
            // What it printed is in its output files.
            _ => Err(format!("the process exited ({exit}), restart {}", status.restarts)),
        }
    }
}
