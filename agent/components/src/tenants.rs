//! Tells the daemon's firewall who each component is and which ports it has, before its programs run.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, FRONT_USER, NetworkPolicy, OpenedBy};
use groundswell_running::firewall::{self, FirewallError};
use groundswell_running::service::inner_ports::InnerPorts;
use groundswell_running::service::inner_ports::loopback::{self, ConfineError};
use groundswell_running::service::{Account, Overview, RunAs, is_ssh_port};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::error::{WorkError, blocking};
use crate::unfit::Unfit;
use crate::version::Version;

const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// A component, as the firewall sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tenant {
    /// This is `None` for a main process.
    pub application: Option<ComponentName>,
    /// The users of the versions that may have a program running.
    pub users: BTreeSet<u32>,
    pub has_containers: bool,
    pub has_proxy: bool,
    /// systemd may start it without the agent, so its ports stay closed while it is stopped.
    pub starts_alone: bool,
    pub ports: Vec<ClosedPort>,
    /// Only a replaced version has these.
    pub former_ports: Vec<ClosedPort>,
}

/// A port with a policy, or one that is meant only for this machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClosedPort {
    pub name: String,
    pub address: SocketAddr,
    pub policy: Option<NetworkPolicy>,
    /// The front's user, if it sends requests there.
    pub front: Option<u32>,
    /// The program binds it, perhaps to more addresses than the definition says.
    pub is_bound_by_program: bool,
    /// Its number in a container with a network of its own.
    pub inside: Option<u16>,
}

impl Tenant {
    pub fn all_ports(&self) -> impl Iterator<Item = &ClosedPort> {
        self.ports.iter().chain(&self.former_ports)
    }

    pub fn policies(&self) -> impl Iterator<Item = &NetworkPolicy> {
        self.all_ports().filter_map(|port| port.policy.as_ref())
    }

    /// Whether its program chooses the address of a port that is only for its proxy, or for its machine.
    pub fn has_private_ports(&self) -> bool {
        self.has_proxy || self.own_loopback_ports().next().is_some()
    }

    fn own_loopback_ports(&self) -> impl Iterator<Item = u16> {
        let own =
            self.ports.iter().filter(|port| port.is_bound_by_program && port.address.ip().is_loopback());
        own.map(|port| port.address.port())
    }
}

/// Keeps the private ports of a running service from other machines, without nftables. Returns whether it listens on
/// all of them by now.
pub async fn confine_private_ports(tenant: &Tenant, overview: &Overview) -> Result<bool, ConfineError> {
    let pids: Vec<u32> =
        overview.instances.iter().filter_map(|instance| instance.status.borrow().pid).collect();
    let mut ports: BTreeSet<u16> = tenant.own_loopback_ports().collect();
    if tenant.has_proxy {
        ports.extend(pids.iter().filter_map(|pid| InnerPorts::of(*pid)).flat_map(|inner| inner.ports));
    }
    if ports.is_empty() {
        return Ok(false);
    }
    loopback::confine(pids, ports).await
}

#[derive(Clone, Debug, Default)]
pub struct Wanted {
    pub revision: u64,
    pub tenants: BTreeMap<ComponentName, Tenant>,
}

/// What has come of a revision.
#[derive(Clone, Debug, Default)]
pub struct Written {
    pub revision: u64,
    pub failure: Option<FirewallError>,
}

/// The channels between all components and the firewall.
#[derive(Clone, Default)]
pub struct Tenants {
    pub wanted: watch::Sender<Wanted>,
    pub written: watch::Sender<Written>,
}

impl Tenants {
    /// Whether the kernel lacks the latest rules, as it always does on a machine without nftables.
    pub fn has_failed(&self) -> bool {
        self.written.borrow().failure.is_some()
    }
}

/// One component's end of [`Tenants`].
pub(crate) struct Tenancy {
    pub(crate) component: ComponentName,
    pub(crate) tenants: Tenants,
}

impl Tenancy {
    /// Lets the version's programs connect wherever its application is admitted.
    pub(crate) async fn introduce(&self, version: &Version) {
        let has_containers = version.definition.image().is_some();
        if version.base.account.is_none() && !has_containers {
            return;
        }
        let mut tenant = self.tenant();
        tenant.application.clone_from(&version.definition.application);
        tenant.users.extend(user_of(version));
        tenant.has_containers |= has_containers;
        if tenant != self.tenant() {
            // A firewall that cannot be written reports that itself.
            let _ = self.set(tenant).await;
        }
    }

    /// Puts the version's policies in force. `replaced` is the user of a version that may run on beside it.
    pub(crate) async fn close_ports(
        &self,
        version: &Version,
        replaced: Option<u32>,
    ) -> Result<(), WorkError> {
        let definition = &version.definition;
        let before = self.tenant();
        let numbers: Vec<u16> = definition.ports.iter().map(|port| port.address.port()).collect();
        let former_ports = before.all_ports().filter(|port| !numbers.contains(&port.address.port()));
        let tenant = Tenant {
            application: definition.application.clone(),
            users: user_of(version).into_iter().chain(replaced).collect(),
            has_containers: before.has_containers && !definition.is_removal(),
            has_proxy: definition.has_proxy(),
            starts_alone: definition.runs.existing_unit().is_some() || definition.installs.is_machine_wide(),
            ports: closed_ports(definition).await?,
            former_ports: former_ports.cloned().collect(),
        };
        if definition.has_network_policy() {
            return Ok(self.set(tenant).await?);
        }
        if tenant != before {
            // Without nftables, private ports are closed once their program listens.
            let _ = self.set(tenant).await;
        }
        Ok(())
    }

    /// Closes the private ports of a service that has become ready, if the firewall has not.
    pub(crate) async fn confine(&self, overview: &Overview) -> Result<(), ConfineError> {
        if self.tenants.has_failed() {
            confine_private_ports(&self.tenant(), overview).await?;
        }
        Ok(())
    }

    /// Gives up the ports of a service that has ended, since another program may take them.
    pub(crate) async fn release_ports(&self) {
        let tenant = self.tenant();
        let has_rules = tenant.has_proxy || tenant.all_ports().next().is_some();
        if has_rules && !tenant.starts_alone {
            let _ = self
                .set(Tenant { ports: Vec::new(), former_ports: Vec::new(), has_proxy: false, ..tenant })
                .await;
        }
    }

    fn tenant(&self) -> Tenant {
        self.tenants.wanted.borrow().tenants.get(&self.component).cloned().unwrap_or_default()
    }

    /// Returns once the kernel has the rules that follow from `tenant`.
    async fn set(&self, tenant: Tenant) -> Result<(), Unfit> {
        let Tenants { wanted, written } = &self.tenants;
        wanted.send_modify(|wanted| {
            wanted.revision += 1;
            wanted.tenants.insert(self.component.clone(), tenant);
        });
        if wanted.is_closed() {
            return Err(Unfit::NoFirewall);
        }

        let revision = wanted.borrow().revision;
        let mut written = written.subscribe();
        let Ok(Ok(outcome)) = timeout(WRITE_TIMEOUT, written.wait_for(|now| now.revision >= revision)).await
        else {
            return Err(Unfit::AwaitsFirewall);
        };
        outcome.failure.clone().map_or(Ok(()), |error| Err(error.into()))
    }
}

fn user_of(version: &Version) -> Option<u32> {
    version.base.account.as_ref().map(Account::uid)
}

async fn closed_ports(definition: &Definition) -> Result<Vec<ClosedPort>, WorkError> {
    check_ports(definition).await?;
    let own_network = definition.container().filter(|container| !container.has_host_network());
    let mut closed = Vec::new();
    for port in &definition.ports {
        let address = SocketAddr::new(port.address.ip().to_canonical(), port.address.port());
        let policy = definition.policy_of(port).cloned();
        let is_for_host = definition.has_host() && definition.host_port() == Some(port);
        let is_bound_by_program = port.opened_by == OpenedBy::Program && own_network.is_none();
        if policy.is_none() {
            let is_private = definition.keeps_on_loopback(port) && (is_for_host || is_bound_by_program);
            if !is_private || is_bound_by_program && blocking(move || is_ssh_port(address.port())).await? {
                continue;
            }
        }

        let mut front = None;
        if is_for_host && policy.is_some() {
            let user = RunAs { user: Some(FRONT_USER.to_owned()), group: None, no_new_privileges: true };
            front = Some(user.look_up().await?.uid());
        }
        let inside = own_network.map(|container| container.inside_of(port));
        closed.push(ClosedPort {
            name: port.name.clone(),
            address,
            policy,
            front,
            is_bound_by_program,
            inside,
        });
    }
    Ok(closed)
}

/// Refuses a policy that would miss its port, or lock operators out.
async fn check_ports(definition: &Definition) -> Result<(), Unfit> {
    for port in definition.ports.iter().filter(|port| definition.policy_of(port).is_some()) {
        let number = port.address.port();
        if number == 0 {
            return Err(Unfit::PortWithoutNumber(port.name.clone()));
        }
        // A port that the agent has opened is known to be the release's own.
        if port.opened_by == OpenedBy::Program && blocking(move || is_ssh_port(number)).await.unwrap_or(true)
        {
            return Err(Unfit::SshPort(number));
        }
    }
    Ok(())
}

/// Checks that this machine can enforce the definition's policies.
pub(crate) async fn check(definition: &Definition) -> Result<(), Unfit> {
    if !definition.has_network_policy() {
        return Ok(());
    }
    check_ports(definition).await?;
    Ok(firewall::check().await?)
}

/// Makes the part of [`check`] that needs no waiting.
pub(crate) fn admit(definition: &Definition) -> Result<(), Unfit> {
    if definition.has_network_policy() {
        firewall::find_nft()?;
    }
    Ok(())
}
