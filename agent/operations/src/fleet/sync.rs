//! `swell fleet sync`: exchanges newer policies and censuses between a fleet directory and an agent.

use clap::Args;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::CommandOutput;
use serde::Serialize;

use super::renewal::Renewal;
use super::{agent, departures, handover, notes};
use crate::context::Context;
use crate::daemon::Daemon;
use crate::losses::Losses;
use crate::risks::Risk;

/// Fetches newer policies and the member list from an agent, and submits those that it lacks
#[derive(Args, Debug)]
#[command(
    after_help = "Needs no key. Accepts only documents whose signatures chain back to the local bundle.
If the operator keys have changed and the new ones are here, it offers to sign kills, pins, moves and other orders again.
`--accept lost-orders` lets them end instead.

EXAMPLES:
  swell fleet sync
  swell fleet sync --agent ssh://web-1 --trust-agent    # without a bundle yet"
)]
pub struct SyncArgs {
    /// If there is no fleet bundle here yet, trust the agent's bundle
    #[arg(long)]
    trust_agent: bool,
    /// Hand over a policy even if it stops a rollout, or makes new machines refuse a release
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation before signing the orders that the agent reports
    #[arg(long)]
    yes: bool,
}

#[derive(Serialize)]
struct SyncReport {
    policy: u32,
    census: Option<u32>,
    advice: Vec<String>,
}

pub fn run(args: &SyncArgs, context: &Context) -> Result<CommandOutput, Problem> {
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
    let notes_on_policy = hand_over(args, &daemon, &status, &bundle, context)?;

    let policy = bundle.newest_policy().version;
    let census = bundle.census().map(|census| census.version);
    let mut advice = notes::foreign_census_changes(&own, &bundle);
    advice.extend(notes_on_policy);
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

/// Hands the bundle to the agent, and signs the standing orders again. Returns notes on what it has signed, and on what the
/// policy has undone.
fn hand_over(
    args: &SyncArgs,
    daemon: &Daemon,
    status: &Status,
    bundle: &FleetBundle,
    context: &Context,
) -> Result<Vec<String>, Problem> {
    departures::check(daemon, bundle, context)?;
    let mut losses = Losses::find(status, bundle).without_standing_orders();
    let undone: Vec<String> = losses.iter().map(ToString::to_string).collect();
    if args.force {
        losses = losses.without_releases();
    }
    if context.accepts(Risk::LostOrders) {
        losses = losses.without_aborts();
    }
    losses.check()?;

    let keys = context.keys(RoleName::Operator).unwrap_or_default();
    let orders = Renewal::plan(status, bundle, &keys, context);
    orders.check(&format!("policy {} was not handed to the agent", bundle.newest_policy().version))?;
    if !args.yes {
        orders.confirm()?;
    }
    let mut notes = orders.submit(daemon).map_err(handover::name_sync)?;
    notes.extend(undone);
    Ok(notes)
}
