//! `swell fleet enrol`: adds nodes to the census or changes their labels.

use std::path::PathBuf;

use clap::Args;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::census::{CensusChange, enrol};
use groundswell_release::fleet::FleetDirectory;
use groundswell_units::formatting::count;
use serde::Serialize;

use super::handover::Handover;
use super::min_agent::MinAgentArgs;
use crate::failure::CliError;
use crate::members::find_nodes;
use crate::screen::CommandOutput;
use crate::signers::SignerArgs;

const DEFAULT_LABEL: &str = "default";

/// Enrols nodes, or changes the labels of enrolled ones
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell fleet enrol 3b1f...                        # as swell identity prints it
  swell fleet enrol 12D3KooW... --zone rack-7 --ring production
  swell fleet enrol 3b1f... --no-elector --socket data/agent.sock

Without --socket an agent sees the change only after it restarts with the new bundle.")]
pub struct EnrolArgs {
    /// Nodes: 64 hexadecimal digits, or libp2p peer ids; members also by name
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
    /// The fleet directory
    #[arg(long, value_name = "DIR", default_value = "fleet")]
    dir: PathBuf,
    /// Failure domain: a rack, a site, a region [default: as before, else `default`]
    #[arg(long)]
    zone: Option<String>,
    /// Environment: test, staging, production [default: as before, else `default`]
    #[arg(long)]
    ring: Option<String>,
    /// Machine type [default: as before, else `default`]
    #[arg(long)]
    class: Option<String>,
    /// May sit on juries: a machine that is always on [default: as before, else yes]
    #[arg(long, conflicts_with = "no_elector")]
    elector: bool,
    /// May not sit on juries: a machine that is often off
    #[arg(long)]
    no_elector: bool,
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

#[derive(Serialize)]
pub(super) struct CensusReport {
    census: u32,
    nodes: usize,
    added: usize,
    changed: usize,
    removed: usize,
    bundle: PathBuf,
    handed_over: bool,
}

pub(super) fn run(args: &EnrolArgs) -> Result<CommandOutput, CliError> {
    let directory = FleetDirectory::at(&args.dir);
    let handover = Handover::to(args.socket.as_deref())?;
    let _lock = directory.lock()?;
    let mut bundle = handover.newest(directory.read_bundle()?)?;
    let keys = args.signers.read_or_all(&args.key, &directory)?;
    let before = bundle.census().map(|census| census.needs_agent).unwrap_or_default();
    let needs = args.least_agent.resolve(before, &handover, &[])?;
    let nodes: Vec<Enrolment> = find_nodes(&args.nodes, &bundle, &directory)?
        .iter()
        .map(|node| args.enrolment(*node, &bundle))
        .collect();
    let change = enrol(&mut bundle, &nodes, needs, &keys)?;
    finish(&directory, &bundle, change, &handover)
}

/// Writes the bundle, submits it to the agent and reports the changes.
pub(super) fn finish(
    directory: &FleetDirectory,
    bundle: &FleetBundle,
    change: CensusChange,
    handover: &Handover,
) -> Result<CommandOutput, CliError> {
    bundle.write(&directory.bundle_path())?;
    let handed_over = handover.submit(bundle)?;
    let census = bundle.census().expect("BUG: a census was just made");
    let answer = CensusReport {
        census: census.version,
        nodes: census.members.len(),
        added: change.added,
        changed: change.changed,
        removed: change.removed,
        bundle: directory.bundle_path(),
        handed_over,
    };
    Ok(CommandOutput::new(render(&answer, change), &answer))
}

fn render(answer: &CensusReport, change: CensusChange) -> String {
    let nodes = count(answer.nodes as u64, "node");
    let what = if change.is_empty() {
        format!("census {} of {nodes} already matches: nothing was changed", answer.census)
    } else {
        format!(
            "census {} has {nodes}: {} new, {} with other labels, {} gone",
            answer.census, change.added, change.changed, change.removed
        )
    };
    let next = if answer.handed_over {
        "the agent has it and spreads it".to_owned()
    } else {
        format!(
            "{} is for every node; this command's --socket updates running agents",
            answer.bundle.display()
        )
    };
    let settings = match change.changed {
        0 => "",
        _ => {
            "with other labels, a machine gets its new overlays and secrets at the next `swell config publish`\n"
        }
    };
    format!("{what}\n{settings}{next}\n")
}

impl EnrolArgs {
    /// Options that were not given keep their previous values.
    fn enrolment(&self, node: NodeId, bundle: &FleetBundle) -> Enrolment {
        let before = bundle
            .census()
            .and_then(|census| census.member(&node).and_then(|member| census.enrolment(member)));
        let label = |given: &Option<String>, before: Option<&String>| {
            given.as_ref().or(before).cloned().unwrap_or_else(|| DEFAULT_LABEL.to_owned())
        };
        let before = before.as_ref();
        Enrolment {
            node,
            zone: label(&self.zone, before.map(|before| &before.zone)),
            ring: label(&self.ring, before.map(|before| &before.ring)),
            class: label(&self.class, before.map(|before| &before.class)),
            elector: self.elector || (!self.no_elector && before.is_none_or(|before| before.elector)),
        }
    }
}
