//! Sees to it that what a service writes to is in some snapshot, or warns.

use std::path::Path;

use groundswell_release::definition::{Container, Definition, Source};
use toml_edit::Item;

use super::keys::Keys;
use super::translation::Translation;
use super::{Compose, Service};
use crate::image::defaults::section;

/// These paths of a machine hold nothing to restore.
const NO_DATA: [&str; 9] =
    ["/dev", "/proc", "/sys", "/run", "/var/run", "/tmp", "/lib/modules", "/etc/localtime", "/etc/timezone"];

impl Compose {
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

    pub(super) fn note_unsaved_folders(&self, keys: &Keys<'_>) {
        for volume in self.volumes.iter().filter(|volume| !volume.is_read_only) {
            let Source::Machine(path) = &volume.source else { continue };
            if NO_DATA.iter().any(|folder| path.starts_with(folder)) || self.is_saved(path) {
                continue;
            }
            let path = path.display();
            let why = format!(
                "{path} of the machine has no backup: for a directory of data, add `x-swell: {{state: {{folders: \
                 [{path}]}}}}`; if it is only read, add `:ro`"
            );
            keys.note("volumes", why);
        }
    }

    /// Returns whether a service on the same machines has `path` in its state.
    fn is_saved(&self, path: &Path) -> bool {
        self.project.services.iter().any(|other| {
            let folders = self.project.extension_of(&other.name)["state"]["folders"].as_array();
            let mut folders = folders.into_iter().flatten().filter_map(serde_json::Value::as_str);
            folders.any(|folder| !folder.is_empty() && path.starts_with(folder))
                && (self.fleet.runs_beside)(&other.name, &self.service.name)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use serde_json::json;

    use super::*;
    use crate::compose::Fleet;
    use crate::compose::tests::{project, translate_on};

    #[test]
    fn a_folder_of_the_machine_is_warned_of_until_it_joins_the_volumes() {
        let text = "services:
  a:
    volumes: [{ type: bind, source: /srv, target: /srv }, { type: volume, source: data, target: /data }]
    x-off: { state: { folders: [/srv] } }";
        let folder = tempfile::tempdir().unwrap();
        let unsaved = project(folder.path(), text, &[]);
        translate_on(1, &unsaved, &json!({}));
        assert!(unsaved.check().unwrap()[0].contains("x-swell: {state: {folders: [/srv]}}"));

        let saved = project(folder.path(), text, &[("x-off", "x-swell")]);
        let state = translate_on(1, &saved, &json!({})).remove(0).0.state.unwrap();
        assert_eq!(state.folders, ["/srv", "volumes"].map(Path::new));
        assert!(saved.check().unwrap().is_empty());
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
