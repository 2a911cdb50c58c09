//! What `swell run` and `swell forward` need of the version that runs. Whether a key may use it is the daemon's matter.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use groundswell_api::access::{Failure, Invocation, SILENCE_MAX, Wire};
use groundswell_protocol::digest::Digest;
use groundswell_release::definition::{Definition, Port};
use groundswell_running::service::attached::{self, Surroundings};
use groundswell_running::service::image::ServingContainer;
use groundswell_running::service::runner::{Program, Runner};
use groundswell_running::service::{OWN_BINARY, Overview, connect_address, own_copy};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::DropGuard;

/// The way into one version. It is used outside the component's task, so that a console holds no switch up.
pub struct Entrance {
    pub(crate) component: String,
    pub(crate) data: PathBuf,
    pub(crate) definition: Definition,
    pub(crate) program: Program,
    pub(crate) runner: Arc<dyn Runner>,
    pub(crate) overview: watch::Receiver<Overview>,
    /// The version stays on the disk for as long as a clone of this lives.
    pub hold: Arc<Digest>,
}

/// A port that a version declares.
#[derive(Clone)]
pub enum DeclaredPort {
    OnMachine(SocketAddr),
    /// Its address is looked up for each connection, since a restart or a new version may change that.
    OfService {
        name: String,
        first_number: u16,
        overview: watch::Receiver<Overview>,
    },
    /// Its address changes with each container.
    InContainer(ServingContainer, u16),
}

impl DeclaredPort {
    pub fn number(&self) -> u16 {
        match self {
            Self::OnMachine(address) => address.port(),
            Self::OfService { first_number, .. } => *first_number,
            Self::InContainer(_, number) => *number,
        }
    }

    pub async fn connect(&self) -> io::Result<TcpStream> {
        let address = match self {
            Self::OnMachine(address) => *address,
            Self::OfService { name, overview, .. } => address_of(name, overview.clone()).await?,
            Self::InContainer(container, number) => container.address(*number).await?,
        };
        TcpStream::connect(address).await
    }
}

/// Waits for the port, since no version has it in the middle of a restart.
async fn address_of(name: &str, mut overview: watch::Receiver<Overview>) -> io::Result<SocketAddr> {
    let deadline = Instant::now() + SILENCE_MAX / 2;
    loop {
        if let Some(port) = overview.borrow_and_update().ports.iter().find(|port| port.name == name) {
            return Ok(connect_address(port.address));
        }
        let Ok(Ok(())) = timeout_at(deadline, overview.changed()).await else {
            return Err(io::Error::other(format!("no version with the port {name} is running")));
        };
    }
}

impl Entrance {
    /// Gets a command ready, as [`attached::start`] describes.
    pub async fn run(self, invocation: Invocation) -> Result<(Wire, DropGuard), Failure> {
        if let Some(unit) = self.definition.runs.existing_unit() {
            let why = format!("only the unit {unit} knows the user and the variables of {}", self.component);
            return Err(Failure::refused(why, "add the command to its [tasks]"));
        }

        let swell = own_copy(Path::new(OWN_BINARY), &self.data).await;
        let swell = swell.map_err(|error| Failure::local(error.to_string()))?;
        let container = self.definition.image().map(|_| self.container());
        let surroundings = Surroundings { runner: self.runner, program: self.program, container };
        Ok(attached::start(surroundings, invocation, &swell).await?)
    }

    /// Finds a port by its name, or by its number on the machine or in the container.
    pub fn port(&self, wanted: &str) -> Result<DeclaredPort, Failure> {
        let definition = &self.definition;
        let number: Option<u16> = wanted.parse().ok();
        let mut declared = Vec::new();
        for port in &definition.ports {
            let outside = port.address.port();
            let inside = definition.container().map_or(outside, |container| container.inside_of(port));
            if port.name == wanted || number == Some(outside) || number == Some(inside) {
                return Ok(self.on_machine(port));
            }
            declared.push(format!("{} ({outside})", port.name));
        }

        if let Some(container) = definition.container() {
            if let Some(number) = number.filter(|number| container.expose.contains(number)) {
                if container.has_host_network() {
                    return Ok(DeclaredPort::OnMachine((Ipv4Addr::LOCALHOST, number).into()));
                }
                return Ok(DeclaredPort::InContainer(self.container(), number));
            }
            declared.extend(container.expose.iter().map(u16::to_string));
        }

        let todo = if declared.is_empty() {
            "add it to [ports] in its definition, or to `expose` in a Compose file".to_owned()
        } else {
            format!("it has {}", declared.join(", "))
        };
        Err(Failure::not_found(format!("{} declares no port {wanted}", self.component), todo))
    }

    fn on_machine(&self, port: &Port) -> DeclaredPort {
        if !self.definition.has_process() {
            return DeclaredPort::OnMachine(connect_address(port.address));
        }
        DeclaredPort::OfService {
            name: port.name.clone(),
            first_number: port.address.port(),
            overview: self.overview.clone(),
        }
    }

    fn container(&self) -> ServingContainer {
        ServingContainer::of(&self.component, &self.data)
    }
}
