//! From the parts to the core: turns their news into inputs, and polls what changes without any.

use groundswell_components::jobs::Report;
use groundswell_components::upgrades::{MachineView, recorded_phase};
use groundswell_network::hubs;
use groundswell_network::link::{self, CheckIn, LinkEvent};
use groundswell_network::transfer::TransferEvent;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::event::{Blame, Stage};
use groundswell_protocol::node::{DriverError, Event, Input, InputVerdict, Via};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::platforms;
use groundswell_running::service::systemd::bus::SystemEvent;
use groundswell_storage::store::journal::WriteOutcome;
use groundswell_units::clock::unix_seconds;

use super::Agent;
use crate::circumstances;
use crate::devices::{Device, DeviceEvent, take_check_in_answer};
use crate::staging::{Built, FetchResult, Staged, StagingError, Surroundings};

impl Agent {
    /// Passes an input to the core and performs its effects.
    pub(super) fn feed(&mut self, input: Input<'_>) {
        let effects = self.node.handle(input);
        self.perform(effects);
    }

    /// Tells a core that has just started what its journal does not say.
    pub(super) fn feed_first_inputs(&mut self) {
        if self.config.allow.is_some() {
            self.feed(Input::TakesAll);
        }
        self.feed(Input::Platform(platforms::own()));
        self.update_device();
        let records = self.shared.failovers.records().borrow().clone();
        if !records.is_empty() {
            self.feed(Input::Failovers(records));
        }
        if self.shared.upgrades.is_allowed {
            self.feed(Input::Upgrading(recorded_phase(&self.config.data)));
        }
        for rollout in self.shared.imports.saved() {
            self.feed(Input::Imported(rollout));
        }
        if let Some(component) = self.config.components.iter().find(|component| component.agent) {
            self.feed(Input::AgentComponent(component.name.clone()));
        }
        if let Some(record) = self.shared.membership.guest_record() {
            self.feed(Input::Guest(record.labels.clone()));
        }
        self.feed(Input::WallClock(unix_seconds()));
        self.feed(Input::TrialsAtOnce(self.config.trials_at_once.get()));
        self.update_capacity();
        self.links.update_devices(&self.node);
        if let Some(sightings) = self.hub.saved_sightings() {
            self.feed(Input::Sightings(sightings));
        }
        self.update_busy();
    }

    /// Has the core evict what this machine cannot take to its new environment. A drill runs nothing.
    pub(super) fn follow_move(&mut self) {
        if self.process.is_drill {
            return;
        }
        while let Some(component) = self.environment.next_eviction() {
            self.feed(Input::Evict(component));
        }
        self.environment.settle(&self.node);
    }

    // The journal and the link

    pub(super) fn handle_journal_outcome(&mut self, outcome: WriteOutcome) {
        let input = self.journal.settle(outcome);
        self.feed(input);
    }

    pub(super) fn handle_link_event(&mut self, event: LinkEvent) {
        match event {
            LinkEvent::Up { node } => {
                self.update_addresses();
                self.firewall.note_link(node);
                self.feed(Input::LinkUp(node));
                // After a start, fetches begin before housekeeping has seen any member of the site.
                if self.uplink.knows_few_of_site() {
                    self.uplink.update_site(&self.node);
                }
            }
            LinkEvent::PeerVersion { node, version } => self.feed(Input::PeerRuns { peer: node, version }),
            LinkEvent::Down { node } => {
                self.links.peers.link_ends.note(node);
                self.feed(Input::LinkDown(node));
            }
            LinkEvent::Frame { from, via: link::Via::Direct, bytes } => {
                if let Some(device) = &self.device {
                    device.hubs.prefer_neighbour(from);
                }
                self.feed(Input::Received { from, via: Via::Direct, frame: &bytes });
            }
            LinkEvent::Frame { from, via: link::Via::Gossip(token), bytes } => {
                self.handle_gossip(from, token, &bytes);
            }
            LinkEvent::Listening { address } => {
                tracing::info!(%address, "This node can be reached.");
                self.update_addresses();
            }
            LinkEvent::Refused { peer, why } => {
                let peer = peer.map(|peer| peer.short()).unwrap_or_default();
                tracing::debug!(peer, "Rejected a peer: {why}.");
            }
        }
    }

    /// Gossip is forwarded only after the core has validated it. A peer is penalised only for its own faults.
    fn handle_gossip(&mut self, from: NodeId, token: link::GossipToken, bytes: &[u8]) {
        let effects = self.node.handle(Input::Received { from, via: Via::Gossip, frame: bytes });
        let validation = match &effects.verdict {
            Some(InputVerdict::Accepted) => link::GossipValidation::Accept,
            Some(InputVerdict::Refused(why)) if why.blame() == Blame::Peer => link::GossipValidation::Reject,
            Some(InputVerdict::Known | InputVerdict::Refused(_)) | None => link::GossipValidation::Ignore,
        };
        self.links.link.report_validation(token, validation);
        self.perform(effects);
    }

    fn update_addresses(&mut self) {
        if let Some(input) = self.links.update_addresses() {
            self.feed(input);
        }
    }

    // Fetching and staging

    pub(super) fn handle_transfer_event(&mut self, event: TransferEvent) {
        // Other devices keep no earlier deltas, so only a hub's word counts.
        if let TransferEvent::Denied { peers, .. } = &event
            && let Some(check_ins) = self.node.check_in_status(self.node.now())
            && !peers.iter().any(|peer| check_ins.hubs.contains(peer))
        {
            return;
        }
        let ended = self.staging.fetcher.handle(event);
        self.report_fetches(ended);
        self.end_fetches_beyond_budget();
    }

    /// Reports finished fetches to the core. Each may start others that finish at once.
    pub(super) fn report_fetches(&mut self, mut ended: Vec<FetchResult>) {
        while let Some(FetchResult { rollout, outcome }) = ended.pop() {
            let outcome = outcome.map_err(|error| self.note_staging_error(error));
            let effects = self.node.handle(Input::Stored { rollout, outcome });
            ended.extend(self.dispatch(effects));
        }
    }

    pub(super) fn handle_staged(&mut self, Staged { rollout, outcome }: Staged) {
        if self.node.standing(rollout).is_none_or(|current| current.stage != Stage::Staging) {
            // The rollout ended during the build, so its clean-up missed this slot.
            self.retention.schedule.clean_soon();
        }
        self.update_busy();
        let outcome = outcome.map_err(|error| self.note_staging_error(error));
        match outcome {
            Ok(Built::Unneeded) => self.feed(Input::Unneeded(rollout)),
            outcome => self.feed(Input::Staged { rollout, outcome: outcome.map(drop) }),
        }
    }

    /// Schedules a clean-up if space was short, and returns the error for the core.
    fn note_staging_error(&mut self, error: StagingError) -> DriverError {
        if let Some(shortage) = error.shortage {
            self.retention.schedule.make_room(shortage);
        }
        error.into()
    }

    // Components

    pub(super) fn handle_report(&mut self, component: ComponentName, report: Report) {
        match report {
            Report::Activated { tree, outcome } => {
                self.feed(Input::Activated { component, tree, outcome });
                self.update_capacity();
            }
            Report::WroteNothing { tree } => self.feed(Input::WroteNothing { component, tree }),
            Report::Usage(usage) => self.feed(Input::Usage { component, usage }),
            Report::Probed { tree, report } => {
                let machine = &self.components.shared.machine;
                if !machine.was_linked() && self.links.is_connected(&self.node) {
                    machine.mark_linked();
                }
                self.feed(Input::Probed { component, tree, report });
            }
            Report::Measured { tree, measurement, traffic } => {
                if let Some(traffic) = traffic {
                    self.feed(Input::Counted { component: component.clone(), tree, traffic });
                }
                self.feed(Input::Measured { component: component.clone(), tree, measurement });
                // Under watch, the core wants rounds more often once one has raised a suspicion.
                self.components.update_demand(&self.node, &component);
            }
            Report::Checked { rollout, result } => self.feed(Input::Checked { rollout, result }),
            Report::Event { step, what } => self.report(Event::Service { component, step, what }),
            Report::Upgrading(phase) => self.feed(Input::Upgrading(phase)),
            Report::Inquire { unwell, answer } => {
                let peers = self.links.peers.clone();
                let status = self.node.current_status();
                tokio::spawn(async move {
                    // The agent may be ending.
                    let _ = answer.send(circumstances::find(&peers, status, unwell.as_ref()).await);
                });
            }
            Report::SwitchAgent => self.process.begin_handover(&self.config.socket),
            Report::Repair { tree, done } => {
                self.staging.repair(component, tree, self.links.usual_holders(&self.node), done);
            }
        }
    }

    /// Takes the latest count of updates, and tells the driver for upgrades how the machine fares.
    pub(super) fn follow_upgrades(&mut self) {
        self.maintenance.updates = self.shared.upgrades.updates();
        if !self.shared.upgrades.is_allowed {
            return;
        }
        self.components.shared.view.send_replace(MachineView {
            is_linked: self.links.is_connected(&self.node),
            has_unreplaced_replica: self.node.has_unreplaced_replica(),
            unhealthy: self.health.unhealthy_components(),
        });
    }

    pub(super) fn update_busy(&mut self) {
        if let Some(input) = self.busy.update(&self.node) {
            self.feed(input);
        }
    }

    fn update_capacity(&mut self) {
        if let Some(input) = self.capacity.update(&self.node, self.components.statuses()) {
            self.feed(input);
        }
    }

    // Hubs and devices

    pub(super) fn answer_check_in(&mut self, CheckIn { device, frame, answer }: CheckIn) {
        let mut effects = self.node.handle(Input::Received { from: device, via: Via::Direct, frame: &frame });
        if let Some(frame) = take_check_in_answer(&mut effects, device) {
            // The device may have gone.
            let _ = answer.send(frame);
        }
        self.perform(effects);
    }

    pub(super) fn handle_device_event(&mut self, event: DeviceEvent) {
        match event {
            DeviceEvent::CheckedIn(outcome) => self.handle_check_in_outcome(&outcome),
            DeviceEvent::System(SystemEvent::Metered(is_metered)) => {
                if let Some(device) = &mut self.device {
                    device.is_metered = is_metered;
                }
            }
            DeviceEvent::System(SystemEvent::Online) => self.feed(Input::CheckInNow),
            DeviceEvent::System(SystemEvent::Sleeping) => self.feed(Input::Sleeping),
        }
        self.update_device();
    }

    fn handle_check_in_outcome(&mut self, outcome: &hubs::Outcome) {
        if let Some((from, frame)) = &outcome.answer {
            self.feed(Input::Received { from: *from, via: Via::Direct, frame });
        }
        let Some(device) = &mut self.device else { return };
        let Some(check_ins) = self.node.check_in_status(self.node.now()) else { return };
        device.note_outcome(outcome, &check_ins.hubs);
        // Unless a next one has begun, or the core has taken the answer, it would wait for its time limit.
        if !device.is_checking_in() {
            self.feed(Input::CheckInFailed);
        }
    }

    /// Tells the core of changes to a device's line and neighbours, and the link what to keep.
    pub(super) fn update_device(&mut self) {
        let Some(device) = &mut self.device else { return };
        self.uplink.schedule = self.config.transfer.clone().or_metered(device.is_metered);
        let new_line = device.update_line(self.config.device.unwrap_or_default(), &self.uplink.schedule);
        let new_neighbours = device.update_neighbours();

        if let Some(input) = new_line {
            self.feed(input);
        }
        if let Some(input) = new_neighbours {
            self.feed(input);
            self.uplink.update_site(&self.node);
        }
        self.end_fetches_beyond_budget();
        self.keep_device_links();
    }

    /// Checks running fetches against a device's budget, since the size of one by chunks shows only once it has the
    /// index.
    fn end_fetches_beyond_budget(&mut self) {
        if !self.device.as_ref().is_some_and(Device::is_limited) {
            return;
        }
        for fetch in self.staging.fetcher.views() {
            if let Some(device) = &mut self.device
                && let Some(ended) =
                    device.cancel_beyond_budget(&self.node, &mut self.staging.fetcher, &fetch)
            {
                self.report_fetches(vec![ended]);
            }
        }
    }

    // Housekeeping

    pub(super) fn run_housekeeping(&mut self) {
        let metrics = &self.reporting.outputs.metrics;
        let offences = self.staging.content.transfer.offences();
        metrics.set_counters(&self.uplink.counters());
        metrics.set_copies(&self.shared.copies.views());
        metrics.set_offences(|offence| offences.of(offence));
        metrics.set_hosts(&self.fronts.reports());
        self.reporting.refresh(&self.node);
        self.review_maintenance();
        self.uplink.save_budgets();

        self.restart_if_role_changed();
        self.update_device();
        if let Some(input) = self.device.as_mut().and_then(Device::update_routes) {
            self.feed(input);
        }
        self.update_hub();
        self.uplink.update_caps();
        self.update_capacity();
        self.uplink.update_site(&self.node);

        self.staging.fetcher.review_upcoming(|rollout| self.node.standing(rollout).is_some());
        let stalled = self.staging.fetcher.review_stalls(&Surroundings {
            has_link: !self.links.peers.linked().is_empty(),
            is_device: self.device.is_some(),
            linked_members: self.links.peers.linked_members(),
        });
        self.report_fetches(stalled);
        for component in self.components.switching() {
            self.feed(Input::Switching(component));
        }
        for rollout in self.staging.fetcher.receiving() {
            self.feed(Input::Receiving(rollout));
        }
        self.feed(Input::WallClock(unix_seconds()));
    }

    /// Logs the warnings of maintenance, and updates its metrics.
    pub(super) fn review_maintenance(&mut self) {
        self.maintenance.token_expires = self.shared.membership.token_expiry();
        let view = self.maintenance.review();
        self.reporting.outputs.metrics.maintenance().set(&view, self.maintenance.token_expires);
    }

    /// Becoming a device, or ceasing to be one, needs a new agent. The services go on running.
    fn restart_if_role_changed(&mut self) {
        let can_restart = self.process.is_supervised() && self.process.handover_at().is_none();
        if can_restart && self.shared.membership.has_role_changed(&self.config) {
            tracing::info!("The agent starts again, since this machine's role has changed.");
            self.process.begin_handover(&self.config.socket);
        }
    }
}
