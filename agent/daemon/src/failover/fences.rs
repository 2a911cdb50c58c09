//! Keeps the lease files of services with failover. A component that has such a file runs only under its guard.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use groundswell_components::status::Statuses;
use groundswell_protocol::time::Time;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_running::service::lease::LeaseFile;
use groundswell_running::service::watcher::Deadline;

/// What a lease file is to say, the strictest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fence {
    Barred,
    /// What an earlier agent has written stays.
    Unrenewed,
    Until(Time),
    /// It has no standbys yet. The file spares it a restart later, to get its guard.
    Unlimited,
}

pub(super) struct Fences {
    data: PathBuf,
    /// `None` stands for a component that is known to have no file.
    written: BTreeMap<ComponentName, Option<Fence>>,
    statuses: Statuses,
}

impl Fences {
    pub(super) fn new(data: &Path, statuses: Statuses) -> Self {
        Self { data: data.to_owned(), written: BTreeMap::new(), statuses }
    }

    /// Whether the component's processes end with its lease.
    pub(super) fn holds(&self, component: &ComponentName) -> bool {
        let has_deadline = matches!(self.written.get(component), Some(Some(Fence::Until(_))));
        has_deadline && self.statuses.get(component).is_some_and(|status| !status.borrow().runs_unfenced)
    }

    pub(super) fn is_stopped(&self, component: &ComponentName) -> bool {
        self.statuses.get(component).is_none_or(|status| status.borrow().is_down())
    }

    pub(super) fn has_lost_data(&self, component: &ComponentName) -> Option<bool> {
        self.statuses.get(component)?.borrow().has_lost_data
    }

    /// Whether a lease is left, which may be that of an earlier agent.
    pub(super) fn is_open(&self, component: &ComponentName) -> bool {
        let deadline = LeaseFile::of_failover(&self.data, component.as_str()).deadline();
        deadline.is_some_and(|deadline| !deadline.has_passed())
    }

    pub(super) fn apply(&mut self, wanted: &BTreeMap<ComponentName, Fence>) {
        let mut components = self.statuses.names();
        components.extend(wanted.keys().chain(self.written.keys()).cloned());
        for component in components {
            let fence = wanted.get(&component).copied();
            if self.written.get(&component) == Some(&fence) {
                continue;
            }
            if let Err(error) = self.write(&component, fence) {
                // It is tried again many times a second, and only the first failure is logged.
                if self.written.remove(&component).is_some() {
                    tracing::error!(%component, "Its lease cannot be written: {error}.");
                }
                continue;
            }

            self.written.insert(component, fence);
        }
    }

    fn write(&self, component: &ComponentName, fence: Option<Fence>) -> io::Result<()> {
        let file = LeaseFile::of_failover(&self.data, component.as_str());
        match fence {
            None => file.remove(),
            // A service that is just getting its failover goes on until its first lease.
            Some(Fence::Unrenewed) if file.exists() || !self.is_stopped(component) => Ok(()),
            Some(Fence::Barred | Fence::Unrenewed) => file.write_durably(Deadline::at(0)),
            Some(Fence::Until(until)) => file.write_durably(Deadline::at(until.0)),
            Some(Fence::Unlimited) => file.write_durably(Deadline::NEVER),
        }
    }
}
