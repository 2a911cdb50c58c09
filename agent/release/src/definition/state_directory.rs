//! What `$STATE_DIRECTORY` is to a definition without `[state]`.
//!
//! No backup has that directory, so a new release cannot write to it unless it says `disposable_state = true`. Releases
//! that were signed earlier can, so a build adds a comment, [`CLOSED_MARK`], to the manifest's definition.

use groundswell_protocol::trust::names::ComponentName;

use super::mistakes::{Mistake, mistakes_if};
use super::{Definition, Installs};

pub const STATE_VARIABLE: &str = "STATE_DIRECTORY";
/// This line is signed with releases, so it must not change.
pub(super) const CLOSED_MARK: &str = "#swell: no-state-directory";

/// Where in a `component.toml` a component's state is declared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateTable<'a> {
    /// This is `None` for the main process.
    process: Option<&'a str>,
}

impl<'a> StateTable<'a> {
    /// `application` is what the component's definition names.
    pub fn of(component: &'a ComponentName, application: Option<&ComponentName>) -> Self {
        let prefix = application.map(|application| format!("{application}-"));
        Self { process: prefix.and_then(|prefix| component.as_str().strip_prefix(&prefix)) }
    }

    pub fn heading(self) -> String {
        match self.process {
            Some(process) => format!("[processes.{process}.state]"),
            None => "[state]".to_owned(),
        }
    }

    /// Returns the line to add for data that matters, and the one for data that does not.
    pub fn choices(self) -> String {
        let place = match self.process {
            Some(process) => format!("in [processes.{process}]"),
            None => "at its top".to_owned(),
        };
        format!(
            "add `{}` to its component.toml to have the data backed up, or `disposable_state = true` {place} if it \
             may be lost",
            self.heading()
        )
    }
}

impl Definition {
    /// Whether its programs get `$STATE_DIRECTORY`, and it does not say what that holds.
    pub fn leaves_state_undeclared(&self) -> bool {
        let may_run_programs =
            matches!(self.installs, Installs::Files | Installs::Packages(_) | Installs::Boot(_));
        may_run_programs && self.container().is_none() && !self.declares_state()
    }

    fn declares_state(&self) -> bool {
        self.state.is_some() || self.has_disposable_state
    }

    pub(super) fn disposable_state_contradictions(&self) -> Vec<Mistake> {
        mistakes_if(&[
            (
                self.has_disposable_state && self.container().is_some(),
                "disposable_state",
                "a container has no $STATE_DIRECTORY, so remove `disposable_state`; `exclude` in [state] keeps a volume out of backups",
            ),
            (
                self.has_disposable_state && self.container().is_none() && self.state.is_some(),
                "disposable_state",
                "write either [state] or `disposable_state`; `exclude` in [state] keeps a part out of backups",
            ),
        ])
    }

    /// Finds where a new release names the directory that it could not write to.
    pub(super) fn uses_of_undeclared_state(&self) -> Vec<Mistake> {
        let mut uses = self.keys_with_state_directory();
        // Processes inherit the variables, so one may be meant for another process.
        let shares_variables = self.application.is_some()
            || self.processes.values().any(|process| process.definition.declares_state());
        if self.leaves_state_undeclared() && !shares_variables {
            let variables = self.environment.iter().filter(|(_, value)| names_state_directory(value));
            uses.extend(variables.map(|(name, _)| format!("environment.{name}")));
        }

        let mut mistakes = Vec::new();
        if let Some(key) = uses.first() {
            mistakes.push((key.clone(), unsaved(StateTable { process: None })));
        }
        for (name, process) in &self.processes {
            if let Some(key) = process.definition.keys_with_state_directory().first() {
                let table = StateTable { process: Some(name) };
                mistakes.push((format!("processes.{name}.{key}"), unsaved(table)));
            }
        }
        mistakes
    }

    fn keys_with_state_directory(&self) -> Vec<String> {
        if !self.leaves_state_undeclared() {
            return Vec::new();
        }
        let mut commands = self.commands();
        commands.retain(|(_, words)| words.iter().any(|word| names_state_directory(word)));
        commands.into_iter().map(|(key, _)| key).collect()
    }
}

fn names_state_directory(text: &str) -> bool {
    text.contains("$STATE_DIRECTORY") || text.contains("${STATE_DIRECTORY")
}

fn unsaved(table: StateTable<'_>) -> String {
    format!("it uses $STATE_DIRECTORY, which no backup would have: {}", table.choices())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::text_for_new_release;

    const WRITES: &str = "run = ['db', '${STATE_DIRECTORY}']";

    fn mistake_in(text: &str) -> Option<String> {
        Definition::parse_for(text, None).err().map(|mistakes| mistakes[0].what.clone())
    }

    #[test]
    fn only_a_new_release_that_declares_nothing_is_closed() {
        let is_closed =
            |text: &str| Definition::parse(&text_for_new_release(text)).unwrap().closes_state_directory;
        assert!(is_closed("run = 's'"));
        assert!(!Definition::parse("run = 's'").unwrap().closes_state_directory);
        for text in ["run = 's'\n[state]", "run = 's'\ndisposable_state = true", "kind = 'config'"] {
            assert!(!is_closed(text), "{text}");
        }
    }

    #[test]
    fn a_new_definition_that_names_the_directory_must_say_what_it_holds() {
        assert!(Definition::parse(WRITES).is_ok());
        for text in [WRITES, "run = 's'\nenvironment.DATA = '${STATE_DIRECTORY}/db'"] {
            let mistake = mistake_in(text).unwrap();
            assert!(mistake.contains("`[state]`") && mistake.contains("`disposable_state = true`"));
            assert_eq!(mistake_in(&format!("{text}\n[state]")), None);
            assert_eq!(mistake_in(&format!("{text}\ndisposable_state = true")), None);
        }
        assert!(mistake_in("run = 's'\ndisposable_state = true\n[state]").is_some());
    }

    #[test]
    fn each_process_declares_its_own() {
        let text = format!("run = 's'\n[state]\n[processes.jobs]\n{WRITES}");
        assert!(mistake_in(&text).unwrap().contains("`[processes.jobs.state]`"));
        assert_eq!(mistake_in(&format!("{text}\n[processes.jobs.state]")), None);
        assert_eq!(mistake_in(&format!("{text}\ndisposable_state = true")), None);
    }
}
