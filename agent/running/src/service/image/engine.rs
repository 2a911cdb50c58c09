//! Finds the machine's container engine, podman or docker, and runs the commands that the two have in common.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use groundswell_api::inspection::MachineFault;
use groundswell_release::disk::write_atomic;
use rustix::process::Pid;
use serde_json::Value;
use tokio::process::Command;

use super::error::EngineError;
use super::kept::{PLACE_LABEL, Place};
use super::links;
use crate::service::base_environment;
use crate::service::identity::is_alive;
use crate::service::tool::{self, QUICK, ToolError};

/// Variables of the agent that say where the engine and its settings are.
const SETTING_VARIABLES: [&str; 6] = [
    "CONTAINERS_CONF",
    "CONTAINERS_STORAGE_CONF",
    "DOCKER_CONFIG",
    "DOCKER_CONTEXT",
    "DOCKER_HOST",
    "XDG_RUNTIME_DIR",
];
/// The oldest podman that is accepted: the first whose manual has `rm --time`, and quotes in `--mount`.
const PODMAN_MIN: (u32, u32) = (4, 1);
/// Marks a container that may be renamed, as `WANTED NAME/OWN NAME`.
pub(super) const RENAMED_LABEL: &str = "swell.renamed";
/// The engines, in the order of preference.
const NAMES: [&str; 2] = ["podman", "docker"];
/// This file of the data folder names the engine in use. All components have the same, since they share networks.
const CHOICE_FILE: &str = "engine";
const SNAP_DOCKER: &str = "/snap/bin/docker";
const TAG_LENGTH: usize = 8;
const VERSION_TIMEOUT: Duration = Duration::from_secs(10);

/// The machine's engine, as one component uses it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Engine {
    /// An absolute path, unless none is installed.
    pub(super) program: String,
    /// Begins the names of the component's images and containers. It differs between the agents of one machine.
    pub(super) scope: String,
}

/// The JSON that `container inspect` prints for one container.
pub(super) struct ContainerInfo(pub(super) Value);

/// One of a component's containers.
pub(super) struct Listed {
    /// The identity of the process that runs it. It is empty for one that is kept, and waits for its next start.
    pub(super) owner: String,
    /// Its place, if it is kept.
    pub(super) place: Option<Place>,
    /// What the engine knows it by for all its life: its name or, if that may change, its id.
    pub(super) id: String,
}

/// A container's address in one of its networks.
pub(super) struct NetworkAddress<'a> {
    pub(super) network: &'a str,
    pub(super) ip: IpAddr,
    pub(super) prefix_length: u64,
}

/// Returns those of [`SETTING_VARIABLES`] that are set, with their values.
pub(super) fn settings() -> BTreeMap<String, String> {
    // For root it comes and goes with a login, which must not restart containers.
    let applies = |name: &&str| *name != "XDG_RUNTIME_DIR" || !rustix::process::geteuid().is_root();
    let value = |name: &str| Some((name.to_owned(), std::env::var(name).ok()?));
    SETTING_VARIABLES.into_iter().filter(applies).filter_map(value).collect()
}

/// Returns a short hash of the data folder's path, which tells the agents of one machine apart.
pub(super) fn agent_tag(data: &Path) -> String {
    // The empty name ends the path with a slash. The names of existing networks depend on that.
    component_tag(data, "")
}

/// Returns a short hash that tells a component from all others on this machine, of any agent.
fn component_tag(data: &Path, component: &str) -> String {
    let path = data.canonicalize().unwrap_or_else(|_| data.to_owned()).join(component);
    blake3::hash(path.as_os_str().as_encoded_bytes()).to_hex()[..TAG_LENGTH].to_owned()
}

fn recorded_choice(data: &Path) -> Option<&'static str> {
    let text = std::fs::read_to_string(data.join(CHOICE_FILE)).ok()?;
    NAMES.into_iter().find(|name| text.trim().eq_ignore_ascii_case(name))
}

/// Every command of a snap is a link to the program `snap`.
fn is_snap(program: &str) -> bool {
    Path::new(program).canonicalize().is_ok_and(|real| real.ends_with("snap"))
}

impl Engine {
    /// Finds the engine in `PATH`: the one in use, for as long as that is installed. `data` is the agent's data folder.
    pub fn of(component: &str, data: &Path) -> Self {
        let mut candidates = recorded_choice(data).into_iter().chain(NAMES);
        let program = candidates.find_map(tool::find).unwrap_or_else(|| "docker".into());
        let name =
            component.to_ascii_lowercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
        Self {
            program: program.to_string_lossy().into_owned(),
            scope: format!("swell-{name}-{}", component_tag(data, component)),
        }
    }

    /// Keeps the machine with this engine when another is installed, which would know none of its containers.
    pub(super) fn record_choice(&self, data: &Path) {
        let name = if self.is_podman() { "podman" } else { "docker" };
        if recorded_choice(data) == Some(name) || is_snap(&self.program) {
            return;
        }
        if let Err(problem) = write_atomic(&data.join(CHOICE_FILE), format!("{name}\n").as_bytes(), 0o600) {
            tracing::warn!("The choice of {name} is not recorded: {}.", problem.why);
        }
    }

    /// Warns if both engines are installed, while the operator can still choose without moving any container.
    pub fn open_choice(data: &Path) -> Option<MachineFault> {
        if recorded_choice(data).is_some() || NAMES.into_iter().any(|name| tool::find(name).is_none()) {
            return None;
        }
        Some(MachineFault::warning(
            "both podman and Docker are installed, and containers will run under podman",
            format!(
                "if you want Docker, run `echo docker > {:?}` before you deploy one",
                data.join(CHOICE_FILE)
            ),
        ))
    }

    pub fn is_installed(&self) -> bool {
        self.program.starts_with('/')
    }

    pub(super) fn is_podman(&self) -> bool {
        self.program.ends_with("/podman")
    }

    /// Says why no container can be started now, if that is so.
    pub async fn diagnose(&self) -> Result<(), MachineFault> {
        // A unit's PATH may lack the snaps.
        let program = if self.is_installed() { self.program.as_str() } else { SNAP_DOCKER };
        if is_snap(program) {
            return Err(MachineFault::blocking(
                "Docker is installed as a snap, which may not read the agent's files",
                "install podman, or replace the snap by the package docker.io; removing it deletes its volumes",
            ));
        }
        if !self.is_installed() {
            let what = "`image` needs podman or docker, and neither is in the agent's PATH";
            return Err(MachineFault::blocking(what, "install one"));
        }

        let side = if self.is_podman() { "Client" } else { "Server" };
        let format = format!("--format={{{{.{side}.Version}}}}");
        let version = tool::output(self.command().args(["version", &format]), VERSION_TIMEOUT).await;
        let remedy = if self.is_podman() { "see `podman info`" } else { "run `systemctl start docker`" };
        let version = version
            .map_err(|why| MachineFault::blocking(format!("the container engine is down: {why}"), remedy))?;

        let mut numbers = version.trim().split('.').map_while(|number| number.parse().ok());
        match numbers.next().zip(numbers.next()) {
            Some(found) if self.is_podman() && found < PODMAN_MIN => Err(MachineFault::blocking(
                format!("podman {} is too old", version.trim()),
                "upgrade it to 4.1, or replace it by docker",
            )),
            _ => Ok(()),
        }
    }

    /// Returns when Docker's daemon last started, by its pid file. Podman has no daemon.
    pub fn started_at(&self) -> Option<SystemTime> {
        if self.is_podman() {
            return None;
        }
        let user_folder = settings().remove("XDG_RUNTIME_DIR").map(PathBuf::from);
        let mut folders =
            user_folder.into_iter().chain(["/run".into(), "/var/snap/docker/current/run".into()]);
        folders.find_map(|folder| folder.join("docker.pid").metadata().ok()?.modified().ok())
    }

    /// Returns the engine's command, with a clean environment and no arguments yet.
    pub(super) fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        // podman would act on NOTIFY_SOCKET, and pass proxy variables on.
        command.env_clear().envs(base_environment()).envs(settings()).current_dir("/");
        command
    }

    /// Runs a quick command of the engine, and returns its standard output.
    pub(super) async fn run(&self, arguments: &[&str]) -> Result<String, ToolError> {
        tool::output(self.command().args(arguments), QUICK).await
    }

    /// Returns the name under which the process with the identity `owner` creates its container.
    pub(super) fn container_name(&self, owner: &str) -> String {
        self.container_prefix() + owner
    }

    fn container_prefix(&self) -> String {
        format!("{}_", self.scope)
    }

    pub(super) async fn inspect(&self, container: &str) -> Result<ContainerInfo, EngineError> {
        let text = self.run(&["container", "inspect", container]).await?;
        let mut containers: Vec<Value> = serde_json::from_str(&text)?;
        containers.pop().map(ContainerInfo).ok_or(EngineError::Gone)
    }

    /// Removes a container, and kills it first if it runs.
    pub(super) async fn remove(&self, container: &str) -> Result<(), EngineError> {
        let at_once: &[&str] = if self.is_podman() { &["--time=0"] } else { &[] };
        self.run(&[&["rm", "--force", "--volumes"], at_once, &[container]].concat()).await?;
        Ok(())
    }

    /// Lists the component's containers. `options` are passed to `ps`.
    pub(super) async fn containers(&self, options: &[&str]) -> Result<Vec<Listed>, EngineError> {
        let look_up = if self.is_podman() { "index .Labels" } else { ".Label" };
        let [renamed, place] =
            [RENAMED_LABEL, PLACE_LABEL].map(|label| format!("{{{{{look_up} {label:?}}}}}"));
        let format = format!("--format={{{{.Names}}}} {{{{.ID}}}} {renamed}|{place}");
        let lines = self.run(&[&["ps", "--no-trunc", &format], options].concat()).await?;
        let prefix = self.container_prefix();
        Ok(lines.lines().filter_map(|line| Listed::parse(line, &prefix)).collect())
    }

    /// Returns whether the component has a container with this [`Listed::id`]. Unlike a failure to inspect one, an answer
    /// is certain.
    pub(super) async fn has(&self, id: &str) -> Result<bool, EngineError> {
        Ok(self.containers(&["--all"]).await?.iter().any(|listed| listed.id == id))
    }

    /// Returns the [`Listed::id`] of the container that the process with the identity `owner` runs.
    pub(super) async fn find(&self, owner: &str) -> Result<String, EngineError> {
        let found = self.containers(&["--all"]).await?.into_iter().find(|listed| listed.owner == owner);
        found.map(|listed| listed.id).ok_or(EngineError::NotRunning)
    }

    /// Removes the component's containers whose process was killed, or lost in a power cut. Those that are kept are only
    /// stopped.
    pub(super) async fn remove_abandoned(&self) -> Result<(), EngineError> {
        links::remove_abandoned(&self.container_prefix()).await;
        let mut outcome = Ok(());
        for listed in self.containers(&["--all"]).await?.iter().filter(|listed| !is_alive(&listed.owner)) {
            let ended = match &listed.place {
                Some(place) => place.vacate_if_abandoned(self).await.map_err(EngineError::Io),
                None => self.remove(&listed.id).await,
            };
            outcome = outcome.and(ended);
        }
        outcome
    }
}

impl Listed {
    /// Reads a container's name, id, [`RENAMED_LABEL`] and [`PLACE_LABEL`]. Returns `None` unless its own name begins
    /// with `prefix`.
    fn parse(line: &str, prefix: &str) -> Option<Self> {
        let (names, place) = line.split_once('|').unwrap_or((line, ""));
        let listed = Self::parse_names(names, prefix)?;
        let Some(place) = Place::of_label(place) else { return Some(listed) };
        if place.kept().is_none_or(|kept| kept.id != listed.id) {
            return Some(listed);
        }
        // Its name is that of its first owner.
        Some(Self { owner: place.owner().unwrap_or_default(), place: Some(place), ..listed })
    }

    fn parse_names(line: &str, prefix: &str) -> Option<Self> {
        let words: Vec<&str> = line.split_whitespace().collect();
        // Docker adds a name with a slash for each `--link` to it.
        let name = words.first()?.split(',').find(|name| !name.contains('/'))?;
        // The label alone proves nothing, since `docker commit` passes it on to the operator's own containers.
        if let [_, id, label] = words[..]
            && let Some((wanted, own)) = label.split_once('/')
            && (name == wanted || name == own)
        {
            return Some(Self {
                owner: own.strip_prefix(prefix)?.to_owned(),
                id: id.to_owned(),
                place: None,
            });
        }
        Some(Self { owner: name.strip_prefix(prefix)?.to_owned(), id: name.to_owned(), place: None })
    }
}

impl ContainerInfo {
    pub(super) fn id(&self) -> &str {
        self.0["Id"].as_str().unwrap_or_default()
    }

    pub(super) fn name(&self) -> &str {
        self.0["Name"].as_str().unwrap_or_default().trim_start_matches('/')
    }

    pub(super) fn label(&self, name: &str) -> Option<&str> {
        self.0["Config"]["Labels"][name].as_str()
    }

    pub(super) fn is_stopped(&self) -> bool {
        matches!(self.0["State"]["Status"].as_str(), Some("created" | "exited" | "stopped"))
    }

    /// Returns what its health check has found, if it has one.
    pub(super) fn health(&self) -> Option<&str> {
        self.0["State"]["Health"]["Status"].as_str().filter(|status| !status.is_empty())
    }

    /// Returns the container's first process, while it runs.
    pub(super) fn pid(&self) -> Option<Pid> {
        Pid::from_raw(self.0["State"]["Pid"].as_i64().filter(|pid| *pid > 0)?.try_into().ok()?)
    }

    pub(super) fn ran_out_of_memory(&self) -> bool {
        self.0["State"]["OOMKilled"] == true
    }

    /// Returns the container's address in each of its networks.
    pub(super) fn addresses(&self) -> Vec<NetworkAddress<'_>> {
        let Some(networks) = self.0["NetworkSettings"]["Networks"].as_object() else { return Vec::new() };
        let addresses = networks.iter().filter_map(|(network, settings)| {
            let ip = settings["IPAddress"].as_str()?.parse().ok()?;
            let prefix_length = settings["IPPrefixLen"].as_u64()?;
            Some(NetworkAddress { network, ip, prefix_length })
        });
        addresses.collect()
    }

    /// Returns the port on the machine's loopback that leads to `port` in the container.
    pub(super) fn published(&self, port: u16) -> io::Result<u16> {
        let bindings =
            self.0["NetworkSettings"]["Ports"][format!("{port}/tcp")].as_array().into_iter().flatten();
        let mut on_loopback = bindings.filter(|binding| binding["HostIp"] == "127.0.0.1");
        on_loopback
            .find_map(|binding| binding["HostPort"].as_str()?.parse().ok())
            .ok_or_else(|| io::Error::other(format!("the engine has not published the port {port}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_is_found_under_either_name_and_a_copy_of_it_is_not() {
        for (line, expected) in [
            ("swell-db_7 abc ", Some("7 swell-db_7")),
            ("swell-db_7 abc db/swell-db_7", Some("7 abc")),
            ("db abc db/swell-db_7", Some("7 abc")),
            ("client/db,db abc db/swell-db_7", Some("7 abc")),
            ("copy abc db/swell-db_7", None),
            ("db abc db/swell-other_7", None),
            ("db abc ", None),
            ("", None),
        ] {
            let found =
                Listed::parse(line, "swell-db_").map(|listed| format!("{} {}", listed.owner, listed.id));
            assert_eq!(found.as_deref(), expected, "{line}");
        }
    }
}
