//! Says whether service discovery lists a component when its name is looked up. A component withdraws from the
//! answers before it stops, so that its clients can turn elsewhere.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long it takes for the news to reach other agents, a DNS answer to expire, and a load balancer to ask again.
pub const WITHDRAWAL_TIME: Duration = Duration::from_secs(3);
/// How long the probes of services that have outlived the last agent have to pass again. Fronts may use them meanwhile.
pub const SETTLING_TIME: Duration = Duration::from_secs(30);
const INTEREST_LASTS: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Listing {
    #[default]
    Unlisted,
    /// It is listed from when its probes pass until they fail, so also across a switch in which two versions overlap.
    Ready,
    /// It is about to stop, or its connections queue for the next version.
    Leaving,
}

/// When a machine last watched the component. One that nobody looks up stops without delay.
#[derive(Clone, Debug, Default)]
pub struct Interest(Arc<Mutex<Option<Instant>>>);

impl Interest {
    pub fn renew(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    pub fn is_recent(&self) -> bool {
        let renewed_at = *self.0.lock();
        renewed_at.is_some_and(|at| at.elapsed() < INTEREST_LASTS)
    }
}
