//! The keys and fleet documents with which an operator signs commands, pins and kills.

use groundswell_api::command::fleet_documents;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::policy::{FleetId, RoleName};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;

use crate::agent_trust::{AgentTrust, LocalBundle};
use crate::context::Context;
use crate::daemon::Daemon;

/// The highest counter that is signed. A pin or kill with the highest possible counter could not be replaced, so an
/// agent must not be able to suggest that.
pub(crate) const COUNTER_MAX: u32 = 1_000_000;

/// Returns the operator's keys, and the bundle to verify the agent's claims against. Without one the agent is trusted.
pub(crate) fn keys_and_bundle(
    trust: &AgentTrust,
    agent_fleet: FleetId,
    context: &Context,
) -> Result<(Vec<AnySigner>, Option<LocalBundle>), Problem> {
    let keys = at_least_one(context.keys(RoleName::Operator)?, context)?;
    let public: Vec<PublicKey> = keys.iter().map(|key| key.public()).collect();
    Ok((keys, trust.read(&public, agent_fleet, context)?))
}

/// Returns the operator's keys, and the fleet's documents as far as they can be verified.
pub(crate) fn keys_and_documents(
    trust: &AgentTrust,
    daemon: &Daemon,
    agent_fleet: FleetId,
    context: &Context,
) -> Result<(Vec<AnySigner>, FleetBundle), Problem> {
    let (keys, local) = keys_and_bundle(trust, agent_fleet, context)?;
    let local_bundle = local.map(|local| local.bundle);
    let documents = daemon.request(async |client| fleet_documents(client, local_bundle.as_ref()).await)?;
    Ok((keys, documents))
}

/// Returns `keys`, or fails if there are none.
pub(crate) fn at_least_one(keys: Vec<AnySigner>, context: &Context) -> Result<Vec<AnySigner>, Problem> {
    if keys.is_empty() {
        let why = format!("there is no operator.key in {}", context.directory.keys_path().display());
        return Err(Problem::not_found("cannot sign as an operator", why, "name your key with --key"));
    }
    Ok(keys)
}
