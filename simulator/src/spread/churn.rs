//! Simulates churn: machines leave and later return with their pieces.
//!
//! Half shut down cleanly, so their peers know at once. The others go silent, as on power loss, and their streams end
//! only when the transport times out.

use groundswell_protocol::transfer::PieceSet;
use groundswell_protocol::transfer::download::Event;

use super::machine::Machine;
use super::run::{Happening, Run};

const AWAY_MICROS: u64 = 10_000_000;

/// The idle timeout of the agent's transport.
const SILENCE_MICROS: u64 = 18_000_000;

impl Run<'_> {
    /// Takes a random machine offline. The publisher is exempt, since at first it has the only copy.
    pub(super) fn somebody_leaves(&mut self) {
        let lot = 1 + u32::try_from(self.luck.below(u64::from(self.plan.nodes))).unwrap_or(0);
        let says_goodbye = self.luck.chance(500);
        if self.is_here(lot) {
            self.leaves(lot, says_goodbye);
        }
        self.plan_departure();
    }

    fn leaves(&mut self, node: u32, says_goodbye: bool) {
        self.departures += 1;
        for peer in 0..=self.plan.nodes {
            let has_stream = [false, true]
                .iter()
                .any(|answers| self.machines[peer as usize].line.lives((node, *answers)).is_some());
            if has_stream {
                let lives = self.lives(node, peer);
                let latency = self.places.latency(node, peer);
                let noticed = self.now + if says_goodbye { latency } else { SILENCE_MICROS };
                self.push(noticed, node, Happening::Lost { at: peer, peer: node, lives });
            }
        }
        let nothing = Machine::new(PieceSet::none(1));
        let machine = &mut self.machines[node as usize];
        let before = std::mem::replace(machine, nothing);
        machine.held = before.held;
        machine.took = before.took;
        machine.payload_sent = before.payload_sent;
        machine.away = before.away;
        machine.life = before.life + 1;
        // The event that ends a burst in flight is still queued.
        machine.line.is_busy = before.line.is_busy;
        machine.news_at = before.news_at;
        machine.is_here = false;
        machine.left_at = self.now;
        self.push(self.now + AWAY_MICROS, node, Happening::Returns(node));
    }

    pub(super) fn returns(&mut self, node: u32) {
        let machine = &mut self.machines[node as usize];
        machine.is_here = true;
        machine.away += self.now - machine.left_at;
        self.begin(node);
        // Its neighbours see the link come up and contact it.
        let me = self.places.name(node);
        for other in self.places.links(node).to_vec() {
            if self.is_here(other) {
                self.event(other, Event::Found { peer: me, hinted: true });
            }
        }
    }

    /// Machine `at` closes its streams with `peer`, if they still belong to `epoch`.
    pub(super) fn notice_lost(&mut self, at: u32, peer: u32, lives: u32) {
        let name = self.places.name(peer);
        let machine = &mut self.machines[at as usize];
        let mut lost = [false; 2];
        for answers in [false, true] {
            let stream = (peer, answers);
            if machine.line.lives(stream) == Some(lives) {
                machine.line.close(stream);
                lost[usize::from(answers)] = true;
            }
        }
        let [asked, answered] = lost;
        if answered {
            machine.answered.remove(&peer);
            machine.serving.lost(name);
            self.serve(at);
            self.send(at);
        }
        if asked {
            self.event(at, Event::Lost { peer: name });
        }
    }
}
