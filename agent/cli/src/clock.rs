//! The wall clock, for dates on documents and screens.

use std::time::{SystemTime, UNIX_EPOCH};

const SECONDS_PER_DAY: u64 = 86_400;

/// Seconds since 1970-01-01 UTC; 0 on a machine whose clock is before that.
pub fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Unix time `days` from now, in seconds.
pub(crate) fn in_days(days: u32) -> u64 {
    now() + u64::from(days) * SECONDS_PER_DAY
}

/// Date and time in this machine's zone.
pub(crate) fn local_time(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.map_or("-".to_owned(), |time| {
        time.to_zoned(jiff::tz::TimeZone::system()).strftime("%F %T").to_string()
    })
}
