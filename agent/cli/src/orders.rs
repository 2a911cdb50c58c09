//! Signs an order to one machine, which any agent then passes on.

use groundswell_api::calls::Call;
use groundswell_api::calls::permit::{Order, Permit};
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::keys::AnySigner;
use groundswell_release::signed::Signed;
use groundswell_release::signers::choose_signers;

use crate::context::Context;
use crate::daemon::Daemon;
use crate::failure::{CliError, Code};
use crate::members::{Named, find, members_of};

pub(crate) fn find_member(text: &str, status: &Status, context: &Context) -> Result<Named, CliError> {
    let admitted = Admitted::read(&context.directory)?.with_names_in(status);
    Ok(find(text, members_of(status).into_iter().map(|node| Named::of(node, &admitted)), "member")?)
}

/// The key that signs a request for another machine's output: the one that was named, else an operator's.
pub(crate) fn reader_key(daemon: &Daemon, context: &Context) -> Result<AnySigner, CliError> {
    let (keys, bundle) = (context.keys(RoleName::Operator)?, daemon.bundle()?);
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
    let challenge =
        daemon.call(machine.node, Call::Challenge).map_err(|error| CliError::of_call(what, &error))?;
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
    let members = daemon.status()?.node.members;
    let agent =
        members.iter().find(|member| member.enrolment.node == machine.node).and_then(|member| member.agent);
    if let Some(old) = agent.filter(|agent| *agent < AgentVersion::DEPLOY) {
        let why = format!("it has agent {old}, and this needs {}", AgentVersion::DEPLOY);
        return Err(CliError::new(Code::Refused, what, why, "update its agent"));
    }
    let (keys, bundle) = (context.keys(RoleName::Operator)?, daemon.bundle()?);
    permit(
        daemon,
        machine,
        order,
        &choose_signers(bundle.newest_policy(), RoleName::Operator, &keys, what)?,
        what,
    )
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
