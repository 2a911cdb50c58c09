//! The commands that podman and docker have in common.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rustix::process::Pid;
use serde_json::Value;
use tokio::process::Command;

use super::steering;
use crate::service::base_environment;
use crate::service::sandbox::secrets::is_alive;
use crate::service::tool::{self, QUICK};

/// Variables of the agent that say where the engine and its settings are.
const SETTINGS: [&str; 6] = [
    "CONTAINERS_CONF",
    "CONTAINERS_STORAGE_CONF",
    "DOCKER_CONFIG",
    "DOCKER_CONTEXT",
    "DOCKER_HOST",
    "XDG_RUNTIME_DIR",
];
/// The first whose manual has `rm --time`, and quotes in `--mount`.
const PODMAN_MIN: (u32, u32) = (4, 1);
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// The machine's engine, as one component uses it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Engine {
    /// An absolute path, unless none is installed.
    pub(super) program: String,
    /// Begins the names of the component's images and containers. It differs between the agents of one machine.
    pub(super) scope: String,
}

/// What the engine says of a container.
pub(super) struct Inspected(Value);

pub(super) fn settings() -> BTreeMap<String, String> {
    // For root it comes and goes with a login, which must not restart containers.
    let applies = |name: &&str| *name != "XDG_RUNTIME_DIR" || !rustix::process::geteuid().is_root();
    let value = |name: &str| Some((name.to_owned(), std::env::var(name).ok()?));
    SETTINGS.into_iter().filter(applies).filter_map(value).collect()
}

/// Tells the agents of one machine apart.
pub(super) fn digits_for(data: &Path, name: &str) -> String {
    let place = data.canonicalize().unwrap_or_else(|_| data.to_owned()).join(name);
    blake3::hash(place.as_os_str().as_encoded_bytes()).to_hex()[..8].to_owned()
}

impl Engine {
    pub fn of(component: &str, data: &Path) -> Self {
        let program =
            tool::find("podman").or_else(|| tool::find("docker")).unwrap_or_else(|| "docker".into());
        let name =
            component.to_ascii_lowercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
        Self {
            program: program.to_string_lossy().into_owned(),
            scope: format!("swell-{name}-{}", digits_for(data, component)),
        }
    }

    pub fn is_installed(&self) -> bool {
        self.program.starts_with('/')
    }

    pub(super) fn is_podman(&self) -> bool {
        self.program.ends_with("/podman")
    }

    /// Says why no container can be started now, if that is so.
    pub async fn check(&self) -> Result<(), String> {
        if !self.is_installed() {
            return Err(
                "`image` needs podman or docker, and neither is in the agent's PATH: install one".to_owned()
            );
        }
        let side = if self.is_podman() { "Client" } else { "Server" };
        let format = format!("--format={{{{.{side}.Version}}}}");
        let version = tool::output(self.command().args(["version", &format]), ANSWER_WITHIN).await;
        let version = version.map_err(|why| format!("the container engine is down: {why}"))?;
        let mut numbers = version.trim().split('.').map_while(|number| number.parse().ok());
        match numbers.next().zip(numbers.next()) {
            Some(found) if self.is_podman() && found < PODMAN_MIN => Err(format!(
                "podman {} is too old: upgrade it to 4.1, or replace it by docker",
                version.trim()
            )),
            _ => Ok(()),
        }
    }

    /// When Docker's daemon last started. Podman has none.
    pub fn started_at(&self) -> Option<SystemTime> {
        let of_user = settings().remove("XDG_RUNTIME_DIR").map(PathBuf::from);
        let folders = of_user.into_iter().chain(["/run".into(), "/var/snap/docker/current/run".into()]);
        let mut times =
            folders.filter_map(|folder| folder.join("docker.pid").metadata().ok()?.modified().ok());
        times.next().filter(|_| !self.is_podman())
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

    /// The name of the container that a process runs. `owner` is its identity.
    pub(super) fn container_of(&self, owner: &str) -> String {
        format!("{}_{owner}", self.scope)
    }

    pub(super) async fn inspect(&self, container: &str) -> Result<Inspected, String> {
        let text = self.ask(&["container", "inspect", container]).await?;
        let mut all: Vec<Value> = serde_json::from_str(&text).map_err(|error| error.to_string())?;
        all.pop().map(Inspected).ok_or_else(|| "the container is gone".to_owned())
    }

    /// Kills it if it runs.
    pub(super) async fn remove(&self, container: &str) -> Result<(), String> {
        let at_once: &[&str] = if self.is_podman() { &["--time=0"] } else { &[] };
        self.ask(&[&["rm", "--force", "--volumes"], at_once, &[container]].concat()).await.map(drop)
    }

    /// The identities of the processes that the component's containers belong to.
    pub(super) async fn owners(&self, options: &[&str]) -> Result<Vec<String>, String> {
        let prefix = self.container_of("");
        let names = self
            .ask(&[&["ps", &format!("--filter=name={prefix}"), "--format", "{{.Names}}"], options].concat())
            .await?;
        Ok(names.lines().filter_map(|name| Some(name.strip_prefix(&prefix)?.to_owned())).collect())
    }

    /// Removes the component's containers whose process was killed, or lost in a power cut.
    pub(super) async fn remove_abandoned(&self) -> Result<(), String> {
        steering::remove_abandoned(&self.container_of("")).await;
        let mut outcome = Ok(());
        for owner in self.owners(&["--all"]).await?.iter().filter(|owner| !is_alive(owner)) {
            outcome = outcome.and(self.remove(&self.container_of(owner)).await);
        }
        outcome
    }
}

impl Inspected {
    /// Set while it runs.
    pub(super) fn pid(&self) -> Option<Pid> {
        Pid::from_raw(self.0["State"]["Pid"].as_i64().filter(|pid| *pid > 0)?.try_into().ok()?)
    }

    pub(super) fn ran_out_of_memory(&self) -> bool {
        self.0["State"]["OOMKilled"] == true
    }

    /// For each of its networks: the name, its address there, and the length of the prefix.
    pub(super) fn addresses(&self) -> Vec<(&str, IpAddr, u64)> {
        let networks = self.0["NetworkSettings"]["Networks"].as_object().into_iter().flatten();
        let networks = networks.filter_map(|(name, own)| {
            Some((name.as_str(), own["IPAddress"].as_str()?.parse().ok()?, own["IPPrefixLen"].as_u64()?))
        });
        networks.collect()
    }

    /// The port of the machine's loopback that leads to this one.
    pub(super) fn published(&self, port: u16) -> io::Result<u16> {
        let all = self.0["NetworkSettings"]["Ports"][format!("{port}/tcp")].as_array().into_iter().flatten();
        let mut own = all.filter(|one| one["HostIp"] == "127.0.0.1");
        own.find_map(|one| one["HostPort"].as_str()?.parse().ok())
            .ok_or_else(|| io::Error::other(format!("the engine has not published the port {port}")))
    }
}
