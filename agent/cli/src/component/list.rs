//! `swell component list`: the state of each component on this machine.

use std::fmt::Write;

use clap::Args;
use groundswell_api::components::{ComponentState, ComponentView, InstanceState};
use groundswell_release::definition::Port;

use crate::context::Context;
use crate::failure::CliError;
use crate::screen::{CommandOutput, Screen, literal, table};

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

fn ports(ports: &[Port]) -> String {
    ports.iter().map(|port| format!("{}={}", port.name, port.address)).collect::<Vec<_>>().join(", ")
}

/// Lines on why a component does not simply run, and on its share of traffic.
pub(crate) fn notes(view: &ComponentView, screen: Screen) -> String {
    let name = &view.component;
    let note = view.note.as_ref().map(|note| format!("{name}: {}", literal(note)));
    let mut text = match (view.state, note) {
        (ComponentState::Stopped, Some(note)) => format!("stopped {}\n", screen.warn(&note)),
        (ComponentState::Failed, Some(note)) => format!("failed  {}\n", screen.bad(&note)),
        (ComponentState::Waiting, Some(note)) => format!("waits   {}\n", screen.warn(&note)),
        (_, Some(note)) => format!("note    {}\n", screen.warn(&note)),
        (_, None) => String::new(),
    };
    for line in &view.model {
        let _ = writeln!(text, "model   {name}: {}", literal(line));
    }
    if let Some(share) = view.share {
        let _ = write!(text, "traffic {name}: the new version gets {share} % of new connections");
        if !view.preview_ports.is_empty() {
            let _ = write!(text, ", and all on {}", ports(&view.preview_ports));
        }
        text.push('\n');
    }
    text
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
        let (name, pid) = (view.component.to_string(), one.pid.map_or("-".to_owned(), |pid| pid.to_string()));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_and_failures_are_noted() {
        let mut view: ComponentView = serde_json::from_value(serde_json::json!({
            "component": "web", "state": "running", "share": 5, "ports": [], "instances": [],
            "preview_ports": [{"name": "http", "address": "127.0.0.1:4000", "opened_by": "agent"}],
        }))
        .unwrap();
        assert_eq!(
            notes(&view, Screen::new(true)),
            "traffic web: the new version gets 5 % of new connections, and all on http=127.0.0.1:4000\n"
        );
        (view.state, view.share, view.note) = (ComponentState::Failed, None, Some("it ended".to_owned()));
        assert_eq!(notes(&view, Screen::new(true)), "failed  web: it ended\n");
    }
}
