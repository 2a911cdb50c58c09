//! The limits that a keeper enforces by watching: the watchdog, and the memory of all its descendants.

use std::collections::BTreeMap;
use std::time::Duration;

use rustix::process::{Pid, getpid};
use tokio::time::{Instant, sleep_until};

use super::Confinement;
use crate::service::keeper::KillReason;
use crate::service::proc::{self, proportional, resident};
use crate::service::readiness::{has_line, is_ready_message};

const MEMORY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Limits {
    watchdog: Option<Duration>,
    /// As in systemd, the watchdog of a service that notifies begins when it is ready.
    awaits_ready: bool,
    last_ping: Instant,
    memory_max: Option<u64>,
    next_measurement: Instant,
    /// For each process of the machine, whether it descends from this one. Below a subreaper that never changes, so
    /// only new processes are looked at.
    descends: BTreeMap<i32, bool>,
}

impl Limits {
    pub(crate) fn new(confinement: &Confinement) -> Self {
        Self {
            watchdog: confinement.watchdog,
            awaits_ready: confinement.notifies,
            last_ping: Instant::now(),
            memory_max: confinement.memory_max,
            next_measurement: Instant::now() + MEMORY_INTERVAL,
            descends: BTreeMap::new(),
        }
    }

    /// Takes an sd_notify(3) message of the service, which may reset the watchdog.
    pub(crate) fn notified(&mut self, message: &[u8]) {
        let became_ready = is_ready_message(message) && self.awaits_ready;
        if became_ready {
            self.awaits_ready = false;
        }
        if became_ready || has_line(message, "WATCHDOG=1") {
            self.last_ping = Instant::now();
        }
    }

    /// Turns the watchdog off, since a service that shuts down need not send pings.
    pub(crate) fn stop_watchdog(&mut self) {
        self.watchdog = None;
    }

    /// Waits until a limit is exceeded. Cancel-safe.
    pub(crate) async fn exceeded(&mut self) -> KillReason {
        let watchdog = if self.awaits_ready { None } else { self.watchdog };
        let deadline = watchdog.and_then(|interval| self.last_ping.checked_add(interval));
        tokio::select! {
            () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => KillReason::Watchdog,
            () = self.memory_exceeded() => KillReason::Memory,
        }
    }

    async fn memory_exceeded(&mut self) {
        let Some(limit) = self.memory_max else { return std::future::pending().await };
        loop {
            sleep_until(self.next_measurement).await;
            self.next_measurement = Instant::now() + MEMORY_INTERVAL;
            let tree = self.refresh_descendants();
            let total =
                |measure: fn(i32) -> Option<u64>| tree.iter().copied().filter_map(measure).sum::<u64>();

            // The cheap measure counts too much, so the exact one must confirm it.
            if total(resident) > limit && total(proportional) > limit {
                return;
            }
        }
    }

    fn refresh_descendants(&mut self) -> Vec<i32> {
        let known = |pid: Pid| {
            let raw = pid.as_raw_nonzero().get();
            Some((raw, self.descends.get(&raw).copied().or_else(|| is_descendant(pid))?))
        };
        self.descends = proc::all_processes().filter_map(known).collect();
        self.descends.iter().filter(|(_, descends)| **descends).map(|(pid, _)| *pid).collect()
    }
}

/// Returns whether the process descends from this one, or `None` if an ancestor ended meanwhile.
fn is_descendant(mut pid: Pid) -> Option<bool> {
    while let Some(parent) = Pid::from_raw(proc::stat(pid)?.parent) {
        if parent == getpid() {
            return Some(true);
        }
        pid = parent;
    }
    Some(false)
}
