//! Reads the output of `swell fleet show --json` into scenario groups.

use std::collections::BTreeMap;

use groundswell_protocol::trust::census::Enrolment;
use serde::Deserialize;

use crate::scenario::{Group, NODES_MAX};

#[derive(Debug, thiserror::Error)]
pub enum BadRoster {
    #[error("it is not what `swell fleet show --json` prints: {0}")]
    Form(#[from] serde_json::Error),
    #[error("it has {0} nodes; 1 to {NODES_MAX} can be simulated")]
    Size(usize),
    #[error("none of its nodes is an elector: no release could ever open")]
    NoElector,
}

/// The full output of `swell fleet show --json`, or just its list of nodes.
#[derive(Deserialize)]
#[serde(untagged)]
enum Roster {
    Shown { nodes: Vec<Enrolled> },
    List(Vec<Enrolled>),
}

/// An enrolled node. Its key does not matter: simulated machines have their own.
#[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
struct Enrolled {
    zone: String,
    ring: String,
    class: String,
    elector: bool,
}

/// Parses a roster, grouping nodes that have the same labels.
pub fn read_roster(text: &str) -> Result<Vec<Group>, BadRoster> {
    let (Roster::Shown { nodes } | Roster::List(nodes)) = serde_json::from_str(text)?;
    if nodes.is_empty() || nodes.len() > NODES_MAX as usize {
        return Err(BadRoster::Size(nodes.len()));
    }
    if !nodes.iter().any(|node| node.elector) {
        return Err(BadRoster::NoElector);
    }
    Ok(grouped(nodes))
}

/// Groups the members of a census that have the same labels.
pub fn groups_of(members: &[Enrolment]) -> Vec<Group> {
    let labels = |Enrolment { zone, ring, class, elector, .. }| Enrolled { zone, ring, class, elector };
    grouped(members.iter().cloned().map(labels))
}

fn grouped(nodes: impl IntoIterator<Item = Enrolled>) -> Vec<Group> {
    let mut groups: BTreeMap<Enrolled, u32> = BTreeMap::new();
    for node in nodes {
        *groups.entry(node).or_default() += 1;
    }
    let group = |(node, nodes): (Enrolled, u32)| Group {
        nodes,
        zone: node.zone,
        ring: node.ring,
        class: node.class,
        elector: node.elector,
    };
    groups.into_iter().map(group).collect()
}
