//! When machines may begin a trial: a start, weekly windows, and days that are left out.
//!
//! Time zones are signed as tables of offsets, so all machines agree whatever zone files they have.

pub mod written;

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::names::is_label;
use crate::bounds::{BLACKOUTS_MAX, OFFSETS_MAX, TIME_ZONES_MAX, WINDOWS_MAX, ZONE_TIMES_MAX};
use crate::time::UnixSeconds;

pub const DAY: u32 = 24 * 3600;
/// How far ahead a change is looked for.
const HORIZON: u64 = 400 * DAY as u64;

/// Why a time zone's name was not found. The core has no database of them, so its callers look names up.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadTimeZone {
    #[error(
        "{written:?} does not say where, or whether clocks change in summer: write a place like \"{place}\", or an \
         offset from UTC"
    )]
    Abbreviation { written: String, place: &'static str },
    #[error("{written:?} is no time zone: did you mean \"{near}\"?")]
    Misspelt { written: String, near: String },
    #[error(
        "{0:?} is no time zone: write a place like \"Europe/Paris\", \"UTC\", or an offset like \"UTC+02:00\""
    )]
    Unknown(String),
    #[error(
        "{0:?} is no time zone that this machine knows: write one like \"Europe/Paris\", or \"UTC+02:00\""
    )]
    NotOnMachine(String),
    #[error("the time zone {0:?} is not known here: write UTC, or an offset like UTC+01:00")]
    NoDatabase(String),
    #[error("this machine's clock shows a year at the edge of the calendar")]
    ClockOutOfRange,
}

/// The default is always open.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Schedule {
    pub start: Option<UnixSeconds>,
    /// Without any, every hour counts.
    pub windows: Vec<Window>,
    pub blackout: Vec<Days>,
    /// Local time where `zone_times` says nothing; UTC if `None`.
    pub time_zone: Option<String>,
    /// Zones of the census and their time zones.
    pub zone_times: Vec<(String, String)>,
    /// One for each time zone that is named.
    pub time_zones: Vec<TimeZone>,
}

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Window {
    /// The days on which it opens; Monday is the lowest bit.
    pub days: u8,
    /// Seconds after midnight.
    pub from_s: u32,
    /// Up to [`DAY`]. If it is not above `from_s`, the window ends on the next day.
    pub to_s: u32,
    /// `None` for the machine's local time.
    pub time_zone: Option<String>,
}

/// Whole days in local time, counted from 1970-01-01.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Days {
    pub first: u32,
    pub last: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct TimeZone {
    pub name: String,
    /// From which moment local time is how many seconds ahead of UTC, in order. The first also applies before.
    pub offsets: Vec<(UnixSeconds, i32)>,
}

/// A moment as a clock on the wall shows it.
#[derive(Clone, Copy)]
struct Local {
    day: u64,
    second: u32,
}

impl TimeZone {
    fn is_valid(&self) -> bool {
        is_label(&self.name)
            && (1..=OFFSETS_MAX).contains(&self.offsets.len())
            && self.offsets.is_sorted_by(|one, next| one.0 < next.0)
            && self.offsets.iter().all(|(_, offset)| offset.unsigned_abs() < DAY)
    }

    fn changes_until(&self, at: UnixSeconds) -> usize {
        self.offsets.partition_point(|(from, _)| *from <= at)
    }

    pub fn offset_at(&self, at: UnixSeconds) -> i32 {
        self.offsets.get(self.changes_until(at).saturating_sub(1)).map_or(0, |(_, offset)| *offset)
    }
}

impl Local {
    fn of(at: UnixSeconds, time_zone: Option<&TimeZone>) -> Self {
        let seconds = at.saturating_add_signed(time_zone.map_or(0, |zone| zone.offset_at(at)).into());
        Self { day: seconds / u64::from(DAY), second: u32::try_from(seconds % u64::from(DAY)).unwrap_or(0) }
    }

    /// From 1 to a whole day.
    fn seconds_until(self, second: u32) -> u64 {
        let day = u64::from(DAY);
        (u64::from(second) + day - u64::from(self.second) - 1) % day + 1
    }
}

impl Window {
    pub const EVERY_DAY: u8 = 0x7f;

    pub fn is_valid(&self) -> bool {
        (1..=Self::EVERY_DAY).contains(&self.days) && self.from_s < DAY && self.to_s <= DAY
    }

    fn contains(&self, Local { day, second }: Local) -> bool {
        // 1970-01-01 was a Thursday.
        let opens = |days_ago: u64| self.days >> ((day + 10 - days_ago) % 7) & 1 == 1;
        if self.from_s < self.to_s {
            opens(0) && (self.from_s..self.to_s).contains(&second)
        } else {
            opens(0) && second >= self.from_s || opens(1) && second < self.to_s
        }
    }
}

impl Schedule {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// What holds for machines that ignore windows and blackout days.
    pub fn only_start(&self) -> Self {
        Self { start: self.start, ..Self::default() }
    }

    /// The time zones that it names; may repeat.
    pub fn named_time_zones(&self) -> impl Iterator<Item = &String> {
        let of_windows = self.windows.iter().filter_map(|window| window.time_zone.as_ref());
        self.time_zone.iter().chain(of_windows).chain(self.zone_times.iter().map(|(_, name)| name))
    }

    pub fn is_valid(&self) -> bool {
        self.windows.len() <= WINDOWS_MAX
            && self.blackout.len() <= BLACKOUTS_MAX
            && self.zone_times.len() <= ZONE_TIMES_MAX
            && self.time_zones.len() <= TIME_ZONES_MAX
            && self.windows.iter().all(Window::is_valid)
            && self.blackout.iter().all(|days| days.first <= days.last)
            && self.zone_times.iter().all(|(zone, _)| is_label(zone))
            && self.time_zones.iter().all(TimeZone::is_valid)
            && self.named_time_zones().all(|name| self.table(name).is_some())
    }

    fn table(&self, name: &str) -> Option<&TimeZone> {
        self.time_zones.iter().find(|zone| zone.name == name)
    }

    /// The time zone of a census zone; `None` for UTC.
    pub fn local_time(&self, zone: &str) -> Option<&TimeZone> {
        let own = self.zone_times.iter().find(|(label, _)| label == zone).map(|(_, name)| name);
        self.table(own.or(self.time_zone.as_ref())?)
    }

    /// Whether a machine of this census zone may begin a trial.
    pub fn is_open(&self, at: UnixSeconds, zone: &str) -> bool {
        self.is_open_in(at, self.local_time(zone))
    }

    fn is_open_in(&self, at: UnixSeconds, local: Option<&TimeZone>) -> bool {
        let today = Local::of(at, local).day;
        let contains = |window: &Window| window.contains(Local::of(at, self.time_of(window, local)));
        self.start.is_none_or(|start| start <= at)
            && !self.blackout.iter().any(|days| (days.first.into()..=days.last.into()).contains(&today))
            && (self.windows.is_empty() || self.windows.iter().any(contains))
    }

    fn time_of<'a>(&'a self, window: &Window, local: Option<&'a TimeZone>) -> Option<&'a TimeZone> {
        window.time_zone.as_ref().map_or(local, |name| self.table(name))
    }

    /// When it next opens if it is closed, or closes if it is open. `None` if not within 400 days of `at` or the start.
    pub fn next_change(&self, at: UnixSeconds, zone: &str) -> Option<UnixSeconds> {
        let local = self.local_time(zone);
        let is_open = self.is_open_in(at, local);
        let mut at = at.max(self.start.unwrap_or(0));
        let end = at.checked_add(HORIZON)?;
        while self.is_open_in(at, local) == is_open {
            at = self.next_boundary(at, local).filter(|next| *next <= end)?;
        }
        Some(at)
    }

    /// `at` itself if it is open then.
    pub fn next_opening(&self, at: UnixSeconds, zone: &str) -> Option<UnixSeconds> {
        if self.is_open(at, zone) { Some(at) } else { self.next_change(at, zone) }
    }

    /// Nothing changes before this.
    fn next_boundary(&self, at: UnixSeconds, local: Option<&TimeZone>) -> Option<UnixSeconds> {
        let edges = self.windows.iter().flat_map(|window| {
            let now = Local::of(at, self.time_of(window, local));
            [now.seconds_until(window.from_s), now.seconds_until(window.to_s)]
        });
        let shifts = self.time_zones.iter().filter_map(|zone| zone.offsets.get(zone.changes_until(at)));
        let midnight = Local::of(at, local).seconds_until(0);
        at.checked_add(edges.chain(shifts.map(|(from, _)| from - at)).fold(midnight, u64::min))
    }
}
