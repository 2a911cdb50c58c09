//! Taking over what `docker compose` has of a project on a machine: the question, its answer, and the order.

use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, Source, Volume};
use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

/// Begins the first line of a definition that was made from a Compose file.
pub const MARK: &str = "# compose:";
/// Origins are comments, since released agents refuse keys that they do not know.
const ORIGIN: &str = "# compose-volume:";

/// Those services of a Compose project that are for one machine, each after those that it depends on. As a request, it
/// asks what Compose has of them there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, SchemaRead, SchemaWrite)]
pub struct Project {
    pub name: String,
    pub services: Vec<Service>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, SchemaRead, SchemaWrite)]
pub struct Service {
    pub name: String,
    pub component: ComponentName,
    pub volumes: Vec<StateVolume>,
    /// The paths in the container at which it goes on mounting the machine's own.
    pub machine_targets: Vec<String>,
}

/// A volume in the state of `owner`, which a service mounts at `target`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, SchemaRead, SchemaWrite)]
pub struct StateVolume {
    pub owner: ComponentName,
    pub name: String,
    pub target: String,
    pub origin: Origin,
}

/// Where Compose keeps a volume's data. Only a container shows where an anonymous volume or a folder is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, SchemaRead, SchemaWrite)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// The engine's volume of this name.
    Named(String),
    /// The same, and it must exist.
    External(String),
    Anonymous,
    /// A folder of the project, as the Compose file writes it.
    Folder(String),
}

/// What a machine has of a project, and has not taken over.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Survey {
    pub originals: Vec<Original>,
    /// The names of the containers that a takeover stops, or keeps from starting.
    pub containers: Vec<String>,
    /// The external volumes that it lacks.
    pub missing: Vec<String>,
    /// Why the last takeover failed, while services wait for another.
    pub failure: Option<String>,
    /// Why it cannot be taken over as it is, a sentence each.
    pub obstacles: Vec<String>,
    /// What a takeover leaves behind, a sentence each.
    pub notes: Vec<String>,
    /// What Compose runs for the services that mount data.
    pub images: Vec<OriginalImage>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OriginalImage {
    pub component: ComponentName,
    /// The name by which the container was made.
    pub name: String,
    /// Its name with a digest, if it came from a registry.
    pub pinned: Option<String>,
    /// The SHA-256 of each layer. Unlike an image's id, these are the same in every engine.
    pub layers: Vec<String>,
}

/// A volume or folder of Compose, and the volume in a component's state that it is copied to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, SchemaRead, SchemaWrite)]
pub struct Original {
    /// The name of the engine's volume, or the path of the folder.
    pub name: String,
    pub path: String,
    pub owner: ComponentName,
    pub volume: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, SchemaRead, SchemaWrite)]
#[serde(rename_all = "snake_case")]
pub enum Decision {
    /// The machine refuses this unless it finds the same originals itself, so no order can name a path to read.
    Take(Vec<Original>),
    /// The services start without Compose's data, and its containers are left alone.
    Leave,
}

impl Project {
    /// Reads the one service that a definition stands for. Returns `None` unless it was made from a Compose file.
    pub fn of(component: &ComponentName, text: &str) -> Option<Self> {
        let mut mark = text.lines().next()?.strip_prefix(MARK)?.split_whitespace();
        let project = mark.next()?;
        let mut service = Service {
            name: mark.next()?.to_owned(),
            component: component.clone(),
            volumes: Vec::new(),
            machine_targets: Vec::new(),
        };
        let definition = Definition::parse(text).ok()?;
        for volume in definition.container().into_iter().flat_map(|container| &container.volumes) {
            let target = volume.target.clone();
            if matches!(volume.source, Source::Machine(_)) {
                service.machine_targets.push(target);
                continue;
            }
            let (Source::Own(name) | Source::Shared(_, name)) = &volume.source else { continue };
            let owner = if let Source::Shared(owner, _) = &volume.source { owner } else { component };
            let origin = if volume.source == Volume::unnamed(&target).source {
                Origin::Anonymous
            } else {
                Origin::written(text, name).unwrap_or_else(|| Origin::usual(project, name))
            };
            service.volumes.push(StateVolume { owner: owner.clone(), name: name.clone(), target, origin });
        }
        Some(Self { name: project.to_owned(), services: vec![service] })
    }
}

impl Origin {
    /// Returns the origin of a volume for which a definition has no comment.
    pub fn usual(project: &str, volume: &str) -> Self {
        Self::Named(format!("{project}_{volume}"))
    }

    /// Returns the line by which a definition says that `volume` has this origin.
    pub fn comment(&self, volume: &str) -> String {
        format!("{ORIGIN} {volume} {}\n", serde_json::json!(self))
    }

    fn written(definition: &str, volume: &str) -> Option<Self> {
        let prefix = format!("{ORIGIN} {volume} ");
        definition.lines().find_map(|line| serde_json::from_str(line.strip_prefix(&prefix)?).ok())
    }
}

impl Survey {
    /// Whether the machine has something of the project that no service may ignore unasked.
    pub fn needs_decision(&self) -> bool {
        !self.names().is_empty() || !self.obstacles.is_empty() || self.failure.is_some()
    }

    /// Returns the names of the originals and of the containers.
    pub fn names(&self) -> Vec<&String> {
        self.originals.iter().map(|original| &original.name).chain(&self.containers).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_definition_says_where_compose_keeps_each_volume() {
        let web = ComponentName::new("shop-web").unwrap();
        let external = Origin::External("photos".to_owned());
        let body =
            "image = 'a@sha256:0'\n[container]\nvolumes = ['data:/a', 'shop-db/media:/b', '/c', '/srv:/d']";
        assert_eq!(Project::of(&web, body), None);

        let text = format!("{MARK} shop web\n{}{body}", external.comment("media"));
        let service = Project::of(&web, &text).unwrap().services.remove(0);
        assert_eq!(service.volumes[1].owner.as_str(), "shop-db");
        assert_eq!(service.machine_targets, ["/d"]);
        let origins: Vec<_> = service.volumes.into_iter().map(|volume| volume.origin).collect();
        assert_eq!(origins, [Origin::Named("shop_data".to_owned()), external, Origin::Anonymous]);
    }
}
