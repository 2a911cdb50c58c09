//! `swell fleet admit`: lists the machines that wait, and signs them into the census.

use std::collections::BTreeSet;
use std::net::IpAddr;

use clap::Args;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::joining::Machine;
use groundswell_release::labels::LabelChanges;
use groundswell_release::problem::Problem;
use groundswell_terminal::progress::spinner;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::formatting::count;
use serde::Serialize;
use serde_json::json;

use super::editor::{Applicant, Editor};
use super::enrol::describe_own_labels;
use super::environments::Survey;
use super::second_state::SecondStateArgs;
use super::{agent, namesakes};
use crate::context::Context;
use crate::members::{find, fingerprint};

/// Lists the machines that ask to join, and admits them
#[derive(Args, Debug)]
#[command(
    after_help = "A machine chooses its own name and labels. Only its fingerprint, which `swell join` printed there, \
proves which one it is.

EXAMPLES:
  swell fleet admit --agent ssh://web-1            # lists, then prompts
  swell fleet admit --all
  swell fleet admit web-4 3b1f09c2 --labels ring=staging,team=shop"
)]
pub struct AdmitArgs {
    /// The machines to admit, by name or fingerprint
    #[arg(value_name = "MACHINE", conflicts_with = "all")]
    machines: Vec<String>,
    /// Admit all machines with a valid token, and exit with 1 if others are left waiting
    #[arg(long)]
    all: bool,
    /// Do not ask for confirmation. Unless machines are named, this admits all machines with a valid token
    #[arg(long)]
    yes: bool,
    /// Labels to give them, instead of those that they ask for; keys other than `zone`, `ring` and `class` are custom
    /// labels
    #[arg(long, value_name = "KEY=VALUE,...")]
    labels: Vec<LabelChanges>,
    /// Do not make them voters
    #[arg(long)]
    no_elector: bool,
    /// Admit them as devices, even if they did not ask for that
    #[arg(long)]
    device: bool,
    #[command(flatten)]
    second_state: SecondStateArgs,
}

#[derive(Serialize)]
struct ApplicantReport<'a> {
    #[serde(flatten)]
    machine: &'a Machine,
    fingerprint: String,
    from: Option<IpAddr>,
    problem: Option<String>,
}

pub fn run(args: &AdmitArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let screen = context.screen;
    let mut editor = Editor::connect(context)?;
    let waiting = {
        let _spinner = spinner("looking for waiting machines", screen);
        editor.applicants()?
    };
    let (mut chosen, left) = args.choose(waiting, &editor, screen)?;

    let mut coming = Vec::new();
    for applicant in &mut chosen {
        editor.use_token(applicant)?;
        coming.push(args.apply_to(&mut applicant.request.machine));
    }
    let mut notes = namesakes::check(&coming, &editor.members(), &editor.admitted, Some(&editor.daemon))?;
    // Whoever only lists the machines learns what admitting them would mean.
    notes.extend(args.describe_inheritance(if chosen.is_empty() { &left } else { &chosen }, &editor)?);
    if !chosen.is_empty() {
        args.second_state.check(&coming, &editor.daemon)?;
        editor.change(&coming, &BTreeSet::new(), &context.keys(RoleName::Enrol)?)?;
    } else if (args.all || !args.machines.is_empty()) && editor.is_agent_a_member() {
        // An earlier run may have been cut off after it had signed.
        editor.hand_over()?;
    }

    let census = editor.bundle.census().map(|census| census.version);
    let report = json!({
        "admitted": reports(&chosen),
        "waiting": reports(&left),
        "census": census,
        "nodes": editor.members().len(),
        "notes": notes,
    });
    let mut text = render(&chosen, &left, &editor, screen) + &describe_own_labels(&coming, &editor.admitted);
    text.extend(notes.iter().map(|note| format!("note: {note}\n")));
    if editor.is_agent_a_member() {
        text += &agent::remember_first(context);
    }
    let has_left_out = args.asks_for_all() && !left.is_empty();
    Ok(CommandOutput::new(text, &report).with_success(!has_left_out))
}

impl AdmitArgs {
    fn asks_for_all(&self) -> bool {
        self.all || (self.yes && self.machines.is_empty())
    }

    /// Changes what a machine has asked for as the options say, and returns its entry for the census.
    fn apply_to(&self, machine: &mut Machine) -> Enrolment {
        for changes in &self.labels {
            changes.apply(&mut machine.labels);
        }
        if self.no_elector || self.device {
            machine.elector = false;
        }
        if self.device {
            machine.device = true;
        }

        // Only the entry has a place for own labels.
        let mut enrolment = machine.enrolment();
        for changes in &self.labels {
            changes.apply_to_member(&mut enrolment);
        }
        enrolment
    }

    fn describe_inheritance(
        &self,
        applicants: &[Applicant],
        editor: &Editor,
    ) -> Result<Vec<String>, Problem> {
        let admissible = applicants.iter().filter(|applicant| applicant.problem.is_none());
        let coming: Vec<_> =
            admissible.map(|applicant| self.apply_to(&mut applicant.request.machine.clone())).collect();
        if coming.is_empty() {
            return Ok(Vec::new());
        }
        Ok(Survey::read(&editor.daemon)?.describe_inheritance(&coming, &editor.admitted))
    }

    /// Returns the machines to admit, and the others. If the options name none, the user is asked.
    fn choose(
        &self,
        waiting: Vec<Applicant>,
        editor: &Editor,
        screen: Screen,
    ) -> Result<(Vec<Applicant>, Vec<Applicant>), Problem> {
        let mut named = Vec::new();
        for text in &self.machines {
            named.push(find(text, waiting.iter().map(Applicant::named), "waiting machine")?);
        }

        let mut admits_all = self.asks_for_all();
        let good = waiting.iter().filter(|applicant| applicant.problem.is_none()).count();
        let can_ask = !screen.json && prompt::is_interactive();
        if can_ask && !admits_all && named.is_empty() && good > 0 {
            prompt::print_note(&render_table(&[], &waiting, screen));
            for note in self.describe_inheritance(&waiting, editor)? {
                prompt::print_note(&format!("note: {note}"));
            }
            admits_all = prompt::confirm(&format!("Admit {}?", count(good as u64, "machine")), "").is_ok();
        }

        let is_chosen = |applicant: &Applicant| {
            (admits_all && applicant.problem.is_none()) || named.contains(&applicant.named())
        };
        Ok(waiting.into_iter().partition(is_chosen))
    }
}

fn reports(applicants: &[Applicant]) -> Vec<ApplicantReport<'_>> {
    applicants
        .iter()
        .map(|Applicant { request, from, problem }| ApplicantReport {
            machine: &request.machine,
            fingerprint: fingerprint(&request.machine.node),
            from: *from,
            problem: problem.map(|why| why.to_string()),
        })
        .collect()
}

fn render_table(chosen: &[Applicant], left: &[Applicant], screen: Screen) -> String {
    let mut rows = Vec::new();
    rows.extend(chosen.iter().map(|applicant| row(applicant, "admitted")));
    rows.extend(left.iter().map(|applicant| row(applicant, "waits")));
    table(screen, ["NAME", "FINGERPRINT", "FROM", "ZONE", "ENVIRONMENT", "CLASS", "VOTER", "STATE"], &rows)
}

fn row(applicant: &Applicant, state: &str) -> [String; 8] {
    let Machine { node, name, labels, elector, device, .. } = applicant.request.machine.clone();
    let from = applicant.from.map_or("-".to_owned(), |ip| ip.to_string());
    let elector = if device {
        "no: a device"
    } else if elector {
        "yes"
    } else {
        "no"
    };
    let state = applicant.problem.map_or(state.to_owned(), |why| why.to_string());
    [name, fingerprint(&node), from, labels.zone, labels.ring, labels.class, elector.to_owned(), state]
}

fn render(chosen: &[Applicant], left: &[Applicant], editor: &Editor, screen: Screen) -> String {
    if chosen.is_empty() && left.is_empty() {
        return "no machine is waiting; `swell status` on a machine shows which peers it has asked\n"
            .to_owned();
    }
    let mut text = render_table(chosen, left, screen);
    if !chosen.is_empty()
        && let Some(census) = editor.bundle.census()
    {
        text += &format!(
            "member list {} has {}\n",
            census.version,
            count(census.members.len() as u64, "machine")
        );
        if !editor.agent_has_documents() && census.members.len() > chosen.len() {
            text += "note: this agent has not reached the other members; run `swell fleet sync` with one of them\n";
        }
    }
    if left.iter().any(|applicant| applicant.problem.is_none()) {
        text += &screen.faint("admit them by name or fingerprint, or with --all\n");
    }
    if left.iter().any(|applicant| applicant.problem.is_some()) {
        text += &screen
            .faint("a machine whose token is not valid must join again with a new one: swell fleet token\n");
    }
    text
}
