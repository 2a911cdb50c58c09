//! `swell snapshot`: lists, makes, verifies, restores and removes the snapshots of a component's state on one machine.
//! `transfer` moves state between this computer and any machine. `points` and `restore` list and restore state from
//! wherever it is kept.

mod copies;
mod destination;
mod points;
mod restore;
mod source;
mod transfer;
mod unpacking;

use clap::{Args, Subcommand};
use groundswell_api::components::{Action, ActionOutcome};
use groundswell_api::snapshots::{Reason, SnapshotView};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::nearest::nearest;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_terminal::progress::spinner;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{bytes, literal, when};
use serde::Serialize;
use serde_json::json;

use self::points::Points;
pub use self::transfer::machines_using;
use crate::backups::{Place, SavedCopies};
use crate::context::Context;
use crate::copies::RecoveryArgs;
use crate::daemon::Daemon;
use crate::incomplete;
use crate::members::Machine;
use crate::risks::Risk;
use crate::saving::wait_for_one;

/// Snapshots, restores, imports and exports a component's state
#[derive(Subcommand, Debug)]
pub enum SnapshotVerb {
    List(ListArgs),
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

/// Lists snapshots, or all restore points of a component, the oldest first
#[derive(Args, Debug)]
#[command(
    after_help = "It lists the snapshots on the agent's machine. With --all it lists the component's restore \
points on all machines and members. It also does that through the fleet's default agent, and through one whose \
machine does not have the component.

EXAMPLES:
  swell snapshot list
  swell snapshot list db --json
  swell snapshot list db --all
  swell snapshot list db --all --backup /backup/shop"
)]
pub struct ListArgs {
    /// The component [default: all]
    #[arg(value_parser = ComponentName::new)]
    component: Option<ComponentName>,
    /// List its restore points wherever they are: snapshots on its machines, and copies on members
    #[arg(long, requires = "component")]
    all: bool,
    /// Also list those in this backup: a directory, or an s3:// address
    #[arg(long, value_name = "PLACE", requires = "component")]
    backup: Option<Place>,
    #[command(flatten)]
    recovery: RecoveryArgs,
}

#[derive(Args, Debug)]
pub struct Target {
    /// The component
    #[arg(value_parser = ComponentName::new)]
    component: ComponentName,
}

#[derive(Serialize)]
struct ListedSnapshot {
    component: ComponentName,
    #[serde(flatten)]
    view: SnapshotView,
}

pub fn run(verb: SnapshotVerb, context: &Context) -> Result<CommandOutput, Problem> {
    match verb {
        SnapshotVerb::List(args) => list(&args, context),
        SnapshotVerb::Copies => copies::list(&context.daemon()?, context.names(), context.screen),
        SnapshotVerb::Fetch(args) => copies::fetch(&args, context),
        SnapshotVerb::Import(args) => transfer::import(&args, context),
        SnapshotVerb::Export(args) => transfer::export(&args, context),
        SnapshotVerb::Create(target) => create(&target.component, context),
        SnapshotVerb::Verify { target, id } => verify(&target.component, id, context),
        SnapshotVerb::Restore(args) => match args.id {
            Some(id) => restore_by_id(&args.state.component, id, args.yes, context),
            None => restore::to_time(&args, context),
        },
        SnapshotVerb::Remove { target, id, force } => remove(&target.component, id, force, context),
    }
}

fn create(component: &ComponentName, context: &Context) -> Result<CommandOutput, Problem> {
    let outcome = act(component, &Action::Snapshot, "making a snapshot", context)?;
    let mut text = format!("{}\n", outcome.what);
    let mut report = json!(outcome);
    let lacks = match outcome.snapshot {
        Some(id) => find(&context.machine_daemon()?, component, id)?.snapshot.left_out,
        None => None,
    };
    let Some(lacks) = lacks else { return Ok(CommandOutput::new(text, &report)) };

    text += &context.screen.bad(&format!("incomplete: it lacks {}\n", literal(&lacks)));
    report["left_out"] = json!(lacks);
    Ok(CommandOutput::new(text, &report).with_success(context.accepts(Risk::LostData)))
}

fn list(args: &ListArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let screen = context.screen;
    let Some(component) = &args.component else {
        let daemon = context.machine_daemon()?;
        return list_on_machine(components(&daemon)?, &daemon, &context.names(), screen);
    };
    let list_points = |daemon: &Daemon| -> Result<CommandOutput, Problem> {
        let open = |place| SavedCopies::open(place, &args.recovery.key(context), screen);
        let backup = args.backup.as_ref().map(open).transpose()?;
        let points = Points::find(component, daemon, backup.as_ref(), context.names(), screen)?;
        if !points.is_known() {
            return Err(unknown_component(component).into());
        }
        Ok(points.render(component, screen))
    };
    if args.all || args.backup.is_some() {
        return list_points(&context.daemon()?);
    }

    let daemon = match context.machine_daemon() {
        Err(_) if context.uses_remembered_agent() => return list_points(&context.daemon()?),
        daemon => daemon?,
    };
    match snapshots_of(&daemon, component) {
        Ok(_) => list_on_machine(vec![component.clone()], &daemon, &context.names(), screen),
        // If no other machine has it either, this error knows what may have been meant.
        Err(error) if error.kind == ProblemKind::NotFound => list_points(&daemon).map_err(|_| error),
        Err(error) => Err(error),
    }
}

fn unknown_component(component: &ComponentName) -> Problem {
    Problem::not_found(
        format!("there is no state of {component}"),
        "no member that answers has it, or keeps a copy",
        "check the name in `swell status`, or name a backup with --backup",
    )
}

fn list_on_machine(
    components: Vec<ComponentName>,
    daemon: &Daemon,
    names: &Admitted,
    screen: Screen,
) -> Result<CommandOutput, Problem> {
    let mut listed = Vec::new();
    for component in components {
        let views = daemon.request(async |client| client.snapshots(&component).await)?;
        listed.extend(views.into_iter().map(|view| ListedSnapshot { component: component.clone(), view }));
    }

    let mut text = if listed.is_empty() {
        "no snapshots; a component with state gets them on its schedule and at updates\n".to_owned()
    } else {
        let rows: Vec<_> = listed.iter().map(|snapshot| row(snapshot, names)).collect();
        table(screen, ["COMPONENT", "ID", "VERSION", "MADE", "SIZE", "ADDED", "REASON"], &rows)
    };
    for ListedSnapshot { component, view } in &listed {
        if let Some(lacks) = &view.snapshot.left_out {
            let id = view.snapshot.id;
            text += &screen.warn(&format!("snapshot {id} of {component} lacks {}\n", literal(lacks)));
        }
    }
    Ok(CommandOutput::new(text, &json!({ "snapshots": listed })))
}

fn row(listed: &ListedSnapshot, names: &Admitted) -> [String; 7] {
    let SnapshotView { snapshot, pinned } = &listed.view;
    let reason = match snapshot.reason {
        Reason::Switch if snapshot.before_migration.is_some() => "before a migration",
        Reason::Switch => "switch",
        Reason::BeforeRestore => "before a restore",
        Reason::Manual => "manual",
        Reason::Scheduled => "scheduled",
        Reason::Fetched if snapshot.copy_of.is_none() => "import or export",
        Reason::Fetched => {
            &format!("copy of {}", snapshot.copy_of.map(|owner| names.describe(&owner)).unwrap_or_default())
        }
    };
    let set_aside = if snapshot.set_aside.is_some() { ", set aside" } else { "" };
    [
        listed.component.to_string(),
        snapshot.id.to_string(),
        snapshot.version.clone(),
        if snapshot.unix_ms == 0 {
            "unknown".to_owned()
        } else {
            when(snapshot.unix_ms / 1000, unix_seconds())
        },
        bytes(snapshot.bytes),
        bytes(snapshot.added_bytes),
        format!("{reason}{set_aside}{}", if *pinned { ", pinned" } else { "" }),
    ]
}

fn verify(component: &ComponentName, id: Option<u64>, context: &Context) -> Result<CommandOutput, Problem> {
    let daemon = context.machine_daemon()?;
    let views = match id {
        Some(id) => vec![find(&daemon, component, id)?],
        None => snapshots_of(&daemon, component)?,
    };

    let mut text = String::new();
    let mut verdicts = Vec::new();
    for id in views.iter().map(|view| view.snapshot.id) {
        let _spinner = spinner(&format!("verifying snapshot {id}"), context.screen);
        let verdict = daemon.request(async |client| client.verify_snapshot(component, id).await)?;
        match &verdict.damage {
            Some(why) => text += &context.screen.bad(why),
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

fn restore_by_id(
    component: &ComponentName,
    id: u64,
    yes: bool,
    context: &Context,
) -> Result<CommandOutput, Problem> {
    let daemon = context.machine_daemon()?;
    let snapshot = find(&daemon, component, id)?.snapshot;
    if let Some(lacks) = &snapshot.left_out {
        incomplete::refuse(
            &format!("cannot restore {component}"),
            &format!("snapshot {id}"),
            lacks,
            context,
        )?;
    }
    let status = daemon.status()?.node;
    let machine = Machine::of(status.node, &context.names().with_names_in(&status));
    if !yes {
        let question = format!(
            "Stop {component}, snapshot its state, and replace that with the state of version {} from {}?",
            snapshot.version,
            when(snapshot.unix_ms / 1000, unix_seconds())
        );
        prompt::confirm(&question, "nothing was restored")?;
    }
    let outcome = act(component, &Action::Restore { snapshot: id, replay: None }, "restoring", context)?;
    let saved = wait_for_one(component, &machine, &daemon, context.screen);
    Ok(saved.output(&format!("{}\n", outcome.what), json!(outcome), context.screen))
}

fn remove(
    component: &ComponentName,
    id: u64,
    force: bool,
    context: &Context,
) -> Result<CommandOutput, Problem> {
    let daemon = context.machine_daemon()?;
    find(&daemon, component, id)?;
    let _spinner = spinner("removing", context.screen);
    daemon.request(async |client| client.remove_snapshot(component, id, force).await)?;
    Ok(CommandOutput::new(format!("removed snapshot {id} of {component}\n"), &json!({ "removed": id })))
}

fn act(
    component: &ComponentName,
    action: &Action,
    label: &str,
    context: &Context,
) -> Result<ActionOutcome, Problem> {
    let _spinner = spinner(label, context.screen);
    context.machine_daemon()?.request(async |client| client.act(component, action).await)
}

fn components(daemon: &Daemon) -> Result<Vec<ComponentName>, Problem> {
    Ok(daemon.status()?.node.components.into_iter().map(|status| status.component).collect())
}

/// Returns a component's snapshots. One that is no longer configured may still have some, and is an error if not.
fn snapshots_of(daemon: &Daemon, component: &ComponentName) -> Result<Vec<SnapshotView>, Problem> {
    let views = daemon.request(async |client| client.snapshots(component).await)?;
    if views.is_empty() {
        check_configured(component, &components(daemon)?)?;
    }
    Ok(views)
}

fn find(daemon: &Daemon, component: &ComponentName, id: u64) -> Result<SnapshotView, Problem> {
    let views = snapshots_of(daemon, component)?;
    views.into_iter().find(|view| view.snapshot.id == id).ok_or_else(|| {
        let what = format!("{component} has no snapshot {id}");
        let todo = format!("see those that exist with `swell snapshot list {component}`");
        Problem::not_found(what, "it was never made, or was removed", todo).into()
    })
}

fn check_configured(component: &ComponentName, configured: &[ComponentName]) -> Result<(), Problem> {
    if configured.contains(component) {
        return Ok(());
    }
    let names: Vec<&str> = configured.iter().map(ComponentName::as_str).collect();
    let todo = nearest(component.as_str(), &names)
        .map_or_else(|| "see `swell component list`".to_owned(), |near| format!("did you mean `{near}`?"));
    Err(Problem::not_found(format!("there is no component {component}"), "agent.toml does not name it", todo))
}
