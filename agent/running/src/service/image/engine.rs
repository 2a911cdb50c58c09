//! The commands that podman and docker have in common.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use tokio::process::Command;

use crate::service::base_environment;
use crate::service::sandbox::secrets::{is_alive, own_identity};
use crate::service::tool::{self, QUICK, SLOW};

/// Variables of the agent that say where the engine and its settings are.
const SETTINGS: [&str; 6] = [
    "CONTAINERS_CONF",
    "CONTAINERS_STORAGE_CONF",
    "DOCKER_CONFIG",
    "DOCKER_CONTEXT",
    "DOCKER_HOST",
    "XDG_RUNTIME_DIR",
];

/// The machine's engine, as one component uses it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Engine {
    /// An absolute path.
    pub(super) program: String,
    /// Begins the names of the component's images and containers. It differs between the agents of one machine.
    pub(super) scope: String,
}

/// An image, once for each of its tags.
#[derive(Debug)]
pub(super) struct Listed {
    pub(super) id: String,
    pub(super) tag: Option<String>,
}

pub(super) fn settings() -> BTreeMap<String, String> {
    // For root it comes and goes with a login, which must not restart containers.
    let applies = |name: &&str| *name != "XDG_RUNTIME_DIR" || !rustix::process::geteuid().is_root();
    let value = |name: &str| Some((name.to_owned(), std::env::var(name).ok()?));
    SETTINGS.into_iter().filter(applies).filter_map(value).collect()
}

impl Engine {
    pub(super) fn find(component: &str, data: &Path) -> Result<Self, String> {
        let program = tool::find("podman")
            .or_else(|| tool::find("docker"))
            .ok_or("`image` needs podman or docker, and neither is in the agent's PATH: install one")?;
        let place = data.canonicalize().unwrap_or_else(|_| data.to_owned()).join(component);
        let hash = blake3::hash(place.as_os_str().as_encoded_bytes()).to_hex();
        let name =
            component.to_ascii_lowercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
        Ok(Self {
            program: program.to_string_lossy().into_owned(),
            scope: format!("swell-{name}-{}", &hash[..8]),
        })
    }

    pub(super) fn is_podman(&self) -> bool {
        self.program.ends_with("/podman")
    }

    pub(super) fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        // podman would act on NOTIFY_SOCKET, and pass proxy variables on.
        command.env_clear().envs(base_environment()).envs(settings()).current_dir("/");
        command
    }

    pub(super) async fn ask(&self, arguments: &[&str]) -> Result<String, String> {
        tool::output(self.command().args(arguments), QUICK).await
    }

    pub(super) async fn images(&self) -> Result<Vec<Listed>, String> {
        let format = "{{.ID}} {{.Repository}}:{{.Tag}}";
        let lines = self.ask(&["images", "--all", "--no-trunc", "--format", format]).await?;
        let listed = lines.lines().filter_map(|line| line.split_once(' ')).map(|(id, tag)| Listed {
            id: id.trim_start_matches("sha256:").to_owned(),
            tag: (!tag.contains("<none>")).then(|| tag.to_owned()),
        });
        Ok(listed.collect())
    }

    pub(super) async fn load(&self, archive: &Path) -> Result<(), String> {
        let archive = std::path::absolute(archive).map_err(|error| error.to_string())?;
        let loaded =
            tool::output(self.command().args(["load", "--quiet", "--input"]).arg(archive), SLOW).await;
        loaded.map(drop).map_err(|why| format!("the image could not be loaded: {why}"))
    }

    fn own_tag(&self, id: &str) -> String {
        format!("localhost/{}:{id:.32}", self.scope)
    }

    pub(super) fn holds(&self, image: &Listed) -> bool {
        image.tag == Some(self.own_tag(&image.id))
    }

    pub(super) async fn hold(&self, id: &str) -> Result<(), String> {
        self.ask(&["tag", id, &self.own_tag(id)]).await.map(drop)
    }

    pub(super) async fn let_go(&self, id: &str) -> Result<(), String> {
        self.ask(&["rmi", &self.own_tag(id)]).await.map(drop)
    }

    /// The name of the container that this process runs.
    pub(super) fn own_container(&self) -> io::Result<String> {
        Ok(format!("{}_{}", self.scope, own_identity()?))
    }

    /// Kills it if it runs.
    pub(super) async fn remove(&self, container: &str) -> Result<(), String> {
        let at_once: &[&str] = if self.is_podman() { &["--time=0"] } else { &[] };
        self.ask(&[&["rm", "--force", "--volumes"], at_once, &[container]].concat()).await.map(drop)
    }

    /// Removes the component's containers whose process was killed, or lost in a power cut.
    pub(super) async fn remove_abandoned(&self) -> Result<(), String> {
        let prefix = format!("{}_", self.scope);
        let filter = format!("--filter=name={prefix}");
        let mut outcome = Ok(());
        for name in self.ask(&["ps", "--all", &filter, "--format", "{{.Names}}"]).await?.lines() {
            if name.strip_prefix(&prefix).is_some_and(|owner| !is_alive(owner)) {
                outcome = outcome.and(self.remove(name).await);
            }
        }
        outcome
    }
}
