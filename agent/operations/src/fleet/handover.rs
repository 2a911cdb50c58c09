//! Syncs with a running agent around a fleet change: reads its documents before, and submits the result after.

use groundswell_release::bundle::FleetBundle;
use groundswell_release::problem::Problem;

use crate::context::{AgentSource, Context, other_fleet};
use crate::daemon::Daemon;

/// Connects to the agent that a change goes to, if there is one.
pub(super) fn connect(context: &Context) -> Result<Option<Daemon>, Problem> {
    // Scripts that set $SWELL_SOCKET enrol their first machines before any agent runs.
    context.daemon_if_any(AgentSource::AgentVariable)
}

/// Returns the newer of `bundle` and the agent's. Fails if they are of different fleets, or have forked.
pub(super) fn newest(daemon: Option<&Daemon>, bundle: FleetBundle) -> Result<FleetBundle, Problem> {
    let Some(daemon) = daemon else { return Ok(bundle) };
    let theirs = daemon.bundle()?;
    if theirs.fleet() != bundle.fleet() {
        return Err(other_fleet());
    }
    let todo = "find out which of the two is right before anything is signed; to drop what no agent has seen, \
                put an earlier copy of fleet.bundle back and run `swell fleet sync`";
    bundle
        .newer_of(&theirs)
        .map_err(|why| Problem::refused("the fleet directory and the agent disagree", why, todo))
}

/// Hands the agent a bundle that is on disk already.
pub(super) fn submit(daemon: &Daemon, bundle: &FleetBundle) -> Result<(), Problem> {
    if let Err(mut refusal) = daemon.check_losses(bundle) {
        refusal.todo += ". The fleet bundle on disk has your change, which goes to the agent with the policy";
        return Err(refusal);
    }
    daemon.submit_documents(bundle).map_err(name_sync)?;
    Ok(())
}

/// Adds to the error of a handover how to repeat it.
pub(super) fn name_sync(mut failure: Problem) -> Problem {
    failure.todo += "; the fleet bundle on disk has the change: `swell fleet sync` hands it over";
    failure
}
