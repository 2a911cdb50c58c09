//! Runs this machine's front, the process that serves names by HTTPS, and tells it where requests go.
//!
//! A *site* is one component under one host. Its *backends* are the machines that it is released to, and its *fronts*
//! those that take clients for its name. Both follow from signed documents alone. Each front subscribes to its
//! backends: it tells them the key of its process, and they tell it theirs and what they have ready.
//!
//! | module | job |
//! |---|---|
//! | `sites` | this machine's part in each of `groundswell_application::routes` |
//! | `locals` | the ports of the instances on this machine |
//! | `exchange` | both ends of a subscription |
//! | `routing` | the table for the front |
//! | `process` | starts, adopts, replaces and ends the front |
//! | `memory` | the files in memory, for the front and for the next agent |
//! | `reports` | how each name fares |
//! | `driver` | the task that goes through all of that after each change |
//!
//! A machine that has no part in any site has no front, no timer and no subscription.

mod driver;
mod exchange;
mod locals;
mod memory;
mod process;
mod reports;
mod routing;
mod sites;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::hosts::HostReport;
use groundswell_application::Fleet;
use groundswell_components::status::Statuses;
use groundswell_config::Config;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::{Event, Node};
use groundswell_protocol::trust::directive::Demand;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_secrets::keyring::Keyring;
use groundswell_settings::certificates::component_of;
use tokio::sync::watch;
use tokio::time::timeout;

pub(crate) use self::driver::Driver;
use self::driver::Inputs;
pub(crate) use self::exchange::Exchange;
pub use self::process::FRONT_SERVICE;
use crate::certificates::Certificates;
use crate::node::LocalNode;
use crate::peers::Peers;
use crate::process::Shutdown;

/// A step that takes longer must not hold up an update. The next agent finishes it, as after a crash.
const HANDOVER_WITHIN: Duration = Duration::from_secs(2);

/// How far a rollout has come. The model is built again only when that changes.
#[derive(PartialEq, Eq)]
struct Progress {
    rollout: RolloutId,
    has_begun: bool,
    is_under_way: bool,
    is_done: bool,
}

/// The event loop's end of the driver.
pub(crate) struct Fronts {
    pub(crate) exchange: Exchange,
    pub(crate) certificates: Certificates,
    peers: Peers,
    /// The components of which some release has had a host since the agent's start.
    named: BTreeSet<ComponentName>,
    progress: Vec<Progress>,
    keyring: Arc<Keyring>,
    inputs: watch::Sender<Inputs>,
    reports: watch::Receiver<Vec<HostReport>>,
}

impl Fronts {
    pub(crate) fn new(
        config: &Config,
        node: &LocalNode,
        statuses: Statuses,
        peers: Peers,
        certificates: Certificates,
        keyring: Arc<Keyring>,
    ) -> (Self, Driver) {
        let rollouts = node.current_status().rollouts;
        let mut named: BTreeSet<_> = rollouts.into_iter().map(|rollout| rollout.component).collect();
        named.retain(|component| sites::has_host(node, component));

        let inputs = watch::Sender::new(Inputs {
            config: Arc::new(config.clone()),
            census: None,
            fleet: Arc::default(),
            departing: BTreeSet::new(),
            closed_names: BTreeSet::new(),
            is_leaving: false,
            is_drained: false,
            shutdown: None,
        });
        let exchange = Exchange::new(peers.clone());
        let driver = Driver::new(inputs.subscribe(), statuses, exchange.clone(), certificates.clone());
        let fronts = Self {
            exchange,
            certificates,
            peers,
            named,
            progress: Vec::new(),
            keyring,
            inputs,
            reports: driver.reports(),
        };
        let fleet = fronts.peers.census().map(|census| Fleet::of_node(node, &census, &fronts.named));
        fronts.open_own_keys(&fleet.unwrap_or_default(), config);
        (fronts, driver)
    }

    pub(crate) fn observe(&mut self, node: &Node, event: &Event) {
        let components = match event {
            Event::Rollout { component, .. } => vec![component],
            // A recall brings back the release before, which may have a host that the recalled one had dropped.
            Event::Stopped { .. } => node.done_manifests().map(|(_, manifest)| &manifest.component).collect(),
            _ => return,
        };
        for component in components {
            if !self.named.contains(component) && sites::has_host(node, component) {
                self.named.insert(component.clone());
            }
        }
    }

    /// Passes on the documents that decide about sites. The driver touches nothing before the first call.
    /// `departing` are the components that may still run as those of this machine's former environment.
    pub(crate) fn update(&mut self, node: &LocalNode, departing: BTreeSet<ComponentName>) {
        let Some(census) = self.peers.census() else { return };
        let progress = self.progress_in(node);
        let is_drained = !self.named.is_empty() && self.is_drained(node);
        self.inputs.send_if_modified(|inputs| {
            if inputs.census.as_ref() == Some(&census)
                && inputs.departing == departing
                && inputs.is_drained == is_drained
                && self.progress == progress
            {
                return false;
            }
            if !self.named.is_empty() {
                inputs.fleet = Arc::new(Fleet::of_node(node, &census, &self.named));
            }
            inputs.census = Some(census);
            inputs.departing = departing;
            inputs.is_drained = is_drained;
            self.close_keys(inputs);
            true
        });
        self.progress = progress;
    }

    fn is_drained(&self, node: &LocalNode) -> bool {
        let drain = Demand::Drain { node: self.peers.own_node() };
        let directives = node.placement(node.now()).directives;
        directives.iter().any(|directive| !directive.is_lifted && directive.demand == drain)
    }

    fn progress_in(&self, node: &Node) -> Vec<Progress> {
        let progress = |rollout| Progress {
            rollout,
            has_begun: node.standing(rollout).is_some_and(|standing| standing.open > 0),
            is_under_way: node.is_under_way(rollout),
            is_done: node.is_done(rollout),
        };
        self.named
            .iter()
            .flat_map(|name| node.manifests_of(name))
            .map(|(rollout, _)| progress(rollout))
            .collect()
    }

    fn close_keys(&self, inputs: &mut Inputs) {
        // Until the first update, the inputs have no releases.
        if inputs.census.is_some() {
            inputs.closed_names = self.open_own_keys(&inputs.fleet, &inputs.config);
        }
    }

    /// Lets only the keys of this machine's names be decrypted, and returns the other names. That cannot wait for the
    /// driver, since the keys may just be arriving.
    fn open_own_keys(&self, fleet: &Fleet, config: &Config) -> BTreeSet<String> {
        let own = self.peers.own_node();
        let rights = fleet.key_rights(own, |route| sites::consents(route, own, config));
        let (open, closed): (Vec<_>, Vec<_>) = rights.into_iter().partition(|(_, may_hold)| *may_hold);
        self.keyring.set_fronted(open.iter().map(|(name, _)| component_of(name)).collect());
        closed.into_iter().map(|(name, _)| name).collect()
    }

    pub(crate) fn configure(&self, config: &Config) {
        self.inputs.send_modify(|inputs| {
            inputs.config = Arc::new(config.clone());
            self.close_keys(inputs);
        });
    }

    pub(crate) fn reports(&self) -> Vec<HostReport> {
        self.reports.borrow().clone()
    }

    /// Has all fronts prefer other machines, since the services here are about to end.
    pub(crate) fn withdraw_all(&self) {
        self.inputs.send_modify(|inputs| inputs.is_leaving = true);
    }

    /// Ends the driver. The front ends exactly if the services do.
    pub(crate) async fn shut_down(self, shutdown: Shutdown) {
        self.inputs.send_modify(|inputs| inputs.shutdown = Some(shutdown));
        match shutdown {
            Shutdown::StopServices => self.inputs.closed().await,
            Shutdown::KeepServices => _ = timeout(HANDOVER_WITHIN, self.inputs.closed()).await,
        }
    }
}
