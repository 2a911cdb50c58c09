//! The settings of a program that runs in a container of its own, taken from its definition.
//!
//! They are part of its `Program`, which is recorded and passed to the wrapper process as JSON. So the serialised names
//! must not change.

use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_protocol::trust::probe::ProbeAction;
use groundswell_release::definition::{Container, Definition, OpenedBy, Ready};
use serde::{Deserialize, Serialize};

/// Describes the container in which a program runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setup {
    /// The agent's data folder.
    pub(super) data: PathBuf,
    pub(super) component: String,
    /// The image's path, relative to the version's folder.
    pub(super) image: PathBuf,
    /// The definition's `[container]` table.
    #[serde(rename = "own")]
    pub(super) container: Container,
    /// `USER` or `USER:GROUP` of the image.
    pub(super) user: Option<String>,
    pub(super) no_new_privileges: bool,
    /// The names of the secrets that the container gets as files.
    pub(super) secret_files: Vec<String>,
    pub role: Role,
}

/// What the program is run for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// The service itself.
    Service(Serving),
    /// A hook or a task, in a new container.
    Once,
    /// A probe, in the container that serves.
    Inside,
}

/// How a service's container is reached, and when it is ready.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Serving {
    /// The container's port for each port of the proxy.
    pub(super) proxied: Vec<u16>,
    /// Its other ports, as values for `--publish`.
    pub(super) published: Vec<String>,
    /// A command that must succeed in the container before that gets clients, and the timeout of each attempt.
    pub(super) check: Option<(Vec<String>, Duration)>,
    /// How long the container may take to become ready.
    pub(super) within: Duration,
}

impl Setup {
    /// Returns the setup with [`Role::Once`], or `None` unless the component has a container of its own.
    pub fn of(definition: &Definition, component: &str, data: &Path) -> Option<Self> {
        let user = definition.user.as_ref().map(|user| {
            definition.group.as_ref().map_or_else(|| user.clone(), |group| format!("{user}:{group}"))
        });
        let mut container = Container { inside: [].into(), ..definition.container()?.clone() };
        let is_on_default_bridge =
            container.networks.is_empty() && container.option_values("--network").next().is_none();
        if is_on_default_bridge && definition.has_network_policy() {
            // What passes between the containers of one bridge does not come by the firewall.
            container.networks.push(format!("{component}.private"));
        }
        Some(Self {
            data: std::path::absolute(data).unwrap_or_else(|_| data.to_owned()),
            component: component.to_owned(),
            image: definition.image()?.path().to_owned(),
            container,
            user,
            no_new_privileges: definition.no_new_privileges == Some(true),
            secret_files: definition.secrets.clone(),
            role: Role::Once,
        })
    }

    /// Gives the container one more of its program's secrets as a file.
    pub fn add_secret_file(&mut self, name: String) {
        self.secret_files.push(name);
    }

    /// Returns `None` for a hook, a task or a probe.
    pub(super) fn serving(&self) -> Option<&Serving> {
        if let Role::Service(serving) = &self.role { Some(serving) } else { None }
    }

    /// Returns the name that the container asks for. Only the service's does.
    pub(super) fn wanted_name(&self) -> Option<&str> {
        self.serving()?;
        self.container.name_in_engine()
    }

    /// Where the agent keeps what it knows of the service.
    pub(super) fn service_folder(&self) -> PathBuf {
        self.data.join("services").join(&self.component)
    }
}

impl Serving {
    /// Reads a service's ports and its check from the definition. `expand` fills in the variables of a command's word.
    pub fn of(definition: &Definition, container: &Container, expand: impl Fn(&String) -> String) -> Self {
        let mut proxied = Vec::new();
        let mut published = Vec::new();
        for port in &definition.ports {
            let inside = container.inside_of(port);
            if port.opened_by == OpenedBy::Agent {
                proxied.push(inside);
            } else if !container.has_host_network() {
                // Given only a number, the engine opens it for IPv6 too, if it can.
                let outside = if container.wants_ipv6(port) {
                    port.address.port().to_string()
                } else {
                    port.address.to_string()
                };
                published.push(format!("{outside}:{inside}"));
            }
        }

        let mut check = None;
        if let Ready::Probe { probe, .. } = &definition.ready
            && let ProbeAction::Exec { command } = &probe.action
        {
            let timeout = Duration::from_millis(probe.timeout_ms.into());
            check = Some((command.iter().map(expand).collect(), timeout));
        }
        Self { proxied, published, check, within: definition.ready.within() }
    }
}
