//! Finds the ready instances of a component, for DNS and the control API.
//!
//! Nothing is sent until a name is looked up. Then this agent asks the other members to keep telling it what they serve
//! of that component, until nobody here has looked it up for a while.
//!
//! | module | purpose |
//! |---|---|
//! | `announcer` | tells those who watch what this machine serves |
//! | `directory` | watches others, and answers lookups |
//! | `choice` | whom it watches in a large fleet |
//! | `addresses` | the addresses at which an instance is reached from here |
//! | `names` | the names under `swell.internal`, and their records |
//! | `dns` | the DNS server |
//! | `resolver` | makes it the machine's first name server |
//! | `packet_rules` | lets it live beside other name servers |
//! | `programs` | runs `ip`, `nft` and the like |

mod addresses;
mod announcer;
mod choice;
mod directory;
mod dns;
mod names;
mod packet_rules;
mod programs;
pub mod resolver;
#[cfg(test)]
mod tests;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use groundswell_api::discovery::Instances;
use groundswell_application::lookup::environments_for;
use groundswell_application::origins::Origins;
use groundswell_components::status::Statuses;
use groundswell_config::Dns;
use groundswell_network::transfer::PieceStream;
use groundswell_protocol::bounds::COMPONENTS_MAX;
use groundswell_protocol::node::Node;
use groundswell_protocol::trust::audience::Select;
use groundswell_protocol::trust::names::ComponentName;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

pub(crate) use self::addresses::{direct_ips, link_address, source_for};
use self::announcer::Announcer;
pub(crate) use self::announcer::any_change;
pub(crate) use self::choice::{Choice, candidates_of};
use self::directory::Directory;
use self::packet_rules::PacketRules;
pub(crate) use self::packet_rules::shut_out_bridges;
use crate::control::server::BindError;
use crate::environment::model_with_sources;
use crate::mailbox::Mailbox;
use crate::membership::Membership;
use crate::node::LocalNode;
use crate::peers::Peers;
use crate::vitals::Vitals;

/// Limits how many watch this machine. A member has one watch, and two while it changes what it watches.
static WATCHERS: Semaphore = Semaphore::const_new(8_192);

/// Both sides of discovery on this machine. Clones share them.
#[derive(Clone)]
pub(crate) struct Discovery {
    directory: Directory,
    announcer: Announcer,
}

impl Discovery {
    pub(crate) fn new(
        statuses: Statuses,
        environment: watch::Receiver<Option<String>>,
        peers: Peers,
        mailbox: Mailbox,
    ) -> Self {
        Self {
            directory: Directory::new(peers.clone(), mailbox),
            announcer: Announcer::new(statuses, environment, peers),
        }
    }

    /// Spawns the directory's task, and those for DNS if that is configured.
    pub(crate) fn spawn(&self, listener: Option<DnsListener>, vitals: &Vitals, tasks: &mut JoinSet<()>) {
        tasks.spawn(vitals.keep("directory", self.directory.clone().run()));
        let Some(listener) = listener else { return };

        let (upstream, servers) = watch::channel(Vec::new());
        let server = dns::Server::new(self.directory.clone(), servers);
        tasks.spawn(vitals.keep("DNS", server.serve(listener.sockets)));
        if let Some(rules) = listener.rules {
            tasks.spawn(vitals.keep("DNS rules", rules.keep()));
        }
        if listener.setting == Dns::System {
            tasks.spawn(vitals.keep("resolver", resolver::keep_first(upstream)));
        }
    }

    /// Yields the instances now, and then after each change. The stream is empty if there is no such component.
    pub(crate) fn follow(
        &self,
        component: ComponentName,
        ring: Option<String>,
    ) -> BoxStream<'static, Instances> {
        let directory = self.directory.clone();
        let next = move |last: Option<Instances>| {
            let directory = directory.clone();
            let component = component.clone();
            let ring = ring.clone();
            async move {
                let found = directory.next_change(&component, ring.as_deref(), last.as_ref()).await?;
                Some((found.clone(), Some(found)))
            }
        };
        stream::unfold(None, next).boxed()
    }

    /// Tells a member what this machine serves of `components`, until that member hangs up.
    pub(crate) async fn serve_watcher(self, mut components: Vec<ComponentName>, mut stream: PieceStream) {
        let Ok(_place) = WATCHERS.try_acquire() else { return };
        components.truncate(COMPONENTS_MAX);
        // An error only means that the watcher has gone.
        let _ = self.announcer.announce(&components, &mut stream).await;
    }

    /// Announces that all instances here are leaving, and returns once watchers have had time to turn elsewhere.
    pub(crate) async fn withdraw_all(self) {
        self.announcer.withdraw_all().await;
    }
}

/// The bound sockets of the DNS server.
pub(crate) struct DnsListener {
    setting: Dns,
    sockets: dns::Sockets,
    rules: Option<PacketRules>,
}

impl DnsListener {
    /// An address that the operator chose must work. A machine that cannot have the system's runs without.
    pub(crate) async fn bind(setting: Dns) -> Result<Option<Self>, BindError> {
        match setting {
            Dns::At(address) => {
                let sockets = dns::bind(address).await.map_err(|error| BindError::Dns(address, error))?;
                Ok(Some(Self { setting, sockets, rules: None }))
            }
            Dns::System => match resolver::bind().await {
                Ok((sockets, rules)) => Ok(Some(Self { setting, sockets, rules })),
                Err(error) => {
                    let todo = "Give `dns` an address in agent.toml, or remove it";
                    tracing::warn!("Names under swell.internal are not answered: {error}. {todo}.");
                    Ok(None)
                }
            },
        }
    }
}

/// Returns the rings whose instances this machine should use. `None` stands for a component that is unknown here.
pub(crate) fn rings_for(
    component: &ComponentName,
    node: &LocalNode,
    membership: &Membership,
    statuses: &Statuses,
) -> Option<Vec<String>> {
    let own = membership.keyring.labels().map(|labels| labels.ring).unwrap_or_default();
    if node.manifests_of(component).next().is_none() {
        // Its releases may be yet to arrive, and until then nothing shows that it is shared.
        return statuses.get(component).map(|_| vec![own]);
    }
    if membership.bundle()?.census()?.rings == [own.as_str()] {
        return Some(vec![own]);
    }
    let fleet = model_with_sources(node, membership, [component])?;
    let origins = Origins::of_node(node, component, &node.placement(node.now()).groups);
    Some(Vec::from_iter(environments_for(&fleet, &origins, component, &own)))
}

/// Returns whom the component's releases are for, apart from those whose replicas the fleet places.
pub(crate) fn audiences_of(component: &ComponentName, node: &Node) -> Vec<Select> {
    let manifests = node.manifests_of(component).map(|(_, manifest)| manifest);
    manifests
        .filter(|manifest| manifest.placement.is_none())
        .map(|manifest| manifest.select.clone())
        .collect()
}
