//! `swell fleet sync`: exchanges newer policies and censuses between a fleet directory and an agent.

use clap::Args;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::problem::Problem;
use groundswell_terminal::failure::CliError;
use groundswell_terminal::screen::CommandOutput;
use serde::Serialize;

use super::renewal::Renewal;
use super::{agent, handover, notes};
use crate::context::Context;
use crate::daemon::Daemon;
use crate::outcomes;

/// Fetches newer policies and the member list from an agent, and submits those that it lacks
#[derive(Args, Debug)]
#[command(
    after_help = "Needs no key. Accepts only documents whose signatures chain back to the local bundle.
If the operator keys have changed and the new ones are here, it offers to sign each `swell component move` again.

EXAMPLES:
  swell fleet sync
  swell fleet sync --agent ssh://web-1 --trust-agent    # without a bundle yet"
)]
pub struct SyncArgs {
    /// If there is no fleet bundle here yet, trust the agent's bundle
    #[arg(long)]
    trust_agent: bool,
    /// Hand over a policy even if it undoes the outcome of a rollout
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation before signing the moves that the agent reports
    #[arg(long)]
    yes: bool,
}

#[derive(Serialize)]
struct SyncReport {
    policy: u32,
    census: Option<u32>,
    advice: Vec<String>,
}

pub(super) fn run(args: &SyncArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let context = &if args.trust_agent { context.without_parents() } else { context.clone() };
    let directory = &context.directory;
    let daemon = context.daemon_for_new_directory()?;
    let is_first = args.trust_agent && !directory.bundle_path().exists();
    if is_first {
        let bundle = daemon.bundle()?;
        std::fs::create_dir_all(directory.path())
            .map_err(|error| Problem::writing(directory.path(), &error))?;
        bundle.write(&directory.bundle_path())?;
    }

    let _lock = directory.lock()?;
    let own = directory.read_bundle()?;
    let bundle = handover::newest(&daemon, own.clone())?;
    bundle.write(&directory.bundle_path())?;
    let status = daemon.status()?.node;
    if !args.force {
        outcomes::check(&status, &bundle)?;
    }
    let moves = renew_moves(args, &daemon, &status, &bundle, context)?;
    if args.force {
        daemon.submit_documents(&bundle)?;
    }
    handover::submit(&daemon, &bundle)?;

    let policy = bundle.newest_policy().version;
    let census = bundle.census().map(|census| census.version);
    let mut advice = notes::foreign_census_changes(&own, &bundle);
    advice.extend(moves);
    advice.extend(outcomes::at_risk(&status, &bundle));
    if is_first {
        advice
            .push(format!("the agent reports that your fleet has the id {}: verify that", bundle.fleet().0));
    }
    let mut text =
        format!("this directory and the agent have policy {policy}, member list {}\n", census.unwrap_or(0));
    text.extend(advice.iter().map(|line| format!("note: {line}\n")));
    text += &agent::remember_first(context);
    Ok(CommandOutput::new(text, &SyncReport { policy, census, advice }))
}

/// Signs the moves again that the bundle's policy would undo, and returns notes on that. The policy goes to the agent
/// even without the keys, since it may remove one that was stolen.
fn renew_moves(
    args: &SyncArgs,
    daemon: &Daemon,
    status: &Status,
    bundle: &FleetBundle,
    context: &Context,
) -> Result<Vec<String>, CliError> {
    let Some(moves) = Renewal::find(status, bundle) else { return Ok(Vec::new()) };
    let keys = context.keys(RoleName::Operator).unwrap_or_default();
    if moves.signers(&keys).is_ok() {
        if !args.yes {
            moves.confirm(context)?;
        }
        return moves.submit(daemon, &keys, context);
    }
    daemon.submit_documents(bundle)?;
    Ok(vec![moves.describe_unsigned()])
}
