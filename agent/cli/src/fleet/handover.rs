//! Syncs with a running agent around a fleet change: reads its documents before, and submits the result after.

use std::path::Path;

use groundswell_api::messages::AgentStatus;
use groundswell_release::bundle::FleetBundle;

use crate::daemon::{Daemon, agent_of_options, agent_of_variable};
use crate::failure::{CliError, Code};

/// The agent given with `--socket`, `--agent` or `$SWELL_AGENT`, if any.
pub(super) struct Handover {
    daemon: Option<Daemon>,
}

impl Handover {
    pub(super) fn to(socket: Option<&Path>) -> Result<Self, CliError> {
        let client = match agent_of_options(socket)? {
            None => agent_of_variable()?,
            client => client,
        };
        Ok(Self { daemon: client.map(Daemon::new).transpose()? })
    }

    pub(super) fn with(daemon: Daemon) -> Self {
        Self { daemon: Some(daemon) }
    }

    pub(super) fn status(&self) -> Result<Option<AgentStatus>, CliError> {
        self.daemon.as_ref().map(Daemon::status).transpose()
    }

    /// Returns the newer of `bundle` and the agent's. A change based on an older one would fork the chain.
    pub(super) fn newest(&self, bundle: FleetBundle) -> Result<FleetBundle, CliError> {
        match &self.daemon {
            Some(daemon) => newest(daemon, bundle),
            None => Ok(bundle),
        }
    }

    /// Returns false if no agent was given.
    pub(super) fn submit(&self, bundle: &FleetBundle) -> Result<bool, CliError> {
        let Some(daemon) = &self.daemon else { return Ok(false) };
        submit(daemon, bundle)?;
        Ok(true)
    }
}

pub(super) fn newest(daemon: &Daemon, bundle: FleetBundle) -> Result<FleetBundle, CliError> {
    bundle.newer_of(&daemon.bundle()?).map_err(|why| {
            CliError::new(
                Code::Refused,
                "the fleet directory and the agent disagree",
                why,
                "find out which of the two is right before anything is signed; to drop what no agent has seen, put an earlier copy \
                 of fleet.bundle back and run `swell fleet sync`",
            )
        })
}

pub(super) fn submit(daemon: &Daemon, bundle: &FleetBundle) -> Result<(), CliError> {
    daemon.submit_bundle(bundle).map_err(|mut failure| {
        failure.todo = format!(
            "{}; the fleet bundle on disk has the change: `swell fleet sync` hands it over",
            failure.todo
        );
        failure
    })
}
