//! `swell snapshot copies` and `fetch`: the encrypted copies on other members.

use clap::Args;
use groundswell_api::calls::request::Obey;
use groundswell_protocol::identity::NodeId;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_storage::copies::Head;
use groundswell_terminal::failure::CliError;
use groundswell_terminal::progress::spinner;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{bytes, when};
use serde::Serialize;
use serde_json::json;

use super::Target;
use crate::agents::describe_members;
use crate::context::Context;
use crate::copies::{FoundCopy, RecoveryArgs, Survey, owner_of};
use crate::daemon::Daemon;
use crate::members::{find, members_of};

/// Makes a snapshot here from a copy on other members
#[derive(Args, Debug)]
#[command(after_help = "It changes no state: `swell snapshot restore` does that.

EXAMPLES:
  swell snapshot fetch db --agent ssh://db-1
  swell snapshot fetch db --machine db-2 --copy 1798200000000")]
pub struct FetchArgs {
    #[command(flatten)]
    target: Target,
    /// Whose state, by name or id [default: this machine's]
    #[arg(long, alias = "of", value_name = "MACHINE")]
    machine: Option<String>,
    /// Which one, from `swell snapshot copies` [default: the newest]
    #[arg(long, value_name = "NUMBER")]
    copy: Option<u64>,
    #[command(flatten)]
    recovery: RecoveryArgs,
}

#[derive(Serialize)]
struct ListedCopy<'a> {
    #[serde(flatten)]
    head: &'a Head,
    holders: &'a [NodeId],
}

fn survey(daemon: &Daemon, screen: Screen) -> Result<Survey, CliError> {
    let _spinner = spinner("asking the members", screen);
    Ok(Survey::of(daemon, &members_of(&daemon.status()?.node)))
}

pub(super) fn list(daemon: &Daemon, names: &Admitted, screen: Screen) -> Result<CommandOutput, CliError> {
    let Survey { copies, silent } = survey(daemon, screen)?;
    let listed: Vec<_> =
        copies.iter().map(|found| ListedCopy { head: &found.copy.head, holders: &found.holders }).collect();
    let rows: Vec<_> = copies.iter().map(|found| row(found, names)).collect();

    let mut text = if rows.is_empty() {
        "no member keeps a copy\n".to_owned()
    } else {
        table(screen, ["MACHINE", "STATE OF", "COPY", "MADE", "SIZE", "KEPT ON"], &rows)
    };
    if !silent.is_empty() {
        text += &screen.warn(&format!("{} did not answer\n", describe_members(&silent, names)));
    }
    Ok(CommandOutput::new(text, &json!({ "copies": listed, "silent": silent })))
}

fn row(found: &FoundCopy, names: &Admitted) -> [String; 6] {
    let head = &found.copy.head;
    let holders: Vec<String> = found.holders.iter().map(|node| names.describe(node)).collect();
    [
        owner_of(head).to_string(),
        format!("{} {}", head.component, head.version),
        head.unix_ms.to_string(),
        when(head.unix_ms / 1_000, unix_seconds()),
        bytes(head.bytes),
        holders.join(", "),
    ]
}

/// Finds a machine among the owners of `copies`, which are sorted by owner.
fn find_owner(text: &str, copies: &[FoundCopy]) -> Result<NodeId, Problem> {
    let mut owners: Vec<_> = copies.iter().map(|found| owner_of(&found.copy.head)).collect();
    owners.dedup_by_key(|owner| owner.node);
    Ok(find(text, owners, "machine with copies")?.node)
}

pub(super) fn fetch(args: &FetchArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let daemon = context.machine_daemon()?;
    let component = &args.target.component;
    let agent_node = daemon.status()?.node.node;
    let copies = survey(&daemon, context.screen)?.copies;
    let owner = match &args.machine {
        Some(text) => find_owner(text, &copies)?,
        None => agent_node,
    };

    let is_wanted = |FoundCopy { copy, .. }: &&FoundCopy| {
        copy.head.owner == owner
            && copy.head.component == *component
            && args.copy.is_none_or(|number| number == copy.head.unix_ms)
    };
    let what = format!("cannot fetch the state of {component} on {}", context.names().describe(&owner));
    let found = copies.iter().rfind(is_wanted).ok_or_else(|| {
        Problem::not_found(&what, "no member that answers keeps such a copy", "see `swell snapshot copies`")
    })?;
    let order = args.recovery.key(context).order(found, &agent_node)?;
    let _spinner = spinner("fetching", context.screen);
    let id: u64 =
        daemon.ask(agent_node, &Obey::direct(order)).map_err(|error| CliError::from_call(what, &error))?;
    Ok(CommandOutput::new(
        format!("fetched as snapshot {id}; to use it: swell snapshot restore {component} {id}\n"),
        &json!({ "snapshot": id }),
    ))
}
