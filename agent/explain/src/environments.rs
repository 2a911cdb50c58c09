//! Keeps the environment out of sight for as long as nobody has named one.

use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::Select;
use groundswell_release::audiences;

const UNNAMED: &str = "default";

/// Whether any machine is in an environment with a name.
pub fn are_named(status: &Status) -> bool {
    status.members.iter().any(|member| !matches!(member.enrolment.ring.as_str(), "" | UNNAMED))
}

/// Returns an audience as it is shown beside a release's name.
pub fn without_unnamed(audience: &Select) -> Select {
    let mut shown = audience.clone();
    if shown.rings == [UNNAMED] {
        shown.rings.clear();
    }
    shown
}

/// Describes an audience in full, which in a fleet with named environments includes the unnamed one.
pub fn describe_audience(audience: &Select, status: &Status) -> String {
    audiences::describe(&shown_audience(audience, status))
}

pub fn shown_audience(audience: &Select, status: &Status) -> Select {
    if are_named(status) { audience.clone() } else { without_unnamed(audience) }
}
