//! Results of background work, which the event loop turns into inputs for the core.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::facts::health::HealthReport;
use groundswell_protocol::node::DriverError;
use groundswell_protocol::trust::names::ComponentName;

/// Capacity of the feedback queue.
pub(super) const FEEDBACK_MAX: usize = 256;

#[derive(Debug)]
pub(super) enum Feedback {
    Staged { rollout: RolloutId, outcome: Result<(), DriverError> },
    Activated { component: ComponentName, tree: Option<Digest>, outcome: Result<(), DriverError> },
    Probed { component: ComponentName, tree: Digest, report: HealthReport },
}
