//! `swell fleet enrol`: adds nodes to the census or changes their labels.

use std::path::PathBuf;

use clap::Args;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::census::{CensusChange, enrol};
use groundswell_release::joining::admitted::Admitted;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::labels::{LabelChanges, own_labels, parse_label};
use groundswell_terminal::screen::CommandOutput;
use groundswell_units::formatting::count;
use serde::Serialize;

use super::handover::{self, Handover};
use super::min_agent::MinAgentArgs;
use crate::context::Context;
use crate::members::find_nodes;

const DEFAULT_LABEL: &str = "default";
const MACHINES_SHOWN: usize = 20;

/// Enrols nodes, or changes the labels of enrolled ones
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell fleet enrol 3b1f...                        # as swell identity prints it
  swell fleet enrol 12D3KooW... --labels zone=rack-7,ring=production
  swell fleet enrol web-1 --labels team=shop,gpu=  # your own; takes gpu off
  swell fleet enrol kiosk-4 --device

The change goes to the fleet's agent. If none answers, the last line says how to send it.")]
pub struct EnrolArgs {
    /// Nodes: 64 hexadecimal digits, or libp2p peer ids; members also by name
    #[arg(required = true, value_name = "MACHINE")]
    nodes: Vec<String>,
    /// Labels to give them: zone is a rack or a site, ring an environment, class a type; other keys are your own
    /// [default: as before, else `default`]
    #[arg(long, value_name = "KEY=VALUE,...")]
    labels: Vec<LabelChanges>,
    /// The machine's name [default: as before]
    #[arg(long, value_parser = parse_label)]
    name: Option<String>,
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
    /// May not sit on juries
    #[arg(long)]
    no_elector: bool,
    /// A machine that is often off or on mobile data: it only checks in. --elector undoes it
    #[arg(long, conflicts_with = "elector")]
    device: bool,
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
    let named: Vec<Enrolment> = find_nodes(&args.nodes, &bundle, directory)?
        .iter()
        .map(|node| args.enrolment(*node, &bundle))
        .collect();
    let mut nodes = bundle.census().map(|census| census.enrolments()).unwrap_or_default();
    let names = context.names().with_names_of(&nodes);
    let mut details = String::new();
    if let Some(name) = &args.name {
        let has_it =
            |one: &&Enrolment| names.name(&one.node).is_some_and(|other| other.eq_ignore_ascii_case(name));
        if named.len() > 1 || nodes.iter().filter(has_it).any(|one| one.node != named[0].node) {
            let what = format!("cannot use the name {name}");
            let todo = "give each machine a name of its own";
            return Err(CliError::new(Code::Usage, what, "several machines would have it", todo));
        }
        details = format!("{} is now called {name}\n", names.describe(&named[0].node));
    }
    nodes.extend_from_slice(&named);
    nodes.iter_mut().for_each(|one| names.fill_in_name(one));
    let has_elector = |bundle: &FleetBundle| {
        bundle.census().is_some_and(|census| census.members.iter().any(|one| one.elector))
    };
    let had_elector = has_elector(&bundle);
    let change = enrol(&mut bundle, &nodes, needs, &keys)?;
    if args.device && had_elector && !has_elector(&bundle) {
        return Err(CliError::new(
            Code::Refused,
            "cannot make devices of all electors",
            "no machine would be left for devices to check in with, or to judge a release",
            "first make another one always-on: `swell fleet enrol MACHINE --elector`",
        ));
    }
    details += &describe_own_labels(&named, &names.with_names_of(&named));
    finish(&bundle, (change, details), &handover, context)
}

/// So that a misspelt `zone` is seen.
pub(super) fn describe_own_labels(machines: &[Enrolment], names: &Admitted) -> String {
    let labelled = machines.iter().filter(|one| one.description.labels.len() > usize::from(one.is_device()));
    let line = |one: &Enrolment| {
        [&names.name_or_id(&one.node), " has the own labels ", &own_labels(one), "\n"].concat()
    };
    labelled.take(MACHINES_SHOWN).map(line).collect()
}

/// Writes the bundle, submits it to the agent and reports the changes.
pub(super) fn finish(
    bundle: &FleetBundle,
    (change, details): (CensusChange, String),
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
    Ok(CommandOutput::new(
        details + &render(&answer, change) + &handover::describe(handed_over, context),
        &answer,
    ))
}

fn render(answer: &CensusReport, change: CensusChange) -> String {
    let nodes = count(answer.nodes as u64, "node");
    let what = if change.is_empty() {
        format!("census {} of {nodes} already matches: nothing was changed in it", answer.census)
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
        let mut after = Enrolment {
            node,
            zone: label(&self.zone, before.map(|before| &before.zone)),
            ring: label(&self.ring, before.map(|before| &before.ring)),
            class: label(&self.class, before.map(|before| &before.class)),
            elector: self.elector || (!self.no_elector && before.is_none_or(|before| before.elector)),
            description: before.map(|before| before.description.clone()).unwrap_or_default(),
        };
        if self.device || self.elector {
            after.set_device(self.device);
        }
        after.description.name = self.name.clone().or(after.description.name);
        self.labels.iter().for_each(|changes| changes.apply_to_member(&mut after));
        after
    }
}
