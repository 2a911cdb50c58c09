//! Finds the mistakes in definitions.

use std::path::{Path, PathBuf};

use groundswell_config::{ComponentConfig, Config};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, find_cycle, read_text};
use groundswell_release::diagnostics::Diagnostic;
use groundswell_release::disk::parent;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_release::users::{lacks_user, own_user_of};
use serde::Serialize;

/// What was found in one definition.
#[derive(Serialize)]
pub struct FileReport {
    pub file: String,
    pub mistakes: Vec<Diagnostic>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<&'static str>,
    #[serde(skip)]
    name: Option<ComponentName>,
    #[serde(skip)]
    pub definition: Option<Definition>,
}

/// Checks definitions by themselves, for cycles, and against an agent's configuration. `names` go with the `paths`.
pub fn check(
    paths: &[PathBuf],
    names: &[ComponentName],
    config: Option<&Path>,
) -> Result<Vec<FileReport>, Problem> {
    let config = config.map(read_config).transpose()?;
    let mut reports = Vec::new();
    for (index, path) in paths.iter().enumerate() {
        reports.push(check_file(path, names.get(index))?);
    }

    // A cycle shows only once all definitions are read.
    let cycles: Vec<_> = reports.iter().map(|report| describe_cycle(report, &reports)).collect();
    for (report, cycle) in reports.iter_mut().zip(cycles) {
        if let Some(what) = cycle {
            report.mistakes.push(Diagnostic { line: None, what });
        }
        if let Some(config) = &config
            && let Some(what) = refusal_by(config, report)
        {
            report.mistakes.push(Diagnostic { line: None, what });
        }
    }

    Ok(reports)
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

/// Returns the reason why an agent with this configuration would refuse the definition.
fn refusal_by(config: &Config, report: &FileReport) -> Option<String> {
    let Some(component) = settings_for(report.name.as_ref(), config) else {
        return Some(match &report.name {
            Some(name) => format!(
                "agent.toml has neither [allow] nor a component {name}: add it, or name another with --component"
            ),
            None => "it has no name: name it with --component".to_owned(),
        });
    };
    let definition = report.definition.as_ref()?;

    let mut released = definition.clone();
    if lacks_user(definition) {
        released.user = Some(own_user_of(&component.name));
    }
    if let Err(why) = component.check_allowed(&released) {
        return Some(why.to_string());
    }
    for need in definition.all_needs() {
        if !need.optional && config.component(&need.component).is_none() {
            return Some(format!("it needs {}, which is not in agent.toml", need.component));
        }
    }
    None
}

/// Returns what the machine sets for a component, in its own section or in `[allow]`.
fn settings_for(name: Option<&ComponentName>, config: &Config) -> Option<ComponentConfig> {
    if let Some(component) = name.and_then(|name| config.component(name)) {
        return Some(component);
    }
    // A folder like `build` does not tell the name, and this machine leaves no choice.
    match &config.components[..] {
        [only] if config.allow.is_none() => Some(only.clone()),
        _ => None,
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
            refusal_by(&config, &report)
        };
        assert_eq!(check("[allow]"), None);
        assert!(check("[allow]\nports = [80]").unwrap().contains("8080"));
    }

    #[test]
    fn a_program_that_the_build_makes_is_not_missed() {
        let project = Some(Path::new(env!("CARGO_MANIFEST_DIR")));
        assert!(parse("run = ['./server']", project).is_err());
        assert!(parse("run = ['./server']\nbuild.command = 'make'", project).is_ok());
    }
}
