//! Time windows in the configuration: of maintenance jobs, quiet hours and transfer caps. They are written as in plans.

use groundswell_protocol::trust::schedule::Window;
use groundswell_protocol::trust::schedule::written::{read_fixed_zone, read_windows};
use groundswell_release::plan_file::time_zones;
use jiff::civil::Date;
use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp};

pub(crate) const DAY: u64 = 86_400;
/// Enough for two openings of a weekly window.
const DAYS_SEARCHED: usize = 17;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalWindow {
    pub window: Window,
    /// `None` for the machine's.
    pub time_zone: Option<TimeZone>,
}

impl LocalWindow {
    /// One window for each range of hours in `Mon-Fri 09:00-12:00, 14:00-16:00 Europe/Paris`.
    pub(crate) fn read(written: &str) -> Result<Vec<Self>, String> {
        let resolved = read_windows(written)?.into_iter().map(|window| {
            let time_zone = window.time_zone.as_deref().map(time_zone).transpose()?;
            Ok(Self { window, time_zone })
        });
        resolved.collect()
    }

    pub fn is_open(&self, now: u64) -> bool {
        self.openings(now).iter().any(|(start, end)| (*start..*end).contains(&now))
    }

    /// From two days before `from`.
    pub(crate) fn openings(&self, from: u64) -> Vec<(u64, u64)> {
        let zone = self.time_zone.clone().unwrap_or_else(TimeZone::system);
        let first =
            i64::try_from(from.saturating_sub(2 * DAY)).ok().and_then(|at| Timestamp::from_second(at).ok());
        let Some(first) = first.map(|first| zone.to_datetime(first).date()) else { return Vec::new() };
        let Window { days, from_s, to_s, .. } = self.window;
        let moment = |day: Date, second: u64| {
            let local =
                day.at(0, 0, 0, 0).checked_add(SignedDuration::from_secs(second.try_into().ok()?)).ok()?;
            // A time that the clocks skip becomes the moment at which they do.
            let skipped = zone.to_ambiguous_timestamp(local);
            let earlier = skipped.earlier().ok()?;
            let at = skipped.compatible().ok()?;
            let change = zone.following(earlier).next().map(|change| change.timestamp());
            u64::try_from(change.map_or(at, |change| at.min(change)).as_second()).ok()
        };
        let to_s = u64::from(to_s) + if to_s > from_s { 0 } else { DAY };
        std::iter::successors(Some(first), |day| day.tomorrow().ok())
            .take(DAYS_SEARCHED)
            .filter(|day| days >> day.weekday().to_monday_zero_offset() & 1 == 1)
            .filter_map(|day| Some((moment(day, from_s.into())?, moment(day, to_s)?)))
            // A window that the clocks skip whole opens when they have, as with cron.
            .map(|(start, end)| (start, if start < end { end } else { start + to_s - u64::from(from_s) }))
            .collect()
    }
}

/// Takes the same names as plans do.
fn time_zone(written: &str) -> Result<TimeZone, String> {
    let zone = match read_fixed_zone(written) {
        Some(fixed) => Offset::from_seconds(fixed.offset_at(0)).map(TimeZone::fixed),
        None => {
            let name = time_zones::find(written)?.name;
            TimeZone::get(&name).or_else(|_| TimeZoneDatabase::bundled().get(&name))
        }
    };
    zone.map_err(|error| format!("the time zone {written:?} cannot be used: {error}"))
}
