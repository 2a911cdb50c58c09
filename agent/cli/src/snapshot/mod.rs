//! `swell snapshot`, and those of its commands that are one call to the agent's own machine.

mod copies;
mod list;
mod restore;
mod transfer;

use clap::{Args, Subcommand};
use groundswell_api::components::Action;
use groundswell_operations::context::Context;
use groundswell_operations::risks::Risk;
use groundswell_operations::snapshot::own::{find, snapshots_of};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_terminal::progress::spinner;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::literal;
use serde_json::json;

/// Snapshots, restores, imports and exports a component's state
#[derive(Subcommand, Debug)]
pub enum SnapshotVerb {
    List(list::ListArgs),
    /// Creates a snapshot that is kept until it is removed
    #[command(after_help = "The service is frozen for a moment. If it cannot be, and has no backup hook,
it is stopped instead. Exits with 1 if the snapshot is incomplete.

EXAMPLES:
  swell snapshot create db")]
    Create(Target),
    /// Verifies snapshots against their digests
    #[command(after_help = "Exits with 1 if one is damaged.

EXAMPLES:
  swell snapshot verify db
  swell snapshot verify db 7")]
    Verify {
        #[command(flatten)]
        target: Target,
        /// The snapshot [default: all]
        id: Option<u64>,
    },
    Restore(restore::RestoreArgs),
    /// Removes a snapshot, and frees the data that no other snapshot uses
    #[command(after_help = "EXAMPLES:\n  swell snapshot remove db 7")]
    Remove {
        #[command(flatten)]
        target: Target,
        /// The snapshot
        id: u64,
        /// Remove it even if a rollback may need it
        #[arg(long)]
        force: bool,
    },
    /// Lists the encrypted copies that members keep for each other
    #[command(after_help = "EXAMPLES:\n  swell snapshot copies")]
    Copies,
    Fetch(copies::FetchArgs),
    Import(transfer::ImportArgs),
    Export(transfer::ExportArgs),
}

#[derive(Args, Debug)]
pub struct Target {
    /// The component
    #[arg(value_parser = ComponentName::new)]
    component: ComponentName,
}

pub(crate) fn run(verb: SnapshotVerb, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    match verb {
        SnapshotVerb::List(args) => list::run(&args, context, screen),
        SnapshotVerb::Copies => copies::list(context, screen),
        SnapshotVerb::Fetch(args) => copies::fetch(args, context, screen),
        SnapshotVerb::Import(args) => transfer::import(args, context, screen),
        SnapshotVerb::Export(args) => transfer::export(&args, context, screen),
        SnapshotVerb::Create(target) => create(&target.component, context, screen),
        SnapshotVerb::Verify { target, id } => verify(&target.component, id, context, screen),
        SnapshotVerb::Restore(args) => restore::run(args, context, screen),
        SnapshotVerb::Remove { target, id, force } => remove(&target.component, id, force, context, screen),
    }
}

fn create(component: &ComponentName, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let daemon = context.machine_daemon()?;
    let _spinner = spinner("making a snapshot", screen);
    let outcome = daemon.request(async |client| client.act(component, &Action::Snapshot).await)?;
    let mut text = format!("{}\n", outcome.what);
    let mut report = json!(outcome);
    let lacks = match outcome.snapshot {
        Some(id) => find(&daemon, component, id)?.snapshot.left_out,
        None => None,
    };
    let Some(lacks) = lacks else { return Ok(CommandOutput::new(text, &report)) };

    text += &screen.bad(&format!("incomplete: it lacks {}\n", literal(&lacks)));
    report["left_out"] = json!(lacks);
    Ok(CommandOutput::new(text, &report).with_success(context.accepts(Risk::LostData)))
}

fn verify(
    component: &ComponentName,
    id: Option<u64>,
    context: &Context,
    screen: Screen,
) -> Result<CommandOutput, Problem> {
    let daemon = context.machine_daemon()?;
    let views = match id {
        Some(id) => vec![find(&daemon, component, id)?],
        None => snapshots_of(&daemon, component)?,
    };

    let mut text = String::new();
    let mut verdicts = Vec::new();
    for id in views.iter().map(|view| view.snapshot.id) {
        let _spinner = spinner(&format!("verifying snapshot {id}"), screen);
        let verdict = daemon.request(async |client| client.verify_snapshot(component, id).await)?;
        match &verdict.damage {
            Some(why) => text += &screen.bad(why),
            None => text += &format!("snapshot {id} is intact"),
        }
        text.push('\n');
        verdicts.push(verdict);
    }
    if verdicts.is_empty() {
        text = format!("{component} has no snapshots\n");
    }
    let intact = verdicts.iter().all(|verdict| verdict.damage.is_none());
    Ok(CommandOutput::new(text, &json!({ "snapshots": verdicts })).with_success(intact))
}

fn remove(
    component: &ComponentName,
    id: u64,
    force: bool,
    context: &Context,
    screen: Screen,
) -> Result<CommandOutput, Problem> {
    let daemon = context.machine_daemon()?;
    find(&daemon, component, id)?;
    let _spinner = spinner("removing", screen);
    daemon.request(async |client| client.remove_snapshot(component, id, force).await)?;
    Ok(CommandOutput::new(format!("removed snapshot {id} of {component}\n"), &json!({ "removed": id })))
}
