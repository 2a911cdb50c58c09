//! Syncs with a running agent around a fleet change: reads its documents before, and submits the result after.

use groundswell_api::messages::AgentStatus;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::Screen;

use super::departures;
use crate::context::{AgentSource, Context, other_fleet};
use crate::daemon::Daemon;
use crate::replicas::standbys;

/// The agent that a change goes to, if there is one.
pub(super) struct Handover {
    pub(super) daemon: Option<Daemon>,
    screen: Screen,
}

impl Handover {
    pub(super) fn connect(context: &Context) -> Result<Self, Problem> {
        // Scripts that set $SWELL_SOCKET enrol their first machines before any agent runs.
        Ok(Self { daemon: context.daemon_if_any(AgentSource::AgentVariable)?, screen: context.screen })
    }

    pub(super) fn status(&self) -> Result<Option<AgentStatus>, Problem> {
        self.daemon.as_ref().map(Daemon::status).transpose()
    }

    /// Returns the status with the version of every agent that answers.
    pub(super) fn member_status(&self) -> Result<Option<AgentStatus>, Problem> {
        self.daemon.as_ref().map(|daemon| daemon.member_status(&self.screen)).transpose()
    }

    /// Returns the newer of `bundle` and the agent's. A change based on an older one would fork the chain.
    pub(super) fn newest(&self, bundle: FleetBundle) -> Result<FleetBundle, Problem> {
        match &self.daemon {
            Some(daemon) => newest(daemon, bundle),
            None => Ok(bundle),
        }
    }

    /// Fails if the bundle retires a machine that has current data. Without an agent, a later handover checks that.
    pub(super) fn check_departures(&self, bundle: &FleetBundle, context: &Context) -> Result<(), Problem> {
        match &self.daemon {
            Some(daemon) => departures::check(daemon, bundle, context),
            None => Ok(()),
        }
    }

    /// Names the services whose failover the bundle's member list ends. The agent must not have that list yet.
    pub(super) fn lost_failovers(
        &self,
        bundle: &FleetBundle,
        context: &Context,
    ) -> Result<Vec<String>, Problem> {
        let (Some(status), Some(census)) = (self.status()?, bundle.census()) else { return Ok(Vec::new()) };
        Ok(standbys::lost_under(census, &status.node, &context.wording(&status.node)))
    }

    /// Hands the bundle to the agent. Returns false if there is no agent.
    pub(super) fn submit(&self, bundle: &FleetBundle) -> Result<bool, Problem> {
        let Some(daemon) = &self.daemon else { return Ok(false) };
        submit(daemon, bundle)?;
        Ok(true)
    }
}

/// Returns the newer of `bundle` and the agent's. Fails if they are of different fleets, or have forked.
pub(super) fn newest(daemon: &Daemon, bundle: FleetBundle) -> Result<FleetBundle, Problem> {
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

/// Returns the last line of a command that changes the fleet's documents, which says who has them now.
pub(super) fn describe(is_handed_over: bool, context: &Context) -> String {
    if is_handed_over {
        return "the agent has it and distributes it\n".to_owned();
    }
    let agent = if matches!(context.remembered_agent(), Ok(Some(_))) { "" } else { " --agent AGENT" };
    format!(
        "only {} has it, and no agent: send it with `swell fleet sync{}{agent}`\n",
        context.directory.bundle_path().display(),
        context.directory_option()
    )
}
