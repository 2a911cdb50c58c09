//! The part of `swell status` on this machine's own components: errors and warnings, and with `--all` versions and health.

use std::fmt::Write;

use groundswell_api::components::{ComponentState, ComponentView, InstanceState};
use groundswell_api::messages::AgentStatus;
use groundswell_explain::health::last_lines::{LastLines, Source, Writer};
use groundswell_explain::model::FleetModel;
use groundswell_explain::{describe_error, environments};
use groundswell_operations::status::describe_written_files;
use groundswell_protocol::facts::health::Health;
use groundswell_protocol::node::record::SlotRecord;
use groundswell_protocol::node::status::{ComponentStatus, Status};
use groundswell_terminal::screen::{Screen, table};
use groundswell_units::formatting::literal;

use super::conditions;
use super::layout::{Verbosity, paragraph};
use crate::component::notes::notes_under;

pub(super) fn render(
    fleet: &FleetModel<'_>,
    last_lines: &LastLines,
    verbosity: Verbosity,
    screen: Screen,
) -> String {
    let agent = fleet.agent;
    let status = &agent.node;
    let mut text = errors(status, screen);
    let environment = environments::own_suffix(status);
    for view in &agent.components {
        if verbosity == Verbosity::All || !is_told_above(view, status, last_lines) {
            text += &notes_under(&format!("{}{environment}", view.component), view, screen);
        }
    }
    text += &service_warnings(agent, screen);
    if verbosity == Verbosity::Brief {
        return text + &unlisted_failures(fleet, screen) + &conditions::remarks(&agent.components, screen);
    }

    let mut here = status.components.clone();
    here.retain(|component| is_listed(component, status));
    if !here.is_empty() {
        text.insert_str(0, &version_table(&here, &agent.components, screen));
    }
    paragraph(&text) + &conditions::render(&here, &agent.components, screen)
}

/// Whether its note would repeat a trouble: that the program has ended, and its last line.
fn is_told_above(view: &ComponentView, status: &Status, last_lines: &LastLines) -> bool {
    let source = Source { component: view.component.clone(), node: status.node, writer: Writer::Any };
    view.state == ComponentState::Waiting
        && view.instances.iter().any(|instance| instance.state == InstanceState::Waiting)
        && last_lines.contains_key(&source)
}

/// Tells of what fails here and needs no attention, as a version on trial.
fn unlisted_failures(fleet: &FleetModel<'_>, screen: Screen) -> String {
    let status = &fleet.agent.node;
    let mut text = String::new();
    for local in &status.components {
        let Some(report) = &local.health else { continue };
        let needs_attention = fleet.attention.iter().any(|item| {
            item.component.as_ref() == Some(&local.component) && item.machines.contains(&status.node)
        });
        if report.health == Health::Unhealthy && !needs_attention {
            let line = literal(&format!("{}: {}", local.component, report.note));
            let _ = writeln!(text, "fails   {}", screen.warn(&line));
        }
    }
    text
}

fn is_listed(component: &ComponentStatus, status: &Status) -> bool {
    if component.installed.active.is_some() || component.installed.trial.is_some() {
        return true;
    }
    // The machine either only keeps its files, in case it gets a replica, or waits for its first release.
    !status.placement.groups.iter().any(|group| group.component == component.component)
}

fn state_of(component: &ComponentStatus, views: &[ComponentView]) -> Option<ComponentState> {
    views.iter().find(|view| view.component == component.component).map(|view| view.state)
}

fn version_table(components: &[ComponentStatus], views: &[ComponentView], screen: Screen) -> String {
    let version =
        |slot: &Option<SlotRecord>| slot.as_ref().map_or_else(|| "-".to_owned(), |slot| slot.version.clone());
    let rows: Vec<[String; 6]> = components
        .iter()
        .map(|component| {
            let installed = &component.installed;
            [
                component.component.to_string(),
                version(&installed.active),
                version(&installed.trial),
                version(&installed.previous),
                version(&installed.anchor),
                health(component, views),
            ]
        })
        .collect();
    table(screen, ["ON THIS NODE", "ACTIVE", "TRIAL", "PREVIOUS", "ANCHOR", "HEALTH"], &rows)
}

fn health(component: &ComponentStatus, views: &[ComponentView]) -> String {
    match state_of(component, views) {
        Some(ComponentState::Stopped) => return "stopped".to_owned(),
        Some(ComponentState::Failed) => return "FAILED".to_owned(),
        _ => {}
    }
    let Some(report) = &component.health else { return "-".to_owned() };
    let word = match report.health {
        Health::Unknown => "not known yet",
        Health::Healthy => "healthy",
        Health::Unhealthy => "UNHEALTHY",
    };
    if report.note.is_empty() { word.to_owned() } else { format!("{word}: {}", report.note) }
}

/// Lists the errors of releases that this node is still retrying, even if they are done in the fleet.
pub(super) fn errors(status: &Status, screen: Screen) -> String {
    let mut text = String::new();
    for rollout in &status.rollouts {
        if let Some(error) = rollout.local_error.as_ref().filter(|error| error.retry_in_ms.is_some()) {
            let line = format!("{} {} {}", rollout.component, rollout.version, describe_error(error));
            let _ = writeln!(text, "error   {}", screen.bad(&line));
        }
    }
    text
}

/// Tells of programs that write into their version's folder.
fn service_warnings(agent: &AgentStatus, screen: Screen) -> String {
    let mut text = String::new();
    for written in &agent.written {
        let _ = writeln!(text, "writes  {}", screen.warn(&describe_written_files(written, &agent.node)));
    }
    text
}
