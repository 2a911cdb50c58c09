//! Machines in virtual time, each with an overlay and the least that a driver does. It has no relayed links.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use super::Dice;
use crate::identity::NodeId;
use crate::overlay::message::{Cargo, Channel, Message};
use crate::overlay::ring::position;
use crate::overlay::{Action, Dialled, Overlay};
use crate::time::{Span, Time};

const LATENCY: Span = Span::milliseconds(20);
const DIAL_TIME: Span = Span::milliseconds(150);
const DIAL_TIMEOUT: Span = Span::seconds(10);
/// How long a link outlives its other end.
const LINGER: Span = Span::seconds(30);
/// The machine whose address is configured on all.
const SEED: usize = 0;

pub(super) struct Machine {
    pub(super) id: NodeId,
    pub(super) overlay: Option<Overlay>,
    pub(super) links_max: usize,
    /// It is behind NAT, and only machines of the same site can dial it.
    pub(super) site: Option<usize>,
    /// It gives receipts for the packets of others, and drops them.
    pub(super) drops: bool,
    pub(super) is_slow: bool,
    /// Each peer, and the number of the connection with it.
    pub(super) links: BTreeMap<usize, u64>,
    island: usize,
    /// The machines whose addresses it knows. This outlasts a restart.
    book: BTreeSet<usize>,
    dialling: BTreeSet<usize>,
    wake_at: Option<Time>,
    /// Frames do not overtake each other.
    last_arrival: BTreeMap<usize, Time>,
}

enum Event {
    Wake,
    Handshake { peer: usize },
    DialFailed { peer: usize },
    Frame { peer: usize, link: u64, bytes: Vec<u8> },
    Closed { peer: usize, link: u64 },
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Traffic {
    pub(super) dials: usize,
    pub(super) messages: usize,
    /// Letters that have reached their target, and the sum of their hops.
    pub(super) letters: usize,
    pub(super) hops: usize,
}

pub(super) struct Network {
    /// In no order of keys, so that a range of them is spread over the ring.
    pub(super) machines: Vec<Machine>,
    pub(super) traffic: Traffic,
    pub(super) located: BTreeSet<(usize, usize)>,
    /// The pairs of which the first has learnt of a neighbour of the second that is not behind NAT.
    pub(super) relayable: BTreeSet<(usize, usize)>,
    pub(super) now: Time,
    indices: BTreeMap<NodeId, usize>,
    census: Arc<[NodeId]>,
    events: BTreeMap<(Time, u64), (usize, Event)>,
    serial: u64,
    delivered: BTreeSet<Vec<u8>>,
    dice: Dice,
}

impl Network {
    pub(super) fn new(size: usize, seed: u8) -> Self {
        let mut dice = Dice::new(seed);
        let machine = |_| Machine {
            id: dice.node(),
            overlay: None,
            links_max: 72,
            site: None,
            drops: false,
            is_slow: false,
            links: BTreeMap::new(),
            island: 0,
            book: BTreeSet::from([SEED]),
            dialling: BTreeSet::new(),
            wake_at: None,
            last_arrival: BTreeMap::new(),
        };
        let machines: Vec<_> = (0..size).map(machine).collect();
        let indices: BTreeMap<_, _> = machines.iter().map(|machine| machine.id).zip(0..).collect();
        Self {
            census: indices.keys().copied().collect(),
            machines,
            indices,
            traffic: Traffic::default(),
            located: BTreeSet::new(),
            relayable: BTreeSet::new(),
            now: Time(0),
            events: BTreeMap::new(),
            serial: 0,
            delivered: BTreeSet::new(),
            dice,
        }
    }

    /// Makes the first `size` machines the members.
    pub(super) fn set_census(&mut self, size: usize) {
        let members = self.indices.iter().filter(|(_, index)| **index < size);
        self.census = members.map(|(id, _)| *id).collect();
        for index in self.running() {
            let census = self.census.clone();
            self.call(index, |overlay, now| overlay.set_members(now, census));
        }
    }

    pub(super) fn start(&mut self, machines: Range<usize>) {
        for index in machines {
            let machine = &mut self.machines[index];
            machine.overlay = Some(self.dice.overlay(machine.id, machine.links_max));
            let census = self.census.clone();
            self.call(index, |overlay, now| {
                overlay.set_addresses(now, vec![format!("/memory/{index}")]);
                overlay.set_members(now, census);
            });
        }
    }

    pub(super) fn cut_power(&mut self, machines: Range<usize>) {
        self.events.retain(|_, (index, _)| !machines.contains(index));
        for index in machines {
            let machine = &mut self.machines[index];
            machine.overlay = None;
            machine.wake_at = None;
            machine.dialling.clear();
            for (peer, link) in std::mem::take(&mut machine.links) {
                self.plan(self.now + LINGER, peer, Event::Closed { peer: index, link });
            }
        }
    }

    /// Divides the machines among so many islands. One island heals the split.
    pub(super) fn split(&mut self, islands: usize) {
        for index in 0..self.machines.len() {
            self.machines[index].island = index % islands;
            for (peer, link) in self.machines[index].links.clone() {
                if peer % islands != index % islands {
                    self.plan(self.now + LINGER, index, Event::Closed { peer, link });
                }
            }
        }
    }

    /// The machines that are up, in the order of the ring.
    pub(super) fn running(&self) -> Vec<usize> {
        self.indices.values().copied().filter(|index| self.machines[*index].overlay.is_some()).collect()
    }

    pub(super) fn overlay(&self, index: usize) -> &Overlay {
        self.machines[index].overlay.as_ref().unwrap()
    }

    /// Returns the traffic in that time.
    pub(super) fn run(&mut self, seconds: u64) -> Traffic {
        self.traffic = Traffic::default();
        self.advance(seconds);
        std::mem::take(&mut self.traffic)
    }

    fn advance(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.link_directly();
            let end = self.now + Span::seconds(1);
            while let Some(entry) = self.events.first_entry()
                && entry.key().0 <= end
            {
                self.now = entry.key().0;
                let (index, event) = entry.remove();
                self.handle(index, event);
            }
            self.now = end;
        }
    }

    /// Runs until each public machine has a link with the next, and returns the seconds that this took.
    pub(super) fn form_ring(&mut self) -> u64 {
        let mut ring = self.running();
        ring.retain(|index| self.machines[*index].site.is_none());
        ring.push(ring[0]);
        for seconds in 0..1200 {
            if ring.windows(2).all(|pair| self.are_linked(pair[0], pair[1])) {
                println!("ring of {} after {seconds} s, {:?}", ring.len() - 1, self.traffic);
                return seconds;
            }
            self.advance(1);
        }
        panic!("the ring does not form");
    }

    pub(super) fn random_pairs(&mut self, count: usize) -> Vec<(usize, usize)> {
        let running = self.running();
        let pair = |_| {
            let from = self.dice.below(running.len());
            let to = (from + 1 + self.dice.below(running.len() - 1)) % running.len();
            (running[from], running[to])
        };
        (0..count).map(pair).collect()
    }

    /// Sends a frame for each pair, and returns how many of a hundred frames arrive in so many seconds.
    pub(super) fn deliver(&mut self, pairs: &[(usize, usize)], seconds: u64) -> usize {
        self.traffic = Traffic::default();
        let before = self.delivered.len();
        for &(from, to) in pairs {
            self.serial += 1;
            let to = self.machines[to].id;
            let bytes = [&self.machines[from].id.0[..], &to.0, &self.serial.to_le_bytes()].concat();
            self.call(from, |overlay, now| overlay.send(now, to, Channel::Calls, bytes));
        }
        self.advance(seconds);
        let arrived = self.delivered.len() - before;
        println!("{arrived} of {} in {seconds} s, {:?}", pairs.len(), self.traffic);
        100 * arrived / pairs.len()
    }

    pub(super) fn percent_delivered(&mut self, seconds: u64) -> usize {
        let pairs = self.random_pairs(300);
        self.deliver(&pairs, seconds)
    }

    fn are_linked(&self, index: usize, peer: usize) -> bool {
        let link = self.machines[index].links.get(&peer);
        link.is_some() && link == self.machines[peer].links.get(&index)
    }

    /// A driver whose overlay rests links with all members by itself.
    fn link_directly(&mut self) {
        if !self.now.0.is_multiple_of(5000) {
            return;
        }
        let running = self.running();
        for &index in &running {
            if self.overlay(index).is_active() {
                continue;
            }
            for &peer in &running {
                if !self.overlay(index).routes_to(&self.machines[peer].id) {
                    self.machines[index].book.insert(peer);
                    self.dial(index, peer);
                }
            }
        }
    }

    pub(super) fn learn_address(&mut self, index: usize, peer: usize) {
        self.machines[index].book.insert(peer);
    }

    fn plan(&mut self, at: Time, index: usize, event: Event) {
        self.serial += 1;
        self.events.insert((at, self.serial), (index, event));
    }

    pub(super) fn call(&mut self, index: usize, input: impl FnOnce(&mut Overlay, Time)) {
        let machine = &mut self.machines[index];
        let Some(overlay) = &mut machine.overlay else { return };
        input(overlay, self.now);
        let actions = overlay.take_actions();
        if let Some(deadline) = overlay.deadline()
            && machine.wake_at.is_none_or(|planned| deadline < planned)
        {
            machine.wake_at = Some(deadline);
            self.plan(deadline.max(self.now), index, Event::Wake);
        }
        for action in actions {
            self.perform(index, action);
        }
    }

    fn perform(&mut self, index: usize, action: Action) {
        match action {
            Action::Transmit { to, bytes } => self.transmit(index, self.indices[&to], bytes),
            Action::Deliver { from, bytes, .. } => {
                assert!(bytes.starts_with(&[from.0, self.machines[index].id.0].concat()));
                assert!(self.delivered.insert(bytes), "a frame arrives twice");
            }
            Action::Dial { node, addresses } => {
                if !addresses.is_empty() {
                    self.learn_address(index, self.indices[&node]);
                }
                self.dial(index, self.indices[&node]);
            }
            Action::DialAny => {
                let mut known: Vec<_> = self.machines[index].book.iter().copied().collect();
                known.retain(|peer| self.may_dial(index, *peer));
                if let Some(peer) = known.get(self.dice.below(known.len())) {
                    self.dial(index, *peer);
                }
            }
            Action::Connect(node) if self.machines[index].book.contains(&self.indices[&node]) => {
                self.dial(index, self.indices[&node]);
            }
            Action::Connect(node) => self.call(index, |overlay, now| overlay.look_up(now, node)),
            Action::Located { member, beside } => {
                if self.machines[self.indices[&beside.node]].site.is_none() {
                    self.relayable.insert((index, self.indices[&member.node]));
                }
                self.located.insert((index, self.indices[&member.node]));
                self.perform(index, Action::Dial { node: member.node, addresses: member.addresses });
            }
            Action::Close(node) => {
                let peer = self.indices[&node];
                let link = self.machines[index].links.remove(&peer).unwrap();
                let at = self.arrival(index, peer);
                self.plan(at, peer, Event::Closed { peer: index, link });
            }
            Action::Runs { .. } => {}
        }
    }

    fn arrival(&mut self, from: usize, to: usize) -> Time {
        let machine = &mut self.machines[to];
        let delay = if machine.is_slow { Span(1000 + self.dice.0.below(2000)) } else { LATENCY };
        let last = machine.last_arrival.entry(from).or_default();
        *last = (self.now + delay).max(*last);
        *last
    }

    fn transmit(&mut self, index: usize, peer: usize, bytes: Vec<u8>) {
        self.traffic.messages += 1;
        assert!(self.traffic.messages < 1500 * self.machines.len(), "a storm: {:?}", self.traffic);
        if let Message::Packet { packet, .. } = Message::decode(&bytes).unwrap() {
            if self.machines[index].drops && packet.trail.len() > 1 {
                return;
            }
            if matches!(packet.cargo, Cargo::Sealed(_)) && packet.to == position(&self.machines[peer].id) {
                self.traffic.letters += 1;
                self.traffic.hops += packet.trail.len();
            }
        }
        if self.machines[index].island == self.machines[peer].island {
            let link = self.machines[index].links[&peer];
            let at = self.arrival(index, peer);
            self.plan(at, peer, Event::Frame { peer: index, link, bytes });
        }
    }

    fn may_dial(&self, index: usize, peer: usize) -> bool {
        let machine = &self.machines[index];
        peer != index && !machine.links.contains_key(&peer) && !machine.dialling.contains(&peer)
    }

    fn dial(&mut self, index: usize, peer: usize) {
        if !self.may_dial(index, peer) {
            return;
        }
        if !self.machines[index].book.contains(&peer) {
            return self.plan(self.now, index, Event::DialFailed { peer });
        }
        self.traffic.dials += 1;
        self.machines[index].dialling.insert(peer);
        let at = self.arrival(index, peer) + DIAL_TIME;
        self.plan(at, index, Event::Handshake { peer });
    }

    fn shake_hands(&mut self, index: usize, peer: usize) {
        let caller = &self.machines[index];
        let called = &self.machines[peer];
        let passes_nat = called.site.is_none() || called.site == caller.site;
        if called.overlay.is_none() || called.island != caller.island || !passes_nat {
            return self.plan(self.now + DIAL_TIMEOUT, index, Event::DialFailed { peer });
        }
        let is_full = [caller, called].iter().any(|machine| machine.links.len() >= machine.links_max);
        if is_full || self.are_linked(index, peer) {
            return self.handle(index, Event::DialFailed { peer });
        }
        self.machines[index].dialling.remove(&peer);
        self.serial += 1;
        let link = self.serial;
        for (end, other, dialled) in [(index, peer, Dialled::ByMe), (peer, index, Dialled::ByPeer)] {
            let id = self.machines[other].id;
            // A lingering link is replaced without a report of its end, as a second connection would be.
            self.machines[end].links.insert(other, link);
            self.learn_address(end, other);
            self.call(end, |overlay, now| overlay.link_up(now, id, dialled));
        }
    }

    fn handle(&mut self, index: usize, event: Event) {
        match event {
            Event::Wake => {
                if self.machines[index].wake_at.take_if(|at| *at <= self.now).is_some() {
                    self.call(index, |overlay, now| {
                        overlay.wake(now);
                        assert!(overlay.deadline().is_none_or(|at| at > now), "a deadline stands");
                    });
                }
            }
            Event::Handshake { peer } => self.shake_hands(index, peer),
            Event::DialFailed { peer } => {
                let id = self.machines[peer].id;
                self.machines[index].dialling.remove(&peer);
                self.call(index, |overlay, now| overlay.dial_failed(now, id));
            }
            Event::Frame { peer, link, .. } | Event::Closed { peer, link }
                if self.machines[index].links.get(&peer) != Some(&link) => {}
            Event::Frame { peer, bytes, .. } => {
                let id = self.machines[peer].id;
                self.call(index, |overlay, now| overlay.receive(now, id, &bytes));
            }
            Event::Closed { peer, .. } => {
                let id = self.machines[peer].id;
                self.machines[index].links.remove(&peer);
                self.call(index, |overlay, now| overlay.link_down(now, id));
            }
        }
    }
}
