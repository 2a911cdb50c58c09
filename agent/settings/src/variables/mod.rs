//! An application's variables, as a folder of settings that only the fleet keeps.
//!
//! Those of `web` are the component `web.variables`, which its processes read without naming it. Each value is sealed
//! as a secret of the variable's name, also a [`plain`] one. Values in clear, as 0.5.0 and earlier stored plain ones, are in one file.

pub mod plain;
mod readers;
pub mod sealing;

use std::collections::BTreeMap;

use groundswell_protocol::trust::names::{ComponentName, VARIABLES_SUFFIX};
use groundswell_release::definition::Definition;

pub use self::readers::Readers;
use crate::database_url::{DatabaseUrl, Summary, Tls};
use crate::folder::{File, Folder, VARIABLES_FILE};
use crate::overlay::Overlay;
use crate::secrets::{self, About, Stored};

/// A runner passes all plain values in one variable, for which the kernel takes 128 KiB.
const VALUE_BYTES_MAX: usize = 32 << 10;

pub type Variables = BTreeMap<String, Value>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Plain(String),
    /// A plain value that has not been opened.
    SealedPlain(About),
    Secret(Stored),
}

impl Value {
    /// Describes it, if it is known to be a PostgreSQL URL.
    pub fn database_url(&self) -> Option<Summary> {
        match self {
            Self::Plain(text) => DatabaseUrl::parse(text).as_ref().map(DatabaseUrl::summary),
            Self::SealedPlain(about) => about.database_url.clone(),
            Self::Secret(stored) => stored.about.database_url.clone(),
        }
    }
}

/// Why variables cannot be used. It quotes no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VariableError {
    /// The name is not quoted, since it may be a misplaced password.
    #[error("a variable's name has only letters, digits and _, and begins with no digit")]
    MalformedName,
    #[error("the name {0} is reserved for the agent, or too long")]
    ReservedName(String),
    #[error("{0} has a NUL byte, which no variable can hold")]
    NulByte(String),
    #[error("{0} has more than {kib} KiB", kib = VALUE_BYTES_MAX >> 10)]
    TooLarge(String),
    #[error("it was not made by `swell env`")]
    Foreign,
}

/// Whether the agents must provide a database's certificates for one of these variables.
pub fn need_certificates(variables: &Variables) -> bool {
    variables.values().filter_map(Value::database_url).any(|url| url.tls == Tls::Provided)
}

/// Returns the component that holds an application's variables, unless its name would be too long.
pub fn component_of(application: &ComponentName) -> Option<ComponentName> {
    ComponentName::new(&format!("{application}{VARIABLES_SUFFIX}")).ok()
}

/// Returns the application whose variables this component holds.
pub fn application_of(component: &ComponentName) -> Option<&str> {
    component.as_str().strip_suffix(VARIABLES_SUFFIX)
}

/// Whether these settings were made by `swell env`. Ordinary ones may have had such a name before it existed.
pub fn are_variables(component: &ComponentName, folder: &Folder) -> bool {
    let has_file =
        folder.overlays.get(&Overlay::Base).is_some_and(|files| files.contains_key(VARIABLES_FILE));
    has_file && application_of(component).is_some()
}

/// Returns the variables that a release with this definition reads. An existing unit has its own environment.
pub fn read_by(component: &ComponentName, definition: &Definition) -> Option<ComponentName> {
    let starts_programs = definition.has_process()
        || !definition.processes.is_empty()
        || !definition.tasks.is_empty()
        || !definition.hooks.commands.is_empty();
    if !starts_programs || definition.runs.existing_unit().is_some() {
        return None;
    }
    component_of(definition.application.as_ref().unwrap_or(component))
}

/// Accepts the names that every definition could have in `[environment]`.
pub fn check_name(name: &str) -> Result<(), VariableError> {
    let is_word = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if !is_word || !name.starts_with(|first: char| !first.is_ascii_digit()) {
        return Err(VariableError::MalformedName);
    }
    if Definition::parse(&format!("run = ['true']\nenvironment.{name} = 'value'")).is_err() {
        return Err(VariableError::ReservedName(name.to_owned()));
    }
    Ok(())
}

pub fn check_value(name: &str, value: &str) -> Result<(), VariableError> {
    if value.contains('\0') {
        return Err(VariableError::NulByte(name.to_owned()));
    }
    if value.len() > VALUE_BYTES_MAX {
        return Err(VariableError::TooLarge(name.to_owned()));
    }
    Ok(())
}

fn base_file<'a>(folder: &'a Folder, path: &str) -> Option<&'a File> {
    folder.overlays.get(&Overlay::Base)?.get(path)
}

fn put_file(folder: &mut Folder, origin: String, bytes: Vec<u8>) {
    let files = folder.overlays.entry(Overlay::Base).or_default();
    files.insert(origin.clone(), File { origin, bytes, is_executable: false });
}

/// Writes the file of values in clear, with the plain ones of `variables`. Every release of variables has that file.
pub fn write_in_clear(folder: &mut Folder, variables: &Variables) {
    let mut plain = BTreeMap::new();
    for (name, value) in variables {
        if let Value::Plain(text) = value {
            plain.insert(name, text);
        }
    }
    let text = serde_json::to_string_pretty(&plain).expect("BUG: texts are plain data") + "\n";
    // With JSON's own escape, nothing in a value is taken for a placeholder.
    put_file(folder, VARIABLES_FILE.to_owned(), text.replace("${", "\\u0024{").into_bytes());
}

/// Removes all plain values from a release's files, whether they are sealed or in clear.
pub fn remove_plain(folder: &mut Folder) {
    for files in folder.overlays.values_mut() {
        files.retain(|path, file| secrets::name_of(path).is_none() || !secrets::is_plain(file));
    }
    write_in_clear(folder, &Variables::new());
}

/// Whether two releases have the same values, as far as that shows without a key.
pub fn are_alike(one: &Folder, other: &Folder) -> bool {
    base_file(one, VARIABLES_FILE) == base_file(other, VARIABLES_FILE)
        && secrets::have_same_values(one, other)
}

/// Reads the variables from a release's files. What is sealed stays so.
pub fn from_released(folder: &Folder) -> Result<Variables, VariableError> {
    let files = folder.overlays.get(&Overlay::Base).ok_or(VariableError::Foreign)?;
    let file = files.get(VARIABLES_FILE).ok_or(VariableError::Foreign)?;
    let plain: BTreeMap<String, String> =
        serde_json::from_slice(&file.bytes).map_err(|_| VariableError::Foreign)?;

    let mut variables: Variables = plain.into_iter().map(|(name, text)| (name, Value::Plain(text))).collect();
    for (path, file) in files {
        // A rollback keeps the newest secrets, so a name may be plain too. The secret wins.
        if let Some(name) = secrets::name_of(path) {
            let about = secrets::about(file).map_err(|_| VariableError::Foreign)?;
            let value = if about.is_plain {
                Value::SealedPlain(about)
            } else {
                Value::Secret(Stored::from_sealed(file).ok_or(VariableError::Foreign)?)
            };
            variables.insert(name.to_owned(), value);
        }
    }
    // The agent's own variables decide what a container mounts, so a machine checks the names too.
    for name in variables.keys() {
        check_name(name)?;
    }
    Ok(variables)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::check;

    fn to_folder(variables: &Variables) -> Folder {
        let mut folder = Folder::default();
        write_in_clear(&mut folder, variables);
        folder
    }

    fn only(name: &str, value: &str) -> Variables {
        [(name.to_owned(), Value::Plain(value.to_owned()))].into()
    }

    #[test]
    fn no_value_is_taken_for_a_placeholder() {
        let variables = only("TEXT", "'a' \"b\" $c ${secret:d} \\${value:e} $${machine:id}\r\n\\u0024\n");
        let folder = to_folder(&variables);
        let findings = check(&folder, &Definition::parse("kind = 'config'").unwrap(), None);
        assert!(findings.mistakes.is_empty() && findings.doubts.is_empty(), "{findings:?}");
        assert_eq!(from_released(&folder), Ok(variables));
    }

    #[test]
    fn a_name_that_no_definition_may_have_is_refused_in_a_release_too() {
        for name in ["", "1A", "A B", "A.B", "SWELL_CONFIG_X", "STATE_DIRECTORY", "LISTEN_FDS"] {
            assert!(from_released(&to_folder(&only(name, ""))).is_err(), "{name}");
        }
    }

    #[test]
    fn a_further_process_reads_the_variables_of_its_application() {
        let name = |text: &str| ComponentName::new(text).unwrap();
        let mut definition = Definition::parse("run = ['true']").unwrap();
        assert_eq!(read_by(&name("web-worker"), &definition), Some(name("web-worker.variables")));
        definition.application = Some(name("web"));
        assert_eq!(read_by(&name("web-worker"), &definition), Some(name("web.variables")));
        assert_eq!(read_by(&name("files"), &Definition::default()), None);
    }
}
