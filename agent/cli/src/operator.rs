//! The keys and fleet documents with which an operator signs commands, pins and kills.

use groundswell_api::command::fleet_documents;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::policy::{FleetId, RoleName};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use groundswell_terminal::failure::CliError;

use crate::context::Context;
use crate::daemon::Daemon;
use crate::own_bundle::{LocalBundle, LocalBundleArgs};

/// A pin or kill with the highest counter could not be replaced, so an agent must not be able to suggest it.
pub(crate) const COUNTER_MAX: u32 = 1_000_000;

/// The operator's keys, and the bundle to verify the agent's claims against. Without one the agent is trusted.
pub(crate) fn keys_and_bundle(
    own: &LocalBundleArgs,
    agent_fleet: FleetId,
    context: &Context,
) -> Result<(Vec<AnySigner>, Option<LocalBundle>), Problem> {
    let keys = at_least_one(context.keys(RoleName::Operator)?, context)?;
    let public: Vec<PublicKey> = keys.iter().map(|key| key.public()).collect();
    Ok((keys, own.read(&public, agent_fleet, context)?))
}

/// The operator's keys, and the fleet's documents as far as they can be verified.
pub(crate) fn keys_and_documents(
    own: &LocalBundleArgs,
    daemon: &Daemon,
    agent_fleet: FleetId,
    context: &Context,
) -> Result<(Vec<AnySigner>, FleetBundle), CliError> {
    let (keys, own) = keys_and_bundle(own, agent_fleet, context)?;
    let own = own.map(|own| own.bundle);
    Ok((keys, daemon.request(async |client| fleet_documents(client, own.as_ref()).await)?))
}

pub(crate) fn at_least_one(keys: Vec<AnySigner>, context: &Context) -> Result<Vec<AnySigner>, Problem> {
    if keys.is_empty() {
        let why = format!("there is no operator.key in {}", context.directory.keys_path().display());
        return Err(Problem::not_found("cannot sign as an operator", why, "name your key with --key"));
    }
    Ok(keys)
}
