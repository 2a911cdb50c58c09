//! Reads what a rollback needs to know of the fleet.

use std::collections::BTreeSet;

use groundswell_api::messages::AgentStatus;
use groundswell_application::plan::rollback::{self, Archive};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::disk::parent;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_units::clock::unix_seconds;

use super::Rollback;
use crate::catalog::archive::archived;
use crate::catalog::{Agent, model};
use crate::context::Context;
use crate::daemon::Daemon;
use crate::risks::Risk;

pub(super) struct Fleet {
    pub(super) bundle: FleetBundle,
    pub(super) has_local_bundle: bool,
    /// This has the directory of the own bundle, if there is one.
    pub(super) context: Context,
    pub(super) status: AgentStatus,
    pub(super) names: Admitted,
    pub(super) model: groundswell_application::Fleet,
    pub(super) archive: Archive,
    /// No machine seems to have the files that these components would go back to.
    pub(super) without_files: BTreeSet<ComponentName>,
    pub(super) takes_names: bool,
    pub(super) now: u64,
}

impl Fleet {
    pub(super) fn read(request: &Rollback, context: &Context) -> Result<Self, Problem> {
        let daemon = context.daemon()?;
        let status = daemon.settled_status()?;
        // An agent can hide newer policies but not invent any: a signature names the digest of the first.
        let mut bundle = daemon.bundle()?;
        let own = request.trust.read(&[], bundle.fleet(), context)?;
        let mut context = context.clone();
        if let Some(own) = &own {
            bundle = own.bundle.clone().newer_of(&bundle).map_err(|why| {
                let todo =
                    "name an agent of your fleet with --agent, or the right fleet directory with --dir";
                Problem::bad_input("your fleet bundle and the agent disagree", why, todo)
            })?;
            context.directory = FleetDirectory::at(parent(&own.path));
        }
        Ok(Self {
            model: model::read(Agent { daemon: &daemon, node: &status.node })?,
            archive: read_archive(&request.component, &daemon, &bundle)?,
            has_local_bundle: own.is_some(),
            names: context.names(),
            without_files: BTreeSet::new(),
            takes_names: context.accepts(Risk::TakenName),
            now: unix_seconds(),
            bundle,
            context,
            status,
        })
    }
}

/// Fetches the past releases of a component, and of those that may go back with it.
fn read_archive(name: &ComponentName, daemon: &Daemon, bundle: &FleetBundle) -> Result<Archive, Problem> {
    let mut own = archived(name, daemon, bundle)?;
    own.add_installed_agent();
    let mut archive = Archive::new();
    for other in rollback::related(&own).iter().filter(|other| *other != name) {
        archive.insert(other.clone(), archived(other, daemon, bundle)?);
    }
    archive.insert(name.clone(), own);
    Ok(archive)
}
