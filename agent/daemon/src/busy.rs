//! Finds out whether a program on this machine wants no switch now: by a file in its cache folder, or by `swell busy`.

use std::path::PathBuf;
use std::time::Duration;

use groundswell_api::components::{ComponentState, InstanceState};
use groundswell_api::messages::BusyRequest;
use groundswell_components::status::Statuses;
use groundswell_protocol::node::{Input, Node};
use groundswell_protocol::trust::names::{ComponentName, to_note};
use groundswell_running::service::{Folders, proc};
use rustix::process::Pid;
use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

const FILE: &str = "swell.busy";
/// The times of files and of processes are both rounded.
const CLOCKS_DIFFER_BY: Duration = Duration::from_millis(20);

pub(crate) struct Busy {
    data: PathBuf,
    statuses: Statuses,
    /// The end and the reason of the latest `swell busy`.
    requested: Option<(Instant, String)>,
    /// The reason that was last told to the core.
    reported: Option<String>,
}

impl Busy {
    pub(crate) fn new(data: PathBuf, statuses: Statuses) -> Self {
        Self { data, statuses, requested: None, reported: None }
    }

    pub(crate) fn set(&mut self, request: &BusyRequest) {
        let reason = if request.reason.trim().is_empty() {
            "`swell busy`".to_owned()
        } else {
            to_note(&request.reason)
        };
        self.requested = Some((Instant::now() + Duration::from_secs(request.seconds.into()), reason));
    }

    /// Returns who keeps the machine busy, if anybody does.
    pub(crate) fn reason(&self, node: &Node) -> Option<String> {
        if let Some((until, reason)) = &self.requested
            && Instant::now() < *until
        {
            return Some(reason.clone());
        }
        let component = node.components().find(|name| self.holds_file(name))?;
        Some(format!("{component}, by its {FILE}"))
    }

    /// Returns the input for the core if the reason has changed.
    pub(crate) fn update(&mut self, node: &Node) -> Option<Input<'static>> {
        let reason = self.reason(node);
        if reason == self.reported {
            return None;
        }
        self.reported.clone_from(&reason);
        Some(Input::Busy(reason))
    }

    /// A crash or a power cut leaves the file behind, so it counts only while a process runs that can have made it.
    fn holds_file(&self, name: &ComponentName) -> bool {
        let path = Folders::of(&self.data, name.as_str()).cache.join(FILE);
        let Ok(changed) = path.symlink_metadata().and_then(|file| file.modified()) else { return false };
        let file_age = changed.elapsed().unwrap_or_default();
        let since_boot = Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default();
        if file_age > since_boot {
            return false;
        }

        let Some(status) = self.statuses.get(name) else { return false };
        let view = status.borrow().view(name);
        // The files of a component without a process are used by a program that the agent does not know.
        if matches!(view.state, ComponentState::Empty | ComponentState::Installed) {
            return true;
        }
        view.instances.iter().any(|instance| match instance.pid {
            Some(pid) => age_of(pid).is_some_and(|age| age + CLOCKS_DIFFER_BY >= file_age),
            None => instance.state == InstanceState::Running,
        })
    }
}

fn age_of(pid: u32) -> Option<Duration> {
    proc::age(Pid::from_raw(pid.try_into().ok()?)?)
}
