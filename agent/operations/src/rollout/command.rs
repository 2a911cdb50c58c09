//! `swell rollout pause`, `resume`, `promote` and `abort`: signed operator commands.
//!
//! Each one finds the rollout, verifies its signatures, asks for confirmation if needed, then signs and submits.

use std::time::{Duration, Instant};

use clap::Args;
use groundswell_api::command::CommandTarget;
use groundswell_api::{command, promotion};
use groundswell_explain::commands;
use groundswell_explain::describe::describe_instruction;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::{NodeId, PublicKey};
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::trust::command::{Instruction, Waiver};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::count;
use serde::Serialize;

use super::find::{RolloutSelector, ended_error};
use super::past;
use crate::agent_trust::{AgentTrust, LocalBundle};
use crate::context::Context;
use crate::operator;
use crate::options::parse_note;
use crate::status::rollout_line;

/// Jurors that have only just learnt of a release are given this long to be heard, before they count as absent.
const LISTEN_TIME: Duration = Duration::from_secs(3);

/// Arguments shared by the commands that sign.
#[derive(Args, Debug)]
pub(super) struct CommandArgs {
    #[command(flatten)]
    pub(super) which: RolloutSelector,
    /// The reason, recorded in the history
    #[arg(long, value_name = "TEXT", default_value = "", value_parser = parse_note)]
    pub(super) reason: String,
    #[command(flatten)]
    pub(super) own: AgentTrust,
}

/// Pauses a rollout: no more machines are updated until it is resumed
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell rollout pause --reason 'waiting for the morning'
  swell rollout pause web
  swell rollout pause 2.0         # by version, if web has several rollouts")]
pub struct PauseArgs {
    #[command(flatten)]
    order: CommandArgs,
}

/// Resumes a paused rollout
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell rollout resume
  swell rollout resume web")]
pub struct ResumeArgs {
    #[command(flatten)]
    order: CommandArgs,
}

/// Opens a rollout to more machines without waiting for the jury
#[derive(Args, Debug)]
#[command(
    after_help = "Promoting skips soaks and checks, and with --to also approvals. Windows, pins and budgets still apply.

If too few jurors are reachable, it also signs a waiver: the remaining machines then begin without those jurors, \
and ignore the budget. Stops, pins and trials still apply.

EXAMPLES:
  swell rollout promote                            # to the next wave
  swell rollout promote web --to 20 --yes
  swell rollout promote web --to done              # marks it as done"
)]
pub struct PromoteArgs {
    #[command(flatten)]
    order: CommandArgs,
    /// How many machines, or `all`, or `done` [default: the next wave]
    #[arg(long, value_name = "N", value_parser = parse_target)]
    to: Option<PromoteTarget>,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// Stops a rollout permanently, and rolls back every machine that runs it
#[derive(Args, Debug)]
#[command(after_help = "An abort cannot be undone. A fixed release needs a higher sequence.

EXAMPLES:
  swell rollout abort web --reason 'wrong build'
  swell rollout abort 3f2a91 --yes")]
pub struct AbortArgs {
    #[command(flatten)]
    order: CommandArgs,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PromoteTarget {
    Nodes(u32),
    All,
    Done,
}

fn parse_target(text: &str) -> Result<PromoteTarget, String> {
    match text {
        "all" => Ok(PromoteTarget::All),
        "done" => Ok(PromoteTarget::Done),
        number => match number.parse() {
            Ok(number) if number > 0 => Ok(PromoteTarget::Nodes(number)),
            _ => Err("expected a number of machines, `all` or `done`".to_owned()),
        },
    }
}

pub(super) fn pause(args: &PauseArgs, context: &Context) -> Result<CommandOutput, Problem> {
    send_command(Command::Pause, &args.order, context)
}

pub(super) fn resume(args: &ResumeArgs, context: &Context) -> Result<CommandOutput, Problem> {
    send_command(Command::Resume, &args.order, context)
}

pub(super) fn promote(args: &PromoteArgs, context: &Context) -> Result<CommandOutput, Problem> {
    listen_for_jurors(&args.order.which, context)?;
    send_command(Command::Promote(args), &args.order, context)
}

/// Gives absent jurors a moment to be heard. Returns those that are still absent then, if the others are no quorum.
pub fn listen_for_jurors(which: &RolloutSelector, context: &Context) -> Result<Vec<NodeId>, Problem> {
    let daemon = context.daemon()?;
    let since = Instant::now();
    loop {
        let status = daemon.live_status()?.node;
        let rollout = which.find_for_command(&status, || past::records(context))?;
        let absent = promotion::absent_jurors(rollout);
        if absent.is_empty() || since.elapsed() >= LISTEN_TIME {
            return Ok(absent);
        }
        std::thread::sleep(LISTEN_TIME / 10);
    }
}

pub(super) fn abort(args: &AbortArgs, context: &Context) -> Result<CommandOutput, Problem> {
    send_command(Command::Abort(args), &args.order, context)
}

/// Aborts without asking, for the command that has published the release and seen it fail on every machine that tried.
pub fn abort_failed(rollout: RolloutId, context: &Context) -> Result<(), Problem> {
    let order = CommandArgs {
        which: RolloutSelector::named(&rollout.0.to_string()),
        reason: "it runs on no machine".to_owned(),
        own: AgentTrust::default(),
    };
    abort(&AbortArgs { order, yes: true }, context)?;
    Ok(())
}

/// Asks first, and opens all machines without the jurors that are absent.
pub fn promote_to_all(which: RolloutSelector, context: &Context) -> Result<(), Problem> {
    let order = CommandArgs { which, reason: String::new(), own: AgentTrust::default() };
    promote(&PromoteArgs { order, to: Some(PromoteTarget::All), yes: false }, context)?;
    Ok(())
}

/// Returns how many machines are open after the promotion. One more than all stands for "done".
fn ranks_to_open(
    status: &Status,
    rollout: &RolloutStatus,
    to: Option<PromoteTarget>,
) -> Result<u32, Problem> {
    let refuse = |why: String| {
        Problem::usage("cannot promote the rollout", why, "see its waves with `swell rollout show`")
    };

    let done = rollout.members.saturating_add(1);
    let open = match to {
        None => promotion::next_step(status, rollout)?,
        Some(PromoteTarget::All) => rollout.members,
        Some(PromoteTarget::Done) => done,
        Some(PromoteTarget::Nodes(number)) if number > rollout.members => {
            return Err(refuse(format!("{number} machines are asked for, and it has {}", rollout.members)));
        }
        Some(PromoteTarget::Nodes(number)) => number,
    };

    let is_open = open < rollout.open || (open == rollout.open && promotion::waiver(rollout, open).is_none());
    if is_open && promotion::promoted_devices(rollout, open).is_none() {
        return Err(refuse(format!(
            "{} are open already",
            count(rollout.open.min(rollout.members), "machine")
        )));
    }
    Ok(open)
}

#[derive(Serialize)]
struct CommandReport {
    rollout: RolloutId,
    component: ComponentName,
    version: String,
    members: u32,
    /// Verified release signers. Empty if the agent was trusted.
    signed_by: Vec<PublicKey>,
    instruction: Instruction,
    #[serde(skip_serializing_if = "Option::is_none")]
    waiver: Option<Waiver>,
    news: bool,
    next: String,
}

#[derive(Clone, Copy)]
enum Command<'a> {
    Pause,
    Resume,
    Promote(&'a PromoteArgs),
    Abort(&'a AbortArgs),
}

impl Command<'_> {
    fn needs_confirmation(self) -> bool {
        match self {
            Self::Pause | Self::Resume => false,
            Self::Promote(args) => !args.yes,
            Self::Abort(args) => !args.yes,
        }
    }

    fn check_applies_to(self, rollout: &RolloutStatus) -> Result<(), Problem> {
        // Devices may need a promotion after the rollout is done.
        if matches!(self, Self::Promote(_)) && promotion::are_devices_held(rollout) {
            return Ok(());
        }
        check_live(rollout)
    }

    /// Returns the instructions to sign, and their effect in words. The one that was asked for comes last.
    fn plan(self, status: &Status, rollout: &RolloutStatus) -> Result<(Vec<Instruction>, String), Problem> {
        Ok(match self {
            Self::Pause => (vec![command::pause(rollout)], commands::PAUSE.to_owned()),
            Self::Resume => (vec![command::resume(rollout)], commands::RESUME.to_owned()),
            Self::Promote(args) => {
                let open = ranks_to_open(status, rollout, args.to)?;
                (promotion::instructions(rollout, open), commands::promote(status, rollout, open))
            }
            Self::Abort(_) => (vec![Instruction::Stop], commands::abort(rollout)),
        })
    }
}

fn send_command(
    command: Command<'_>,
    args: &CommandArgs,
    context: &Context,
) -> Result<CommandOutput, Problem> {
    let daemon = context.daemon()?;
    let status = daemon.live_status()?.node;
    let claimed = args.which.find_for_command(&status, || past::records(context))?;
    command.check_applies_to(claimed)?;

    // What is shown and signed goes by the verified rollout, not by the agent's claims.
    let (keys, local) = operator::keys_and_bundle(&args.own, status.fleet, context)?;
    let subject = daemon.subject(claimed, local.as_ref().map(|local| &local.bundle))?;
    let rollout = &subject.rollout;
    let (instructions, next) = command.plan(&status, rollout)?;
    let instruction = *instructions.last().expect("BUG: every command has an instruction");
    let (policy, signers) = subject.signers(&keys)?;

    let heading = describe_subject(&subject, local.as_ref(), context.screen);
    let what = match instruction {
        Instruction::Promote(open) if open > rollout.members => "promote to done".to_owned(),
        _ => describe_instruction(instruction),
    };
    if command.needs_confirmation() {
        let paused = if rollout.paused { " (it is paused)" } else { "" };
        prompt::confirm(&format!("{heading}\n{what}{paused}: {next}\nDo it?"), "nothing was signed")?;
    }

    // All are signed before any is sent.
    let mut facts = Vec::new();
    for instruction in &instructions {
        facts.push(subject.sign(*instruction, &args.reason, policy, &signers)?);
    }
    let mut is_new = false;
    for fact in &facts {
        is_new |= daemon.submit_fact(fact)?;
    }
    if subject.vouched.is_none() {
        args.own.warn_unverified(context);
    }

    let verdict = if is_new { "accepted" } else { "known already" };
    let text = format!("{heading}\n{what} {verdict}: {next}\n");
    let report = CommandReport {
        rollout: rollout.rollout,
        component: rollout.component.clone(),
        version: rollout.version.clone(),
        members: rollout.members,
        signed_by: subject.vouched.as_ref().map(|vouched| vouched.signed_by.clone()).unwrap_or_default(),
        instruction,
        waiver: if let Instruction::Waive(waiver) = instructions[0] { Some(waiver) } else { None },
        news: is_new,
        next,
    };
    Ok(CommandOutput::new(text, &report))
}

/// Returns the rollout's line and, if it was verified, a second one that says against what.
pub(super) fn describe_subject(
    subject: &CommandTarget,
    local: Option<&LocalBundle>,
    screen: Screen,
) -> String {
    let mut text = rollout_line(&subject.rollout, screen);
    if let Some(vouched) = &subject.vouched
        && let Some(local) = local
    {
        text += &format!("\n  {vouched}, verified against {}", local.path.display());
    }
    text
}

/// Fails if the rollout has ended.
pub(super) fn check_live(rollout: &RolloutStatus) -> Result<(), Problem> {
    if rollout.ending.is_none() {
        return Ok(());
    }
    Err(ended_error(&rollout.component, &rollout.version))
}

#[cfg(test)]
mod tests {
    use groundswell_release::problem::ProblemKind;

    use groundswell_explain::rings::gates_before;
    use groundswell_protocol::node::record::Ending;
    use groundswell_release::sample::{rollout, status};

    use super::*;

    fn promotion(rollout: &RolloutStatus, to: Option<PromoteTarget>) -> Result<u32, Problem> {
        ranks_to_open(&status(Vec::new()), rollout, to)
    }

    #[test]
    fn a_promotion_goes_to_the_next_wave_or_further() {
        let mut rollout = rollout("web", 1);
        rollout.open = 1;
        assert_eq!(promotion(&rollout, None), Ok(3));
        assert_eq!(promotion(&rollout, Some(PromoteTarget::All)), Ok(12));
        assert_eq!(promotion(&rollout, Some(PromoteTarget::Done)), Ok(13));
        assert_eq!(promotion(&rollout, Some(PromoteTarget::Nodes(5))), Ok(5));
        assert_eq!(
            promotion(&rollout, Some(PromoteTarget::Nodes(1))).expect_err("open already").kind,
            ProblemKind::Usage
        );
        assert_eq!(
            promotion(&rollout, Some(PromoteTarget::Nodes(13))).expect_err("too many").kind,
            ProblemKind::Usage
        );
        rollout.open = 12;
        assert_eq!(promotion(&rollout, None), Ok(13));
        assert!(promotion(&rollout, Some(PromoteTarget::All)).is_err());
        rollout.ballots[..6].iter_mut().for_each(|ballot| ballot.fresh = false);
        assert_eq!(promotion(&rollout, Some(PromoteTarget::All)), Ok(12), "they lack the waiver");
    }

    #[test]
    fn the_next_step_ends_with_its_ring_and_needs_the_approval() {
        let mut rollout = groundswell_release::sample::ringed();
        rollout.open = 1;
        rollout.targets = vec![1, 4, 12];
        assert_eq!(promotion(&rollout, None), Ok(3));
        assert!(gates_before(&rollout, 3).is_empty());
        rollout.open = 3;
        assert!(promotion(&rollout, None).expect_err("not approved").todo.ends_with("--to 4"));
        assert_eq!(promotion(&rollout, Some(PromoteTarget::All)), Ok(12));
        assert_eq!(
            gates_before(&rollout, 12),
            [
                "the soak of environment staging",
                "the check of environment staging",
                "the approval of environment production"
            ]
        );
        rollout.gates.rings[1].approved = true;
        assert_eq!(promotion(&rollout, None), Ok(4));
    }

    #[test]
    fn ended_rollout_rejects_commands() {
        let mut rollout = rollout("web", 1);
        assert!(check_live(&rollout).is_ok());
        rollout.ending = Some(Ending::Stopped);
        assert_eq!(check_live(&rollout).expect_err("ended").kind, ProblemKind::Refused);
    }

    #[test]
    fn targets_are_numbers_or_words() {
        assert_eq!(parse_target("7"), Ok(PromoteTarget::Nodes(7)));
        assert_eq!(parse_target("done"), Ok(PromoteTarget::Done));
        assert!(parse_target("0").is_err() && parse_target("most").is_err());
    }
}
