//! A driver for each kind of component, each in its own folder, and the list from which they are picked.
//!
//! A version has every driver that `handles` it: for its files, for what else it installs, and for what it runs.
//! A driver sees its component through a [`Site`], and can neither start nor stop its processes.

mod agent;
mod boot;
mod container;
mod exclusive;
mod exports;
mod files;
mod folder;
mod interface;
mod model;
mod packages;
mod program;
mod proxy;
mod removal;
mod services;
mod settings;
mod site;
mod unit;
mod upgrade;

use std::path::Path;
use std::sync::Arc;

use groundswell_config::ComponentConfig;
use groundswell_measuring::{Demand, Machine};
use groundswell_protocol::facts::health::HealthReport;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, Installs};
use groundswell_running::self_update::channel::Launched;
use groundswell_running::service::Service;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::exports::Exports;
pub(crate) use self::interface::{Driver, Flow, Judgement, Observer, Request, TrialSteps};
pub(crate) use self::proxy::until_serving;
pub(crate) use self::site::Site;
use crate::error::WorkError;
use crate::flags::Flags;
use crate::status::Remarks;
use crate::unfit::Unfit;
use crate::upgrades::MachineView;
use crate::version::Version;

/// What drivers are built from. Each keeps only what it needs.
pub(crate) struct DriverContext<'a> {
    pub(crate) name: &'a ComponentName,
    pub(crate) data: &'a Path,
    pub(crate) shutdown: &'a CancellationToken,
    pub(crate) demand: &'a watch::Receiver<Demand>,
    pub(crate) launched: Option<&'a Arc<Launched>>,
    pub(crate) machine: &'a Arc<Machine>,
    pub(crate) flags: &'a Arc<Flags>,
    pub(crate) view: &'a watch::Receiver<MachineView>,
}

/// The drivers of one component. It has all kinds while the agent runs, since its next version may be of another kind.
pub(crate) struct Drivers(Vec<Box<dyn Driver>>);

impl Drivers {
    pub(crate) fn new(context: &DriverContext<'_>) -> Self {
        let exports = || Exports::new(Arc::clone(context.flags));
        Self(vec![
            // What is installed.
            Box::new(files::Files::new(exports(), context.shutdown.clone())),
            Box::new(packages::Packages::new(context.demand.clone())),
            Box::new(settings::Settings::new(exports(), context.demand.clone(), context.shutdown.clone())),
            Box::new(boot::Boot::new(Arc::clone(context.machine), context.shutdown.clone())),
            Box::new(agent::Agent::new(context.launched.cloned(), context.shutdown.clone())),
            Box::new(removal::Removal),
            Box::new(upgrade::Upgrader::new(context.view.clone(), context.shutdown.clone())),
            // What is run.
            Box::new(program::PlainProgram),
            Box::new(folder::FolderServer { data: context.data.to_owned() }),
            Box::new(unit::Unit),
            Box::new(container::Container::new(context.name.clone(), context.data.to_owned())),
            Box::new(model::ModelServer::new(context.shutdown.clone())),
            // What wraps the command that is run.
            Box::new(proxy::Proxy::new(context.data.to_owned(), context.demand.clone())),
            Box::new(exclusive::Exclusive { name: context.name.clone(), data: context.data.to_owned() }),
        ])
    }

    #[cfg(test)]
    pub(crate) fn only(driver: Box<dyn Driver>) -> Self {
        Self(vec![driver])
    }

    /// Returns the drivers that handle a version.
    pub(crate) fn handling(&mut self, definition: &Definition) -> Vec<&mut Box<dyn Driver>> {
        self.0.iter_mut().filter(|driver| driver.handles(definition)).collect()
    }

    pub(crate) fn iter_mut(&mut self) -> std::slice::IterMut<'_, Box<dyn Driver>> {
        self.0.iter_mut()
    }

    pub(crate) fn iter(&self) -> std::slice::Iter<'_, Box<dyn Driver>> {
        self.0.iter()
    }

    /// Builds what the supervisor is to run. Returns `None` for a version without a process.
    pub(crate) async fn service(&self, version: &Version) -> Result<Option<Service>, WorkError> {
        if !version.definition.has_process() {
            return Ok(None);
        }

        let mut program = version.service_program()?;
        for driver in &self.0 {
            if driver.handles(&version.definition) {
                program = driver.program(version, program).await?;
            }
        }
        Ok(Some(version.service(program)))
    }

    /// Lets each driver amend a health report, until one finds it outdated.
    pub(crate) async fn judge(&mut self, site: &mut Site<'_>, report: &mut HealthReport) -> Judgement {
        for driver in &mut self.0 {
            if driver.judge(site, report).await == Judgement::Outdated {
                return Judgement::Outdated;
            }
        }
        Judgement::Stands
    }

    pub(crate) fn steps(&self, site: &Site<'_>) -> Option<TrialSteps> {
        self.iter().find_map(|driver| driver.steps(site))
    }

    /// Whether the new version's shares of traffic must wait for a step of its trial.
    pub(crate) fn holds_traffic(&self, site: &Site<'_>) -> bool {
        self.steps(site).is_some_and(|steps| steps.under_way.is_some())
    }

    pub(crate) fn remarks(&self, site: &Site<'_>) -> Remarks {
        let mut remarks = Remarks::default();
        for driver in &self.0 {
            driver.remark(site, &mut remarks);
        }
        remarks
    }
}

/// Makes the checks by which a kind can refuse a release before its files are fetched.
pub(crate) fn admit(
    definition: &Definition,
    manifest: &Manifest,
    config: &ComponentConfig,
) -> Result<(), Unfit> {
    match &definition.installs {
        Installs::Packages(_) => packages::admit(),
        Installs::Upgrade(_) => upgrade::admit(manifest),
        Installs::Boot(wanted) => Ok(boot::admit(wanted, manifest, config)?),
        _ => Ok(()),
    }
}
