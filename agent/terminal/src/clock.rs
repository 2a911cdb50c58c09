//! Dates on documents and screens.

use groundswell_units::clock::unix_seconds;

const SECONDS_PER_DAY: u64 = 86_400;

/// Unix time `days` from now, in seconds.
pub fn in_days(days: u32) -> u64 {
    unix_seconds() + u64::from(days) * SECONDS_PER_DAY
}

/// Date and time in this machine's zone.
pub fn local_time(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.map_or("-".to_owned(), |time| {
        time.to_zoned(jiff::tz::TimeZone::system()).strftime("%F %T").to_string()
    })
}
