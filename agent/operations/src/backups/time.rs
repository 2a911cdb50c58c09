//! Reads and writes the times of `--at`.

use groundswell_state::restore_points::At;
use groundswell_units::clock::unix_ms;
use groundswell_units::parse;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

const FORMS: &str = "write now, '2 hours ago', '90m ago', a local time like '2027-01-31 14:00', or one with its \
    zone like 2027-01-31T14:00Z";

pub fn parse_at(text: &str) -> Result<At, &'static str> {
    parse_in(text, unix_ms(), &TimeZone::system())
}

fn parse_in(text: &str, now_unix_ms: u64, zone: &TimeZone) -> Result<At, &'static str> {
    let text = text.trim().to_lowercase();
    if text == "now" {
        return Ok(At::Newest);
    }
    if let Some(age) = text.strip_suffix("ago") {
        let age = parse::duration(age).ok_or(FORMS)?;
        let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        return Ok(At::UnixMs(now_unix_ms.saturating_sub(age_ms)));
    }
    // A date alone could mean the beginning or the end of that day.
    if !text.contains(':') {
        return Err(FORMS);
    }

    // Other commands print the day of the week first, and a space before the zone.
    let text = text.trim_start_matches(|first: char| !first.is_ascii_digit()).to_uppercase();
    let text = text.replace(" UTC", "Z").replace(" +", "+").replace(" -", "-");
    let time = match text.parse::<Timestamp>() {
        Ok(time) => time,
        Err(_) => {
            let local: DateTime = text.parse().map_err(|_| FORMS)?;
            let time = zone.to_ambiguous_timestamp(local).unambiguous();
            time.map_err(
                |_| "the clocks were changed at that time; add its offset, as in 2027-10-31T02:30+01:00",
            )?
        }
    };
    Ok(At::UnixMs(u64::try_from(time.as_millisecond()).unwrap_or(0)))
}

/// Returns a time in a form that `--at` reads back exactly.
pub fn timestamp(unix_ms: u64) -> Timestamp {
    Timestamp::from_millisecond(unix_ms.cast_signed()).unwrap_or(Timestamp::MAX)
}

pub(crate) fn at_text(at: At) -> String {
    match at {
        At::Newest => "now".to_owned(),
        At::UnixMs(unix_ms) => timestamp(unix_ms).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2027-01-31T12:00Z.
    const NOON_MS: u64 = 1_801_396_800_000;
    const HOUR_MS: u64 = 3_600_000;

    fn in_berlin(text: &str) -> Result<At, &'static str> {
        parse_in(text, NOON_MS, &TimeZone::get("Europe/Berlin").unwrap())
    }

    #[test]
    fn every_form_is_read_in_any_letter_case() {
        assert_eq!(in_berlin(" NOW "), Ok(At::Newest));
        for (text, unix_ms) in [
            ("2 Hours Ago", NOON_MS - 2 * HOUR_MS),
            ("Sun 2027-01-31 12:00:00 UTC", NOON_MS),
            ("2027-01-31 17:30:00 +0530", NOON_MS),
            ("90m ago", NOON_MS - 3 * HOUR_MS / 2),
            ("3 days ago", NOON_MS - 72 * HOUR_MS),
            ("2027-01-31t12:00z", NOON_MS),
            ("2027-01-31 12:00 utc", NOON_MS),
            ("2027-01-31T14:00:00+02:00", NOON_MS),
            ("2027-01-31 13:00", NOON_MS),
            (&at_text(At::UnixMs(NOON_MS + 7)), NOON_MS + 7),
        ] {
            assert_eq!(in_berlin(text), Ok(At::UnixMs(unix_ms)), "{text}");
        }
    }

    #[test]
    fn what_could_mean_two_times_is_refused() {
        for text in ["", "ago", "2 ago", "2 hours", "yesterday", "2027-01-31", "14:00"] {
            assert_eq!(in_berlin(text), Err(FORMS), "{text}");
        }
        assert!(in_berlin("2027-10-31 02:30").unwrap_err().contains("offset"));
    }
}
