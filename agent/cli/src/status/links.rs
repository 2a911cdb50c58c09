//! `swell status --links`: asks each member whom it reaches, and how.

use std::collections::BTreeMap;

use groundswell_api::calls::request;
use groundswell_api::network::Route;
use groundswell_operations::daemon::Daemon;
use groundswell_operations::members::members_of;
use groundswell_protocol::identity::NodeId;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use serde::Serialize;
use serde_json::json;

use super::layout::split_shown;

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
) -> Result<CommandOutput, Problem> {
    let status = daemon.status()?.node;
    let reachable = status.members.iter().filter(|member| member.linked || !member.enrolment.is_device());
    let reachable: Vec<NodeId> = reachable.map(|member| member.enrolment.node).collect();
    let (asked, _) = split_shown(&reachable, most);

    let mut answers = Vec::new();
    for (node, answer) in daemon.survey(asked, &request::Routes, &screen) {
        answers.push(match answer {
            Ok(routes) => MemberLinks { node, routes, error: None },
            Err(error) => MemberLinks { node, routes: Vec::new(), error: Some(error.to_string()) },
        });
    }

    let members = members_of(&status);
    let rows: Vec<_> = answers.iter().flat_map(|member| rows(member, &members, names)).collect();
    let mut text = table(screen, ["MEMBER", "LINK", "WITH"], &rows);
    let more = reachable.len() - answers.len();
    if more > 0 {
        text += &screen.faint(&format!("and {more} more: --all asks them\n"));
    }
    Ok(CommandOutput::new(text, &json!({ "members": answers, "not_asked": more })))
}

/// Returns a row for each kind of link that the member has.
fn rows(member: &MemberLinks, members: &[NodeId], names: &Admitted) -> Vec<[String; 3]> {
    let mut kinds = BTreeMap::<String, Vec<String>>::new();
    for route in &member.routes {
        let guest = if members.binary_search(&route.node).is_ok() { "" } else { " (guest)" };
        kinds.entry(route.to_string()).or_default().push(names.describe(&route.node) + guest);
    }
    if kinds.is_empty() {
        kinds.insert("-".to_owned(), member.error.iter().cloned().collect());
    }
    kinds.into_iter().map(|(kind, peers)| [names.describe(&member.node), kind, peers.join(", ")]).collect()
}
