//! What agents show and tell to the outside: the web page in a browser, the history, messages, traces and metrics.

mod browser;
mod forms;
mod history;
mod journald;
mod monitoring;
mod notifications;
mod page;
mod page_actions;
mod page_applications;
mod receivers;
mod visit;

use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::RolloutStatus;

use crate::support::{Fleet, component};

/// Machines with the component `web`, whose agents log in JSON. `top` goes before its section, and `end` into it.
fn begin(machines: usize, top: &str, end: &str) -> Fleet {
    Fleet::running(machines, &format!("log.format = 'json'\n{top}{}{end}", component("web")))
}

/// A version of `web` whose program is the shell script `server`.
fn publish(fleet: &Fleet, version: &str, server: &str, note: &str) {
    fleet.add_script("web", version, server, "");
    fleet.sign_and_publish(&fleet.build("web", version, &format!("--note {note}")), "");
}

fn release(fleet: &Fleet, version: &str, server: &str, note: &str, ending: Ending) -> RolloutStatus {
    publish(fleet, version, server, note);
    fleet.until_rollout(version, |one| one.ending == Some(ending))
}
