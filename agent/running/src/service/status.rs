//! The process status that a supervisor publishes.

use std::sync::Weak;

use futures::future::select_all;
use groundswell_release::definition::Port;
use tokio::sync::watch;

use super::runner::{InstanceState, InstanceStatus, RunnerKind};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ServiceState {
    /// No process runs and none is wanted.
    #[default]
    Stopped,
    /// A process is starting, and no other is serving.
    Starting,
    Running,
    /// The process exited and will be restarted after a backoff.
    Waiting,
    /// It has used up its restarts.
    GaveUp,
}

/// The serving version's instances, summed up. The state is that of the worst one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceStatus {
    pub state: ServiceState,
    /// The serving process, while there is one.
    pub pid: Option<u32>,
    /// Unexpected exits since the last switch.
    pub restarts: u32,
    /// How it ended the last time, such as "signal: 11 (SIGSEGV)".
    pub last_exit: Option<String>,
    /// The last lines of output at that time, at most 10 of at most 200 characters.
    pub last_lines: Vec<String>,
}

impl ServiceStatus {
    /// Whether it starts without having failed, as a worker does after each batch.
    pub fn starts_in_order(&self) -> bool {
        self.state == ServiceState::Starting && self.last_exit.is_none()
    }

    /// Resident memory of the serving process in bytes, asked from the kernel now.
    #[must_use]
    pub fn resident_bytes(&self) -> Option<u64> {
        super::resident_bytes(self.pid?)
    }
}

/// What runs for a component.
#[derive(Clone, Debug, Default)]
pub struct Overview {
    pub runner: Option<RunnerKind>,
    pub ports: Vec<Port>,
    /// The ports that reach only the new version, while two versions share the traffic.
    pub preview_ports: Vec<Port>,
    /// The new version's percentage of new connections during that time.
    pub share: Option<u8>,
    pub instances: Vec<WatchedInstance>,
    /// The serving version has been ready once.
    pub(super) was_ready: bool,
    /// Alive until the versions that retire have ended.
    pub(super) draining: Weak<()>,
}

/// An instance of either version, with its live status.
#[derive(Clone, Debug)]
pub struct WatchedInstance {
    pub id: String,
    pub version: String,
    pub status: watch::Receiver<InstanceStatus>,
    pub(super) is_serving: bool,
}

impl Overview {
    /// The instances of the serving version.
    pub fn serving(&self) -> impl Iterator<Item = &WatchedInstance> {
        self.instances.iter().filter(|instance| instance.is_serving)
    }

    /// Whether two versions have connections on the same ports.
    pub fn has_two_versions(&self) -> bool {
        self.draining.strong_count() > 0 || self.instances.iter().any(|instance| !instance.is_serving)
    }

    /// Sums up the serving version's instances.
    pub fn status(&self) -> ServiceStatus {
        let instances: Vec<InstanceStatus> =
            self.serving().map(|instance| instance.status.borrow().clone()).collect();
        let any = |state| instances.iter().any(|instance| instance.state == state);
        let state = if any(InstanceState::GaveUp) {
            ServiceState::GaveUp
        } else if any(InstanceState::Waiting) {
            ServiceState::Waiting
        } else if any(InstanceState::Starting) {
            ServiceState::Starting
        } else if !any(InstanceState::Running) {
            ServiceState::Stopped
        } else if self.was_ready {
            ServiceState::Running
        } else {
            ServiceState::Starting
        };

        let worst = instances
            .iter()
            .max_by_key(|instance| (instance.state != InstanceState::Running, instance.exits))
            .cloned()
            .unwrap_or_default();
        ServiceStatus {
            state,
            pid: if self.was_ready { instances.iter().find_map(|instance| instance.pid) } else { None },
            restarts: instances.iter().fold(0, |sum, instance| sum.saturating_add(instance.exits)),
            last_exit: worst.last_exit,
            last_lines: worst.last_lines,
        }
    }

    pub(super) fn publish(&self, status: &watch::Sender<ServiceStatus>) {
        status.send_if_modified(|published| {
            let current = self.status();
            let has_changed = current != *published;
            *published = current;
            has_changed
        });
    }
}

/// Keeps `status` current until the supervisor is dropped.
pub(super) async fn follow_instances(
    mut overview: watch::Receiver<Overview>,
    status: watch::Sender<ServiceStatus>,
) {
    loop {
        let mut instances = overview.borrow_and_update().instances.clone();

        // The channel of an instance that has ended would wake this loop without end.
        instances.retain(|instance| instance.status.has_changed().is_ok());
        for instance in &mut instances {
            instance.status.mark_unchanged();
        }
        overview.borrow().publish(&status);

        let changes: Vec<_> =
            instances.iter_mut().map(|instance| Box::pin(instance.status.changed())).collect();
        let has_instances = !changes.is_empty();
        tokio::select! {
            changed = overview.changed() => if changed.is_err() { return },
            _ = async { select_all(changes).await }, if has_instances => {}
        }
    }
}
