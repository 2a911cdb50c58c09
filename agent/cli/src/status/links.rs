//! `swell status --links`: asks each member whom it reaches, and how.

use groundswell_api::calls::Call;
use groundswell_api::network::Route;
use groundswell_protocol::identity::NodeId;
use groundswell_release::joining::admitted::Admitted;
use groundswell_terminal::failure::CliError;
use groundswell_terminal::progress::spinner;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use serde::Serialize;
use serde_json::json;

use crate::daemon::Daemon;
use crate::members::members_of;

#[derive(Serialize)]
struct MemberLinks {
    node: NodeId,
    routes: Vec<Route>,
    error: Option<String>,
}

pub(super) fn run(
    daemon: &Daemon,
    most: usize,
    names: &Admitted,
    screen: Screen,
) -> Result<CommandOutput, CliError> {
    let _spinner = spinner("asking the members", screen);
    let status = daemon.status()?.node;
    let reached = status.members.iter().filter(|one| one.linked || !one.enrolment.is_device());
    let members = members_of(&status);
    let asked: Vec<NodeId> = reached.map(|one| one.enrolment.node).collect();
    let answers = daemon.call_each(&asked[..most.min(asked.len())], &Call::Routes).into_iter();
    let all: Vec<_> = answers
        .map(|(node, routes)| MemberLinks {
            node,
            error: routes.as_ref().err().map(ToString::to_string),
            routes: routes.unwrap_or_default(),
        })
        .collect();
    let mut text = table(
        screen,
        ["MEMBER", "LINK", "WITH"],
        &all.iter().flat_map(|member| rows(member, &members, names)).collect::<Vec<_>>(),
    );
    let more = asked.len() - all.len();
    if more > 0 {
        text += &screen.faint(&format!("and {more} more: --all asks them\n"));
    }
    Ok(CommandOutput::new(text, &json!({ "members": all, "not_asked": more })))
}

/// One for each kind of link.
fn rows(member: &MemberLinks, members: &[NodeId], names: &Admitted) -> Vec<[String; 3]> {
    let mut kinds = std::collections::BTreeMap::<String, Vec<String>>::new();
    for route in &member.routes {
        let guest = if members.binary_search(&route.node).is_ok() { "" } else { " (guest)" };
        kinds.entry(route.to_string()).or_default().push(names.describe(&route.node) + guest);
    }
    if kinds.is_empty() {
        kinds.insert("-".to_owned(), member.error.iter().cloned().collect());
    }
    kinds.into_iter().map(|(kind, peers)| [names.describe(&member.node), kind, peers.join(", ")]).collect()
}
