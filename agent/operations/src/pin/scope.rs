//! Finds the machines, the component and the release that a pin is for.

use std::collections::BTreeSet;

use groundswell_explain::Wording;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::Status;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::pin::Machines;
use groundswell_release::nearest::nearest;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::rollback::PastRelease;
use groundswell_units::formatting::truncated_list;

use super::submit::in_force;
use crate::members::{self, Machine, members_of};

const NAMES_SHOWN: usize = 8;
/// The fewest digits that count as the prefix of a rollout's id. Shorter ones could be versions.
const ID_PREFIX_MIN: usize = 8;

/// The machines and the component of a pin, as the operator names them. What is left out means all.
#[derive(Clone, Debug, Default)]
pub struct Scope {
    pub component: Option<String>,
    pub machine: Option<String>,
    pub ring: Option<String>,
}

impl Scope {
    /// Returns the machines, and the component unless all are meant. What only a pin still names is found too, so that
    /// the pin can be lifted.
    pub(super) fn find(
        &self,
        status: &Status,
        wording: &Wording,
    ) -> Result<(Machines, Option<ComponentName>), Problem> {
        let machines = if let Some(machine) = &self.machine {
            Machines::One(find_machine(machine, &known_nodes(status), wording)?)
        } else if let Some(ring) = &self.ring {
            Machines::Ring(find_name(ring, known_rings(status), "environment")?.to_owned())
        } else {
            Machines::All
        };

        let Some(component) = &self.component else { return Ok((machines, None)) };
        let components = known_components(status).into_iter().map(ComponentName::as_str);
        let name = find_name(component, components, "component")?;
        Ok((machines, ComponentName::new(name).ok()))
    }
}

fn known_nodes(status: &Status) -> BTreeSet<NodeId> {
    let mut nodes = BTreeSet::from_iter(members_of(status));
    for pin in in_force(status) {
        if let Machines::One(node) = &pin.machines {
            nodes.insert(*node);
        }
    }
    nodes
}

fn known_rings(status: &Status) -> BTreeSet<&str> {
    let mut rings: BTreeSet<&str> =
        status.members.iter().map(|member| member.enrolment.ring.as_str()).collect();
    for pin in in_force(status) {
        if let Machines::Ring(ring) = &pin.machines {
            rings.insert(ring);
        }
    }
    rings
}

fn known_components(status: &Status) -> BTreeSet<&ComponentName> {
    let mut components = BTreeSet::new();
    components.extend(status.components.iter().map(|local| &local.component));
    components.extend(status.rollouts.iter().map(|rollout| &rollout.component));
    components.extend(status.ended.iter().map(|ended| &ended.component));
    components.extend(in_force(status).filter_map(|pin| pin.component.as_ref()));
    components
}

fn find_machine(text: &str, nodes: &BTreeSet<NodeId>, wording: &Wording) -> Result<NodeId, Problem> {
    let candidates = nodes.iter().map(|node| Machine::of(*node, &wording.names));
    let mut problem = match members::find(text, candidates, "member") {
        Ok(machine) => return Ok(machine.node),
        Err(problem) => problem,
    };

    let names: Vec<&str> = nodes.iter().filter_map(|node| wording.names.name(node)).collect();
    if names.is_empty() {
        problem.todo.push_str("; names are in the fleet directory (--dir)");
    } else if problem.kind == ProblemKind::NotFound
        && let Some(near) = nearest(text.trim(), &names)
    {
        problem.todo = did_you_mean(near);
    }
    Err(problem)
}

/// Finds `text` among `names`, ignoring case unless one matches exactly. `kind` is what errors call a name.
fn find_name<'a>(
    text: &str,
    names: impl IntoIterator<Item = &'a str>,
    kind: &str,
) -> Result<&'a str, Problem> {
    let text = text.trim();
    let names: Vec<&str> = names.into_iter().filter(|name| !name.is_empty()).collect();
    if let Some(name) = names.iter().find(|name| **name == text) {
        return Ok(name);
    }
    if let Some(name) = names.iter().find(|name| name.eq_ignore_ascii_case(text)) {
        return Ok(name);
    }

    let why = if names.is_empty() {
        "this agent knows of none".to_owned()
    } else {
        format!("this agent knows of {}", truncated_list(&names, NAMES_SHOWN))
    };
    let todo = match nearest(text, &names) {
        Some(near) => did_you_mean(near),
        None => format!("name an existing {kind}"),
    };
    Err(Problem::not_found(format!("no {kind} is {text:?}"), why, todo))
}

fn did_you_mean(near: &str) -> String {
    format!("did you mean `{near}`?")
}

/// Finds the newest release of this version, or the one whose rollout's id begins so. `releases` has the newest first.
pub(super) fn find_release<'a>(
    text: &str,
    component: &ComponentName,
    releases: &'a [PastRelease],
) -> Result<&'a PastRelease, Problem> {
    let mut versions = Vec::new();
    for release in releases {
        let version = release.manifest.version.as_str();
        if !versions.contains(&version) {
            versions.push(version);
        }
    }

    match find_name(text, versions, &format!("published version of {component}")) {
        Ok(version) => {
            let newest = releases.iter().find(|release| release.manifest.version == version);
            Ok(newest.expect("BUG: each version is that of a release"))
        }
        Err(problem) => find_by_id(text, releases).ok_or(problem),
    }
}

fn find_by_id<'a>(text: &str, releases: &'a [PastRelease]) -> Option<&'a PastRelease> {
    let prefix = text.trim().to_ascii_lowercase();
    if prefix.len() < ID_PREFIX_MIN {
        return None;
    }
    releases.iter().find(|release| release.rollout.to_string().starts_with(&prefix))
}
