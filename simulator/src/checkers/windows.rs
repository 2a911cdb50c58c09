//! S11: no trial begins outside its window, or under a pin that the machine knows. Windows are deliberately worked out a
//! second time here.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::bounds::{CLOCK_TOLERANCE_S, CLOCKS_COMPARED_WITHIN};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::pin::{Keeps, Machines, Pin};
use groundswell_protocol::trust::schedule::Schedule;

use super::Checkers;
use super::release::ReleaseModel;
use crate::time::Moment;

const DAY: i64 = 24 * 3600;
const WEEK: i64 = 7 * DAY;
/// 1970-01-05.
const A_MONDAY: i64 = 4 * DAY;
/// Wall clocks are read in whole seconds once a minute, and travel in beacons.
const TOLERANCE_S: i64 = 5;
/// How long a corrected clock may still mislead: its last beacon is remembered.
const MISLEADS_MILLISECONDS: u64 = CLOCKS_COMPARED_WITHIN.0;
/// Stands for all machines, whose clocks were behind before a jump.
const ALL: u32 = u32::MAX;

/// Wall-clock time, and what machines make of it.
#[derive(Default)]
pub(super) struct WallClocks {
    /// The right time at virtual time 0.
    start: u64,
    /// By machine and seconds ahead: when that error ended, if it has.
    errors: BTreeMap<(u32, i64), Option<Moment>>,
}

fn signed(seconds: u64) -> i64 {
    i64::try_from(seconds).unwrap_or(i64::MAX)
}

impl WallClocks {
    fn right(&self, now: Moment) -> i64 {
        signed(self.start + now.as_milliseconds() / 1000)
    }

    fn recent_errors(&self, now: Moment) -> impl Iterator<Item = (u32, i64)> {
        let misleads = move |ended: &Option<Moment>| {
            ended.is_none_or(|at| now.milliseconds_since(at) < MISLEADS_MILLISECONDS)
        };
        self.errors.iter().filter(move |(_, ended)| misleads(ended)).map(|(error, _)| *error)
    }

    /// Moments around the right time and around that of the wrong clocks that `count`. A time that may have been
    /// corrected, or have been too nearly right for that, is less exact. They are `step` seconds apart.
    fn times(&self, now: Moment, is_corrected: bool, step: usize, count: impl Fn(u32) -> bool) -> Vec<i64> {
        let right = self.right(now);
        let slack = TOLERANCE_S + if is_corrected { signed(CLOCK_TOLERANCE_S) } else { 0 };
        let errors = self.recent_errors(now).filter(|(of, _)| count(*of)).map(|(_, ahead)| ahead);
        let around = |ahead| (right + ahead - slack..=right + ahead + slack).step_by(step);
        errors.chain([0]).flat_map(around).collect()
    }
}

fn is_open(schedule: &Schedule, at: i64, zone: &str) -> bool {
    let time_in = |name: Option<&String>| {
        let table = schedule.time_zones.iter().find(|table| Some(&table.name) == name);
        let offsets = table.map_or(&[][..], |table| &table.offsets);
        let current = offsets.iter().rfind(|(from, _)| signed(*from) <= at).or(offsets.first());
        at + current.map_or(0, |(_, offset)| i64::from(*offset))
    };
    let own = schedule.zone_times.iter().find(|(label, _)| label == zone).map(|(_, name)| name);
    let local = own.or(schedule.time_zone.as_ref());
    let today = time_in(local).div_euclid(DAY);
    let is_inside = schedule.windows.iter().any(|window| {
        let from = i64::from(window.from_s);
        let to = i64::from(window.to_s);
        let length = if to > from { to - from } else { to + DAY - from };
        let time = time_in(window.time_zone.as_ref().or(local)) - A_MONDAY;
        (0..7).any(|day| window.days & (1 << day) != 0 && (time - day * DAY - from).rem_euclid(WEEK) < length)
    });
    (is_inside || schedule.windows.is_empty())
        && schedule.start.is_none_or(|start| at >= signed(start))
        && schedule.blackout.iter().all(|days| today < days.first.into() || today > days.last.into())
}

impl Checkers {
    pub fn with_wall_start(mut self, start: u64) -> Self {
        self.clocks.start = start;
        self
    }

    /// A machine's wall clock was set, and now shows this.
    pub fn on_wall_clock(&mut self, now: Moment, machine: u32, shows: u64) {
        let ahead = signed(shows) - self.clocks.right(now);
        for (_, ended) in self.clocks.errors.range_mut((machine, i64::MIN)..=(machine, i64::MAX)) {
            ended.get_or_insert(now);
        }
        if ahead != 0 {
            self.clocks.errors.insert((machine, ahead), None);
        }
    }

    /// The right time itself has jumped.
    pub fn on_wall_jump(&mut self, now: Moment, seconds: u64) {
        self.clocks.errors.insert((ALL, -signed(seconds)), Some(now));
        self.clocks.start += seconds;
    }

    /// The times that a machine may take for the right one. Only under a schedule are clocks compared, and only a
    /// minority among those that it must hear from is outvoted.
    fn plausible_times(&self, now: Moment, machine: u32, model: &ReleaseModel) -> Vec<i64> {
        let wrong: BTreeSet<u32> = self.clocks.recent_errors(now).map(|(of, _)| of).collect();
        let is_outvoted = !model.schedule.is_empty() && 2 * wrong.len() <= model.confirmers();
        let is_corrected = wrong.contains(&machine) || !is_outvoted && wrong.iter().any(|of| *of != ALL);
        // Every second, since a window may be that short.
        self.clocks.times(now, is_corrected, 1, |of| of == ALL || !is_outvoted)
    }

    /// Notes the zones whose members some juror may now count as waiting for their window.
    pub(super) fn note_closed_windows(&mut self, now: Moment) {
        for model in self.releases.values_mut().filter(|model| !model.closed_at.is_empty()) {
            let times =
                self.clocks.times(now, self.clocks.recent_errors(now).any(|(of, _)| of != ALL), 5, |_| true);
            for (zone, closed_at) in &mut model.closed_at {
                if !times.iter().all(|at| is_open(&model.schedule, *at, zone)) {
                    *closed_at = now;
                }
            }
        }
    }

    pub(super) fn learn_pin(&mut self, machine: u32, pin: &Pin) {
        if self.pins.values().all(|known| known != pin) {
            self.note_pinned_members(pin);
        }
        let known = self.pins.entry((machine, pin.register)).or_insert_with(|| pin.clone());
        if (pin.policy, pin.counter) > (known.policy, known.counter) {
            known.clone_from(pin);
        }
    }

    fn note_pinned_members(&mut self, pin: &Pin) {
        let machines = (0..).zip(&self.nodes);
        let all =
            self.releases.values().flat_map(|model| machines.clone().map(move |member| (model, member)));
        let kept = all.filter(|(model, (machine, _))| pin.until > 0 && self.is_kept(pin, *machine, model));
        for (rollout, node) in kept.map(|(model, (_, node))| (model.rollout, *node)).collect::<Vec<_>>() {
            if let Some(model) = self.releases.get_mut(&rollout) {
                *model.pinned.entry(node).or_default() |= matches!(pin.machines, Machines::One(_));
            }
        }
    }

    /// Why the machine must not begin a trial now. `is_first_install`: it takes a done release, and has none.
    pub(super) fn barred(
        &self,
        now: Moment,
        machine: u32,
        id: RolloutId,
        is_first_install: bool,
    ) -> Option<String> {
        let model = self.releases.get(&id)?;
        let labels = &self.labels[machine as usize];
        let times = self.plausible_times(now, machine, model);
        let rings = &model.plan.rings;
        let ring = rings.iter().find(|ring| ring.name == labels.ring).or(rings.last());
        let only_start = ring.filter(|ring| ring.any_time).map(|_| model.schedule.only_start());
        let schedule = only_start.as_ref().unwrap_or(&model.schedule);
        if !is_first_install && !times.iter().any(|at| is_open(schedule, *at, &labels.zone)) {
            return Some(format!("begins a trial outside the window of {}", labels.zone));
        }
        let mut pins = self.pins.range((machine, 0)..=(machine, u16::MAX)).map(|(_, pin)| pin);
        let pin = pins.find(|pin| {
            self.is_kept(pin, machine, model)
                && !(is_first_install && pin.keeps == Keeps::Running)
                && times.iter().all(|at| *at < signed(pin.until))
        })?;
        Some(format!("begins a trial under a pin that it knows: {:?}", pin.keeps))
    }

    /// Whether the machine knows a pin that is certainly in force, and keeps it on the release.
    pub(super) fn is_pinned_to(&self, now: Moment, machine: u32, model: &ReleaseModel) -> bool {
        let times = self.clocks.times(now, true, 1, |_| true);
        self.pins.range((machine, 0)..=(machine, u16::MAX)).any(|(_, pin)| {
            let names_it = matches!(pin.keeps, Keeps::AtMost { order, .. } if order == model.order);
            self.is_meant(pin, machine, model)
                && (names_it || pin.keeps == Keeps::Running)
                && times.iter().all(|at| *at < signed(pin.until))
        })
    }

    /// Whether any machine's clock has ever been wrong.
    pub(super) fn has_had_wrong_clocks(&self) -> bool {
        !self.clocks.errors.is_empty() || !self.skewed_clocks.is_empty()
    }

    fn is_meant(&self, pin: &Pin, machine: u32, model: &ReleaseModel) -> bool {
        let is_of_machine = match &pin.machines {
            Machines::One(node) => *node == self.nodes[machine as usize],
            Machines::Ring(ring) => *ring == self.labels[machine as usize].ring,
            Machines::All => true,
        };
        is_of_machine && pin.component.as_ref().is_none_or(|name| *name == model.component)
    }

    /// Whether the pin keeps the release from the machine while it is in force.
    fn is_kept(&self, pin: &Pin, machine: u32, model: &ReleaseModel) -> bool {
        let is_allowed = match pin.keeps {
            Keeps::Running => false,
            Keeps::AtMost { order, .. } => model.order <= order,
            Keeps::Skip { order, .. } => model.order != order,
        };
        self.is_meant(pin, machine, model) && !is_allowed
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::trust::schedule::{Days, TimeZone, Window};

    use super::*;
    use crate::generator::Generator;
    use crate::scenario::calendar::WALL_START;

    #[test]
    fn the_core_and_the_checker_agree_on_random_schedules() {
        let mut draw = Generator::new(1);
        let mut below = |most: u64| u32::try_from(draw.below(most)).expect("it is small");
        let mut open = 0;
        let today = u32::try_from(WALL_START / 86_400).expect("it is small");
        for _ in 0..300 {
            let mut table = |name: &str| {
                let offsets =
                    [0, 5].map(|day| (WALL_START + day * 86_400, (below(48).cast_signed() - 24) * 1800));
                TimeZone { name: name.to_owned(), offsets: offsets.to_vec() }
            };
            let time_zones = vec![table("a"), table("b")];
            let mut window = |time_zone: Option<&str>| Window {
                days: u8::try_from(1 + below(127)).expect("seven bits"),
                from_s: below(24) * 3600,
                to_s: below(25) * 3600,
                time_zone: time_zone.map(str::to_owned),
            };
            let schedule = Schedule {
                windows: vec![window(None), window(Some("b"))],
                start: Some(WALL_START + u64::from(below(86_400))),
                blackout: vec![Days { first: today + 3, last: today + 3 + below(2) }],
                time_zone: None,
                zone_times: vec![("east".to_owned(), "a".to_owned())],
                time_zones,
            };
            for zone in ["east", "west"].repeat(20) {
                let at = WALL_START + u64::from(below(14 * 48)) * 1800 - u64::from(below(2));
                assert_eq!(
                    is_open(&schedule, signed(at), zone),
                    schedule.is_open(at, zone),
                    "{schedule:?} {at}"
                );
                open += u32::from(schedule.is_open(at, zone));
            }
        }
        assert!((2_000..10_000).contains(&open), "{open}");
    }
}
