//! Keeps the transfer of files within what this machine's line allows: caps by time of day, yielding to other
//! programs, preferring its own site, and the budgets of releases that were published here.

mod ledger;

use groundswell_api::messages::{BackgroundLimitView, Counters, FetchChoiceView, SiteView, SwarmView};
use groundswell_api::network::{Caps, Notice, Offence};
use groundswell_config::{Config, TransferConfig};
use groundswell_network::courtesy::{BackgroundLimit, Uplink};
use groundswell_network::link::Link;
use groundswell_network::streams::start_background_limit;
use groundswell_network::transfer::Transfer;
use groundswell_protocol::bounds::FULL_MESH_MAX;
use groundswell_protocol::identity::NodeId;
use groundswell_running::own_usage;
use groundswell_units::clock::unix_ms;

use self::ledger::Ledger;
use crate::node::LocalNode;

pub(crate) struct UplinkLimits {
    transfer: Transfer,
    link: Link,
    /// The `[transfer]` section in effect. On a device it is also metered when the system says so.
    pub(crate) schedule: TransferConfig,
    /// The caps last applied from `schedule`.
    caps: Caps,
    background_limit: Option<BackgroundLimit>,
    zone: String,
    /// The other live members of `zone`, as last told to the transfer.
    site_members: Vec<NodeId>,
    ledger: Ledger,
}

impl UplinkLimits {
    pub(crate) fn start(config: &Config, transfer: Transfer, link: Link) -> Self {
        let mut limits = Self {
            ledger: Ledger::open(config.data.join("egress.json"), transfer.clone()),
            transfer,
            link,
            schedule: config.transfer.clone(),
            caps: Caps::default(),
            background_limit: None,
            zone: String::new(),
            site_members: Vec::new(),
        };
        limits.start_yielding(&config.transfer);
        limits
    }

    /// Applies a changed setting for yielding to other programs.
    pub(crate) fn restart_yielding(&mut self, config: &TransferConfig) {
        // Stop the old background limit first, so that it cannot override the new one.
        self.background_limit = None;
        let _ = self.transfer.set_background_limit(None);
        self.start_yielding(config);
    }

    fn start_yielding(&mut self, config: &TransferConfig) {
        if let Some(setting) = config.yields() {
            let uplink = Uplink::new(setting.interface.clone());
            self.background_limit = Some(start_background_limit(uplink, &self.link, &self.transfer));
        }
    }

    pub(crate) fn caps(&self) -> Caps {
        self.caps
    }

    /// Applies the caps of the schedule's current window.
    pub(crate) fn update_caps(&mut self) {
        let caps = self.schedule.caps_at(unix_ms());
        if caps != self.caps && self.transfer.set_caps(caps).is_ok() {
            tracing::info!("The caps on pieces are now {}.", caps.describe());
            self.caps = caps;
        }
    }

    /// Whether one more member of the site matters at once. Finding them all is too much for each link of a large fleet.
    pub(crate) fn knows_few_of_site(&self) -> bool {
        self.site_members.len() < FULL_MESH_MAX
    }

    /// Tells the transfer if the site's members have changed.
    pub(crate) fn update_site(&mut self, node: &LocalNode) {
        let (zone, members) = node.site(node.now());
        let has_changed = zone != self.zone || members != self.site_members;
        if has_changed && self.transfer.set_site(members.clone()).is_ok() {
            self.zone = zone;
            self.site_members = members;
        }
    }

    /// Saves the releases' budgets in the background, if they have changed.
    pub(crate) fn save_budgets(&mut self) {
        self.ledger.save_if_changed();
    }

    /// Saves the budgets, and waits for the write.
    pub(crate) async fn close(&mut self) {
        self.ledger.save_now().await;
    }

    /// Returns the swarm's section of the status, with what other parts add to it.
    pub(crate) fn view(&self, notices: Vec<Notice>, choices: Vec<FetchChoiceView>) -> SwarmView {
        let pieces = self.transfer.counters();
        let site = SiteView {
            zone: self.zone.clone(),
            members: u32::try_from(self.site_members.len()).unwrap_or(u32::MAX),
            inside_bytes: pieces.site_bytes,
            outside_bytes: pieces.downloaded_bytes.saturating_sub(pieces.site_bytes),
        };

        let offences = self.transfer.offences();
        let counts = Offence::ALL.map(|offence| (offence.metric_label().to_owned(), offences.of(offence)));
        let offences = counts.into_iter().filter(|(_, count)| *count > 0).collect();

        let courtesy = self.background_limit.as_ref().map(|limit| {
            let status = limit.status();
            BackgroundLimitView { others_send: status.others_send, bytes_per_second: status.bytes_per_second }
        });
        SwarmView {
            caps: self.caps,
            courtesy,
            site,
            offences,
            egress: self.transfer.budgets(),
            notices,
            choices,
            routes: self.link.routes(),
        }
    }

    /// Returns the counters of traffic, with the agent's own use of memory and processor.
    pub(crate) fn counters(&self) -> Counters {
        let traffic = self.link.traffic();
        let pieces = self.transfer.counters();
        let usage = own_usage::usage().unwrap_or_default();
        let budgets = self.transfer.budgets();
        Counters {
            uploaded_bytes: pieces.uploaded_bytes,
            downloaded_bytes: pieces.downloaded_bytes,
            site_bytes: pieces.site_bytes,
            link_sent_bytes: traffic.sent_bytes,
            link_received_bytes: traffic.received_bytes,
            gossip_received: traffic.gossip_received,
            gossip_copies: traffic.gossip_copies,
            gossip_asked: traffic.gossip_asked,
            gossip_mesh: traffic.gossip_mesh,
            corrupt_pieces: pieces.corrupt_pieces,
            egress_sent_bytes: budgets.iter().map(|budget| budget.sent_bytes).sum(),
            egress_beyond_bytes: budgets.iter().map(|budget| budget.beyond_bytes).sum(),
            egress_left_bytes: budgets.iter().map(|budget| budget.left_bytes).sum(),
            frames_dropped: traffic.frames_dropped,
            packets_relayed: traffic.packets_relayed,
            links_evicted: traffic.links_evicted,
            links_refused: traffic.links_refused,
            links: self.link.connected().len() as u64,
            resident_bytes: usage.resident_bytes,
            cpu_ms: u64::try_from(usage.cpu.as_millis()).unwrap_or(u64::MAX),
        }
    }
}
