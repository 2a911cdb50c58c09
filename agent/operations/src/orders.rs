//! Orders to a single machine, such as "restart this component": finds the machines and signs for each.
//!
//! The operator signs a permit, which holds the order and a challenge from the machine. Any agent then passes it on.
//! Throughout this module, `what` is the headline of the error if a step fails.

use groundswell_api::calls::permit::{ExplainedPermit, Order, Permit, REPEAT_AFTER, REPETITIONS_MAX};
use groundswell_api::calls::request::{Challenge, Obey};
use groundswell_api::calls::{CallError, Request};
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
use groundswell_release::observer::Observer;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::signed::Signed;
use groundswell_release::signers::choose_signers_for;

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
pub fn means_all(texts: &[String]) -> bool {
    texts.iter().any(|text| text.trim().eq_ignore_ascii_case("all"))
}

/// Returns the machines of `--machine` that are in the audience. `all` stands for those that have the component.
pub fn find_machines(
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
pub fn reader_key(subject: Subject<'_>, daemon: &Daemon, context: &Context) -> Result<AnySigner, Problem> {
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

/// An order, and the keys that sign it.
pub struct Command<'a> {
    pub machine: &'a Machine,
    pub order: Order,
    /// The signer's words for the history, which may be empty.
    pub reason: &'a str,
    pub signers: Vec<&'a AnySigner>,
    pub what: &'a str,
}

impl<'a> Command<'a> {
    /// Prepares an order that changes something, which takes as many keys as the operator role asks for.
    pub fn of_operators(
        daemon: &Daemon,
        machine: &'a Machine,
        order: Order,
        reason: &'a str,
        what: &'a str,
        keys: &'a [AnySigner],
    ) -> Result<Self, Problem> {
        let bundle = daemon.bundle()?;
        let environment = bundle.environment_of(&machine.node);
        let subject = Subject::new(environment.as_slice(), order.component());
        let signers = choose_signers_for(bundle.newest_policy(), RoleName::Operator, subject, keys, what)?;
        Ok(Self { machine, order, reason, signers, what })
    }

    /// Returns a request that carries the order once. `A` is the type of its answers.
    pub fn sign<A>(&self, daemon: &Daemon, observer: &dyn Observer) -> Result<Obey<A>, Problem> {
        let Self { machine, what, .. } = self;
        let asking = observer.spinner(&format!("waiting for {machine}"));
        let challenge = daemon.ask(machine.node, &Challenge);
        let challenge =
            challenge.map_err(|error| call_error_with_name(what, &error, &machine.to_string()))?;
        // A key may ask something on the terminal.
        drop(asking);

        let permit = Permit { node: machine.node, challenge, order: self.order.clone() };
        let signed = if self.reason.is_empty() {
            Signed::new(&permit, &self.signers)?
        } else {
            Signed::new(&ExplainedPermit { permit, reason: self.reason.to_owned() }, &self.signers)?
        };
        Ok(Obey::permitted(signed))
    }

    /// Signs the order, and shows `label` until its answer has come. If the machine's agent restarts meanwhile, an order
    /// that may be carried out twice is given again (L15).
    pub fn give<A>(&self, daemon: &Daemon, label: &str, observer: &dyn Observer) -> Result<A, Problem>
    where
        Obey<A>: Request<Answer = A>,
    {
        let mut repetitions_left = if self.order.is_repeatable() { REPETITIONS_MAX } else { 0 };
        loop {
            let request = self.sign::<A>(daemon, observer)?;
            let _spinner = observer.spinner(label);
            match daemon.ask(self.machine.node, &request) {
                Ok(answer) => return Ok(answer),
                Err(error) if error.is_interruption() && repetitions_left > 0 => repetitions_left -= 1,
                Err(error) => return Err(self.failure(&error)),
            }
            std::thread::sleep(REPEAT_AFTER);
        }
    }

    /// Converts the error of the order's call.
    pub fn failure(&self, error: &CallError) -> Problem {
        let mut failure = call_error_with_name(self.what, error, &self.machine.to_string());
        if error.is_interruption() {
            failure.kind = ProblemKind::Unreachable;
        }
        if failure.kind == ProblemKind::Unreachable && !self.order.is_repeatable() {
            failure.todo = format!(
                "it was not repeated, since {} may have carried it out: look at `swell history` there first",
                self.machine
            );
        }
        // The operators' signatures were checked here, so the refusal must be the component's.
        if failure.kind == ProblemKind::Refused
            && matches!(self.order, Order::Act { .. } | Order::Task { .. })
        {
            "check the command against the definition".clone_into(&mut failure.todo);
        }
        failure
    }
}

/// Converts the error of a call, and calls the machine `name` in it.
pub fn call_error_with_name(what: &str, error: &CallError, name: &str) -> Problem {
    Problem { why: error.text_with_name(name), ..error.to_problem(what) }
}
