//! `[processes.NAME]`: the further processes of an application.
//!
//! Each is released as a component with a definition of its own. That is made here, of its table and what it inherits
//! from the top level, and is then checked like any other.

use std::collections::BTreeMap;
use std::path::Path;

use groundswell_protocol::trust::names::ComponentName;
use toml::{Table, Value};

use super::mistakes::{Mistake, mistakes_if};
use super::{Definition, Installs, MAIN_PROCESS, Source, Volume};
use crate::diagnostics::Diagnostics;

/// The time in which a process without ports may finish its job, unless it has a `grace`.
pub const WORKER_GRACE: &str = "60s";
/// A bundle has room for so many, the removals of as many, the main process and settings.
const PROCESSES_MAX: usize = 12;

const INHERITED: [&str; 20] = [
    "build",
    "image",
    "container",
    "environment",
    "user",
    "group",
    "no_new_privileges",
    "capabilities",
    "read_only_root",
    "writable",
    "needs",
    "needs_programs",
    "config",
    "secrets",
    "resources",
    "heal",
    "replicas",
    "placement",
    "https",
    "trusted_proxies",
];
/// A process adds its entries to these tables. Any other key replaces the inherited one.
const MERGED: [&str; 5] = ["container", "environment", "https", "needs", "resources"];
const APPLICATION_KEYS: [&str; 15] = [
    "name",
    "application",
    "shares_state",
    "processes",
    "build",
    "kind",
    "image",
    "config",
    "tasks",
    "unit",
    "serve",
    "packages",
    "removed",
    "model",
    "boot",
];

/// A further process of an application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    pub definition: Definition,
    text: String,
}

impl Process {
    /// Returns the definition to release it with.
    pub fn released_text(&self, component: &ComponentName, application: &ComponentName) -> String {
        format!("name = \"{component}\"\napplication = \"{application}\"\n{}", self.text)
    }
}

/// Reads the processes of a file whose top level is the valid `main`, and adds their mistakes to `diagnostics`.
pub(super) fn read(
    tables: BTreeMap<String, Table>,
    main: &Definition,
    folder: Option<&Path>,
    tree: Option<&Path>,
    diagnostics: &mut Diagnostics<'_>,
) -> BTreeMap<String, Process> {
    let mut inherited = inherited_from(diagnostics.table());
    if main.has_project_state() {
        inherited.insert("shares_state".to_owned(), true.into());
    }
    let mut mistakes = mistakes_if(&[
        (tables.len() > PROCESSES_MAX, "processes", "there are more than 12 further processes"),
        (main.installs != Installs::Files, "processes", "only a program or an image has further processes"),
    ]);

    let mut processes: BTreeMap<String, Process> = BTreeMap::new();
    for (name, own) in tables {
        let path = format!("processes.{name}");
        if let Some((key, why)) = misplaced(&name, &own) {
            mistakes.push((format!("{path}.{key}"), why));
            continue;
        }
        let lines = lines_of(&merge(inherited.clone(), own), &path, diagnostics);
        let text: String = lines.iter().map(|line| line.text.as_str()).collect();
        // Only the application has schedules, so the rules for a new release add nothing here.
        match Definition::read(&text, folder, tree, super::Origin::Released) {
            Ok(definition) => {
                let earlier = processes.values().map(|process| &process.definition);
                if earlier.chain([main]).any(|other| share_a_port(other, &definition)) {
                    mistakes
                        .push((format!("{path}.ports"), format!("{name} has the port of another process")));
                }
                if let Some((key, why)) = bad_sharing(main, &definition) {
                    mistakes.push((format!("{path}.{key}"), why.to_owned()));
                }
                processes.insert(name, Process { definition, text });
            }
            Err(errors) => {
                for error in errors {
                    let line = error.line.and_then(|number| lines.get(number - 1));
                    let key = line.map_or(&path, |line| &line.key);
                    mistakes.push((key.clone(), format!("in the process {name}: {}", error.what)));
                }
            }
        }
    }

    for (key, why) in mistakes {
        diagnostics.add_error(diagnostics.span_of(&key), why);
    }
    processes
}

/// Finds the key that keeps a process from sharing the state inside the project, and says why.
fn bad_sharing(main: &Definition, process: &Definition) -> Option<(&'static str, &'static str)> {
    if process.has_project_state() {
        return Some((
            "state",
            "state inside the project belongs to the whole application: name it in [state]",
        ));
    }
    if process.shares_state && process.user != main.user {
        return Some(("user", "processes share the state inside the project, so they need the same `user`"));
    }
    None
}

/// Finds what is wrong with a table as that of a process, though a definition might have it.
fn misplaced(name: &str, own: &Table) -> Option<Mistake> {
    if name == MAIN_PROCESS {
        let why = format!("the name {name} is taken by the process at the top of this file");
        return Some((String::new(), why));
    }
    if name.contains('.') || ComponentName::new(name).is_err() {
        return Some((String::new(), "a process's name has only a-z, 0-9, - and _".to_owned()));
    }
    let migrates = own.get("hooks").is_some_and(|hooks| hooks.get("migrate").is_some());
    let shared = APPLICATION_KEYS.into_iter().find(|key| own.contains_key(*key));
    if let Some(key) = shared.or(migrates.then_some("hooks.migrate")) {
        return Some((
            key.to_owned(),
            format!("`{key}` belongs to the whole application, not to its process {name}"),
        ));
    }
    if own.get("run").is_none_or(|run| run.as_array().is_some_and(Vec::is_empty)) {
        return Some((
            "run".to_owned(),
            format!("the process {name} needs a command, as in run = [\"./worker\"]"),
        ));
    }
    None
}

/// Keeps of the top level what does not depend on the main process's ports, load, state or neighbours.
fn inherited_from(mut top: Table) -> Table {
    if top.get("exclusive").and_then(Value::as_bool) == Some(true) {
        top.entry("replicas").or_insert(Value::Integer(1));
    }
    top.retain(|key, _| INHERITED.contains(&key));

    if let Some(Value::Table(variables)) = top.get_mut("environment") {
        let names_port = |text: &str| text.contains("${SWELL_PORT_") || text.contains("${SWELL_ADDRESS_");
        variables.retain(|_, value| !value.as_str().is_some_and(names_port));
    }
    if let Some(Value::Table(replicas)) = top.get_mut("replicas") {
        replicas.retain(|key, _| key == "count" || key == "min" || key == "max");
    }
    if let Some(Value::Table(placement)) = top.get_mut("placement") {
        placement.remove("beside");
        placement.remove("apart");
    }
    if let Some(Value::Table(container)) = top.get_mut("container") {
        for key in ["names", "expose", "completes"] {
            container.remove(key);
        }
        if let Some(Value::Array(options)) = container.get_mut("options") {
            options.retain(|option| !option.as_str().is_some_and(|text| text.starts_with("--publish")));
        }
        if let Some(Value::Array(volumes)) = container.get_mut("volumes") {
            volumes.retain(|volume| !volume.as_str().is_some_and(is_state));
        }
    }
    top
}

fn is_state(volume: &str) -> bool {
    Volume::try_from(volume.to_owned()).is_ok_and(|volume| matches!(volume.source, Source::Own(_)))
}

fn merge(mut keys: Table, own: Table) -> Table {
    // Whoever writes only this asks for a single one, as for a scheduler.
    if own.get("exclusive").and_then(Value::as_bool) == Some(true) {
        keys.remove("replicas");
    }
    if !own.contains_key("host") {
        keys.remove("https");
    }
    if let Some(Value::Table(https)) = keys.get_mut("https") {
        let has_own = |key: &str| own.get("https").is_some_and(|table| table.get(key).is_some());
        https.remove("port");
        if let Some(Value::Table(environments)) = https.get_mut("environments") {
            environments.retain(|name, _| own.get("host").is_some_and(|hosts| hosts.get(name).is_some()));
        }
        if has_own("authority") || has_own("certificate") {
            https.retain(|key, _| key == "fronts");
        }
    }
    if !own.contains_key("ports") && !own.contains_key("host") && !own.contains_key("state") {
        keys.insert("grace".to_owned(), WORKER_GRACE.into());
    }
    for (key, value) in own {
        if MERGED.contains(&key.as_str())
            && let Value::Table(added) = &value
            && let Some(Value::Table(inherited)) = keys.get_mut(&key)
        {
            inherited.extend(added.clone());
            continue;
        }
        keys.insert(key, value);
    }
    keys
}

/// A line of a process's definition, and the dotted key in the application's file that it comes from.
struct Line {
    key: String,
    text: String,
}

fn lines_of(keys: &Table, path: &str, file: &Diagnostics<'_>) -> Vec<Line> {
    let mut lines = Vec::new();
    for (name, value) in keys {
        let key = format!("{path}.{name}");
        let mut entries = Vec::from_iter(value.as_table().into_iter().flatten());
        // The order of ports is that of their descriptors, and a table has lost it.
        entries
            .sort_by_cached_key(|(inner, _)| file.span_of(&format!("{key}.{inner}")).map(|span| span.start));
        if entries.is_empty() {
            add_lines(&mut lines, &key, &format!("{} = {value}", quoted(name)));
        }
        for (inner, value) in entries {
            let text = format!("{}.{} = {value}", quoted(name), quoted(inner));
            add_lines(&mut lines, &format!("{key}.{inner}"), &text);
        }
    }
    lines
}

/// A value with line ends takes several lines.
fn add_lines(lines: &mut Vec<Line>, key: &str, text: &str) {
    lines.extend(text.split('\n').map(|line| Line { key: key.to_owned(), text: format!("{line}\n") }));
}

fn quoted(key: &str) -> String {
    let is_bare = key.chars().all(|letter| letter.is_ascii_alphanumeric() || "_-".contains(letter));
    if is_bare { key.to_owned() } else { Value::from(key).to_string() }
}

fn share_a_port(first: &Definition, second: &Definition) -> bool {
    let mut fixed = first.ports.iter().filter(|port| port.address.port() > 0);
    fixed.any(|port| second.ports.iter().any(|other| other.address == port.address))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn worker(top: &str, own: &str) -> Definition {
        let main = Definition::parse(&format!("{top}\n[processes.worker]\nrun = ['work']\n{own}")).unwrap();
        let [component, application] = ["shop-worker", "shop"].map(|name| ComponentName::new(name).unwrap());
        Definition::parse(&main.processes["worker"].released_text(&component, &application)).unwrap()
    }

    #[test]
    fn a_process_shares_user_packages_and_variables_but_not_ports_or_the_migration() {
        let top = r#"
            run = ['serve']
            user = 'swell-shop'
            build.dependencies = 'python'
            ports.http = 80
            live.http = '/'
            hooks.migrate = ['up']
            environment = { A = "it's\r\n\"$x\"", B = 'web', C = '${SWELL_PORT_HTTP}' }"#;
        let worker = worker(top, "environment.B = 'own'");
        assert_eq!(Vec::from_iter(worker.environment.values()), ["it's\r\n\"$x\"", "own"]);
        assert!(worker.has_own_user() && worker.build.is_some() && worker.application.is_some());
        assert!(worker.ports.is_empty() && worker.live.is_none() && !worker.migrates());
        assert_eq!(worker.grace().as_secs(), 60);
    }

    #[test]
    fn replicas_and_labels_hold_until_a_process_has_its_own() {
        let top =
            "run = ['serve']\nreplicas = { min = 2, max = 5, cpu = 0.5 }\nplacement.require.role = 'web'";
        let rules = |own| worker(top, own).replica_rules().unwrap();
        assert!(rules("").max == 5 && rules("").autoscaling.is_none());
        assert_eq!(rules("").require[0].1, ["web"]);
        assert_eq!(rules("placement.require.role = 'jobs'").require[0].1, ["jobs"]);
        assert_eq!(rules("exclusive = true").max, 1);
    }

    #[test]
    fn ports_keep_their_order() {
        assert_eq!(worker("", "ports = { z = 81, a = 82 }").ports[0].name, "z");
    }

    #[test]
    fn a_container_shares_the_image_but_not_names_or_state() {
        let top = "image = 'a@sha256:0'\n\
                   container = { networks = ['n'], names = ['web'], volumes = ['data:/data', './conf:/conf'] }";
        let worker = worker(top, "");
        let container = worker.container().unwrap();
        assert!(container.names.is_empty() && worker.state.is_none());
        assert_eq!([container.networks.len(), container.volumes.len()], [1, 1]);
    }

    #[test]
    fn a_mistake_has_its_line_in_the_application_s_file() {
        for (process, line, words) in [
            ("main]\nrun = ['a']", 3, "is taken"),
            ("Big]\nrun = ['a']", 3, "only a-z"),
            ("a]", 3, "needs a command"),
            ("a]\nrun = ['a']\nhooks.migrate = ['up']", 5, "whole application"),
            ("a]\nrun = ['a']\nports.own = 80", 5, "another process"),
            ("a]\nrun = ['a']\ngrase = '1s'", 5, "grace"),
            ("a]\nrun = ['a']\nlabels = 'gpu'", 5, "[placement]"),
        ] {
            let errors = Definition::parse(&format!("run = ['b']\nports.http = 80\n[processes.{process}"))
                .unwrap_err();
            assert!(errors[0].line == Some(line) && errors[0].what.contains(words), "{errors:?}");
        }
    }
}
