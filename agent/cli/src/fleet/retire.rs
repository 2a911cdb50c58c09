//! `swell fleet retire`: removes nodes from the census.

use std::path::PathBuf;

use clap::Args;
use groundswell_release::census::retire;
use groundswell_release::fleet::FleetDirectory;

use super::enrol::finish;
use super::handover::Handover;
use super::min_agent::MinAgentArgs;
use crate::failure::CliError;
use crate::members::find_nodes;
use crate::screen::CommandOutput;
use crate::signers::SignerArgs;

/// Retires nodes: links to them are refused from then on
#[derive(Args, Debug)]
#[command(after_help = "A rollout in progress keeps the census that its release names.

EXAMPLES:
  swell fleet retire 3b1f...
  swell fleet retire 3b1f... 9c04... --socket data/agent.sock")]
pub struct RetireArgs {
    /// Nodes: names, ids or their first digits, or libp2p peer ids
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
    /// The fleet directory
    #[arg(long, value_name = "DIR", default_value = "fleet")]
    dir: PathBuf,
    /// Key files of the enrol role [default: those in the fleet directory]
    #[arg(long, value_name = "FILE")]
    key: Vec<PathBuf>,
    /// Submit the new census to the agent at this socket
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
    #[command(flatten)]
    signers: SignerArgs,
    #[command(flatten)]
    least_agent: MinAgentArgs,
}

pub(super) fn run(args: &RetireArgs) -> Result<CommandOutput, CliError> {
    let directory = FleetDirectory::at(&args.dir);
    let handover = Handover::to(args.socket.as_deref())?;
    let _lock = directory.lock()?;
    let mut bundle = handover.newest(directory.read_bundle()?)?;
    let nodes = find_nodes(&args.nodes, &bundle, &directory)?;
    let keys = args.signers.read_or_all(&args.key, &directory)?;
    let before = bundle.census().map(|census| census.needs_agent).unwrap_or_default();
    let needs = args.least_agent.resolve(before, &handover, &nodes)?;
    let change = retire(&mut bundle, &nodes, needs, &keys)?;
    finish(&directory, &bundle, change, &handover)
}
