//! Finds the machines, the component and the release that a pin is for.

use std::collections::BTreeSet;

use clap::Args;
use groundswell_explain::Wording;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::Status;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::pin::Machines;
use groundswell_release::nearest::nearest;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::rollback::PastRelease;
use groundswell_units::formatting::truncated_list;

use crate::members::{self, Named, members_of};

const NAMES_SHOWN: usize = 8;
/// Shorter starts of a rollout's id could be versions.
const ID_PREFIX_MIN: usize = 8;

#[derive(Args, Debug)]
pub(super) struct ScopeArgs {
    /// The component [default: all]
    #[arg(value_name = "COMPONENT")]
    component: Option<String>,
    /// One machine: its name, or at least six digits of its id [default: everywhere]
    #[arg(long, value_name = "MACHINE", conflicts_with = "ring")]
    machine: Option<String>,
    /// The machines of a ring
    #[arg(long, value_name = "RING")]
    ring: Option<String>,
}

impl ScopeArgs {
    /// What only a pin still names is found too, so that the pin can be lifted.
    pub(super) fn find(
        &self,
        status: &Status,
        wording: &Wording,
    ) -> Result<(Machines, Option<ComponentName>), Problem> {
        let pins = || status.pins.iter().filter(|one| one.in_force).map(|one| &one.pin);
        let mut nodes: BTreeSet<NodeId> = members_of(status).into_iter().collect();
        let mut rings: BTreeSet<&str> =
            status.members.iter().map(|one| one.enrolment.ring.as_str()).collect();
        for pin in pins() {
            match &pin.machines {
                Machines::One(node) => nodes.extend([*node]),
                Machines::Ring(ring) => rings.extend([ring.as_str()]),
                Machines::All => {}
            }
        }
        let machines = match (&self.machine, &self.ring) {
            (Some(machine), _) => Machines::One(find_machine(machine, &nodes, wording)?),
            (None, Some(ring)) => Machines::Ring(find_name(ring, rings, "ring")?.to_owned()),
            (None, None) => Machines::All,
        };
        let Some(component) = &self.component else { return Ok((machines, None)) };
        let components: BTreeSet<&ComponentName> = (status.components.iter().map(|one| &one.component))
            .chain(status.rollouts.iter().map(|one| &one.component))
            .chain(status.ended.iter().map(|one| &one.component))
            .chain(pins().filter_map(|pin| pin.component.as_ref()))
            .collect();
        let name = find_name(component, components.iter().map(|one| one.as_str()), "component")?;
        Ok((machines, ComponentName::new(name).ok()))
    }
}

fn find_machine(text: &str, nodes: &BTreeSet<NodeId>, wording: &Wording) -> Result<NodeId, Problem> {
    let all = nodes.iter().map(|node| Named::of(*node, &wording.names));
    members::find(text, all, "member").map(|found| found.node).map_err(|mut problem| {
        let names: Vec<&str> = nodes.iter().filter_map(|node| wording.names.name(node)).collect();
        match nearest(text.trim(), &names) {
            Some(near) if problem.kind == ProblemKind::NotFound => problem.todo = did_you_mean(near),
            None if names.is_empty() => problem.todo.push_str("; names are in the fleet directory (--dir)"),
            _ => {}
        }
        problem
    })
}

/// Ignores case unless a name matches exactly.
fn find_name<'a>(text: &str, all: impl IntoIterator<Item = &'a str>, kind: &str) -> Result<&'a str, Problem> {
    let text = text.trim();
    let all: Vec<&str> = all.into_iter().filter(|name| !name.is_empty()).collect();
    let exact = all.iter().find(|name| **name == text);
    exact.or_else(|| all.iter().find(|name| name.eq_ignore_ascii_case(text))).copied().ok_or_else(|| {
        let names: Vec<String> = all.iter().map(ToString::to_string).collect();
        let why = match names.is_empty() {
            true => "this agent knows of none".to_owned(),
            false => format!("this agent knows of {}", truncated_list(&names, NAMES_SHOWN)),
        };
        let todo =
            nearest(text, &all).map_or_else(|| format!("name a {kind} that exists already"), did_you_mean);
        Problem::not_found(format!("no {kind} is {text:?}"), why, todo)
    })
}

fn did_you_mean(near: &str) -> String {
    format!("did you mean `{near}`?")
}

/// The newest release of this version, or the one whose rollout's id begins so. `releases` has the newest first.
pub(super) fn find_release<'a>(
    text: &str,
    component: &ComponentName,
    releases: &'a [PastRelease],
) -> Result<&'a PastRelease, Problem> {
    let mut seen = BTreeSet::new();
    let versions = releases.iter().map(|one| one.manifest.version.as_str()).filter(|one| seen.insert(*one));
    let id = text.trim().to_ascii_lowercase();
    let version = find_name(text, versions, &format!("published version of {component}"));
    let is_meant = |one: &&PastRelease| match &version {
        Ok(version) => one.manifest.version == *version,
        Err(_) => id.len() >= ID_PREFIX_MIN && one.rollout.to_string().starts_with(&id),
    };
    let found = releases.iter().find(is_meant);
    found.ok_or_else(|| version.expect_err("BUG: each version is that of a release"))
}
