//! The part of `swell status` on this machine's own components: their versions, health, errors and warnings.

use std::fmt::Write;

use groundswell_api::components::{ComponentState, ComponentView};
use groundswell_api::messages::{AgentStatus, WrittenView};
use groundswell_explain::describe_error;
use groundswell_protocol::facts::health::Health;
use groundswell_protocol::measure::condition::AlertLevel;
use groundswell_protocol::node::record::SlotRecord;
use groundswell_protocol::node::status::{ComponentStatus, Status};
use groundswell_terminal::screen::{Screen, table};

use super::conditions;
use super::layout::{ITEMS_SHOWN, Verbosity, paragraph};
use crate::component_notes::notes;

/// If this machine has more components, only those are shown that are unwell or on trial. The fleet's table has the rest.
const WELL_SHOWN: usize = 4;

pub(super) fn render(agent: &AgentStatus, verbosity: Verbosity, screen: Screen) -> String {
    let status = &agent.node;
    let mut here = status.components.clone();
    here.retain(|component| is_listed(component, status, verbosity));
    let most = verbosity.limit(if here.len() <= WELL_SHOWN { ITEMS_SHOWN } else { 0 });
    let mut shown = notable_components(&here, &agent.components, most);

    let mut text = String::new();
    if !shown.is_empty() {
        text += &version_table(&shown, &agent.components, screen);
    }
    text += &errors(status, screen);
    text += &service_warnings(agent, screen);

    if verbosity == Verbosity::Brief {
        shown.retain(|component| !conditions::is_mended(component, agent));
    }
    paragraph(&text) + &conditions::render(&shown, &agent.components, verbosity, screen)
}

fn is_listed(component: &ComponentStatus, status: &Status, verbosity: Verbosity) -> bool {
    if component.installed.active.is_some() || component.installed.trial.is_some() {
        return true;
    }
    // The machine either only keeps its files, in case it gets a replica, or waits for its first release.
    let has_replicas = status.placement.groups.iter().any(|group| group.component == component.component);
    verbosity == Verbosity::All && !has_replicas
}

/// Picks the components that are unwell or on trial, and others up to `most` in all, and sorts them by name.
pub(super) fn notable_components(
    components: &[ComponentStatus],
    views: &[ComponentView],
    most: usize,
) -> Vec<ComponentStatus> {
    let (mut shown, well): (Vec<_>, Vec<_>) =
        components.iter().partition(|component| is_unwell(component, views));
    let (on_trial, settled): (Vec<_>, Vec<_>) =
        well.into_iter().partition(|component| component.installed.trial.is_some());

    let notable = (shown.len() + on_trial.len()).min(ITEMS_SHOWN);
    let room = most.max(notable).saturating_sub(shown.len());
    shown.extend(on_trial.into_iter().chain(settled).take(room));
    shown.sort_by_key(|component| &component.component);
    shown.into_iter().cloned().collect()
}

fn is_unwell(component: &ComponentStatus, views: &[ComponentView]) -> bool {
    component.health.as_ref().is_some_and(|report| report.health == Health::Unhealthy)
        || component.condition.as_ref().is_some_and(|condition| condition.level >= AlertLevel::Warning)
        || matches!(state_of(component, views), Some(ComponentState::Stopped | ComponentState::Failed))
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

/// Tells of components that do not run or that share traffic, and of programs that write into their version's folder.
fn service_warnings(agent: &AgentStatus, screen: Screen) -> String {
    let mut text = agent.components.iter().map(|view| notes(view, screen)).collect::<String>();
    // Older agents send only these.
    if agent.components.is_empty() {
        for service in &agent.services {
            if let Some(why) = &service.waits {
                let _ = writeln!(text, "waits   {}", screen.warn(&format!("{}: {why}", service.component)));
            }
        }
    }
    for written in &agent.written {
        let _ = writeln!(text, "writes  {}", screen.warn(&describe_written_files(written, &agent.node)));
    }
    text
}

/// What a program wrote into the folder of its version, and what to do instead.
pub(crate) fn describe_written_files(written: &WrittenView, node: &Status) -> String {
    let local = node.components.iter().find(|component| component.component == written.component);
    let version = match local.and_then(|component| component.installed.active.as_ref()) {
        Some(slot) if slot.tree == written.tree => slot.version.clone(),
        _ => written.tree.short(),
    };
    let more = match written.count.saturating_sub(written.paths.len() as u64) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    format!(
        "{} {version} writes into its version's folder: {}{more}. The next version begins without that: the program must \
         keep it in the folder that STATE_DIRECTORY names",
        written.component,
        written.paths.join(", ")
    )
}
