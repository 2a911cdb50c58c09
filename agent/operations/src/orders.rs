//! Finds the machines that orders are for, and the key that reads their output. `courier` signs and gives an order.

use groundswell_api::calls::CallError;
use groundswell_api::calls::request::Obey;
use groundswell_api::logs::LogLine;
use groundswell_api::messages::AgentStatus;
use groundswell_explain::Wording;
use groundswell_explain::health::components::{Standing, installations};
use groundswell_explain::health::member;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_protocol::trust::scope::Subject;
use groundswell_release::audiences;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::keys::AnySigner;
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;

use crate::context::Context;
use crate::daemon::Daemon;
use crate::members::{Machine, find, members_of};

/// An order for a log. It is answered with batches of lines, and at the end with `None`.
pub type LogOrder = Obey<Option<Vec<LogLine>>>;

/// What an agent has said of the fleet, and the names of its machines.
pub struct FleetView {
    pub agent: AgentStatus,
    pub wording: Wording,
}

impl FleetView {
    pub fn new(agent: AgentStatus, context: &Context) -> Self {
        Self { wording: context.wording(&agent.node), agent }
    }

    pub fn member(&self, text: &str) -> Result<Machine, Problem> {
        member_named(text, &self.agent.node, &self.wording.names)
    }

    pub fn machine(&self, node: NodeId) -> Machine {
        Machine::of(node, &self.wording.names)
    }
}

/// Finds the member that `text` means: a name, an id or the prefix of one.
pub fn find_member(text: &str, status: &Status, context: &Context) -> Result<Machine, Problem> {
    member_named(text, status, &Admitted::read(&context.directory)?.with_names_in(status))
}

fn member_named(text: &str, status: &Status, names: &Admitted) -> Result<Machine, Problem> {
    find(text, members_of(status).into_iter().map(|node| Machine::of(node, names)), "member")
}

/// Returns whether `--machine` is `all`.
pub(crate) fn means_all(texts: &[String]) -> bool {
    texts.iter().any(|text| text.trim().eq_ignore_ascii_case("all"))
}

/// Returns the machines of `--machine` that are in the audience. `all` stands for those that have the component.
pub(crate) fn find_machines(
    texts: &[String],
    audience: &Select,
    component: &ComponentName,
    agent: &AgentStatus,
    names: &Admitted,
) -> Result<Vec<Machine>, Problem> {
    let mut machines = if means_all(texts) {
        machines_with(component, agent, names)?
    } else {
        named_machines(texts, &agent.node, names)?
    };
    machines.retain(|machine| {
        member(&agent.node, &machine.node).is_some_and(|member| audience.selects(&member.enrolment))
    });
    if !machines.is_empty() {
        return Ok(machines);
    }

    let why = if means_all(texts) {
        format!("no machine of {} has {component}, not counting devices", audiences::describe(audience))
    } else {
        format!("none of those that you named is among {}", audiences::describe(audience))
    };
    let todo = format!("`swell status {component}` lists them");
    Err(Problem::not_found("cannot find a machine", why, todo))
}

/// Returns the machines that have a version of the component, sorted by name. Devices are left out.
fn machines_with(
    component: &ComponentName,
    agent: &AgentStatus,
    names: &Admitted,
) -> Result<Vec<Machine>, Problem> {
    let mut installed = installations(agent, &[]);
    installed.retain(|installation| installation.component == component);
    if installed.is_empty() {
        return Err(no_such_component(component.as_str(), agent));
    }

    let mut machines = Vec::new();
    for installation in installed {
        let may_have_it = installation.version.is_some() || installation.standing == Standing::NotKnown;
        if may_have_it && !installation.member.enrolment.is_device() {
            machines.push(Machine::of(installation.node(), names));
        }
    }
    machines.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(machines)
}

/// Returns each machine once, in the order in which it was named.
pub fn named_machines(texts: &[String], status: &Status, names: &Admitted) -> Result<Vec<Machine>, Problem> {
    let mut machines = Vec::new();
    for text in texts.iter().filter(|text| !text.trim().is_empty()) {
        let machine = member_named(text, status, names)?;
        if !machines.contains(&machine) {
            machines.push(machine);
        }
    }
    Ok(machines)
}

pub fn no_such_component(name: &str, agent: &AgentStatus) -> Problem {
    let installed = installations(agent, &[]);
    let components: Vec<&str> =
        installed.iter().map(|installation| installation.component.as_str()).collect();
    let is_machine =
        agent.node.members.iter().any(|member| member.enrolment.description.name.as_deref() == Some(name));

    let todo = if is_machine {
        format!("that is a machine: write --machine {name}")
    } else if let Some(near) = nearest(name, &components) {
        format!("did you mean {near}?")
    } else {
        "`swell status` lists the components".to_owned()
    };
    Problem::not_found(format!("cannot find {name}"), "no machine is known to have it", todo)
}

/// Returns the key that signs a request for another machine's output: the one that was named, else an operator's.
/// Of several, it prefers one without limits, and then one that covers `subject`.
pub(crate) fn reader_key(
    subject: Subject<'_>,
    daemon: &Daemon,
    context: &Context,
) -> Result<AnySigner, Problem> {
    let keys = context.keys(RoleName::Operator)?;
    let bundle = daemon.bundle()?;
    let policy = bundle.newest_policy();
    let keys = keys
        .into_iter()
        .filter(|key| context.has_named_keys() || policy.lists(RoleName::Operator, &key.public()));
    let key = keys.min_by_key(|key| {
        policy.limit_of(&key.public()).map(|limit| policy.check_limit(limit, subject).is_err())
    });
    key.ok_or_else(|| {
        let why = format!(
            "there is no operator key of the agent's fleet in {}",
            context.directory.keys_path().display()
        );
        Problem::not_found("cannot sign the request", why, "name your key with --key")
    })
}

/// Converts the error of a call, and calls the machine `name` in it.
pub(crate) fn call_error_with_name(what: &str, error: &CallError, name: &str) -> Problem {
    Problem { why: error.text_with_name(name), ..error.to_problem(what) }
}
