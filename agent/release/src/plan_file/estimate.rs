//! When a good release will be done: its machines go through waves, windows and budgets in virtual time.
//!
//! This is arithmetic on the plan, quick enough for any fleet. The simulator plays the real protocol.
//!
//! In each ring, a machine is *closed* until a wave opens it, and *ready* until its window and the budgets of
//! unavailable machines let it begin. It is then on trial, bakes, and at last counts as *good*. Once one is good,
//! the others have the plan's times for later machines.

use std::collections::{BTreeMap, VecDeque};

use groundswell_protocol::time::UnixSeconds;
use groundswell_protocol::trust::plan::{Later, Plan, Rung};
use groundswell_protocol::trust::rings::Ring;
use groundswell_protocol::trust::schedule::{DAY, Schedule};
use groundswell_protocol::trust::{rings, unavailable};
use serde::Serialize;

use super::fleet::Fleet;

const WEEK_S: u64 = 7 * DAY as u64;
const YEAR_S: u64 = 365 * DAY as u64;
const USUAL_EXPIRY_S: u64 = 30 * DAY as u64;
/// No release expires later.
const HORIZON_S: u64 = 3650 * DAY as u64;
/// A release's id decides the order of its machines. The likeliest end is the median of so many orders.
const ORDERS: u64 = 5;

/// What takes time besides the plan's own waits.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Delays {
    /// How long the first machine takes to get the release. Later ones fetch while they wait.
    pub fetch_s: u32,
    /// Trials last their whole time, although enough requests could end them sooner.
    #[serde(skip)]
    pub is_idle: bool,
    /// What votes, leases and the switch itself add to each trial.
    pub switch_s: u32,
    pub check_s: u32,
    pub approval_s: u32,
}

pub const LIKELY: Delays = Delays { fetch_s: 15, is_idle: true, switch_s: 5, check_s: 60, approval_s: 3600 };

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RingWaves {
    /// `None` for the whole fleet.
    pub ring: Option<String>,
    pub machines: u32,
    /// Machines of this ring that are open after each wave.
    pub targets: Vec<u32>,
    /// The same after each step: a small jury splits waves.
    pub steps: Vec<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Estimate {
    pub rings: Vec<RingWaves>,
    /// When the first trial may begin.
    pub begins: UnixSeconds,
    /// When it ends without any delay, and with the zones taking turns.
    pub earliest_end: UnixSeconds,
    /// When it ends with the [`LIKELY`] delays, and the machines in random order.
    pub likeliest_end: UnixSeconds,
}

/// Estimates the rollout of a release that is published `now`. Returns `None` if it would not end within ten years.
pub fn estimate(plan: &Plan, fleet: &Fleet, now: UnixSeconds) -> Option<Estimate> {
    let schedule = fleet.schedule(plan);
    let rollout = Rollout { plan, fleet, schedule: &schedule, horizon: now.saturating_add(HORIZON_S) };

    // Sorting by the fraction `index / zone_size` interleaves the zones evenly.
    let in_turn = |_, index: u32, zone_size: u32| (u64::from(index) << 32) / u64::from(zone_size);
    let (begins, earliest_end) = rollout.play(now, Delays::default(), &in_turn)?;

    let zones_matter = plan.unavailable.zone.is_some() || !schedule.zone_times.is_empty();
    let mut ends = Vec::new();
    let orders = if zones_matter { ORDERS } else { 1 };
    for order in 0..orders {
        let at_random =
            |zone: usize, index: u32, _| hash(order << 56 | (zone as u64) << 32 | u64::from(index));
        ends.push(rollout.play(now, LIKELY, &at_random).map_or(rollout.horizon, |(_, end)| end));
    }
    ends.sort_unstable();
    let likeliest_end = ends[ends.len() / 2];
    Some(Estimate {
        rings: waves(plan, fleet),
        begins,
        earliest_end: earliest_end.min(likeliest_end),
        likeliest_end,
    })
}

/// Chooses when a release expires: 30 days after its start, or later if the rollout needs that to take twice as long
/// as is likely, or a week longer.
pub fn fitting_expiry(plan: &Plan, fleet: &Fleet, now: UnixSeconds) -> UnixSeconds {
    let Some(Estimate { begins, likeliest_end, .. }) = estimate(plan, fleet, now) else {
        return now + USUAL_EXPIRY_S;
    };
    let start = plan.schedule.start.unwrap_or(now).max(now);
    let with_margin = likeliest_end + likeliest_end.saturating_sub(begins).max(WEEK_S);
    with_margin.max(start + USUAL_EXPIRY_S).min(now + HORIZON_S)
}

fn waves(plan: &Plan, fleet: &Fleet) -> Vec<RingWaves> {
    let of_ring = |(index, zones): (usize, BTreeMap<&str, u32>)| {
        let machines = zones.values().sum();
        let ring = ring_at(plan, fleet, index).map(|ring| ring.name.clone());
        RingWaves { ring, machines, targets: plan.targets(machines), steps: fleet.steps(plan, machines) }
    };
    by_ring(plan, fleet).into_iter().enumerate().map(of_ring).filter(|ring| ring.machines > 0).collect()
}

/// Returns one of the plan's rings. Without a census no machine is known to be in it, so it does not apply.
fn ring_at<'a>(plan: &'a Plan, fleet: &Fleet, index: usize) -> Option<&'a Ring> {
    if fleet.has_census() { plan.rings.get(index) } else { None }
}

/// Counts the machines of each of the plan's rings, by zone.
fn by_ring<'a>(plan: &Plan, fleet: &'a Fleet) -> Vec<BTreeMap<&'a str, u32>> {
    let mut counts = vec![BTreeMap::new(); plan.rings.len().max(1)];
    for ((ring, zone), machines) in &fleet.chosen {
        *counts[rings::position(&plan.rings, ring)].entry(zone.as_str()).or_default() += machines;
    }
    counts
}

fn hash(number: u64) -> u64 {
    let hash = blake3::hash(&number.to_le_bytes());
    hash.as_bytes().first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

/// A sort key for a machine, from its zone's number, its index in that zone and the zone's size.
type Order<'a> = &'a dyn Fn(usize, u32, u32) -> u64;

struct Rollout<'a> {
    plan: &'a Plan,
    fleet: &'a Fleet,
    schedule: &'a Schedule,
    horizon: UnixSeconds,
}

struct Zone {
    /// Its index among the [`Region`]s.
    region: usize,
    /// Open machines that have not begun.
    ready: u32,
    /// Unused places of its budget.
    free: u32,
}

/// Zones with the same local time, and so with the same windows.
#[derive(Default)]
struct Region<'a> {
    /// Any one of its zones, by which the schedule is asked.
    zone: &'a str,
    is_in_window: bool,
    changes_at: UnixSeconds,
    /// Machines that are not open yet: sort key and zone, the first last.
    closed: Vec<(u64, usize)>,
    /// Zones with a ready machine and a free place.
    startable: VecDeque<usize>,
}

/// Returns how many of `machines` a budget lets be on trial at once.
fn places(budget: Option<Rung>, machines: u32) -> u32 {
    budget.map_or(u32::MAX, |budget| unavailable::machines(budget, machines as usize).max(1))
}

impl Rollout<'_> {
    /// Plays the rings in turn. Returns when the first trial begins, and when the last machine is good.
    fn play(&self, now: UnixSeconds, delays: Delays, order: Order<'_>) -> Option<(UnixSeconds, UnixSeconds)> {
        let mut at = now + u64::from(delays.fetch_s);
        let mut begins = None;
        let mut pause_s = 0;
        for (index, zones) in by_ring(self.plan, self.fleet).iter().enumerate() {
            if zones.is_empty() {
                continue;
            }
            let ring = ring_at(self.plan, self.fleet, index);
            let approval_s = if ring.is_some_and(|ring| ring.approve) { delays.approval_s } else { 0 };
            let only_start = ring.filter(|ring| ring.any_time).map(|_| self.schedule.only_start());
            let in_ring = Rollout { schedule: only_start.as_ref().unwrap_or(self.schedule), ..*self };
            let is_last = index + 1 >= self.plan.rings.len() || !self.fleet.has_census();
            let gate_s = if is_last { self.canary_gate_s(delays) } else { 0 };
            let (first, end) =
                in_ring.play_ring(zones, at + u64::from(pause_s + approval_s), gate_s, delays, order)?;
            at = end;
            begins = begins.or(Some(first));
            let check_s =
                ring.and_then(|ring| ring.check.as_ref()).map(|check| check.timeout_s.min(delays.check_s));
            // The check runs during the soak.
            pause_s = ring.map_or(0, |ring| ring.soak_s).max(check_s.unwrap_or(0));
        }
        Some((begins?, at))
    }

    /// Returns how long the machines after the canary wait for its check and its approval.
    fn canary_gate_s(&self, delays: Delays) -> u32 {
        let gate = &self.plan.canary;
        let check_s = gate.check.as_ref().map_or(0, |check| check.timeout_s.min(delays.check_s));
        check_s + if gate.approve { delays.approval_s } else { 0 }
    }

    /// Groups a ring's zones into regions, and queues each region's machines in `order`.
    fn arrange<'a>(
        &self,
        machines: &BTreeMap<&'a str, u32>,
        order: Order<'_>,
    ) -> (Vec<Zone>, Vec<Region<'a>>) {
        // If only the fleet's size is known, so are none of its zones.
        let budget = if self.fleet.has_census() { self.plan.unavailable.zone } else { None };
        let mut zones = Vec::new();
        let mut regions = Vec::new();
        let mut by_time = BTreeMap::new();
        for (number, (zone, count)) in machines.iter().enumerate() {
            let time = self.schedule.local_time(zone).map(|time| &time.name);
            let region = *by_time.entry(time).or_insert_with(|| {
                regions.push(Region { zone, ..Region::default() });
                regions.len() - 1
            });
            regions[region].closed.extend((0..*count).map(|index| (order(number, index, *count), number)));
            zones.push(Zone { region, ready: 0, free: places(budget, self.fleet.zones[*zone]) });
        }
        for region in &mut regions {
            region.closed.sort_unstable_by(|left, right| right.cmp(left));
        }
        (zones, regions)
    }

    /// Plays one ring from event to event. Returns the same times as [`Self::play`]. It pauses for `gate_s` after its
    /// first wave.
    fn play_ring(
        &self,
        machines: &BTreeMap<&str, u32>,
        mut now: UnixSeconds,
        mut gate_s: u32,
        delays: Delays,
        order: Order<'_>,
    ) -> Option<(UnixSeconds, UnixSeconds)> {
        let (zones, regions) = self.arrange(machines, order);
        let free = places(self.plan.unavailable.fleet, self.fleet.census_size());
        let mut ring = RingProgress { zones, regions, free, ..RingProgress::default() };
        let targets = self.plan.targets(machines.values().sum());
        let unproven_max = self.fleet.unproven_max(self.plan);
        let trial_s = if delays.is_idle { self.plan.trial_s } else { self.plan.shortest_trial_s() };
        let full = Later { trial_s, bake_s: self.plan.bake_s };
        let brief =
            self.plan.later.map_or(full, |later| Later { trial_s: later.trial_s.min(trial_s), ..later });

        while now <= self.horizon {
            ring.end_trials_and_bakes(now);
            if ring.good >= targets[0] {
                now += u64::from(std::mem::take(&mut gate_s));
            }
            let Some(target) = targets.iter().find(|target| **target > ring.good) else {
                return Some((ring.first_trial?, now));
            };
            ring.update_windows(now, self.schedule);
            ring.open_up_to(ring.good.saturating_add(unproven_max).min(*target));
            let times = if ring.good > 0 { brief } else { full };
            ring.begin_trials(now, times.trial_s + delays.switch_s, times.bake_s);
            now = ring.next_event()?;
        }
        None
    }
}

/// Where the machines of one ring stand.
#[derive(Default)]
struct RingProgress<'a> {
    zones: Vec<Zone>,
    regions: Vec<Region<'a>>,
    /// How many more machines the fleet's budget lets begin.
    free: u32,
    /// When each running trial ends, in which zone, and the seconds of its bake, the earliest first.
    trials: VecDeque<(UnixSeconds, usize, u32)>,
    /// When each running bake ends, the earliest first.
    bakes: VecDeque<UnixSeconds>,
    /// How many machines have been opened, the good ones included.
    open: u32,
    good: u32,
    first_trial: Option<UnixSeconds>,
}

impl RingProgress<'_> {
    /// Moves machines on whose time is up. The end of a trial frees a place in both budgets.
    fn end_trials_and_bakes(&mut self, now: UnixSeconds) {
        while let Some((end, number, bake_s)) = self.trials.pop_front_if(|(end, ..)| *end <= now) {
            let zone = &mut self.zones[number];
            if zone.free == 0 && zone.ready > 0 {
                self.regions[zone.region].startable.push_back(number);
            }
            zone.free += 1;
            self.free += 1;
            let baked = end + u64::from(bake_s);
            self.bakes.insert(self.bakes.partition_point(|other| *other <= baked), baked);
        }
        while self.bakes.pop_front_if(|end| *end <= now).is_some() {
            self.good += 1;
        }
    }

    fn update_windows(&mut self, now: UnixSeconds, schedule: &Schedule) {
        for region in self.regions.iter_mut().filter(|region| region.changes_at <= now) {
            region.is_in_window = schedule.is_open(now, region.zone);
            let unchanged_until = if region.is_in_window { now + YEAR_S } else { u64::MAX };
            region.changes_at = schedule.next_change(now, region.zone).unwrap_or(unchanged_until);
        }
    }

    /// Opens machines in their order until `target` are open. As jurors do, it skips those that wait for their window.
    fn open_up_to(&mut self, target: u32) {
        while self.open < target {
            let candidates =
                self.regions.iter_mut().filter(|region| region.is_in_window && !region.closed.is_empty());
            let Some(region) = candidates.min_by_key(|region| region.closed.last().copied()) else { return };
            let Some((_, number)) = region.closed.pop() else { return };

            let zone = &mut self.zones[number];
            if zone.ready == 0 && zone.free > 0 {
                region.startable.push_back(number);
            }
            zone.ready += 1;
            self.open += 1;
        }
    }

    /// Begins as many trials as windows and budgets allow.
    fn begin_trials(&mut self, now: UnixSeconds, length_s: u32, bake_s: u32) {
        let end = now + u64::from(length_s);
        for region in self.regions.iter_mut().filter(|region| region.is_in_window) {
            while self.free > 0
                && let Some(number) = region.startable.pop_front()
            {
                let zone = &mut self.zones[number];
                zone.ready -= 1;
                zone.free -= 1;
                self.free -= 1;
                if zone.ready > 0 && zone.free > 0 {
                    region.startable.push_back(number);
                }
                let position = self.trials.partition_point(|(other, ..)| *other <= end);
                self.trials.insert(position, (end, number, bake_s));
                self.first_trial.get_or_insert(now);
            }
        }
    }

    /// Returns when the next window opens, or the next trial or bake ends.
    fn next_event(&self) -> Option<UnixSeconds> {
        let openings =
            self.regions.iter().filter(|region| !region.is_in_window).map(|region| region.changes_at);
        let trial_end = self.trials.front().map(|(end, ..)| *end);
        let bake_end = self.bakes.front().copied();
        openings.chain(trial_end).chain(bake_end).min()
    }
}
