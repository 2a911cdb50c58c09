//! Matches a project's services with the containers and volumes that the engines have.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use groundswell_api::takeover::{Origin, Original, OriginalImage, Project, Service, StateVolume, Survey};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_running::service::image::foreign::{Container, Image, Inventory};
use groundswell_running::service::image::volume_folder;
use groundswell_units::formatting::truncated_list;

use super::folders::work_folder;
use super::record::{Hold, Phase, Record, check_name};
use crate::status::Statuses;

/// No program expects to keep what it writes here.
const TRANSIENT: [&str; 6] = ["/tmp", "/var/tmp", "/run", "/var/run", "/var/cache", "/dev"];
/// Docker mounts its own program here for `init: true`.
const ENGINE_FILES: [&str; 2] = ["/sbin/docker-init", "/usr/sbin/docker-init"];
/// Written paths are cut to this many parts, the root included, since any member may ask for them.
const PARTS_SHOWN: usize = 4;
const PATHS_SHOWN: usize = 12;

#[derive(Default)]
pub(super) struct Findings {
    pub(super) survey: Survey,
    /// The services that take part: the newcomers, and those that get a volume.
    pub(super) services: Vec<Service>,
    pub(super) newcomers: BTreeSet<ComponentName>,
    /// Compose's containers of the newcomers, in the order of the services.
    pub(super) containers: Vec<Container>,
}

fn is_newcomer(component: &ComponentName, statuses: &Statuses, record: &Record) -> bool {
    if record.held.get(component) == Some(&Hold::AllVersions) {
        return true;
    }
    let Some(receiver) = statuses.get(component) else { return true };
    let status = receiver.borrow();
    status.version.is_none() || status.is_removed
}

fn exists(data: &Path, volume: &StateVolume) -> bool {
    volume_folder(data, volume.owner.as_str(), &volume.name).exists()
}

impl Findings {
    /// Asks the engines, unless every service runs here and has its volumes.
    pub(super) async fn gather(
        data: &Path,
        statuses: &Statuses,
        record: &Record,
        project: &Project,
    ) -> io::Result<Self> {
        let mut findings = Self::default();
        let mut open = Project { name: project.name.clone(), services: Vec::new() };
        for service in &project.services {
            if record.phase_of(&service.component) == Some(Phase::Trying) {
                continue;
            }
            for volume in &service.volumes {
                check_name(volume.owner.as_str())?;
                check_name(&volume.name)?;
            }
            if is_newcomer(&service.component, statuses, record) {
                findings.newcomers.insert(service.component.clone());
            } else if service.volumes.iter().all(|volume| exists(data, volume)) {
                continue;
            }
            if record.held.contains_key(&service.component) {
                findings.survey.failure = Some(record.why_held().to_owned());
            }
            open.services.push(service.clone());
        }
        if !open.services.is_empty() {
            let inventory = Inventory::take().await;
            let inventory = inventory
                .map_err(|why| io::Error::other(format!("what Compose has here is not known: {why}")))?;
            findings.compare(data, &open, &inventory);
        }
        Ok(findings)
    }

    pub(super) fn compare(&mut self, data: &Path, project: &Project, inventory: &Inventory) {
        let mut of_project: Vec<&Container> = inventory.containers.iter().collect();
        of_project.retain(|container| container.project.as_ref() == Some(&project.name));

        let mut unlocated = Vec::new();
        for service in &project.services {
            let mut containers = of_project.clone();
            containers.retain(|container| container.service == service.name);
            for volume in &service.volumes {
                self.add_volume(data, volume, &containers, inventory);
                if containers.is_empty() && !exists(data, volume) {
                    unlocated.push(volume);
                }
            }
            if self.newcomers.contains(&service.component) {
                for container in containers {
                    self.add_container(container, service);
                }
            } else if service.volumes.iter().all(|volume| self.original_of(volume).is_none()) {
                continue;
            }
            self.services.push(service.clone());
        }

        for volume in unlocated {
            self.note_unlocated(volume);
        }
        if self.survey.needs_decision() {
            self.check_others(project, inventory);
        }
        if self.survey.failure.is_some() && self.survey.names().is_empty() {
            self.survey.obstacles.push("Compose has nothing of it here any more".to_owned());
        }
    }

    fn original_of(&self, volume: &StateVolume) -> Option<&Original> {
        self.survey
            .originals
            .iter()
            .find(|original| original.owner == volume.owner && original.volume == volume.name)
    }

    fn add_volume(
        &mut self,
        data: &Path,
        volume: &StateVolume,
        containers: &[&Container],
        inventory: &Inventory,
    ) {
        let has_data = exists(data, volume);
        if has_data && !self.newcomers.contains(&volume.owner) {
            return;
        }
        let StateVolume { owner, target, .. } = volume;
        let mut found = candidates(volume, containers, inventory);
        if let Some(known) = self.original_of(volume) {
            found.insert(known.path.clone(), known.name.clone());
        }
        if found.len() > 1 {
            let paths = truncated_list(&Vec::from_iter(found.keys()), PATHS_SHOWN);
            self.survey
                .obstacles
                .push(format!("{target} of {owner} could be any of {paths}: leave only one"));
            return;
        }
        let Some((path, name)) = found.pop_first() else {
            if let Origin::External(name) = &volume.origin
                && !has_data
            {
                self.survey.missing.push(name.clone());
            }
            return;
        };
        if self.original_of(volume).is_some() {
            return;
        }

        // Data that was filled in or taken over earlier is the newer, unless Compose still works on its own.
        if has_data && !containers.iter().any(|container| container.is_running) {
            self.survey
                .notes
                .push(format!("{owner} keeps the data that it has at {target}, and {name} is not copied"));
            return;
        }
        let original = Original { name, path, owner: owner.clone(), volume: volume.name.clone() };
        if has_data {
            let aside = work_folder(data, &original);
            self.survey
                .notes
                .push(format!("what {owner} has at {target} is set aside in {}", aside.display()));
        }
        self.survey.obstacles.extend(why_not_copied(data, &original, inventory));
        self.survey.originals.push(original);
    }

    fn add_container(&mut self, container: &Container, service: &Service) {
        if container.is_live() {
            self.survey.containers.push(container.name.clone());
        }
        for mount in container.mounts.iter().filter(|mount| mount.is_writable) {
            if service.machine_targets.contains(&mount.target) {
                self.survey.notes.push(format!("{} is used where it is, and not copied", mount.name));
            } else if service.volumes.iter().all(|volume| volume.target != mount.target) {
                self.survey.notes.push(format!(
                    "what {} wrote to {} stays behind, since {} is no state of {}",
                    container.name, mount.name, mount.target, service.component
                ));
            }
        }
        self.containers.push(container.clone());
    }

    /// After `docker compose down`, nothing on the machine says where the project's folder is.
    fn note_unlocated(&mut self, volume: &StateVolume) {
        let Origin::Folder(folder) = &volume.origin else { return };
        if self.original_of(volume).is_some() {
            return;
        }
        let sentence = format!(
            "no container shows where {folder} is, so it would start empty: if Compose has it, run `docker compose create` there"
        );
        if self.survey.needs_decision() {
            self.survey.obstacles.push(sentence);
        } else {
            self.survey.notes.push(sentence);
        }
    }

    /// Looks at the containers that the takeover does not stop.
    fn check_others(&mut self, project: &Project, inventory: &Inventory) {
        for other in &inventory.containers {
            if !other.is_running || self.containers.iter().any(|container| container.id == other.id) {
                continue;
            }
            if let Some(original) = self.survey.originals.iter().find(|original| mounts(other, original)) {
                self.survey
                    .obstacles
                    .push(format!("{} uses {} too: stop it first", other.name, original.name));
            } else if other.project.as_ref() == Some(&project.name) {
                self.survey.notes.push(format!(
                    "{} keeps running, and shares no network with the new services",
                    other.name
                ));
            }
        }
    }

    /// Adds what the containers have written outside their volumes.
    pub(super) async fn note_written(&mut self) {
        let answers =
            futures::future::join_all(Vec::from_iter(self.containers.iter().map(Container::written))).await;
        for (container, answer) in self.containers.iter().zip(answers) {
            let paths = match answer {
                Ok(paths) => summarise(&paths, container),
                Err(why) => format!("not known, since {why}"),
            };
            if !paths.is_empty() {
                self.survey.notes.push(format!(
                    "what {} wrote outside its volumes stays behind, and from now on is lost at each restart: {paths}",
                    container.name
                ));
            }
        }
    }

    /// Adds the images of the containers that have data, since their tags may lead to newer ones by now.
    pub(super) async fn note_images(&mut self) {
        for service in &self.services {
            let found = self.containers.iter().find(|container| container.service == service.name);
            let Some(container) = found else { continue };
            if !container.mounts.iter().any(|mount| mount.is_writable) {
                continue;
            }
            match container.image().await {
                Ok(Image { name, pinned, layers }) => {
                    let component = service.component.clone();
                    self.survey.images.push(OriginalImage { component, name, pinned, layers });
                }
                Err(why) => {
                    self.survey
                        .notes
                        .push(format!("{} may get another image than it runs: {why}", container.name));
                }
            }
        }
    }

    /// Fails unless exactly these originals can be taken over.
    pub(super) fn require(&self, originals: &[Original]) -> io::Result<()> {
        if !self.survey.obstacles.is_empty() {
            return Err(io::Error::other(self.survey.obstacles.join("; ")));
        }
        if self.survey.originals != originals || !self.survey.missing.is_empty() {
            return Err(io::Error::other("Compose has other volumes here than those that were agreed to"));
        }
        Ok(())
    }
}

pub(super) fn mounts(container: &Container, original: &Original) -> bool {
    container.mounts.iter().any(|mount| Path::new(&mount.path).starts_with(&original.path))
}

/// Returns the names of what may hold a volume's data, by their paths. What a container mounts counts for more than a
/// name, which both engines may have.
fn candidates(
    volume: &StateVolume,
    containers: &[&Container],
    inventory: &Inventory,
) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for mount in containers.iter().flat_map(|container| &container.mounts) {
        if mount.target == volume.target {
            found.insert(mount.path.clone(), mount.name.clone());
        }
    }
    let (Origin::Named(name) | Origin::External(name)) = &volume.origin else { return found };
    if found.values().any(|mounted| mounted == name) {
        return found;
    }
    for known in inventory.volumes.iter().filter(|known| known.name == *name) {
        found.insert(known.path.clone(), name.clone());
    }
    found
}

fn why_not_copied(data: &Path, original: &Original, inventory: &Inventory) -> Option<String> {
    let Original { name, path, .. } = original;
    if inventory.volumes.iter().any(|volume| volume.name == *name && !volume.is_plain_folder) {
        return Some(format!("{name} is on other storage: mount that on the machine, and name its path"));
    }
    let real = match Path::new(path).read_dir().and_then(|_| Path::new(path).canonicalize()) {
        Ok(real) => real,
        Err(error) => return Some(format!("the agent cannot read the directory {path}: {error}")),
    };
    let data = data.canonicalize().unwrap_or_else(|_| data.to_owned());
    if real.starts_with(&data) || data.starts_with(&real) {
        return Some(format!("{path} overlaps the agent's own data"));
    }
    None
}

/// Lists where a container has written. The engines also name mount points, and each folder above a change.
pub(super) fn summarise(paths: &[String], container: &Container) -> String {
    let folders: BTreeSet<&Path> = paths.iter().filter_map(|path| Path::new(path).parent()).collect();
    let mut shown = BTreeSet::new();
    for path in paths.iter().map(Path::new) {
        let is_transient = TRANSIENT.iter().chain(&ENGINE_FILES).any(|folder| path.starts_with(folder));
        let is_mount_point = container.mounts.iter().any(|mount| Path::new(&mount.target).starts_with(path));
        if !is_transient && !is_mount_point && !folders.contains(path) {
            shown.insert(PathBuf::from_iter(path.iter().take(PARTS_SHOWN)).display().to_string());
        }
    }
    truncated_list(&Vec::from_iter(shown), PATHS_SHOWN)
}
