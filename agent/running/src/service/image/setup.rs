//! What a program needs to run in a container of its own.

use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_protocol::trust::probe::ProbeAction;
use groundswell_release::definition::{Container, Definition, OpenedBy, Ready};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setup {
    pub(super) data: PathBuf,
    pub(super) component: String,
    /// In the version's folder.
    pub(super) image: PathBuf,
    pub(super) own: Container,
    /// `USER` or `USER:GROUP` of the image.
    pub(super) user: Option<String>,
    pub(super) no_new_privileges: bool,
    /// Those that it gets as files.
    pub(super) secret_files: Vec<String>,
    pub role: Role,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    Service(Serving),
    /// A hook or a task, in a new container.
    Once,
    /// A probe, in the container that serves.
    Inside,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Serving {
    /// Where it listens for each port of the proxy.
    pub(super) proxied: Vec<u16>,
    /// For `--publish`: its other ports.
    pub(super) published: Vec<String>,
    /// Must succeed in it before it gets clients, each try within this time.
    pub(super) check: Option<(Vec<String>, Duration)>,
    pub(super) within: Duration,
}

impl Setup {
    /// For commands that run once. `None` unless it has a container of its own.
    pub fn of(definition: &Definition, component: &str, data: &Path) -> Option<Self> {
        let user = definition.user.as_ref().map(|user| {
            definition.group.as_ref().map_or_else(|| user.clone(), |group| format!("{user}:{group}"))
        });
        Some(Self {
            data: std::path::absolute(data).unwrap_or_else(|_| data.to_owned()),
            component: component.to_owned(),
            image: definition.image()?.path().to_owned(),
            own: Container { inside: [].into(), ..definition.container()?.clone() },
            user,
            no_new_privileges: definition.no_new_privileges == Some(true),
            secret_files: definition.secrets.clone(),
            role: Role::Once,
        })
    }

    pub(super) fn serving(&self) -> Option<&Serving> {
        if let Role::Service(serving) = &self.role { Some(serving) } else { None }
    }

    /// Where the agent keeps what it knows of the service.
    pub(super) fn service_folder(&self) -> PathBuf {
        self.data.join("services").join(&self.component)
    }
}

impl Serving {
    /// `fill` puts the variables into a word.
    pub fn of(definition: &Definition, container: &Container, fill: impl Fn(&String) -> String) -> Self {
        let (proxied, others): (Vec<_>, Vec<_>) =
            definition.ports.iter().partition(|port| port.opened_by == OpenedBy::Agent);
        let published = others.into_iter().filter(|_| !container.has_host_network());
        let check = match &definition.ready {
            Ready::Probe { probe, .. } => match &probe.action {
                ProbeAction::Exec { command } => {
                    Some((command.iter().map(fill).collect(), Duration::from_millis(probe.timeout_ms.into())))
                }
                _ => None,
            },
            _ => None,
        };
        Self {
            proxied: proxied.into_iter().map(|port| container.inside_of(port)).collect(),
            published: published
                .map(|port| format!("{}:{}", port.address, container.inside_of(port)))
                .collect(),
            check,
            within: definition.ready.within(),
        }
    }
}
