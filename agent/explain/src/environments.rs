//! Keeps the environment out of sight for as long as nobody has named one.

use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::Select;
pub use groundswell_release::audiences::without_unnamed;
use groundswell_release::audiences::{self, UNNAMED};

use crate::members::member;

/// Whether any machine is in an environment with a name.
pub fn are_named(status: &Status) -> bool {
    status.members.iter().any(|member| !matches!(member.enrolment.ring.as_str(), "" | UNNAMED))
}

/// Describes an audience in full, which in a fleet with named environments includes the unnamed one.
pub fn describe_audience(audience: &Select, status: &Status) -> String {
    audiences::describe(&audiences::as_named(status, audience))
}

pub fn are_several(status: &Status) -> bool {
    status.members.windows(2).any(|pair| pair[0].enrolment.ring != pair[1].enrolment.ring)
}

/// Returns what follows a name in a fleet with several environments, as in ` (staging)`.
pub fn suffix(environments: &[String], status: &Status) -> String {
    if environments.is_empty() || !are_several(status) {
        return String::new();
    }
    format!(" ({})", environments.join(", "))
}

/// Returns the [`suffix`] for what is on the agent's own machine.
pub fn own_suffix(status: &Status) -> String {
    let Some(own) = member(status, &status.node) else { return String::new() };
    suffix(std::slice::from_ref(&own.enrolment.ring), status)
}

/// Whether an audience reaches into an environment. An empty name stands for any.
pub fn includes(audience: &Select, environment: &str) -> bool {
    environment.is_empty()
        || audience.rings.is_empty()
        || audience.rings.iter().any(|ring| ring == environment)
}
