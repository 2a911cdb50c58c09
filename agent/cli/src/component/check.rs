//! `swell component check`: explains the mistakes in definitions.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use groundswell_config::Config;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, OpenedBy, SwitchMode, find_cycle, read_text};
use groundswell_release::diagnostics::Diagnostic;
use groundswell_release::disk::parent;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::screen::{CommandOutput, Screen};
use serde::Serialize;

/// Checks definitions, and explains each mistake
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell component check ./build
  swell component check web db                 # also finds cycles of needs
  swell component check ./build --config agent.toml --component web

Exits with 3 if there is a mistake.")]
pub struct CheckArgs {
    /// Trees with a component.toml, or definitions by themselves, whose programs are then not looked for
    #[arg(default_value = ".")]
    paths: Vec<PathBuf>,
    /// Also say what this agent.toml would refuse. Users and memory are checked only by the machine itself
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The component of each path, in their order [default: the name of the folder or file]
    #[arg(long, value_parser = ComponentName::new)]
    component: Vec<ComponentName>,
}

#[derive(Serialize)]
struct Checked {
    file: String,
    mistakes: Vec<Diagnostic>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<&'static str>,
    #[serde(skip)]
    name: Option<ComponentName>,
    #[serde(skip)]
    definition: Option<Definition>,
}

pub(super) fn run(args: &CheckArgs, screen: Screen) -> Result<ExitCode, CliError> {
    let config = args.config.as_deref().map(Config::read).transpose().map_err(|error| {
        CliError::new(Code::BadInput, "cannot use the configuration", error.to_string(), "correct it first")
    })?;
    let mut all: Vec<Checked> = args
        .paths
        .iter()
        .enumerate()
        .map(|(index, path)| read(path, args.component.get(index)))
        .collect::<Result<_, _>>()?;
    let more: Vec<_> = all
        .iter()
        .map(|one| [cycle(one, &all), config.as_ref().and_then(|config| refusal(one, config))])
        .collect();
    let mut text = String::new();
    for (one, more) in all.iter_mut().zip(more) {
        one.mistakes.extend(more.into_iter().flatten().map(|what| Diagnostic { line: None, what }));
        for mistake in &one.mistakes {
            let _ = writeln!(text, "{}: {mistake}", screen.bad(&one.file));
        }
        for warning in &one.warnings {
            let _ = writeln!(text, "{}: warning: {warning}", one.file);
        }
        if let Some(definition) = one.definition.as_ref().filter(|_| one.mistakes.is_empty()) {
            let _ = writeln!(text, "{} is valid: {}", screen.good(&one.file), describe(definition));
        }
    }
    let printed = screen.print(&CommandOutput::new(text, &all))?;
    Ok(if all.iter().all(|one| one.mistakes.is_empty()) {
        printed
    } else {
        ExitCode::from(Code::BadInput as u8)
    })
}

fn read(path: &Path, name: Option<&ComponentName>) -> Result<Checked, CliError> {
    let tree = path.is_dir().then_some(path);
    let file = tree.map_or_else(|| path.to_owned(), |tree| tree.join(DEFINITION_FILE));
    let parsed = Definition::parse_for(&read_text(&file)?, tree);
    let named = if file.ends_with(DEFINITION_FILE) {
        parent(&file).canonicalize().unwrap_or_default()
    } else {
        file.with_extension("")
    };
    let name = name.cloned().or_else(|| ComponentName::new(named.file_name()?.to_str()?).ok());
    Ok(Checked {
        file: file.display().to_string(),
        mistakes: parsed.clone().err().unwrap_or_default(),
        warnings: parsed.as_ref().map(Definition::warnings).unwrap_or_default(),
        name,
        definition: parsed.ok(),
    })
}

fn cycle(one: &Checked, all: &[Checked]) -> Option<String> {
    let needs = |name: &ComponentName| {
        all.iter()
            .filter(|other| other.name.as_ref() == Some(name))
            .flat_map(|other| &other.definition)
            .flat_map(Definition::all_needs)
            .collect()
    };
    let cycle = find_cycle(one.name.as_ref()?, needs)?;
    Some(format!(
        "its needs form a cycle ({}): take one out",
        cycle.iter().map(ComponentName::as_str).collect::<Vec<_>>().join(" needs ")
    ))
}

fn refusal(one: &Checked, config: &Config) -> Option<String> {
    let named = config.components.iter().find(|component| one.name.as_ref() == Some(&component.name));
    match named.or(config.components.first().filter(|_| config.components.len() == 1)) {
        Some(component) => {
            let definition = one.definition.as_ref()?;
            let absent = definition
                .all_needs()
                .into_iter()
                .find(|need| !need.optional && !config.component_names().contains(&need.component));
            component
                .check_allowed(definition)
                .err()
                .or(absent.map(|need| format!("it needs {}, which is not in agent.toml", need.component)))
        }
        None => Some("agent.toml has no component of its name: name it with --component".to_owned()),
    }
}

fn describe(definition: &Definition) -> String {
    if let Some(trial) = definition.installs.describe_trial() {
        return trial.to_owned();
    }
    let switch = match definition.switch_mode() {
        _ if !definition.has_process() => "it has no process",
        SwitchMode::Overlap => "versions overlap",
        SwitchMode::InTurn => "the old version stops before the new one starts",
    };
    match definition.ports.iter().find(|port| port.opened_by == OpenedBy::Agent) {
        Some(_) if definition.container().is_some() => format!("{switch}; a proxy takes its ports"),
        Some(_) if !definition.proxied.is_empty() => format!("{switch}; the program must listen on $PORT"),
        Some(_) if definition.runs.has_proxy() => format!("{switch}; a proxy takes the port"),
        Some(port) => format!("{switch}; the program must take its port `{}` from LISTEN_FDS", port.name),
        None => switch.to_owned(),
    }
}
