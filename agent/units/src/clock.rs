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
