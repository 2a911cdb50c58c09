//! `swell rollout show`: everything that the agent knows of one rollout.

use std::fmt::Write;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_api::rollouts::RolloutRecord;
use groundswell_explain::describe::gates::describe_wait;
use groundswell_explain::describe::{describe_signers, describe_stage, describe_stop_reason};
use groundswell_explain::past::stoppers;
use groundswell_explain::stops;
use groundswell_explain::{Wording, describe_error, lacks_comparison};
use groundswell_operations::context::Context;
use groundswell_operations::new_file::NewFile;
use groundswell_operations::rollout::find::{RolloutMatch, records};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::formatting::{bytes, seconds};

use super::{WhichArgs, gates, past, picture, rules, votes};
use crate::status::rollouts::{outlook, rollout_line};

const PICTURE_MODE: u32 = 0o644;
const NOT_DRAWN: &str = "cannot draw the rollout";

/// Shows one rollout: waves, environments, pins, rules, and votes with their numbers
#[derive(Args, Debug)]
#[command(after_help = "Exits with 1 if the rollout was stopped.

EXAMPLES:
  swell rollout show
  swell rollout show web
  swell rollout show 1.2.0                         # by its version
  swell rollout show web --svg web.svg             # with a picture
  swell rollout show 3f2a91 --json")]
pub struct ShowArgs {
    #[command(flatten)]
    which: WhichArgs,
    /// Also show its leader and its jurors
    #[arg(long)]
    all: bool,
    /// Write an SVG picture of its measurements to this file, or with - to standard output
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// Replace an existing picture
    #[arg(long, requires = "svg")]
    force: bool,
}

pub(super) fn run(args: &ShowArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let prints_picture = args.svg.as_deref() == Some(Path::new("-"));
    if prints_picture && screen.json {
        let why = "--svg - and --json both write to standard output";
        return Err(Problem::usage(NOT_DRAWN, why, "name a file for the picture"));
    }
    let which = args.which.selector();
    let status = which.status_with_votes(&context.daemon()?)?.node;
    let rollout = match which.find(&status, || records(context))? {
        RolloutMatch::Tracked(rollout) => rollout,
        RolloutMatch::Past(record) => return show_past(args, &record, context, screen),
    };

    let wording = context.wording(&status);
    let mut text = render(&status, rollout, &wording, screen);
    if args.all {
        let _ = write!(text, "\n{}{}", leader_line(rollout, &wording), ballots(rollout, &wording, screen));
    }
    text += &recorded_details(rollout, context);
    if prints_picture {
        text = draw(rollout, &context.names())?;
    } else if let Some(path) = &args.svg {
        save(&draw(rollout, &context.names())?, path, args.force)?;
        let _ = writeln!(text, "\n{}", screen.faint(&format!("drawn in {}", path.display())));
    }
    Ok(CommandOutput::new(text, rollout).with_success(rollout.ending != Some(Ending::Stopped)))
}

fn show_past(
    args: &ShowArgs,
    record: &RolloutRecord,
    context: &Context,
    screen: Screen,
) -> Result<CommandOutput, Problem> {
    if args.svg.is_some() {
        let why = "the fleet no longer tracks it, and the agent's history keeps no measurements over time";
        return Err(Problem::not_found(NOT_DRAWN, why, "see how it ended without --svg"));
    }
    let text = past::show(record, &context.names(), screen);
    Ok(CommandOutput::new(text, record).with_success(record.ending != Some(Ending::Stopped)))
}

/// Returns what the agent's history adds to the status: who stopped the rollout and why, and who approved its rings.
fn recorded_details(rollout: &RolloutStatus, context: &Context) -> String {
    let mut text = String::new();
    if rollout.ending == Some(Ending::Stopped)
        && let Some(record) = past::record_of(context, rollout.rollout)
    {
        let why = stops::recorded_reason(&record).unwrap_or_default();
        let _ = writeln!(text, "\nstopped: {why}{}", stoppers(&record, &context.names()));
        if lacks_comparison(rollout) {
            text.extend(record.found_worse.iter().map(|what| format!("measured: {what}\n")));
        }
    }
    let gates = &rollout.gates;
    let has_approval = gates.rings.iter().any(|ring| ring.approved)
        || gates.canary.as_ref().is_some_and(|canary| canary.approved);
    if has_approval && let Some(record) = past::record_of(context, rollout.rollout) {
        let _ = write!(text, "\n{}", past::approvals(&record));
    }
    text
}

fn draw(rollout: &RolloutStatus, names: &Admitted) -> Result<String, Problem> {
    let summary = rollout.measured.as_ref().ok_or_else(|| {
        let why = "it is judged by probes alone, so nothing is measured";
        Problem::not_found(
            NOT_DRAWN,
            why,
            "write judge = 3 in the next release's plan; see `swell release plan`",
        )
    })?;
    Ok(picture::draw(rollout, summary, names))
}

fn save(picture: &str, path: &Path, replaces: bool) -> Result<(), Problem> {
    let mut file = NewFile::begin(path, replaces, PICTURE_MODE)?;
    file.write_all(picture.as_bytes()).map_err(|error| Problem::writing(path, &error))?;
    file.finish()
}

fn render(status: &Status, rollout: &RolloutStatus, wording: &Wording, screen: Screen) -> String {
    let mut text = format!("{}{}\n", rollout_line(rollout, screen), outlook(status, rollout, wording));
    text += &release_lines(rollout);
    text += &gates::lines(status, rollout, wording, screen);
    text += &local_lines(rollout, screen);

    text += &gates::table_of(rollout, wording, screen);
    if let Some(summary) = &rollout.measured {
        let _ = write!(text, "\n{}", rules::table_of(summary, screen));
    }
    let _ = write!(text, "\n{}", votes::table_of(&rollout.votes, rollout.open, &wording.names, screen));
    text
}

/// Returns the lines about the release: its id, signers, note and plan.
fn release_lines(rollout: &RolloutStatus) -> String {
    let mut text = format!("rollout  {}\n", rollout.rollout);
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
    text
}

/// Returns the lines about the agent's own machine.
fn local_lines(rollout: &RolloutStatus, screen: Screen) -> String {
    let mut text = String::new();
    let wait =
        rollout.gates.my_wait.as_ref().map(|wait| format!(", {}", describe_wait(wait))).unwrap_or_default();
    let rank = rollout.my_rank.map_or_else(|| "no rank".to_owned(), |rank| format!("rank {rank}"));
    let _ = writeln!(text, "here     {rank}: {}{wait}", describe_stage(rollout.my_stage));
    if let Some(error) = &rollout.local_error {
        let _ = writeln!(text, "error    {}", screen.bad(&describe_error(error)));
    }
    text
}

fn leader_line(rollout: &RolloutStatus, wording: &Wording) -> String {
    let proposed = rollout.proposed.map_or_else(|| "nothing yet".to_owned(), |open| open.to_string());
    format!(
        "leader   {} in term {}, proposes {proposed}; this juror allows {}\n",
        wording.machine(&rollout.leader),
        rollout.term,
        rollout.allowed
    )
}

fn ballots(rollout: &RolloutStatus, wording: &Wording, screen: Screen) -> String {
    let rows: Vec<[String; 5]> = rollout
        .ballots
        .iter()
        .map(|ballot| {
            [
                wording.machine(&ballot.juror),
                if ballot.fresh { "fresh" } else { "silent" }.to_owned(),
                ballot.term.to_string(),
                ballot.open.to_string(),
                ballot.stop.map_or_else(|| "-".to_owned(), |reason| describe_stop_reason(reason).to_owned()),
            ]
        })
        .collect();
    table(screen, ["JUROR", "HEARD", "TERM", "OPENS", "STOP"], &rows)
}
