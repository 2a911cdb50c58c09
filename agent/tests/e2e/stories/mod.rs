//! Services with a definition on real agents, which `tests/systemd/run` repeats on systemd.

mod boot;
mod catching_up;
mod checks;

mod definitions;
mod freezing;
mod healing;
mod limits;
mod maintenance;
mod many;
mod measuring;
mod models;
mod resting;
mod scaling;
mod settings;
mod state;

use std::net::SocketAddr;

use groundswell_api::components::{ComponentState, ComponentView};
use groundswell_components::record::ComponentRecord;
use groundswell_protocol::node::status::RolloutStatus;

use crate::support::{Fleet, SWELL, component, free_address, until};

/// Machines with the components `db` and `web`. `web` holds more lines for the latter in `agent.toml`.
fn begin(machines: usize, web: &str) -> Fleet {
    Fleet::running(machines, &format!("{}{}{web}", component("db"), component("web")))
}

/// All of these are about the first machine.
impl Fleet {
    #[track_caller]
    fn until_stopped(&self, version: &str) -> RolloutStatus {
        self.until_rollout(version, |rollout| rollout.stopped_why.is_some())
    }

    #[track_caller]
    fn until_web(&self, what: &str, holds: impl Fn(&ComponentView) -> bool) -> ComponentView {
        until(what, || {
            let views = self.machine(0).status()?.components;
            views.into_iter().find(|view| view.component.as_str() == "web" && holds(view))
        })
    }

    /// Returns the pid of its only instance.
    #[track_caller]
    fn until_web_runs(&self, version: &str) -> u32 {
        let runs = |view: &ComponentView| {
            view.state == ComponentState::Running
                && view.instances.len() == 1
                && view.instances[0].version == version
        };
        self.until_web(version, runs).instances[0].pid.expect("a process")
    }

    #[track_caller]
    fn until_history(&self, words: &str) {
        until(words, || {
            let history = ComponentRecord::read(&self.data(""), "web").ok()?.history;
            history.into_iter().find(|entry| entry.what.contains(words))
        });
    }
}

/// The demo's service on a free port: its address, script and definition.
fn http_service() -> (SocketAddr, String, String) {
    let address = free_address();
    (
        address,
        format!("exec {SWELL} demo-service ."),
        format!("ports = {{ http = '{address}' }}\nready = {{ http = '/health' }}\n"),
    )
}
