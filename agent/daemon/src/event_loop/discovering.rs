//! Connects [discovery](crate::discovery) to the agent.

use std::net::IpAddr;
use std::sync::Arc;

use futures::stream::{self, BoxStream, StreamExt as _};
use groundswell_api::discovery::Instances;
use groundswell_api::network::Route;
use groundswell_config::Dns;
use groundswell_network::transfer::PieceStream;
use groundswell_protocol::bounds::COMPONENTS_MAX;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::bundle::FleetBundle;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Duration, timeout};

use super::Agent;
use super::backend::{AgentBackend, Request};
use super::vitals::Vitals;
use crate::control::server::BindError;
use crate::discovery::directory::Fleet;
use crate::discovery::{dns, resolver};

/// They last, so they do not count as calls. A member has one, and two while it changes what it watches.
static WATCHERS: Semaphore = Semaphore::const_new(512);
/// A watch counts as a lookup this often, which keeps its component watched.
const RENEW_EVERY: Duration = Duration::from_secs(60);

/// An address that the operator chose must work. A machine that cannot have the system's runs without.
pub(super) async fn bind_dns(setting: Option<Dns>) -> Result<Option<(Dns, dns::Sockets)>, BindError> {
    let sockets = match setting {
        None => None,
        Some(Dns::At(address)) => {
            Some(dns::bind(address).await.map_err(|error| BindError::Dns(address, error))?)
        }
        Some(Dns::System) => {
            let todo = "Give `dns` an address in agent.toml, or remove it";
            let warn =
                |error: &_| tracing::warn!("Names under swell.internal are not answered: {error}. {todo}.");
            resolver::bind().await.inspect_err(warn).ok()
        }
    };
    Ok(setting.zip(sockets))
}

impl Agent {
    /// If the component has releases for rings that include this machine's, those rings.
    pub(super) fn rings_for(&self, component: &ComponentName) -> Option<Vec<String>> {
        let own = self.membership.bundle().and_then(|bundle| {
            Some(bundle.census()?.enrolment(bundle.census()?.member(&self.link.own_node())?)?.ring)
        });
        let all: Vec<_> = self.node.manifests_of(component).map(|(_, manifest)| manifest).collect();
        let for_own = all.iter().filter(|one| one.select.rings.iter().any(|ring| Some(ring) == own.as_ref()));
        let rings = for_own.max_by_key(|one| one.order).map(|one| one.select.rings.clone());
        (!all.is_empty() || self.components.statuses().get(component).is_some())
            .then(|| rings.unwrap_or_default())
    }
}

impl Fleet for AgentBackend {
    fn own_node(&self) -> NodeId {
        self.link.own_node()
    }

    fn documents(&self) -> Option<Arc<FleetBundle>> {
        self.membership.bundle()
    }

    fn routes(&self) -> Vec<Route> {
        self.link.routes()
    }

    async fn rings_for(&self, component: ComponentName) -> Option<Vec<String>> {
        self.ask(|answer| Request::RingsFor(component, answer)).await?
    }

    async fn holders(&self) -> Vec<(ComponentName, Vec<NodeId>)> {
        let mut placement = self.ask(Request::Placement).await.unwrap_or_default();
        self.complete_placement(&mut placement).await;
        let groups = placement.groups.into_iter();
        groups.map(|group| (group.component, group.replicas.iter().map(|one| one.node).collect())).collect()
    }
}

impl AgentBackend {
    pub(super) fn start_discovery(
        &self,
        dns: Option<(Dns, dns::Sockets)>,
        vitals: &Vitals,
        tasks: &mut JoinSet<()>,
    ) {
        tasks.spawn(vitals.keep("directory", self.directory.clone().run(self.clone())));
        let Some((setting, sockets)) = dns else { return };
        let (upstream, servers) = watch::channel(Vec::new());
        let server = dns::Server::new(self.clone(), self.directory.clone(), servers);
        tasks.spawn(vitals.keep("DNS", server.serve(sockets)));
        if setting == Dns::System {
            tasks.spawn(vitals.keep("resolver", resolver::keep_first(upstream)));
        }
    }

    pub(super) async fn tell_served(self, mut components: Vec<ComponentName>, mut stream: PieceStream) {
        let Ok(_place) = WATCHERS.try_acquire() else { return };
        components.truncate(COMPONENTS_MAX);
        let addresses = || {
            let direct = self.link.own_addresses().into_iter().filter(|one| !one.contains("/p2p-circuit"));
            let mut all: Vec<IpAddr> = Vec::new();
            for ip in direct.filter_map(|address| address.split('/').nth(2)?.parse().ok()) {
                all.extend((!all.contains(&ip)).then_some(ip));
            }
            all
        };
        // The watcher has gone.
        let _ = self.teller.tell(&components, addresses, &mut stream).await;
    }

    /// The instances now, and then after each change. Empty if there is no such component.
    pub(super) fn follow_instances(
        &self,
        component: ComponentName,
        ring: Option<String>,
    ) -> BoxStream<'static, Instances> {
        let start = (self.clone(), self.directory.changes(), None, component, ring);
        let next = |(backend, mut changes, last, component, ring): (
            Self,
            watch::Receiver<_>,
            Option<Instances>,
            _,
            Option<String>,
        )| async move {
            loop {
                changes.mark_unchanged();
                let found = backend.directory.look_up(&backend, &component, ring.as_deref()).await?;
                if last.as_ref() != Some(&found) {
                    return Some((found.clone(), (backend, changes, Some(found), component, ring)));
                }
                let _ = timeout(RENEW_EVERY, changes.changed()).await;
            }
        };
        stream::unfold(start, next).boxed()
    }
}
