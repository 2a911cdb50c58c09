//! What the agent of a device does for the core: it delivers check-ins, watches the line, and keeps fetches in budget.

use std::time::Duration;

use groundswell_api::messages::TransferView;
use groundswell_api::network::{Notice, NoticeKind};
use groundswell_config::addresses::{address_of_peer, split_bootstrap};
use groundswell_config::{Config, DeviceConfig, TransferConfig};
use groundswell_network::hubs::{Hubs, Outcome};
use groundswell_network::link::{Link, Meter};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::{DriverError, Input, Node, Work};
use groundswell_protocol::trust::lane::Lane;
use groundswell_running::service::systemd::bus::{self, SystemEvent};
use groundswell_units::formatting::truncated_join;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::budget::{TrafficBudget, describe_line};
use super::usage::Usage;
use crate::links::Links;
use crate::membership::Membership;
use crate::node::find_manifest;
use crate::peers::Peers;
use crate::staging::{FetchResult, Fetcher};

/// A shutdown waits this long for the last check-in.
const LAST_CHECK_IN_TIME: Duration = Duration::from_secs(3);
/// The first check-in waits this long to know its line.
const BUS_TIME: Duration = Duration::from_secs(2);

pub(crate) struct Device {
    /// Knows the hubs' addresses, and reaches one of them.
    pub(crate) hubs: Hubs,
    /// Whether NetworkManager calls the line metered.
    pub(crate) is_metered: bool,
    link: Link,
    peers: Peers,
    usage: Usage,
    budget: TrafficBudget,
    system: mpsc::Receiver<SystemEvent>,
    _bus: AbortOnDropHandle<()>,
    /// The check-in that is under way. A newer one replaces it.
    check_in: Option<AbortOnDropHandle<Outcome>>,
    default_routes: String,
    /// Why the last check-in reached no hub.
    notice: Option<Notice>,
}

pub(crate) enum DeviceEvent {
    CheckedIn(Outcome),
    System(SystemEvent),
}

impl Device {
    pub(crate) async fn start(config: &Config, membership: &Membership, links: &Links, meter: Meter) -> Self {
        let mut addresses = Vec::new();
        if let Some(record) = membership.join_record() {
            let named = record.peers.iter().chain(&record.token.invitation.peers);
            addresses.extend(named.filter_map(|peer| address_of_peer(peer)));
        }
        addresses.extend(config.bootstrap.iter().filter_map(|address| Some(split_bootstrap(address)?.1)));
        let hubs = Hubs::open(
            links.link.clone(),
            membership.identity.clone(),
            addresses,
            config.data.join("hubs.json"),
        );

        let (events, mut system) = mpsc::channel(8);
        let bus = AbortOnDropHandle::new(tokio::spawn(bus::watch(events)));
        let first_event = timeout(BUS_TIME, system.recv()).await;
        Self {
            hubs,
            is_metered: first_event == Ok(Some(SystemEvent::Metered(true))),
            link: links.link.clone(),
            peers: links.peers.clone(),
            usage: Usage::open(config.data.join("usage.json"), meter),
            budget: TrafficBudget::default(),
            system,
            _bus: bus,
            check_in: None,
            default_routes: default_routes(),
            notice: None,
        }
    }

    /// Waits for the end of a check-in, or for news from the system. This is cancel-safe.
    pub(crate) async fn next(&mut self) -> DeviceEvent {
        tokio::select! {
            Some(outcome) = futures::future::OptionFuture::from(self.check_in.as_mut()) => {
                self.check_in = None;
                DeviceEvent::CheckedIn(outcome.unwrap_or_default())
            }
            Some(event) = self.system.recv() => DeviceEvent::System(event),
            else => std::future::pending().await,
        }
    }

    /// Sends the core's `frame` to a hub, in the background.
    pub(crate) fn check_in(&mut self, frame: Vec<u8>) {
        let hubs = self.hubs.clone();
        let peers = self.peers.clone();
        let task = tokio::spawn(async move { hubs.check_in(&frame, |node| peers.is_member(node)).await });
        self.check_in = Some(AbortOnDropHandle::new(task));
    }

    pub(crate) fn is_checking_in(&self) -> bool {
        self.check_in.is_some()
    }

    /// Shows why a check-in has failed, or saves the `hubs` that the core knows after one that has worked.
    pub(crate) fn note_outcome(&mut self, outcome: &Outcome, hubs: &[NodeId]) {
        if !outcome.problems.is_empty() {
            let notice = no_hub_notice(outcome);
            if self.notice.is_none() {
                tracing::warn!("{}: {}.", notice.what, notice.todo);
            }
            self.notice = Some(notice);
            return;
        }

        if self.notice.take().is_some() {
            tracing::info!("A hub answers again.");
        }
        if !hubs.is_empty() {
            self.hubs.save(hubs);
        }
    }

    pub(crate) fn notice(&self) -> Option<Notice> {
        self.notice.clone()
    }

    /// Counts the latest traffic. Returns the input for the core if the line has changed.
    pub(crate) fn update_line(
        &mut self,
        config: DeviceConfig,
        transfer: &TransferConfig,
    ) -> Option<Input<'static>> {
        let used_bytes = self.usage.update(self.budget.line.metered);
        let line = describe_line(config, transfer, used_bytes);
        if line == self.budget.line {
            return None;
        }
        self.budget.line = line;
        Some(Input::Device(line))
    }

    /// Returns the input for the core if the members on the local network have changed.
    pub(crate) fn update_neighbours(&mut self) -> Option<Input<'static>> {
        let mut neighbours: Vec<NodeId> = self.link.discovered().into_iter().map(|(node, _)| node).collect();
        neighbours.dedup();
        neighbours.retain(|node| self.peers.is_member(node));
        if neighbours == self.budget.neighbours {
            return None;
        }
        self.budget.neighbours.clone_from(&neighbours);
        Some(Input::Neighbours(neighbours))
    }

    /// Returns the input for the core if the machine has a new network. This serves machines without NetworkManager.
    pub(crate) fn update_routes(&mut self) -> Option<Input<'static>> {
        let routes = default_routes();
        let has_new_network = !routes.is_empty() && routes != self.default_routes;
        self.default_routes = routes;
        has_new_network.then_some(Input::CheckInNow)
    }

    /// Returns whether the budget limits fetches now.
    pub(crate) fn is_limited(&self) -> bool {
        self.budget.bytes_left().is_some()
    }

    /// Returns those of `holders` that a fetch may ask, or refuses it.
    pub(crate) fn holders_within_budget(
        &self,
        node: &Node,
        fetcher: &Fetcher,
        work: &Work,
        holders: Vec<NodeId>,
    ) -> Result<Vec<NodeId>, DriverError> {
        if !self.is_limited() || is_exempt(node, work.rollout) {
            return Ok(holders);
        }
        let known_bytes = fetcher.known_bytes(work);
        if known_bytes == 0 && node.imported().contains(&work.rollout) {
            return Ok(holders);
        }
        let needed_last_time = self.budget.cancelled.get(&work.rollout).copied();
        let needed = fetcher.bytes_left(work.rollout).or(needed_last_time).unwrap_or(known_bytes);
        self.budget.restrict(needed, holders)
    }

    /// Ends a running fetch that has turned out too large, and returns its result.
    pub(crate) fn cancel_beyond_budget(
        &mut self,
        node: &Node,
        fetcher: &mut Fetcher,
        fetch: &TransferView,
    ) -> Option<FetchResult> {
        let needed = fetch.bytes - fetch.done_bytes;
        let refusal = self.budget.check(needed).err()?;
        let is_local =
            fetcher.holders(fetch.rollout).iter().all(|holder| self.budget.neighbours.contains(holder));
        if is_local || is_exempt(node, fetch.rollout) {
            return None;
        }
        self.budget.cancelled.insert(fetch.rollout, needed);
        Some(fetcher.fail(fetch.rollout, refusal.into()))
    }

    /// Returns the releases whose fetch was ended for the budget. What has arrived of them must stay.
    pub(crate) fn over_budget(&self) -> Vec<RolloutId> {
        self.budget.cancelled.keys().copied().collect()
    }

    /// Waits a little for the check-in that tells of this shutdown, and saves the month's traffic.
    pub(crate) async fn close(mut self) {
        if let Some(last) = self.check_in.take() {
            let _ = timeout(LAST_CHECK_IN_TIME, last).await;
        }
        self.usage.update(self.budget.line.metered);
        self.usage.close().await;
    }
}

/// A release that goes back or is critical may always be fetched.
fn is_exempt(node: &Node, rollout: RolloutId) -> bool {
    let manifest = node.components().find_map(|component| find_manifest(node, component, rollout));
    manifest.is_some_and(|manifest| manifest.rolls_back) || node.lane_of(rollout) == Lane::Critical
}

fn no_hub_notice(outcome: &Outcome) -> Notice {
    let what = format!("no hub answers this device ({})", truncated_join(&outcome.problems, "; ", 3));
    let todo = if outcome.is_unknown {
        "if it was retired, join it again with `swell join TOKEN --new-key`"
    } else {
        "it keeps what it runs, and tries again; check its network, or name a hub with `swell join --peer HOST`"
    };
    Notice { kind: NoticeKind::Device, node: None, what, todo: todo.to_owned() }
}

/// Returns a text that changes when the machine gets a network, or another one.
fn default_routes() -> String {
    let table = std::fs::read_to_string("/proc/net/route").unwrap_or_default();
    let rows = table.lines().map(|line| line.split_whitespace().take(3).collect::<Vec<_>>());
    rows.filter(|row| row.get(1) == Some(&"00000000")).flatten().collect()
}
