//! `swell snapshot copies` and `fetch`: the encrypted copies on other members.

use clap::Args;
use groundswell_api::calls::request::{Obey, State};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_state::copies::Head;
use groundswell_state::restore_points::{Current, current_copy};
use groundswell_terminal::progress::spinner;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{bytes, when};
use serde::Serialize;
use serde_json::json;

use super::Target;
use crate::context::Context;
use crate::copies::{FoundCopy, RecoveryArgs, Survey, named_owner, owner_of};
use crate::daemon::Daemon;
use crate::datasets::claims_for;
use crate::incomplete;
use crate::members::{describe_members, find, members_of};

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
}

#[derive(Serialize)]
struct ListedCopy<'a> {
    #[serde(flatten)]
    head: &'a Head,
    holders: &'a [NodeId],
}

/// Why a component's snapshot was skipped, or has too few copies.
#[derive(Serialize)]
struct CopyProblem {
    owner: NodeId,
    component: ComponentName,
    why: String,
}

fn problems_of(daemon: &Daemon, members: &[NodeId], screen: Screen) -> Vec<CopyProblem> {
    let _spinner = spinner("asking the members", screen);
    let mut problems = Vec::new();
    for (owner, views) in daemon.ask_each(members, &State) {
        for view in views.unwrap_or_default() {
            if let Some(why) = view.problem {
                problems.push(CopyProblem { owner, component: view.component, why });
            }
        }
    }
    problems
}

fn survey(daemon: &Daemon, members: &[NodeId], screen: Screen) -> Survey {
    let _spinner = spinner("asking the members", screen);
    Survey::of(daemon, members)
}

pub(super) fn list(daemon: &Daemon, names: Admitted, screen: Screen) -> Result<CommandOutput, Problem> {
    let status = daemon.status()?.node;
    let names = &names.with_names_in(&status);
    let mut members = members_of(&status);
    let Survey { copies, silent } = survey(daemon, &members, screen);
    members.retain(|member| !silent.contains(member));
    let problems = problems_of(daemon, &members, screen);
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

/// Finds a machine among the owners of `copies`, which are sorted by owner.
fn find_owner(text: &str, copies: &[FoundCopy], names: &Admitted) -> Result<NodeId, Problem> {
    let kind = "machine with copies";
    let mut heads: Vec<_> = copies.iter().map(|found| &found.copy.head).collect();
    heads.dedup_by_key(|head| head.owner);
    let in_fleet: Vec<_> = heads.iter().map(|head| named_owner(head, names)).collect();
    // The JSON of the list has the names that the copies carry.
    let in_copies: Vec<_> = heads.into_iter().map(owner_of).collect();
    let owner =
        find(text, in_fleet, kind).or_else(|problem| find(text, in_copies, kind).map_err(|_| problem))?;
    Ok(owner.node)
}

pub(super) fn fetch(args: &FetchArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let daemon = context.machine_daemon()?;
    let component = &args.target.component;
    let status = daemon.status()?.node;
    let agent_node = status.node;
    let names = context.names().with_names_in(&status);
    let Survey { mut copies, silent } = survey(&daemon, &members_of(&status), context.screen);
    let owner = match &args.machine {
        Some(text) => find_owner(text, &copies, &names)?,
        None => agent_node,
    };

    copies.retain(|FoundCopy { copy, .. }| {
        copy.head.owner == owner
            && copy.head.component == *component
            && args.copy.is_none_or(|number| number == copy.head.unix_ms)
    });
    let claims = claims_for(&copies, Vec::new(), &silent, &daemon);
    let what = format!("cannot fetch the state of {component} on {}", names.describe(&owner));
    let Current { point: found, is_undone } = current_copy(&copies, &claims).ok_or_else(|| {
        Problem::not_found(&what, "no member that answers keeps such a copy", "see `swell snapshot copies`")
    })?;
    // A machine that waits for this state restores it at once.
    incomplete::check_copy(&what, &found.copy.head, context)?;
    let order = args.recovery.key(context).order(found, &agent_node)?;
    let _spinner = spinner("fetching", context.screen);
    let id: u64 = daemon.ask(agent_node, &Obey::direct(order)).map_err(|error| error.to_problem(what))?;
    let mut text = format!("fetched as snapshot {id}; to use it: swell snapshot restore {component} {id}\n");
    if is_undone {
        text += &context.screen.warn("it may have writes that a restore has undone\n");
    }
    Ok(CommandOutput::new(text, &json!({ "snapshot": id, "is_undone": is_undone })))
}
