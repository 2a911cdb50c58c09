//! Finds out whether a program on this machine wants no switch now: by a file in its cache folder, or by a call.

use std::time::Duration;

use groundswell_api::components::{ComponentState, InstanceState};
use groundswell_api::messages::BusyRequest;
use groundswell_protocol::node::Input;
use groundswell_protocol::trust::names::{ComponentName, to_note};
use groundswell_running::service::{Folders, proc};
use rustix::process::Pid;
use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

use super::Agent;

const FILE: &str = "swell.busy";
/// The times of files and of processes are both rounded.
const CLOCKS_DIFFER_BY: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct Busy {
    call: Option<(Instant, String)>,
    /// As last told to the core.
    told: Option<String>,
}

impl Agent {
    pub(super) fn set_busy(&mut self, request: &BusyRequest) {
        let by = if request.reason.trim().is_empty() {
            "`swell busy`".to_owned()
        } else {
            to_note(&request.reason)
        };
        self.busy.call = Some((Instant::now() + Duration::from_secs(request.seconds.into()), by));
        self.update_busy();
    }

    pub(super) fn who_is_busy(&self) -> Option<String> {
        let called = self.busy.call.as_ref().filter(|(until, _)| Instant::now() < *until);
        if let Some((_, by)) = called {
            return Some(by.clone());
        }
        let busy = self.node.components().find(|name| self.holds_file(name))?;
        Some(format!("{busy}, by its {FILE}"))
    }

    /// A crash or a power cut leaves the file behind, so it counts only while a process runs that can have made it.
    fn holds_file(&self, name: &ComponentName) -> bool {
        let path = Folders::of(&self.config.data, name.as_str()).cache.join(FILE);
        let Ok(changed) = path.symlink_metadata().and_then(|file| file.modified()) else { return false };
        let file_age = changed.elapsed().unwrap_or_default();
        let since_boot = Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default();
        if file_age > since_boot {
            return false;
        }
        let Some(view) = self.components.list().into_iter().find(|view| view.component == *name) else {
            return false;
        };
        // The files of a component without a process are used by a program that the agent does not know.
        if matches!(view.state, ComponentState::Empty | ComponentState::Installed) {
            return true;
        }
        view.instances.iter().any(|instance| match instance.pid {
            Some(pid) => age_of(pid).is_some_and(|age| age + CLOCKS_DIFFER_BY >= file_age),
            None => instance.state == InstanceState::Running,
        })
    }

    pub(super) fn update_busy(&mut self) {
        let by = self.who_is_busy();
        if by != self.busy.told {
            self.busy.told.clone_from(&by);
            self.feed(Input::Busy(by));
        }
    }
}

fn age_of(pid: u32) -> Option<Duration> {
    proc::age(Pid::from_raw(pid.try_into().ok()?)?)
}
