//! Sees to it that what a service writes to is in some snapshot, unless its file excludes that.

use std::path::{Path, PathBuf};

use groundswell_release::definition::{Container, Definition, Source};
use toml_edit::{Array, Item};

use super::keys::Keys;
use super::translation::Translation;
use super::{Compose, Service};
use crate::image::defaults::section;

/// These paths of a machine hold nothing to restore.
const NO_DATA: [&str; 9] =
    ["/dev", "/proc", "/sys", "/run", "/var/run", "/tmp", "/lib/modules", "/etc/localtime", "/etc/timezone"];

/// These hold much more than a service's data, so a restore would wreck the machine.
const SHARED_BY_ALL: [&str; 8] =
    ["/", "/etc", "/home", "/root", "/var", "/var/lib", "/var/log", "/var/cache"];
/// The same goes for everything below these.
const OF_THE_SYSTEM: [&str; 6] =
    ["/boot", "/lib", "/usr", "/var/lib/containers", "/var/lib/docker", "/var/lib/groundswell"];
/// These endings tell a file from a directory such as `example.org`, without a look at the machine.
const FILE_ENDINGS: [&str; 16] = [
    "cfg", "cnf", "conf", "crt", "db", "env", "ini", "json", "key", "log", "pem", "sqlite", "sqlite3",
    "toml", "yaml", "yml",
];

fn holds_no_data(path: &Path) -> bool {
    let is_socket = path.extension().is_some_and(|ending| ending == "sock" || ending == "socket");
    is_socket || NO_DATA.iter().any(|folder| path.starts_with(folder))
}

/// Says why a path of the machine cannot be state unless the file asks for that.
fn why_no_state(path: &Path) -> Option<&'static str> {
    let is_shared = SHARED_BY_ALL.iter().any(|folder| path == Path::new(folder));
    if is_shared || OF_THE_SYSTEM.iter().any(|folder| path.starts_with(folder)) {
        return Some("belongs to the system");
    }
    let is_file = path.extension().is_some_and(|ending| FILE_ENDINGS.iter().any(|known| ending == *known));
    is_file.then_some("looks like a file, and only directories have snapshots")
}

impl Compose {
    /// Returns whether the list `key` of a service's `state` has the machine's `path`, or a directory above it.
    fn lists(&self, service: &str, key: &str, path: &Path) -> bool {
        let entries = self.extension_of(service)["state"][key].as_array().into_iter().flatten();
        entries
            .filter_map(serde_json::Value::as_str)
            .any(|entry| entry.starts_with('/') && path.starts_with(entry))
    }

    /// Returns the outermost directory around `path` that the service writes to, and would save by default.
    fn mount_around(&self, service: &str, path: &Path) -> Option<&Path> {
        let mounts = self.model["services"][service]["volumes"].as_array().into_iter().flatten();
        let writable = mounts.filter(|mount| mount["type"] == "bind" && mount["read_only"] != true);
        let sources = writable.filter_map(|mount| mount["source"].as_str()).map(Path::new);
        let around = sources.filter(|source| path.starts_with(source) && !self.is_in_project(source));
        around
            .filter(|source| why_no_state(source).is_none() && !self.lists(service, "exclude", source))
            .min()
    }

    /// Returns whether the file says how the service's state is saved, or which replicas have it.
    pub fn configures_state(&self, service: &Service) -> bool {
        let block = self.extension_of(&service.name);
        service.placement.has_replicas || !block["state"].is_null() || !block["hooks"]["backup"].is_null()
    }
}

impl Translation<'_> {
    pub(super) fn keep_volumes_in_snapshots(&mut self) {
        let mut plain = self.definition.clone();
        // `state.exclude` may be valid only once the volumes are among the folders.
        plain.remove("state");
        let parsed = Definition::parse(&plain.to_string()).unwrap_or_default();
        let mounts_own = parsed.container().is_some_and(Container::has_own_volume);
        if !mounts_own {
            if !self.holds_volume_in_use() {
                return;
            }
            section(&mut self.definition, "state");
        }

        let state = self.definition.as_table_mut().get_mut("state").and_then(Item::as_table_like_mut);
        let Some(folders) = state.and_then(|state| state.get_mut("folders")?.as_array_mut()) else { return };
        // Whoever names a folder within the state has chosen among the volumes.
        let are_all_outside =
            folders.iter().all(|folder| folder.as_str().is_some_and(|path| path.starts_with('/')));
        if are_all_outside && !folders.is_empty() {
            folders.push("volumes");
        }
    }

    /// A volume stays in its owner's state, even when only other services still mount it.
    fn holds_volume_in_use(&self) -> bool {
        let owners = self.fleet.owners.borrow();
        let mounts =
            self.project.service_models().filter_map(|(_, model)| model["volumes"].as_array()).flatten();
        let mut names = mounts.filter_map(|mount| self.project.volume_of(mount));
        names.any(|name| owners.get(&name) == Some(&self.service.component))
    }

    /// Makes state of the machine's directories that the service writes to.
    pub(super) fn save_machines_folders(&mut self, keys: &Keys<'_>) {
        let name = &self.service.name;
        let mut saved = Vec::new();
        for volume in self.volumes.iter().filter(|volume| !volume.is_read_only) {
            let Source::Machine(path) = &volume.source else { continue };
            if holds_no_data(path)
                || self.project.lists(name, "exclude", path)
                || self.is_saved_otherwise(path)
            {
                continue;
            }
            match self.obstacle_to_saving(path) {
                Some(why) => {
                    let path = path.display();
                    let choices = format!(
                        "add `:ro` if it is only read, or `x-swell: {{state: {{exclude: [{path}]}}}}` if it needs no \
                         backup"
                    );
                    keys.refuse("volumes", format!("{path} of the machine {why}; or {choices}"));
                }
                None if saved.contains(path) => {}
                None => saved.push(path.clone()),
            }
        }

        self.drop_exclusions_outside(&saved);
        if saved.is_empty() {
            return;
        }
        let folders = section(&mut self.definition, "state").entry("folders").or_insert(Array::new().into());
        if let Some(folders) = folders.as_array_mut() {
            folders.extend(saved.iter().map(|path| path.to_string_lossy().into_owned()));
        }
    }

    /// Says why the path cannot become state by default, and how it could.
    fn obstacle_to_saving(&self, path: &Path) -> Option<String> {
        if let Some(why) = why_no_state(path) {
            return Some(format!("{why}: mount a directory that holds only its data"));
        }
        let machines = (self.fleet.machines)(&self.service.name);
        if machines > 1 && self.service.placement.may_have_home() {
            return Some(format!(
                "would have other data on each of {machines} machines: choose one by \
                 `deploy.placement.constraints`, write `deploy.mode: global` if that is meant"
            ));
        }
        None
    }

    /// Returns whether `path` is in a list of `folders`, in a wider mount, or in the state of another service that
    /// writes to it. Of several such services the first saves it, and a job comes last.
    fn is_saved_otherwise(&self, path: &Path) -> bool {
        let project = self.project;
        let mut writers = Vec::new();
        for (index, other) in project.services.iter().enumerate() {
            if other.name != self.service.name && !(self.fleet.runs_beside)(&other.name, &self.service.name) {
                continue;
            }
            if project.lists(&other.name, "folders", path) {
                return true;
            }
            if let Some(mount) = project.mount_around(&other.name, path) {
                writers.push((project.is_job(&other.name), mount, index));
            }
        }
        let Some((_, mount, index)) = writers.into_iter().min() else { return false };
        mount != path || project.services[index].name != self.service.name
    }

    /// Takes out of `state.exclude` the machine's paths that lie in no saved directory, since a definition refuses those.
    /// `saved` are the directories that the file does not list.
    fn drop_exclusions_outside(&mut self, saved: &[PathBuf]) {
        let project = self.project;
        let service = self.service;
        let is_inside = |above: &Path| {
            project.lists(&service.name, "folders", above)
                || saved.iter().any(|folder| above.starts_with(folder))
        };
        let Some(state) = self.definition.get_mut("state").and_then(Item::as_table_like_mut) else { return };
        let Some(excluded) = state.get_mut("exclude").and_then(Item::as_array_mut) else { return };
        excluded.retain(|entry| {
            let path = Path::new(entry.as_str().unwrap_or_default());
            path.is_relative() || path.parent().is_some_and(is_inside)
        });
        if excluded.is_empty() {
            state.remove("exclude");
        }
        if state.is_empty() {
            self.definition.remove("state");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use serde_json::json;

    use super::*;
    use crate::compose::Fleet;
    use crate::compose::tests::{project, translate_on};

    fn bind(path: &str) -> String {
        format!("{{ type: bind, source: {path}, target: /in{path} }}")
    }

    /// Returns the state folders of each service, or why the project is refused.
    fn folders_on(
        machines: usize,
        services: &str,
    ) -> Result<Vec<Option<Vec<PathBuf>>>, groundswell_release::problem::Problem> {
        let folder = tempfile::tempdir().unwrap();
        let project = project(folder.path(), &format!("services: {{ {services} }}"), &[]);
        let all = translate_on(machines, &project, &json!({}));
        project.check()?;
        Ok(all.into_iter().map(|(definition, _)| Some(definition.state?.folders)).collect())
    }

    fn some(folders: &[&str]) -> Option<Vec<PathBuf>> {
        Some(folders.iter().map(PathBuf::from).collect())
    }

    #[test]
    fn a_folder_of_the_machine_is_saved_once_unless_it_is_excluded() {
        let [data, inner, socket] = ["/srv/data", "/srv/data/inner", "/opt/app.sock"].map(bind);
        let volume = "{ type: volume, source: data, target: /data }";
        let state = |keys: &str| format!("x-swell: {{ state: {{ {keys} }} }}");
        for (services, expected) in [
            (
                format!("a: {{ volumes: [{data}, {inner}, {socket}, {volume}] }}"),
                vec![some(&["/srv/data", "volumes"])],
            ),
            (
                format!("a: {{ volumes: [{inner}] }}, b: {{ volumes: [{data}] }}"),
                vec![None, some(&["/srv/data"])],
            ),
            (
                format!("a: {{ volumes: [{data}] }}, b: {{ volumes: [{data}] }}"),
                vec![some(&["/srv/data"]), None],
            ),
            (format!("a: {{ volumes: [{data}], {} }}", state("folders: [/srv]")), vec![some(&["/srv"])]),
            (
                format!("a: {{ volumes: [{data}], {} }}", state("exclude: [/srv/data/tmp]")),
                vec![some(&["/srv/data"])],
            ),
            (format!("a: {{ volumes: [{data}], {} }}", state("exclude: [/srv/data]")), vec![None]),
            (
                format!("a: {{ volumes: [{data}, {volume}], {} }}", state("exclude: [/srv/data]")),
                vec![some(&[])],
            ),
        ] {
            assert_eq!(folders_on(1, &services), Ok(expected), "{services}");
        }
    }

    #[test]
    fn what_cannot_be_saved_takes_the_files_word() {
        for (machines, path, why) in
            [(1, "/etc", "the system"), (1, "/srv/acme.json", "a file"), (2, "/srv/data", "each of 2")]
        {
            let volumes = format!("volumes: [{}]", bind(path));
            let refusal = folders_on(machines, &format!("a: {{ {volumes} }}")).unwrap_err().why;
            assert!(refusal.contains(why) && refusal.contains(&format!("exclude: [{path}]")), "{refusal}");
            let excluded = format!("a: {{ {volumes}, x-swell: {{ state: {{ exclude: [{path}] }} }} }}");
            assert_eq!(folders_on(machines, &excluded), Ok(vec![None]));
        }
    }

    #[test]
    fn an_owner_that_drops_its_mount_goes_on_saving_the_volume() {
        let text = "services: { a: {}, b: { volumes: [{ type: volume, source: data, target: /data }] } }";
        let folder = tempfile::tempdir().unwrap();
        let project = project(folder.path(), text, &[]);
        let owner = &project.services[0];
        let fleet = Fleet { machines: &|_| 1, runs_beside: &|_, _| true, owners: RefCell::default() };
        fleet.owners.borrow_mut().insert("data".to_owned(), owner.component.clone());
        let text = project.translate_roughly(owner, &fleet).definition;
        assert!(Definition::parse(&text).unwrap().state.is_some());
    }
}
