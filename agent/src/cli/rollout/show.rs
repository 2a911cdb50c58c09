//! `swell rollout show`: everything that the agent knows of one rollout.

use std::fmt::Write;

use clap::Args;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::RolloutStatus;

use super::find::{RolloutMatch, RolloutSelector};
use super::{past, votes};
use crate::cli::explain::describe_error;
use crate::cli::failure::CliError;
use crate::cli::formatting::{bytes, seconds};
use crate::cli::screen::{CommandOutput, Screen, table};
use crate::cli::status::rollout_line;
use groundswell_agent::telemetry::describe::{describe_signers, describe_stage, describe_stop_reason};

/// Shows one rollout: waves, votes with their numbers, jurors
#[derive(Args, Debug)]
#[command(after_help = "Exits with 1 if the rollout was stopped.

EXAMPLES:
  swell rollout show
  swell rollout show web
  swell rollout show 1.2.0                         # by its version
  swell rollout show 3f2a91 --json")]
pub(in crate::cli) struct ShowArgs {
    #[command(flatten)]
    which: RolloutSelector,
}

pub(super) fn run(args: &ShowArgs, screen: Screen) -> Result<CommandOutput, CliError> {
    let status = args.which.socket.daemon()?.status()?.node;
    let stopped = Some(Ending::Stopped);
    Ok(match args.which.find(&status, || past::records(&args.which.socket))? {
        RolloutMatch::Tracked(rollout) => {
            let mut text = render(rollout, screen);
            // An agent before 0.2.0 has no records.
            let records =
                (rollout.ending == stopped).then(|| past::records(&args.which.socket).ok()).flatten();
            if let Some(record) = records.iter().flatten().find(|record| record.rollout == rollout.rollout) {
                let why = record.stopped_why.as_deref().unwrap_or_default();
                let _ = writeln!(text, "\nstopped: {why}{}", past::stoppers(record));
            }
            CommandOutput::new(text, rollout).with_success(rollout.ending != stopped)
        }
        RolloutMatch::Past(record) => {
            CommandOutput::new(past::show(&record, screen), &record).with_success(record.ending != stopped)
        }
    })
}

fn render(rollout: &RolloutStatus, screen: Screen) -> String {
    let mut text = format!("{}\n", rollout_line(rollout, screen));
    let _ = writeln!(text, "rollout  {}", rollout.rollout);
    if !rollout.signed_by.is_empty() {
        let _ = writeln!(text, "signed   {}", describe_signers(&rollout.signed_by));
    }
    if !rollout.note.is_empty() {
        let _ = writeln!(text, "note     {}", rollout.note);
    }
    let targets: Vec<String> = rollout.targets.iter().map(u32::to_string).collect();
    let _ = writeln!(
        text,
        "plan     {}; waves open {}; trial {}, bake {}",
        bytes(rollout.bytes),
        targets.join(", "),
        seconds(rollout.plan.trial_s),
        seconds(rollout.plan.bake_s)
    );
    let rank = rollout.my_rank.map_or_else(|| "no rank".to_owned(), |rank| format!("rank {rank}"));
    let _ = writeln!(text, "here     {rank}: {}", describe_stage(rollout.my_stage));
    if let Some(error) = &rollout.local_error {
        let _ = writeln!(text, "error    {}", screen.bad(&describe_error(error)));
    }
    let proposed = rollout.proposed.map_or_else(|| "nothing yet".to_owned(), |open| open.to_string());
    let _ = writeln!(
        text,
        "leader   {} in term {}, proposes {proposed}; this juror allows {}",
        rollout.leader.short(),
        rollout.term,
        rollout.allowed
    );
    text.push('\n');
    text.push_str(&votes::table_of(&rollout.votes, rollout.open, screen));
    text.push('\n');
    text.push_str(&ballots(rollout, screen));
    text
}

fn ballots(rollout: &RolloutStatus, screen: Screen) -> String {
    let rows: Vec<[String; 5]> = rollout
        .ballots
        .iter()
        .map(|ballot| {
            [
                ballot.juror.short(),
                if ballot.fresh { "fresh" } else { "silent" }.to_owned(),
                ballot.term.to_string(),
                ballot.open.to_string(),
                ballot.stop.map_or_else(|| "-".to_owned(), |reason| describe_stop_reason(reason).to_owned()),
            ]
        })
        .collect();
    table(screen, ["JUROR", "HEARD", "TERM", "OPENS", "STOP"], &rows)
}
