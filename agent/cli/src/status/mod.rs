//! `swell status`: what needs attention in the fleet, what runs, and the agent's view of itself.

mod conditions;
mod detail;
mod devices;
mod health;
mod links;
mod members;
pub mod membership;
mod pins;
mod replicas;
pub mod rollouts;
mod swarm;

use std::fmt::Write;

use clap::Args;
use groundswell_api::components::{ComponentState, ComponentView};
use groundswell_api::messages::{AgentStatus, WrittenView};
use groundswell_api::network::NoticeKind;
use groundswell_api::rollouts::RolloutRecord;
use groundswell_explain::describe::describe_waiting;
use groundswell_explain::devices::machines_reached;
use groundswell_explain::gates::wrong_clocks;
use groundswell_explain::health::attention::Item;
use groundswell_explain::health::components::{Row, installations};
use groundswell_explain::{Wording, describe_error, missing_lines};
use groundswell_protocol::facts::health::Health;
use groundswell_protocol::measure::condition::AlertLevel;
use groundswell_protocol::node::record::{Ending, SlotRecord};
use groundswell_protocol::node::status::{ComponentStatus, RolloutStatus, Signing, Status};
use groundswell_protocol::rollout::quorum::Quorum;
use groundswell_terminal::failure::CliError;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::formatting::{bar, bytes, count, truncated_list, when};
use groundswell_web::feed::Snapshot;
use groundswell_web::page::status_file;
use serde::Serialize;

use crate::component_notes::notes;
use crate::context::Context;
use crate::members::Named;

/// Members shown without --all.
const MEMBERS_SHOWN: usize = 32;
/// Components, live rollouts and pins shown without --all, each.
const ITEMS_SHOWN: usize = 12;
/// If this machine has more, only those are shown that are unwell or on trial. The fleet's table has the rest.
const OWN_SHOWN: usize = 4;
const BAR_WIDTH: u32 = 20;

/// Shows what needs attention, what runs, and live rollouts
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell status
  swell status web                                 # one component
  swell status web-3                               # one machine
  swell status --links --agent ssh://web-1
  swell status --json
  swell status --html > status.html")]
pub struct StatusArgs {
    /// A component or a machine, to show only that
    #[arg(conflicts_with_all = ["links", "html"])]
    name: Option<String>,
    /// One machine, by name or id, even if a component has that name
    #[arg(long, value_name = "MACHINE", conflicts_with_all = ["name", "links", "html"])]
    machine: Option<String>,
    /// Show all members, components, rollouts and pins, and this agent's own numbers
    #[arg(long)]
    all: bool,
    /// Ask each member whom it reaches, and how
    #[arg(long)]
    links: bool,
    /// Print a web page that needs no server
    #[arg(long, conflicts_with = "links")]
    html: bool,
}

pub fn run(args: &StatusArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let screen = context.screen;
    let most = if args.all { usize::MAX } else { MEMBERS_SHOWN };
    let daemon = context.daemon()?;
    if args.links {
        return links::run(&daemon, most, &context.names(), screen);
    }
    if args.html {
        let snapshot = daemon.request(async |client| Snapshot::take(client).await)?;
        let page = status_file(&snapshot, &context.wording(&snapshot.agent.node));
        return Ok(CommandOutput::new(page.clone(), &serde_json::json!({ "html": page })));
    }
    let mut status = daemon.fleet_status(screen)?;
    if status.membership.join.is_some() {
        // The answer to its join request says it better.
        status.swarm.notices.retain(|notice| notice.kind != NoticeKind::TurnedAway);
    }
    // Without it those releases go by their ids.
    let history = match members::needs_history(&status.node) {
        true => daemon.request(async |client| client.rollouts().await).unwrap_or_default(),
        false => Vec::new(),
    };
    let wording = context.wording(&status.node);
    let installations = installations(&status, &history);
    let overview = health::Overview::of(&status, &installations, &wording);
    if args.name.is_some() || args.machine.is_some() {
        return detail::run(args, &overview, context);
    }
    let mut text = render(&overview, &history, args.all, screen);
    text.extend(
        differing_directory(&status.node, context).map(|why| format!("{} {why}\n", screen.warn("warning:"))),
    );
    Ok(CommandOutput::new(
        text,
        &Report { status: &status, attention: &overview.attention, rows: &overview.rows },
    ))
}

#[derive(Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    status: &'a AgentStatus,
    attention: &'a [Item],
    rows: &'a [Row],
}

/// Says so if the fleet directory is of another fleet, or has a change that this agent lacks.
fn differing_directory(agent: &Status, context: &Context) -> Option<String> {
    let bundle = context.directory.read_bundle().ok()?;
    let path = context.directory.path().display();
    if bundle.fleet() != agent.fleet {
        return Some(format!("the directory {path} is of another fleet than this agent"));
    }
    let policy = bundle.newest_policy().version;
    let census = bundle.census().map_or(0, |census| census.version);
    (agent.policy > 0 && (policy > agent.policy || census > agent.census)).then(|| {
        let sync = format!("swell fleet sync{}", context.directory_option());
        format!(
            "the directory {path} is ahead, with policy {policy} and census {census}: `{sync}` sends them"
        )
    })
}

fn render(
    overview: &health::Overview<'_>,
    history: &[RolloutRecord],
    shows_all: bool,
    screen: Screen,
) -> String {
    let agent = overview.agent;
    let status = &overview.agent.node;
    let wording = overview.wording;
    if status.policy == 0 {
        return membership::before_admission(agent, screen);
    }
    let most = if shows_all { usize::MAX } else { ITEMS_SHOWN };
    let mut text = header(agent, screen, wording, shows_all);
    text.push_str(&overview.render(shows_all, screen));
    let mut own = warnings(agent, screen, wording, most);
    own.extend(wrong_clocks(status, wording).map(|clocks| format!("clocks  {}\n", screen.warn(&clocks))));
    text.extend((!own.is_empty()).then(|| format!("\n{own}")));
    // It only keeps the files of some, in case it gets a replica, and waits for the first release of others.
    let is_here = |one: &&ComponentStatus| {
        one.installed.active.is_some()
            || one.installed.trial.is_some()
            || shows_all && status.placement.groups.iter().all(|group| group.component != one.component)
    };
    let here: Vec<ComponentStatus> = status.components.iter().filter(is_here).cloned().collect();
    let shown = notable_components(
        &here,
        &agent.components,
        if shows_all || here.len() <= OWN_SHOWN { most } else { 0 },
    );
    let table = (!shown.is_empty()).then(|| components(&shown, &agent.components, screen));
    let own = [table.unwrap_or_default(), errors(status, screen), service_warnings(agent, screen)].concat();
    text.extend((!own.is_empty()).then(|| format!("\n{own}")));
    let current: Vec<_> =
        shown.into_iter().filter(|one| shows_all || !conditions::is_mended(one, agent)).collect();
    text.push_str(&conditions::render(&current, &agent.components, shows_all, screen));
    text.push_str(&replicas::render(&status.placement, wording, shows_all, screen));
    text.push_str(&rollouts::render(status, wording, most, screen));
    text.push_str(&members::behind(status, &overview.attention, wording, most, screen));
    text.push_str(&pins::render(status, wording, most, screen));
    let killed = status.kills.iter().filter(|one| !one.kill.is_lifted).map(|one| one.kill.flag.clone());
    if let killed @ [_, ..] = &killed.collect::<Vec<_>>()[..] {
        text += &format!(
            "killed  {}\n",
            screen.warn(&format!("{}: see `swell flag list`", truncated_list(killed, most)))
        );
    }
    text.push('\n');
    text.push_str(&members::render(agent, &wording.names, history, shows_all, screen));
    text
}

/// Those that are unwell or on trial, and others up to `most` in all. Sorted by name.
fn notable_components(all: &[ComponentStatus], views: &[ComponentView], most: usize) -> Vec<ComponentStatus> {
    let is_unwell = |one: &ComponentStatus| {
        let is_down =
            |view: &ComponentView| matches!(view.state, ComponentState::Stopped | ComponentState::Failed);
        one.health.as_ref().is_some_and(|report| report.health == Health::Unhealthy)
            || one.condition.as_ref().is_some_and(|condition| condition.level >= AlertLevel::Warning)
            || views.iter().any(|view| view.component == one.component && is_down(view))
    };
    let (mut shown, mut others): (Vec<_>, Vec<_>) = all.iter().partition(|one| is_unwell(one));
    others.sort_by_key(|one| one.installed.trial.is_none());
    let most = most.max(
        ITEMS_SHOWN.min(shown.len() + others.iter().filter(|one| one.installed.trial.is_some()).count()),
    );
    shown.extend(others.into_iter().take(most.saturating_sub(shown.len())));
    shown.sort_by_key(|one| &one.component);
    shown.into_iter().cloned().collect()
}

fn header(agent: &AgentStatus, screen: Screen, wording: &Wording, shows_all: bool) -> String {
    let status = &agent.node;
    let now = wording.now;
    let mut text = String::new();
    let linked = status.members.iter().filter(|member| member.linked).count();
    let policy = when(status.policy_expires, now);
    let policy = if status.policy_expires <= now {
        screen.warn(&format!("expired {policy}: rotate it with `swell fleet rotate`"))
    } else {
        format!("expires {policy}")
    };
    let name = screen.strong(&status.fleet_name);
    let _ = writeln!(
        text,
        "fleet   {name} {}   policy {} {policy}   census {}",
        status.fleet.0.short(),
        status.policy,
        status.census
    );
    let _ = writeln!(
        text,
        "node    {}   {}   {}{linked} linked",
        screen.strong(&Named::of(status.node, &wording.names).with_id()),
        signing(status.signing, screen),
        members::heard(status),
    );
    if !shows_all {
        return text;
    }
    let _ = writeln!(text, "jury    {}", guarantee(&status.quorum));
    let _ = writeln!(
        text,
        "agent   {}   start {}   process {}, started {}   {} of memory",
        agent.version,
        status.boot,
        agent.pid,
        when(agent.started_unix_ms / 1000, now),
        bytes(agent.counters.resident_bytes),
    );
    let _ = writeln!(
        text,
        "peers   sent {}, received {}",
        bytes(agent.counters.link_sent_bytes),
        bytes(agent.counters.link_received_bytes),
    );
    text + &swarm::numbers(&agent.swarm, screen)
}

/// What goes on or is wrong on this machine, besides its components.
fn warnings(agent: &AgentStatus, screen: Screen, wording: &Wording, most: usize) -> String {
    let status = &agent.node;
    let now = wording.now;
    let mut text = String::new();
    let mut transfers: Vec<_> = agent.transfers.iter().collect();
    transfers.sort_by_key(|transfer| transfer.missing_blobs == 0);
    let (transfers, hidden) = transfers.split_at(transfers.len().min(most));
    for transfer in transfers {
        let _ = writeln!(
            text,
            "fetch   {}   {} of {} from {}",
            transfer.rollout.0.short(),
            bytes(transfer.done_bytes),
            bytes(transfer.bytes),
            count(transfer.peers, "peer")
        );
        for line in missing_lines(transfer) {
            let _ = writeln!(text, "missing {}", screen.warn(&line));
        }
    }
    if !hidden.is_empty() {
        let _ = writeln!(
            text,
            "fetch   {}",
            screen.faint(&format!("and {} more: --all shows them", hidden.len()))
        );
    }
    text.push_str(&swarm::warnings(&agent.swarm, screen));
    text.push_str(&devices::lines(agent, wording, most, screen));
    text.push_str(&wording.names.add_names(&membership::lines(agent, screen)));
    text.push_str(&crate::maintenance::problems(&agent.maintenance, now, screen));
    text.extend(agent.output_warnings().iter().map(|warning| format!("alarm   {}\n", screen.bad(warning))));
    for newer in &status.needs_agent {
        let line = format!("update  {} needs agent ≥ {}: this one takes no part", newer.name, newer.needs);
        let _ = writeln!(text, "{}", screen.warn(&line));
    }
    if status.conflict {
        let _ = writeln!(
            text,
            "{}",
            screen.bad("alarm   two policies or censuses of one version are signed: a key is misused")
        );
    }
    text
}

fn signing(signing: Signing, screen: Screen) -> String {
    match signing {
        Signing::Yes => "may sign".to_owned(),
        Signing::Recovering { heard, needed } => screen
            .warn(&format!("may not sign yet: heard from {heard} of {needed} electors since it started")),
        Signing::NotEnrolled => screen.warn("may not sign: it is in no census"),
        Signing::Cloned => {
            screen.bad("may not sign: another machine uses its key; give one of them a new one (`swell join TOKEN --new-key`)")
        }
    }
}

/// Describes the faults that a jury of this size tolerates.
fn guarantee(quorum: &Quorum) -> String {
    let Quorum { jurors, faulty, quorum } = *quorum;
    match jurors {
        0 | 1 => "1 juror: local revert only, nobody else judges".to_owned(),
        2 => "2 jurors: both needed".to_owned(),
        3 => format!("3 jurors, {quorum} must agree: one crash is tolerated, no liar"),
        4 | 5 => format!("{jurors} jurors, {quorum} must agree: one liar or crash is tolerated"),
        _ => format!(
            "{jurors} jurors, {quorum} must agree: {} may lie, {} may be gone",
            faulty,
            jurors.saturating_sub(quorum)
        ),
    }
}

fn components(components: &[ComponentStatus], views: &[ComponentView], screen: Screen) -> String {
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

/// Errors of releases that this node is still retrying, even if they are done in the fleet.
fn errors(status: &Status, screen: Screen) -> String {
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
    for service in agent.services.iter().filter(|_| agent.components.is_empty()) {
        if let Some(why) = &service.waits {
            let _ = writeln!(text, "waits   {}", screen.warn(&format!("{}: {why}", service.component)));
        }
    }
    for written in &agent.written {
        let _ = writeln!(text, "writes  {}", screen.warn(&describe_written_files(written, &agent.node)));
    }
    text
}

/// What a program wrote into the folder of its version, and what to do instead.
pub(crate) fn describe_written_files(written: &WrittenView, node: &Status) -> String {
    let of = node.components.iter().find(|component| component.component == written.component);
    let version = of.and_then(|component| component.installed.active.as_ref());
    let version = version.filter(|slot| slot.tree == written.tree);
    let version = version.map_or_else(|| written.tree.short(), |slot| slot.version.clone());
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

fn health(component: &ComponentStatus, views: &[ComponentView]) -> String {
    match views.iter().find(|view| view.component == component.component).map(|view| view.state) {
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

/// A one-line summary with a progress bar.
pub(crate) fn rollout_line(rollout: &RolloutStatus, screen: Screen) -> String {
    let open = machines_reached(rollout);
    let name = format!("{} {}", rollout.component, rollout.version);
    let state = match rollout.ending {
        Some(Ending::Done) => screen.good("done"),
        Some(Ending::Stopped) => screen
            .bad(&format!("stopped: {}", rollout.stopped_why.as_deref().unwrap_or("no reason is known"))),
        Some(Ending::Superseded) => screen.faint("superseded"),
        None => describe_waiting(rollout).to_owned(),
    };
    let others = [
        (rollout.tally.doubt, "doubtful"),
        (rollout.tally.blocked, "unable to install"),
        (rollout.tally.pinned, "pinned"),
    ];
    let others: String = others
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, what)| format!(", {count} {what}"))
        .collect();
    format!(
        "{}  {}{}  {} {open}/{} open{}, {} good, {} bad{others}  {state}",
        rollout.rollout.0.short(),
        screen.strong(&name),
        rollouts::marks_suffix(rollout),
        bar(open, rollout.members, BAR_WIDTH),
        rollout.members,
        rollouts::ring_suffix(rollout),
        rollout.tally.good,
        rollout.tally.bad,
    )
}

#[cfg(test)]
mod tests {
    use groundswell_api::messages::{BackgroundLimitView, FetchChoiceView};
    use groundswell_api::messages::{FetchMethod, SwarmView};
    use groundswell_protocol::digest::Digest;
    use groundswell_protocol::node::status::LocalError;
    use groundswell_protocol::transfer::egress::EgressReport;
    use groundswell_release::sample;

    use super::*;

    #[test]
    fn budgets_show_the_remainder_or_the_overrun() {
        let budget = EgressReport {
            release: Digest([0xab; 32]),
            permille: 1_050,
            payload_bytes: 2_000_000,
            distinct_bytes: 2_000_000,
            sent_bytes: 2_060_000,
            left_bytes: 40_000,
            beyond_bytes: 0,
            referred: 3,
        };
        let spent = EgressReport { sent_bytes: 2_110_000, left_bytes: 0, beyond_bytes: 10_000, ..budget };
        let rendered = swarm::numbers(
            &SwarmView { egress: vec![budget, spent], ..SwarmView::default() },
            Screen::new(true),
        );
        let lines: Vec<&str> = rendered.lines().collect();
        assert_eq!(
            lines,
            [
                "egress  abababab   sent 2.06 MB of 2.00 MB, 1.03 copies   budget 1.05x, 40.0 kB left",
                "egress  abababab   sent 2.11 MB of 2.00 MB, 1.055 copies   budget 1.05x, 10.0 kB beyond it, \
                 because nobody else could be asked for them",
            ]
        );
    }

    #[test]
    fn files_written_into_the_version_folder_are_listed_with_advice() {
        let mut node = sample::status(Vec::new());
        node.components = vec![sample::component("web", "1.0")];
        let active = node.components[0].installed.active.clone().expect("a version runs");
        let paths = ["data.db", "uploads"].map(str::to_owned).to_vec();
        let component = node.components[0].component.clone();
        let written = WrittenView { component, tree: active.tree, paths, count: 5 };
        let text = describe_written_files(&written, &node);
        let start = format!("{} {} writes into", written.component, active.version);
        assert!(text.starts_with(&start), "{text}");
        assert!(text.contains("data.db, uploads and 3 more") && text.contains("STATE_DIRECTORY"), "{text}");
        node.components.clear();
        assert!(describe_written_files(&written, &node).contains(&active.tree.short()));
    }

    #[test]
    fn background_limit_is_shown_when_enabled() {
        let describe = |others_send, bytes_per_second| {
            let courtesy = Some(BackgroundLimitView { others_send, bytes_per_second });
            swarm::numbers(&SwarmView { courtesy, ..SwarmView::default() }, Screen::new(true))
        };
        assert_eq!(
            describe(true, Some(209_000)),
            "yields  other programs send   209 kB a second left for transfers\n"
        );
        assert_eq!(
            describe(false, Some(3_900_000)),
            "yields  no other program sends   3.90 MB a second left for transfers\n"
        );
        assert!(describe(false, None).contains("name it with transfer.interface"));
        assert_eq!(swarm::numbers(&SwarmView::default(), Screen::new(true)), "");
    }

    #[test]
    fn fault_tolerance_is_described_for_every_jury_size() {
        let describe = |jurors| guarantee(&Quorum::of(jurors));
        assert_eq!(describe(1), "1 juror: local revert only, nobody else judges");
        assert_eq!(describe(2), "2 jurors: both needed");
        assert_eq!(describe(3), "3 jurors, 2 must agree: one crash is tolerated, no liar");
        assert_eq!(describe(5), "5 jurors, 4 must agree: one liar or crash is tolerated");
        assert_eq!(describe(12), "12 jurors, 8 must agree: 3 may lie, 4 may be gone");
    }

    #[test]
    fn a_local_error_is_shown_although_the_rollout_is_done() {
        let mut rollout = sample::rollout("py", 1);
        rollout.ending = Some(Ending::Done);
        rollout.local_error = Some(LocalError { what: "disk full".to_owned(), retry_in_ms: Some(20_000) });
        assert_eq!(
            errors(&sample::status(vec![rollout]), Screen::new(true)),
            "error   py 1.1.0 could not be installed here: disk full. It is retried in 20 s.\n"
        );
    }

    #[test]
    fn of_a_hundred_components_those_in_trouble_are_shown() {
        use groundswell_protocol::node::event::Hold;
        let names = || (0..100).map(|number| format!("c{number:02}"));
        let mut status = sample::status(names().map(|name| sample::rollout(&name, 1)).collect());
        status.components = names().map(|name| sample::component(&name, "1.0")).collect();
        status.components[70].health.as_mut().unwrap().health = Health::Unhealthy;
        status.rollouts[90].hold = Hold::Failures;
        let shown = notable_components(&status.components, &[], ITEMS_SHOWN);
        assert_eq!((shown.len(), shown.last()), (ITEMS_SHOWN, Some(&status.components[70])));
        let text = rollouts::render(&status, &Wording::sample(), ITEMS_SHOWN, Screen::new(true));
        let lines: Vec<&str> = text.trim().lines().collect();
        assert!(
            lines[0].contains("c90") && lines[ITEMS_SHOWN].starts_with("and 88 more (88 × nothing"),
            "{text}"
        );
    }

    #[test]
    fn builds_that_are_not_shown_are_counted() {
        let RolloutStatus { component, rollout, .. } = sample::rollout("py", 1);
        let choices =
            vec![FetchChoiceView { component, rollout, method: FetchMethod::Chunks, why: String::new() }; 5];
        let lines = swarm::numbers(&SwarmView { choices, ..SwarmView::default() }, Screen::new(true));
        assert!(lines.ends_with("and 2 more: --json shows them\n"), "{lines}");
    }
}
