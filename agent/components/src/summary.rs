//! The parts of a component's definition and history that other members get to see.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use groundswell_api::causes::used_components;
use groundswell_api::components::HistoryEntry;
use groundswell_api::hosts::HostPort;
use groundswell_api::output::without_output;
use groundswell_api::reports::{Downtime, Traits};
use groundswell_config::ComponentConfig;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::{Definition, SwitchMode};

use crate::record::ComponentRecord;

const ENTRIES_MAX: usize = 20;

/// What is observed, and does not follow from the definition, stays as it is in `before`.
pub(crate) fn traits(
    definition: &Definition,
    config: &ComponentConfig,
    record: &ComponentRecord,
    before: &Traits,
) -> Traits {
    let has_own_process = definition.has_process() && definition.runs.existing_unit().is_none();
    let is_root = match definition.user.as_deref() {
        Some(user) => ["root", "0"].contains(&user),
        None => rustix::process::geteuid().is_root(),
    };
    // A container's user is its image's, and the agent is meant to be root.
    let has_user = has_own_process && definition.container().is_none() && !config.agent;
    Traits {
        downtime: if record.shortage.is_some() {
            Some(Downtime::ConnectionsWait)
        } else {
            downtime_of_restart(definition)
        },
        shortage: record.shortage.clone(),
        instances: (definition.instances.min, definition.instances.max),
        tasks: definition.tasks.keys().cloned().collect(),
        settings: definition.config.clone(),
        runs_as_root: has_user && is_root,
        user: if has_user && !is_root { user_of(definition) } else { None },
        has_open_files: before.has_open_files,
        trusts_loopback: trusts_loopback(definition),
        has_old_proxy: before.has_old_proxy && definition.has_proxy(),
        is_existing_unit: definition.runs.existing_unit().is_some(),
        application: definition.application.clone(),
        uses: used_components(definition),
        ports: definition.ports.clone(),
        host_port: host_port(definition),
    }
}

/// A container that is started again cannot overlap with itself.
fn downtime_of_restart(definition: &Definition) -> Option<Downtime> {
    if definition.container().is_some_and(|container| container.keeps_files) {
        return Downtime::of(&Definition { switch: Some(SwitchMode::InTurn), ..definition.clone() });
    }
    Downtime::of(definition)
}

fn user_of(definition: &Definition) -> Option<String> {
    let agent = rustix::process::geteuid();
    // Any other agent runs all programs as itself.
    if agent.is_root() { definition.user.clone() } else { Some(agent.as_raw().to_string()) }
}

fn trusts_loopback(definition: &Definition) -> bool {
    let loopback: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    let mut networks = definition.trusted_proxies.iter().flatten();
    networks.any(|network| loopback.iter().any(|address| network.contains(*address)))
}

fn host_port(definition: &Definition) -> Option<HostPort> {
    let name = definition.host_port()?.name.clone();
    let has_proxy = definition.proxied.contains_key(&name) || definition.runs.has_proxy();
    Some(HostPort { name, has_proxy })
}

/// Returns the end of the history, without any program's output.
pub(crate) fn latest_history(record: &ComponentRecord) -> Vec<HistoryEntry> {
    // Of restarts in a row only the first and the last stay, so that a crash loop does not hide what came before it.
    let mut entries = Vec::new();
    for run in record.history.chunk_by(|entry, next| is_restart(entry) && is_restart(next)) {
        match run {
            [first, .., last] => entries.extend([first, last]),
            single => entries.extend(single),
        }
    }

    let latest = &entries[entries.len().saturating_sub(ENTRIES_MAX)..];
    latest.iter().map(|&entry| HistoryEntry { what: without_output(&entry.what), ..*entry }).collect()
}

fn is_restart(entry: &HistoryEntry) -> bool {
    entry.step == ServiceStep::HealRestart
}
