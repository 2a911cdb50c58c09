//! A simplified model of the agent's transfer: parts are downloaded rarest first from peers with spare capacity.
//!
//! Machines serve every complete part, so the publisher sends each only a few times. Sources are the holders that the
//! core names, plus peers with partial downloads. Downloads resume after a cut or crash. The protocol's `Locality` rule
//! picks one member per site to fetch each part from outside.
//!
//! Where the overlay chooses the links, parts come only from named holders and the site, and those must be dialled first.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::bounds::RECEIVING_EVERY;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::{DriverError, Input, Recipe, Work};
use groundswell_protocol::time::Time;
use groundswell_protocol::transfer::locality::{INITIAL_SITE_PEERS_MAX, Locality, site_for_fetch};

use super::flows::{FlowPoll, Flows};
use super::{SimEvent, World};
use crate::machine::fetch::{Fetch, FlowId};
use crate::machine::parts::BlobParts;
use crate::report::traffic::PayloadTraffic;
use crate::time::Moment;

/// Concurrent parts per download, each from one machine.
const FLOWS_MAX: usize = 4;
/// Concurrent uploads per machine. Further requests find it busy.
const SENDS_MAX: usize = 8;
/// A request covers what the holder can send in this time, so slow holders are given little.
const SLICE_SECONDS: u64 = 2;
/// Minimum request size: one piece of the agent's transfer.
const PIECE_BYTES: u64 = 64 * 1024;
/// Holders sampled from each list of candidates.
const CANDIDATES_MAX: usize = 4;
/// Retry delay when no holder is found.
const RETRY_MILLISECONDS: u64 = 500;
/// Base retry delay when all holders are busy. Doubles up to eight times this value.
const BUSY_MILLISECONDS: u64 = 200;
/// A download fails after this many attempts without a holder.
const RETRIES_MAX: u32 = 40;

#[derive(Clone, Copy, Debug)]
pub(super) struct PartId {
    rollout: RolloutId,
    part: u32,
}

/// Bytes delivered by a finished flow.
#[derive(Clone, Copy, Debug)]
pub(super) struct PartDelivery {
    rollout: RolloutId,
    part: u32,
    bytes: u64,
    flow: FlowId,
}

/// Machines that had a part at some time.
#[derive(Clone, Default)]
struct PartHolders {
    /// In the order in which they got it.
    order: Vec<u32>,
    /// Pairs of machine and position in `order`.
    positions: BTreeSet<(u32, u32)>,
}

impl PartHolders {
    fn add(&mut self, node: u32) {
        let index = u32::try_from(self.order.len()).unwrap_or(u32::MAX);
        self.order.push(node);
        self.positions.insert((node, index));
    }

    /// Those among `nodes`, in the order in which they got it.
    fn among(&self, nodes: impl Iterator<Item = u32>) -> Vec<u32> {
        let indices = nodes.flat_map(|node| self.positions.range((node, 0)..=(node, u32::MAX)));
        let mut found: Vec<(u32, u32)> = indices.map(|(node, index)| (*index, *node)).collect();
        found.sort_unstable();
        found.into_iter().map(|(_, node)| node).collect()
    }
}

/// All transfers in progress, and the holders of each part.
pub(super) struct Transfers {
    flows: Flows<PartId>,
    /// Past holders by blob and part. Callers check that they still have it.
    holders: BTreeMap<(RolloutId, u64), Vec<PartHolders>>,
    traffic: PayloadTraffic,
}

impl Transfers {
    pub(super) fn new(rates: Vec<(u64, u64)>) -> Self {
        let nodes = rates.len();
        let traffic = PayloadTraffic { sent: vec![0; nodes], received: vec![0; nodes], zones: Vec::new() };
        Self { flows: Flows::new(rates), holders: BTreeMap::new(), traffic }
    }

    pub(super) fn traffic(&self) -> &PayloadTraffic {
        &self.traffic
    }
}

fn payload_bytes(work: &Work) -> u64 {
    match &work.recipe {
        Recipe::Present => 0,
        Recipe::Deltas { steps, .. } => steps.iter().map(|step| step.bytes).sum(),
        Recipe::Chunks => work.index_bytes + work.bytes,
    }
}

/// Virtual time in the form that `Locality` takes.
fn time(now: Moment) -> Time {
    Time(now.as_milliseconds())
}

enum SourceChoice {
    /// The holder and its available bytes per second.
    From(u32, u64),
    Busy,
    Nobody,
}

impl World {
    pub(super) fn fetch(&mut self, node: u32, work: Box<Work>, mut holders: Vec<NodeId>) {
        let rollout = work.rollout;
        if self.replicas.has(&work.component) && self.ended_at.contains_key(&rollout) {
            // As the agent does: the members that voted may all be gone.
            let linked = self.gossip.linked(node).iter().map(|peer| self.fleet.nodes[*peer as usize]);
            holders.extend(linked.filter(|peer| !holders.contains(peer)).collect::<Vec<_>>());
        }
        let machine = &mut self.machines[node as usize];
        if let Some(fetch) = machine.fetching.get_mut(&rollout) {
            fetch.holders = holders;
            return;
        }
        let parts = BlobParts::new(payload_bytes(&work)).count();
        let whole_site = machine.site(self.now);
        let is_distant = |member: &NodeId| {
            self.has_overlay(node)
                && self.fleet.index_of(*member).is_some_and(|peer| !self.listens_to(node, peer))
        };
        let site = site_for_fetch(&whole_site, payload_bytes(&work), is_distant);
        let machine = &mut self.machines[node as usize];
        let mut locality = Locality::new(machine.id, &site, rollout.0, parts);
        locality.record_progress(time(self.now));
        machine.fetching.insert(rollout, Fetch::new(work, holders, locality));
        self.schedule_fetch(self.now, node, rollout);
    }

    pub(super) fn cancel(&mut self, node: u32, rollout: RolloutId) {
        let machine = &mut self.machines[node as usize];
        machine.staging.remove(&rollout);
        if let Some(fetch) = machine.fetching.remove(&rollout) {
            fetch.flows.into_iter().for_each(|(id, _)| self.abort_flow(id));
        }
    }

    /// Retries a waiting download. Events for a superseded retry time are ignored.
    pub(super) fn retry_fetch(&mut self, node: u32, boot: u32, rollout: RolloutId) {
        let now = self.now;
        let due = |fetch: &mut Fetch| fetch.retry_at.take_if(|next| *next <= now).is_some();
        if self.is_same_boot(node, boot)
            && self.machines[node as usize].fetching.get_mut(&rollout).is_some_and(due)
        {
            self.request_parts(node, boot, rollout);
        }
    }

    fn schedule_fetch(&mut self, at: Moment, node: u32, rollout: RolloutId) {
        let machine = &mut self.machines[node as usize];
        let boot = machine.boot;
        if let Some(fetch) = machine.fetching.get_mut(&rollout)
            && fetch.retry_at.is_none_or(|next| next > at)
        {
            fetch.retry_at = Some(at);
            self.push(at, node, SimEvent::Seek { node, boot, rollout: Box::new(rollout) });
        }
    }

    /// Starts flows for missing parts, or finishes the download if there are none.
    fn request_parts(&mut self, node: u32, boot: u32, rollout: RolloutId) {
        let machine = &mut self.machines[node as usize];
        let Some(fetch) = machine.fetching.get_mut(&rollout) else { return };
        let work = fetch.work.clone();
        let in_flight: Vec<u32> = fetch.flows.values().copied().collect();
        let slots = machine.slots_of(&work.component);
        let here = slots.serves(rollout, work.tree);
        let bytes = payload_bytes(&work);
        let parts = slots.parts.get_or_insert_with(&rollout, || BlobParts::new(bytes));
        if parts.bytes() != bytes {
            *parts = BlobParts::new(bytes);
        }
        if here || work.recipe == Recipe::Present || parts.is_complete() {
            return self.push(
                self.now.after_milliseconds(1),
                node,
                SimEvent::Fetched { node, boot, rollout: Box::new(rollout) },
            );
        }
        let parts = parts.clone();
        self.link_with_holders(node, rollout);
        let wanted = self.rarest_first(node, &work, &parts, &in_flight);
        let mut capacity = FLOWS_MAX.saturating_sub(in_flight.len());
        let mut busy = false;
        for part in wanted {
            if capacity == 0 {
                break;
            }
            match self.choose_source(node, &work, part) {
                SourceChoice::From(holder, share) => {
                    capacity -= 1;
                    if self.has_overlay(node) {
                        self.keep_link(node, holder);
                    }
                    let slice = parts.remaining_bytes(part).min((share * SLICE_SECONDS).max(PIECE_BYTES));
                    let flow =
                        self.transfers.flows.begin(self.now, holder, node, slice, PartId { rollout, part });
                    self.note_takeover(node, holder, rollout, part);
                    if let Some(fetch) = self.machines[node as usize].fetching.get_mut(&rollout) {
                        fetch.flows.insert(flow, part);
                        fetch.busy_tries = 0;
                        fetch.tries = 0;
                    }
                }
                SourceChoice::Busy => busy = true,
                SourceChoice::Nobody => {}
            }
        }
        self.reschedule_flows();
        if capacity == FLOWS_MAX {
            self.back_off(node, rollout, busy);
        }
    }

    fn named_holders(&self, node: u32, rollout: RolloutId) -> Vec<u32> {
        let Some(fetch) = self.machines[node as usize].fetching.get(&rollout) else { return Vec::new() };
        let site_peers =
            fetch.locality.initial_peers(self.machines[node as usize].id, INITIAL_SITE_PEERS_MAX);
        fetch.holders.iter().chain(&site_peers).filter_map(|holder| self.fleet.index_of(*holder)).collect()
    }

    fn link_with_holders(&mut self, node: u32, rollout: RolloutId) {
        if !self.has_overlay(node) {
            return;
        }
        for holder in self.named_holders(node, rollout) {
            self.connect_if_due(node, holder);
        }
    }

    /// Missing parts that are not in flight, rarest first, with ties broken at random.
    fn rarest_first(&mut self, node: u32, work: &Work, parts: &BlobParts, in_flight: &[u32]) -> Vec<u32> {
        let holders = self.transfers.holders.get(&(work.rollout, parts.bytes()));
        let rng = self.machines[node as usize].rng();
        let mut wanted: Vec<(usize, u64, u32)> = parts
            .missing()
            .filter(|part| !in_flight.contains(part))
            .map(|part| (holders.map_or(0, |holders| holders[part as usize].order.len()), rng.draw(), part))
            .collect();
        wanted.sort_unstable();
        wanted.into_iter().map(|(.., part)| part).collect()
    }

    /// When a part is fetched from outside, stops waiting for offline site members that were assigned to it.
    fn note_takeover(&mut self, node: u32, holder: u32, rollout: RolloutId, part: u32) {
        let giver = self.machines[holder as usize].id;
        let Some(fetch) = self.machines[node as usize].fetching.get_mut(&rollout) else { return };
        let mut locality = std::mem::take(&mut fetch.locality);
        if !locality.is_member(&giver) {
            let is_on = |node: &NodeId| {
                self.fleet.index_of(*node).is_some_and(|index| self.machines[index as usize].is_on())
            };
            locality.take_over(part, is_on);
        }
        if let Some(fetch) = self.machines[node as usize].fetching.get_mut(&rollout) {
            fetch.locality = locality;
        }
    }

    /// Machines of a site that had a part at some time.
    fn near_holders(&self, work: &Work, part: u32, locality: &Locality) -> Vec<u32> {
        let holders = self.transfers.holders.get(&(work.rollout, payload_bytes(work)));
        let near = locality.members().filter_map(|node| self.fleet.index_of(*node));
        holders
            .and_then(|parts| parts.get(part as usize))
            .map_or_else(Vec::new, |holders| holders.among(near))
    }

    /// Samples partial and complete holders of a part and picks the fastest available one.
    fn choose_source(&mut self, node: u32, work: &Work, part: u32) -> SourceChoice {
        let mut rng = self.machines[node as usize].rng().split("ask", u64::from(part) ^ self.now.0);
        let mut candidates = Vec::with_capacity(2 * CANDIDATES_MAX);
        let blob = (work.rollout, payload_bytes(work));
        if let Some(holders) = self.transfers.holders.get(&blob).and_then(|parts| parts.get(part as usize)) {
            let order = &holders.order;
            candidates.extend((0..CANDIDATES_MAX.min(order.len())).map(|_| order[rng.index(order.len())]));
        }
        if let Some(fetch) = self.machines[node as usize].fetching.get(&work.rollout) {
            let named = &fetch.holders;
            let named = (0..CANDIDATES_MAX.min(named.len())).map(|_| named[rng.index(named.len())]);
            candidates.extend(named.filter_map(|holder| self.fleet.index_of(holder)));
        }
        if self.has_overlay(node) {
            candidates = self.named_holders(node, work.rollout);
            rng.shuffle(&mut candidates);
        }
        let fetch = self.machines[node as usize].fetching.get(&work.rollout);
        let locality = fetch.map(|fetch| &fetch.locality).filter(|locality| !locality.is_alone());
        let mut may_fetch_outside = true;
        if let Some(locality) = locality {
            let near = self.near_holders(work, part, locality);
            candidates.extend((0..CANDIDATES_MAX.min(near.len())).map(|_| near[rng.index(near.len())]));
            let is_near = |holder: &u32| locality.is_member(&self.machines[*holder as usize].id);
            let inside =
                candidates.iter().any(|holder| is_near(holder) && self.serves(*holder, node, work, part));
            may_fetch_outside = locality.allows(time(self.now), part, inside);
        }
        let mut answer = SourceChoice::Nobody;
        let mut fastest = 0;
        for holder in candidates {
            if holder == node || !self.serves(holder, node, work, part) {
                continue;
            }
            let is_near = |locality: &Locality| locality.is_member(&self.machines[holder as usize].id);
            if !may_fetch_outside && !locality.is_some_and(is_near) {
                answer = if matches!(answer, SourceChoice::Nobody) { SourceChoice::Busy } else { answer };
                continue;
            }
            let sends = self.transfers.flows.upload_count(holder);
            // The agent ranks peers by observed speed, so pick the largest share of an uplink.
            let share = self.links.rates(holder).0 / (sends as u64 + 1);
            if sends < SENDS_MAX && share >= fastest {
                answer = SourceChoice::From(holder, share);
                fastest = share;
            } else if matches!(answer, SourceChoice::Nobody) {
                answer = SourceChoice::Busy;
            }
        }
        answer
    }

    fn serves(&self, holder: u32, to: u32, work: &Work, part: u32) -> bool {
        let machine = &self.machines[holder as usize];
        machine.is_on()
            && (!self.has_overlay(to) || self.listens_to(holder, to))
            && !self.withholds(holder)
            && self.links.can_transfer(holder, to)
            && machine.slots.get(&work.component).is_some_and(|slots| {
                slots.serves(work.rollout, work.tree)
                    || slots
                        .parts
                        .get(&work.rollout)
                        .is_some_and(|parts| parts.bytes() == payload_bytes(work) && parts.has(part))
            })
    }

    fn back_off(&mut self, node: u32, rollout: RolloutId, busy: bool) {
        let machine = &mut self.machines[node as usize];
        let Some(fetch) = machine.fetching.get_mut(&rollout) else { return };
        let pause = if busy {
            fetch.busy_tries = (fetch.busy_tries + 1).min(3);
            BUSY_MILLISECONDS << fetch.busy_tries
        } else {
            fetch.tries += 1;
            RETRY_MILLISECONDS
        };
        if fetch.tries > RETRIES_MAX {
            machine.fetching.remove(&rollout);
            let outcome = Err(DriverError::Unreachable("no holder answered".to_owned()));
            self.deliver(node, Input::Stored { rollout, outcome });
            return;
        }
        let pause = if busy { machine.rng().between(pause / 2, pause) } else { pause };
        self.schedule_fetch(self.now.after_milliseconds(pause), node, rollout);
    }

    /// Queues a poll for each flow that now finishes earlier.
    fn reschedule_flows(&mut self) {
        for (flow, at) in self.transfers.flows.take_rescheduled() {
            if let Some(to) = self.transfers.flows.get(flow).map(|flow| flow.to) {
                self.push(at, to, SimEvent::Flow { flow });
            }
        }
    }

    pub(super) fn poll_flow(&mut self, id: FlowId) {
        match self.transfers.flows.poll(self.now, id) {
            FlowPoll::Stale => {}
            FlowPoll::Pending(at) => {
                if let Some(to) = self.transfers.flows.get(id).map(|flow| flow.to) {
                    self.push(at, to, SimEvent::Flow { flow: id });
                }
            }
            FlowPoll::Done(flow) => {
                self.reschedule_flows();
                let bytes = flow.transferred_bytes();
                self.count_transfer(flow.from, flow.to, flow.payload.rollout, bytes);
                let node = flow.to;
                let at = self.now.after_micros(self.links.latency_micros(flow.from, node));
                let boot = self.machines[node as usize].boot;
                let part =
                    PartDelivery { rollout: flow.payload.rollout, part: flow.payload.part, bytes, flow: id };
                self.push(at, node, SimEvent::Part { node, boot, part: Box::new(part) });
            }
        }
    }

    fn count_transfer(&mut self, from: u32, to: u32, rollout: RolloutId, bytes: u64) {
        self.counters.payload_bytes += bytes;
        self.last_transfer = self.now;
        let from_publisher = self.narrator.publisher(rollout) == Some(from);
        if from_publisher {
            self.counters.publisher_bytes += bytes;
        }
        self.recorder.payload(self.now, bytes, from_publisher);
        let zones = (self.links.zone(from), self.links.zone(to));
        self.transfers.traffic.count((from, zones.0), (to, zones.1), bytes);
    }

    /// Handles the arrival of all or some of a part.
    pub(super) fn on_part_delivery(&mut self, node: u32, boot: u32, delivery: PartDelivery) {
        if !self.is_same_boot(node, boot) {
            return;
        }
        let machine = &mut self.machines[node as usize];
        let PartDelivery { rollout, part, bytes, flow } = delivery;
        let Some(fetch) = machine.fetching.get_mut(&rollout) else { return };
        fetch.flows.remove(&flow);
        fetch.locality.record_progress(time(self.now));
        let component = fetch.work.component.clone();
        if machine.disk.rejects_files() {
            return self.fail_fetch_on_disk_error(node, rollout);
        }
        let slots = machine.slots_of(&component);
        let Some(parts) = slots.parts.get_mut(&rollout) else { return };
        parts.add_received(part, bytes);
        if parts.remaining_bytes(part) == 0 {
            parts.mark_complete(part);
            let bytes = parts.bytes();
            let count = parts.count();
            let none = || vec![PartHolders::default(); count as usize];
            self.transfers.holders.entry((rollout, bytes)).or_insert_with(none)[part as usize].add(node);
        }
        if let Some(fetch) = self.machines[node as usize].fetching.get_mut(&rollout)
            && self.now.milliseconds_since(fetch.reported_at) >= RECEIVING_EVERY.0
        {
            fetch.reported_at = self.now;
            self.checkers.on_receiving(self.now, node, rollout);
            self.deliver(node, Input::Receiving(rollout));
        }
        self.request_parts(node, boot, rollout);
    }

    /// Fails a download because the disk rejects writes. Received parts are kept.
    fn fail_fetch_on_disk_error(&mut self, node: u32, rollout: RolloutId) {
        let full = self.machines[node as usize].disk.is_full();
        let Some(fetch) = self.machines[node as usize].fetching.remove(&rollout) else { return };
        fetch.flows.into_iter().for_each(|(id, _)| self.abort_flow(id));
        let outcome = Err(if full {
            DriverError::NoSpace("no space left on device".to_owned())
        } else {
            DriverError::Local("the disk refuses writes".to_owned())
        });
        self.deliver(node, Input::Stored { rollout, outcome });
    }

    /// Aborts a flow, keeping the bytes received and scheduling a retry for the rest.
    fn abort_flow(&mut self, id: FlowId) {
        let Some(flow) = self.transfers.flows.end(self.now, id) else { return };
        self.reschedule_flows();
        let node = flow.to;
        let PartId { rollout, part } = flow.payload;
        self.count_transfer(flow.from, node, rollout, flow.transferred_bytes());
        let machine = &mut self.machines[node as usize];
        for slots in machine.slots.values_mut() {
            if let Some(parts) = slots.parts.get_mut(&rollout) {
                parts.add_received(part, flow.transferred_bytes());
            }
        }
        if let Some(fetch) = machine.fetching.get_mut(&rollout) {
            fetch.flows.remove(&id);
            self.schedule_fetch(self.now.after_milliseconds(RETRY_MILLISECONDS), node, rollout);
        }
    }

    /// Aborts a crashed machine's uploads and downloads.
    pub(super) fn abort_flows_of(&mut self, node: u32) {
        for id in self.transfers.flows.of(node) {
            self.abort_flow(id);
        }
        for slots in self.machines[node as usize].slots.values_mut() {
            slots.parts.values_mut().for_each(BlobParts::crash);
        }
    }

    /// Aborts flows between machines that can no longer reach each other.
    pub(super) fn abort_cut_flows(&mut self) {
        let cut = self.transfers.flows.all().filter(|(_, flow)| !self.links.can_transfer(flow.from, flow.to));
        let cut: Vec<FlowId> = cut.map(|(id, _)| id).collect();
        cut.into_iter().for_each(|id| self.abort_flow(id));
    }

    pub(super) fn finish_fetch(&mut self, node: u32, boot: u32, rollout: RolloutId) {
        if !self.is_same_boot(node, boot) {
            return;
        }
        let machine = &mut self.machines[node as usize];
        let Some(fetch) = machine.fetching.get(&rollout) else { return };
        if machine.disk.rejects_files() {
            return self.fail_fetch_on_disk_error(node, rollout);
        }
        let component = fetch.work.component.clone();
        machine.fetching.remove(&rollout);
        let slots = machine.slots_of(&component);
        slots.blobs.insert(rollout);
        slots.parts.remove(&rollout);
        self.deliver(node, Input::Stored { rollout, outcome: Ok(()) });
    }
}
