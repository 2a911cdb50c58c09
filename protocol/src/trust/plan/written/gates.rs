//! The written fields that say when, where first and how many at a time: schedule, rings, the canary's gate and
//! budgets.

use super::mistake::ZONE_EXAMPLE;
use super::pace::read_number;
use super::{
    BadField, FindTimeZone, Item, Mistake, Rings, WrittenPlan, at, each, read_size, read_time, written_twice,
};
use crate::bounds::{BLACKOUTS_MAX, CHECK_BYTES_MAX, RINGS_MAX, TIME_ZONES_MAX, WINDOWS_MAX, ZONE_TIMES_MAX};
use crate::trust::names::is_label;
use crate::trust::rings::{CanaryGate, Check, Ring};
use crate::trust::schedule::written::{Start, read_days, read_fixed_zone, read_windows};
use crate::trust::schedule::{BadTimeZone, Days, Schedule, TimeZone};
use crate::trust::unavailable::Unavailable;

const CHECK_TIMEOUT_S: u32 = 600;

/// The tables of the time zones that were named so far.
struct Tables<'a> {
    find: FindTimeZone<'a>,
    known: Vec<TimeZone>,
}

impl Tables<'_> {
    fn look_up(&self, written: &str) -> Result<TimeZone, BadTimeZone> {
        read_fixed_zone(written).map_or_else(|| (self.find)(written), Ok)
    }

    /// Returns the name as the database spells it.
    fn add(&mut self, written: &str) -> Result<String, BadField> {
        let zone = self.look_up(written)?;
        let name = zone.name.clone();
        if !self.known.contains(&zone) {
            self.known.push(zone);
        }
        if self.known.len() > TIME_ZONES_MAX {
            return Err(BadField::TooManyTimeZones(name));
        }
        Ok(name)
    }
}

fn entries(field: Option<&Item>, separators: &[char]) -> Vec<Item> {
    field.map(|item| item.entries(separators)).unwrap_or_default()
}

/// An unset variable in a script must not remove a safeguard.
fn refuse_blank(field: &str, item: Option<&Item>) -> Result<(), Mistake> {
    match item {
        Some(Item::Text(text)) if text.trim().is_empty() => Err(at(&[field])(BadField::Blank)),
        _ => Ok(()),
    }
}

impl WrittenPlan {
    pub(super) fn read_schedule(&self, find: FindTimeZone<'_>) -> Result<Schedule, Mistake> {
        if let Some(schedule) = &self.schedule {
            let fields = [
                ("window", &self.window),
                ("start", &self.start),
                ("blackout", &self.blackout),
                ("time_zone", &self.time_zone),
                ("zone_times", &self.zone_times),
            ];
            let other = fields.iter().find(|(_, field)| field.is_some());
            return other
                .map_or_else(|| Ok(schedule.clone()), |(name, _)| Err(written_twice(name, "schedule")));
        }
        refuse_blank("window", self.window.as_ref())?;
        let mut tables = Tables { find, known: Vec::new() };
        let mut schedule = Schedule::default();
        if let Some(name) = &self.time_zone {
            let name = name.text(ZONE_EXAMPLE).and_then(|name| tables.add(name));
            schedule.time_zone = Some(name.map_err(at(&["time_zone"]))?);
        }
        if let Some(zones) = &self.zone_times {
            schedule.zone_times = read_zone_times(zones, &mut tables)?;
        }
        let has_local_time = schedule.time_zone.is_some() || !schedule.zone_times.is_empty();
        let windows = each("window", &entries(self.window.as_ref(), &[';', '\n']), WINDOWS_MAX, |entry| {
            let text = entry.text("\"Mon-Fri 09:00-16:00 Europe/Paris\"")?;
            let mut windows = read_windows(text)?;
            for window in &mut windows {
                window.time_zone = window.time_zone.as_deref().map(|name| tables.add(name)).transpose()?;
                if window.time_zone.is_none() && !has_local_time {
                    return Err(BadField::WindowWithoutZone(text.to_owned()));
                }
            }
            Ok(windows)
        })?;
        schedule.windows = windows.concat();
        if schedule.windows.len() > WINDOWS_MAX {
            return Err(at(&["window"])(BadField::TooManyWindows));
        }
        // Dates are in the plan's time zone, or else in the one that all windows name.
        let of_windows = schedule
            .windows
            .first()
            .and_then(|first| first.time_zone.as_ref())
            .filter(|name| schedule.windows.iter().all(|window| window.time_zone.as_ref() == Some(name)));
        let usual = schedule.time_zone.as_ref().or(of_windows).cloned();
        let blackout = entries(self.blackout.as_ref(), &[',', ';', '\n']);
        schedule.blackout = each("blackout", &blackout, BLACKOUTS_MAX, read_blackout)?;
        if !schedule.blackout.is_empty() && !has_local_time {
            let name = usual.clone().ok_or_else(|| at(&["blackout"])(BadField::DaysWithoutZone))?;
            schedule.time_zone = Some(name);
        }
        let start = self.start.as_ref().map(|start| read_start(start, usual.as_deref(), &tables));
        let (start, zone) = start.transpose().map_err(at(&["start"]))?.unzip();
        schedule.start = start;
        if schedule.windows.is_empty() && schedule.blackout.is_empty() {
            // Only a start's time zone is kept, to show it in.
            let time_zone = zone.as_ref().map(|zone| zone.name.clone());
            return Ok(Schedule {
                start,
                time_zone,
                time_zones: Vec::from_iter(zone),
                ..Schedule::default()
            });
        }
        Ok(Schedule { time_zones: tables.known, ..schedule })
    }

    pub(super) fn read_rings(&self) -> Result<Vec<Ring>, Mistake> {
        let mut rings = match &self.rings {
            Some(Rings::Serialised(rings)) => rings.clone(),
            Some(Rings::Names(names)) => read_ring_names(names)?,
            None => Vec::new(),
        };
        refuse_blank("approve", self.approve.as_ref())?;
        each("approve", &entries(self.approve.as_ref(), &[',', ' ']), RINGS_MAX, |entry| {
            let index = position(&rings, entry.text("\"production\"")?)?;
            rings[index].approve = true;
            Ok(())
        })?;
        if let Some(soak) = &self.soak {
            let soak_s = read_time(soak, 0).map_err(at(&["soak"]))?;
            if rings.len() < 2 && soak_s > 0 {
                return Err(at(&["soak"])(BadField::SoakWithoutRings));
            }
            rings.iter_mut().rev().skip(1).for_each(|ring| ring.soak_s = soak_s);
        }
        let blocks = self.ring.as_ref().map(|blocks| blocks.fields("[ring.staging]"));
        for (name, block) in blocks.transpose().map_err(at(&["ring"]))?.unwrap_or_default() {
            let index = position(&rings, name).map_err(at(&["ring", name]))?;
            let is_last = index + 1 == rings.len();
            read_ring(block, &mut rings[index], is_last)?;
        }
        Ok(rings)
    }
}

fn read_zone_times(item: &Item, tables: &mut Tables<'_>) -> Result<Vec<(String, String)>, Mistake> {
    let fields = item.fields("{ tokyo = \"Asia/Tokyo\" }").map_err(at(&["zone_times"]))?;
    if fields.len() > ZONE_TIMES_MAX {
        let why = BadField::TooManyZones(fields.len());
        return Err(at(&["zone_times"])(why));
    }
    let read = |(zone, name): &(String, Item)| {
        let name = label(zone).and_then(|_| tables.add(name.text(ZONE_EXAMPLE)?));
        Ok((zone.clone(), name.map_err(at(&["zone_times", zone]))?))
    };
    fields.iter().map(read).collect()
}

fn read_blackout(entry: &Item) -> Result<Days, BadField> {
    if let Item::Table(fields) = entry
        && let [(from, Item::Text(first)), (to, Item::Text(last))] = fields.as_slice()
    {
        match (from.as_str(), to.as_str()) {
            ("from", "to") => return Ok(read_days(&format!("{first}..{last}"))?),
            ("to", "from") => return Ok(read_days(&format!("{last}..{first}"))?),
            _ => {}
        }
    }
    Ok(read_days(entry.text("\"2027-05-01\" or \"2027-12-20..2028-01-03\"")?)?)
}

fn read_start(item: &Item, usual: Option<&str>, tables: &Tables<'_>) -> Result<(u64, TimeZone), BadField> {
    let text = item.text("\"2027-01-04 09:00 Europe/Paris\"")?;
    let start = Start::read(text)?;
    let zone = start.time_zone.as_deref().or(usual);
    let zone = zone.ok_or_else(|| BadField::StartWithoutZone(text.to_owned()))?;
    let zone = tables.look_up(zone)?;
    Ok((start.in_zone(&zone)?, zone))
}

fn label(name: &str) -> Result<&str, BadField> {
    let why = || BadField::Label(name.to_owned());
    is_label(name).then_some(name).ok_or_else(why)
}

fn read_ring_names(names: &Item) -> Result<Vec<Ring>, Mistake> {
    let mut seen = Vec::new();
    each("rings", &names.entries(&[',', ' ']), RINGS_MAX, |entry| {
        let Item::Text(name) = entry else {
            return Err(BadField::RingNames);
        };
        let name = label(name.trim())?.to_owned();
        if seen.contains(&name) {
            return Err(BadField::RingTwice(name));
        }
        seen.push(name.clone());
        Ok(Ring { name, ..Ring::default() })
    })
}

fn position(rings: &[Ring], name: &str) -> Result<usize, BadField> {
    rings.iter().position(|ring| ring.name == name).ok_or_else(|| {
        let names = rings.iter().map(|ring| ring.name.clone()).collect();
        match rings {
            [] => BadField::NoRings,
            _ => BadField::UnknownRing { name: name.to_owned(), names },
        }
    })
}

fn read_ring(block: &Item, ring: &mut Ring, is_last: bool) -> Result<(), Mistake> {
    let name = ring.name.clone();
    let mut timeout_s = None;
    for (key, value) in block.fields("{ soak = \"1h\" }").map_err(at(&["ring", &name]))? {
        let read = match key.as_str() {
            "approve" => read_approval(value).map(|approve| ring.approve = approve),
            "window" => read_always(value).map(|()| ring.any_time = true),
            "soak" => read_time(value, 0).map(|soak_s| ring.soak_s = soak_s),
            "check" => read_check(value).map(|check| ring.check = Some(check)),
            "check_timeout" => read_time(value, 1).map(|seconds| timeout_s = Some(seconds)),
            _ => Err(BadField::RingKey),
        };
        read.map_err(at(&["ring", &name, key]))?;
        if is_last && (ring.soak_s > 0 || ring.check.is_some()) {
            let why = BadField::GateOfLastRing { key: key.clone(), name: name.clone() };
            return Err(at(&["ring", &name, key])(why));
        }
    }
    set_timeout(ring.check.as_mut(), timeout_s).map_err(at(&["ring", &name, "check_timeout"]))
}

pub(super) fn read_canary(block: &Item) -> Result<CanaryGate, Mistake> {
    let mut gate = CanaryGate::default();
    let mut timeout_s = None;
    for (key, value) in block.fields("{ approve = true }").map_err(at(&["canary"]))? {
        let read = match (key.as_str(), value) {
            ("approve", _) => read_approval(value).map(|approve| gate.approve = approve),
            ("check", Item::Nothing) => Ok(()),
            ("check", Item::Table(fields)) => {
                read_serialised_check(fields).map(|check| gate.check = Some(check))
            }
            ("check", _) => read_check(value).map(|check| gate.check = Some(check)),
            ("check_timeout", _) => read_time(value, 1).map(|seconds| timeout_s = Some(seconds)),
            _ => Err(BadField::CanaryKey),
        };
        read.map_err(at(&["canary", key]))?;
    }
    set_timeout(gate.check.as_mut(), timeout_s).map_err(at(&["canary", "check_timeout"]))?;
    Ok(gate)
}

fn set_timeout(check: Option<&mut Check>, timeout_s: Option<u32>) -> Result<(), BadField> {
    if let Some(seconds) = timeout_s {
        check.ok_or(BadField::TimeoutWithoutCheck)?.timeout_s = seconds;
    }
    Ok(())
}

fn read_always(item: &Item) -> Result<(), BadField> {
    let is_always = item.text("").is_ok_and(|text| text.eq_ignore_ascii_case("always"));
    is_always.then_some(()).ok_or(BadField::RingWindow)
}

fn read_approval(item: &Item) -> Result<bool, BadField> {
    read_flag(item).map_err(|_| BadField::Approval)
}

pub(super) fn read_flag(item: &Item) -> Result<bool, BadField> {
    let flag = item.text("true").ok().and_then(|text| text.to_lowercase().parse().ok());
    flag.ok_or(BadField::Flag)
}

fn read_check(item: &Item) -> Result<Check, BadField> {
    let word =
        |word: &Item| if let Item::Text(word) = word { Ok(word.clone()) } else { Err(BadField::Check) };
    let command: Vec<String> = match item {
        Item::List(words) => words.iter().map(word).collect::<Result<_, _>>()?,
        Item::Text(line) if line.trim().contains(char::is_whitespace) => {
            let words = line.split_whitespace().map(str::to_owned).collect();
            return Err(BadField::CheckAsLine(words));
        }
        other => vec![word(other)?.trim().to_owned()],
    };
    if command.iter().map(|word| word.len() + 1).sum::<usize>() > CHECK_BYTES_MAX {
        return Err(BadField::CheckTooLong);
    }
    if command.first().is_none_or(String::is_empty) {
        return Err(BadField::Check);
    }
    Ok(Check { command, timeout_s: CHECK_TIMEOUT_S })
}

fn read_serialised_check(fields: &[(String, Item)]) -> Result<Check, BadField> {
    let field = |name: &str| fields.iter().find(|(key, _)| key == name).map(|(_, value)| value);
    let (Some(command), Some(timeout_s), 2) = (field("command"), field("timeout_s"), fields.len()) else {
        return Err(BadField::Check);
    };
    Ok(Check { timeout_s: read_number(timeout_s)?, ..read_check(command)? })
}

pub(super) fn read_unavailable(item: &Item) -> Result<Unavailable, Mistake> {
    let mut budgets = Unavailable::default();
    for (key, size) in item.fields("{ zone = \"1\", fleet = \"10%\" }").map_err(at(&["unavailable"]))? {
        let path = ["unavailable", key];
        let budget = match key.as_str() {
            "zone" => &mut budgets.zone,
            "fleet" => &mut budgets.fleet,
            _ => return Err(at(&path)(BadField::BudgetKey)),
        };
        if !matches!(size, Item::Nothing) {
            *budget = Some(read_size(size).map_err(at(&path))?);
        }
    }
    Ok(budgets)
}
