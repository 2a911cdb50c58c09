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
    /// Like `2027-01`.
    month: String,
    bytes: u64,
}

pub(super) struct Usage {
    path: PathBuf,
    meter: Meter,
    now: Month,
    saved: u64,
}

impl Month {
    fn add(&mut self, bytes: u64, at: UnixSeconds) {
        let time = i64::try_from(at)
            .ok()
            .filter(|_| at >= EARLIEST)
            .and_then(|at| jiff::Timestamp::from_second(at).ok());
        if let Some(month) =
            time.map(|time| time.strftime("%Y-%m").to_string()).filter(|month| *month != self.month)
        {
            *self = Self { bytes: if self.month.is_empty() { self.bytes } else { 0 }, month };
        }
        self.bytes = self.bytes.saturating_add(bytes);
    }
}

impl Usage {
    pub(super) fn open(path: PathBuf, meter: Meter) -> Self {
        let now: Month = read_json(&path).ok().flatten().unwrap_or_default();
        Self { path, meter, saved: now.bytes, now }
    }

    /// Returns the month's bytes.
    pub(super) fn update(&mut self, was_metered: bool) -> u64 {
        let bytes = self.meter.take();
        self.now.add(if was_metered { bytes } else { 0 }, unix_seconds());
        if self.now.bytes.abs_diff(self.saved) >= UNSAVED_MAX.max(self.saved / UNSAVED_PART) {
            drop(self.save());
        }
        self.now.bytes
    }

    pub(super) async fn close(mut self) {
        if self.now.bytes != self.saved {
            let _ = self.save().await;
        }
    }

    fn save(&mut self) -> tokio::task::JoinHandle<()> {
        self.saved = self.now.bytes;
        let path = self.path.clone();
        let month = self.now.clone();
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
