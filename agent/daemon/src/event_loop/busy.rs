//! Finds out whether a program on this machine wants no switch now: by a file in its cache folder, or by a call.

use std::time::{Duration, SystemTime};

use groundswell_api::messages::BusyRequest;
use groundswell_protocol::node::Input;
use groundswell_protocol::trust::names::to_note;
use groundswell_running::service::Folders;
use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

use super::Agent;

const FILE: &str = "swell.busy";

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
        called.map(|(_, by)| by.clone()).or_else(|| {
            // A power cut leaves the file behind.
            let running = Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default();
            let booted = SystemTime::now().checked_sub(running).unwrap_or(SystemTime::UNIX_EPOCH);
            let has_file = |name: &str| {
                let found = Folders::of(&self.config.data, name).cache.join(FILE).symlink_metadata();
                found.and_then(|file| file.modified()).is_ok_and(|changed| changed >= booted)
            };
            self.node
                .components()
                .find(|name| has_file(name.as_str()))
                .map(|name| format!("{name}, by its {FILE}"))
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
