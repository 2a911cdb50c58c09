//! When a good release will be done: its machines go through waves, windows and budgets in virtual time.
//!
//! This is arithmetic on the plan, quick enough for any fleet. The simulator plays the real protocol.

use std::collections::{BTreeMap, VecDeque};

use groundswell_protocol::time::UnixSeconds;
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::trust::schedule::{DAY, Schedule};
use groundswell_protocol::trust::{rings, unavailable};
use serde::Serialize;

use super::fleet::Fleet;

const USUAL_EXPIRY_S: u64 = 30 * DAY as u64;
/// No release expires later.
const HORIZON_S: u64 = 3650 * DAY as u64;
/// A release's id decides the order of its machines. The likeliest end is the median of so many orders.
const ORDERS: u64 = 5;

/// What takes time besides the plan's own waits.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Delays {
    /// Until the first machine has the release. Later ones fetch while they wait.
    pub fetch_s: u32,
    /// Trials last their whole time, although enough requests could end them sooner.
    #[serde(skip)]
    pub is_idle: bool,
    /// For each trial: votes, leases and the switch itself.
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
    /// Without any delay, and with the zones taking turns.
    pub earliest_end: UnixSeconds,
    /// With the [`LIKELY`] delays, and the machines in random order.
    pub likeliest_end: UnixSeconds,
}

/// For a release that is published `now`. `None` if it would not end within ten years.
pub fn estimate(plan: &Plan, fleet: &Fleet, now: UnixSeconds) -> Option<Estimate> {
    let schedule = fleet.schedule(plan);
    let rollout = Rollout { plan, fleet, schedule: &schedule, horizon: now.saturating_add(HORIZON_S) };
    let in_turn = |_, index: u32, of: u32| (u64::from(index) << 32) / u64::from(of);
    let (begins, earliest_end) = rollout.play(now, Delays::default(), &in_turn)?;
    let zones_matter = plan.unavailable.zone.is_some() || !schedule.zone_times.is_empty();
    let mut ends = Vec::new();
    for order in 0..if zones_matter { ORDERS } else { 1 } {
        let at_random =
            |zone: usize, index: u32, _| mix(order << 56 | (zone as u64) << 32 | u64::from(index));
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

/// 30 days after its start. Later if it needs that to take twice as long as is likely, or a week longer.
pub fn fitting_expiry(plan: &Plan, fleet: &Fleet, now: UnixSeconds) -> UnixSeconds {
    let Some(Estimate { begins, likeliest_end, .. }) = estimate(plan, fleet, now) else {
        return now + USUAL_EXPIRY_S;
    };
    let start = plan.schedule.start.unwrap_or(now).max(now);
    let with_margin = likeliest_end + likeliest_end.saturating_sub(begins).max(7 * u64::from(DAY));
    with_margin.max(start + USUAL_EXPIRY_S).min(now + HORIZON_S)
}

fn waves(plan: &Plan, fleet: &Fleet) -> Vec<RingWaves> {
    let of_ring = |(index, zones): (usize, BTreeMap<&str, u32>)| {
        let machines = zones.values().sum();
        let ring = plan.rings.get(index).filter(|_| fleet.rings.is_some()).map(|ring| ring.name.clone());
        RingWaves { ring, machines, targets: plan.targets(machines), steps: fleet.steps(plan, machines) }
    };
    by_ring(plan, fleet).into_iter().enumerate().map(of_ring).filter(|ring| ring.machines > 0).collect()
}

/// For each of the plan's rings, its machines by zone.
fn by_ring<'a>(plan: &Plan, fleet: &'a Fleet) -> Vec<BTreeMap<&'a str, u32>> {
    let mut all = vec![BTreeMap::new(); plan.rings.len().max(1)];
    for ((ring, zone), machines) in &fleet.chosen {
        *all[rings::position(&plan.rings, ring)].entry(zone.as_str()).or_default() += machines;
    }
    all
}

fn mix(number: u64) -> u64 {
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
    /// One of them.
    zone: &'a str,
    is_open: bool,
    changes_at: UnixSeconds,
    /// Machines that are not open yet: sort key and zone, the first last.
    closed: Vec<(u64, usize)>,
    /// Zones with a ready machine and a free place.
    startable: VecDeque<usize>,
}

fn places(budget: Option<Rung>, of: u32) -> u32 {
    budget.map_or(u32::MAX, |budget| unavailable::machines(budget, of as usize).max(1))
}

impl Rollout<'_> {
    /// When the first trial begins, and when the last machine is good.
    fn play(&self, now: UnixSeconds, delays: Delays, order: Order<'_>) -> Option<(UnixSeconds, UnixSeconds)> {
        let mut at = now + u64::from(delays.fetch_s);
        let mut begins = None;
        let mut between = 0;
        for (index, zones) in by_ring(self.plan, self.fleet).iter().enumerate() {
            if zones.is_empty() {
                continue;
            }
            let ring = self.plan.rings.get(index).filter(|_| self.fleet.rings.is_some());
            let approval_s = if ring.is_some_and(|ring| ring.approve) { delays.approval_s } else { 0 };
            let only_start = ring.filter(|ring| ring.any_time).map(|_| self.schedule.only_start());
            let in_ring = Rollout { schedule: only_start.as_ref().unwrap_or(self.schedule), ..*self };
            let (first, end) =
                in_ring.play_ring(zones, at + u64::from(between + approval_s), delays, order)?;
            at = end;
            begins = begins.or(Some(first));
            let check_s =
                ring.and_then(|ring| ring.check.as_ref()).map(|check| check.timeout_s.min(delays.check_s));
            // The check runs during the soak.
            between = ring.map_or(0, |ring| ring.soak_s).max(check_s.unwrap_or(0));
        }
        Some((begins?, at))
    }

    fn arrange<'a>(
        &self,
        machines: &BTreeMap<&'a str, u32>,
        order: Order<'_>,
    ) -> (Vec<Zone>, Vec<Region<'a>>) {
        // If only the fleet's size is known, so are none of its zones.
        let budget = self.plan.unavailable.zone.filter(|_| self.fleet.rings.is_some());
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
        regions.iter_mut().for_each(|region| region.closed.sort_unstable_by(|one, other| other.cmp(one)));
        (zones, regions)
    }

    fn play_ring(
        &self,
        machines: &BTreeMap<&str, u32>,
        mut now: UnixSeconds,
        delays: Delays,
        order: Order<'_>,
    ) -> Option<(UnixSeconds, UnixSeconds)> {
        let (mut zones, mut regions) = self.arrange(machines, order);
        let count: u32 = machines.values().sum();
        let targets = self.plan.targets(count);
        let mut free = places(self.plan.unavailable.fleet, self.fleet.census_size());
        // Both are in the order of their ends.
        let mut trials = VecDeque::<(UnixSeconds, usize)>::new();
        let mut bakes = VecDeque::new();
        let mut open = 0_u32;
        let mut good = 0_u32;
        let mut first = None;
        while now <= self.horizon {
            while let Some((end, number)) = trials.pop_front_if(|(end, _)| *end <= now) {
                let zone = &mut zones[number];
                if zone.free == 0 && zone.ready > 0 {
                    regions[zone.region].startable.push_back(number);
                }
                zone.free += 1;
                free += 1;
                bakes.push_back(end + u64::from(self.plan.bake_s));
            }
            while bakes.pop_front_if(|end| *end <= now).is_some() {
                good += 1;
            }
            let Some(target) = targets.iter().find(|target| **target > good) else {
                return Some((first?, now));
            };
            for region in regions.iter_mut().filter(|region| region.changes_at <= now) {
                region.is_open = self.schedule.is_open(now, region.zone);
                let change = self.schedule.next_change(now, region.zone);
                let unchanged = if region.is_open { now + 365 * u64::from(DAY) } else { u64::MAX };
                region.changes_at = change.unwrap_or(unchanged);
            }
            // Jurors open others in the place of machines that wait for their window.
            while open < good.saturating_add(self.fleet.spare(self.plan)).min(*target) {
                let in_window =
                    regions.iter_mut().filter(|region| region.is_open && !region.closed.is_empty());
                let Some(region) = in_window.min_by_key(|region| region.closed.last().copied()) else {
                    break;
                };
                let (_, number) = region.closed.pop()?;
                if zones[number].ready == 0 && zones[number].free > 0 {
                    region.startable.push_back(number);
                }
                zones[number].ready += 1;
                open += 1;
            }
            for region in regions.iter_mut().filter(|region| region.is_open) {
                while let Some(number) = region.startable.pop_front_if(|_| free > 0) {
                    let zone = &mut zones[number];
                    zone.ready -= 1;
                    zone.free -= 1;
                    free -= 1;
                    if zone.ready > 0 && zone.free > 0 {
                        region.startable.push_back(number);
                    }
                    let trial_s =
                        if delays.is_idle { self.plan.trial_s } else { self.plan.shortest_trial_s() };
                    trials.push_back((now + u64::from(trial_s + delays.switch_s), number));
                    first = first.or(Some(now));
                }
            }
            let waiting = regions.iter().filter(|region| !region.is_open).map(|region| region.changes_at);
            now = waiting.chain(trials.front().map(|(end, _)| *end)).chain(bakes.front().copied()).min()?;
        }
        None
    }
}
