//! The first lines of `swell status`: the fleet and this node, and with `--all` the agent's own numbers.

use std::fmt::Write;

use groundswell_api::messages::AgentStatus;
use groundswell_explain::Wording;
use groundswell_explain::model::members::MemberCounts;
use groundswell_operations::members::Machine;
use groundswell_protocol::node::status::{Signing, Status};
use groundswell_protocol::rollout::quorum::Quorum;
use groundswell_terminal::screen::Screen;
use groundswell_units::formatting::{bytes, count, when};

use super::layout::Verbosity;
use super::swarm;

pub(super) fn render(agent: &AgentStatus, wording: &Wording, verbosity: Verbosity, screen: Screen) -> String {
    let mut text = fleet_line(&agent.node, wording.now, verbosity, screen);
    text += &node_line(&agent.node, wording, screen);
    if verbosity == Verbosity::All {
        text += &agent_lines(agent, wording.now);
        text += &swarm::numbers(&agent.swarm, screen);
    }
    text
}

fn fleet_line(status: &Status, now: u64, verbosity: Verbosity, screen: Screen) -> String {
    let time = when(status.policy_expires, now);
    let expiry = if status.policy_expires <= now {
        screen.warn(&format!("expired {time}: rotate it with `swell fleet rotate`"))
    } else {
        format!("expires {time}")
    };
    let name = screen.strong(&status.fleet_name);
    let id = status.fleet.0.short();
    if verbosity == Verbosity::Brief {
        return format!("fleet   {name} {id}   policy {expiry}\n");
    }
    format!("fleet   {name} {id}   policy {} {expiry}   member list {}\n", status.policy, status.census)
}

fn node_line(status: &Status, wording: &Wording, screen: Screen) -> String {
    let counts = MemberCounts::of(status);
    // Devices have a line of their own, and hear nobody.
    let heard = if status.check_in.is_some() {
        String::new()
    } else if counts.alive.is_none() {
        format!("{}, ", count(counts.always_on as u64, "member"))
    } else {
        format!("{} of {} heard, ", counts.heard, count(counts.always_on as u64, "member"))
    };
    let name = screen.strong(&Machine::of(status.node, &wording.names).with_id());
    format!("node    {name}   {}   {heard}{} linked\n", signing(status.signing, screen), counts.linked)
}

fn agent_lines(agent: &AgentStatus, now: u64) -> String {
    let counters = &agent.counters;
    let mut text = format!("jury    {}\n", guarantee(&agent.node.quorum));
    if agent.node.environments.len() > 1 {
        for environment in &agent.node.environments {
            let _ =
                writeln!(text, "        for {} alone, {}", environment.name, guarantee(&environment.quorum));
        }
    }
    let _ = writeln!(
        text,
        "agent   {}   start {}   process {}, started {}   {} of memory",
        agent.version,
        agent.node.boot,
        agent.pid,
        when(agent.started_unix_ms / 1000, now),
        bytes(counters.resident_bytes)
    );
    let _ = writeln!(
        text,
        "peers   sent {}, received {}",
        bytes(counters.link_sent_bytes),
        bytes(counters.link_received_bytes)
    );
    if counters.packets_relayed + counters.frames_dropped + counters.links_refused + counters.links_evicted
        > 0
    {
        let _ = writeln!(
            text,
            "        {} passed on, {} dropped; {} refused, {} closed for room",
            count(counters.packets_relayed, "packet"),
            count(counters.frames_dropped, "frame"),
            count(counters.links_refused, "link"),
            counters.links_evicted
        );
    }
    text
}

fn signing(signing: Signing, screen: Screen) -> String {
    match signing {
        Signing::Yes => "may sign".to_owned(),
        Signing::Recovering { heard, needed } => screen
            .warn(&format!("may not sign yet: heard from {heard} of {needed} voters since it started")),
        Signing::NotEnrolled => screen.warn("may not sign: it is not a member"),
        Signing::Cloned => {
            screen.bad("may not sign: another machine uses its key; give one of them a new one (`swell join TOKEN --new-key`)")
        }
    }
}

/// Describes the faults that a jury of this size tolerates.
pub(super) fn guarantee(quorum: &Quorum) -> String {
    let Quorum { jurors, faulty, quorum } = *quorum;
    match jurors {
        0 | 1 => "1 juror: local rollback only, nobody else judges".to_owned(),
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
