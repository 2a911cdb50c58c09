//! `swell snapshot copies` and `fetch`.

use clap::Args;
use groundswell_operations::context::Context;
use groundswell_operations::copies::{FoundCopy, Survey, named_owner};
use groundswell_operations::members::describe_members;
use groundswell_operations::operation::Finished;
use groundswell_operations::snapshot::fetch::{self, CopyProblem, Fetch, Overview};
use groundswell_protocol::identity::NodeId;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_state::copies::Head;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{bytes, when};
use serde::Serialize;
use serde_json::json;

use super::Target;
use crate::operate::{self, Command, DryRunArgs};
use crate::recovery_key::RecoveryArgs;

/// Fetches a copy from other members, and stores it here as a snapshot
#[derive(Args, Debug)]
#[command(after_help = "It does not change the component's state; use `swell snapshot restore` for that.

EXAMPLES:
  swell snapshot fetch db --agent ssh://db-1
  swell snapshot fetch db --machine db-2 --copy 1798200000000")]
pub struct FetchArgs {
    #[command(flatten)]
    target: Target,
    /// The machine whose state to fetch, by name or id [default: this machine's]
    #[arg(long, value_name = "MACHINE")]
    machine: Option<String>,
    /// The copy to fetch, as listed by `swell snapshot copies` [default: the current one]
    #[arg(long, value_name = "NUMBER")]
    copy: Option<u64>,
    #[command(flatten)]
    recovery: RecoveryArgs,
    #[command(flatten)]
    preview: DryRunArgs,
}

#[derive(Serialize)]
struct ListedCopy<'a> {
    #[serde(flatten)]
    head: &'a Head,
    holders: &'a [NodeId],
}

pub(super) fn list(context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let Overview { survey: Survey { copies, silent }, problems, names } = fetch::list(context)?;
    let names = &names;
    let listed: Vec<_> =
        copies.iter().map(|found| ListedCopy { head: &found.copy.head, holders: &found.holders }).collect();
    let rows: Vec<_> = copies.iter().map(|found| row(found, names)).collect();

    let mut text = if rows.is_empty() {
        "no member keeps a copy\n".to_owned()
    } else {
        table(screen, ["MACHINE", "STATE OF", "COPY", "MADE", "SIZE", "KEPT ON"], &rows)
    };
    for CopyProblem { owner, component, why } in &problems {
        text += &screen.warn(&format!("copies of {component} on {}: {why}\n", names.describe(owner)));
    }
    if !silent.is_empty() {
        text += &screen.warn(&format!("{} did not answer\n", describe_members(&silent, names)));
    }
    Ok(CommandOutput::new(text, &json!({ "copies": listed, "silent": silent, "problems": problems })))
}

fn row(found: &FoundCopy, names: &Admitted) -> [String; 6] {
    let head = &found.copy.head;
    let holders: Vec<String> = found.holders.iter().map(|node| names.describe(node)).collect();
    [
        named_owner(head, names).to_string(),
        format!("{} {}", head.component, head.version),
        head.unix_ms.to_string(),
        when(head.unix_ms / 1_000, unix_seconds()),
        bytes(head.bytes),
        holders.join(", "),
    ]
}

pub(super) fn fetch(args: FetchArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let request = Fetch {
        component: args.target.component,
        owner: args.machine,
        unix_ms: args.copy,
        recovery: args.recovery.key(),
    };
    operate::run(request, args.preview.consent(), context, screen)
}

impl Command for Fetch {
    /// It replaces nothing, so its result says enough.
    const ANNOUNCES: bool = false;

    fn report(finished: Finished<Self>, _: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
        let Finished { operation: Self { component, .. }, plan, outcome: id, .. } = finished;
        let mut text =
            format!("fetched as snapshot {id}; to use it: swell snapshot restore {component} {id}\n");
        if plan.is_undone {
            text += &screen.warn("it may have writes that a restore has undone\n");
        }
        Ok(CommandOutput::new(text, &json!({ "snapshot": id, "is_undone": plan.is_undone })))
    }
}
