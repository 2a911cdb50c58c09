//! `swell snapshot list`.

use clap::Args;
use groundswell_api::snapshots::{Reason, SnapshotView};
use groundswell_operations::backups::{Place, SavedCopies, timestamp};
use groundswell_operations::context::Context;
use groundswell_operations::daemon::Daemon;
use groundswell_operations::snapshot::own::{components, snapshots_of};
use groundswell_operations::snapshot::points::Points;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_state::restore_points::Point;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{bytes, literal, when};
use serde::Serialize;
use serde_json::json;

use crate::recovery_key::RecoveryArgs;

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

#[derive(Serialize)]
struct ListedSnapshot {
    component: ComponentName,
    #[serde(flatten)]
    view: SnapshotView,
}

pub(super) fn run(args: &ListArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let Some(component) = &args.component else {
        let daemon = context.machine_daemon()?;
        return list_on_machine(components(&daemon)?, &daemon, &context.names(), screen);
    };
    let list_points = |daemon: &Daemon| -> Result<CommandOutput, Problem> {
        let open = |place| SavedCopies::open(place, &args.recovery.key(), context);
        let backup = args.backup.as_ref().map(open).transpose()?;
        Ok(render_points(&Points::find(component, daemon, backup.as_ref(), context)?, screen))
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

fn point_row(points: &Points, point: &Point) -> [String; 9] {
    let mut places: Vec<String> = point.kept.iter().map(|kept| points.describe_place(kept)).collect();
    places.dedup();
    [
        format!("{:.3}", timestamp(point.made.unix_ms)),
        when(point.made.unix_ms / 1_000, unix_seconds()),
        points.owner(point).to_string(),
        points.environment_of(point).map_or_else(|| "-".to_owned(), literal),
        literal(&point.version),
        point.position().map_or_else(|| "-".to_owned(), |position| position.generation.to_string()),
        bytes(point.bytes),
        places.join("; "),
        points.remarks(point).join(", "),
    ]
}

fn table_of_points(points: &Points, screen: Screen) -> String {
    let heading =
        ["TIME", "MADE", "MACHINE", "ENVIRONMENT", "VERSION", "GENERATION", "SIZE", "KEPT AS", "NOTE"];
    let rows: Vec<_> = points.history.points.iter().map(|point| point_row(points, point)).collect();
    if points.has_several_environments() {
        return table(screen, heading, &rows);
    }
    table(screen, without_environment(heading), &Vec::from_iter(rows.into_iter().map(without_environment)))
}

fn without_environment<T>(row: [T; 9]) -> [T; 8] {
    let [time, made, machine, _, version, generation, size, places, note] = row;
    [time, made, machine, version, generation, size, places, note]
}

fn render_points(points: &Points, screen: Screen) -> CommandOutput {
    let component = &points.component;
    let all = &points.history.points;
    let mut text = if all.is_empty() {
        format!("{component} has no restore points; a component with state gets them on its schedule\n")
    } else {
        table_of_points(points, screen)
    };
    let reached = all.iter().filter(|point| point.is_reached_by_time());
    let since_unix_ms = reached.map(|point| point.made.unix_ms).min();
    if let Some(unix_ms) = since_unix_ms {
        text += &format!("history reaches back to {}\n", points.describe_time(unix_ms));
    }
    for warning in points.warnings() {
        text += &screen.warn(&format!("{warning}\n"));
    }

    let listed: Vec<_> = all.iter().map(|point| points.listed(point)).collect();
    let report = json!({
        "component": component,
        "points": listed,
        "history_since_unix_ms": since_unix_ms,
        "silent": points.silent,
        "unreadable_backups": points.unreadable_backups,
    });
    CommandOutput::new(text, &report)
}
