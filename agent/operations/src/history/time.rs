//! Formats the time of an entry for a table whose heading names the time zone.

use groundswell_explain::describe::gates::utc;
use groundswell_history::audit::Entry;
use jiff::Timestamp;

/// Returns the time in UTC as `2027-01-04 09:00:00`, followed by `suffix`.
pub(super) fn entry_time(entry: &Entry, suffix: &str) -> String {
    let unix_s = entry.unix_ms / 1000;
    match Timestamp::from_second(unix_s.try_into().unwrap_or(i64::MAX)) {
        Ok(time) => format!("{}{suffix}", time.strftime("%F %T")),
        // `utc` has words for a time beyond the calendar.
        Err(_) => utc(unix_s),
    }
}
