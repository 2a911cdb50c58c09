//! The options of `swell history` that choose entries by component, kind and time.

use clap::Args;
use groundswell_explain::describe::gates::utc;
use groundswell_history::audit::dora::Figures;
use groundswell_history::audit::{Entry, Kind};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_units::clock::unix_seconds;
use groundswell_units::parse;
use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan};

#[derive(Args, Debug)]
pub(super) struct Filter {
    /// Only this component
    #[arg(long, value_name = "NAME", global = true)]
    component: Option<String>,
    /// Only entries of this kind, such as release, command, flag or secret
    #[arg(long, value_name = "KIND", value_parser = parse_kind)]
    kind: Option<Kind>,
    /// Only entries since this year, month, day or time in UTC, or newer than a duration such as 30d
    #[arg(long, value_name = "TIME", global = true, value_parser = parse_period)]
    since: Option<Period>,
    /// Only entries up to the end of this year, month, day or time
    #[arg(long, value_name = "TIME", global = true, value_parser = parse_period)]
    until: Option<Period>,
}

/// A span of Unix seconds that includes both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Period {
    first: u64,
    last: u64,
}

impl Period {
    fn second(unix_s: u64) -> Self {
        Self { first: unix_s, last: unix_s }
    }
}

fn parse_kind(text: &str) -> Result<Kind, &'static str> {
    match serde_json::from_value(text.trim().to_lowercase().into()) {
        Ok(Kind::Other) | Err(_) => Err("`swell history --json` shows each entry's kind"),
        Ok(kind) => Ok(kind),
    }
}

fn parse_period(text: &str) -> Result<Period, &'static str> {
    let text = text.trim().trim_end_matches(" UTC").trim_end_matches(" ago");
    if let Some(period) = parse_calendar_period(text) {
        return Ok(period);
    }
    match parse_moment(text).or_else(|| parse_time_ago(text)) {
        Some(unix_s) => Ok(Period::second(unix_s)),
        None => Err("write it like 2027, 2027-01, 2027-01-31, '2027-01-31 14:00' or 30d"),
    }
}

/// Parses a whole year, month or day, such as `2027-01`.
fn parse_calendar_period(text: &str) -> Option<Period> {
    let parts: Vec<&str> = text.split(['-', '/', '.']).collect();
    let (start, length) = match parts[..] {
        [year] => (parse_date(year, "1", "1")?, 1.year()),
        [year, month] => (parse_date(year, month, "1")?, 1.month()),
        [year, month, day] => (parse_date(year, month, day)?, 1.day()),
        _ => return None,
    };
    let end = start.checked_add(length).ok()?;
    Some(Period { first: to_unix_s(start.into())?, last: to_unix_s(end.into())? - 1 })
}

fn parse_date(year: &str, month: &str, day: &str) -> Option<Date> {
    Date::new(year.parse().ok()?, month.parse().ok()?, day.parse().ok()?).ok()
}

/// Parses a date with a time, which is in UTC unless it has an offset.
fn parse_moment(text: &str) -> Option<u64> {
    match text.parse::<Timestamp>() {
        Ok(time) => u64::try_from(time.as_second()).ok(),
        Err(_) => to_unix_s(text.parse().ok()?),
    }
}

/// Parses a duration such as `30d`, and returns the time so long ago.
fn parse_time_ago(text: &str) -> Option<u64> {
    let has_unit = text.contains(char::is_alphabetic);
    if !has_unit {
        return None;
    }
    Some(unix_seconds().saturating_sub(parse::duration(text)?.as_secs()))
}

fn to_unix_s(time: DateTime) -> Option<u64> {
    let timestamp = TimeZone::UTC.to_timestamp(time).ok()?;
    u64::try_from(timestamp.as_second()).ok()
}

impl Filter {
    pub(super) fn check(&self) -> Result<(), Problem> {
        if let Some(since) = self.since
            && let Some(until) = self.until
            && since.first > until.last
        {
            return Err(Problem::usage("no time is chosen", "--since is after --until", "swap them"));
        }
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.kind.is_none() && self.component.is_none() && self.since.is_none() && self.until.is_none()
    }

    fn matches_component(&self, component: Option<&str>) -> bool {
        let Some(wanted) = &self.component else { return true };
        component.is_some_and(|name| name.eq_ignore_ascii_case(wanted.trim()))
    }

    fn overlaps(&self, period: Period) -> bool {
        self.since.is_none_or(|since| since.first <= period.last)
            && self.until.is_none_or(|until| period.first <= until.last)
    }

    pub(super) fn matches(&self, entry: &Entry) -> bool {
        self.kind.is_none_or(|kind| kind == entry.kind)
            && self.matches_component(entry.component.as_ref().map(ComponentName::as_str))
            && self.overlaps(Period::second(entry.unix_ms / 1000))
    }

    pub(super) fn matches_month(&self, figures: &Figures) -> bool {
        self.matches_component(Some(figures.component.as_str()))
            && parse_period(&figures.month).is_ok_and(|month| self.overlaps(month))
    }

    pub(super) fn describe(&self) -> String {
        let what = match &self.component {
            Some(name) => format!("The component {name}"),
            None => "All components".to_owned(),
        };
        let since = self.since.map_or_else(|| "the first entry".to_owned(), |since| utc(since.first));
        let until = self.until.map_or_else(|| "the last".to_owned(), |until| utc(until.last));
        format!("{what}, from {since} to {until}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_lasts_as_long_as_it_is_written() {
        let read = |text| {
            parse_period(text)
                .map(|Period { first, last }| format!("{} to {}", utc(first), utc(last)).replace(" UTC", ""))
        };
        assert_eq!(read("2028").unwrap(), "2028-01-01 00:00:00 to 2028-12-31 23:59:59");
        assert_eq!(read("2028/2").unwrap(), "2028-02-01 00:00:00 to 2028-02-29 23:59:59");
        assert_eq!(read("2027-01-31T14:00+01:00"), read("2027-01-31 13:00"));
        assert!(parse_period("30d").unwrap().first.abs_diff(unix_seconds() - 30 * 86_400) < 60);
        assert!(["31.01.2027", "2027-13", "30", "", "soon"].into_iter().all(|text| read(text).is_err()));
    }
}
