//! `swell status`: what needs attention in the fleet, what runs, and the agent's view of itself.
//!
//! The facts come from [`groundswell_explain::model`]. Each module here lays out one part, and `render` has their order.
//! Without `--all`, `sheet` keeps what fits one screen.

mod applications;
mod components;
mod conditions;
mod detail;
mod devices;
mod header;
mod health;
mod hosts;
mod layout;
mod links;
mod members;
pub mod membership;
mod notices;
mod pins;
mod replicas;
pub mod rollouts;
mod schedules;
mod sheet;
mod swarm;
#[cfg(test)]
mod tests;
mod updates;

use clap::Args;
use groundswell_api::messages::AgentStatus;
use groundswell_api::network::NoticeKind;
use groundswell_explain::health::attention::Item;
use groundswell_explain::health::components::Row;
use groundswell_explain::health::last_lines::LastLines;
use groundswell_explain::hosts::Condition;
use groundswell_explain::model::FleetModel;
use groundswell_explain::model::applications::ApplicationRow;
use groundswell_explain::model::releases::Releases;
use groundswell_explain::older_agents::{self, OlderAgents};
use groundswell_explain::schedules::ScheduleRow;
use groundswell_protocol::node::status::Status;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::truncated_list;
use groundswell_web::feed::Snapshot;
use groundswell_web::page::status_file;
use serde::Serialize;

use self::layout::{ITEMS_SHOWN, MEMBERS_SHOWN, Verbosity};
use self::sheet::{Rank, Sheet};
use crate::context::Context;
use crate::losses;

pub use self::components::describe_written_files;
pub use self::rollouts::rollout_line;

/// Shows problems, running versions and rollouts in progress
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell status
  swell status web                                 # an application or a process
  swell status web-3                               # one machine
  swell status --links --agent ssh://web-1
  swell status --json
  swell status --html > status.html")]
pub struct StatusArgs {
    /// Show only this application, process or machine
    #[arg(conflicts_with_all = ["links", "html"])]
    name: Option<String>,
    /// One machine, by name or id, even if a component has that name
    #[arg(long, value_name = "MACHINE", conflicts_with_all = ["name", "links", "html"])]
    machine: Option<String>,
    /// Show everything without truncating, including this machine's own versions and measurements
    #[arg(long)]
    all: bool,
    /// Show which members each member can reach, and how
    #[arg(long)]
    links: bool,
    /// Print a self-contained HTML page
    #[arg(long, conflicts_with = "links")]
    html: bool,
}

pub fn run(args: &StatusArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let screen = context.screen;
    let verbosity = if args.all { Verbosity::All } else { Verbosity::Brief };
    let daemon = context.daemon()?;
    if args.links {
        return links::run(&daemon, verbosity.limit(MEMBERS_SHOWN), &context.names(), screen);
    }
    if args.html {
        let snapshot = daemon.request(async |client| Snapshot::take(client).await)?;
        let page = status_file(&snapshot, &context.wording(&snapshot.agent.node));
        return Ok(CommandOutput::new(page.clone(), &serde_json::json!({ "html": page })));
    }

    let mut agent = daemon.fleet_status(&screen)?;
    daemon.add_votes(&mut agent.node, |_| true);
    if agent.membership.join.is_some() {
        // The answer to its join request says it better.
        agent.swarm.notices.retain(|notice| notice.kind != NoticeKind::TurnedAway);
    }
    let history = if members::needs_history(&agent.node) {
        // If this fails, those releases go by their ids.
        daemon.request(async |client| client.rollouts().await).unwrap_or_default()
    } else {
        Vec::new()
    };
    let wording = context.wording(&agent.node);
    let mut releases = Releases::default();
    daemon.run(async |client| groundswell_web::releases::update(&mut releases, &agent.node, client).await);
    let fleet = FleetModel::new(&agent, &history, &wording).with_releases(&releases);

    if let Some(machine) = &args.machine {
        return detail::of_machine(machine, &fleet, verbosity, context);
    }
    if let Some(name) = &args.name {
        return detail::of_component_or_machine(name, &fleet, verbosity, context);
    }

    let last_lines = health::fetch_last_lines(fleet.attention.iter(), fleet.agent, context);
    let mut sheet = Sheet::for_stdout(verbosity, screen);
    render(&mut sheet, &fleet, &last_lines);
    for why in directory_warnings(&agent.node, context) {
        sheet.add("notes", Rank::Headline, &format!("{} {why}", screen.warn("warning:")));
    }
    let report = Report {
        status: &agent,
        attention: &fleet.attention,
        older_agents: older_agents::find(&agent),
        rows: fleet.rows(),
        applications: &fleet.applications().rows,
    };
    Ok(CommandOutput::new(sheet.finish(), &report))
}

fn render(sheet: &mut Sheet, fleet: &FleetModel<'_>, last_lines: &LastLines) {
    let FleetModel { agent, wording, .. } = fleet;
    let verbosity = sheet.verbosity;
    let screen = sheet.screen;
    let status = &agent.node;
    if status.policy == 0 {
        sheet.add_list("notes", &membership::before_admission(agent, screen));
        return;
    }

    sheet.add("the fleet", Rank::Essential, &header::render(agent, wording, verbosity, screen));
    health::render(sheet, fleet, last_lines);

    let most = verbosity.limit(ITEMS_SHOWN);
    sheet.add_list("rollouts", &rollouts::render(status, wording, most, screen));
    // Hosts and schedules that are well are details of their application.
    let shows_all = verbosity == Verbosity::All;
    hosts::render(sheet, fleet, |host| shows_all || host.condition != Condition::Served);
    let is_notable = |task: &ScheduleRow| shows_all || task.has_trouble || task.warning.is_some();
    sheet.add_table("schedules", Rank::Detail, &schedules::render(fleet, is_notable, screen));
    sheet.add_list("agents", &updates::older_agents(fleet));
    let notes = [
        notices::render(agent, wording, most, screen),
        components::render(fleet, last_lines, verbosity, screen),
        members::behind(fleet, most, screen),
        pins::render(status, wording, most, screen),
        updates::render(fleet, most),
        killed_flags(status, most, screen),
        health::silence_lines(fleet),
    ];
    for lines in &notes {
        sheet.add_list("notes", lines);
    }
    sheet.add("notes", Rank::Rest, &applications::unused_line(fleet));
    sheet.add_table("replicas", Rank::Detail, &replicas::render(agent, wording, verbosity, screen));
    sheet.add_table("machines", Rank::Rest, &members::render(fleet, verbosity, screen));
}

fn killed_flags(status: &Status, most: usize, screen: Screen) -> String {
    let kills = status.kills.iter().map(|signed| &signed.kill);
    let flags: Vec<_> = kills.filter(|kill| !kill.is_lifted).map(|kill| &kill.flag).collect();
    if flags.is_empty() {
        return String::new();
    }
    let line = format!("{}: see `swell flag list`", truncated_list(&flags, most));
    format!("killed  {}\n", screen.warn(&line))
}

/// What `--json` prints.
#[derive(Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    status: &'a AgentStatus,
    attention: &'a [Item],
    older_agents: Vec<OlderAgents>,
    rows: &'a [Row],
    applications: &'a [ApplicationRow],
}

/// Returns the warnings that take the fleet directory's documents, if there are any here.
fn directory_warnings(agent: &Status, context: &Context) -> Vec<String> {
    let Ok(bundle) = context.directory.read_bundle() else { return Vec::new() };
    let mut warnings = Vec::new();
    warnings.extend(differing_directory(agent, &bundle, context));
    if bundle.fleet() == agent.fleet
        && let Some(policy) = bundle.policy(agent.policy)
    {
        warnings.extend(losses::refused_releases(agent, policy).iter().map(ToString::to_string));
    }
    warnings
}

/// Says so if the fleet directory is of another fleet, or has a change that this agent lacks.
fn differing_directory(agent: &Status, bundle: &FleetBundle, context: &Context) -> Option<String> {
    let path = context.directory.path().display();
    if bundle.fleet() != agent.fleet {
        return Some(format!("the directory {path} belongs to a different fleet than this agent"));
    }
    let policy = bundle.newest_policy().version;
    let census = bundle.census().map_or(0, |census| census.version);
    let is_ahead = agent.policy > 0 && (policy > agent.policy || census > agent.census);
    if !is_ahead {
        return None;
    }
    let sync = format!("swell fleet sync{}", context.directory_option());
    Some(format!(
        "the directory {path} has changes of keys or members that this agent lacks: `{sync}` sends them"
    ))
}
