//! The lines of `swell status` on what goes on or is wrong on this machine, besides its components.

use std::fmt::Write;

use groundswell_api::messages::AgentStatus;
use groundswell_explain::gates::wrong_clocks;
use groundswell_explain::{Wording, missing_lines};
use groundswell_terminal::screen::Screen;
use groundswell_units::formatting::{bytes, count};

use super::layout::{more_line, paragraph, split_shown};
use super::{devices, membership, swarm};

pub(super) fn render(agent: &AgentStatus, wording: &Wording, most: usize, screen: Screen) -> String {
    let mut text = alarms(agent, wording, screen);
    text += &swarm::warnings(&agent.swarm, screen);
    text += &crate::maintenance::problems(&agent.maintenance, wording.now, screen);
    text += &devices::lines(agent, wording, most, screen);
    text += &wording.names.add_names(&membership::lines(agent, screen));
    text += &transfers(agent, most, screen);
    paragraph(&text)
}

/// Lists what this machine fetches, beginning with what no peer has completely.
fn transfers(agent: &AgentStatus, most: usize, screen: Screen) -> String {
    let mut transfers: Vec<_> = agent.transfers.iter().collect();
    transfers.sort_by_key(|transfer| transfer.missing_blobs == 0);
    let (shown, hidden) = split_shown(&transfers, most);

    let mut text = String::new();
    for transfer in shown {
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
    text + &more_line("fetch   ", hidden, screen)
}

fn alarms(agent: &AgentStatus, wording: &Wording, screen: Screen) -> String {
    let status = &agent.node;
    let mut text = String::new();
    for warning in agent.output_warnings() {
        let _ = writeln!(text, "alarm   {}", screen.bad(&warning));
    }
    for newer in &status.needs_agent {
        let line = format!("update  {} needs agent ≥ {}: this one takes no part", newer.name, newer.needs);
        let _ = writeln!(text, "{}", screen.warn(&line));
    }
    if status.conflict {
        let line = "alarm   two policies or member lists with the same version are signed: a key is misused";
        let _ = writeln!(text, "{}", screen.bad(line));
    }
    if let Some(clocks) = wrong_clocks(status, wording) {
        let _ = writeln!(text, "clocks  {}", screen.warn(&clocks));
    }
    text
}
