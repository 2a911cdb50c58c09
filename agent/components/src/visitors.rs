//! Keeps track of which users need which components' directories, and keeps all others out.
//!
//! A version's user is let in when the version is loaded. Users are shut out only once every component has said what it
//! needs, since services outlive the agent and read other components' files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use groundswell_application::Role;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Definition;
use groundswell_secrets::memory;
use groundswell_storage::visitors::{Visitor, admit, admit_only, copy, is_stale_copy};
use parking_lot::Mutex;

/// Directories, relative to the data directory, each with somebody who must enter it.
pub(crate) type Visits = BTreeSet<(PathBuf, Visitor)>;

/// What all components of a machine need. Clones share it.
#[derive(Clone, Default)]
pub struct Visitors(Arc<Mutex<BTreeMap<ComponentName, Entry>>>);

#[derive(Default)]
struct Entry {
    visits: Visits,
    /// The versions that were in use at the last review, if there was one.
    reviewed: Option<BTreeSet<Digest>>,
    /// A version that was loaded since has needed more.
    has_grown: bool,
}

/// Returns what a version needs. `user` is the id of the user that its definition names.
pub(crate) fn visits_of(
    component: &ComponentName,
    definition: &Definition,
    user: Option<u32>,
    is_encrypted: bool,
) -> Visits {
    let is_plain_settings = definition.is_settings() && !is_encrypted && user.is_none();
    if is_plain_settings && Role::of(component, ComponentKind::Config, None) == Role::Main {
        return [(versions_of(component), Visitor::UnknownReader)].into();
    }
    let Some(visitor) = visitor_of(definition, user, is_encrypted) else { return Visits::new() };
    let read = definition.config.iter().map(versions_of);
    directories_of(component).into_iter().chain(read).map(|directory| (directory, visitor)).collect()
}

fn visitor_of(definition: &Definition, user: Option<u32>, is_encrypted: bool) -> Option<Visitor> {
    let has_programs =
        definition.has_process() || !definition.tasks.is_empty() || !definition.processes.is_empty();
    let is_plain_files =
        !has_programs && !is_encrypted && !definition.is_settings() && !definition.is_removal();
    if is_plain_files || definition.runs.existing_unit().is_some() {
        // These are for programs whose users the agent does not know.
        return Some(Visitor::Everybody);
    }
    if let Some(user @ 1..) = user {
        return Some(Visitor::User(user));
    }
    if has_programs && definition.image().is_none() {
        // A program of root's may start workers as any user, as nginx does. A container's engine mounts its files.
        return Some(Visitor::Everybody);
    }
    if has_programs { Some(Visitor::User(0)) } else { None }
}

/// Settings that contain a secret lie in memory. This lets the same users in there as on the disk.
pub(crate) fn copy_to_memory(data: &Path, settings: &ComponentName) {
    // This is repeated at each look, and most components have nothing there. Only a change needs the checked path.
    let original = data.join(versions_of(settings));
    if !is_stale_copy(&original, &memory::link(data).join(settings.as_str())) {
        return;
    }
    if let Some(in_memory) = memory::existing(data) {
        // The next look tries again.
        let _ = copy(&original, &in_memory.join(settings.as_str()));
    }
}

fn versions_of(component: &ComponentName) -> PathBuf {
    Path::new("components").join(component.as_str())
}

fn directories_of(component: &ComponentName) -> [PathBuf; 2] {
    [versions_of(component), Path::new("services").join(component.as_str())]
}

fn visitors_to(directory: &Path, entries: &BTreeMap<ComponentName, Entry>) -> Vec<Visitor> {
    let visits = entries.values().flat_map(|entry| &entry.visits);
    let mut visitors: Vec<_> =
        visits.filter(|(visited, _)| visited == directory).map(|(_, visitor)| *visitor).collect();
    if visitors.len() > 1 {
        visitors.retain(|visitor| *visitor != Visitor::UnknownReader);
    }
    visitors
}

impl Visitors {
    /// Adds to what a component needs.
    pub(crate) fn add(&self, data: &Path, component: &ComponentName, visits: Visits) {
        let mut directories: BTreeSet<PathBuf> = visits.iter().map(|(visited, _)| visited.clone()).collect();
        // Its readers may have come before its directory did.
        directories.insert(versions_of(component));

        let mut entries = self.0.lock();
        let entry = entries.entry(component.clone()).or_default();
        entry.has_grown |= !visits.is_subset(&entry.visits);
        entry.visits.extend(visits);
        for directory in directories {
            admit(&data.join(&directory), visitors_to(&directory, &entries));
        }
    }

    pub(crate) fn is_reviewed(&self, component: &ComponentName, trees: &BTreeSet<Digest>) -> bool {
        let entries = self.0.lock();
        entries.get(component).is_some_and(|entry| !entry.has_grown && entry.reviewed.as_ref() == Some(trees))
    }

    /// Replaces what a component needs by the visits of its versions `trees`. `all` are the machine's components.
    pub(crate) fn replace(
        &self,
        data: &Path,
        component: &ComponentName,
        trees: BTreeSet<Digest>,
        visits: Visits,
        all: &[ComponentName],
    ) {
        let mut entries = self.0.lock();
        entries.insert(component.clone(), Entry { visits, reviewed: Some(trees), has_grown: false });
        if !all.iter().all(|name| entries.get(name).is_some_and(|entry| entry.reviewed.is_some())) {
            return;
        }
        for directory in all.iter().flat_map(directories_of) {
            admit_only(&data.join(&directory), &visitors_to(&directory, &entries));
        }
    }
}

#[cfg(test)]
mod tests {
    use groundswell_release::acl::named_users;
    use groundswell_storage::visitors::is_open_to_all;

    use super::*;

    #[test]
    fn a_directory_is_open_to_all_only_for_programs_of_unknown_users() {
        for (text, user, is_encrypted, expected) in [
            ("run = 's'", Some(7), false, Some(Visitor::User(7))),
            ("run = 's'", Some(0), false, Some(Visitor::Everybody)),
            ("unit = 'nginx.service'", None, true, Some(Visitor::Everybody)),
            ("", None, false, Some(Visitor::Everybody)),
            ("", None, true, None),
            ("kind = 'config'", None, false, None),
            ("image = 'a@sha256:0'", None, false, Some(Visitor::User(0))),
        ] {
            assert_eq!(visitor_of(&Definition::parse(text).unwrap(), user, is_encrypted), expected, "{text}");
        }
    }

    #[test]
    fn settings_close_once_all_readers_are_known_and_follow_their_users() {
        let data = tempfile::tempdir().unwrap();
        let directory = data.path().join("components/site");
        std::fs::create_dir_all(&directory).unwrap();
        admit_only(&directory, &[Visitor::Everybody]);
        let all = ["site", "web"].map(|name| ComponentName::new(name).unwrap());
        let [site, web] = &all;
        let reader = Definition::parse("run = 's'\nconfig = ['site']").unwrap();
        let visits_as = |user| visits_of(web, &reader, Some(user), false);

        let unread = visits_of(site, &Definition::parse("kind = 'config'").unwrap(), None, false);
        let visitors = Visitors::default();
        visitors.replace(data.path(), site, BTreeSet::new(), unread, &all);
        assert!(is_open_to_all(&directory));
        visitors.replace(data.path(), web, BTreeSet::new(), visits_as(7), &all);
        assert!(!is_open_to_all(&directory));

        visitors.add(data.path(), web, visits_as(8));
        assert_eq!(named_users(&directory), BTreeSet::from([7, 8]));
        assert!(!visitors.is_reviewed(web, &BTreeSet::new()));
        visitors.replace(data.path(), web, BTreeSet::new(), visits_as(8), &all);
        assert_eq!(named_users(&directory), BTreeSet::from([8]));
        visitors.replace(data.path(), web, BTreeSet::new(), Visits::new(), &all);
        assert!(is_open_to_all(&directory));
    }
}
