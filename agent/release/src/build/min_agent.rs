//! Finds the oldest agent version that can read a release, from the features that the release uses.

use std::path::Path;

use groundswell_delta::ReadTree;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::version::AgentVersion;

use super::source::reject_release_as_tree;
use super::{BuildRequest, Totals};
use crate::audiences;
use crate::definition::Definition;
use crate::problem::Problem;
use crate::tree_files::Directory;

/// Returns the version that the manifest will ask for.
pub(super) fn min_agent_for_release(request: &BuildRequest<'_>, totals: &Totals) -> AgentVersion {
    let mut version = request
        .needs_agent
        .max(min_agent_for(request.parsed_definition(), &request.plan))
        .max(audiences::min_agent(&request.select));
    if totals.private > 0 {
        version = version.max(AgentVersion::EXTENSIBLE);
    }
    if !request.platform.is_empty() {
        version = version.max(AgentVersion::DEPLOY);
    }
    version
}

/// Returns the oldest agent version that can read both the definition and the plan.
pub fn min_agent_for(definition: Option<&Definition>, plan: &Plan) -> AgentVersion {
    let for_plan = if plan.busy_s.is_some() {
        AgentVersion::DEVICES
    } else if plan.enough.is_some() || plan.whole_waves {
        AgentVersion::DEPLOY
    } else if needs_extensions(plan) {
        AgentVersion::EXTENSIBLE
    } else {
        AgentVersion::FIRST
    };
    definition.map(Definition::min_agent).unwrap_or_default().max(for_plan)
}

/// Whether the plan has parts that the first agents do not know.
fn needs_extensions(plan: &Plan) -> bool {
    let has_gates = !(plan.schedule.is_empty() && plan.rings.is_empty() && plan.unavailable.is_empty());
    !plan.traffic.is_empty() || plan.is_measured() || has_gates || !plan.lane.is_normal()
}

/// The oldest agent version that can read this tree. Fails only if `tree` is a release directory; read errors are left
/// for the build to report.
pub fn min_agent_for_tree(tree: &Path) -> Result<AgentVersion, Problem> {
    reject_release_as_tree(tree)?;
    let listed = Directory::open_source(tree).and_then(|files| files.list()).unwrap_or_default();
    let has_private_entries = listed.iter().any(|entry| entry.private.is_some());
    Ok(if has_private_entries { AgentVersion::EXTENSIBLE } else { AgentVersion::FIRST })
}
