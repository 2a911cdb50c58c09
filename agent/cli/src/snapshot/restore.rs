//! `swell snapshot restore`.

use std::path::PathBuf;

use clap::Args;
use groundswell_operations::backups::{Place, parse_at, timestamp};
use groundswell_operations::context::Context;
use groundswell_operations::operation::{Finished, Proposal};
use groundswell_operations::snapshot::Moment;
use groundswell_operations::snapshot::export::{WrittenPoint, write_point};
use groundswell_operations::snapshot::own::RestoreSnapshot;
use groundswell_operations::snapshot::points::Points;
use groundswell_operations::snapshot::restore::{Restore, RestorePlan};
use groundswell_operations::transit::destination::Output;
use groundswell_release::problem::Problem;
use groundswell_state::restore_points::At;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::when;
use serde_json::json;

use super::transfer::{StateArgs, output_to};
use crate::operate::{self, Command, DryRunArgs, Question};
use crate::recovery_key::RecoveryArgs;
use crate::saving;

const NOT_RESTORED: &str = "nothing was restored";

/// Replaces the component's state with a snapshot, or with its state at an earlier time
#[derive(Args, Debug)]
#[command(after_help = "The service is stopped meanwhile, and its current state is snapshotted first. \
The command ends once the restored data has a snapshot and copies, and has reached a standby if there is one. It exits \
with 1 if the data is in place but not yet safe in that way.

With --at it works through any agent, and takes the newest restore point up to that time: a snapshot, a copy on a \
member, or one in --backup. That needs the enrol key, and for a copy the recovery key. With --to it needs only the \
recovery key, and changes nothing on any machine.

In place, a component with a `replay` hook is then brought forward to exactly that time. `--at now` is for data \
that is missing or outdated, and is refused while a machine has the current data.

EXAMPLES:
  swell snapshot restore db --at '2 hours ago'
  swell snapshot restore db --at now --machine db-2
  swell snapshot restore db --at '2027-01-31 14:00' --to ./db-then
  swell snapshot restore db --at '9 days ago' --backup /backup/shop
  swell snapshot restore db 7 --yes")]
pub struct RestoreArgs {
    #[command(flatten)]
    state: StateArgs,
    /// A snapshot on the agent's own machine
    #[arg(required_unless_present = "at")]
    #[arg(conflicts_with_all = ["at", "machine", "backup", "to", "volume", "folder"])]
    id: Option<u64>,
    /// The time to go back to: now, "2 hours ago", a local time like "2027-01-31 14:00", or 2027-01-31T14:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_at)]
    at: Option<At>,
    /// Also look in this backup: a directory, or an s3:// address
    #[arg(long, value_name = "PLACE")]
    backup: Option<Place>,
    /// Write it to a new directory, or a new file that ends in .tar, .tar.gz or .tar.zst, on this computer
    #[arg(long, value_name = "PATH", conflicts_with = "dry_run")]
    to: Option<PathBuf>,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    preview: DryRunArgs,
    #[command(flatten)]
    recovery: RecoveryArgs,
}

pub(super) fn run(args: RestoreArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let consent = args.preview.consent_with(args.yes);
    if let Some(id) = args.id {
        return operate::run(
            RestoreSnapshot { component: args.state.component, id },
            consent,
            context,
            screen,
        );
    }
    let at = args.at.expect("BUG: without an id, --at is required");
    let moment =
        Moment { subject: args.state.subject(), at, backup: args.backup, recovery: args.recovery.key() };
    match &args.to {
        Some(path) => write_out(&moment, &output_to(path, screen)?, context),
        None => operate::run(Restore(moment), consent, context, screen),
    }
}

fn write_out(moment: &Moment, output: &Output, context: &Context) -> Result<CommandOutput, Problem> {
    let WrittenPoint { points, point, taken_from, contents } = write_point(moment, output, context)?;
    let text = match output {
        Output::Pipe(_) => String::new(),
        Output::Path(path) => {
            format!("wrote {} ({taken_from}) to {}\n", points.describe(&point), path.display())
        }
    };
    Ok(CommandOutput::new(text, &contents).with_field("point", &points.listed(&point)))
}

impl Command for RestoreSnapshot {
    fn question(proposal: &Proposal<Self>) -> Option<Question> {
        let snapshot = &proposal.facts().snapshot;
        let text = format!(
            "Stop {}, snapshot its state, and replace that with the state of version {} from {}?",
            proposal.operation().component,
            snapshot.version,
            when(snapshot.unix_ms / 1000, unix_seconds())
        );
        Some(Question { text, otherwise: NOT_RESTORED.to_owned() })
    }

    fn report(finished: Finished<Self>, _: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
        let restored = finished.outcome.restored.expect("BUG: a restore puts its snapshot in place");
        Ok(saving::output(&finished.outcome.saved, &format!("{}\n", restored.what), json!(restored), screen))
    }
}

fn describe_state(plan: &RestorePlan, points: &Points) -> String {
    let state = points.describe(&plan.point);
    match plan.replay_to_unix_ms {
        Some(unix_ms) => format!("{state}, replayed up to {}", timestamp(unix_ms)),
        None => state,
    }
}

impl Command for Restore {
    fn question(proposal: &Proposal<Self>) -> Option<Question> {
        let past = &proposal.facts().past;
        let state = describe_state(proposal.plan(), &past.points);
        let text = format!("Stop {}, snapshot its state, and replace that with {state}?", past.site);
        Some(Question { text, otherwise: NOT_RESTORED.to_owned() })
    }

    fn report(finished: Finished<Self>, _: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
        let Finished { facts, plan, outcome, .. } = finished;
        let past = &facts.past;
        let restored = outcome.restored.expect("BUG: a restore puts its point in place");
        let from = outcome.taken_from.map(|place| format!(" ({place})")).unwrap_or_default();
        let text = format!("took {}{from}\n{}\n", describe_state(&plan, &past.points), restored.what);

        let mut report = json!(restored);
        report["machine"] = json!(past.site.machine);
        report["point"] = json!(past.points.listed(&plan.point));
        report["reached_unix_ms"] = json!(plan.replay_to_unix_ms.unwrap_or(plan.point.made.unix_ms));
        Ok(saving::output(&outcome.saved, &text, report, screen))
    }
}
