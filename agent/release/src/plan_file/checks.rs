//! Checks a plan against its fleet and the calendar, so that no rollout waits for what never comes.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::time::UnixSeconds;
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::trust::schedule::written::format_time;
use groundswell_protocol::trust::schedule::{DAY, Schedule};
use groundswell_protocol::trust::unavailable::machines;
use groundswell_units::formatting::truncated_list;

use super::estimate::estimate;
use super::fleet::Fleet;
use super::{Mistake, Place, PlanFile};
use crate::nearest::nearest;
use crate::problem::Problem;

/// Most labels listed in a message.
const NAMED_MAX: usize = 8;
const LATER_EXPIRY: &str = "let the release expire later with --expires";

impl PlanFile {
    /// Refuses a plan that cannot finish on `fleet` between `now` and `expires`. Returns warnings.
    pub fn check(
        &self,
        fleet: &Fleet,
        now: UnixSeconds,
        expires: UnixSeconds,
    ) -> Result<Vec<String>, Problem> {
        let mut check = Check { file: self, plan: &self.plan, fleet, now, expires, warnings: Vec::new() };
        if let Some(rings) = &fleet.rings {
            check.lane()?;
            check.rings(rings)?;
            check.zone_times()?;
        }
        check.budgets()?;
        check.schedule()?;
        check.duration()?;
        Ok(check.warnings)
    }

    /// The part of [`Self::check`] that needs no fleet.
    pub fn check_calendar(&self, now: UnixSeconds, expires: UnixSeconds) -> Result<Vec<String>, Problem> {
        let fleet = &Fleet::of_size(1);
        let mut check = Check { file: self, plan: &self.plan, fleet, now, expires, warnings: Vec::new() };
        check.schedule()?;
        Ok(check.warnings)
    }
}

struct Check<'a> {
    file: &'a PlanFile,
    plan: &'a Plan,
    fleet: &'a Fleet,
    now: UnixSeconds,
    expires: UnixSeconds,
    warnings: Vec<String>,
}

fn suggest(written: &str, names: &[&str], option: &str) -> String {
    match nearest(written, names) {
        Some(near) => format!("did you mean {near:?}?"),
        None => {
            format!(
                "write one of {}, or enrol machines with `swell fleet enrol {option}`",
                truncated_list(names, NAMED_MAX)
            )
        }
    }
}

impl Check<'_> {
    fn refuse(&self, place: Place<'_>, why: String, todo: impl Into<String>) -> Result<(), Problem> {
        let what = format!("cannot use the plan {}", self.file.path.display());
        Err(Problem::refused(what, Mistake(place, why).located_in(&self.file.text), todo))
    }

    fn warn(&mut self, place: Place<'_>, why: String) {
        let located = Mistake(place, why).located_in(&self.file.text);
        self.warnings.push(format!("{}: {located}", self.file.path.display()));
    }

    fn lane(&self) -> Result<(), Problem> {
        if self.plan.lane != Lane::Critical || self.fleet.limits.emergency.is_some() {
            return Ok(());
        }
        let is_written = Place::of("lane").offset_in(&self.file.text).is_some();
        self.refuse(
            Place::of(if is_written { "lane" } else { "preset" }),
            "the lane is critical, and the policy has no emergency role to sign for it".to_owned(),
            "add the role with `swell fleet rotate --new emergency`, or write lane = \"high\"",
        )
    }

    fn rings(&mut self, all: &[String]) -> Result<(), Problem> {
        let Some(last) = self.plan.rings.last() else { return Ok(()) };
        let all: Vec<&str> = all.iter().map(String::as_str).collect();
        let mut unlisted: BTreeSet<&str> = self.fleet.chosen.keys().map(|(ring, _)| ring.as_str()).collect();
        for (index, ring) in self.plan.rings.iter().enumerate() {
            let name = ring.name.as_str();
            let place = Place { entry: Some(index), ..Place::of("rings") };
            if !all.contains(&name) {
                return self.refuse(
                    place,
                    format!("the fleet has no ring {name:?}"),
                    suggest(name, &all, "--ring"),
                );
            }
            if !unlisted.remove(name) {
                self.warn(place, format!("no machine of the ring {name:?} takes part in this release"));
            }
        }
        if !unlisted.is_empty() {
            let names = truncated_list(&Vec::from_iter(unlisted), NAMED_MAX);
            let why =
                format!("`rings` does not list {names}, whose machines go with its last ring, {}", last.name);
            self.warn(Place::of("rings"), why);
        }
        Ok(())
    }

    fn zone_times(&mut self) -> Result<(), Problem> {
        let Schedule { windows, blackout, time_zone, zone_times, .. } = &self.plan.schedule;
        let all: Vec<&str> = self.fleet.zones.keys().map(String::as_str).collect();
        if let Some((zone, _)) = zone_times.iter().find(|(zone, _)| !self.fleet.zones.contains_key(zone)) {
            let place = Place { key: Some(zone), ..Place::of("zone_times") };
            return self.refuse(
                place,
                format!("the fleet has no zone {zone:?}"),
                suggest(zone, &all, "--zone"),
            );
        }
        if zone_times.is_empty() {
            return Ok(());
        }
        if blackout.is_empty() && windows.iter().all(|window| window.time_zone.is_some()) {
            let why = "`zone_times` has no effect, because each window names its own time zone";
            self.warn(Place::of("zone_times"), why.to_owned());
            return Ok(());
        }
        let is_unnamed =
            |zone: &&str| time_zone.is_none() && zone_times.iter().all(|(named, _)| named != zone);
        let unnamed: BTreeSet<&str> =
            self.fleet.scheduled_zones(self.plan).map(String::as_str).filter(is_unnamed).collect();
        if unnamed.is_empty() {
            return Ok(());
        }
        self.refuse(
            Place::of("zone_times"),
            format!(
                "`zone_times` has no time zone for {}",
                truncated_list(&Vec::from_iter(unnamed), NAMED_MAX)
            ),
            "add them, or set one for all other zones, like time_zone = \"UTC\"",
        )
    }

    fn budgets(&self) -> Result<(), Problem> {
        let budgets = self.plan.unavailable;
        let fleet = self.fleet;
        let smallest = fleet.chosen_zones().map(|zone| (fleet.zones[zone], zone)).min();
        let smallest = smallest.filter(|_| fleet.rings.is_some());
        let of_zone = smallest.map(|(size, zone)| ("zone", budgets.zone, size, format!("the zone {zone:?}")));
        let of_fleet = ("fleet", budgets.fleet, fleet.census_size(), "the fleet".to_owned());
        for (key, budget, size, whose) in of_zone.into_iter().chain([of_fleet]) {
            if let Some(budget) = budget.filter(|budget| machines(*budget, size as usize) == 0) {
                let least = Rung::Permille(u16::try_from(100_u32.div_ceil(size.max(1)) * 10).unwrap_or(1000));
                return self.refuse(
                    Place { key: Some(key), ..Place::of("unavailable") },
                    format!(
                        "{budget} of {whose} ({size} in all) rounds down to no machine, so none could switch"
                    ),
                    format!("write {key} = \"1\", or a share of at least {least}"),
                );
            }
        }
        if budgets.is_empty() || fleet.old_electors == 0 {
            return Ok(());
        }
        let electors = fleet.electors + fleet.old_electors;
        self.refuse(
            Place::of("unavailable"),
            format!(
                "budgets need agent 0.2 on every elector, and {} of {electors} run an older one",
                fleet.old_electors
            ),
            "update those agents first, or take `unavailable` out",
        )
    }

    fn schedule(&mut self) -> Result<(), Problem> {
        let schedule = self.fleet.schedule(self.plan);
        let now = self.now;
        let expiry = format_time(self.expires / 60 * 60, None);
        if let Some(start) = schedule.start {
            let time = format_time(start, None);
            if start >= self.expires {
                let why = format!("it starts at {time}, after the release expires ({expiry})");
                return self.refuse(Place::of("start"), why, format!("start earlier, or {LATER_EXPIRY}"));
            }
            if start < now {
                self.warn(
                    Place::of("start"),
                    format!("the start, {time}, is in the past, so nothing waits for it"),
                );
            }
        }
        let last_day = schedule.blackout.iter().map(|days| u64::from(days.last)).max();
        if last_day.is_some_and(|day| day + 1 < now / u64::from(DAY)) {
            self.warn(Place::of("blackout"), "all blackout days are in the past".to_owned());
        }
        // Without a census, the zones that the plan names stand for the fleet's.
        let named = schedule.zone_times.iter().map(|(zone, _)| zone).filter(|_| self.fleet.rings.is_none());
        let zones = self.fleet.scheduled_zones(self.plan).chain(named);
        let by_time: BTreeMap<_, _> =
            zones.map(|zone| (schedule.local_time(zone).map(|time| &time.name), zone)).collect();
        let without_blackout = Schedule { blackout: Vec::new(), ..schedule.clone() };
        for zone in by_time.values() {
            let is_in_time = |opening: Option<UnixSeconds>| opening.is_some_and(|at| at < self.expires);
            let opening = schedule.next_opening(now, zone);
            if is_in_time(opening) {
                continue;
            }
            let whom =
                if by_time.len() > 1 && !zone.is_empty() { format!(" in {zone:?}") } else { String::new() };
            let (field, cause, todo) = match is_in_time(without_blackout.next_opening(now, zone)) {
                true => ("blackout", "the blackout leaves no time to begin", "shorten the blackout"),
                false => ("window", "no window opens", "add days or hours"),
            };
            let Some(at) = opening else {
                return self.refuse(Place::of(field), format!("{cause}{whom} for more than a year"), todo);
            };
            let next = format_time(at, schedule.local_time(zone));
            let why = format!("{cause}{whom} until {next}, after the release expires ({expiry})");
            return self.refuse(Place::of(field), why, format!("{todo}, or {LATER_EXPIRY}"));
        }
        Ok(())
    }

    fn duration(&mut self) -> Result<(), Problem> {
        let plan = self.plan;
        let expiry = format_time(self.expires / 60 * 60, None);
        let end = |at: UnixSeconds| format_time(at.next_multiple_of(60), None);
        let why = match estimate(plan, self.fleet, self.now) {
            _ if self.fleet.machines() == 0 => return Ok(()),
            None => "it would never end: it takes over ten years, or a blackout of over a year interrupts it"
                .to_owned(),
            Some(times) if times.earliest_end > self.expires => {
                format!(
                    "it ends at {} at the earliest, after the release expires ({expiry})",
                    end(times.earliest_end)
                )
            }
            Some(times) => {
                if times.likeliest_end > self.expires {
                    let likeliest = end(times.likeliest_end);
                    let why = format!(
                        "it will probably end at {likeliest}, after the release expires: {LATER_EXPIRY}"
                    );
                    self.warn(Place::default(), why);
                }
                return Ok(());
            }
        };
        let todo = format!("shorten its waits, widen its windows or budgets, or {LATER_EXPIRY}");
        let gates = [
            ("unavailable", plan.unavailable.is_empty()),
            ("window", plan.schedule.is_empty()),
            ("rings", plan.rings.is_empty()),
        ];
        match gates.into_iter().find(|(_, is_unused)| !is_unused) {
            Some((field, _)) => return self.refuse(Place::of(field), why, todo),
            // Plans without any of these were never refused for their length.
            None => self.warn(Place::default(), format!("{why}: {todo}")),
        }
        Ok(())
    }
}
