//! `swell rollout approve`: signs the approval of a ring, for all parts of a bundle.

use std::fmt::Write;

use clap::Args;
use groundswell_api::approval;
use groundswell_explain as explain;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::trust::command::Instruction;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::CommandOutput;
use groundswell_units::formatting::count;
use serde::Serialize;

use super::command::{CommandArgs, check_live, describe_subject};
use super::past;
use crate::context::Context;
use crate::daemon::Daemon;
use crate::operator;
use crate::status::rollout_line;

/// Approves a rollout for an environment that its plan lists under `approve`
#[derive(Args, Debug)]
#[command(
    after_help = "The environment still opens only when those before it are complete, have soaked and have passed \
their checks. An approval cannot be withdrawn, but the rollout can be paused or aborted.

EXAMPLES:
  swell rollout approve web --dry-run              # only show the evidence
  swell rollout approve web --reason 'change 4711'
  swell rollout approve web --ring production --key ann.key --key bob.key"
)]
pub struct ApproveArgs {
    #[command(flatten)]
    order: CommandArgs,
    /// The environment [default: the next that needs an approval]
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

pub(super) fn run(args: &ApproveArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let daemon = context.daemon()?;
    let status = daemon.live_status()?.node;
    let rollout = args.order.which.find_for_command(&status, || past::records(context))?;
    check_live(rollout)?;
    let parts = approval::parts(&status, rollout)?;
    let ring_index = approval::choose_ring(rollout, &parts, args.ring.as_deref())?;
    let ring = &rollout.gates.rings[ring_index];

    let wording = context.wording(&status);
    let evidence = explain::evidence(&parts, ring_index, &wording);
    let remaining = explain::remaining(&status, &parts, ring_index, &wording);
    let request = Request { status: &status, rollout, parts: &parts, ring_index };
    let outcome = if args.dry_run {
        request.preview(context)
    } else {
        request.submit(&args.order, &daemon, context)?
    };

    let verdict = if args.dry_run {
        "would be approved"
    } else if outcome.is_new {
        "approved"
    } else {
        "was approved already"
    };
    let machines = count(ring.end - ring.first, "machine");
    let mut text = outcome.heading;
    text.extend(evidence.iter().map(|line| format!("evidence  {line}\n")));
    let _ = writeln!(text, "environment {} ({machines}) {verdict}", context.screen.strong(&ring.plan.name));
    text.extend(remaining.iter().map(|line| format!("still     {line}\n")));
    if remaining.is_empty() && ring.first >= rollout.open {
        text.push_str("nothing else blocks it\n");
    }

    let report = ApproveReport {
        rollout: rollout.rollout,
        rollouts: parts.iter().map(|part| part.rollout).collect(),
        ring: ring.plan.name.clone(),
        instruction: approval::instruction(ring_index),
        signed_by: outcome.signed_by,
        news: outcome.is_new,
        evidence,
        remaining,
    };
    Ok(CommandOutput::new(text, &report))
}

/// The approval of one ring for a rollout and the other parts of its bundle.
struct Request<'a> {
    status: &'a Status,
    rollout: &'a RolloutStatus,
    parts: &'a [&'a RolloutStatus],
    ring_index: usize,
}

#[derive(Default)]
struct Outcome {
    /// The lines that name each part.
    heading: String,
    signed_by: Vec<PublicKey>,
    is_new: bool,
}

impl Request<'_> {
    fn preview(&self, context: &Context) -> Outcome {
        let heading = self.parts.iter().map(|part| rollout_line(part, context.screen) + "\n").collect();
        Outcome { heading, ..Outcome::default() }
    }

    /// Verifies each part, signs its approval, and hands that to the agent.
    fn submit(&self, args: &CommandArgs, daemon: &Daemon, context: &Context) -> Result<Outcome, Problem> {
        let (keys, local) = operator::keys_and_bundle(&args.own, self.status.fleet, context)?;
        let mut subjects = Vec::new();
        for part in self.parts {
            subjects.push(daemon.subject(part, local.as_ref().map(|local| &local.bundle))?);
        }

        // All are signed before any is sent, so that a missing key approves no part.
        let mut has_new_fact = false;
        for fact in approval::sign(&subjects, self.ring_index, &args.reason, &keys)? {
            has_new_fact |= daemon.submit_fact(&fact)?;
        }
        if subjects.iter().any(|subject| subject.vouched.is_none()) {
            args.own.warn_unverified(context);
        }

        let mut outcome = Outcome { is_new: has_new_fact && !self.was_approved(), ..Outcome::default() };
        for subject in &subjects {
            let _ =
                writeln!(outcome.heading, "{}", describe_subject(subject, local.as_ref(), context.screen));
            if subject.rollout.rollout == self.rollout.rollout
                && local.is_some()
                && let Some(vouched) = &subject.vouched
            {
                outcome.signed_by.clone_from(&vouched.signed_by);
            }
        }
        Ok(outcome)
    }

    fn was_approved(&self) -> bool {
        let mut rings = self.parts.iter().filter_map(|part| part.gates.rings.get(self.ring_index));
        rings.all(|ring| ring.approved)
    }
}
