//! Finds the machines that an order is for, and signs it for each. Any agent then passes it on.

use groundswell_api::calls::Call;
use groundswell_api::calls::permit::{ExplainedPermit, Order, Permit};
use groundswell_api::messages::AgentStatus;
use groundswell_explain::health::components::installations;
use groundswell_explain::health::effects::Effects;
use groundswell_explain::health::member;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::audiences;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::keys::AnySigner;
use groundswell_release::nearest::nearest;
use groundswell_release::signed::Signed;
use groundswell_release::signers::choose_signers;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::prompt;

use crate::context::Context;
use crate::daemon::Daemon;
use crate::members::{Named, find, members_of};

pub(crate) fn find_member(text: &str, status: &Status, context: &Context) -> Result<Named, CliError> {
    let admitted = Admitted::read(&context.directory)?.with_names_in(status);
    Ok(find(text, members_of(status).into_iter().map(|node| Named::of(node, &admitted)), "member")?)
}

/// Whether `--machine` is `all`.
pub(crate) fn means_all(texts: &[String]) -> bool {
    texts.iter().any(|text| text.trim().eq_ignore_ascii_case("all"))
}

/// The machines of `--machine` that are in the audience. `all` stands for those that have the component, by name.
pub(crate) fn find_machines(
    (texts, audience): (&[String], &Select),
    component: &ComponentName,
    agent: &AgentStatus,
    context: &Context,
) -> Result<Vec<Named>, CliError> {
    let mut found: Vec<Named> = Vec::new();
    if means_all(texts) {
        let all = installations(agent, &[]);
        let names = context.wording(&agent.node).names;
        if all.iter().all(|one| one.component != component) {
            return Err(no_such_component(component.as_str(), agent));
        }
        let own = all.iter().filter(|one| one.component == component && one.version.is_some());
        found.extend(
            own.filter(|one| !one.member.enrolment.is_device()).map(|one| Named::of(one.node(), &names)),
        );
        found.sort_by(|one, other| one.name.cmp(&other.name));
    } else {
        for text in texts.iter().filter(|text| !text.trim().is_empty()) {
            let machine = find_member(text, &agent.node, context)?;
            found.extend((!found.contains(&machine)).then_some(machine));
        }
    }
    found.retain(|one| {
        member(&agent.node, &one.node).is_some_and(|member| audience.selects(&member.enrolment))
    });
    if found.is_empty() {
        let why = match means_all(texts) {
            true => format!("no machine of {} has {component}, devices apart", audiences::describe(audience)),
            false => format!("none of those that you named is among {}", audiences::describe(audience)),
        };
        return Err(CliError::new(
            Code::NotFound,
            "cannot find a machine",
            why,
            format!("`swell status {component}` lists them"),
        ));
    }
    Ok(found)
}

pub(crate) fn no_such_component(name: &str, agent: &AgentStatus) -> CliError {
    let all = installations(agent, &[]);
    let names: Vec<&str> = all.iter().map(|one| one.component.as_str()).collect();
    let mut machines = agent.node.members.iter().filter_map(|one| one.enrolment.description.name.as_deref());
    let todo = match nearest(name, &names) {
        _ if machines.any(|machine| machine == name) => format!("that is a machine: write --machine {name}"),
        Some(near) => format!("did you mean {near}?"),
        None => "`swell status` lists the components".to_owned(),
    };
    CliError::new(Code::NotFound, format!("cannot find {name}"), "no machine is known to have it", todo)
}

/// Says what will happen. On a terminal, downtime must be confirmed unless that is done (`yes`).
pub(crate) fn announce(effects: &Effects, yes: bool, context: &Context) -> Result<(), CliError> {
    let asks = effects.has_downtime && !yes && prompt::is_interactive();
    if asks || !context.screen.json {
        prompt::print_note(&effects.lines.join("\n"));
    }
    Ok(if asks { prompt::confirm("Go on?", "nothing was done") } else { Ok(()) }?)
}

/// The key that signs a request for another machine's output: the one that was named, else an operator's.
pub(crate) fn reader_key(daemon: &Daemon, context: &Context) -> Result<AnySigner, CliError> {
    let keys = context.keys(RoleName::Operator)?;
    let bundle = daemon.bundle()?;
    let is_named = context.has_named_keys();
    keys.into_iter()
        .find(|key| is_named || bundle.newest_policy().roles.operator.keys.contains(&key.public()))
        .ok_or_else(|| {
            let why = format!(
                "there is no operator key of the agent's fleet in {}",
                context.directory.keys_path().display()
            );
            CliError::new(Code::NotFound, "cannot sign the request", why, "name your key with --key")
        })
}

/// `what` words a failure.
pub(crate) fn permit(
    daemon: &Daemon,
    machine: &Named,
    order: Order,
    keys: &[&AnySigner],
    what: &str,
) -> Result<Call, CliError> {
    let challenge = challenge(daemon, machine, what)?;
    Ok(Call::Permitted { permit: Signed::new(&Permit { node: machine.node, challenge, order }, keys)? })
}

/// For an order that changes something, which takes as many keys as the operator role asks for.
pub(crate) fn command(
    daemon: &Daemon,
    machine: &Named,
    order: Order,
    what: &str,
    context: &Context,
) -> Result<Call, CliError> {
    explained_command(daemon, machine, (order, ""), what, &context.keys(RoleName::Operator)?)
}

/// Likewise, with a reason for the history.
pub(crate) fn explained_command(
    daemon: &Daemon,
    machine: &Named,
    (order, reason): (Order, &str),
    what: &str,
    keys: &[AnySigner],
) -> Result<Call, CliError> {
    check_agent(machine, &daemon.status()?.node, what)?;
    let signers = choose_signers(daemon.bundle()?.newest_policy(), RoleName::Operator, keys, what)?;
    let permit = Permit { node: machine.node, challenge: challenge(daemon, machine, what)?, order };
    let permit = match reason {
        "" => Signed::new(&permit, &signers),
        reason => Signed::new(&ExplainedPermit { permit, reason: reason.to_owned() }, &signers),
    };
    Ok(Call::Permitted { permit: permit? })
}

/// Refuses a machine whose agent is known to be too old for commands.
pub(crate) fn check_agent(machine: &Named, status: &Status, what: &str) -> Result<(), CliError> {
    let agent = member(status, &machine.node).and_then(|member| member.agent);
    let Some(old) = agent.filter(|agent| *agent < AgentVersion::DEPLOY) else { return Ok(()) };
    let why = format!("{machine} has agent {old}, and this needs {}", AgentVersion::DEPLOY);
    Err(CliError::new(Code::Refused, what, why, "update its agent, or log in there and use its own commands"))
}

fn challenge(daemon: &Daemon, machine: &Named, what: &str) -> Result<Digest, CliError> {
    daemon.call(machine.node, Call::Challenge).map_err(|error| {
        let error = CliError::of_call(what, &error);
        CliError {
            why: error.why.replace(&format!("node {}", machine.node.short()), &machine.to_string()),
            ..error
        }
    })
}

/// Of a command that was signed rightly, so a refusal is the component's.
pub(crate) fn failure(what: &str, error: &std::io::Error) -> CliError {
    match CliError::of_call(what, error) {
        error if error.code == Code::Refused => {
            CliError { todo: "check the command against the definition".to_owned(), ..error }
        }
        error => error,
    }
}
