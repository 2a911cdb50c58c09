//! The first page: what needs attention, the applications, the rollouts, and the fleet by zone and ring.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::maintenance::Resource;
use groundswell_api::messages::AgentStatus;
use groundswell_explain::describe::{describe_waiting, release_name};
use groundswell_explain::devices::{describe_check_ins, machines_reached, summary};
use groundswell_explain::health::components::coverage;
use groundswell_explain::health::operation::{Operation, Verb};
use groundswell_explain::health::silences::{self, Silence};
use groundswell_explain::hosts::{self, Condition};
use groundswell_explain::model::members::is_lost;
use groundswell_explain::model::rollouts::{ThenBy, by_urgency};
use groundswell_explain::model::state::{Backup, StateRow};
use groundswell_explain::model::{FleetModel, ReleaseNames};
use groundswell_explain::{
    Severity, behind, clock_warning, environments, explain_with, headline, missing_lines, replicas, stops,
};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, Signing};
use groundswell_protocol::trust::census::Enrolment;
use groundswell_release::audiences::has_successor;
use groundswell_units::formatting::{bytes, count, when};
use maud::{Html, html};

use super::attention::{buttons, items};
use super::parts::{ROWS, badge, cell, notice, sentence, state_badges, table, titled_table};
use super::{Address, Details, Mode, Sections, View, charts, history};

/// Further live rollouts are rows of a table.
const CARDS_MAX: usize = 6;
const RINGS_MAX: usize = 12;
const STATES_MAX: usize = 8;

pub(super) fn sections(view: &View<'_>, fleet: &FleetModel<'_>, details: &Details) -> Sections {
    let status = &view.snapshot.agent.node;
    let name = if status.fleet_name.is_empty() { "Not in a fleet yet" } else { &status.fleet_name };
    let heading = html! {
        h1 { (name) }
        p.soft {
            (count(status.members.len() as u64, "machine")) ", as " (view.machine_link(&status.node)) " sees them."
            @if status.policy > 0 { " The policy expires " (when(status.policy_expires, view.wording.now)) "." }
        }
    };
    let mut hosts = hosts::rows(fleet.agent, view.wording);
    // A file has no pages of applications, on which the hosts that are well could stand.
    hosts.retain(|host| view.mode == Mode::File || host.condition != Condition::Served);
    vec![
        ("heading", heading),
        ("attention", attention(view, fleet, details)),
        ("components", super::applications::table(view, fleet)),
        ("hosts", super::hosts::table(&hosts)),
        ("rollouts", rollouts(view)),
        ("state", state(view, fleet)),
        ("devices", devices(view)),
        ("fleet", zones_and_rings(view)),
        ("transfers", transfers(view)),
        ("receivers", receivers(view)),
        ("recent", history::latest(view)),
    ]
}

/// Shows the state that would lose most.
fn state(view: &View<'_>, fleet: &FleetModel<'_>) -> Html {
    let rows = fleet.state();
    if rows.is_empty() {
        return html! {};
    }
    let cells = |row: &StateRow| {
        let environment = environments::suffix(std::slice::from_ref(&row.ring), &fleet.agent.node);
        [
            html! { (view.component_link(&row.component, &row.ring)) (environment) },
            html! { span.flagged[row.severity != Severity::Plain] { (row.loss_text) } },
            sentence(&row.copies_text),
            cell(row.standbys_text.as_deref().unwrap_or("-")),
        ]
    };
    html! {
        (titled_table("State", &["Component", "At risk", "Copies", "Standbys"], rows.iter().take(STATES_MAX).map(cells)))
        @if rows.len() > STATES_MAX {
            p.soft { "And " (rows.len() - STATES_MAX) " more; " code { "swell status --all" } " shows them." }
        }
        p.soft { "Backup: " (sentence(&Backup::of(fleet.agent).describe(view.wording))) "." }
    }
}

fn devices(view: &View<'_>) -> Html {
    let status = &view.snapshot.agent.node;
    let own = status.check_in.as_ref().map(|check_in| describe_check_ins(check_in, view.wording));
    let others = summary(status, view.wording);
    if own.is_none() && others.is_empty() {
        return html! {};
    }
    html! {
        h2 { "Devices" }
        ul {
            @if let Some(own) = own { li { (sentence(&own.schedule)) } li { (sentence(&own.line)) } }
            @for line in others {
                li { @if line.is_warning { (badge(Severity::Warn, "look")) " " } (sentence(&line.text)) }
            }
        }
    }
}

fn attention(view: &View<'_>, fleet: &FleetModel<'_>, details: &Details) -> Html {
    let alarms = local_alarms(fleet.agent);
    let warnings = local_warnings(fleet.agent);
    let coverage = coverage(fleet.agent);
    let silences = silences::in_force(&fleet.agent.node, view.wording.now);
    let is_well = fleet.attention.is_empty() && alarms.is_empty() && warnings.is_empty();
    let knows_all = coverage.is_none() && view.problem.is_none();
    html! {
        @if is_well && knows_all { (notice(Severity::Good, "Nothing needs attention.")) }
        @else if is_well { (notice(Severity::Plain, "Nothing needs attention, as far as is known.")) }
        @else { h2 { "Needs attention" } }
        @for text in &alarms { (notice(Severity::Bad, text)) }
        (items(view, fleet.attention.iter(), &details.last_lines))
        @for text in warnings.iter().take(CARDS_MAX * 2) { (notice(Severity::Warn, text)) }
        @if let Some(text) = &coverage { (notice(Severity::Plain, text)) }
        @for text in &remarks(fleet) { (notice(Severity::Plain, text)) }
        @for silence in silences.iter().take(CARDS_MAX) { (silence_notice(view, silence)) }
    }
}

fn local_alarms(agent: &AgentStatus) -> Vec<String> {
    let mut alarms = agent.output_warnings();
    if agent.node.conflict {
        alarms.push(
            "two policies or member lists with the same version are signed: a key is misused".to_owned(),
        );
    }
    if agent.node.signing == Signing::Cloned {
        alarms.push("another machine uses this machine's key".to_owned());
    }
    alarms
}

fn local_warnings(agent: &AgentStatus) -> Vec<String> {
    let mut warnings = Vec::new();
    for warning in &agent.maintenance.warnings {
        // A full disk is among the items that need attention.
        if warning.of != Resource::Disk {
            warnings.push(format!("{}; {}", warning.what, warning.todo));
        }
    }
    for notice in &agent.swarm.notices {
        warnings.push(format!("{}; {}", notice.what, notice.todo));
    }
    for newer in &agent.node.needs_agent {
        warnings.push(format!("{} needs agent {}: this one takes no part", newer.name, newer.needs));
    }
    warnings.extend(clock_warning(&agent.node));
    warnings
}

/// Lists what is unusual but needs no attention: older agents, machines that are behind, pins and drains.
fn remarks(fleet: &FleetModel<'_>) -> Vec<String> {
    let status = &fleet.agent.node;
    let wording = fleet.wording;
    let mut remarks = Vec::new();
    for older in fleet.awaiting_upgrade() {
        remarks.push(format!("Upgrade: {}", older.describe(wording)));
    }
    for lacking in fleet.only_behind().into_iter().take(CARDS_MAX) {
        remarks.push(format!("Machine {} {}", wording.machine(&lacking.node), behind::describe(lacking)));
    }

    let in_force = status.pins.iter().filter(|signed| signed.in_force);
    let pins = in_force.map(|signed| format!("Pinned: {}", wording.pin(&signed.pin)));
    let drains =
        replicas::drained_members(status).map(|(node, _)| format!("Drained: {}", wording.machine(&node)));
    remarks.extend(pins.chain(drains).take(CARDS_MAX * 2));
    remarks
}

fn silence_notice(view: &View<'_>, silence: &Silence<'_>) -> Html {
    let component = silence.component.map_or("", |name| name.as_str());
    let machine = silence.node.map_or_else(|| "all".to_owned(), |node| view.wording.names.argument(&node));
    html! {
        (notice(Severity::Plain, &format!("Silenced: {}", silence.describe(view.wording))))
        (buttons(view, &[Operation::new(Verb::Unsilence).of(component).on(&machine)]))
    }
}

fn rollouts(view: &View<'_>) -> Html {
    let status = &view.snapshot.agent.node;
    let mut rollouts = by_urgency(status, ThenBy::Component);
    // The history has those that have ended.
    if view.mode != Mode::File {
        rollouts.retain(|rollout| match rollout.ending {
            None => true,
            Some(Ending::Stopped) => !has_successor(status, rollout),
            Some(Ending::Done | Ending::Superseded) => false,
        });
    }

    let live = rollouts.iter().filter(|rollout| rollout.ending.is_none()).count();
    let (cards, others) = rollouts.split_at(live.min(CARDS_MAX));
    let rows = others.iter().take(ROWS).map(|rollout| rollout_row(view, rollout));
    html! {
        h2 { "Rollouts" }
        @if cards.is_empty() { p.soft { "None is in progress." } }
        @for rollout in cards { (rollout_card(view, rollout)) }
        @if !others.is_empty() { (table("Other rollouts", &["Release", "State", "Open", "Why"], rows)) }
    }
}

fn rollout_card(view: &View<'_>, rollout: &RolloutStatus) -> Html {
    let status = &view.snapshot.agent.node;
    html! {
        article.card {
            h3 { (view.rollout_link(rollout.rollout, release_name(rollout))) " " (state_badges(rollout)) }
            (charts::progress(rollout))
            @if view.mode == Mode::File {
                @for line in explain_with(status, rollout, view.wording).lines() { p { (sentence(line)) } }
            } @else {
                p { (headline(status, rollout)) " Now: " (describe_waiting(rollout)) "." }
            }
        }
    }
}

fn rollout_row(view: &View<'_>, rollout: &RolloutStatus) -> [Html; 4] {
    let why = match rollout.ending {
        None => describe_waiting(rollout),
        Some(_) => stops::reason(rollout).unwrap_or_default(),
    };
    [
        view.rollout_link(rollout.rollout, release_name(rollout)),
        state_badges(rollout),
        cell(format!("{} of {}", machines_reached(rollout), rollout.members)),
        cell(why),
    ]
}

/// The machines that are in one zone and one ring.
#[derive(Default)]
struct MachineCount {
    total: u64,
    lost: u64,
}

fn zones_and_rings(view: &View<'_>) -> Html {
    let agent = &view.snapshot.agent;
    let mut zones = BTreeMap::<&str, BTreeMap<&str, MachineCount>>::new();
    let mut rings = BTreeSet::new();
    for member in &agent.node.members {
        let Enrolment { zone, ring, .. } = &member.enrolment;
        let machines = zones.entry(zone).or_default().entry(ring).or_default();
        machines.total += 1;
        machines.lost += u64::from(is_lost(agent, member));
        rings.insert(ring.as_str());
    }
    if zones.len() <= 1 && rings.len() <= 1 {
        return html! {};
    }

    let is_cut = rings.len() > RINGS_MAX || zones.len() > ROWS;
    let rings: Vec<&str> = rings.into_iter().take(RINGS_MAX).collect();
    let mut headings = vec!["Zone"];
    let are_named = environments::are_named(&agent.node);
    headings.extend(
        rings.iter().map(|ring| if are_named { name_or(ring, "no environment") } else { "Machines" }),
    );

    let mut rows = Vec::new();
    for (zone, counts) in zones.iter().take(ROWS) {
        let mut cells = vec![cell(name_or(zone, "no zone"))];
        cells.extend(rings.iter().map(|ring| count_cell(view, zone, ring, counts.get(ring))));
        rows.push(cells);
    }
    html! {
        (titled_table(if are_named { "Zones and environments" } else { "Zones" }, &headings, rows))
        @if is_cut { p.soft { "There are more zones or environments; the page of machines finds them." } }
    }
}

fn name_or<'a>(name: &'a str, placeholder: &'a str) -> &'a str {
    if name.is_empty() { placeholder } else { name }
}

fn count_cell(view: &View<'_>, zone: &str, ring: &str, machines: Option<&MachineCount>) -> Html {
    let Some(machines) = machines else { return html! {} };
    let address = Address { zone: Some(zone.to_owned()), ring: Some(ring.to_owned()), ..Address::default() };
    html! {
        (view.link(&address.href("machines"), count(machines.total, "machine")))
        @if machines.lost > 0 { " " (badge(Severity::Bad, &format!("{} silent", machines.lost))) }
    }
}

fn transfers(view: &View<'_>) -> Html {
    let agent = &view.snapshot.agent;
    let names = ReleaseNames::new(&agent.node, &[]);
    let rows = agent.transfers.iter().take(ROWS).map(|transfer| {
        [
            cell(names.get(transfer.rollout)),
            cell(format!("{} of {}", bytes(transfer.done_bytes), bytes(transfer.bytes))),
            cell(transfer.peers),
            cell(missing_lines(transfer).join("; ")),
        ]
    });
    titled_table("Transfers of this machine", &["Release", "Fetched", "Peers", "Missing"], rows)
}

fn receivers(view: &View<'_>) -> Html {
    let rows = view.snapshot.agent.receivers.iter().map(|receiver| {
        let waiting = html! {
            @if receiver.problem.is_some() { (badge(Severity::Bad, "failing")) " " }
            (receiver.waiting)
            @for message in receiver.messages.iter().take(3) {
                br; (message.title) span.soft { ", waits for " (message.why) }
            }
        };
        [
            cell(&receiver.name),
            cell(&receiver.rules),
            cell(receiver.sent),
            cell(receiver.sent_by_others),
            cell(receiver.dropped),
            waiting,
        ]
    });
    titled_table("Notifications", &["Receiver", "Gets", "Sent", "By others", "Given up", "Waiting"], rows)
}
