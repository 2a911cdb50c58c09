//! `swell component list`: the state of each component on this machine.

use std::fmt::Write;

use clap::Args;
use groundswell_api::components::{ComponentState, ComponentView, InstanceState};
use groundswell_operations::context::Context;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::formatting::literal;

use super::notes::{notes, ports};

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

pub(crate) fn run(args: &ListArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let list = context.machine_daemon()?.request(async |client| client.components().await)?;
    let components = &list.components;
    if components.is_empty() {
        return Ok(CommandOutput::new("agent.toml names no components\n".to_owned(), &list));
    }
    let rows: Vec<_> = components.iter().map(row).collect();
    let mut text = table(screen, ["COMPONENT", "STATE", "VERSION", "READY", "RESTARTS", "PORTS"], &rows);
    text.extend(components.iter().map(|view| notes(view, screen)));
    if args.instances {
        let _ = write!(text, "\n{}", instance_table(components, screen));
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
    let ready = view.instances.iter().filter(|instance| instance.state == InstanceState::Running).count();
    let restarts: u64 = view.instances.iter().map(|instance| u64::from(instance.restarts)).sum();
    let or_dash = |text| if view.instances.is_empty() { "-".to_owned() } else { text };
    [
        view.component.to_string(),
        state.to_owned(),
        literal(view.version.as_deref().unwrap_or("-")),
        or_dash(format!("{ready}/{}", view.instances.len())),
        or_dash(restarts.to_string()),
        ports(&view.ports),
    ]
}

fn instance_table(components: &[ComponentView], screen: Screen) -> String {
    let mut rows = Vec::new();
    for view in components {
        rows.extend(view.instances.iter().map(|instance| {
            [
                view.component.to_string(),
                describe_instance_state(instance.state).to_owned(),
                literal(&instance.version),
                instance.pid.map_or("-".to_owned(), |pid| pid.to_string()),
                instance.restarts.to_string(),
                instance.id.clone(),
            ]
        }));
    }
    table(screen, ["COMPONENT", "STATE", "VERSION", "PID", "RESTARTS", "INSTANCE"], &rows)
}

fn describe_instance_state(state: InstanceState) -> &'static str {
    match state {
        InstanceState::Starting => "starting",
        InstanceState::Running => "running",
        InstanceState::Waiting => "waiting",
        InstanceState::GaveUp => "given up",
        InstanceState::Stopped => "stopped",
    }
}
