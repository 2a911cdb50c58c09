//! Names machines, and finds the one that a person means.

use std::collections::BTreeSet;

use groundswell_api::silence::{SILENT_AFTER_MS, hears_all};
use groundswell_config::addresses::{PeerId, node_of};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::{MemberStatus, Status};
use groundswell_protocol::trust::manifest::Select;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::{count, truncated_list};

/// The fewest digits that count as the prefix of an id. Shorter ones could be names, like `db1`.
const PREFIX_MIN: usize = 6;
const NAMES_SHOWN: usize = 8;
const MACHINES_ASKED_MAX: usize = 48;

/// A machine and its name, if one is known. It is displayed by that name, or else by its short id.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Machine {
    pub node: NodeId,
    pub name: Option<String>,
}

impl Machine {
    pub fn of(node: NodeId, admitted: &Admitted) -> Self {
        Self { node, name: admitted.name(&node).map(str::to_owned) }
    }

    /// Returns `web-1 (1a2b3c4d)`, for the lists in which people look ids up.
    pub fn with_id(&self) -> String {
        match &self.name {
            Some(name) => format!("{name} ({})", self.node.short()),
            None => self.node.short(),
        }
    }

    fn has_name_or_id_prefix(&self, text: &str) -> bool {
        let text = text.to_lowercase();
        let has_name = self.name.as_ref().is_some_and(|name| name.to_lowercase() == text);
        let has_prefix = text.len() >= PREFIX_MIN && self.node.to_string().starts_with(&text);
        has_name || has_prefix
    }
}

impl std::fmt::Display for Machine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.name {
            Some(name) => f.write_str(name),
            None => f.write_str(&self.node.short()),
        }
    }
}

/// Returns so much of an id that nobody can make a key to match it. The eight digits on other screens are too few.
pub fn fingerprint(node: &NodeId) -> String {
    node.to_string()[..20].to_owned()
}

/// Returns whether the member is likely to answer a call.
pub(crate) fn may_answer(member: &MemberStatus, status: &Status) -> bool {
    if member.enrolment.node == status.node || member.linked {
        return true;
    }
    if member.enrolment.is_device() {
        return false;
    }
    let was_heard_lately = member.silent_ms.is_some_and(|silent| silent <= SILENT_AFTER_MS);
    // In a large fleet the agent may not know who runs, and then only the call can tell.
    was_heard_lately || (status.check_in.is_none() && !hears_all(status))
}

/// Returns the machines of the audience that are on. In a large fleet it is a sample, with some of each class.
pub(crate) fn machines_to_ask(node: &Status, audience: &Select) -> Vec<NodeId> {
    let mut classes = BTreeSet::new();
    let mut first_of_class = BTreeSet::new();
    let mut others = BTreeSet::new();
    for member in &node.members {
        if !audience.selects(&member.enrolment) || !may_answer(member, node) {
            continue;
        }
        if classes.insert(&member.enrolment.class) {
            first_of_class.insert(member.enrolment.node);
        } else {
            others.insert(member.enrolment.node);
        }
    }
    first_of_class.into_iter().chain(others).take(MACHINES_ASKED_MAX).collect()
}

pub fn members_of(status: &Status) -> Vec<NodeId> {
    status.members.iter().map(|member| member.enrolment.node).collect()
}

/// Parses a node id given as 64 hexadecimal digits or as a libp2p peer id.
fn parse_node(text: &str) -> Option<NodeId> {
    if let Ok(node) = text.parse() {
        return Some(node);
    }
    node_of(&text.parse::<PeerId>().ok()?)
}

/// Finds the machine that `text` means: a name, an id or the prefix of one. `kind` is what errors call a candidate,
/// such as "member".
pub fn find(
    text: &str,
    candidates: impl IntoIterator<Item = Machine>,
    kind: &str,
) -> Result<Machine, Problem> {
    let candidates: Vec<Machine> = candidates.into_iter().collect();
    let matches: Vec<&Machine> = match parse_node(text.trim()) {
        Some(node) => candidates.iter().filter(|machine| machine.node == node).collect(),
        None => candidates.iter().filter(|machine| machine.has_name_or_id_prefix(text.trim())).collect(),
    };

    match matches[..] {
        [machine] => Ok(machine.clone()),
        [] => {
            let why = if candidates.is_empty() {
                "there is none".to_owned()
            } else {
                format!("there are {}", list(&candidates))
            };
            let todo = "write its name, or at least six digits of its id";
            Err(Problem::not_found(format!("no {kind} is {text:?}"), why, todo))
        }
        _ => {
            let what = format!("more than one {kind} is {text:?}");
            let names: Vec<String> = matches.into_iter().map(Machine::with_id).collect();
            Err(Problem::usage(what, truncated_list(&names, NAMES_SHOWN), "write more digits of its id"))
        }
    }
}

pub fn list(machines: &[Machine]) -> String {
    truncated_list(machines, NAMES_SHOWN)
}

/// Finds machines without asking an agent. A whole id stands for itself, and anything else for a member.
pub(crate) fn find_nodes(
    texts: &[String],
    bundle: &FleetBundle,
    directory: &FleetDirectory,
) -> Result<Vec<NodeId>, Problem> {
    texts.iter().map(|text| find_node(text, bundle, directory)).collect()
}

pub(crate) fn find_node(
    text: &str,
    bundle: &FleetBundle,
    directory: &FleetDirectory,
) -> Result<NodeId, Problem> {
    if let Some(node) = parse_node(text) {
        return Ok(node);
    }

    let enrolments = bundle.census().map(|census| census.enrolments()).unwrap_or_default();
    let names = Admitted::read(directory)?.with_names_of(&enrolments);
    let members = bundle.census().into_iter().flat_map(|census| &census.members);
    let candidates = members.map(|member| Machine::of(member.node, &names));
    match find(text, candidates, "member") {
        Ok(machine) => Ok(machine.node),
        Err(problem) => {
            let todo =
                format!("{}; for a new machine, all that `swell identity` prints as its id", problem.todo);
            Err(Problem::usage(problem.what, problem.why, todo))
        }
    }
}

/// Counts and names members, as in `3 members (web-1, 1a2b3c4d, …)`.
pub fn describe_members(nodes: &[NodeId], names: &Admitted) -> String {
    let shown: Vec<String> = nodes.iter().take(NAMES_SHOWN).map(|node| names.name_or_id(node)).collect();
    let more = if nodes.len() > NAMES_SHOWN { ", …" } else { "" };
    format!("{} ({}{more})", count(nodes.len() as u64, "member"), shown.join(", "))
}

#[cfg(test)]
mod tests {
    use groundswell_config::addresses::peer_of;
    use groundswell_protocol::identity::KeyPair;
    use groundswell_release::sample;

    use super::*;

    #[test]
    fn node_id_and_peer_id_parse_to_the_same_node() {
        let node = KeyPair::from_seed(&[3; 32]).public();
        assert_eq!(parse_node(&node.to_string()), Some(node));
        assert_eq!(parse_node(&peer_of(node).to_string()), Some(node));
        for text in ["", "12D3", "xyz", &node.to_string()[1..]] {
            assert_eq!(parse_node(text), None, "{text:?}");
        }
    }

    #[test]
    fn silence_rules_a_member_out_only_where_all_are_heard() {
        let small = sample::large_status(64, Vec::new());
        assert!(!may_answer(&small.members[0], &small));

        let mut large = sample::large_status(100, Vec::new());
        for member in &mut large.members[3..] {
            member.enrolment.elector = false;
        }
        large.members[9].enrolment.set_device(true);
        assert!(may_answer(&large.members[8], &large));
        assert!(!may_answer(&large.members[9], &large));
    }
}
