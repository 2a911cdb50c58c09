//! Time windows in the configuration: of maintenance jobs, quiet hours and transfer caps. They are written as in plans.

use groundswell_protocol::trust::schedule::written::{BadTime, read_fixed_zone, read_windows};
use groundswell_protocol::trust::schedule::{BadTimeZone, Window};
use groundswell_release::plan_file::time_zones;
use jiff::civil::Date;
use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp};

pub(crate) const DAY: u64 = 86_400;
/// How many days are searched for openings: enough for two of a weekly window.
const DAYS_SEARCHED: usize = 17;

/// Hours on certain weekdays, with the time zone whose clocks they go by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalWindow {
    pub window: Window,
    /// `None` stands for the machine's own zone.
    pub time_zone: Option<TimeZone>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum WindowError {
    #[error(transparent)]
    Hours(#[from] BadTime),
    #[error(transparent)]
    UnknownZone(#[from] BadTimeZone),
    #[error("the time zone {written:?} cannot be used: {error}")]
    UnusableZone { written: String, error: jiff::Error },
}

impl LocalWindow {
    /// Parses one window for each range of hours in a text like `Mon-Fri 09:00-12:00, 14:00-16:00 Europe/Paris`.
    pub(crate) fn read(written: &str) -> Result<Vec<Self>, WindowError> {
        let resolved = read_windows(written)?.into_iter().map(|window| {
            let time_zone = window.time_zone.as_deref().map(time_zone).transpose()?;
            Ok(Self { window, time_zone })
        });
        resolved.collect()
    }

    pub fn is_open(&self, now: u64) -> bool {
        self.openings(now).iter().any(|(start, end)| (*start..*end).contains(&now))
    }

    /// Returns when the window opens and closes, in Unix seconds, beginning two days before `from`.
    pub(crate) fn openings(&self, from: u64) -> Vec<(u64, u64)> {
        let zone = self.time_zone.clone().unwrap_or_else(TimeZone::system);
        let first_day = local_date(&zone, from.saturating_sub(2 * DAY));
        let days = std::iter::successors(first_day, |day| day.tomorrow().ok()).take(DAYS_SEARCHED);
        days.filter_map(|day| self.opening_on(day, &zone)).collect()
    }

    /// Returns the start and end of the opening that begins on `day`, if there is one.
    fn opening_on(&self, day: Date, zone: &TimeZone) -> Option<(u64, u64)> {
        let weekday_bit = 1 << day.weekday().to_monday_zero_offset();
        if self.window.days & weekday_bit == 0 {
            return None;
        }

        let from_s = u64::from(self.window.from_s);
        let mut to_s = u64::from(self.window.to_s);
        if to_s <= from_s {
            // It closes on the next day.
            to_s += DAY;
        }

        let start = unix_seconds(zone, day, from_s)?;
        let end = unix_seconds(zone, day, to_s)?;
        if end <= start {
            // A window that the clocks skip whole opens when they have, as with cron.
            return Some((start, start + to_s - from_s));
        }
        Some((start, end))
    }
}

fn local_date(zone: &TimeZone, unix_s: u64) -> Option<Date> {
    let moment = Timestamp::from_second(i64::try_from(unix_s).ok()?).ok()?;
    Some(zone.to_datetime(moment).date())
}

/// Returns the moment at which the clocks of `zone` show `seconds` past the midnight that begins `day`.
fn unix_seconds(zone: &TimeZone, day: Date, seconds: u64) -> Option<u64> {
    let since_midnight = SignedDuration::from_secs(seconds.try_into().ok()?);
    let local = day.at(0, 0, 0, 0).checked_add(since_midnight).ok()?;
    let candidates = zone.to_ambiguous_timestamp(local);
    let mut moment = candidates.compatible().ok()?;

    // A time that the clocks skip becomes the moment at which they do.
    if let Some(change) = zone.following(candidates.earlier().ok()?).next() {
        moment = moment.min(change.timestamp());
    }
    u64::try_from(moment.as_second()).ok()
}

/// Looks up a time zone. It takes the same names as plans do.
fn time_zone(written: &str) -> Result<TimeZone, WindowError> {
    let zone = match read_fixed_zone(written) {
        Some(fixed) => Offset::from_seconds(fixed.offset_at(0)).map(TimeZone::fixed),
        None => {
            let name = time_zones::find(written)?.name;
            TimeZone::get(&name).or_else(|_| TimeZoneDatabase::bundled().get(&name))
        }
    };
    zone.map_err(|error| WindowError::UnusableZone { written: written.to_owned(), error })
}
