//! The event loop of the spread simulation. It drives each machine's download and serving side as the agent does.

use std::sync::Arc;

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::time::Time;
use groundswell_protocol::transfer::download::{Action, Download, DownloadEvent};
use groundswell_protocol::transfer::groups::{GroupSet, group_range};
use groundswell_protocol::transfer::locality::INITIAL_SITE_PEERS_MAX;
use groundswell_protocol::transfer::news::{NEWS_INTERVAL, News};
use groundswell_protocol::transfer::serving::Holding;
use groundswell_protocol::transfer::upload::{HolderRole, Serve};
use groundswell_protocol::transfer::wire::{Answer, Ask};
use groundswell_protocol::transfer::{PieceHashes, PieceSet};

use super::content::Content;
use super::machine::SpreadMachine;
use super::topology::{PUBLISHER, Topology, index_of};
use super::uplink::{Burst, StreamFrame, StreamId};
use super::{Plan, SpreadError, SpreadOutcome};
use crate::generator::{Generator, mix};
use crate::time::Moment;
use crate::world::queue::{Queue, WORLD};

/// Minimum interval between `Alive` events per peer, as in the agent.
const ALIVE_MICROS: u64 = 50_000;

/// Incoming streams per machine, as in the agent. The least recently used is evicted.
const ANSWERED_MAX: usize = 128;

/// Timeout for opening a stream to an offline machine.
const OPENING_MICROS: u64 = 10_000_000;

/// A run counts as stalled after this multiple of the lower bound, plus [`GRACE_MICROS`].
const TIME_LIMIT_FACTOR: u64 = 50;
const GRACE_MICROS: u64 = 60_000_000;

const EVENTS_PER_REPORT: u64 = 1 << 16;

pub(super) enum SimEvent {
    UplinkFree(u32),
    Wake(u32),
    News(u32),
    Arrives(Box<Arrival>),
    /// A machine notices that its streams with another are gone.
    Lost {
        at: u32,
        peer: u32,
        epoch: u32,
    },
    /// A random machine goes offline.
    Departure,
    Returns(u32),
}

pub(super) struct Arrival {
    from: u32,
    to: u32,
    epoch: u32,
    frames: Vec<StreamFrame>,
}

pub(super) struct SpreadRun<'a> {
    pub(super) plan: &'a Plan,
    pub(super) topology: Topology,
    pub(super) machines: Vec<SpreadMachine>,
    pub(super) now: u64,
    /// Machines that still lack pieces.
    pub(super) incomplete: u32,
    pub(super) departures: u64,
    pub(super) rng: Generator,
    queue: Queue<SimEvent>,
    content: Content,
    hashes: Arc<PieceHashes>,
    pieces_received: u64,
    wasted: u64,
    message_bytes: u64,
    entered: Vec<u64>,
    /// When the link into each site becomes free.
    sites_free: Vec<u64>,
    events: u64,
    fingerprint: u64,
}

impl<'a> SpreadRun<'a> {
    pub(super) fn new(plan: &'a Plan) -> Self {
        let content = Content::new(plan.bytes);
        let hashes = Arc::new(content.piece_hashes());
        let pieces = hashes.pieces();
        let topology = Topology::new(plan);
        let held = |node| if node == PUBLISHER { PieceSet::all(pieces) } else { PieceSet::none(pieces) };
        let machines = (0..=plan.nodes).map(|node| SpreadMachine::new(held(node))).collect();
        let rng = Generator::new(plan.seed).split("churn", 0);
        let sites = vec![0; plan.sites as usize];
        Self {
            plan,
            topology,
            machines,
            now: 0,
            incomplete: plan.nodes,
            departures: 0,
            rng,
            queue: Queue::default(),
            content,
            hashes,
            pieces_received: 0,
            wasted: 0,
            message_bytes: 0,
            entered: sites.clone(),
            sites_free: sites,
            events: 0,
            fingerprint: plan.seed,
        }
    }

    pub(super) fn play(mut self, watch: &mut dyn FnMut(u64)) -> Result<SpreadOutcome, SpreadError> {
        if self.plan.sites > 0 && self.plan.labelled {
            for node in 1..=self.plan.nodes {
                let site = self.topology.site_members(node);
                self.machines[node as usize].serving.upload.set_site(&site);
            }
        }
        for node in 1..=self.plan.nodes {
            self.start_download(node);
        }
        self.plan_departure();
        let bound = self.plan.bound_micros();
        let limit = bound.saturating_mul(TIME_LIMIT_FACTOR).saturating_add(GRACE_MICROS);
        let wanted = u64::from(self.plan.nodes) * u64::from(self.hashes.pieces());
        while self.incomplete > 0 {
            let next = self.queue.pop().filter(|(at, _)| at.0 <= limit);
            let Some((at, event)) = next else {
                return Err(SpreadError::Stalled { left: self.incomplete, milliseconds: self.now / 1000 });
            };
            self.now = at.0;
            self.events += 1;
            if self.events.is_multiple_of(EVENTS_PER_REPORT) {
                watch(self.pieces_received * 1000 / wanted.max(1));
            }
            self.dispatch(event);
        }
        let mut took: Vec<u64> = self.machines.iter().filter_map(|machine| machine.took).collect();
        took.sort_unstable();
        Ok(SpreadOutcome {
            micros: took.last().copied().unwrap_or(0),
            median_micros: took.get(took.len() / 2).copied().unwrap_or(0),
            bound_micros: bound,
            publisher_bytes: self.machines[PUBLISHER as usize].payload_sent,
            wasted_bytes: self.wasted,
            message_bytes: self.message_bytes,
            entered: self.entered,
            departures: self.departures,
            events: self.events,
            fingerprint: self.fingerprint,
        })
    }

    /// Starts a machine's download from its linked peers and some site members.
    pub(super) fn start_download(&mut self, node: u32) {
        let hashes = self.hashes.clone();
        let me = self.topology.node_id(node);
        let machine = &mut self.machines[node as usize];
        if machine.held.is_full() {
            return;
        }
        let seed = mix(self.plan.seed ^ mix(u64::from(node) << 32 | u64::from(machine.boot)));
        let blob = hashes.blob();
        let bytes = hashes.bytes();
        // A returning machine has the piece hashes on disk with its pieces.
        let hashes = (machine.held.held() > 0).then_some(hashes);
        let mut download = Download::new(me, blob, bytes, machine.held.clone(), hashes, seed);
        if self.plan.sites > 0 && self.plan.labelled {
            download = download.with_site(Time(self.now / 1000), &self.topology.site_members(node));
        }
        let near = download.initial_site_peers(INITIAL_SITE_PEERS_MAX);
        self.machines[node as usize].download = Some(download);
        let linked: Vec<NodeId> = self
            .topology
            .links(node)
            .iter()
            .filter(|other| self.is_online(**other))
            .map(|other| self.topology.node_id(*other))
            .collect();
        for peer in linked.into_iter().chain(near) {
            self.drive_download(node, DownloadEvent::PeerFound { peer, hinted: true });
        }
    }

    pub(super) fn is_online(&self, node: u32) -> bool {
        self.machines[node as usize].is_online
    }

    pub(super) fn push(&mut self, at: u64, source: u32, event: SimEvent) {
        self.queue.push(Moment(at), source, event);
    }

    fn dispatch(&mut self, event: SimEvent) {
        match event {
            SimEvent::UplinkFree(node) => {
                self.machines[node as usize].uplink.is_busy = false;
                self.send(node);
            }
            SimEvent::Wake(node) => {
                let machine = &mut self.machines[node as usize];
                if machine.wakes_at <= self.now {
                    machine.wakes_at = u64::MAX;
                    self.drive_download(node, DownloadEvent::Wake);
                }
            }
            SimEvent::News(node) => self.send_news(node),
            SimEvent::Arrives(arrival) => self.on_arrival(*arrival),
            SimEvent::Lost { at, peer, epoch } => self.on_disconnect(at, peer, epoch),
            SimEvent::Departure => self.depart_random(),
            SimEvent::Returns(node) => self.rejoin(node),
        }
    }

    fn on_arrival(&mut self, arrival: Arrival) {
        let Arrival { from, to, epoch, frames: what } = arrival;
        if !self.is_online(to) || epoch != self.epoch(from, to) {
            return;
        }
        // First close any streams left from an earlier boot.
        for answers in [false, true] {
            if let Some(earlier) =
                self.machines[to as usize].uplink.epoch((from, answers)).filter(|at| *at != epoch)
            {
                self.on_disconnect(to, from, earlier);
            }
        }
        let peer = self.topology.node_id(from);
        if what.is_empty() {
            return self.on_fragment(from, to);
        }
        for what in what {
            match what {
                StreamFrame::Ask(ask) => self.on_ask(from, to, ask),
                StreamFrame::Answer(answer) => {
                    self.drive_download(to, DownloadEvent::Answered { peer, answer });
                }
                StreamFrame::Payload { serve, group, is_first, .. } => {
                    self.on_payload(from, to, &serve, group, is_first);
                }
            }
        }
    }

    /// Part of a long message arrived, which shows that its sender is alive.
    fn on_fragment(&mut self, from: u32, to: u32) {
        let notified_at = self.machines[to as usize].alive_at.entry(from).or_default();
        if self.now >= *notified_at + ALIVE_MICROS {
            *notified_at = self.now;
            self.drive_download(to, DownloadEvent::Alive { peer: self.topology.node_id(from) });
        }
    }

    fn on_payload(&mut self, from: u32, to: u32, serve: &Serve, group: Option<u8>, is_first: bool) {
        let (blob, piece) = serve.piece;
        let answer = match group {
            None => Answer::Piece { blob, piece, data: self.content.piece(piece).to_vec() },
            Some(group) => {
                let values = if is_first { self.content.values(piece) } else { Vec::new() };
                Answer::Group { blob, piece, group, values, data: self.content.group(piece, group) }
            }
        };
        if let Some(site) = self.topology.site(to).filter(|_| !self.topology.same_site(from, to)) {
            self.entered[site as usize] += answer.payload_bytes();
        }
        let peer = self.topology.node_id(from);
        self.fingerprint = mix(self.fingerprint
            ^ mix(self.now)
            ^ (u64::from(from) << 40 ^ u64::from(to) << 20 ^ u64::from(piece)));
        if self.machines[to as usize].download.is_none() {
            self.wasted += answer.payload_bytes();
        }
        self.drive_download(to, DownloadEvent::Answered { peer, answer });
    }

    /// Passes an event to a machine's download and carries out the actions.
    pub(super) fn drive_download(&mut self, node: u32, event: DownloadEvent) {
        let now = Time(self.now / 1000);
        let Some(download) = &mut self.machines[node as usize].download else { return };
        let mut actions = Vec::new();
        download.handle(now, event, &mut actions);
        let deadline = download.next_deadline();
        for action in actions {
            match action {
                Action::Send { peer, ask } => {
                    self.send_frame(node, (index_of(&peer), false), StreamFrame::Ask(ask));
                }
                Action::StorePiece { piece, .. } => self.store_piece(node, piece),
                Action::AdvertisePartial(partial) => self.note_news(node, |news| news.add_partial(partial)),
                Action::Wasted { bytes, .. } => self.wasted += bytes,
                Action::Complete => self.complete(node),
                Action::StoreHashes(_) | Action::Corrupt { .. } => {}
            }
        }
        let machine = &mut self.machines[node as usize];
        if let Some(at) = deadline.map(|deadline| (deadline.0 * 1000).max(self.now))
            && at < machine.wakes_at
        {
            machine.wakes_at = at;
            self.push(at, node, SimEvent::Wake(node));
        }
    }

    fn complete(&mut self, node: u32) {
        let machine = &mut self.machines[node as usize];
        machine.download = None;
        machine.took = Some(self.now - machine.away);
        self.incomplete -= 1;
    }

    fn store_piece(&mut self, node: u32, piece: u32) {
        self.pieces_received += 1;
        let machine = &mut self.machines[node as usize];
        machine.held.insert(piece);
        self.note_news(node, |news| news.add_complete(piece));
    }

    fn note_news(&mut self, node: u32, note: impl FnOnce(&mut News)) {
        let machine = &mut self.machines[node as usize];
        let is_first = machine.news.is_empty();
        note(&mut machine.news);
        if is_first {
            let at = machine.news_at.max(self.now);
            self.push(at, node, SimEvent::News(node));
        }
    }

    /// Announces new pieces to the subscribers that lack them.
    fn send_news(&mut self, node: u32) {
        let machine = &mut self.machines[node as usize];
        machine.news_at = self.now + NEWS_INTERVAL.0 * 1000;
        let news = std::mem::take(&mut machine.news);
        if !machine.is_online {
            return;
        }
        let blob = self.hashes.blob();
        let interested: Vec<NodeId> = machine.serving.interested(&blob).collect();
        for peer in interested {
            let download = self.machines[node as usize].download.as_ref();
            let has = |piece| download.is_some_and(|download| download.peer_has_piece(&peer, piece));
            for answer in news.answers(blob, has) {
                self.enqueue(node, (index_of(&peer), true), StreamFrame::Answer(answer));
            }
        }
        self.send(node);
    }

    fn on_ask(&mut self, from: u32, at: u32, ask: Ask) {
        let peer = self.topology.node_id(from);
        if let Ask::Subscribe { .. } = ask {
            self.drive_download(at, DownloadEvent::PeerFound { peer, hinted: false });
        }
        self.touch_stream(from, at);
        let is_complete = self.machines[at as usize].held.is_full() && self.topology.same_site(from, at);
        if let Some(brings) = ask.lease_reply_when_complete(self.topology.node_id(at)).filter(|_| is_complete)
        {
            self.send_frame(at, (from, false), StreamFrame::Ask(brings));
        } else if ask.is_lease_message() {
            self.drive_download(at, DownloadEvent::LeaseMessage { peer, ask: ask.clone() });
        }
        let now = Time(self.now / 1000);
        let machine = &mut self.machines[at as usize];
        let role = if at == PUBLISHER { HolderRole::Origin } else { HolderRole::Relay };
        let answer = match ask {
            Ask::Hashes { page, blob } => {
                Some(if machine.download.as_ref().is_none_or(|download| download.piece_hashes().is_some()) {
                    Answer::hash_page(&self.hashes, page)
                } else {
                    Answer::NotHere { blob }
                })
            }
            ask => {
                let part = match (&ask, &machine.download) {
                    (Ask::Request { piece, .. }, Some(download)) => download.held_groups(*piece),
                    _ => GroupSet::NONE,
                };
                let holding = Holding { bytes: self.hashes.bytes(), pieces: &machine.held, part, role };
                machine.serving.on_ask(now, peer, ask, Some(holding))
            }
        };
        let has = matches!(answer, Some(Answer::Have(_)));
        if let Some(answer) = answer {
            self.enqueue(at, (from, true), StreamFrame::Answer(answer));
        }
        let blob = self.hashes.blob();
        let partial =
            self.machines[at as usize].download.as_ref().filter(|_| has).map(Download::rare_partial_pieces);
        for answer in partial.unwrap_or_default().answers(blob, |_| false) {
            self.enqueue(at, (from, true), StreamFrame::Answer(answer));
        }
        self.serve(at);
        self.send(at);
    }

    /// Marks an incoming stream as used, and evicts the idlest if there are too many.
    fn touch_stream(&mut self, from: u32, at: u32) {
        let machine = &mut self.machines[at as usize];
        if machine.answered.insert(from, self.now).is_some() || machine.answered.len() <= ANSWERED_MAX {
            return;
        }
        let idlest =
            machine.answered.iter().filter(|(peer, _)| **peer != from).min_by_key(|(_, used)| **used);
        let Some(idlest) = idlest.map(|(peer, _)| *peer) else { return };
        machine.answered.remove(&idlest);
        machine.uplink.close((idlest, true));
        machine.serving.on_disconnect(self.topology.node_id(idlest));
        let epoch = self.epoch(at, idlest);
        let noticed = self.now + self.topology.latency(at, idlest);
        self.push(noticed, at, SimEvent::Lost { at: idlest, peer: at, epoch });
    }

    /// Queues the pieces that are due on their streams.
    pub(super) fn serve(&mut self, node: u32) {
        let now = Time(self.now / 1000);
        while let Some(serve) = self.machines[node as usize].serving.upload.next(now) {
            let to = (index_of(&serve.peer), true);
            self.enqueue_payload(node, to, serve);
            self.count_sent(node, to);
        }
    }

    fn enqueue_payload(&mut self, node: u32, to: StreamId, serve: Serve) {
        let (blob, piece) = serve.piece;
        if serve.share.groups == GroupSet::all(self.content.length(piece)) && !serve.as_groups {
            let frame = StreamFrame::Payload { serve, group: None, is_first: true, is_last: true };
            return self.enqueue(node, to, frame);
        }
        let groups: Vec<u8> = serve.share.groups.iter().collect();
        for (number, group) in (1..).zip(&groups) {
            let is_first = number == 1 && !serve.share.has_values;
            let is_last = number == groups.len();
            self.enqueue(node, to, StreamFrame::Payload { serve, group: Some(*group), is_first, is_last });
        }
        if !serve.share.completes {
            self.enqueue(node, to, StreamFrame::Answer(Answer::NoMore { blob, piece }));
        }
    }

    fn count_sent(&mut self, node: u32, to: StreamId) -> bool {
        let machine = &mut self.machines[node as usize];
        let mut any = false;
        while let Some(serve) = machine.uplink.take_sent(to) {
            let length = self.content.length(serve.piece.1);
            machine.payload_sent += u64::from(serve.share.groups.bytes(length));
            machine.serving.sent(serve, true);
            any = true;
        }
        any
    }

    fn send_frame(&mut self, node: u32, to: StreamId, frame: StreamFrame) {
        self.enqueue(node, to, frame);
        self.send(node);
    }

    /// Queues a frame, opening the stream if necessary.
    fn enqueue(&mut self, node: u32, to: StreamId, frame: StreamFrame) {
        let epoch = self.epoch(node, to.0);
        if self.machines[node as usize].uplink.epoch(to).is_none() {
            let linked = to.1 || self.topology.are_linked(node, to.0);
            let trips = if linked { 0 } else { 2 * self.topology.latency(node, to.0) };
            self.machines[node as usize].uplink.open(to, self.now + trips, epoch);
            if !self.is_online(to.0) {
                let noticed = self.now + OPENING_MICROS;
                self.push(noticed, node, SimEvent::Lost { at: node, peer: to.0, epoch });
            }
        }
        let payload = match &frame {
            StreamFrame::Payload { serve, group, .. } => {
                let length = self.content.length(serve.piece.1);
                group.and_then(|group| group_range(length, group)).map_or(length, |(_, length)| length)
            }
            StreamFrame::Ask(_) | StreamFrame::Answer(_) => 0,
        };
        let weight = frame.overhead_bytes();
        self.message_bytes += weight;
        self.machines[node as usize].uplink.push(to, u64::from(payload) + weight, frame);
    }

    /// The sum of both machines' boot counts. A stream is valid only within one epoch.
    pub(super) fn epoch(&self, one: u32, other: u32) -> u32 {
        self.machines[one as usize].boot + self.machines[other as usize].boot
    }

    /// Sends a burst if the uplink is free.
    pub(super) fn send(&mut self, node: u32) {
        let machines = &mut self.machines;
        if machines[node as usize].uplink.is_busy || !machines[node as usize].is_online {
            return;
        }
        let mut uplink = std::mem::take(&mut machines[node as usize].uplink);
        let own_boot = machines[node as usize].boot;
        let burst = uplink.burst(|to, epoch| {
            machines[to as usize].is_online && machines[to as usize].boot + own_boot == epoch
        });
        uplink.is_busy = burst.is_some();
        machines[node as usize].uplink = uplink;
        let Some(Burst { to, bytes, opens_at, epoch, completed: ended }) = burst else { return };
        let free = self.now + (bytes * 1_000_000).div_ceil(self.plan.upload);
        self.push(free, node, SimEvent::UplinkFree(node));
        let mut at = free.max(opens_at) + self.topology.latency(node, to.0);
        if let Some(rate) = self.plan.site_line
            && let Some(site) = self.topology.site(to.0).filter(|_| !self.topology.same_site(node, to.0))
        {
            let free = &mut self.sites_free[site as usize];
            at = at.max(*free) + (bytes * 1_000_000).div_ceil(rate);
            *free = at;
        }
        let arrival = Arrival { from: node, to: to.0, epoch, frames: ended };
        self.push(at, node, SimEvent::Arrives(Box::new(arrival)));
        if self.count_sent(node, to) {
            self.serve(node);
        }
    }

    pub(super) fn plan_departure(&mut self) {
        let in_a_minute = u64::from(self.plan.nodes) * u64::from(self.plan.churn_permille);
        if let Some(pause) = 60_000_000_000_u64.checked_div(in_a_minute) {
            self.push(self.now + pause, WORLD, SimEvent::Departure);
        }
    }
}
