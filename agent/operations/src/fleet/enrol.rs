//! `swell fleet enrol`: adds nodes to the census or changes their labels.

use clap::Args;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::census::enrol;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::labels::{LabelChanges, own_labels, parse_label};
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::CommandOutput;

use super::environments::{RelabelArgs, Survey};
use super::handover::Handover;
use super::min_agent::MinAgentArgs;
use super::second_state::SecondStateArgs;
use super::{census_change, namesakes};
use crate::context::Context;
use crate::members::find_nodes;

const DEFAULT_LABEL: &str = "default";
const MACHINES_SHOWN: usize = 20;

/// Adds machines to the member list, or changes the labels of members
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell fleet enrol 3b1f...                        # as swell identity prints it
  swell fleet enrol 12D3KooW... --labels zone=rack-7,ring=production
  swell fleet enrol web-1 --labels team=shop,gpu=  # custom; removes gpu
  swell fleet enrol kiosk-4 --device
  swell fleet enrol --needs-agent 0.6.0            # voters for each environment

The change is sent to the fleet's agent. If none answers, the last line says how to send it.")]
pub struct EnrolArgs {
    /// The machines, by id (64 hexadecimal digits) or libp2p peer id. Members can also be given by name
    #[arg(required_unless_present = "needs_agent", value_name = "MACHINE")]
    nodes: Vec<String>,
    /// Labels to give them: `zone` is a rack or a site, `ring` an environment, and `class` a type of machine; other
    /// keys are custom labels [default: as before, else `default`]
    #[arg(long, value_name = "KEY=VALUE,...")]
    labels: Vec<LabelChanges>,
    /// The machine's name [default: as before]
    #[arg(long, value_parser = parse_label, requires = "nodes")]
    name: Option<String>,
    /// Make it a voter, which suits a machine that is always on [default: as before, else yes]
    #[arg(long, conflicts_with = "no_elector")]
    elector: bool,
    /// Do not make it a voter
    #[arg(long)]
    no_elector: bool,
    /// Make it a device: a machine that is often off or on mobile data, and only checks in. --elector undoes this
    #[arg(long, conflicts_with = "elector")]
    device: bool,
    #[command(flatten)]
    least_agent: MinAgentArgs,
    #[command(flatten)]
    second_state: SecondStateArgs,
    #[command(flatten)]
    relabel: RelabelArgs,
}

pub fn run(args: &EnrolArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let directory = &context.directory;
    let handover = Handover::connect(context)?;
    let _lock = directory.lock()?;
    let mut bundle = handover.newest(directory.read_bundle()?)?;
    let keys = context.keys(RoleName::Enrol)?;
    let had_shared_voters = bundle.census().is_some_and(|census| !census.has_own_voters());
    let needs = args.least_agent.resolve_for_members(&bundle, &handover, &[], &context.names())?;

    let named: Vec<Enrolment> = find_nodes(&args.nodes, &bundle, directory)?
        .iter()
        .map(|node| args.enrolment(*node, &bundle))
        .collect();
    let mut members = bundle.census().map(|census| census.enrolments()).unwrap_or_default();
    let names = context.names().with_names_of(&members);
    let mut details = String::new();
    if let Some(name) = &args.name {
        check_name_is_free(name, &named, &members, &names)?;
        details = format!("{} is now called {name}\n", names.describe(&named[0].node));
    }

    for note in namesakes::check(&named, &members, &names, handover.daemon.as_ref())? {
        details += &format!("note: {note}\n");
    }
    if let Some(daemon) = &handover.daemon {
        args.second_state.check(&named, daemon)?;
    }
    let members_before = members.clone();
    members.extend_from_slice(&named);
    for member in &mut members {
        names.fill_in_name(member);
    }
    let had_elector = has_elector(&bundle);
    let change = enrol(&mut bundle, &members, needs, &keys)?;
    if args.device && had_elector && !has_elector(&bundle) {
        return Err(Problem::refused(
            "cannot turn all voters into devices",
            "no machine would be left for devices to check in with, or to judge a release",
            "first make another one always-on: `swell fleet enrol MACHINE --elector`",
        ));
    }

    handover.check_departures(&bundle, context)?;

    if had_shared_voters && bundle.census().is_some_and(|census| census.has_own_voters()) {
        details += super::own_voters::TAKEN;
    }
    details += &describe_own_labels(&named, &names.with_names_of(&named));
    let survey = handover.daemon.as_ref().map(Survey::read).transpose()?;
    let mut notes = match &survey {
        Some(survey) => args.relabel.prepare(&named, bundle.newest_policy(), survey, context)?,
        None => args.relabel.prepare_without_agent(&named, &members_before)?,
    };
    notes.extend(handover.lost_failovers(&bundle, context)?);
    census_change::save(&bundle, &handover, context)?;
    if let Some(survey) = &survey {
        notes.extend(args.relabel.finish(&named, survey, context));
    }
    Ok(census_change::report(&bundle, change, &details, notes, &handover, context))
}

/// Fails if giving `name` to the `named` machines would leave several members with it.
fn check_name_is_free(
    name: &str,
    named: &[Enrolment],
    members: &[Enrolment],
    names: &Admitted,
) -> Result<(), Problem> {
    let has_name = |node: &NodeId| names.name(node).is_some_and(|other| other.eq_ignore_ascii_case(name));
    let is_taken = members.iter().any(|member| has_name(&member.node) && member.node != named[0].node);
    if is_taken || named.len() > 1 {
        let what = format!("cannot use the name {name}");
        let todo = "give each machine a name of its own";
        return Err(Problem::usage(what, "several machines would have it", todo));
    }
    Ok(())
}

fn has_elector(bundle: &FleetBundle) -> bool {
    bundle.census().is_some_and(|census| census.members.iter().any(|member| member.elector))
}

/// Lists the machines' own labels, so that a misspelt `zone` is seen.
pub(super) fn describe_own_labels(machines: &[Enrolment], names: &Admitted) -> String {
    // A device has one label that only marks it as such.
    let labelled =
        machines.iter().filter(|machine| machine.description.labels.len() > usize::from(machine.is_device()));
    let mut text = String::new();
    for machine in labelled.take(MACHINES_SHOWN) {
        text +=
            &format!("{} has the custom labels {}\n", names.name_or_id(&machine.node), own_labels(machine));
    }
    text
}

impl EnrolArgs {
    /// Returns a node's new entry for the census. Options that were not given keep their previous values.
    fn enrolment(&self, node: NodeId, bundle: &FleetBundle) -> Enrolment {
        let before = bundle
            .census()
            .and_then(|census| census.member(&node).and_then(|member| census.enrolment(member)));
        let label = |before: Option<&String>| before.cloned().unwrap_or_else(|| DEFAULT_LABEL.to_owned());
        let before = before.as_ref();
        let mut after = Enrolment {
            node,
            zone: label(before.map(|before| &before.zone)),
            ring: label(before.map(|before| &before.ring)),
            class: label(before.map(|before| &before.class)),
            elector: self.elector || (!self.no_elector && before.is_none_or(|before| before.elector)),
            description: before.map(|before| before.description.clone()).unwrap_or_default(),
        };
        if self.device || self.elector {
            after.set_device(self.device);
        }
        after.description.name = self.name.clone().or(after.description.name);
        for changes in &self.labels {
            changes.apply_to_member(&mut after);
        }
        after
    }
}
