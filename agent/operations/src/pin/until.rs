//! Reads the end of a pin: a duration, a day, or a day and a time.

use groundswell_explain::Wording;
use groundswell_protocol::measure::read_seconds;
use groundswell_release::problem::Problem;
use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;

/// How long a pin may last. A longer one is likelier a mistyped year, and would be forgotten.
const DAYS_MAX: u64 = 400;

#[derive(Debug, thiserror::Error)]
enum Unreadable {
    #[error("that is neither a duration nor a date")]
    Time,
    #[error("there is no time zone {0:?}")]
    Zone(String),
}

/// Parses `--until` into Unix seconds. A day alone means its end.
pub(super) fn read(text: &str, wording: &Wording) -> Result<u64, Problem> {
    let refuse = |why: String| {
        let todo =
            "write a duration like 12h or 2w, a day like 2027-01-15, or '2027-01-15 09:00 Europe/Paris'";
        Problem::usage(format!("cannot pin until {text:?}"), why, todo)
    };
    let until = match read_seconds(text) {
        Some(seconds) => wording.now + u64::from(seconds),
        None => parse_moment(text.trim(), wording)
            .map_err(|error| refuse(error.to_string()))?
            .as_second()
            .try_into()
            .unwrap_or(0),
    };
    if until <= wording.now {
        return Err(refuse(format!("that is not in the future: it is {} now", wording.date(wording.now))));
    }
    if until - wording.now > DAYS_MAX * 86_400 {
        return Err(refuse(format!("a pin lasts at most {DAYS_MAX} days, and can be renewed")));
    }
    Ok(until)
}

fn parse_moment(text: &str, wording: &Wording) -> Result<Timestamp, Unreadable> {
    if let Ok(with_offset) = text.parse() {
        return Ok(with_offset);
    }
    let (text, zone) = split_zone(text, &wording.zone)?;
    let unreadable = |_| Unreadable::Time;
    let now = Timestamp::from_second(wording.now.try_into().unwrap_or(0)).map_err(unreadable)?;
    let today = now.to_zoned_datetime(zone.clone()).date();
    let end_of = |day: Date| day.tomorrow().map(DateTime::from);
    let local = match text.to_ascii_lowercase().as_str() {
        "today" => end_of(today),
        "tomorrow" => today.tomorrow().and_then(end_of),
        day if !day.contains([' ', 't']) => day.parse().and_then(end_of),
        time => DateTime::strptime("%F %H:%M", time).or_else(|_| time.parse()),
    };
    local.and_then(|local| zone.to_timestamp(local)).map_err(unreadable)
}

/// Splits the name of a time zone off the end of `text`, if there is one.
fn split_zone<'a>(text: &'a str, default: &TimeZone) -> Result<(&'a str, TimeZone), Unreadable> {
    let is_word = |text: &str| text.starts_with(|letter: char| letter.is_ascii_alphabetic());
    // A zone follows only a date or a word like `today`. In `3 moons` there is none.
    if let Some((day, name)) = text.rsplit_once(' ')
        && is_word(name)
        && (day.contains('-') || is_word(day))
    {
        let zone = TimeZone::get(name).map_err(|_| Unreadable::Zone(name.to_owned()))?;
        return Ok((day.trim(), zone));
    }
    Ok((text, default.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_days_and_times_are_read() {
        let wording = Wording::sample();
        for (text, expected) in [
            ("90s", "Fri 2027-01-15 09:01:30 CET"),
            (" 2 Weeks", "Fri 2027-01-29 09:00 CET"),
            ("1d12h", "Sat 2027-01-16 21:00 CET"),
            ("2027-01-15", "Sat 2027-01-16 00:00 CET"),
            ("Tomorrow", "Sun 2027-01-17 00:00 CET"),
            ("2027-02-01 9:30", "Mon 2027-02-01 09:30 CET"),
            ("2027-02-01T09:30:00", "Mon 2027-02-01 09:30 CET"),
            ("2027-02-01 09:30 UTC", "Mon 2027-02-01 10:30 CET"),
            ("2027-02-01T09:30Z", "Mon 2027-02-01 10:30 CET"),
            ("2027-02-01T09:30:00-05:00", "Mon 2027-02-01 15:30 CET"),
        ] {
            assert_eq!(wording.date(read(text, &wording).expect(text)), expected, "{text}");
        }
    }

    #[test]
    fn ends_that_are_past_far_or_unreadable_are_refused() {
        for (text, why) in [
            ("0", "not in the future"),
            ("2027-01-14", "not in the future"),
            ("1960-01-01", "not in the future"),
            ("2072-01-14", "at most 400 days"),
            ("2027-02-30", "neither"),
            ("3", "neither"),
            ("3 moons", "neither"),
            ("", "neither"),
            ("2027-02-01 09:30 Mars/Olympus", "no time zone"),
        ] {
            let problem = read(text, &Wording::sample()).expect_err(text);
            assert!(problem.why.contains(why), "{text}: {}", problem.why);
        }
    }
}
