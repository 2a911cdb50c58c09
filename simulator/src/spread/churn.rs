//! Simulates churn: machines leave and later return with their pieces.
//!
//! Half shut down cleanly, so their peers know at once. The others go silent, as on power loss, and their streams end
//! only when the transport times out.

use groundswell_protocol::transfer::PieceSet;
use groundswell_protocol::transfer::download::DownloadEvent;

use super::machine::SpreadMachine;
use super::run::{SimEvent, SpreadRun};

const AWAY_MICROS: u64 = 10_000_000;

/// The idle timeout of the agent's transport.
const SILENCE_MICROS: u64 = 18_000_000;

impl SpreadRun<'_> {
    /// Takes a random machine offline. The publisher is exempt, since at first it has the only copy.
    pub(super) fn depart_random(&mut self) {
        let node = 1 + u32::try_from(self.rng.below(u64::from(self.plan.nodes))).unwrap_or(0);
        let is_clean = self.rng.chance(500);
        if self.is_online(node) {
            self.depart(node, is_clean);
        }
        self.plan_departure();
    }

    fn depart(&mut self, node: u32, is_clean: bool) {
        self.departures += 1;
        for peer in 0..=self.plan.nodes {
            let has_stream = [false, true]
                .iter()
                .any(|answers| self.machines[peer as usize].uplink.epoch((node, *answers)).is_some());
            if has_stream {
                let epoch = self.epoch(node, peer);
                let latency = self.topology.latency(node, peer);
                let noticed = self.now + if is_clean { latency } else { SILENCE_MICROS };
                self.push(noticed, node, SimEvent::Lost { at: peer, peer: node, epoch });
            }
        }
        let nothing = SpreadMachine::new(PieceSet::none(1));
        let machine = &mut self.machines[node as usize];
        let before = std::mem::replace(machine, nothing);
        machine.held = before.held;
        machine.took = before.took;
        machine.payload_sent = before.payload_sent;
        machine.away = before.away;
        machine.boot = before.boot + 1;
        // The event that ends a burst in flight is still queued.
        machine.uplink.is_busy = before.uplink.is_busy;
        machine.news_at = before.news_at;
        machine.is_online = false;
        machine.left_at = self.now;
        self.push(self.now + AWAY_MICROS, node, SimEvent::Returns(node));
    }

    pub(super) fn rejoin(&mut self, node: u32) {
        let machine = &mut self.machines[node as usize];
        machine.is_online = true;
        machine.away += self.now - machine.left_at;
        self.start_download(node);
        // Its neighbours see the link come up and contact it.
        let me = self.topology.node_id(node);
        for other in self.topology.links(node).to_vec() {
            if self.is_online(other) {
                self.drive_download(other, DownloadEvent::PeerFound { peer: me, hinted: true });
            }
        }
    }

    /// Machine `at` closes its streams with `peer`, if they still belong to `epoch`.
    pub(super) fn on_disconnect(&mut self, at: u32, peer: u32, epoch: u32) {
        let name = self.topology.node_id(peer);
        let machine = &mut self.machines[at as usize];
        let mut lost = [false; 2];
        for answers in [false, true] {
            let stream = (peer, answers);
            if machine.uplink.epoch(stream) == Some(epoch) {
                machine.uplink.close(stream);
                lost[usize::from(answers)] = true;
            }
        }
        let [asked, answered] = lost;
        if answered {
            machine.answered.remove(&peer);
            machine.serving.on_disconnect(name);
            self.serve(at);
            self.send(at);
        }
        if asked {
            self.drive_download(at, DownloadEvent::Lost { peer: name });
        }
    }
}
