//! Links between machines: distance, jitter, bandwidth, loss, duplicates, damage, cuts and clogs.
//!
//! Latency is the sum of a zone distance, a fixed value per pair and jitter per frame, so frames can be reordered.
//! Frames queue on the sender's uplink; release data is modelled separately in [`super::flows`].
//!
//! Each machine has its own random stream, and every frame consumes the same number of draws. Removing a fault
//! therefore does not shift the draws of other frames.

mod islands;
mod machine_set;
#[cfg(test)]
mod tests;

use crate::generator::{Generator, LazyDraws, mix};
use crate::report::traffic::LinkStats;
use crate::scenario::links::{ClassSpec, Impairment, LinkSpec, Reach};
use crate::time::Moment;

pub use machine_set::MachineSet;

/// An uplink with a longer backlog drops new frames.
const UPLINK_QUEUE_MICROS: u64 = 5_000_000;
/// Frames held by a clog arrive within this time of its end.
const CLOG_SPREAD_MICROS: u64 = 20_000;

/// A burst of loss that lasts this long is an outage of the uplink. It is half the silence after which replicas move.
const OUTAGE_MILLISECONDS: u64 = 6_000;

/// How often a stream sends a frame before it gives up, and how many of those tries cost a round trip.
const STREAM_TRIES: u64 = 64;
const STREAM_DELAYS_MAX: u64 = 3;

pub type FaultId = u64;

/// A machine's network interface.
struct Interface {
    rng: Generator,
    zone: u16,
    /// When the current burst of loss began.
    burst_since: Option<Moment>,
    /// When the send queue will be empty.
    free_at: Moment,
    up_bytes: u64,
    down_bytes: u64,
    reach: Reach,
}

/// One direction of traffic between two sets of machines.
#[derive(Clone, Debug)]
struct Route {
    from: MachineSet,
    to: MachineSet,
}

impl Route {
    fn matches(&self, from: u32, to: u32) -> bool {
        self.from.contains(from) && self.to.contains(to)
    }
}

/// A frame that will arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arrival {
    pub at: Moment,
    /// The index and XOR mask of a corrupted byte; `None` if the frame is intact.
    pub damage: Option<(usize, u8)>,
}

/// A frame arrives zero, one or two times.
pub type Arrivals = [Option<Arrival>; 2];

pub struct Links {
    spec: LinkSpec,
    latency_seed: u64,
    interfaces: Vec<Interface>,
    /// Each machine's side; machines of different sides cannot reach each other.
    sides: Vec<u8>,
    /// Fast path: every machine can be dialled.
    all_open: bool,
    cuts: Vec<(FaultId, Route)>,
    clogs: Vec<(FaultId, Route, Moment)>,
    impairments: Vec<(FaultId, MachineSet, Impairment)>,
    last_outage: Moment,
    stats: LinkStats,
}

/// The purpose of each random draw reserved for a frame.
#[derive(Clone, Copy)]
enum FrameDraw {
    BurstChange,
    Loss,
    Duplicate,
    Late,
    Damage,
    Jitter,
    DamageOffset,
    ExtraDelay,
}

const DRAWS_PER_FRAME: u64 = 8;

impl FrameDraw {
    fn value(self, draws: LazyDraws) -> u64 {
        draws.get(self as u64)
    }

    /// True with a probability of `permille` in 1,000.
    fn chance(self, draws: LazyDraws, permille: u32) -> bool {
        permille > 0 && scale(self.value(draws), 1000) < u64::from(permille)
    }
}

/// Scales a random number to below `bound`; 0 if `bound` is 0.
fn scale(draw: u64, bound: u64) -> u64 {
    u64::try_from((u128::from(draw) * u128::from(bound)) >> 64).unwrap_or(0)
}

fn transmit_micros(bytes: u64, per_second: u64) -> u64 {
    bytes.saturating_mul(1_000_000) / per_second.max(1)
}

impl Links {
    /// Creates an unpartitioned network. `zones` holds each machine's index into the table of distances.
    pub fn new(spec: LinkSpec, zones: &[u16], root: &Generator) -> Self {
        let interface = |(index, zone): (u64, &u16)| Interface {
            rng: root.split("weather", index),
            zone: *zone,
            burst_since: None,
            free_at: Moment::default(),
            up_bytes: spec.up_bytes,
            down_bytes: spec.down_bytes,
            reach: Reach::Open,
        };
        let interfaces: Vec<Interface> = (0..).zip(zones).map(interface).collect();
        Self {
            spec,
            latency_seed: root.split("latency", 0).draw(),
            interfaces,
            sides: vec![0; zones.len()],
            all_open: true,
            last_outage: Moment::default(),
            cuts: Vec::new(),
            clogs: Vec::new(),
            impairments: Vec::new(),
            stats: LinkStats::default(),
        }
    }

    pub fn stats(&self) -> LinkStats {
        self.stats
    }

    /// Applies a class's bandwidth and reach to a machine.
    pub fn set_class(&mut self, node: u32, class: &ClassSpec) {
        let interface = &mut self.interfaces[node as usize];
        interface.up_bytes = class.up_bytes.unwrap_or(self.spec.up_bytes);
        interface.down_bytes = class.down_bytes.unwrap_or(self.spec.down_bytes);
        interface.reach = class.reach;
        self.all_open &= class.reach == Reach::Open;
    }

    /// A machine's (upload, download) bytes per second.
    pub fn rates(&self, node: u32) -> (u64, u64) {
        let interface = &self.interfaces[node as usize];
        (interface.up_bytes, interface.down_bytes)
    }

    /// Whether two machines can have a link: frames pass both ways.
    pub fn connected(&self, one: u32, other: u32) -> bool {
        self.passes(one, other) && self.passes(other, one)
    }

    /// Whether frames pass from one machine to another.
    pub fn passes(&self, from: u32, to: u32) -> bool {
        self.sides[from as usize] == self.sides[to as usize]
            && (self.all_open || self.can_link(from, to))
            && !self.cuts.iter().any(|(_, route)| route.matches(from, to))
    }

    pub fn zone(&self, node: u32) -> u16 {
        self.interfaces[node as usize].zone
    }

    fn can_link(&self, one: u32, other: u32) -> bool {
        let a = self.interfaces[one as usize].reach;
        let b = self.interfaces[other as usize].reach;
        a.can_link(b, self.zone(one) == self.zone(other))
    }

    /// Whether any machine could dial this one.
    pub fn is_open(&self, node: u32) -> bool {
        self.interfaces[node as usize].reach == Reach::Open
    }

    pub fn has_nat(&self) -> bool {
        !self.all_open
    }

    /// Whether a handshake that `from` begins gets through.
    pub fn can_dial(&self, from: u32, to: u32) -> bool {
        self.interfaces[to as usize].reach.admits(self.zone(from) == self.zone(to))
            && self.can_transfer(from, to)
    }

    /// Whether release data can flow from one machine to another.
    pub fn can_transfer(&self, from: u32, to: u32) -> bool {
        self.connected(from, to) && self.clogged_until(from, to).is_none()
    }

    /// The machine's side of a partition.
    pub fn side(&self, node: u32) -> u8 {
        self.sides[node as usize]
    }

    pub fn set_side(&mut self, node: u32, side: u8) {
        self.sides[node as usize] = side;
    }

    /// Ends the partition. Cuts and clogs are unaffected.
    pub fn heal(&mut self) {
        self.sides.fill(0);
    }

    pub fn is_split(&self) -> bool {
        self.sides.iter().any(|side| *side != 0)
    }

    /// Drops frames from one set of machines to another, until [`Links::end`].
    pub fn cut(&mut self, fault: FaultId, from: MachineSet, to: MachineSet) {
        self.cuts.push((fault, Route { from, to }));
    }

    /// Delays frames from one set of machines to another until the given time.
    pub fn clog(&mut self, fault: FaultId, from: MachineSet, to: MachineSet, until: Moment) {
        self.clogs.push((fault, Route { from, to }, until));
    }

    /// Impairs frames from and to these machines, until [`Links::end`].
    pub fn impair(&mut self, fault: FaultId, who: MachineSet, impairment: Impairment) {
        self.impairments.push((fault, who, impairment));
    }

    /// Ends a fault.
    pub fn end(&mut self, fault: FaultId) {
        self.cuts.retain(|(id, _)| *id != fault);
        self.clogs.retain(|(id, ..)| *id != fault);
        self.impairments.retain(|(id, ..)| *id != fault);
    }

    /// One-way latency without jitter.
    pub fn fixed_latency_micros(&self, from: u32, to: u32) -> u64 {
        let low = from.min(to);
        let high = from.max(to);
        let draw = mix(self.latency_seed ^ mix(u64::from(low) << 32 | u64::from(high)));
        let least = self.spec.latency_min_micros;
        let most = self.spec.latency_max_micros;
        let row = self.spec.distances.get(usize::from(self.zone(from)));
        let far = row.and_then(|row| row.get(usize::from(self.zone(to)))).map_or(0, |far| far.0);
        far + least + scale(draw, most.saturating_sub(least) + 1)
    }

    /// Mean one-way latency, for traffic that is not modelled as frames.
    pub fn latency_micros(&self, from: u32, to: u32) -> u64 {
        self.fixed_latency_micros(from, to) + self.spec.jitter_micros / 2
    }

    /// When a long burst of loss last cut a machine off. Links with bursts do that without any fault of the scenario.
    pub fn last_outage(&self) -> Moment {
        self.last_outage
    }

    /// Sends a frame of `bytes` bytes and returns its arrivals.
    pub fn transmit(&mut self, now: Moment, from: u32, to: u32, bytes: u64) -> Arrivals {
        let interface = &mut self.interfaces[from as usize];
        let draws = interface.rng.reserve(DRAWS_PER_FRAME);
        if !self.passes(from, to) {
            self.stats.cut += 1;
            return [None; 2];
        }
        self.carry(now, from, to, bytes, draws)
    }

    /// Sends a frame on a reliable stream, where loss and damage only cost time, and returns how long it takes. Cuts are
    /// left to the caller.
    pub fn stream_micros(&mut self, now: Moment, from: u32, to: u32, bytes: u64) -> Option<u64> {
        for tries in 0..STREAM_TRIES {
            let draws = self.interfaces[from as usize].rng.reserve(DRAWS_PER_FRAME);
            if let [Some(Arrival { at, damage: None }), _] = self.carry(now, from, to, bytes, draws) {
                return Some(at.0 - now.0 + tries.min(STREAM_DELAYS_MAX) * 2 * self.latency_micros(from, to));
            }
        }
        None
    }

    fn carry(&mut self, now: Moment, from: u32, to: u32, bytes: u64, draws: LazyDraws) -> Arrivals {
        let impairment = self.total_impairment(from, to);
        let fixed = self.fixed_latency_micros(from, to) + impairment.delay_micros;
        let spec = &self.spec;
        let interface = &mut self.interfaces[from as usize];
        let is_in_burst = impairment.bursts.is_some_and(|bursts| {
            if interface.burst_since.is_some() {
                !FrameDraw::BurstChange.chance(draws, bursts.end)
            } else {
                FrameDraw::BurstChange.chance(draws, bursts.begin)
            }
        });
        let burst_since = interface.burst_since.unwrap_or(now);
        if now.milliseconds_since(burst_since) >= OUTAGE_MILLISECONDS {
            self.last_outage = now;
        }
        interface.burst_since = is_in_burst.then_some(burst_since);
        let bursting = match impairment.bursts {
            Some(bursts) if is_in_burst => bursts.loss,
            _ => 0,
        };
        let begins = interface.free_at.max(now);
        let full = begins.0 - now.0 > UPLINK_QUEUE_MICROS;
        if full || FrameDraw::Loss.chance(draws, impairment.loss + bursting) {
            self.stats.lost += 1;
            return [None; 2];
        }
        interface.free_at = begins.after_micros(transmit_micros(bytes, interface.up_bytes));
        let held_up = FrameDraw::Late.chance(draws, impairment.late);
        let late_by = if held_up { scale(mix(FrameDraw::Late.value(draws)), spec.late_by_micros) } else { 0 };
        let mut at = interface
            .free_at
            .after_micros(fixed + scale(FrameDraw::Jitter.value(draws), spec.jitter_micros + 1) + late_by);
        if let Some(until) = self.clogged_until(from, to) {
            self.stats.clogged += 1;
            at = at.max(until.after_micros(scale(FrameDraw::ExtraDelay.value(draws), CLOG_SPREAD_MICROS)));
        }
        let damaged = (bytes > 0 && FrameDraw::Damage.chance(draws, impairment.damage)).then(|| {
            let index = FrameDraw::DamageOffset.value(draws);
            let byte = usize::try_from(scale(index, bytes)).unwrap_or(0);
            (byte, 1 << (mix(index) % 8))
        });
        self.stats.late += u64::from(held_up);
        self.stats.damaged += u64::from(damaged.is_some());
        let doubled = FrameDraw::Duplicate.chance(draws, impairment.duplicates);
        self.stats.doubled += u64::from(doubled);
        let second = || at.after_micros(scale(FrameDraw::ExtraDelay.value(draws), spec.jitter_micros + 1));
        let first = Arrival { at, damage: damaged };
        // The duplicate is always intact.
        [Some(first), doubled.then(|| Arrival { at: second(), damage: None })]
    }

    fn clogged_until(&self, from: u32, to: u32) -> Option<Moment> {
        self.clogs.iter().filter(|(_, route, _)| route.matches(from, to)).map(|(.., until)| *until).max()
    }

    /// The link settings plus all active impairments for one pair.
    fn total_impairment(&self, from: u32, to: u32) -> Impairment {
        let spec = &self.spec;
        let mut sum = Impairment {
            loss: spec.loss_permille,
            bursts: spec.bursts,
            duplicates: spec.duplicate_permille,
            late: spec.late_permille,
            damage: spec.damage_permille,
            delay_micros: 0,
        };
        for (_, who, impairment) in &self.impairments {
            if who.contains(from) || who.contains(to) {
                sum.loss += impairment.loss;
                sum.bursts = impairment.bursts.or(sum.bursts);
                sum.duplicates += impairment.duplicates;
                sum.late += impairment.late;
                sum.damage += impairment.damage;
                sum.delay_micros += impairment.delay_micros;
            }
        }
        sum
    }
}
