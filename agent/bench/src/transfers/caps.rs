//! Measures the accuracy of the upload cap: bytes received in every sliding one-second window.

use std::io;

use groundswell_api::network::Caps;
use groundswell_network::transfer::{Pacing, TransferClock};
use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Streams that share the cap.
const STREAMS: usize = 4;
/// Each stream sends a single piece, sized to take this long under the cap.
const SECONDS: u64 = 6;
/// Range of window start times. Excludes ramp-up and the tail.
const FIRST_MILLISECOND: u64 = 200;
const LAST_MILLISECOND: u64 = SECONDS * 1_000 - 1_200;
/// The buffer of each stream, large enough never to be the bottleneck.
const BUFFER_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct CapAccuracy {
    /// The configured cap.
    pub bytes_per_second: u64,
    /// Minimum over all one-second windows.
    pub least_bytes: u64,
    /// Maximum over all one-second windows.
    pub most_bytes: u64,
}

impl CapAccuracy {
    /// Whether every window was within `permille` thousandths of the cap.
    #[must_use]
    pub(crate) fn is_within(&self, permille: u64) -> bool {
        let cap = self.bytes_per_second;
        let tolerance = self.bytes_per_second / 1_000 * permille;
        self.least_bytes >= cap.saturating_sub(tolerance) && self.most_bytes <= cap.saturating_add(tolerance)
    }
}

/// Sends on four in-memory streams under one cap for six seconds.
pub(crate) async fn measure_cap_accuracy(bytes_per_second: u64) -> io::Result<CapAccuracy> {
    let clock = TransferClock::start();
    let caps = Caps {
        upload_bytes_per_second: Some(bytes_per_second),
        download_bytes_per_second: None,
        link_upload_bytes_per_second: None,
    };
    let pacing = Pacing::new(&caps, clock);
    let piece = usize::try_from(bytes_per_second.saturating_mul(SECONDS)).unwrap_or(usize::MAX) / STREAMS;

    let mut readers = tokio::task::JoinSet::new();
    for _ in 0..STREAMS {
        let (mut writer, mut reader) = tokio::io::duplex(BUFFER_BYTES);
        let mut link = pacing.link();
        tokio::spawn(async move {
            let sent = link.write(&mut writer, &vec![0; piece]).await;
            sent.and(writer.shutdown().await)
        });
        readers.spawn(async move {
            let mut arrivals = Vec::new();
            let mut buffer = vec![0; BUFFER_BYTES];
            loop {
                match reader.read(&mut buffer).await? {
                    0 => return Ok::<_, io::Error>(arrivals),
                    read => arrivals.push((clock.now().0, read as u64)),
                }
            }
        });
    }
    let mut arrivals = Vec::new();
    while let Some(read) = readers.join_next().await {
        arrivals.extend(read.map_err(io::Error::other)??);
    }

    let window_bytes = |from: u64| -> u64 {
        arrivals.iter().filter(|(at, _)| (from..from + 1_000).contains(at)).map(|(_, bytes)| bytes).sum()
    };
    let seconds: Vec<u64> = (FIRST_MILLISECOND..LAST_MILLISECOND).map(window_bytes).collect();
    let least = seconds.iter().min().copied();
    let most = seconds.iter().max().copied();
    Ok(CapAccuracy {
        bytes_per_second,
        least_bytes: least.unwrap_or_default(),
        most_bytes: most.unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cap_is_accurate_only_if_every_window_is_within_tolerance() {
        let held = |least_bytes, most_bytes| {
            CapAccuracy { bytes_per_second: 100_000, least_bytes, most_bytes }.is_within(20)
        };
        assert!(held(98_000, 102_000) && held(100_000, 100_000));
        assert!(!held(97_999, 100_000) && !held(100_000, 102_001));
    }
}
