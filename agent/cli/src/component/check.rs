//! `swell component check`: explains the mistakes in definitions.

use std::fmt::Write;
use std::path::PathBuf;

use clap::Args;
use groundswell_operations::component::check::{FileReport, check};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, OpenedBy, SwitchMode};
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_terminal::screen::{CommandOutput, Screen};

use crate::definition_lines;

/// Checks definitions, and explains each mistake
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell component check ./build
  swell component check web db                 # also finds dependency cycles
  swell component check ./build --config agent.toml --component web

Exits with 3 if there is a mistake.")]
pub struct CheckArgs {
    /// Directories with a component.toml, or definition files. For a file alone, its programs are not checked
    #[arg(default_value = ".")]
    paths: Vec<PathBuf>,
    /// Also report what this agent.toml would refuse. Users and memory are checked only by the machine itself
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The component name for each path, in the same order [default: the definition's name, or that of its directory or
    /// file]
    #[arg(long, value_parser = ComponentName::new)]
    component: Vec<ComponentName>,
}

pub(super) fn run(args: &CheckArgs, screen: Screen) -> Result<CommandOutput, Problem> {
    let reports = check(&args.paths, &args.component, args.config.as_deref())?;
    let text: String = reports.iter().map(|report| render(report, screen)).collect();
    let has_mistake = reports.iter().any(|report| !report.mistakes.is_empty());
    Ok(CommandOutput::new(text, &reports).with_failure(has_mistake.then_some(ProblemKind::BadInput)))
}

fn render(report: &FileReport, screen: Screen) -> String {
    let mut text = String::new();
    for mistake in &report.mistakes {
        let _ = writeln!(text, "{}: {mistake}", screen.bad(&report.file));
    }
    for warning in &report.warnings {
        let _ = writeln!(text, "{}: warning: {warning}", report.file);
    }
    if report.mistakes.is_empty()
        && let Some(definition) = &report.definition
    {
        let _ = writeln!(text, "{} is valid: {}", screen.good(&report.file), describe(definition));
        text += &definition_lines::schedules(definition);
        text += &definition_lines::variables(definition);
    }
    text
}

/// Says how a valid definition switches versions, and how its program gets its port.
fn describe(definition: &Definition) -> String {
    if let Some(trial) = definition.installs.describe_trial() {
        return trial.to_owned();
    }
    let switch = match definition.switch_mode() {
        _ if !definition.has_process() => "it has no process",
        SwitchMode::Overlap => "versions overlap",
        SwitchMode::InTurn => "the old version stops before the new one starts",
    };
    let Some(port) = definition.ports.iter().find(|port| port.opened_by == OpenedBy::Agent) else {
        return switch.to_owned();
    };

    if definition.container().is_some() {
        format!("{switch}; a proxy takes its ports")
    } else if !definition.proxied.is_empty() {
        format!("{switch}; the program must listen on $PORT")
    } else if definition.runs.has_proxy() {
        format!("{switch}; a proxy takes the port")
    } else {
        format!("{switch}; the program must take its port `{}` from LISTEN_FDS", port.name)
    }
}
