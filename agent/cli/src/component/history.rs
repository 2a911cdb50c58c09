//! `swell component history`: a component's versions on this machine, and what happened to it.

use clap::Args;
use groundswell_api::components::HistoryEntry;
use groundswell_api::versions::{Place, VersionView};
use groundswell_explain::describe::step_name;
use groundswell_operations::context::Context;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::clock::local_time;
use groundswell_units::formatting::{bytes, literal};

/// Shows a component's versions, and its switches, hooks, commands and healing
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell component history web
  swell component history web --json")]
pub struct HistoryArgs {
    /// The component
    #[arg(value_parser = ComponentName::new)]
    component: ComponentName,
}

pub(crate) fn run(args: &HistoryArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let component = &args.component;
    let history = context.machine_daemon()?.request(async |client| client.history(component).await)?;
    let mut text = if history.versions.is_empty() {
        format!("{component} has had no version here\n")
    } else {
        let rows: Vec<_> = history.versions.iter().map(version_row).collect();
        table(screen, ["VERSION", "TREE", "HERE", "SIZE", "CONFIRMED", "LAST SWITCH", "SNAPSHOT"], &rows)
    };
    if !history.entries.is_empty() {
        let rows: Vec<_> = history.entries.iter().map(entry_row).collect();
        text.push('\n');
        text.push_str(&table(screen, ["TIME", "STEP", "WHAT"], &rows));
    }
    Ok(CommandOutput::new(text, &history))
}

fn version_row(view: &VersionView) -> [String; 7] {
    let place = match view.place {
        Place::Active => "active",
        Place::Fallback => "rollback target",
        Place::OnDisk => "on disk",
        Place::Gone => "gone",
    };
    [
        literal(view.version.as_deref().unwrap_or("-")),
        view.tree.short(),
        place.to_owned(),
        bytes(view.bytes),
        if view.confirmed { "yes" } else { "-" }.to_owned(),
        view.ran_unix_ms.map_or("-".to_owned(), local_time),
        view.snapshot.map_or("-".to_owned(), |id| id.to_string()),
    ]
}

fn entry_row(entry: &HistoryEntry) -> [String; 3] {
    [local_time(entry.unix_ms), step_name(entry.step).to_owned(), literal(&entry.what)]
}
