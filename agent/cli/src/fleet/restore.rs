//! `swell fleet restore`.

use std::path::PathBuf;

use clap::Args;
use groundswell_operations::backups::{Place, parse_at};
use groundswell_operations::context::Context;
use groundswell_operations::operation::{Finished, Plan, Proposal};
use groundswell_operations::recovery::restore::{Readiness, Restore};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::problem::Problem;
use groundswell_state::restore_points::At;
use groundswell_terminal::screen::{CommandOutput, Screen};

use super::lines::render_lines;
use super::recovered;
use crate::operate::{self, Command, Consent, Question};
use crate::options::SecretsKeyArgs;
use crate::recovery_key::RecoveryArgs;

/// Restores the fleet from a surviving machine or from a backup
#[derive(Args, Debug)]
#[command(
    after_help = "Run `swell join` on the new machines first, and do not admit them. Each replaces the lost member \
with the same name. If the fleet directory is lost too, the first run recreates it; then put your keys into it.
It leaves the data of members that answer as it is; `swell snapshot restore` takes that back to an earlier time.
It waits until every application serves, and exits with 1 if one does not. Running it again continues.

EXAMPLES:
  swell fleet restore --agent ssh://survivor
  swell fleet restore /backup/shop --agent ssh://new-1
  swell fleet restore 's3://backups/shop?region=eu-west-1' --agent ssh://new-1
  swell fleet restore /backup/shop --pair db-1=db-7 --dry-run"
)]
pub struct RestoreArgs {
    /// A directory from `swell fleet backup`, or an s3:// address [default: only what the members still have]
    backup: Option<Place>,
    /// From S3, take the newest backup up to this time, such as "2 hours ago" or 2027-01-31T12:00Z
    #[arg(long, value_name = "TIME", requires = "backup", value_parser = parse_at)]
    at: Option<At>,
    /// The directory for the temporary download of a backup from S3
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    scratch: PathBuf,
    /// Which new machine replaces which lost one, if their names differ
    #[arg(long, value_name = "OLD=NEW", value_delimiter = ',', value_parser = parse_pair)]
    pair: Vec<(String, String)>,
    /// Continue even if some service would start empty
    #[arg(long)]
    without_state: bool,
    /// Only show what it would do to the fleet
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    recovery: RecoveryArgs,
    #[command(flatten)]
    secrets_key: SecretsKeyArgs,
}

fn parse_pair(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(old, new)| (old.to_owned(), new.to_owned())).ok_or("write it like db-1=db-7")
}

pub(super) fn run(args: RestoreArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let context = &context.without_parents();
    let mut request = Restore {
        place: args.backup,
        at: args.at,
        pairs: args.pair,
        without_state: args.without_state,
        recovery: args.recovery.key(),
        secrets_key: args.secrets_key.key(),
        ..Restore::default()
    };
    if let Readiness::DirectoryOnly(bundle) = request.prepare(&args.scratch, context)? {
        if !args.dry_run {
            request.write_directory(&context.directory)?;
        }
        return Ok(report_directory_only(&bundle, &context.directory, args.dry_run));
    }
    operate::run(request, Consent { yes: args.yes, dry_run: args.dry_run }, context, screen)
}

/// Reports a run that can restore only the fleet directory, and says how to go on.
fn report_directory_only(
    bundle: &FleetBundle,
    directory: &FleetDirectory,
    is_dry_run: bool,
) -> CommandOutput {
    let path = directory.path().display();
    let documents =
        format!("the documents of fleet {} {}", bundle.newest_policy().name, bundle.fleet().0.short());
    let text = if is_dry_run {
        format!("{path} would get {documents}\nnothing was changed\n")
    } else {
        format!(
            "{path} has {documents}; no machine was changed\nnext: put your keys in {}, run `swell fleet token`, join the new machines, and run this again with --agent\n",
            directory.keys_path().display()
        )
    };
    CommandOutput::new(text, &serde_json::json!({ "fleet": bundle.fleet(), "directory_only": true }))
}

impl Command for Restore {
    const REPORT_HAS_PLAN: bool = true;

    fn question(proposal: &Proposal<Self>) -> Option<Question> {
        if proposal.plan().outline().steps.is_empty() {
            return None;
        }
        let text = "Are these machines really lost, and not only cut off?".to_owned();
        Some(Question { text, otherwise: "nothing was restored".to_owned() })
    }

    fn preview(proposal: &Proposal<Self>, _: &Context, _: Screen) -> Result<CommandOutput, Problem> {
        let plan = proposal.plan();
        let text = render_lines(&plan.outline().steps) + "nothing was changed\n";
        Ok(CommandOutput::new(text, &recovered::to_json(&plan.succession)))
    }

    fn report(finished: Finished<Self>, _: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
        let Finished { plan, outcome, .. } = finished;
        let text = render_lines(&plan.outline().steps) + &outcome.remembered;
        Ok(recovered::output(text, &plan.succession, &outcome.recovered, screen))
    }
}
