//! `swell status NAME`: one component on all its machines, or one machine with all its components.

use std::fmt::Write;

use groundswell_explain::health::attention::Item;
use groundswell_explain::health::components::{Figure, Installation, coverage};
use groundswell_explain::health::member;
use groundswell_explain::health::operation::Verb;
use groundswell_explain::health::resources;
use groundswell_protocol::identity::NodeId;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::screen::{CommandOutput, Screen, literal, table};
use groundswell_units::formatting::when;
use serde_json::json;

use super::health::{Overview, render_item, render_rows};
use super::{MEMBERS_SHOWN, StatusArgs};
use crate::context::Context;
use crate::members::Named;
use crate::orders::{find_member, no_such_component};

pub(super) fn run(
    args: &StatusArgs,
    overview: &Overview<'_>,
    context: &Context,
) -> Result<CommandOutput, CliError> {
    let name = args.name.as_deref().map(|name| name.trim().to_lowercase());
    let released = overview.agent.node.rollouts.iter().map(|one| &one.component);
    let mut known = overview.rows.iter().map(|row| &row.component).chain(released);
    if let Some(name) = name.as_ref().filter(|name| known.any(|one| one.as_str() == *name)) {
        return Ok(component(name, overview, args.all, context.screen));
    }
    match (
        find_member(
            args.machine.as_ref().or(name.as_ref()).map_or("", |text| text),
            &overview.agent.node,
            context,
        ),
        name,
    ) {
        (Ok(found), _) => Ok(machine(&found, overview, context.screen)),
        (Err(error), Some(name)) if error.code == Code::NotFound => {
            let what = format!("no component or machine is {name:?}");
            Err(CliError {
                what,
                todo: no_such_component(&name, overview.agent).todo,
                why: format!("as machines {}", error.why),
                ..error
            })
        }
        (Err(error), _) => Err(error),
    }
}

fn items(all: &[&Item], overview: &Overview<'_>, screen: Screen) -> String {
    all.iter().map(|item| render_item(item, overview.wording, screen) + "\n").collect()
}

fn installations(heading: &str, all: &[(String, &Installation<'_>)], screen: Screen) -> String {
    let cells = |(name, one): &(String, &Installation<'_>)| {
        let figure = |figure: Figure| figure.describe(&one.figures());
        [
            literal(name),
            literal(one.version.unwrap_or("-")),
            one.standing.describe().to_owned(),
            one.report.map_or_else(|| "-".to_owned(), |report| report.restarts.to_string()),
            figure(Figure::Requests),
            figure(Figure::Errors),
            figure(Figure::Latency),
            figure(Figure::Memory),
            literal(one.report.map_or("as it last told", |report| &report.note)),
        ]
    };
    let heading = [heading, "VERSION", "STATE", "RESTARTS", "REQUESTS", "ERRORS", "P95", "MEMORY", "NOTE"];
    if all.is_empty() {
        String::new()
    } else {
        table(screen, heading, &all.iter().map(cells).collect::<Vec<_>>())
    }
}

fn to_json(all: &[(String, &Installation<'_>)]) -> Vec<serde_json::Value> {
    let each = all.iter().map(|(_, one)| {
        json!({ "node": one.node(), "machine": one.member.enrolment.description.name, "component": one.component,
                "version": one.version, "state": one.standing, "report": one.report })
    });
    each.collect()
}

fn component(name: &str, overview: &Overview<'_>, shows_all: bool, screen: Screen) -> CommandOutput {
    let attention = overview.attention.iter().filter(|item| item.concerns(name, overview.installations));
    let attention: Vec<_> = attention.collect();
    let rows: Vec<_> = overview.rows.iter().filter(|row| row.component.as_str() == name).collect();
    let own = overview.installations.iter().filter(|one| one.component.as_str() == name);
    let mut all: Vec<_> = own.map(|one| (overview.wording.machine(&one.node()), one)).collect();
    all.sort_by(|(name, one), (other_name, other)| (one.standing, name).cmp(&(other.standing, other_name)));
    let (shown, rest) = all.split_at(if shows_all { all.len() } else { all.len().min(MEMBERS_SHOWN) });
    let mut text = items(&attention, overview, screen) + &render_rows(rows.iter().copied(), screen) + "\n";
    text += &installations("MACHINE", shown, screen);
    text.extend(
        (!rest.is_empty())
            .then(|| screen.faint(&format!("and {} more: --all shows them", rest.len())) + "\n"),
    );
    text.extend(
        coverage(overview.agent)
            .filter(|_| all.iter().any(|(_, one)| one.report.is_none()))
            .map(|words| literal(&words) + "\n"),
    );
    if let Some(report) = all.iter().find_map(|(_, one)| one.report) {
        let settings: Vec<String> = report.traits.settings.iter().map(ToString::to_string).collect();
        for (label, list) in [
            ("settings", settings),
            ("tasks", report.traits.tasks.clone()),
            ("not watched:", Vec::from_iter(report.unwatched.clone())),
        ] {
            text.extend((!list.is_empty()).then(|| format!("{label:8} {}\n", literal(&list.join(", ")))));
        }
    }
    CommandOutput::new(text, &json!({ "attention": attention, "rows": rows, "machines": to_json(&all) }))
}

fn machine(found: &Named, overview: &Overview<'_>, screen: Screen) -> CommandOutput {
    let Overview { agent, wording, .. } = overview;
    let node = found.node;
    let attention: Vec<&Item> =
        overview.attention.iter().filter(|item| item.machines.contains(&node)).collect();
    let report = agent.health.report_of(&node);
    let enrolment = member(&agent.node, &node).map(|member| &member.enrolment);
    let labels =
        enrolment.iter().flat_map(|one| [("zone", &one.zone), ("ring", &one.ring), ("class", &one.class)]);
    let labels: String = labels
        .filter(|(_, value)| !value.is_empty())
        .map(|(key, value)| format!("   {key} {value}"))
        .collect();
    let mut text = items(&attention, overview, screen)
        + &format!("machine {}{}\n", screen.strong(&found.with_id()), literal(&labels));
    if let Some(report) = report {
        let started =
            (report.started_unix_ms.saturating_add_signed(report.clock_ahead_ms.saturating_neg())) / 1000;
        let _ = writeln!(text, "agent   {}, started {}", literal(&report.agent), when(started, wording.now));
        for (label, line) in resources::describe(report) {
            let _ = writeln!(text, "{:7} {}", label.to_lowercase(), literal(&line));
        }
        let linked: Vec<NodeId> = report.routes.iter().map(|route| route.node).collect();
        let _ = writeln!(
            text,
            "links   {}",
            if linked.is_empty() { "none".to_owned() } else { wording.machines(&linked) }
        );
        text.extend(
            report.warnings.iter().map(|warning| format!("warning {}\n", screen.warn(&literal(warning)))),
        );
    } else {
        text += "it has sent no report; this is what it ran when it was last heard\n";
    }
    let own = overview.installations.iter().filter(|one| one.node() == node);
    let mut all: Vec<_> = own.map(|one| (one.component.to_string(), one)).collect();
    all.sort_by_key(|(_, one)| one.standing);
    text.extend((!all.is_empty()).then(|| format!("\n{}", installations("COMPONENT", &all, screen))));
    let tasks = all.iter().flat_map(|(_, one)| one.operations(wording)).filter(|one| one.verb == Verb::Task);
    if let tasks @ [_, ..] =
        &tasks.map(|task| format!("task    {}\n", literal(&task.command_line()))).collect::<Vec<_>>()[..]
    {
        text += &format!("\n{}", tasks.concat());
    }
    CommandOutput::new(
        text,
        &json!({ "attention": attention, "machine": found, "report": report, "components": to_json(&all) }),
    )
}
