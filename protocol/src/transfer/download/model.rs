//! Test harness: a swarm in virtual time, with message latency, failing peers and limited uplinks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::jitter::Jitter;
use super::*;
use crate::identity::PublicKey;
use crate::transfer::groups::{GroupSet, answers, group_values};
use crate::transfer::piece_hashes::PIECE_BYTES;
use crate::transfer::serving::{Holding, Serving};
use crate::transfer::upload::{Serve, Upload};
use crate::transfer::wire::Have;
use crate::transfer::{TokenBucket, upload};

#[derive(Clone, Copy, Debug)]
pub(super) enum Behaviour {
    Healthy,
    Dies(Time),
    /// Dies without closing its streams.
    Vanishes(Time),
    /// Unreachable between the two times. Messages are delivered afterwards.
    Sleeps(Time, Time),
    /// Downloads but never answers.
    Mute,
    /// Advertises all pieces from this index on and serves none.
    Withholds(u32),
    /// Serves corrupt bytes.
    Corrupts,
}

impl Behaviour {
    fn is_alive(self, now: Time) -> bool {
        match self {
            Self::Dies(at) | Self::Vanishes(at) => now < at,
            _ => true,
        }
    }

    fn awake_at(self, at: Time) -> Time {
        match self {
            Self::Sleeps(from, until) if (from..until).contains(&at) => until,
            _ => at,
        }
    }
}

enum Delivery {
    Ask(Ask),
    Answer(Answer, Option<Serve>),
    Lost,
    /// Part of an answer.
    Fragment,
    UplinkFree,
}

/// How often a receiver is notified of a partly received answer.
const FRAGMENT_INTERVAL: Span = Span::milliseconds(50);

/// Bytes a stream sends per turn.
const QUANTUM: u64 = 4096;

/// Sends answers round-robin by stream. Asks are small and have their own streams, so they bypass it.
struct ModelUplink {
    bytes_per_second: u64,
    /// Queued messages with their unsent byte counts.
    waiting: BTreeMap<NodeId, VecDeque<(u64, Delivery)>>,
    turns: VecDeque<NodeId>,
    is_busy: bool,
    /// When each receiver last got a fragment.
    notified_at: BTreeMap<NodeId, Time>,
    transmitting: Vec<(NodeId, Delivery)>,
    /// End of the current transmission, in microseconds.
    free_at: u64,
}

pub(super) struct ModelMember {
    pub(super) behaviour: Behaviour,
    pub(super) download: Option<Download>,
    pub(super) held: PieceSet,
    pub(super) serving: Serving,
    pub(super) origin: bool,
    pub(super) uploaded: u64,
    pub(super) wasted: u64,
    pub(super) corrupt: BTreeSet<NodeId>,
    uplink: Option<ModelUplink>,
}

pub(super) struct Swarm {
    pub(super) now: Time,
    content: Vec<u8>,
    pub(super) hashes: Arc<PieceHashes>,
    pub(super) members: BTreeMap<NodeId, ModelMember>,
    queue: BTreeMap<(Time, u64), (NodeId, NodeId, Delivery)>,
    posted: u64,
    /// Arrival time of the last message on each stream.
    latest: BTreeMap<(NodeId, NodeId), Time>,
    pub(super) delay: Span,
    pub(super) jitter: Jitter,
    random: u64,
    /// 0 for no sites.
    site_size: usize,
    /// Bytes that entered each site from outside.
    pub(super) crossed: BTreeMap<usize, u64>,
    /// Members that need not finish.
    pub(super) ignored: BTreeSet<NodeId>,
}

pub(super) fn id(number: usize) -> NodeId {
    PublicKey([u8::try_from(number).unwrap() + 1; 32])
}

/// Why a run ended before every receiver was complete.
#[derive(Debug, thiserror::Error)]
pub(super) enum Stall {
    #[error("no events left; {0:?} are incomplete")]
    NoEvents(Vec<NodeId>),
    #[error("{unfinished:?} are not complete after {limit:?}")]
    TooSlow { unfinished: Vec<NodeId>, limit: Span },
}

impl Swarm {
    /// Member 0 is the publisher, and the others download.
    pub(super) fn new(bytes: usize, behaviours: &[Behaviour], seed: u64, rate: Option<u64>) -> Self {
        let content: Vec<u8> =
            (0..bytes.div_ceil(8) as u64).flat_map(|word| [(mix(word) % 251) as u8; 8]).take(bytes).collect();
        let hashes = Arc::new(PieceHashes::of(&content).unwrap());
        let mut swarm = Self {
            now: Time(1000),
            content,
            members: BTreeMap::new(),
            queue: BTreeMap::new(),
            posted: 0,
            latest: BTreeMap::new(),
            delay: Span(5),
            jitter: Jitter::default(),
            random: seed,
            hashes,
            site_size: 0,
            crossed: BTreeMap::new(),
            ignored: BTreeSet::new(),
        };
        for (number, behaviour) in behaviours.iter().enumerate() {
            swarm.add(number, *behaviour, seed, rate);
        }
        swarm
    }

    fn add(&mut self, number: usize, behaviour: Behaviour, seed: u64, rate: Option<u64>) {
        let pieces = self.hashes.pieces();
        let blob = self.hashes.blob();
        let bytes = self.hashes.bytes();
        let origin = number == 0;
        let none = PieceSet::none(pieces);
        let download =
            (!origin).then(|| Download::new(id(number), blob, bytes, none, None, mix(seed ^ number as u64)));
        let member = ModelMember {
            behaviour,
            download,
            held: if origin { PieceSet::all(pieces) } else { PieceSet::none(pieces) },
            serving: Serving::new(Upload::new(rate.map(|rate| TokenBucket::new(rate, self.now)))),
            origin,
            uploaded: 0,
            wasted: 0,
            corrupt: BTreeSet::new(),
            uplink: None,
        };
        self.members.insert(id(number), member);
    }

    fn site_of(&self, member: NodeId) -> usize {
        usize::from(member.0[0] - 1).checked_div(self.site_size).unwrap_or(0)
    }

    /// Splits the members, in order, into fully connected sites of `size`. Site logic is enabled only if `aware`.
    pub(super) fn set_sites(&mut self, size: usize, aware: bool) {
        self.site_size = size;
        let all: Vec<NodeId> = self.members.keys().copied().collect();
        for member in &all {
            let site: Vec<NodeId> =
                all.iter().copied().filter(|other| self.site_of(*other) == self.site_of(*member)).collect();
            let now = self.now;
            if aware {
                self.member(*member).serving.upload.set_site(&site);
            }
            if let Some(download) = self.member(*member).download.take() {
                let download = if aware { download.with_site(now, &site) } else { download };
                self.member(*member).download = Some(download);
            }
            for other in site.iter().filter(|other| *other != member) {
                self.event(*member, DownloadEvent::PeerFound { peer: *other, hinted: true });
            }
        }
    }

    pub(super) fn set_budget(&mut self, permille: u32) {
        let blob = (self.hashes.blob(), self.hashes.bytes());
        let egress = &mut self.member(id(0)).serving.upload.egress;
        egress.set(Digest([1; 32]), permille, &[blob]).unwrap();
    }

    pub(super) fn announce_publisher(&mut self) {
        let all: Vec<NodeId> = self.members.keys().copied().filter(|member| *member != id(0)).collect();
        all.into_iter()
            .for_each(|member| self.event(member, DownloadEvent::PeerFound { peer: id(0), hinted: true }));
    }

    fn is_alive(&self, member: NodeId) -> bool {
        self.members.get(&member).is_some_and(|member| member.behaviour.is_alive(self.now))
    }

    /// When a member handles a message that arrives at `at`, allowing for stalls.
    fn awake_at(&self, member: NodeId, at: Time) -> Time {
        let at = self.members.get(&member).map_or(at, |member| member.behaviour.awake_at(at));
        self.jitter.awake_at(member.0[0], at)
    }

    pub(super) fn set_uplink(&mut self, number: usize, bytes_per_second: u64) {
        let uplink = ModelUplink {
            bytes_per_second,
            waiting: BTreeMap::new(),
            turns: VecDeque::new(),
            is_busy: false,
            notified_at: BTreeMap::new(),
            transmitting: Vec::new(),
            free_at: 0,
        };
        self.member(id(number)).uplink = Some(uplink);
    }

    fn post(&mut self, from: NodeId, to: NodeId, delivery: Delivery) {
        if let Delivery::Answer(..) = delivery
            && let Some(uplink) = self.members.get_mut(&from).and_then(|member| member.uplink.as_mut())
        {
            let waiting = uplink.waiting.entry(to).or_default();
            if waiting.is_empty() {
                uplink.turns.push_back(to);
            }
            let bytes = match &delivery {
                Delivery::Answer(answer, _) if answer.payload_bytes() > 0 => answer.payload_bytes(),
                _ => 100,
            };
            waiting.push_back((bytes, delivery));
            if !uplink.is_busy {
                self.transmit(from);
            }
            return;
        }
        self.schedule_delivery(from, to, delivery);
    }

    /// Sends one quantum from the next stream.
    fn transmit(&mut self, from: NodeId) {
        let now = self.now;
        let Some(uplink) = self.members.get_mut(&from).and_then(|member| member.uplink.as_mut()) else {
            return;
        };
        let Some(to) = uplink.turns.pop_front() else { return };
        let waiting = uplink.waiting.entry(to).or_default();
        let mut used = 0;
        while let Some((left, _)) = waiting.front_mut().filter(|_| used < QUANTUM) {
            let part = (*left).min(QUANTUM - used);
            *left -= part;
            used += part;
            if *left == 0 {
                uplink.transmitting.extend(waiting.pop_front().map(|(_, delivery)| (to, delivery)));
            }
        }
        if !waiting.is_empty() {
            uplink.turns.push_back(to);
            let notified_at = uplink.notified_at.entry(to).or_default();
            if now.since(*notified_at) >= FRAGMENT_INTERVAL {
                *notified_at = now;
                uplink.transmitting.push((to, Delivery::Fragment));
            }
        }
        uplink.free_at = uplink.free_at.max(now.0 * 1000) + used * 1_000_000 / uplink.bytes_per_second;
        let free = Time(uplink.free_at.div_ceil(1000));
        uplink.is_busy = true;
        let free = self.awake_at(from, free);
        self.posted += 1;
        self.queue.insert((free, self.posted), (from, from, Delivery::UplinkFree));
    }

    fn schedule_delivery(&mut self, from: NodeId, to: NodeId, delivery: Delivery) {
        self.random = self.random.wrapping_add(1);
        let at = self.now + self.delay + Span(mix(self.random) % 3) + self.jitter.delay(self.random);
        // Keep each stream in order.
        let latest = self.latest.get(&(from, to)).copied().unwrap_or_default();
        let at = self.awake_at(to, at.max(latest));
        self.latest.insert((from, to), at);
        self.posted += 1;
        self.queue.insert((at, self.posted), (from, to, delivery));
    }

    pub(super) fn event(&mut self, at: NodeId, event: DownloadEvent) {
        if !self.is_alive(at) {
            return;
        }
        let mut actions = Vec::new();
        let now = self.now;
        let Some(member) = self.members.get_mut(&at) else { return };
        let Some(download) = &mut member.download else { return };
        download.handle(now, event, &mut actions);
        for action in actions {
            match action {
                Action::Send { peer, ask } => self.post(at, peer, Delivery::Ask(ask)),
                Action::StorePiece { piece, data, .. } => self.keep(at, piece, &data),
                Action::AdvertisePartial(partial) => {
                    let blob = self.hashes.blob();
                    self.notify_subscribers(
                        at,
                        &Answer::News { blob, gained: Vec::new(), partial: vec![partial] },
                    );
                }
                Action::Wasted { bytes, .. } => self.member(at).wasted += bytes,
                Action::Corrupt { peer } => assert!(self.member(at).corrupt.insert(peer), "named twice"),
                Action::StoreHashes(hashes) => assert_eq!(hashes, self.hashes),
                Action::Complete => {}
            }
        }
    }

    pub(super) fn member(&mut self, member: NodeId) -> &mut ModelMember {
        self.members.get_mut(&member).unwrap()
    }

    fn keep(&mut self, at: NodeId, piece: u32, data: &[u8]) {
        let from = piece as usize * PIECE_BYTES as usize;
        assert_eq!(data, &self.content[from..from + data.len()], "only right bytes are kept");
        let blob = self.hashes.blob();
        assert!(self.member(at).held.insert(piece), "a piece is kept once");
        self.notify_subscribers(at, &Answer::News { blob, gained: vec![piece], partial: Vec::new() });
    }

    fn notify_subscribers(&mut self, at: NodeId, news: &Answer) {
        let blob = self.hashes.blob();
        let interested: Vec<NodeId> = self.member(at).serving.interested(&blob).collect();
        for peer in interested {
            self.post(at, peer, Delivery::Answer(news.clone(), None));
        }
    }

    fn on_ask(&mut self, from: NodeId, at: NodeId, ask: Ask) {
        let now = self.now;
        let hashes = self.hashes.clone();
        let member = self.member(at);
        match (member.behaviour, &ask) {
            (Behaviour::Withholds(first), Ask::Subscribe { blob }) => {
                let mut pieces = PieceSet::none(hashes.pieces());
                (first..hashes.pieces()).for_each(|piece| assert!(pieces.insert(piece)));
                let have = Have::new(*blob, hashes.bytes(), &pieces, Vec::new());
                return self.post(at, from, Delivery::Answer(Answer::Have(have), None));
            }
            (Behaviour::Withholds(_) | Behaviour::Mute, _) => return,
            _ => {}
        }
        if let Ask::Subscribe { .. } = ask {
            self.event(at, DownloadEvent::PeerFound { peer: from, hinted: false });
        }
        let member = self.member(at);
        let is_complete = member.held.is_full() && !member.origin;
        if let Some(brings) = ask.lease_reply_when_complete(at).filter(|_| is_complete) {
            self.post(at, from, Delivery::Ask(brings));
        } else if ask.is_lease_message() {
            self.event(at, DownloadEvent::LeaseMessage { peer: from, ask: ask.clone() });
        }
        let member = self.member(at);
        let role = if member.origin { upload::HolderRole::Origin } else { upload::HolderRole::Relay };
        let part = match (&ask, &member.download) {
            (Ask::Request { piece, .. }, Some(download)) => download.held_groups(*piece),
            _ => GroupSet::NONE,
        };
        let holding = Holding { bytes: hashes.bytes(), pieces: &member.held, part, role };
        let answer = match ask {
            Ask::Hashes { page, .. } => Some(Answer::hash_page(&hashes, page)),
            ask => member.serving.on_ask(now, from, ask, Some(holding)),
        };
        let has = matches!(answer, Some(Answer::Have(_)));
        if let Some(answer) = answer {
            self.post(at, from, Delivery::Answer(answer, None));
        }
        let blob = self.hashes.blob();
        let partial = self.member(at).download.as_ref().filter(|_| has).map(Download::rare_partial_pieces);
        for answer in partial.unwrap_or_default().answers(blob, |_| false) {
            self.post(at, from, Delivery::Answer(answer, None));
        }
        self.serve(at);
    }

    fn serve(&mut self, at: NodeId) {
        let now = self.now;
        while let Some(serve) = self.member(at).serving.upload.next(now) {
            let answers = self.answers(at, &serve);
            let length: u64 = answers.iter().map(Answer::payload_bytes).sum();
            self.member(at).uploaded += length;
            if self.site_of(at) != self.site_of(serve.peer) {
                *self.crossed.entry(self.site_of(serve.peer)).or_default() += length;
            }
            let has_uplink = self.member(at).uplink.is_some();
            if has_uplink {
                // Like a real stream, whose buffer accepts the write at once.
                self.member(at).serving.sent(serve, true);
            }
            let last = answers.len();
            for (number, answer) in (1..).zip(answers) {
                let sent = (!has_uplink && number == last).then_some(serve);
                self.post(at, serve.peer, Delivery::Answer(answer, sent));
            }
        }
    }

    fn answers(&mut self, at: NodeId, serve: &Serve) -> Vec<Answer> {
        let (blob, piece) = serve.piece;
        if !self.member(at).held.contains(piece) {
            let part = self.member(at).download.as_ref().and_then(|download| download.relay_groups(serve));
            return part.unwrap_or_else(|| vec![Answer::NoMore { blob, piece }]);
        }
        let (offset, length) = piece_range(self.hashes.bytes(), piece).unwrap();
        let from = usize::try_from(offset).unwrap();
        let mut data = self.content[from..from + length as usize].to_vec();
        if matches!(self.member(at).behaviour, Behaviour::Corrupts) {
            data[0] ^= 1;
        }
        answers(serve, data, |data| group_values(offset, data))
    }

    fn deliver(&mut self, from: NodeId, to: NodeId, delivery: Delivery) {
        if let Delivery::Answer(_, Some(serve)) = &delivery {
            let delivered = self.is_alive(to);
            self.member(from).serving.sent(*serve, delivered);
            if self.is_alive(from) {
                self.serve(from);
            }
        }
        if let Delivery::UplinkFree = delivery {
            let uplink = self.members.get_mut(&from).and_then(|member| member.uplink.as_mut());
            let left = uplink.map(|uplink| {
                uplink.is_busy = false;
                std::mem::take(&mut uplink.transmitting)
            });
            if self.is_alive(from) {
                left.into_iter()
                    .flatten()
                    .for_each(|(to, delivery)| self.schedule_delivery(from, to, delivery));
                self.transmit(from);
            }
            return;
        }
        if !self.is_alive(to) {
            if self.members.get(&to).is_some_and(|member| matches!(member.behaviour, Behaviour::Vanishes(_)))
            {
                return;
            }
            if self.members.contains_key(&from) {
                self.member(from).serving.on_disconnect(to);
                self.post(to, from, Delivery::Lost);
            }
            return;
        }
        match delivery {
            Delivery::Ask(ask) => self.on_ask(from, to, ask),
            Delivery::Answer(answer, _) => self.event(to, DownloadEvent::Answered { peer: from, answer }),
            Delivery::Lost => self.event(to, DownloadEvent::Lost { peer: from }),
            Delivery::Fragment => self.event(to, DownloadEvent::Alive { peer: from }),
            Delivery::UplinkFree => {}
        }
    }

    fn next_wake(&self) -> Option<Time> {
        let alive = self.members.iter().filter(|(_, member)| member.behaviour.is_alive(self.now));
        alive
            .filter_map(|(id, member)| {
                let fetch = member.download.as_ref().and_then(Download::next_deadline);
                let next = fetch.into_iter().chain(member.serving.upload.next_deadline()).min()?;
                Some(self.jitter.awake_at(id.0[0], member.behaviour.awake_at(next.max(self.now))))
            })
            .min()
    }

    /// Runs until every live receiver is complete, and returns the elapsed time.
    pub(super) fn run(&mut self, limit: Span) -> Result<Span, Stall> {
        let start = self.now;
        loop {
            if self.unfinished().next().is_none() {
                return Ok(self.now.since(start));
            }
            let mail = self.queue.keys().next().map(|(at, _)| *at);
            let Some(next) = mail.into_iter().chain(self.next_wake()).min() else {
                let unfinished: Vec<NodeId> = self.unfinished().collect();
                return Err(Stall::NoEvents(unfinished));
            };
            self.now = self.now.max(next);
            if self.now.since(start) > limit {
                let unfinished: Vec<NodeId> = self.unfinished().collect();
                return Err(Stall::TooSlow { unfinished, limit });
            }
            if let Some(entry) = self.queue.first_entry().filter(|entry| entry.key().0 <= self.now) {
                let (from, to, delivery) = entry.remove();
                self.deliver(from, to, delivery);
                continue;
            }
            let all: Vec<NodeId> = self.members.keys().copied().collect();
            for member in all {
                if !self.is_alive(member) || self.awake_at(member, self.now) > self.now {
                    continue;
                }
                let due = self.members[&member].download.as_ref().and_then(Download::next_deadline);
                if due.is_some_and(|due| due <= self.now) {
                    self.event(member, DownloadEvent::Wake);
                    let next = self.members[&member].download.as_ref().and_then(Download::next_deadline);
                    assert!(next.is_none_or(|next| next > self.now), "a wake-up must advance the deadline");
                }
                self.serve(member);
            }
        }
    }

    fn unfinished(&self) -> impl Iterator<Item = NodeId> {
        let waits = self.members.iter().filter(|(id, member)| {
            let fetches = member.download.is_some() && !member.held.is_full();
            fetches && member.behaviour.is_alive(self.now) && !self.ignored.contains(id)
        });
        waits.map(|(id, _)| *id)
    }

    /// Payload sent by a member, in thousandths of the blob.
    pub(super) fn permille_from(&self, number: usize) -> u64 {
        self.members[&id(number)].uploaded * 1000 / self.hashes.bytes()
    }
}

pub(super) fn healthy(receivers: usize) -> Vec<Behaviour> {
    vec![Behaviour::Healthy; receivers + 1]
}
