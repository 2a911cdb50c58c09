//! Fetches signed releases from an agent, and verifies them.

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::rollback::{Past, PastRelease};

use crate::daemon::Daemon;

/// Returns a component's releases in the agent's archive. That is written in the background, so it may lack the newest.
pub(crate) fn archived(
    component: &ComponentName,
    daemon: &Daemon,
    fleet: &FleetBundle,
) -> Result<Past, Problem> {
    let archived = match daemon.request(async |client| client.releases(component).await) {
        Err(error) if error.kind == ProblemKind::NotFound => Vec::new(),
        archived => archived?,
    };
    Ok(Past::verify(component, &archived, fleet))
}

/// Returns the release of a rollout that the agent tracks, or `None` if the fleet's keys have not signed it.
pub(crate) fn signed_release(
    rollout: RolloutId,
    daemon: &Daemon,
    fleet: &FleetBundle,
) -> Result<Option<PastRelease>, Problem> {
    let facts = daemon.request(async |client| client.release(rollout).await)?;
    Ok(facts.into_iter().find_map(|fact| PastRelease::of(fact, fleet)))
}
