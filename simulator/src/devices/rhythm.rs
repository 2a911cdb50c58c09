//! When a device is on: once a day, at about its own hour and for about its own time; or for an hour a week.

use std::ops::Range;

use super::{DAY_MS, DeviceOptions, HOUR_MS, MINUTE_MS};
use crate::generator::Generator;

const WEEK_MS: u64 = 7 * DAY_MS;
const SHORTEST_MS: u64 = 10 * MINUTE_MS;

/// In order, without overlaps, from 0 to `end`. `returns_at` is for devices that return together.
pub(super) fn sessions(
    options: &DeviceOptions,
    returns_at: u64,
    end: u64,
    draws: &mut Generator,
) -> Vec<Range<u64>> {
    if options.return_together || options.on_percent >= 100 {
        let start = if options.return_together { returns_at } else { 0 } + draws.below(MINUTE_MS);
        return std::iter::once(start..end).collect();
    }
    if options.weekly {
        let starts = std::iter::successors(Some(draws.below(WEEK_MS)), |start| Some(start + WEEK_MS));
        return starts
            .take_while(|start| *start < end)
            .map(|start| start..end.min(start + HOUR_MS))
            .collect();
    }
    let mean = DAY_MS * u64::from(options.on_percent) / 100;
    let spread = mean.min(DAY_MS - mean).saturating_sub(SHORTEST_MS);
    let hour = draws.below(DAY_MS);
    let length = draws.between(mean - spread, mean + spread).max(SHORTEST_MS);
    let mut all: Vec<Range<u64>> = Vec::new();
    // The day before the first may reach into it.
    for day in 0..end / DAY_MS + 2 {
        let start = day * DAY_MS + hour + draws.below(HOUR_MS / 2);
        let earliest = all.last().map_or(0, |before| before.end + MINUTE_MS);
        let session =
            start.saturating_sub(DAY_MS).max(earliest)..(start + length).saturating_sub(DAY_MS).min(end);
        all.extend((!session.is_empty()).then_some(session));
    }
    all
}
