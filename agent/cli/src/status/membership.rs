//! The lines of `swell status` about joining and guests.

use groundswell_api::messages::AgentStatus;
use groundswell_api::network::JoinView;
use groundswell_operations::members::{fingerprint, members_of};
use groundswell_terminal::screen::Screen;
use groundswell_units::formatting::count;

/// Returns all that there is to say of a machine without the fleet's documents.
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
    let mut lines = Vec::new();
    if let Some(join) = &view.join {
        lines.extend(join_lines(join, agent, screen));
    }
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
    lines.into_iter().map(|line| line + "\n").collect()
}

fn join_lines(join: &JoinView, agent: &AgentStatus, screen: Screen) -> Vec<String> {
    let is_linked = !agent.swarm.routes.is_empty();
    if join.guest && is_linked {
        return vec!["join    a guest: it takes completed releases, and has no vote".to_owned()];
    }

    let state = if let Some(why) = &join.refused {
        screen.bad(&format!("refused, because {why}: join with a new one from `swell fleet token`"))
    } else if join.guest {
        screen.warn("a guest without a link: name a member with `swell join TOKEN --peer HOST`")
    } else if let Some(node) = join.heard_by {
        format!("waits for `swell fleet admit`; {} has its request", node.short())
    } else {
        screen.warn("waits for `swell fleet admit`; no other machine has answered (unless this is the first, join again with --peer HOST)")
    };
    let mut lines = vec![format!("join    {state}")];
    for why in &join.problems {
        lines.push(format!("peer    {}", screen.warn(why)));
    }
    lines
}
