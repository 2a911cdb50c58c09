//! `swell component check`: explains the mistakes in definitions.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use groundswell_config::{ComponentConfig, Config};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, OpenedBy, SwitchMode, find_cycle, read_text};
use groundswell_release::diagnostics::Diagnostic;
use groundswell_release::disk::parent;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_release::users::{lacks_user, own_user_of};
use groundswell_terminal::screen::{CommandOutput, Screen};
use serde::Serialize;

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

/// What was found in one definition.
#[derive(Serialize)]
struct FileReport {
    file: String,
    mistakes: Vec<Diagnostic>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<&'static str>,
    #[serde(skip)]
    name: Option<ComponentName>,
    #[serde(skip)]
    definition: Option<Definition>,
}

pub fn run(args: &CheckArgs, screen: Screen) -> Result<ExitCode, Problem> {
    let config = args.config.as_deref().map(read_config).transpose()?;
    let mut reports = Vec::new();
    for (index, path) in args.paths.iter().enumerate() {
        reports.push(check_file(path, args.component.get(index))?);
    }

    // A cycle shows only once all definitions are read.
    let cycles: Vec<_> = reports.iter().map(|report| describe_cycle(report, &reports)).collect();
    for (report, cycle) in reports.iter_mut().zip(cycles) {
        if let Some(what) = cycle {
            report.mistakes.push(Diagnostic { line: None, what });
        }
        if let Some(config) = &config
            && let Err(what) = check_against_config(report, config)
        {
            report.mistakes.push(Diagnostic { line: None, what });
        }
    }

    let text: String = reports.iter().map(|report| render(report, screen)).collect();
    let exit_code = screen.print(&CommandOutput::new(text, &reports))?;
    if reports.iter().any(|report| !report.mistakes.is_empty()) {
        return Ok(ExitCode::from(ProblemKind::BadInput as u8));
    }
    Ok(exit_code)
}

fn read_config(path: &Path) -> Result<Config, Problem> {
    Config::read(path).map_err(|error| {
        Problem::bad_input("cannot use the configuration", error.to_string(), "correct it first")
    })
}

/// Checks one definition by itself. `path` is its file, or the tree that holds it.
fn check_file(path: &Path, name: Option<&ComponentName>) -> Result<FileReport, Problem> {
    let (file, tree) =
        if path.is_dir() { (path.join(DEFINITION_FILE), Some(path)) } else { (path.to_owned(), None) };
    let (definition, mistakes) = match parse(&read_text(&file)?, tree) {
        Ok(definition) => (Some(definition.for_new_release()), Vec::new()),
        Err(mistakes) => (None, mistakes),
    };
    let own_name = definition.as_ref().and_then(|definition| definition.name.clone());
    Ok(FileReport {
        file: file.display().to_string(),
        mistakes,
        warnings: definition.as_ref().map(Definition::warnings).unwrap_or_default(),
        name: name.cloned().or(own_name).or_else(|| name_from_path(&file)),
        definition,
    })
}

/// Parses a definition, and looks for its files in `tree` unless a build is yet to make them.
fn parse(text: &str, tree: Option<&Path>) -> Result<Definition, Vec<Diagnostic>> {
    if let Some(project) = tree
        && let Ok(definition) = Definition::parse_in(text, project)
        && definition.build.as_ref().is_some_and(|build| build.command.is_some())
    {
        return Ok(definition);
    }
    Definition::parse_for(text, tree)
}

/// Returns `web` for both `web/component.toml` and `web.toml`.
fn name_from_path(file: &Path) -> Option<ComponentName> {
    let path = if file.ends_with(DEFINITION_FILE) {
        parent(file).canonicalize().ok()?
    } else {
        file.with_extension("")
    };
    ComponentName::new(path.file_name()?.to_str()?).ok()
}

/// Describes the cycle that the component's needs form, if they do.
fn describe_cycle(report: &FileReport, reports: &[FileReport]) -> Option<String> {
    let needs_of = |name: &ComponentName| {
        let named = reports.iter().filter(|other| other.name.as_ref() == Some(name));
        let definitions = named.filter_map(|other| other.definition.as_ref());
        definitions.flat_map(Definition::all_needs).collect()
    };
    let cycle = find_cycle(report.name.as_ref()?, needs_of)?;
    let names: Vec<&str> = cycle.iter().map(ComponentName::as_str).collect();
    Some(format!("its needs form a cycle ({}): remove one of them", names.join(" needs ")))
}

/// Fails with the reason why an agent with this configuration would refuse the definition.
fn check_against_config(report: &FileReport, config: &Config) -> Result<(), String> {
    let component = settings_for(report.name.as_ref(), config)?;
    let Some(definition) = &report.definition else { return Ok(()) };

    let mut released = definition.clone();
    if lacks_user(definition) {
        released.user = Some(own_user_of(&component.name));
    }
    component.check_allowed(&released)?;
    for need in definition.all_needs() {
        if !need.optional && config.component(&need.component).is_none() {
            return Err(format!("it needs {}, which is not in agent.toml", need.component));
        }
    }
    Ok(())
}

/// Returns what the machine sets for a component, in its own section or in `[allow]`.
fn settings_for(name: Option<&ComponentName>, config: &Config) -> Result<ComponentConfig, String> {
    if let Some(component) = name.and_then(|name| config.component(name)) {
        return Ok(component);
    }
    // A folder like `build` does not tell the name, and this machine leaves no choice.
    if let [only] = &config.components[..]
        && config.allow.is_none()
    {
        return Ok(only.clone());
    }
    match name {
        Some(name) => Err(format!(
            "agent.toml has neither [allow] nor a component {name}: add it, or name another with --component"
        )),
        None => Err("it has no name: name it with --component".to_owned()),
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_with_allow_judges_any_component_by_it() {
        let check = |machine: &str| {
            let config =
                Config::parse(&format!("data = 'd'\nfleet = 'f'\n{machine}"), Path::new("/")).unwrap();
            let text = "user = 'swell-web'\nrun = ['true']\nneeds.db = '1'\nports.http = 8080";
            let report = FileReport {
                file: String::new(),
                mistakes: Vec::new(),
                warnings: Vec::new(),
                name: ComponentName::new("web").ok(),
                definition: Some(Definition::parse(text).unwrap()),
            };
            check_against_config(&report, &config)
        };
        assert_eq!(check("[allow]"), Ok(()));
        assert!(check("[allow]\nports = [80]").unwrap_err().contains("8080"));
    }

    #[test]
    fn a_program_that_the_build_makes_is_not_missed() {
        let project = Some(Path::new(env!("CARGO_MANIFEST_DIR")));
        assert!(parse("run = ['./server']", project).is_err());
        assert!(parse("run = ['./server']\nbuild.command = 'make'", project).is_ok());
    }
}
