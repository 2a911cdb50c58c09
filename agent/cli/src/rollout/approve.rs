//! `swell rollout approve`: signs the approval of a ring, for all parts of a bundle.

use std::fmt::Write;

use clap::Args;
use groundswell_api::approval;
use groundswell_api::command::CommandTarget;
use groundswell_explain as explain;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::command::Instruction;
use groundswell_terminal::failure::CliError;
use groundswell_terminal::screen::CommandOutput;
use groundswell_units::formatting::count;
use serde::Serialize;

use super::command::{CommandArgs, check_live};
use super::past;
use crate::context::Context;
use crate::operator;
use crate::status::rollout_line;

/// Lets a rollout into a ring that its plan names under `approve`
#[derive(Args, Debug)]
#[command(
    after_help = "The ring still opens only when those before it are complete, have soaked and have passed their \
checks. An approval cannot be withdrawn, but the rollout can be paused or aborted.

EXAMPLES:
  swell rollout approve web --dry-run              # only show the evidence
  swell rollout approve web --reason 'change 4711'
  swell rollout approve web --ring production --key ann.key --key bob.key"
)]
pub struct ApproveArgs {
    #[command(flatten)]
    order: CommandArgs,
    /// The ring [default: the next that needs an approval]
    #[arg(long, value_name = "RING")]
    ring: Option<String>,
    /// Show what would be approved, and sign nothing; needs no key
    #[arg(long)]
    dry_run: bool,
}

#[derive(Serialize)]
struct ApproveReport {
    rollout: RolloutId,
    /// All parts of its bundle, or the rollout alone.
    rollouts: Vec<RolloutId>,
    ring: String,
    instruction: Instruction,
    /// Verified release signers. Empty if the agent was trusted.
    signed_by: Vec<PublicKey>,
    /// Whether anything was signed that the agent did not know.
    news: bool,
    evidence: Vec<String>,
    /// What must still happen before the ring's machines switch.
    remaining: Vec<String>,
}

pub(super) fn run(args: &ApproveArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let CommandArgs { which, reason, own: trust } = &args.order;
    let daemon = context.daemon()?;
    let status = daemon.status()?.node;
    let rollout = which.find_for_command(&status, || past::records(context))?;
    check_live(rollout)?;
    let parts = approval::parts(&status, rollout)?;
    let index = approval::choose_ring(rollout, &parts, args.ring.as_deref())?;
    let ring = &rollout.gates.rings[index];
    let wording = context.wording(&status);
    let mut report = ApproveReport {
        rollout: rollout.rollout,
        rollouts: parts.iter().map(|part| part.rollout).collect(),
        ring: ring.plan.name.clone(),
        instruction: approval::instruction(index),
        signed_by: Vec::new(),
        news: false,
        evidence: explain::evidence(&parts, index, &wording),
        remaining: explain::remaining(&status, &parts, index, &wording),
    };
    let line = |part: &RolloutStatus| rollout_line(part, context.screen) + "\n";
    let (mut text, verdict) = if args.dry_run {
        (parts.iter().copied().map(line).collect::<String>(), "would be approved")
    } else {
        let (keys, own) = operator::keys_and_bundle(trust, status.fleet, context)?;
        let look_up = |part: &&RolloutStatus| daemon.subject(part, own.as_ref().map(|own| &own.bundle));
        let subjects: Vec<CommandTarget> = parts.iter().map(look_up).collect::<Result<_, _>>()?;
        // All are signed before any is sent, so that a missing key approves no part.
        for fact in approval::sign(&subjects, index, reason, &keys)? {
            report.news |= daemon.submit_fact(&fact)?;
        }
        let mut text = String::new();
        for subject in &subjects {
            text.push_str(&line(&subject.rollout));
            if let (Some(vouched), Some(own)) = (&subject.vouched, &own) {
                let _ = writeln!(text, "  {vouched}, verified against {}", own.path.display());
                if subject.rollout.rollout == rollout.rollout {
                    report.signed_by.clone_from(&vouched.signed_by);
                }
            }
        }
        if subjects.iter().any(|subject| subject.vouched.is_none()) {
            trust.warn_unverified(own.is_some());
        }
        report.news &=
            parts.iter().any(|part| part.gates.rings.get(index).is_some_and(|ring| !ring.approved));
        (text, if report.news { "approved" } else { "was approved already" })
    };
    text.extend(report.evidence.iter().map(|line| format!("evidence  {line}\n")));
    let machines = count(ring.end - ring.first, "machine");
    let _ = writeln!(text, "ring {} ({machines}) {verdict}", context.screen.strong(&report.ring));
    text.extend(report.remaining.iter().map(|line| format!("still     {line}\n")));
    if report.remaining.is_empty() && ring.first >= rollout.open {
        text.push_str("nothing else stands before it\n");
    }
    Ok(CommandOutput::new(text, &report))
}
