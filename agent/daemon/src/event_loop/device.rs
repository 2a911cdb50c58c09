//! What the agent of a device does for the core: check-ins, its line, and its budget.

mod usage;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::network::{Notice, NoticeKind};
use groundswell_config::Config;
use groundswell_config::addresses::{address_of_peer, split_bootstrap};
use groundswell_network::hubs::{Hubs, Outcome};
use groundswell_network::link::{Link, Meter};
use groundswell_protocol::device::message::Line;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::{DriverError, Input, Recipe, Via, Work};
use groundswell_protocol::trust::lane::Lane;
use groundswell_running::service::systemd::bus::{self, SystemEvent};
use groundswell_units::formatting::{bytes, truncated_join};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use self::usage::Usage;
use super::Agent;
use super::membership::Membership;

/// With its budget spent, a device checks in so many times more rarely, so that a stop still arrives.
const SPENT_SLOWER: u32 = 8;
const SPENT_EVERY_MAX_S: u32 = 24 * 3600;
/// A shutdown waits this long for the last check-in.
const LAST_CHECK_IN_TIME: Duration = Duration::from_secs(3);
/// The first check-in waits this long to know its line.
const BUS_TIME: Duration = Duration::from_secs(2);

pub(super) struct Device {
    pub(super) hubs: Hubs,
    usage: Usage,
    system: mpsc::Receiver<SystemEvent>,
    _bus: AbortOnDropHandle<()>,
    /// Only the newest counts.
    check_in: Option<AbortOnDropHandle<Outcome>>,
    /// By NetworkManager.
    is_metered: bool,
    /// As last told to the core.
    line: Line,
    neighbours: Vec<NodeId>,
    routes: String,
    /// What fetches that were found too large still needed.
    needs: BTreeMap<RolloutId, u64>,
    notice: Option<Notice>,
}

pub(super) enum DeviceEvent {
    CheckedIn(Outcome),
    System(SystemEvent),
}

impl Device {
    pub(super) async fn start(config: &Config, membership: &Membership, link: &Link, meter: Meter) -> Self {
        let peers = membership
            .hearing
            .record
            .iter()
            .flat_map(|record| record.peers.iter().chain(&record.token.invitation.peers));
        let bootstrap = config.bootstrap.iter().filter_map(|address| Some(split_bootstrap(address)?.1));
        let named = peers.filter_map(|peer| address_of_peer(peer)).chain(bootstrap).collect();
        let (events, mut system) = mpsc::channel(8);
        let bus = AbortOnDropHandle::new(tokio::spawn(bus::watch(events)));
        Self {
            hubs: Hubs::open(link.clone(), membership.identity.clone(), named, config.data.join("hubs.json")),
            usage: Usage::open(config.data.join("usage.json"), meter),
            is_metered: timeout(BUS_TIME, system.recv()).await == Ok(Some(SystemEvent::Metered(true))),
            system,
            _bus: bus,
            check_in: None,
            line: Line::default(),
            neighbours: Vec::new(),
            routes: default_routes(),
            needs: BTreeMap::new(),
            notice: None,
        }
    }

    /// Cancel-safe.
    pub(super) async fn next(&mut self) -> DeviceEvent {
        tokio::select! {
            Some(outcome) = futures::future::OptionFuture::from(self.check_in.as_mut()) => {
                self.check_in = None;
                DeviceEvent::CheckedIn(outcome.unwrap_or_default())
            }
            Some(event) = self.system.recv() => DeviceEvent::System(event),
            else => std::future::pending().await,
        }
    }

    pub(super) fn notice(&self) -> Option<Notice> {
        self.notice.clone()
    }

    /// Releases whose fetch was ended for the budget. What has arrived of them must stay.
    pub(super) fn over_budget(&self) -> impl Iterator<Item = RolloutId> {
        self.needs.keys().copied()
    }

    /// Waits a little for the check-in that says so.
    pub(super) async fn close(mut self) {
        if let Some(last) = self.check_in.take() {
            let _ = timeout(LAST_CHECK_IN_TIME, last).await;
        }
        self.usage.update(self.line.metered);
        self.usage.close().await;
    }

    /// `None` without a limit.
    fn budget_left(&self) -> Option<u64> {
        self.line
            .budget_bytes
            .filter(|_| self.line.metered)
            .map(|budget| budget.saturating_sub(self.line.used_bytes))
    }
}

/// Changes when the machine gets a network, or another one.
fn default_routes() -> String {
    let table = std::fs::read_to_string("/proc/net/route").unwrap_or_default();
    let rows = table.lines().map(|line| line.split_whitespace().take(3).collect::<Vec<_>>());
    rows.filter(|row| row.get(1) == Some(&"00000000")).flatten().collect()
}

impl Agent {
    pub(super) fn check_in(&mut self, frame: Vec<u8>) {
        let Some(device) = &mut self.device else { return };
        let hubs = device.hubs.clone();
        let hearing = Arc::clone(&self.membership.hearing);
        let task = tokio::spawn(async move { hubs.check_in(&frame, |node| hearing.is_member(node)).await });
        device.check_in = Some(AbortOnDropHandle::new(task));
    }

    pub(super) fn handle_device_event(&mut self, event: DeviceEvent) {
        match event {
            DeviceEvent::CheckedIn(outcome) => self.handle_check_in_outcome(outcome),
            DeviceEvent::System(SystemEvent::Metered(is_metered)) => {
                self.device.iter_mut().for_each(|device| device.is_metered = is_metered);
            }
            DeviceEvent::System(SystemEvent::Online) => self.feed(Input::CheckInNow),
            DeviceEvent::System(SystemEvent::Sleeping) => self.feed(Input::Sleeping),
        }
        self.update_device();
    }

    fn handle_check_in_outcome(&mut self, Outcome { answer, problems, is_unknown }: Outcome) {
        if let Some((from, frame)) = &answer {
            self.feed(Input::Received { from: *from, via: Via::Direct, frame });
        }
        let status = self.node.check_in_status(self.clock.now());
        let Some((device, status)) = self.device.as_mut().zip(status) else { return };
        let todo = match is_unknown {
            true => "if it was retired, join it again with `swell join TOKEN --new-key`",
            false => {
                "it keeps what it runs, and tries again; check its network, or name a hub with `swell join --peer HOST`"
            }
        };
        let what = format!("no hub answers this device ({})", truncated_join(&problems, "; ", 3));
        let notice = (!problems.is_empty()).then(|| Notice {
            kind: NoticeKind::Device,
            node: None,
            what,
            todo: todo.to_owned(),
        });
        match (&device.notice, &notice) {
            (None, Some(notice)) => tracing::warn!("{}: {}.", notice.what, notice.todo),
            (Some(_), None) => tracing::info!("A hub answers again."),
            _ => {}
        }
        device.notice = notice;
        if problems.is_empty() && !status.hubs.is_empty() {
            device.hubs.save(&status.hubs);
        }
        // Unless a next one has begun, or the core has taken the answer, it would wait for its time limit.
        if device.check_in.is_none() {
            self.feed(Input::CheckInFailed);
        }
    }

    /// Tells the core of changes to the line and the neighbours, and the link what to keep.
    pub(super) fn update_device(&mut self) {
        let Some(device) = &mut self.device else { return };
        self.schedule = self.config.transfer.clone().or_metered(device.is_metered);
        let config = self.config.device.unwrap_or_default();
        let metered = self.schedule.is_metered();
        let used_bytes = device.usage.update(device.line.metered);
        let budget_bytes = config.budget_bytes();
        let usual_s = config.check_in_every_s(metered);
        let is_spent = metered && budget_bytes.is_some_and(|budget| used_bytes >= budget);
        let every_s =
            if is_spent { (usual_s * SPENT_SLOWER).min(SPENT_EVERY_MAX_S).max(usual_s) } else { usual_s };
        let line = Line { every_s, metered, used_bytes, budget_bytes };
        let mut neighbours: Vec<NodeId> = self.link.discovered().into_iter().map(|(node, _)| node).collect();
        neighbours.dedup();
        neighbours.retain(|node| self.membership.hearing.is_member(node));
        let has_other_neighbours =
            std::mem::replace(&mut device.neighbours, neighbours.clone()) != neighbours;
        if std::mem::replace(&mut device.line, line) != line {
            self.feed(Input::Device(line));
        }
        if has_other_neighbours {
            self.feed(Input::Neighbours(neighbours));
            self.update_site();
        }
        self.end_fetches_beyond_budget();
        self.keep_device_links();
    }

    pub(super) fn keep_device_links(&self) {
        if let Some(status) = self.node.check_in_status(self.clock.now()) {
            let is_fetching = !self.fetcher.is_idle() || !self.transfer.progress().is_empty();
            self.link.keep_links(status.hubs.first().copied().filter(|_| status.may_stay), is_fetching);
        }
    }

    /// For machines without NetworkManager.
    pub(super) fn watch_routes(&mut self) {
        let Some(device) = &mut self.device else { return };
        let routes = default_routes();
        if std::mem::replace(&mut device.routes, routes.clone()) != routes && !routes.is_empty() {
            self.feed(Input::CheckInNow);
        }
    }

    /// A release that goes back or is critical may always be fetched.
    fn budget_for(&self, rollout: RolloutId) -> Option<u64> {
        let left = self.device.as_ref()?.budget_left()?;
        let goes_back = self
            .node
            .components()
            .flat_map(|name| self.node.manifests_of(name))
            .any(|(id, manifest)| id == rollout && manifest.rolls_back);
        (!goes_back && self.node.lane_of(rollout) != Lane::Critical).then_some(left)
    }

    /// Beyond the budget only neighbours are asked.
    pub(super) fn holders_within_budget(
        &self,
        work: &Work,
        mut holders: Vec<NodeId>,
    ) -> Result<Vec<NodeId>, DriverError> {
        let Some((device, left)) = self.device.as_ref().zip(self.budget_for(work.rollout)) else {
            return Ok(holders);
        };
        let first = match &work.recipe {
            Recipe::Present => Vec::new(),
            Recipe::Deltas { steps, .. } => steps.iter().map(|step| (step.blob, step.bytes)).collect(),
            Recipe::Chunks => vec![(work.tree, work.index_bytes)],
        };
        let lacking =
            first.into_iter().filter(|(blob, _)| !self.store.is_complete(blob)).map(|(_, bytes)| bytes).sum();
        let needs = self
            .fetcher
            .bytes_left(work.rollout)
            .or(device.needs.get(&work.rollout).copied())
            .unwrap_or(lacking);
        if needs <= left || self.node.imported().contains(&work.rollout) && lacking == 0 {
            return Ok(holders);
        }
        holders.retain(|node| device.neighbours.contains(node));
        if holders.is_empty() { Err(beyond_budget(needs, left)) } else { Ok(holders) }
    }

    /// The size of a fetch by chunks shows only once it has the index.
    pub(super) fn end_fetches_beyond_budget(&mut self) {
        if self.device.as_ref().and_then(Device::budget_left).is_none() {
            return;
        }
        for view in self.fetcher.views() {
            let needs = view.bytes - view.done_bytes;
            if let Some(left) = self.budget_for(view.rollout).filter(|left| needs > *left)
                && let Some(device) = &mut self.device
                && self.fetcher.holders(view.rollout).iter().any(|node| !device.neighbours.contains(node))
            {
                device.needs.insert(view.rollout, needs);
                self.fetcher.cancel(view.rollout);
                self.report_fetches(vec![(view.rollout, Err(beyond_budget(needs, left)))]);
            }
        }
    }
}

fn beyond_budget(needs: u64, left: u64) -> DriverError {
    DriverError::Refused(format!(
        "it needs {}, and {} of the month's budget are left: raise `monthly_budget`, or wait for another line or month",
        bytes(needs),
        bytes(left)
    ))
}
