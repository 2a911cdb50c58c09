//! Containers and volumes that the agent has not made, in both engines of a machine. Nothing here removes any.

use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::engine::{Engine, settings};
use super::error::EngineError;
use crate::service::tool;

/// Compose gives its containers one of these. Its other labels also stand on images, and on the agent's containers.
const COMPOSE_LABELS: [&str; 2] = ["com.docker.compose.config-hash", "io.podman.compose.config-hash"];
/// Without any of these, `docker` is only a client.
const SIGNS_OF_DOCKER: [&str; 4] =
    ["/var/lib/docker", "/var/snap/docker", "/etc/docker/daemon.json", "/run/docker.sock"];
const DIFF_TIMEOUT: Duration = Duration::from_secs(30);
const LISTING_TRIES: usize = 3;

/// What the machine's engines have.
#[derive(Default)]
pub struct Inventory {
    pub containers: Vec<Container>,
    pub volumes: Vec<Volume>,
}

/// A container as it was found.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Container {
    /// The path of its engine's program.
    pub engine: String,
    pub id: String,
    pub name: String,
    /// This is `None` unless it is a service of Compose.
    pub project: Option<String>,
    pub service: String,
    pub is_running: bool,
    /// Its value of `--restart`, unless that is "no".
    pub restart: Option<String>,
    pub mounts: Vec<Mount>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Mount {
    /// The volume's name, or else the same as `path`.
    pub name: String,
    pub path: String,
    pub target: String,
    pub is_writable: bool,
}

/// The image from which a container was made, whatever its tag leads to now.
pub struct Image {
    pub name: String,
    /// Its name with a digest, if it came from a registry.
    pub pinned: Option<String>,
    pub layers: Vec<String>,
}

pub struct Volume {
    pub name: String,
    pub path: String,
    /// Other volumes have their data at `path` only while a container runs.
    pub is_plain_folder: bool,
}

fn engine_at(program: &str) -> Engine {
    Engine { program: program.to_owned(), scope: String::new() }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn may_have_data(engine: &Engine) -> bool {
    engine.is_podman()
        || engine.program == Engine::of("", Path::new("/")).program
        || settings().keys().any(|name| name == "DOCKER_HOST" || name == "DOCKER_CONTEXT")
        || SIGNS_OF_DOCKER.iter().any(|path| Path::new(path).exists())
}

/// Inspects all containers or all volumes. That fails if one is removed meanwhile, so it is tried again.
async fn inspect_all(engine: &Engine, list: &[&str], kind: &str) -> Result<Vec<Value>, EngineError> {
    let mut tries = 0;
    loop {
        tries += 1;
        let names = engine.run(list).await?;
        if names.trim().is_empty() {
            return Ok(Vec::new());
        }
        let mut arguments = vec![kind, "inspect"];
        arguments.extend(names.split_whitespace());
        match engine.run(&arguments).await {
            Ok(json) => return Ok(serde_json::from_str(&json)?),
            Err(error) if tries == LISTING_TRIES => return Err(error.into()),
            Err(_) => {}
        }
    }
}

impl Inventory {
    /// Asks podman and Docker, whichever of them the agent uses. An engine that does not answer may have anything, so
    /// that is an error.
    pub async fn take() -> Result<Self, EngineError> {
        let mut inventory = Self::default();
        for name in ["podman", "docker"] {
            let Some(program) = tool::find(name) else { continue };
            let engine = engine_at(&program.to_string_lossy());
            if let Err(why) = inventory.add(&engine).await
                && may_have_data(&engine)
            {
                return Err(why);
            }
        }
        Ok(inventory)
    }

    async fn add(&mut self, engine: &Engine) -> Result<(), EngineError> {
        for json in inspect_all(engine, &["ps", "--all", "--quiet"], "container").await? {
            let container = Container::read(engine, &json);
            // `docker` may be another name for podman.
            if self.containers.iter().all(|known| known.id != container.id) {
                self.containers.push(container);
            }
        }
        for json in inspect_all(engine, &["volume", "ls", "--quiet"], "volume").await? {
            self.add_volume(&json);
        }
        Ok(())
    }

    /// A volume that binds a folder stands for that folder, since its mount point is empty once its containers stop.
    fn add_volume(&mut self, json: &Value) {
        let options = &json["Options"];
        let is_local = json["Driver"] == "local";
        let mut volume = Volume {
            name: text(&json["Name"]),
            path: text(&json["Mountpoint"]),
            is_plain_folder: is_local && options["device"].is_null(),
        };
        let device = text(&options["device"]);
        let binds = text(&options["o"]).split(',').any(|flag| matches!(flag, "bind" | "rbind"));
        if is_local && binds && device.starts_with('/') {
            for mount in self.containers.iter_mut().flat_map(|container| &mut container.mounts) {
                if mount.name == volume.name && mount.path == volume.path {
                    mount.path.clone_from(&device);
                }
            }
            volume.path = device;
            volume.is_plain_folder = true;
        }
        self.volumes.push(volume);
    }
}

impl Mount {
    fn read(json: &Value) -> Option<Self> {
        let name = match json["Type"].as_str()? {
            "volume" => &json["Name"],
            "bind" => &json["Source"],
            _ => return None,
        };
        Some(Self {
            name: text(name),
            path: text(&json["Source"]),
            target: text(&json["Destination"]).trim_end_matches('/').to_owned(),
            is_writable: json["RW"] != false,
        })
    }
}

impl Container {
    fn read(engine: &Engine, json: &Value) -> Self {
        let labels = &json["Config"]["Labels"];
        // A container of `compose run --rm` would be deleted by a stop.
        let is_service = COMPOSE_LABELS.iter().any(|label| labels[*label].is_string())
            && labels["com.docker.compose.oneoff"] != "True";
        let policy = &json["HostConfig"]["RestartPolicy"];
        let retries = policy["MaximumRetryCount"].as_u64().unwrap_or_default();
        let restart = match policy["Name"].as_str() {
            None | Some("" | "no" | "never") => None,
            Some(name) if retries > 0 => Some(format!("{name}:{retries}")),
            Some(name) => Some(name.to_owned()),
        };
        Self {
            engine: engine.program.clone(),
            id: text(&json["Id"]),
            name: text(&json["Name"]).trim_start_matches('/').to_owned(),
            project: is_service.then(|| text(&labels["com.docker.compose.project"])),
            service: text(&labels["com.docker.compose.service"]),
            is_running: ["Running", "Paused", "Restarting"].iter().any(|state| json["State"][*state] == true),
            restart,
            mounts: json["Mounts"].as_array().into_iter().flatten().filter_map(Mount::read).collect(),
        }
    }

    /// Whether it runs now, or will after a reboot.
    pub fn is_live(&self) -> bool {
        self.is_running || self.restart.as_deref() == Some("always")
    }

    /// Returns the paths outside its mounts that it has added or changed, with the folders above them.
    pub async fn written(&self) -> Result<Vec<String>, EngineError> {
        let mut command = engine_at(&self.engine).command();
        let changes = tool::output(command.arg("diff").arg(&self.id), DIFF_TIMEOUT).await?;
        let paths = changes.lines().filter_map(|line| line.strip_prefix("A ").or(line.strip_prefix("C ")));
        Ok(paths.map(str::to_owned).collect())
    }

    pub async fn image(&self) -> Result<Image, EngineError> {
        let engine = engine_at(&self.engine);
        let container = engine.inspect(&self.id).await?.0;
        let printed = engine.run(&["image", "inspect", &text(&container["Image"])]).await?;
        let json: Value = serde_json::from_str(&printed)?;
        let layers = json[0]["RootFS"]["Layers"].as_array().ok_or(EngineError::NoLayers)?;
        Ok(Image {
            name: text(&container["Config"]["Image"]),
            pinned: json[0]["RepoDigests"][0].as_str().map(str::to_owned),
            layers: layers.iter().map(|layer| text(layer).trim_start_matches("sha256:").to_owned()).collect(),
        })
    }

    /// Keeps the engine from starting it, as it would at a reboot even after a stop.
    pub async fn disable(&self) -> Result<(), EngineError> {
        if self.restart.is_none() {
            return Ok(());
        }
        let updated = engine_at(&self.engine).run(&["update", "--restart=no", &self.id]).await;
        updated.map(drop).map_err(|source| EngineError::NotDisabled { name: self.name.clone(), source })
    }

    /// Stops it with its own signal and grace period.
    pub async fn stop(&self) -> Result<(), EngineError> {
        let mut command = engine_at(&self.engine).command();
        tool::output(command.arg("stop").arg(&self.id), tool::SLOW).await?;
        Ok(())
    }

    /// Makes it again as it was found. `now` is the same container at present.
    pub async fn bring_back(&self, now: &Self) -> Result<(), EngineError> {
        let engine = engine_at(&self.engine);
        if now.name != self.name {
            // It serves under either name.
            let _ = engine.run(&["rename", &self.id, &self.name]).await;
        }
        if let Some(restart) = &self.restart
            && now.restart.is_none()
        {
            engine.run(&["update", &format!("--restart={restart}"), &self.id]).await?;
        }
        if self.is_running && !now.is_running {
            engine.run(&["start", &self.id]).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_volume_that_binds_a_folder_is_read_from_that_folder() {
        for (flags, path) in [("rw,bind", "/srv/data"), ("noatime", "/point")] {
            let mounts = json!({ "Mounts": [{ "Type": "volume", "Name": "data", "Source": "/point" }] });
            let containers = vec![Container::read(&engine_at("docker"), &mounts)];
            let mut inventory = Inventory { containers, volumes: Vec::new() };
            let options = json!({ "o": flags, "device": "/srv/data" });
            inventory.add_volume(
                &json!({ "Name": "data", "Driver": "local", "Mountpoint": "/point", "Options": options }),
            );
            assert_eq!(inventory.containers[0].mounts[0].path, path);
            assert_eq!(inventory.volumes[0].is_plain_folder, path == "/srv/data");
        }
    }
}
