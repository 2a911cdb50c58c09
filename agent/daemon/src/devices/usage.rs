//! The bytes that a device has used on metered lines in this month (UTC), kept on disk with few writes.

use std::path::PathBuf;

use groundswell_network::link::Meter;
use groundswell_protocol::time::UnixSeconds;
use groundswell_release::disk::{read_json, write_json};
use groundswell_units::clock::unix_seconds;
use serde::{Deserialize, Serialize};

/// What a power cut may lose of the count: about a day of check-ins.
const UNSAVED_MAX: u64 = 128 << 10;
/// During a fetch it may lose this part of the month's.
const UNSAVED_PART: u64 = 16;
/// A clock before 2026 has not been set.
const EARLIEST: UnixSeconds = 1_767_225_600;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Month {
    /// The year and month, such as `2027-01`. It is empty until the clock has been set.
    month: String,
    bytes: u64,
}

pub(super) struct Usage {
    path: PathBuf,
    meter: Meter,
    current: Month,
    saved: u64,
}

impl Month {
    fn add(&mut self, bytes: u64, at: UnixSeconds) {
        if let Some(month) = month_of(at)
            && month != self.month
        {
            // What was counted before the clock was first set belongs to this month.
            if !self.month.is_empty() {
                self.bytes = 0;
            }
            self.month = month;
        }
        self.bytes = self.bytes.saturating_add(bytes);
    }
}

/// Returns `None` for a clock that has not been set.
fn month_of(time: UnixSeconds) -> Option<String> {
    if time < EARLIEST {
        return None;
    }
    let time = jiff::Timestamp::from_second(time.try_into().ok()?).ok()?;
    Some(time.strftime("%Y-%m").to_string())
}

impl Usage {
    pub(super) fn open(path: PathBuf, meter: Meter) -> Self {
        let current: Month = read_json(&path).ok().flatten().unwrap_or_default();
        Self { path, meter, saved: current.bytes, current }
    }

    /// Counts the traffic since the last call if the line `was_metered`, and returns the month's bytes.
    pub(super) fn update(&mut self, was_metered: bool) -> u64 {
        let bytes = self.meter.take();
        self.current.add(if was_metered { bytes } else { 0 }, unix_seconds());
        if self.current.bytes.abs_diff(self.saved) >= UNSAVED_MAX.max(self.saved / UNSAVED_PART) {
            drop(self.save());
        }
        self.current.bytes
    }

    pub(super) async fn close(mut self) {
        if self.current.bytes != self.saved {
            let _ = self.save().await;
        }
    }

    /// Writes in the background, whether or not the handle is awaited.
    fn save(&mut self) -> tokio::task::JoinHandle<()> {
        self.saved = self.current.bytes;
        let path = self.path.clone();
        let month = self.current.clone();
        tokio::task::spawn_blocking(move || {
            if let Err(problem) = write_json(&path, &month, 0o600) {
                tracing::warn!("The month's traffic was not saved: {}.", problem.why);
            }
        })
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_new_month_begins_at_zero_but_a_clock_that_was_not_set_is_none() {
        let mut month = Month::default();
        for (bytes, at, sum) in [
            (1, 60, 1),
            (2, EARLIEST, 3),
            (4, 60, 7),
            (8, EARLIEST + 86_400, 15),
            (16, EARLIEST + 31 * 86_400, 16),
        ] {
            month.add(bytes, at);
            assert_eq!(month.bytes, sum);
        }
    }
}
