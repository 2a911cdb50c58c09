//! Finds the lines that agents read otherwise than cron does.
//!
//! All agents of a fleet must agree on the times of a signed release, so their reading never changes. A new release may not
//! have such a line, and is told one that every agent reads as cron would.

use std::fmt;

use groundswell_protocol::time::UnixSeconds;
use jiff::Timestamp;

use super::Times;

/// Clock changes are compared from 2027 on, so that the answer does not depend on a machine's clock.
const COMPARED_FROM: i64 = 1_798_761_600;
/// In twelve years the changes fall on every date that they can.
const CHANGES_COMPARED: usize = 24;
/// No clock change is larger.
const CHANGE_MAX_S: u64 = 3 * 3_600;

/// How a line differs from cron. `as_in_cron` is a line that has cron's times.
#[derive(Debug, PartialEq, Eq)]
pub enum UnlikeCron {
    /// Cron reads `SUN` as 0, and agents read it as 7 at the end of a range.
    RangeToSunday,
    /// Cron needs both the day and the weekday to match if one of them begins with `*`, even in `*/2`.
    EitherDay { as_in_cron: String },
    /// Cron keeps to the times of day, unless the minute or the hour begins with `*`. For agents any step or `*` is enough.
    ClockChange { as_in_cron: String },
}

impl fmt::Display for UnlikeCron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RangeToSunday => f.write_str(
                "cron takes the SUN that ends this range for day 0, and agents for day 7: write the range with numbers",
            ),
            Self::EitherDay { as_in_cron } => write!(
                f,
                "cron runs it when both the day and the weekday match, and agents when either does: \
                 for cron's times, write {as_in_cron:?}"
            ),
            Self::ClockChange { as_in_cron } => write!(
                f,
                "cron runs it once for a time that a clock change skips or repeats, and agents never or twice: \
                 for cron's times, write {as_in_cron:?}"
            ),
        }
    }
}

impl Times {
    /// Returns how these times differ from those that cron gives the same line, if they do.
    pub fn unlike_cron(&self) -> Option<UnlikeCron> {
        let fields: Vec<&str> = self.written.split(' ').collect();
        let [minute, hour, day, month, weekday] = fields[..] else { return None };
        let pattern = &self.cron.pattern;

        if weekday.split(',').any(is_misread_range) {
            return Some(UnlikeCron::RangeToSunday);
        }

        let cron_needs_both = day.starts_with('*') || weekday.starts_with('*');
        let needs_both =
            pattern.is_dom_wildcard() || pattern.is_dow_wildcard() || pattern.matches_dom_and_dow();
        let both_always_match = pattern.days.values().len() == 31 && pattern.days_of_week.values().len() == 7;
        if cron_needs_both && !needs_both && !both_always_match {
            let as_in_cron = format!("{minute} {hour} {day} {month} +{weekday}");
            return Some(UnlikeCron::EitherDay { as_in_cron });
        }

        if minute.starts_with('*') || hour.starts_with('*') {
            return None;
        }
        let minutes = without_steps(minute, &pattern.minutes.values());
        let hours = without_steps(hour, &pattern.hours.values());
        let as_in_cron = format!("{minutes} {hours} {day} {month} {weekday}");
        if as_in_cron == self.written {
            return None;
        }
        let of_cron = Self::parse(&as_in_cron, self.zone.clone()).ok()?;
        if self.agrees_at_clock_changes(&of_cron) {
            return None;
        }
        Some(UnlikeCron::ClockChange { as_in_cron })
    }

    fn agrees_at_clock_changes(&self, other: &Self) -> bool {
        let from = Timestamp::from_second(COMPARED_FROM).expect("BUG: it is a valid time");
        self.zone.following(from).take(CHANGES_COMPARED).all(|change| {
            let time = change.timestamp().as_second().unsigned_abs();
            self.around(time).eq(other.around(time))
        })
    }

    fn around(&self, change: UnixSeconds) -> impl Iterator<Item = UnixSeconds> {
        let times =
            std::iter::successors(self.next_after(change - CHANGE_MAX_S), |time| self.next_after(*time));
        times.take_while(move |time| *time <= change + CHANGE_MAX_S)
    }
}

/// In cron, `0-SUN` is Sunday alone and `MON-SUN/2` is no day. Both read `MON-SUN` and `SUN-SUN` alike.
fn is_misread_range(entry: &str) -> bool {
    let entry = entry.to_uppercase();
    let Some((start, step)) = entry.split_once("-SUN") else { return false };
    start != "SUN" && (start.parse() == Ok(0_u8) || step.starts_with('/'))
}

/// Spells out a field that has a step or a `*`.
fn without_steps(written: &str, values: &[u16]) -> String {
    if !written.contains(['*', '/']) {
        return written.to_owned();
    }
    Vec::from_iter(values.iter().map(u16::to_string)).join(",")
}

#[cfg(test)]
mod tests {
    use jiff::tz::TimeZone;

    use super::*;

    fn times(line: &str, zone: &str) -> Times {
        Times::parse(line, TimeZone::get(zone).unwrap()).unwrap()
    }

    fn next_two(times: &Times, after: &str) -> [String; 2] {
        let after = after.parse::<Timestamp>().unwrap().as_second().unsigned_abs();
        let first = times.next_after(after).unwrap();
        [times.date(first), times.date(times.next_after(first).unwrap())]
    }

    #[test]
    fn a_step_in_a_day_field_keeps_its_times_and_the_suggested_line_has_those_of_cron() {
        let signed = times("0 3 1-7 * */7", "UTC");
        assert_eq!(next_two(&signed, "2027-01-01T00:00Z"), ["2027-01-01 03:00 UTC", "2027-01-02 03:00 UTC"]);
        let Some(UnlikeCron::EitherDay { as_in_cron }) = signed.unlike_cron() else { panic!("it differs") };
        let suggested = times(&as_in_cron, "UTC");
        assert_eq!(
            next_two(&suggested, "2027-01-01T00:00Z"),
            ["2027-01-03 03:00 UTC", "2027-02-07 03:00 UTC"]
        );
        assert_eq!(suggested.unlike_cron(), None);
    }

    #[test]
    fn a_stepped_range_differs_only_where_the_clocks_change() {
        let Some(UnlikeCron::ClockChange { as_in_cron }) =
            times("30 0-6/2 * * *", "Europe/Berlin").unlike_cron()
        else {
            panic!("it differs")
        };
        assert_eq!(as_in_cron, "30 0,2,4,6 * * *");
        let suggested = times(&as_in_cron, "Europe/Berlin");
        assert_eq!(
            next_two(&suggested, "2027-03-28T00:00Z"),
            ["2027-03-28 03:00 CEST", "2027-03-28 04:30 CEST"]
        );
        assert_eq!(suggested.unlike_cron(), None);
        assert_eq!(times("30 0-6/2 * * *", "UTC").unlike_cron(), None);
    }

    #[test]
    fn other_lines_differ_too() {
        for line in [
            "0 3 */2 * MON",
            "0 3 */1 * MON",
            "0 3 */2 * */2",
            "0 3 1-31 * */2",
            "0 3 */10,5 * 1",
            "0 3 * * 0-sun",
            "0 3 * * MON-SUN/2",
            "0-59/15 2 * * *",
            "0 1,* * * *",
        ] {
            assert!(times(line, "Europe/Berlin").unlike_cron().is_some(), "{line}");
        }
    }

    #[test]
    fn the_usual_lines_are_as_in_cron() {
        for line in [
            "@weekly",
            "*/5 * * * *",
            "30 */2 * * *",
            "0 3 */2 * *",
            "0 3 * * */2",
            "0 3 1,15 * MON",
            "0 3 1-31/2 * MON",
            "0 3 *,1 * MON",
            "0 3 */1 * */1",
            "0 3 * * SAT-SUN",
            "0 3 * * SUN-SUN",
            "0 9-17/2 * * *",
            "30 0-6/2 * * MON-FRI",
            "5-55/10 * * * *",
        ] {
            assert_eq!(times(line, "Europe/Berlin").unlike_cron(), None, "{line}");
        }
    }
}
