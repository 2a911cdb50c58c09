//! `swell fleet enrol`: adds nodes to the census or changes their labels.

use std::path::PathBuf;

use clap::Args;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::{Enrolment, Labels};
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::census::{CensusChange, enrol};
use groundswell_units::formatting::count;
use serde::Serialize;

use super::arguments::LabelChanges;
use super::handover::{self, Handover};
use super::min_agent::MinAgentArgs;
use crate::context::Context;
use crate::failure::CliError;
use crate::members::find_nodes;
use crate::screen::CommandOutput;

const DEFAULT_LABEL: &str = "default";

/// Enrols nodes, or changes the labels of enrolled ones
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell fleet enrol 3b1f...                        # as swell identity prints it
  swell fleet enrol 12D3KooW... --labels zone=rack-7,ring=production
  swell fleet enrol web-4 --no-elector

The change goes to the fleet's agent. If none answers, the last line says how to send it.")]
pub struct EnrolArgs {
    /// Nodes: 64 hexadecimal digits, or libp2p peer ids; members also by name
    #[arg(required = true, value_name = "MACHINE")]
    nodes: Vec<String>,
    /// Labels to give them: zone is a rack or a site, ring an environment, class a type [default: as before, else
    /// `default`]
    #[arg(long, value_name = "zone=Z,ring=R,class=C")]
    labels: Option<LabelChanges>,
    // These three are older spellings of --labels.
    #[arg(long, hide = true)]
    zone: Option<String>,
    #[arg(long, hide = true)]
    ring: Option<String>,
    #[arg(long, hide = true)]
    class: Option<String>,
    /// May sit on juries: a machine that is always on [default: as before, else yes]
    #[arg(long, conflicts_with = "no_elector")]
    elector: bool,
    /// May not sit on juries: a machine that is often off
    #[arg(long)]
    no_elector: bool,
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

pub(super) fn run(args: &EnrolArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let directory = &context.directory;
    let handover = Handover::to(context)?;
    let _lock = directory.lock()?;
    let mut bundle = handover.newest(directory.read_bundle()?)?;
    let keys = context.keys(RoleName::Enrol)?;
    let before = bundle.census().map(|census| census.needs_agent).unwrap_or_default();
    let needs = args.least_agent.resolve(before, &handover, &[], &context.names())?;
    let nodes: Vec<Enrolment> = find_nodes(&args.nodes, &bundle, directory)?
        .iter()
        .map(|node| args.enrolment(*node, &bundle))
        .collect();
    let change = enrol(&mut bundle, &nodes, needs, &keys)?;
    finish(&bundle, change, &handover, context)
}

/// Writes the bundle, submits it to the agent and reports the changes.
pub(super) fn finish(
    bundle: &FleetBundle,
    change: CensusChange,
    handover: &Handover,
    context: &Context,
) -> Result<CommandOutput, CliError> {
    let directory = &context.directory;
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
    Ok(CommandOutput::new(render(&answer, change) + &handover::describe(handed_over, context), &answer))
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
    let settings = match change.changed {
        0 => "",
        _ => {
            "with other labels, a machine gets its new overlays and secrets at the next `swell config publish`\n"
        }
    };
    format!("{what}\n{settings}")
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
        let mut labels = Labels {
            zone: label(&self.zone, before.map(|before| &before.zone)),
            ring: label(&self.ring, before.map(|before| &before.ring)),
            class: label(&self.class, before.map(|before| &before.class)),
        };
        self.labels.iter().for_each(|changes| changes.apply(&mut labels));
        let Labels { zone, ring, class } = labels;
        let elector = self.elector || (!self.no_elector && before.is_none_or(|before| before.elector));
        Enrolment { node, zone, ring, class, elector }
    }
}
