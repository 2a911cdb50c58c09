//! `swell status NAME`: an application or one process on all its machines, or one machine with all its components.

use std::fmt::Write;

use groundswell_api::reports::{ComponentReport, MachineReport};
use groundswell_explain::Wording;
use groundswell_explain::health::attention::Item;
use groundswell_explain::health::components::{Figure, Installation, coverage};
use groundswell_explain::health::operation::Verb;
use groundswell_explain::health::resources;
use groundswell_explain::model::{ComponentDetail, FleetModel, MachineDetail};
use groundswell_operations::context::Context;
use groundswell_operations::orders::{find_member, no_such_component};
use groundswell_protocol::identity::NodeId;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::formatting::literal;
use serde_json::json;

use super::health::{add_items, fetch_last_lines, render_rows};
use super::layout::Verbosity;
use super::rollouts::rollout_line;
use super::sheet::{Rank, Sheet};

pub(super) fn of_component_or_machine(
    name: &str,
    fleet: &FleetModel<'_>,
    verbosity: Verbosity,
    context: &Context,
    screen: Screen,
) -> Result<CommandOutput, Problem> {
    let name = name.trim().to_lowercase();
    if let Some(component) = fleet.component(&name) {
        return Ok(of_component(&name, &component, fleet, verbosity, context, screen));
    }
    match of_machine(&name, fleet, verbosity, context, screen) {
        Err(error) if error.kind == ProblemKind::NotFound => Err(Problem::not_found(
            format!("no component or machine is {name:?}"),
            format!("as machines {}", error.why),
            no_such_component(&name, fleet.agent).todo,
        )),
        other => other,
    }
}

fn of_component(
    name: &str,
    component: &ComponentDetail<'_>,
    fleet: &FleetModel<'_>,
    verbosity: Verbosity,
    context: &Context,
    screen: Screen,
) -> CommandOutput {
    let ComponentDetail { attention, applications, rows, installations, report } = component;
    let mut sheet = sheet_with_items(attention, fleet, verbosity, context, screen);
    for rollout in &fleet.agent.node.rollouts {
        let is_its_own =
            rollout.component.as_str() == name || rows.iter().any(|row| row.component == rollout.component);
        // While it runs nowhere, a rollout that has ended says why.
        if is_its_own && (rollout.ending.is_none() || rows.is_empty()) {
            sheet.add("rollouts", Rank::Headline, &rollout_line(rollout, screen));
        }
    }
    super::applications::add_details(&mut sheet, applications);
    sheet.add_table("processes", Rank::Headline, &render_rows(rows.iter().copied(), fleet, screen));

    let has_several = component.has_several_processes();
    let name = |installation: &Installation<'_>| {
        let machine = fleet.wording.machine(&installation.node());
        if has_several { format!("{} on {machine}", installation.component) } else { machine }
    };
    let heading = if has_several { "PROCESS" } else { "MACHINE" };
    sheet.add_table("machines", Rank::Headline, &installation_table(heading, name, installations, screen));
    super::hosts::render(&mut sheet, fleet, |host| rows.iter().any(|row| row.component == host.component));
    let tasks = super::schedules::render(
        fleet,
        |task| rows.iter().any(|row| row.component == task.component),
        screen,
    );
    sheet.add_table("schedules", Rank::Headline, &tasks);

    let lacks_reports = installations.iter().any(|installation| installation.report.is_none());
    if lacks_reports && let Some(coverage) = coverage(fleet.agent) {
        sheet.add_list("notes", &literal(&coverage));
    }
    if let Some(report) = report {
        sheet.add_list("notes", &component_lines(report));
    }

    let json = json!({
        "attention": attention, "applications": applications, "rows": rows, "machines": to_json(installations),
    });
    CommandOutput::new(sheet.finish(), &json)
}

fn component_lines(report: &ComponentReport) -> String {
    let mut text = String::new();
    if !report.traits.tasks.is_empty() {
        let _ = writeln!(text, "tasks    {}", literal(&report.traits.tasks.join(", ")));
    }
    if let Some(unwatched) = &report.unwatched {
        let _ = writeln!(text, "not watched: {}", literal(unwatched));
    }
    text
}

pub(super) fn of_machine(
    name: &str,
    fleet: &FleetModel<'_>,
    verbosity: Verbosity,
    context: &Context,
    screen: Screen,
) -> Result<CommandOutput, Problem> {
    let machine = find_member(name, &fleet.agent.node, context)?;
    let MachineDetail { attention, labels, installations, report } = fleet.machine(machine.node);

    let mut sheet = sheet_with_items(&attention, fleet, verbosity, context, screen);
    let labels: String = labels.iter().map(|(key, value)| format!("   {key} {value}")).collect();
    let mut text = format!("machine {}{}\n", screen.strong(&machine.with_id()), literal(&labels));
    match report {
        Some(report) => text += &machine_lines(report, fleet.wording, screen),
        None => text += "it has sent no report; this is what it ran when it was last heard\n",
    }
    for line in text.lines() {
        sheet.add("the machine", Rank::Detail, line);
    }

    let shown = if verbosity == Verbosity::All {
        installations.clone()
    } else {
        fleet.without_accessories(&installations)
    };
    let component_name = |installation: &Installation<'_>| installation.component.to_string();
    sheet.add_table(
        "components",
        Rank::Headline,
        &installation_table("COMPONENT", component_name, &shown, screen),
    );
    sheet.add_list("tasks", &task_lines(&installations, fleet.wording));

    let components = to_json(&installations);
    let json =
        json!({ "attention": attention, "machine": machine, "report": report, "components": components });
    Ok(CommandOutput::new(sheet.finish(), &json))
}

fn machine_lines(report: &MachineReport, wording: &Wording, screen: Screen) -> String {
    let mut text = format!("agent   {}\n", literal(&resources::describe_agent(report, wording.now)));
    for (label, line) in resources::describe(report) {
        let _ = writeln!(text, "{:7} {}", label.to_lowercase(), literal(&line));
    }

    let linked: Vec<NodeId> = report.routes.iter().map(|route| route.node).collect();
    let links = if linked.is_empty() { "none".to_owned() } else { wording.machines(&linked) };
    let _ = writeln!(text, "links   {links}");
    for warning in &report.warnings {
        let _ = writeln!(text, "warning {}", screen.warn(&literal(warning)));
    }
    text
}

fn task_lines(installations: &[Installation<'_>], wording: &Wording) -> String {
    let operations = installations.iter().flat_map(|installation| installation.operations(wording));
    let tasks = operations.filter(|operation| operation.verb == Verb::Task);
    tasks.map(|task| format!("task    {}\n", literal(&task.command_line()))).collect()
}

fn sheet_with_items(
    items: &[&Item],
    fleet: &FleetModel<'_>,
    verbosity: Verbosity,
    context: &Context,
    screen: Screen,
) -> Sheet {
    let last_lines = fetch_last_lines(items.iter().copied(), fleet.agent, context, screen);
    let mut sheet = Sheet::for_stdout(verbosity, screen);
    add_items(&mut sheet, items.iter().copied(), fleet, &last_lines);
    sheet
}

/// Returns a table whose first column has `heading` and is filled by `name`, or nothing without installations.
fn installation_table(
    heading: &str,
    name: impl Fn(&Installation<'_>) -> String,
    installations: &[Installation<'_>],
    screen: Screen,
) -> String {
    if installations.is_empty() {
        return String::new();
    }
    let mut rows = Vec::new();
    for installation in installations {
        let figures = installation.figures();
        rows.push([
            literal(&name(installation)),
            literal(installation.version.unwrap_or("-")),
            installation.standing.describe().to_owned(),
            installation.report.map_or_else(|| "-".to_owned(), |report| report.restarts.to_string()),
            Figure::Requests.describe(&figures),
            Figure::Errors.describe(&figures),
            Figure::Latency.describe(&figures),
            Figure::Memory.describe(&figures),
            literal(installation.note()),
        ]);
    }
    let headings = [heading, "VERSION", "STATE", "RESTARTS", "REQUESTS", "ERRORS", "P95", "MEMORY", "NOTE"];
    table(screen, headings, &rows)
}

fn to_json(installations: &[Installation<'_>]) -> Vec<serde_json::Value> {
    let objects = installations.iter().map(|installation| {
        json!({
            "node": installation.node(),
            "machine": installation.member.enrolment.description.name,
            "component": installation.component,
            "version": installation.version,
            "state": installation.standing,
            "report": installation.report,
        })
    });
    objects.collect()
}
