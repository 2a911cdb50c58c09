//! Dates on documents and screens.

use groundswell_units::clock::unix_seconds;

const SECONDS_PER_DAY: u64 = 86_400;

/// Returns the Unix time, in seconds, that lies `days` from now.
pub fn in_days(days: u32) -> u64 {
    unix_seconds() + u64::from(days) * SECONDS_PER_DAY
}

/// Formats a date and time in this machine's zone. One that is out of range becomes `-`.
pub fn local_time(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    let Some(time) = time else { return "-".to_owned() };
    time.to_zoned_datetime(jiff::tz::TimeZone::system()).strftime("%F %T").to_string()
}
