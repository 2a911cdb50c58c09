//! Charges machines for packets, handshakes and signatures. The prices are estimates.

use std::collections::BTreeSet;

use super::World;
use super::dialling::PING_EVERY_MILLISECONDS;
use crate::checkers::spending::Usage;
use crate::costs::{NetworkCosts, RoleCosts};

const PACKET_BYTES: u64 = 1_200;
/// The headers of IP, UDP and QUIC, and a share of an acknowledgement.
const PACKET_OVERHEAD_BYTES: u64 = 100;
/// A ping, and the answer to the peer's.
const PING_BYTES: u64 = 2 * (32 + PACKET_OVERHEAD_BYTES);
/// For each end: TLS, identify, subscriptions and a relay's reservation.
const HANDSHAKE_BYTES: u64 = 5_000;
const HANDSHAKE_MICROS: u64 = 1_000;
const SIGNATURE_MICROS: u64 = 60;

impl World {
    /// Returns the frame's size on the wire.
    pub(super) fn charge_frame(&mut self, node: u32, bytes: u64) -> u64 {
        let on_wire = bytes + bytes.div_ceil(PACKET_BYTES) * PACKET_OVERHEAD_BYTES;
        self.network.spent[node as usize].bytes += on_wire;
        on_wire
    }

    pub(super) fn charge_unanswered_packet(&mut self, node: u32) {
        self.charge_frame(node, PACKET_BYTES);
    }

    pub(super) fn charge_handshake(&mut self, node: u32) {
        let spent = &mut self.network.spent[node as usize];
        spent.handshakes += 1;
        spent.bytes += HANDSHAKE_BYTES;
        self.occupy(node, HANDSHAKE_MICROS);
    }

    pub(in crate::world) fn charge_signatures(&mut self, node: u32, count: u64) {
        self.network.spent[node as usize].signatures += count;
        self.occupy(node, count * SIGNATURE_MICROS);
    }

    /// Whatever the machine sends waits until its processor is free.
    fn occupy(&mut self, node: u32, micros: u64) {
        let host = &mut self.network.hosts[node as usize];
        host.busy_until = host.busy_until.max(self.now).after_micros(micros);
    }

    /// Charges for what is not played frame by frame, and shows the checkers each machine's state.
    pub(super) fn account_for_second(&mut self) {
        let announced = self.gossip.announcing_bytes(self.now, 1);
        let is_rolling = self.settled_at.is_none() && self.narrator.publisher(self.goal().rollout).is_some();
        let mut total = 0;
        for ((node, host), spent) in (0..).zip(&self.network.hosts).zip(&mut self.network.spent) {
            let links = host.ends.len();
            if links > 0 {
                spent.bytes += announced + links as u64 * PING_BYTES * 1000 / PING_EVERY_MILLISECONDS;
            }
            spent.links = links as u64;
            spent.close_second(is_rolling);
            total += spent.bytes;
            let overlay = if self.faults.is_frozen(node) { None } else { host.active_overlay() };
            let usage = Usage {
                spent,
                kept_links: overlay.map(|overlay| overlay.kept_links().count()),
                links_max: self.network.links_max,
                has_nat: self.links.has_nat(),
            };
            self.checkers.check_spending(self.now, node, &usage);
        }
        if self.bytes_when_idle.is_some() {
            self.network.rest.get_or_insert((self.now, total));
        } else {
            self.network.rest = None;
        }
    }

    pub(in crate::world) fn network_costs(&self) -> Option<NetworkCosts> {
        if !self.network.is_modelled() {
            return None;
        }
        let jury: BTreeSet<_> = self.goal().roster.jury.iter().collect();
        let of_role = |is_juror: bool| {
            let all = self.fleet.nodes.iter().zip(&self.network.spent);
            let in_role = all.filter(|(node, _)| jury.contains(node) == is_juror);
            RoleCosts::of(&in_role.map(|(_, spent)| spent).collect::<Vec<_>>())
        };
        let total: u64 = self.network.spent.iter().map(|spent| spent.bytes).sum();
        let idle_bytes_per_second = self.network.rest.map(|(since, before)| {
            (total - before) * 1000
                / self.now.milliseconds_since(since).max(1)
                / u64::from(self.scenario.nodes)
        });
        Some(NetworkCosts { members: of_role(false), jurors: of_role(true), idle_bytes_per_second })
    }
}
