//! The lines of `swell status` about joining, guests and copies of state.

use groundswell_api::calls::CopyView;
use groundswell_api::messages::AgentStatus;
use groundswell_api::network::JoinView;
use groundswell_protocol::identity::NodeId;
use groundswell_terminal::screen::Screen;
use groundswell_units::formatting::{count, when};

use crate::members::{fingerprint, members_of};

/// All that there is to say of a machine without the fleet's documents.
pub fn before_admission(agent: &AgentStatus, screen: Screen) -> String {
    format!(
        "fleet   {}\nnode    fingerprint {}\n{}",
        agent.node.fleet.0.short(),
        screen.strong(&fingerprint(&agent.node.node)),
        lines(agent, screen)
    )
}

pub(super) fn lines(agent: &AgentStatus, screen: Screen) -> String {
    let view = &agent.membership;
    let members = members_of(&agent.node);
    let mut lines: Vec<String> =
        view.join.iter().flat_map(|join| join_lines(join, !agent.swarm.routes.is_empty(), screen)).collect();
    if view.waiting > 0 {
        lines.push(format!(
            "waiting {}: see `swell fleet admit`",
            count(view.waiting as u64, "other machine")
        ));
    }
    let guests = agent
        .swarm
        .routes
        .iter()
        .filter(|route| !route.outbound && members.binary_search(&route.node).is_err())
        .count();
    if guests > 0 {
        lines.push(format!("guests  {guests} linked here"));
    }
    lines.extend(view.copies.iter().map(|copy| copy_line(copy, agent.now_unix_ms, screen)));
    lines.into_iter().map(|line| line + "\n").collect()
}

fn join_lines(join: &JoinView, is_linked: bool, screen: Screen) -> Vec<String> {
    let state = match (&join.refused, join.heard_by) {
        _ if join.guest && is_linked => return vec!["join    a guest: it takes completed releases, and has no vote".to_owned()],
        (Some(why), _) => screen.bad(&format!("refused, because {why}: join with a new one from `swell fleet token`")),
        _ if join.guest => screen.warn("a guest without a link: name a member with `swell join TOKEN --peer HOST`"),
        (_, Some(node)) => format!("waits for `swell fleet admit`; {} has its request", node.short()),
        (_, None) => screen.warn("waits for `swell fleet admit`; no other machine has answered (unless this is the first, join again with --peer HOST)"),
    };
    std::iter::once(format!("join    {state}"))
        .chain(join.problems.iter().map(|why| format!("peer    {}", screen.warn(why))))
        .collect()
}

fn copy_line(copy: &CopyView, now_unix_ms: u64, screen: Screen) -> String {
    let holders: Vec<String> = copy.holders.iter().map(NodeId::short).collect();
    let kept = copy.unix_ms.filter(|_| !holders.is_empty()).map(|time| {
        format!("state of {} on {}", when(time / 1_000, now_unix_ms / 1_000), holders.join(", "))
    });
    let parts: Vec<String> =
        kept.into_iter().chain(copy.problem.iter().map(|why| screen.warn(why))).collect();
    format!(
        "copies  {}: {}",
        copy.component,
        if parts.is_empty() { "none yet".to_owned() } else { parts.join("; ") }
    )
}
