//! The wall clock, for timestamps. A clock that is set before 1970 reads 0.

use std::time::{Duration, UNIX_EPOCH};

/// The time since 1970-01-01 UTC.
pub fn unix_time() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

pub fn unix_seconds() -> u64 {
    unix_time().as_secs()
}

pub fn unix_ms() -> u64 {
    u64::try_from(unix_time().as_millis()).unwrap_or(u64::MAX)
}

/// Returns the Unix time, in seconds, that lies `days` from now.
pub fn in_days(days: u32) -> u64 {
    unix_seconds() + u64::from(days) * 86_400
}

/// Formats a date and time in this machine's zone. One that is out of range becomes `-`.
pub fn local_time(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    let Some(time) = time else { return "-".to_owned() };
    time.to_zoned_datetime(jiff::tz::TimeZone::system()).strftime("%F %T").to_string()
}
