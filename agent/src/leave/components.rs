//! What the records in a data folder say that its components have put on the machine.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use groundswell_components::record::ComponentRecord;
use groundswell_daemon::FRONT_SERVICE;
use groundswell_release::definition::{Definition, FRONT_USER, Installs, Runs};
use groundswell_release::problem::Problem;
use groundswell_storage::leaving::names_in;

/// What the components have put on the machine, outside the data folder.
#[derive(Default)]
pub(super) struct Traces {
    /// The names of the users that any of their versions ran as.
    pub(super) users: BTreeSet<String>,
    /// Folders outside the data folder that they write to.
    pub(super) outside: BTreeSet<PathBuf>,
    pub(super) has_packages: bool,
    /// What they leave behind, in words.
    pub(super) remains: Vec<String>,
}

/// The components that the agent has a folder for.
pub(super) fn names(data: &Path) -> Result<Vec<String>, Problem> {
    let folders = folders_in(&data.join("services"))?;
    Ok(folders.iter().filter_map(|folder| Some(folder.file_name()?.to_str()?.to_owned())).collect())
}

/// Returns the folders of components and maintenance jobs in which keepers are recorded. A keeper is the process that
/// supervises a program where systemd does not.
pub(super) fn keeper_folders(data: &Path) -> Result<Vec<PathBuf>, Problem> {
    let mut folders = folders_in(&data.join("services"))?;
    folders.extend(folders_in(&data.join("maintenance"))?);
    Ok(folders)
}

fn folders_in(parent: &Path) -> Result<Vec<PathBuf>, Problem> {
    let names = names_in(parent).map_err(|error| Problem::reading(parent, &error))?;
    Ok(names.iter().map(|name| parent.join(name)).filter(|path| path.is_dir()).collect())
}

impl Traces {
    /// Collects the traces from the definitions of all recorded versions of `components`.
    pub(super) fn read(data: &Path, components: &[String]) -> Self {
        let mut traces = Self::default();
        for name in components {
            if name == FRONT_SERVICE {
                traces.users.insert(FRONT_USER.to_owned());
            }
            // A damaged record must not keep a machine from leaving.
            let record = ComponentRecord::read(data, name).unwrap_or_default();
            let texts = record.versions.iter().filter_map(|version| version.definition.as_deref());
            let definitions: Vec<Definition> =
                texts.filter_map(|text| Definition::parse(text).ok()).collect();
            for definition in &definitions {
                traces.users.extend(definition.user.clone());
                let state = definition.state.iter().flat_map(|state| &state.folders);
                for folder in state.chain(&definition.sandbox.writable) {
                    traces.add_folder(folder, data);
                }
            }
            if let Some(latest) = definitions.last() {
                traces.add_remains(name, latest, &record);
            }
        }
        traces
    }

    /// Notes a folder that a service writes to, if it exists outside the data folder.
    pub(super) fn add_folder(&mut self, folder: &Path, data: &Path) {
        if folder.is_absolute() && !folder.starts_with(data) && folder.exists() {
            self.outside.insert(folder.to_owned());
        }
    }

    /// Notes what leaving does not undo: the operator's own unit, packages, or a kernel.
    fn add_remains(&mut self, name: &str, definition: &Definition, record: &ComponentRecord) {
        if let Runs::Unit(unit) = &definition.runs {
            self.remains.push(format!(
                "your unit {unit}, as it is: stop it yourself if it needs the files or secrets of {name}"
            ));
        }
        match definition.installs {
            Installs::Packages(_) => {
                self.has_packages = true;
                self.remains
                    .push(format!("the Debian packages that {name} installed: `apt remove` removes them"));
            }
            Installs::Boot(_) if record.drivers.boot.is_some() || record.drivers.drained.is_some() => {
                self.remains.push(format!(
                    "the kernel or system of {name}, in the middle of an update: check what boots next, and undo \
                     its `drain` hook"
                ));
            }
            Installs::Boot(_) => {
                self.remains
                    .push(format!("the kernel or system that {name} installed, since the machine boots it"));
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fronts_user_goes_with_the_machine() {
        let data = tempfile::tempdir().expect("a folder");
        let traces = Traces::read(data.path(), &[FRONT_SERVICE.to_owned()]);
        assert_eq!(Vec::from_iter(traces.users), [FRONT_USER]);
    }

    #[test]
    fn units_packages_and_folders_of_the_machine_are_named() {
        let data = tempfile::tempdir().expect("a folder");
        let outside = tempfile::tempdir().expect("a folder");
        let shop = format!("run = ['./shop']\nuser = 'swell-shop'\nstate.folders = [{:?}]", outside.path());
        let all = [("front", "unit = 'nginx.service'"), ("libs", "packages = ['a.deb']"), ("shop", &shop)];
        for (name, definition) in all {
            let version = serde_json::json!({
                "tree": groundswell_protocol::digest::Digest::of(b""), "version": "1", "bytes": 0,
                "definition": definition, "confirmed": true, "ran_unix_ms": 0,
            });
            let folder = data.path().join("services").join(name);
            std::fs::create_dir_all(&folder).expect("made");
            let record = serde_json::json!({ "versions": [version] });
            std::fs::write(folder.join("component.json"), record.to_string()).expect("written");
        }
        let traces = Traces::read(data.path(), &names(data.path()).expect("listed"));
        assert_eq!(Vec::from_iter(traces.users), ["swell-shop"]);
        assert_eq!(Vec::from_iter(traces.outside), [outside.path()]);
        assert!(traces.has_packages);
        assert!(traces.remains[0].starts_with("your unit nginx.service"), "{:?}", traces.remains);
    }
}
