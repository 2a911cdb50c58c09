//! Names machines, and finds the one that a person means.

use groundswell_api::silence::SILENT_AFTER_MS;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::{MemberStatus, Status};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::truncated_list;

use crate::identity::parse_node;

/// Shorter starts of ids could be names, like `db1`.
const PREFIX_MIN: usize = 6;

#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub(crate) struct Named {
    pub(crate) node: NodeId,
    pub(crate) name: Option<String>,
}

impl Named {
    pub(crate) fn of(node: NodeId, admitted: &Admitted) -> Self {
        Self { node, name: admitted.name(&node).map(str::to_owned) }
    }

    /// `web-1 (1a2b3c4d)`, for the lists in which people look ids up.
    pub(crate) fn with_id(&self) -> String {
        self.name.as_ref().map_or_else(|| self.node.short(), |name| format!("{name} ({})", self.node.short()))
    }
}

impl std::fmt::Display for Named {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.name {
            Some(name) => f.write_str(name),
            None => f.write_str(&self.node.short()),
        }
    }
}

/// Long enough that nobody can make a key to match it, which the eight digits on other screens are not.
pub fn fingerprint(node: &NodeId) -> String {
    node.to_string()[..20].to_owned()
}

/// Whether it is likely to answer a call.
pub(crate) fn is_heard(member: &MemberStatus, status: &Status) -> bool {
    member.enrolment.node == status.node
        || member.linked
        || member.silent_ms.is_some_and(|silent| silent <= SILENT_AFTER_MS) && !member.enrolment.is_device()
}

pub(crate) fn members_of(status: &Status) -> Vec<NodeId> {
    status.members.iter().map(|member| member.enrolment.node).collect()
}

/// `text` is a name, an id or the start of one. `kind` says what `all` are, such as "member".
pub(crate) fn find(text: &str, all: impl IntoIterator<Item = Named>, kind: &str) -> Result<Named, Problem> {
    let all: Vec<Named> = all.into_iter().collect();
    let whole = parse_node(text.trim()).ok();
    let wanted = text.trim().to_lowercase();
    let is_meant = |one: &&Named| match whole {
        Some(node) => node == one.node,
        None => {
            one.name.as_ref().is_some_and(|name| name.to_lowercase() == wanted)
                || wanted.len() >= PREFIX_MIN && one.node.to_string().starts_with(&wanted)
        }
    };
    match &all.iter().filter(is_meant).cloned().collect::<Vec<_>>()[..] {
        [one] => Ok(one.clone()),
        [] => {
            let why =
                if all.is_empty() { "there is none".to_owned() } else { format!("there are {}", list(&all)) };
            Err(Problem::not_found(
                format!("no {kind} is {text:?}"),
                why,
                "write its name, or at least six digits of its id",
            ))
        }
        several => Err(Problem::usage(
            format!("more than one {kind} is {text:?}"),
            truncated_list(&several.iter().map(Named::with_id).collect::<Vec<_>>(), 8),
            "write more digits of its id",
        )),
    }
}

pub(crate) fn list(machines: &[Named]) -> String {
    truncated_list(&machines.iter().map(ToString::to_string).collect::<Vec<_>>(), 8)
}

/// A whole id stands for itself, and anything else for a member.
pub(crate) fn find_nodes(
    texts: &[String],
    bundle: &FleetBundle,
    directory: &FleetDirectory,
) -> Result<Vec<NodeId>, Problem> {
    let member = |text: &str| {
        let enrolled = bundle.census().map(|census| census.enrolments()).unwrap_or_default();
        let admitted = Admitted::read(directory)?.with_names_of(&enrolled);
        let members = bundle
            .census()
            .into_iter()
            .flat_map(|census| &census.members)
            .map(|member| Named::of(member.node, &admitted));
        find(text, members, "member").map(|found| found.node).map_err(|problem| {
            let todo =
                format!("{}; for a new machine, all that `swell identity` prints as its id", problem.todo);
            Problem::usage(problem.what, problem.why, todo)
        })
    };
    texts.iter().map(|text| parse_node(text).or_else(|_| member(text))).collect()
}
