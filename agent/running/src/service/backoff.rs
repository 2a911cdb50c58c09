//! The pauses before a service that has exited is restarted, under either runner.

use std::time::Duration;

use groundswell_protocol::backoff::Backoff;

/// The first pause, which is the default of systemd's `RestartSec=`.
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(100);
/// The longest pause, which is reached at the tenth exit in a row.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A process that ran this long resets the backoff.
pub(super) const STABLE_UPTIME: Duration = Duration::from_secs(60);
pub(super) const RESTARTS: Backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
