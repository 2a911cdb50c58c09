//! Chooses entries by component and time.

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
    /// From the start of this year, month, day or moment in UTC, or from so long ago, as in 30d
    #[arg(long, value_name = "TIME", global = true, value_parser = parse_period)]
    since: Option<Period>,
    /// To the end of this year, month, day or moment
    #[arg(long, value_name = "TIME", global = true, value_parser = parse_period)]
    until: Option<Period>,
}

/// Its first and last second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Period(u64, u64);

fn parse_kind(text: &str) -> Result<Kind, String> {
    let kind =
        serde_json::from_value(text.trim().to_lowercase().into()).ok().filter(|kind| *kind != Kind::Other);
    kind.ok_or_else(|| "`swell history --json` shows each entry's kind".to_owned())
}

fn parse_period(text: &str) -> Result<Period, String> {
    let text = text.trim().trim_end_matches(" UTC").trim_end_matches(" ago");
    let seconds = |time: DateTime| u64::try_from(TimeZone::UTC.to_timestamp(time).ok()?.as_second()).ok();
    let calendar = || {
        let parts: Vec<i16> =
            text.split(['-', '/', '.']).map(|part| part.parse().ok()).collect::<Option<_>>()?;
        let part = |index: usize| parts.get(index).map_or(Some(1), |part| i8::try_from(*part).ok());
        let first = Date::new(parts[0], part(1)?, part(2)?).ok()?;
        let length = *[1.year(), 1.month(), 1.day()].get(parts.len() - 1)?;
        Some(Period(seconds(first.into())?, seconds(first.checked_add(length).ok()?.into())? - 1))
    };
    let moment = || match text.parse::<Timestamp>() {
        Ok(time) => u64::try_from(time.as_second()).ok(),
        Err(_) => seconds(text.parse().ok()?),
    };
    let ago = || {
        let time = parse::duration(text).filter(|_| text.contains(char::is_alphabetic))?;
        Some(unix_seconds().saturating_sub(time.as_secs()))
    };
    let period = calendar().or_else(|| moment().or_else(ago).map(|at| Period(at, at)));
    period.ok_or_else(|| "write it like 2027, 2027-01, 2027-01-31, '2027-01-31 14:00' or 30d".to_owned())
}

impl Filter {
    pub(super) fn check(&self) -> Result<(), Problem> {
        match self.since.zip(self.until) {
            Some((since, until)) if since.0 > until.1 => {
                Err(Problem::usage("no time is chosen", "--since is after --until", "swap them"))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.kind.is_none() && self.component.is_none() && self.since.is_none() && self.until.is_none()
    }

    fn overlaps(&self, component: Option<&str>, Period(first, last): Period) -> bool {
        self.component
            .as_ref()
            .is_none_or(|wanted| component.is_some_and(|name| name.eq_ignore_ascii_case(wanted.trim())))
            && self.since.is_none_or(|since| since.0 <= last)
            && self.until.is_none_or(|until| first <= until.1)
    }

    pub(super) fn takes(&self, entry: &Entry) -> bool {
        let at = entry.unix_ms / 1000;
        self.kind.is_none_or(|kind| kind == entry.kind)
            && self.overlaps(entry.component.as_ref().map(ComponentName::as_str), Period(at, at))
    }

    pub(super) fn takes_month(&self, figures: &Figures) -> bool {
        parse_period(&figures.month).is_ok_and(|month| self.overlaps(Some(figures.component.as_str()), month))
    }

    pub(super) fn describe(&self) -> String {
        let what = self
            .component
            .as_ref()
            .map_or_else(|| "All components".to_owned(), |name| format!("The component {name}"));
        let since = self.since.map_or_else(|| "the first entry".to_owned(), |since| utc(since.0));
        format!(
            "{what}, from {since} to {}",
            self.until.map_or_else(|| "the last".to_owned(), |until| utc(until.1))
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_lasts_as_long_as_it_is_written() {
        let read = |text| {
            parse_period(text)
                .map(|Period(first, last)| format!("{} to {}", utc(first), utc(last)).replace(" UTC", ""))
        };
        assert_eq!(read("2028").unwrap(), "2028-01-01 00:00:00 to 2028-12-31 23:59:59");
        assert_eq!(read("2028/2").unwrap(), "2028-02-01 00:00:00 to 2028-02-29 23:59:59");
        assert_eq!(read("2027-01-31T14:00+01:00"), read("2027-01-31 13:00"));
        assert!(parse_period("30d").unwrap().0.abs_diff(unix_seconds() - 30 * 86_400) < 60);
        assert!(["31.01.2027", "2027-13", "30", "", "soon"].into_iter().all(|text| read(text).is_err()));
    }
}
