//! `swell fleet admit`: lists the machines that wait, and signs them into the census.

use super::agent;
use std::collections::BTreeSet;
use std::net::IpAddr;

use clap::Args;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::joining::Machine;
use groundswell_terminal::failure::CliError;
use groundswell_terminal::labels::LabelChanges;
use groundswell_terminal::progress::spinner;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::formatting::count;
use serde::Serialize;
use serde_json::json;

use super::editor::{Applicant, Editor};
use super::enrol::describe_own_labels;
use crate::context::Context;
use crate::members::{find, fingerprint};

/// Lists the machines that ask to join, and admits them
#[derive(Args, Debug)]
#[command(
    after_help = "A machine chooses its own name and labels. Only its fingerprint, which `swell join` printed there, \
proves which one it is.

EXAMPLES:
  swell fleet admit --agent ssh://web-1            # lists, and asks
  swell fleet admit --all
  swell fleet admit web-4 3b1f09c2 --labels ring=staging,team=shop"
)]
pub struct AdmitArgs {
    /// The machines to admit, by name or fingerprint
    #[arg(value_name = "MACHINE", conflicts_with = "all")]
    machines: Vec<String>,
    /// Admit all whose tokens are good, and exit with 1 if others are left waiting
    #[arg(long)]
    all: bool,
    /// Do not ask: unless machines are named, this admits all whose tokens are good
    #[arg(long)]
    yes: bool,
    /// Labels to give them, instead of those that they ask for; keys besides zone, ring and class are your own
    #[arg(long, value_name = "KEY=VALUE,...")]
    labels: Vec<LabelChanges>,
    /// They may not sit on juries
    #[arg(long)]
    no_elector: bool,
    /// They are devices, even if they did not say so
    #[arg(long)]
    device: bool,
}

#[derive(Serialize)]
struct Listed<'a> {
    #[serde(flatten)]
    machine: &'a Machine,
    fingerprint: String,
    from: Option<IpAddr>,
    problem: Option<String>,
}

pub(super) fn run(args: &AdmitArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let screen = context.screen;
    let mut editor = Editor::of(context)?;
    let waiting = {
        let _spinner = spinner("asking who waits", screen);
        editor.applicants()?
    };
    let (mut chosen, left) = args.choose(waiting, screen)?;
    for applicant in &mut chosen {
        editor.use_token(applicant)?;
        args.labels.iter().for_each(|changes| changes.apply(&mut applicant.request.machine.labels));
        applicant.request.machine.elector &= !args.no_elector && !args.device;
        applicant.request.machine.device |= args.device;
    }
    let mut coming: Vec<_> = chosen.iter().map(|one| one.request.machine.enrolment()).collect();
    for changes in &args.labels {
        coming.iter_mut().for_each(|one| changes.apply_to_member(one));
    }
    if !chosen.is_empty() {
        editor.change(&coming, &BTreeSet::new(), &context.keys(RoleName::Enrol)?)?;
    } else if (args.all || !args.machines.is_empty()) && editor.is_member(&editor.status.node.node) {
        // An earlier run may have been cut off after it had signed.
        editor.hand_over()?;
    }
    let census = editor.bundle.census().map(|census| census.version);
    let report = json!({ "admitted": listed(&chosen), "waiting": listed(&left), "census": census, "nodes": editor.members().len() });
    let mut text = render(&chosen, &left, &editor, screen) + &describe_own_labels(&coming, &editor.admitted);
    if editor.is_member(&editor.status.node.node) {
        text += &agent::remember_first(context);
    }
    let has_left_out = args.asks_for_all() && !left.is_empty();
    Ok(CommandOutput::new(text, &report).with_success(!has_left_out))
}

impl AdmitArgs {
    fn asks_for_all(&self) -> bool {
        self.all || self.yes && self.machines.is_empty()
    }

    /// Returns those to admit, and the others.
    fn choose(
        &self,
        waiting: Vec<Applicant>,
        screen: Screen,
    ) -> Result<(Vec<Applicant>, Vec<Applicant>), CliError> {
        let named = self
            .machines
            .iter()
            .map(|text| find(text, waiting.iter().map(Applicant::named), "waiting machine"));
        let named = named.collect::<Result<Vec<_>, _>>()?;
        let mut all = self.asks_for_all();
        let good = waiting.iter().filter(|one| one.problem.is_none()).count();
        if !all && named.is_empty() && good > 0 && !screen.json && prompt::is_interactive() {
            prompt::print_note(&rows(&[], &waiting, screen));
            all = prompt::confirm(&format!("Admit {}?", count(good as u64, "machine")), "").is_ok();
        }
        Ok(waiting.into_iter().partition(|one| all && one.problem.is_none() || named.contains(&one.named())))
    }
}

fn listed(all: &[Applicant]) -> Vec<Listed<'_>> {
    all.iter()
        .map(|Applicant { request, from, problem }| Listed {
            machine: &request.machine,
            fingerprint: fingerprint(&request.machine.node),
            from: *from,
            problem: problem.map(|why| why.to_string()),
        })
        .collect()
}

fn rows(chosen: &[Applicant], left: &[Applicant], screen: Screen) -> String {
    let row = |Listed { machine, fingerprint, from, problem }: Listed<'_>, state: &str| {
        let Machine { name, labels, elector, device, .. } = machine.clone();
        let from = from.map_or("-".to_owned(), |ip| ip.to_string());
        [
            name,
            fingerprint,
            from,
            labels.zone,
            labels.ring,
            labels.class,
            if device {
                "no: a device"
            } else if elector {
                "yes"
            } else {
                "no"
            }
            .to_owned(),
            problem.unwrap_or(state.to_owned()),
        ]
    };
    let rows: Vec<_> = [(chosen, "admitted"), (left, "waits")]
        .into_iter()
        .flat_map(|(all, state)| listed(all).into_iter().map(move |one| row(one, state)))
        .collect();
    table(screen, ["NAME", "FINGERPRINT", "FROM", "ZONE", "RING", "CLASS", "ELECTOR", "STATE"], &rows)
}

fn render(chosen: &[Applicant], left: &[Applicant], editor: &Editor, screen: Screen) -> String {
    if chosen.is_empty() && left.is_empty() {
        return "nobody waits; `swell status` on a machine shows whom it has asked\n".to_owned();
    }
    let mut text = rows(chosen, left, screen);
    if let Some(census) = editor.bundle.census().filter(|_| !chosen.is_empty()) {
        text += &format!("census {} has {}\n", census.version, count(census.members.len() as u64, "node"));
        if editor.status.node.policy == 0 && census.members.len() > chosen.len() {
            text += "note: this agent has not reached the other members; run `swell fleet sync` with one of them\n";
        }
    }
    if left.iter().any(|one| one.problem.is_none()) {
        text += &screen.faint("admit them by name or fingerprint, or with --all\n");
    }
    if left.iter().any(|one| one.problem.is_some()) {
        text += &screen
            .faint("a machine whose token is not good must join again with a new one: swell fleet token\n");
    }
    text
}
