//! Keeps the environment out of sight for as long as nobody has named one.

use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::Select;
pub use groundswell_release::audiences::without_unnamed;
use groundswell_release::audiences::{self, UNNAMED};

/// Whether any machine is in an environment with a name.
pub fn are_named(status: &Status) -> bool {
    status.members.iter().any(|member| !matches!(member.enrolment.ring.as_str(), "" | UNNAMED))
}

/// Describes an audience in full, which in a fleet with named environments includes the unnamed one.
pub fn describe_audience(audience: &Select, status: &Status) -> String {
    audiences::describe(&audiences::as_named(status, audience))
}
