//! When a task runs: a cron expression in a time zone.

mod unlike_cron;

use std::fmt;
use std::time::Duration;

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Seconds};
use groundswell_protocol::time::UnixSeconds;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

pub use self::unlike_cron::UnlikeCron;

/// How long a task may take, unless it says otherwise.
pub const TASK_TIMEOUT: Duration = Duration::from_secs(86_400);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    pub times: Times,
    pub is_on_every_machine: bool,
    pub makes_up: bool,
    pub timeout: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Times {
    written: String,
    cron: Box<Cron>,
    zone: TimeZone,
}

/// Why a text is no schedule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadSchedule {
    #[error(
        "{text:?} is no schedule: write minute, hour, day, month and weekday, as in \"0 3 * * *\" ({detail})"
    )]
    Syntax { text: String, detail: String },
    #[error("the schedule {0:?} never comes due: none of its months has such a day")]
    NeverDue(String),
}

impl Times {
    pub fn parse(text: &str, zone: TimeZone) -> Result<Self, BadSchedule> {
        // As in cron, "30 2,14 * * *" names times of day, which a change of the clocks neither skips nor doubles.
        let parser =
            CronParser::builder().seconds(Seconds::Disallowed).fixed_time_rule(FixedTimeRule::NoWildcard);
        let cron = parser.build().parse(text).map_err(|error| BadSchedule::Syntax {
            text: text.to_owned(),
            detail: error.to_string().trim_end_matches('.').to_owned(),
        })?;
        let written = Vec::from_iter(text.split_whitespace()).join(" ");
        let times = Self { written, cron: Box::new(cron), zone };
        // The search begins at a fixed date, so that a definition is valid whatever a machine's clock says.
        if times.next_after(0).is_none() {
            return Err(BadSchedule::NeverDue(text.to_owned()));
        }
        Ok(times)
    }

    /// Reads the form that [`fmt::Display`] writes, in which agents report their schedules.
    pub fn decode(reported: &str) -> Option<Self> {
        let (line, zone) = reported.rsplit_once(' ')?;
        Self::parse(line, TimeZone::get(zone).ok()?).ok()
    }

    /// Returns the warning about a signed schedule that a new release could not have.
    pub fn warning(&self, task: &str) -> Option<String> {
        let difference = self.unlike_cron()?;
        Some(format!(
            "the task {task} keeps the times that {:?} has had so far, but {difference}",
            self.written
        ))
    }

    pub fn next_after(&self, time: UnixSeconds) -> Option<UnixSeconds> {
        let next = self.cron.find_next_occurrence(&self.local(time)?, false).ok()?;
        next.timestamp().as_second().try_into().ok()
    }

    /// Formats a time in the schedule's zone, as `2027-01-04 03:00 CET`.
    pub fn date(&self, time: UnixSeconds) -> String {
        match self.local(time) {
            Some(local) => local.strftime("%F %R %Z").to_string(),
            None => "the far future".to_owned(),
        }
    }

    /// Returns a number that is the same on all machines, and tells these times from others.
    pub fn fingerprint(&self) -> u64 {
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&blake3::hash(self.to_string().as_bytes()).as_bytes()[..8]);
        u64::from_le_bytes(bytes)
    }

    fn local(&self, time: UnixSeconds) -> Option<ZonedDateTime> {
        let instant = Timestamp::from_second(time.try_into().ok()?).ok()?;
        Some(instant.to_zoned_datetime(self.zone.clone()))
    }
}

impl fmt::Display for Times {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.written, self.zone.iana_name().unwrap_or("UTC"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next_two(schedule: &str, after: &str) -> [String; 2] {
        let times = Times::parse(schedule, TimeZone::get("Europe/Berlin").unwrap()).unwrap();
        let after = after.parse::<Timestamp>().unwrap().as_second().unsigned_abs();
        let first = times.next_after(after).unwrap();
        [times.date(first), times.date(times.next_after(first).unwrap())]
    }

    #[test]
    fn a_time_of_day_comes_once_when_the_clocks_change() {
        assert_eq!(
            next_two("30 2 * * *", "2027-03-27T12:00Z"),
            ["2027-03-28 03:00 CEST", "2027-03-29 02:30 CEST"]
        );
        assert_eq!(
            next_two("30 2 * * *", "2027-10-30T12:00Z"),
            ["2027-10-31 02:30 CEST", "2027-11-01 02:30 CET"]
        );
    }

    #[test]
    fn an_interval_keeps_its_pace_when_the_clocks_change() {
        assert_eq!(
            next_two("30 * * * *", "2027-03-28T00:00Z"),
            ["2027-03-28 01:30 CET", "2027-03-28 03:30 CEST"]
        );
        assert_eq!(
            next_two("30 * * * *", "2027-10-31T00:00Z"),
            ["2027-10-31 02:30 CEST", "2027-10-31 02:30 CET"]
        );
    }
}
