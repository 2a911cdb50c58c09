//! The agent's status and its counters, for the control API.

use groundswell_api::maintenance::Resource;
use groundswell_api::messages::{
    AgentStatus, BackgroundLimitView, Counters, MembershipView, SiteView, SwarmView,
};
use groundswell_api::network::Offence;
use groundswell_api::reports::FleetHealth;
use groundswell_network::courtesy::BackgroundLimit;
use groundswell_running::own_usage;

use super::Agent;
use super::device::Device;

impl Agent {
    fn swarm(&self) -> SwarmView {
        let zone = self.site.0.clone();
        let pieces = self.transfer.counters();
        let site = SiteView {
            zone,
            members: u32::try_from(self.site.1.len()).unwrap_or(u32::MAX),
            inside_bytes: pieces.site_bytes,
            outside_bytes: pieces.downloaded_bytes.saturating_sub(pieces.site_bytes),
        };
        let offences = self.transfer.offences();
        let counted = Offence::ALL.map(|offence| (offence.metric_label().to_owned(), offences.of(offence)));
        let offences = counted.into_iter().filter(|(_, count)| *count > 0).collect();
        let background_limit = self.background_limit.as_ref().map(BackgroundLimit::status);
        let background_limit = background_limit.map(|current| BackgroundLimitView {
            others_send: current.others_send,
            bytes_per_second: current.bytes_per_second,
        });
        let egress = self.transfer.budgets();
        let mut notices = self.link.notices();
        notices.extend(
            self.device
                .as_ref()
                .and_then(Device::notice)
                .into_iter()
                .chain(self.role_notice())
                .chain(self.proxy_notice.clone()),
        );
        SwarmView {
            caps: self.caps,
            courtesy: background_limit,
            site,
            offences,
            egress,
            notices,
            choices: self.choices.views(),
            routes: self.link.routes(),
        }
    }

    pub(super) fn status(&self) -> AgentStatus {
        let node = self.node.status(self.clock.now());
        let mut maintenance = self.maintenance.view();
        // That warning goes by this machine's clock.
        if node.clock.wrong.iter().any(|(machine, _)| *machine == node.node) {
            maintenance.warnings.retain(|warning| warning.of != Resource::Policy);
        }
        AgentStatus {
            version: self.about.version.clone(),
            pid: self.about.pid,
            started_unix_ms: self.about.started_unix_ms,
            now_unix_ms: groundswell_units::clock::unix_ms(),
            node,
            services: self.components.views(),
            written: self.fetcher.watch.views(),
            components: self.components.list(),
            transfers: self.fetcher.views(),
            swarm: self.swarm(),
            membership: MembershipView { busy: self.who_is_busy(), ..self.membership.view() },
            maintenance,
            history: self.reporting.audit.view(),
            receivers: self.reporting.notifier.views(),
            health: FleetHealth {
                troubles: self.exchange.troubles(self.link.own_node()),
                ..FleetHealth::default()
            },
            counters: self.counters(),
        }
    }

    pub(super) fn counters(&self) -> Counters {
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
            links: self.link.connected().len() as u64,
            resident_bytes: usage.resident_bytes,
            cpu_ms: u64::try_from(usage.cpu.as_millis()).unwrap_or(u64::MAX),
        }
    }
}
