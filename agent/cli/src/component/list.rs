//! `swell component list`: the state of each component on this machine.

use std::fmt::Write;

use clap::Args;
use groundswell_api::components::{ComponentState, ComponentView, InstanceState};
use groundswell_terminal::failure::CliError;
use groundswell_terminal::screen::{CommandOutput, Screen, literal, table};

use crate::component_notes::{notes, ports};
use crate::context::Context;

/// Lists this machine's components: state, version, instances, ports
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell component list
  swell component list --instances                 # with processes and units")]
pub struct ListArgs {
    /// Also list each instance
    #[arg(long)]
    instances: bool,
}

pub(crate) fn run(args: &ListArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let screen = context.screen;
    let list = context.machine_daemon()?.request(async |client| client.components().await)?;
    let all = &list.components;
    if all.is_empty() {
        return Ok(CommandOutput::new("agent.toml names no components\n".to_owned(), &list));
    }
    let rows: Vec<_> = all.iter().map(row).collect();
    let mut text = table(screen, ["COMPONENT", "STATE", "VERSION", "READY", "RESTARTS", "PORTS"], &rows);
    text.extend(all.iter().map(|view| notes(view, screen)));
    if args.instances {
        let _ = write!(text, "\n{}", instances(all, screen));
    }
    Ok(CommandOutput::new(text, &list))
}

fn row(view: &ComponentView) -> [String; 6] {
    let state = match view.state {
        ComponentState::Empty => "no version",
        ComponentState::Installed => "installed",
        ComponentState::Switching => "switching",
        ComponentState::Running => "running",
        ComponentState::Waiting => "waiting",
        ComponentState::Stopped => "stopped",
        ComponentState::Failed => "FAILED",
    };
    let ready = view.instances.iter().filter(|one| one.state == InstanceState::Running).count();
    let restarts: u64 = view.instances.iter().map(|one| u64::from(one.restarts)).sum();
    let if_any = |text| if view.instances.is_empty() { "-".to_owned() } else { text };
    [
        view.component.to_string(),
        state.to_owned(),
        literal(view.version.as_deref().unwrap_or("-")),
        if_any(format!("{ready}/{}", view.instances.len())),
        if_any(restarts.to_string()),
        ports(&view.ports),
    ]
}

fn instances(all: &[ComponentView], screen: Screen) -> String {
    let mut rows = Vec::new();
    for (view, one) in all.iter().flat_map(|view| view.instances.iter().map(move |one| (view, one))) {
        let state = match one.state {
            InstanceState::Starting => "starting",
            InstanceState::Running => "running",
            InstanceState::Waiting => "waiting",
            InstanceState::GaveUp => "given up",
            InstanceState::Stopped => "stopped",
        };
        let name = view.component.to_string();
        let pid = one.pid.map_or("-".to_owned(), |pid| pid.to_string());
        rows.push([
            name,
            state.to_owned(),
            literal(&one.version),
            pid,
            one.restarts.to_string(),
            one.id.clone(),
        ]);
    }
    table(screen, ["COMPONENT", "STATE", "VERSION", "PID", "RESTARTS", "INSTANCE"], &rows)
}
