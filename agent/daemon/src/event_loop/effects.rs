//! From the core to the parts: hands each effect to the part that performs it.

use groundswell_api::versions::{CleanReport, CleanRequest};
use groundswell_components::file_access;
use groundswell_components::jobs::CheckRequest;
use groundswell_protocol::facts::{RolloutId, SignedFact};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::{DriverError, Event, Work};
use groundswell_protocol::recording::{Effect, Effects};
use groundswell_protocol::trust::census::Enrolment;

use super::Agent;
use crate::devices::Device;
use crate::homes;
use crate::mailbox::Responder;
use crate::node::find_manifest;
use crate::replicas;
use crate::reporting::needs_snapshot;
use crate::retention::InUse;
use crate::staging::{FetchOrder, FetchResult, StageJob};

impl Agent {
    /// Performs the effects of one input, and reports the fetches that end at once.
    pub(super) fn perform(&mut self, effects: Effects) {
        let ended = self.dispatch(effects);
        self.report_fetches(ended);
    }

    /// Performs effects in their order, without feeding the core in between. Returns the fetches that ended at once.
    pub(super) fn dispatch(&mut self, effects: Effects) -> Vec<FetchResult> {
        let may_name_new_component = |effect: &Effect| {
            matches!(effect, Effect::Fetch { .. } | Effect::Stage(_) | Effect::Persist { .. })
        };
        if effects.list.iter().any(may_name_new_component) {
            self.components.open_new(&self.node, &self.config);
        }
        self.maintain_disk(&effects);

        let changes_status = effects
            .list
            .iter()
            .any(|effect| matches!(effect, Effect::Report(event) if needs_snapshot(event)));
        let mut ended = Vec::new();
        for effect in effects.list {
            if self.process.is_drill && touches_programs(&effect) {
                continue;
            }
            self.dispatch_one(effect, &mut ended);
        }
        self.journal.flush();

        if changes_status {
            if !self.process.is_drill {
                self.components.follow_stops(&self.node, self.node.now());
                self.fronts.update(&self.node, self.environment.departing(&self.node));
            }
            self.components.update_demands(&self.node);
            self.reporting.take_snapshot_soon(&self.node);
        }
        ended
    }

    fn dispatch_one(&mut self, effect: Effect, ended: &mut Vec<FetchResult>) {
        let link = &self.links.link;
        match effect {
            Effect::Persist { id, record } => self.journal.persist(id, &record),
            Effect::Forget(key) => self.journal.forget(key),

            Effect::Send { to, frame } => link.send(to, frame),
            Effect::Broadcast(frame) | Effect::BroadcastTo { frame, .. } => link.broadcast(frame),
            Effect::Admit(members) => link.admit(members.into_iter().collect()),
            Effect::Learn { node, addresses } => {
                if let Some(device) = &self.device {
                    device.hubs.learn(node, &addresses);
                }
                link.learn_addresses(node, &addresses);
            }
            Effect::CheckIn(frame) => {
                if let Some(device) = &mut self.device {
                    device.check_in(frame);
                }
            }

            Effect::Fetch { work, holders } => ended.extend(self.fetch(&work, holders)),
            Effect::Stage(work) => self.stage(work),
            Effect::Cancel(rollout) => {
                self.staging.fetcher.cancel(rollout);
                self.retention.schedule.clean_soon();
            }

            Effect::Migrate { rollout, component, .. } => self.shared.migrations.begin(rollout, component),
            Effect::Activate { component, tree } => {
                self.components.activate(&self.node, &component, tree, self.node.now());
                // Its callers judge it, so none of their requests from before the switch may be left uncounted.
                self.components.update_demands(&self.node);
            }
            Effect::Probe { component, tree, probes } => {
                self.components.probe(&self.node, &component, tree, probes);
            }
            Effect::RunCheck { rollout, component, tree, check } => {
                self.components.check(&component, CheckRequest { rollout, tree, check });
            }
            Effect::Revert { component, tree } => self.components.revert(&self.node, &component, tree),
            Effect::Confirm { component, tree, keep } => {
                self.components.confirm(&component, tree, keep);
                self.retention.schedule.clean_soon();
            }
            Effect::EndReplica(component) => self.components.end_replica(&component),
            Effect::RunUntil { component, until } => {
                replicas::extend_lease(&self.node, &self.config.data, &component, until);
            }

            Effect::Report(event) => self.report(event),
        }
    }

    /// Shows an event to every part that follows events.
    pub(super) fn report(&mut self, event: Event) {
        match event {
            Event::Policy { .. } | Event::Census { .. } | Event::Inventory { .. } => {
                self.shared.membership.update(self.node.trust_facts());
                self.links.update_devices(&self.node);
                self.environment.follow_labels(&self.node);
            }
            Event::Imported { .. } => self.shared.imports.save(&self.node.imported()),
            Event::Done { .. } | Event::Stopped { .. } => self.health.exchange.expect_changes(),
            Event::Synced { .. } => self.links.note_sync(),
            _ => {}
        }
        self.components.observe(&self.node, &event);
        self.firewall.observe(&event);
        self.fronts.observe(&self.node, &event);
        self.shared.migrations.observe(&event);
        self.retention.schedule.observe(&event);
        self.reporting.report(&self.node, event);
    }

    fn fetch(&mut self, work: &Work, holders: Vec<NodeId>) -> Option<FetchResult> {
        let holders = match self.admit(work).and_then(|()| self.choose_holders(work, holders)) {
            Ok(holders) => holders,
            Err(refusal) => return Some(self.staging.fetcher.fail(work.rollout, refusal.into())),
        };
        if self.staging.fetcher.is_idle() {
            // A large fleet's site is its linked members. The fetch would dial those whose links have just closed.
            self.uplink.update_site(&self.node);
        }
        let site = || self.node.site_tree(work.rollout);
        let whole_files = match find_manifest(&self.node, &work.component, work.rollout) {
            // A hub keeps only chunks for its devices.
            Some(manifest) if self.device.is_none() => manifest.whole_files.clone(),
            _ => Vec::new(),
        };
        let order = FetchOrder {
            work: work.clone(),
            access: self.components.file_access(&self.node, work),
            lane: self.node.lane_of(work.rollout),
            whole_files,
        };
        let ended = self.staging.fetcher.fetch(order, &holders, site);
        self.keep_device_links();
        ended
    }

    /// Fetches a release while it is being uploaded to `holder`. A metered line waits until it is certain to be needed.
    pub(super) fn fetch_early(&mut self, signed: &SignedFact, holder: NodeId) {
        if self.uplink.schedule.is_metered() || self.process.is_drill {
            return;
        }
        let Some((work, manifest)) = self.node.upcoming_work(signed) else { return };
        let Some(settings) = self.config.component(&work.component) else { return };
        let order = FetchOrder {
            work,
            access: file_access::of_release(manifest.definition.as_deref(), &settings),
            lane: manifest.plan.lane,
            whole_files: manifest.whole_files.clone(),
        };
        self.staging.fetcher.fetch_early(order, holder);
    }

    fn choose_holders(&self, work: &Work, mut holders: Vec<NodeId>) -> Result<Vec<NodeId>, DriverError> {
        if self.node.is_done(work.rollout) {
            let own = self.links.peers.own_node();
            homes::add_keepers(&self.node, own, work.rollout, &self.enrolments(), &mut holders);
            // Machines that joined after a rollout have no vote in it, and may be all that is left.
            self.links.add_linked_holders(&mut holders);
        }
        if holders.is_empty() && work.bytes >= groundswell_storage::LARGE_BYTES && self.device.is_none() {
            // The publisher's agent can serve a large release long before it has built it and says so.
            self.links.add_linked_holders(&mut holders);
        }
        match &self.device {
            Some(device) => device.holders_within_budget(&self.node, &self.staging.fetcher, work, holders),
            None => Ok(holders),
        }
    }

    fn enrolments(&self) -> Vec<Enrolment> {
        self.links.peers.census().map(|census| census.enrolments()).unwrap_or_default()
    }

    /// Tells a device's link which connections to keep open.
    pub(super) fn keep_device_links(&self) {
        let Some(check_ins) = self.node.check_in_status(self.node.now()) else { return };
        let hub = if check_ins.may_stay { check_ins.hubs.first().copied() } else { None };
        self.links.link.keep_links(hub, self.staging.is_downloading());
    }

    fn stage(&mut self, work: Work) {
        if let Err(refusal) = self.admit(&work) {
            self.staging.refuse(work.rollout, refusal);
            return;
        }
        let manifest = find_manifest(&self.node, &work.component, work.rollout);
        let job = StageJob {
            own: self.shared.membership.identity.public(),
            statuses: self.components.statuses().clone(),
            access: self.components.file_access(&self.node, &work),
            lane: self.node.lane_of(work.rollout),
            holders: self.links.usual_holders(&self.node),
            manifest: if self.process.is_drill { None } else { manifest.cloned() },
            work,
        };
        self.staging.stage(job, &self.uplink);
    }

    /// Refuses a release that this machine does not take now.
    fn admit(&self, work: &Work) -> Result<(), DriverError> {
        if self.process.is_drill {
            return Ok(());
        }
        if self.shared.membership.awaits_state() {
            let why = "this machine waits for the state of the one that it replaces";
            return Err(DriverError::Refused(why.to_owned()));
        }
        if let Some(manifest) = find_manifest(&self.node, &work.component, work.rollout) {
            self.process.admit(manifest)?;
        }
        self.components.admit(&self.node, work)
    }

    /// Tracks new manifests, and starts the work on the disk that is due. This runs for every input, including timers.
    fn maintain_disk(&mut self, effects: &Effects) {
        self.retention.observe(effects);
        if let Some(request) = self.retention.schedule.take_due(std::time::Instant::now()) {
            self.clean(request, None);
        }
        self.retention.scan_slots_if_due();
    }

    pub(super) fn clean(&mut self, request: CleanRequest, responder: Option<Responder<CleanReport>>) {
        self.update_hub();
        if request.versions == Some(0) && !request.dry_run {
            self.staging.fetcher.give_way();
        }
        let in_use = InUse {
            in_progress: self.staging.in_progress(),
            packs: self.staging.fetcher.packs.in_use(),
            paused: self.device.as_ref().map(Device::over_budget).unwrap_or_default(),
            for_devices: self.hub.trees(),
            serves_others: self.device.is_none() && self.links.peers.is_member(&self.links.peers.own_node()),
        };
        self.retention.clean(&self.node, in_use, request, responder);
    }

    /// Tells the hub which releases devices, and the successors of other machines, may want from this machine.
    pub(super) fn update_hub(&mut self) {
        let is_hub = self.node.hubs().contains(&self.links.peers.own_node()) && !self.process.is_drill;
        let for_successors =
            homes::releases_to_keep(&self.node, self.links.peers.own_node(), &self.enrolments());
        let mut releases = if is_hub { self.node.releases_for_devices() } else { Vec::new() };
        if !self.process.is_drill {
            releases.extend(for_successors.iter().map(|(rollout, kept)| (*rollout, &kept.manifest)));
        }
        let sources = |rollout: RolloutId| {
            for_successors.get(&rollout).map(|kept| kept.sources.clone()).unwrap_or_default()
        };
        let staging = self.staging.in_progress();
        self.hub.prefetch(&releases, &staging, sources, &self.staging.content, &self.links.peers);
        self.hub.remember_done(&releases, |rollout| self.node.is_done(rollout));
    }
}

/// Returns whether the effect starts or stops a program, which a drill must not.
fn touches_programs(effect: &Effect) -> bool {
    matches!(
        effect,
        Effect::Migrate { .. }
            | Effect::Activate { .. }
            | Effect::RunCheck { .. }
            | Effect::Revert { .. }
            | Effect::EndReplica(_)
    )
}
