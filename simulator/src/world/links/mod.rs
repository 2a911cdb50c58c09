//! Links between machines: distance, jitter, bandwidth, loss, duplicates, damage, cuts and clogs.
//!
//! Latency is the sum of a zone distance, a fixed value per pair and jitter per frame, so frames can be reordered.
//! Frames queue on the sender's uplink; release data is modelled separately in [`super::flows`].
//!
//! Each machine has its own random stream, and every frame consumes the same number of draws. Removing a fault
//! therefore does not shift the draws of other frames.

mod islands;
mod law;
mod places;
#[cfg(test)]
mod tests;

use super::queue::Moment;
use crate::generator::{Dice, Generator, mix};

pub use law::{Bursts, ClassLaw, ClassName, Distance, LinkLaw, Reach};
pub use places::Places;

/// An uplink with a longer backlog drops new frames.
const LINE_QUEUE_MICROS: u64 = 5_000_000;
/// Frames held by a clog arrive within this time of its end.
const CLOG_SPREAD_MICROS: u64 = 20_000;

pub type FaultId = u64;

/// A machine's network interface.
struct Line {
    luck: Generator,
    zone: u16,
    ill: bool,
    /// When the send queue will be empty.
    free: Moment,
    up_bytes: u64,
    down_bytes: u64,
    reach: Reach,
}

/// Temporary impairments added to the link settings. Rates are in permille of frames.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Weather {
    pub loss: u32,
    pub bursts: Option<Bursts>,
    pub duplicates: u32,
    pub late: u32,
    pub damage: u32,
    pub delay_micros: u64,
}

/// One direction of traffic between two sets of machines.
#[derive(Clone, Debug)]
struct Way {
    from: Places,
    to: Places,
}

impl Way {
    fn takes(&self, from: u32, to: u32) -> bool {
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

/// Frame counts by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Tally {
    /// Cut off, or out of reach.
    pub cut: u64,
    /// Lost at random or dropped by a full uplink.
    pub lost: u64,
    /// Arrived twice.
    pub doubled: u64,
    /// Delayed for reordering.
    pub late: u64,
    /// Held by a clog.
    pub clogged: u64,
    pub damaged: u64,
}

pub struct Links {
    law: LinkLaw,
    pairs: u64,
    lines: Vec<Line>,
    /// Each machine's side; machines of different sides cannot reach each other.
    sides: Vec<u8>,
    /// Fast path: every machine can be dialled.
    all_open: bool,
    cuts: Vec<(FaultId, Way)>,
    clogs: Vec<(FaultId, Way, Moment)>,
    weathers: Vec<(FaultId, Places, Weather)>,
    tally: Tally,
}

/// The purpose of each random draw reserved for a frame.
#[derive(Clone, Copy)]
enum Die {
    Turn,
    Loss,
    Double,
    Late,
    Damage,
    Jitter,
    Place,
    Again,
}

const DICE: u64 = 8;

impl Die {
    fn shows(self, dice: Dice) -> u64 {
        dice.die(self as u64)
    }

    /// True with a probability of `permille` in 1,000.
    fn falls(self, dice: Dice, permille: u32) -> bool {
        permille > 0 && share(self.shows(dice), 1000) < u64::from(permille)
    }
}

/// Scales a random number to below `bound`; 0 if `bound` is 0.
fn share(die: u64, bound: u64) -> u64 {
    u64::try_from((u128::from(die) * u128::from(bound)) >> 64).unwrap_or(0)
}

fn micros_of(bytes: u64, per_second: u64) -> u64 {
    bytes.saturating_mul(1_000_000) / per_second.max(1)
}

impl Links {
    /// Creates an unpartitioned network. `zones` holds each machine's index into the table of distances.
    pub fn new(law: LinkLaw, zones: &[u16], root: &Generator) -> Self {
        let line = |(place, zone): (u64, &u16)| Line {
            luck: root.split("weather", place),
            zone: *zone,
            ill: false,
            free: Moment::default(),
            up_bytes: law.up_bytes,
            down_bytes: law.down_bytes,
            reach: Reach::Open,
        };
        let lines: Vec<Line> = (0..).zip(zones).map(line).collect();
        Self {
            law,
            pairs: root.split("latency", 0).draw(),
            lines,
            sides: vec![0; zones.len()],
            all_open: true,
            cuts: Vec::new(),
            clogs: Vec::new(),
            weathers: Vec::new(),
            tally: Tally::default(),
        }
    }

    pub fn tally(&self) -> Tally {
        self.tally
    }

    /// Applies a class's bandwidth and reach to a machine.
    pub fn set_class(&mut self, node: u32, class: &ClassLaw) {
        let line = &mut self.lines[node as usize];
        line.up_bytes = class.up_bytes.unwrap_or(self.law.up_bytes);
        line.down_bytes = class.down_bytes.unwrap_or(self.law.down_bytes);
        line.reach = class.reach;
        self.all_open &= class.reach == Reach::Open;
    }

    /// A machine's (upload, download) bytes per second.
    pub fn rates(&self, node: u32) -> (u64, u64) {
        let line = &self.lines[node as usize];
        (line.up_bytes, line.down_bytes)
    }

    /// Whether two machines can have a link: frames pass both ways.
    pub fn connected(&self, one: u32, other: u32) -> bool {
        self.passes(one, other) && self.passes(other, one)
    }

    /// Whether frames pass from one machine to another.
    pub fn passes(&self, from: u32, to: u32) -> bool {
        self.sides[from as usize] == self.sides[to as usize]
            && (self.all_open || self.meets(from, to))
            && !self.cuts.iter().any(|(_, way)| way.takes(from, to))
    }

    pub fn zone(&self, node: u32) -> u16 {
        self.lines[node as usize].zone
    }

    fn meets(&self, one: u32, other: u32) -> bool {
        let (a, b) = (self.lines[one as usize].reach, self.lines[other as usize].reach);
        a.meets(b, self.zone(one) == self.zone(other))
    }

    /// Whether release data can flow from one machine to another.
    pub fn flows(&self, from: u32, to: u32) -> bool {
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

    /// Drops frames from one set of machines to another, until [`Links::end`].
    pub fn cut(&mut self, fault: FaultId, from: Places, to: Places) {
        self.cuts.push((fault, Way { from, to }));
    }

    /// Delays frames from one set of machines to another until the given time.
    pub fn clog(&mut self, fault: FaultId, from: Places, to: Places, until: Moment) {
        self.clogs.push((fault, Way { from, to }, until));
    }

    /// Impairs frames from and to these machines, until [`Links::end`].
    pub fn darken(&mut self, fault: FaultId, who: Places, weather: Weather) {
        self.weathers.push((fault, who, weather));
    }

    /// Ends a fault.
    pub fn end(&mut self, fault: FaultId) {
        self.cuts.retain(|(id, _)| *id != fault);
        self.clogs.retain(|(id, ..)| *id != fault);
        self.weathers.retain(|(id, ..)| *id != fault);
    }

    /// One-way latency without jitter.
    pub fn fixed_latency_micros(&self, from: u32, to: u32) -> u64 {
        let (low, high) = (from.min(to), from.max(to));
        let die = mix(self.pairs ^ mix(u64::from(low) << 32 | u64::from(high)));
        let (least, most) = (self.law.latency_min_micros, self.law.latency_max_micros);
        let row = self.law.distances.get(usize::from(self.zone(from)));
        let far = row.and_then(|row| row.get(usize::from(self.zone(to)))).map_or(0, |far| far.0);
        far + least + share(die, most.saturating_sub(least) + 1)
    }

    /// Mean one-way latency, for traffic that is not modelled as frames.
    pub fn latency_micros(&self, from: u32, to: u32) -> u64 {
        self.fixed_latency_micros(from, to) + self.law.jitter_micros / 2
    }

    /// Sends a frame of `bytes` bytes and returns its arrivals.
    pub fn carry(&mut self, now: Moment, from: u32, to: u32, bytes: u64) -> Arrivals {
        let line = &mut self.lines[from as usize];
        let dice = line.luck.dice(DICE);
        if !self.passes(from, to) {
            self.tally.cut += 1;
            return [None; 2];
        }
        let weather = self.weather(from, to);
        let fixed = self.fixed_latency_micros(from, to) + weather.delay_micros;
        let law = &self.law;
        let line = &mut self.lines[from as usize];
        line.ill = weather.bursts.is_some_and(|bursts| {
            if line.ill { !Die::Turn.falls(dice, bursts.end) } else { Die::Turn.falls(dice, bursts.begin) }
        });
        let bursting = weather.bursts.filter(|_| line.ill).map_or(0, |bursts| bursts.loss);
        let begins = line.free.max(now);
        let full = begins.0 - now.0 > LINE_QUEUE_MICROS;
        if full || Die::Loss.falls(dice, weather.loss + bursting) {
            self.tally.lost += 1;
            return [None; 2];
        }
        line.free = begins.after_micros(micros_of(bytes, line.up_bytes));
        let held_up = Die::Late.falls(dice, weather.late);
        let late_by = if held_up { share(mix(Die::Late.shows(dice)), law.late_by_micros) } else { 0 };
        let mut at =
            line.free.after_micros(fixed + share(Die::Jitter.shows(dice), law.jitter_micros + 1) + late_by);
        if let Some(until) = self.clogged_until(from, to) {
            self.tally.clogged += 1;
            at = at.max(until.after_micros(share(Die::Again.shows(dice), CLOG_SPREAD_MICROS)));
        }
        let damaged = (bytes > 0 && Die::Damage.falls(dice, weather.damage)).then(|| {
            let place = Die::Place.shows(dice);
            let byte = usize::try_from(share(place, bytes)).unwrap_or(0);
            (byte, 1 << (mix(place) % 8))
        });
        self.tally.late += u64::from(held_up);
        self.tally.damaged += u64::from(damaged.is_some());
        let doubled = Die::Double.falls(dice, weather.duplicates);
        self.tally.doubled += u64::from(doubled);
        let second = || at.after_micros(share(Die::Again.shows(dice), law.jitter_micros + 1));
        let first = Arrival { at, damage: damaged };
        // The duplicate is always intact.
        [Some(first), doubled.then(|| Arrival { at: second(), damage: None })]
    }

    fn clogged_until(&self, from: u32, to: u32) -> Option<Moment> {
        self.clogs.iter().filter(|(_, way, _)| way.takes(from, to)).map(|(.., until)| *until).max()
    }

    /// The link settings plus all active impairments for one pair.
    fn weather(&self, from: u32, to: u32) -> Weather {
        let law = &self.law;
        let mut sum = Weather {
            loss: law.loss_permille,
            bursts: law.bursts,
            duplicates: law.duplicate_permille,
            late: law.late_permille,
            damage: law.damage_permille,
            delay_micros: 0,
        };
        for (_, who, weather) in &self.weathers {
            if who.contains(from) || who.contains(to) {
                sum.loss += weather.loss;
                sum.bursts = weather.bursts.or(sum.bursts);
                sum.duplicates += weather.duplicates;
                sum.late += weather.late;
                sum.damage += weather.damage;
                sum.delay_micros += weather.delay_micros;
            }
        }
        sum
    }
}
