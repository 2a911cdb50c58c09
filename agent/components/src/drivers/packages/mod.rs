//! The driver for Debian packages. It installs them through [`package`], and notices when something else, such as apt,
//! replaces one.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use groundswell_measuring::Demand;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::{Health, HealthReport};
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::{Definition, Installs};
use groundswell_running::health::note;
use groundswell_running::service::package;
use groundswell_running::service::runner::Program;
use tokio::sync::watch;

use super::{Driver, Judgement, Observer, Request, Site};
use crate::error::WorkError;
use crate::permission::Permitted;
use crate::record::SwitchRecord;
use crate::status::Remarks;
use crate::unfit::Unfit;
use crate::version::Version;

const INSTALL_TIMEOUT: Duration = Duration::from_secs(15 * 60);

pub(super) struct Packages {
    demand: watch::Receiver<Demand>,
    last_comparison: Option<Comparison>,
}

/// A comparison of a version's packages with those that dpkg has installed.
struct Comparison {
    tree: Digest,
    database_changed_at: Option<SystemTime>,
    /// What differs, in words.
    replaced: Option<String>,
}

pub(super) fn admit() -> Result<(), Unfit> {
    if package::is_busy() { Err(Unfit::PackageManagerBusy) } else { Ok(()) }
}

/// Returns the version's package files. A version of another kind has none.
fn files_of(version: &Version) -> Vec<PathBuf> {
    let Installs::Packages(files) = &version.definition.installs else { return Vec::new() };
    files.iter().map(|file| version.base.slot.join(file)).collect()
}

/// Returns the package files of the version that is being left, or none if it cannot be loaded.
async fn files_of_leaving(site: &Site<'_>, tree: Option<Digest>) -> Vec<PathBuf> {
    let Some(tree) = tree else { return Vec::new() };
    site.installed().load(tree).await.map(|version| files_of(&version)).unwrap_or_default()
}

impl Packages {
    pub(super) fn new(demand: watch::Receiver<Demand>) -> Self {
        Self { demand, last_comparison: None }
    }

    /// Returns how the installed packages differ from those of the current version.
    fn replaced(&self, site: &Site<'_>) -> Option<&String> {
        let comparison = self.last_comparison.as_ref()?;
        if site.installed().current() != Some(comparison.tree) {
            return None;
        }
        comparison.replaced.as_ref()
    }
}

#[async_trait]
impl Driver for Packages {
    fn handles(&self, definition: &Definition) -> bool {
        matches!(definition.installs, Installs::Packages(_))
    }

    async fn check(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        _: Permitted<'_>,
    ) -> Result<(), WorkError> {
        admit()?;
        let leaving = files_of_leaving(site, site.installed().current()).await;
        package::check(&files_of(version), &leaving).await.map_err(WorkError::failed)
    }

    async fn install(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        switch: SwitchRecord,
    ) -> Result<(), WorkError> {
        let leaving = files_of_leaving(site, switch.from).await;
        let command = package::install_command(&files_of(version), &leaving);

        // It runs as root, and without the service's variables and limits.
        let Program { version: name, slot, grace, forbidden, .. } = version.base.clone();
        let program = Program { command, version: name, slot, grace, forbidden, ..Program::default() };
        site.run_command(version, "install", program, INSTALL_TIMEOUT).await
    }
}

#[async_trait]
impl Observer for Packages {
    /// Overrides the probes once a package is replaced, since they no longer speak of the release. That is no evidence
    /// against a release on trial.
    async fn judge(&mut self, site: &mut Site<'_>, report: &mut HealthReport) -> Judgement {
        if let Some(what) = self.replaced(site) {
            let is_on_trial = self.demand.borrow().is_being_judged();
            report.health = if is_on_trial { Health::Unknown } else { Health::Unhealthy };
            report.note = note(what);
        }
        Judgement::Stands
    }

    /// Asks dpkg only after its database has changed, and not while a package manager is at work.
    async fn look(&mut self, site: &mut Site<'_>, _: bool) -> Vec<Request> {
        let files = site.running().map(files_of).unwrap_or_default();
        site.installed().outbox().show(|status| &mut status.package_files, files);
        let Some(version) = site.running().filter(|version| self.handles(&version.definition)) else {
            return Vec::new();
        };
        let tree = version.tree;
        let database_changed_at = package::database_changed_at();
        let is_up_to_date = self
            .last_comparison
            .as_ref()
            .is_some_and(|last| last.tree == tree && last.database_changed_at == database_changed_at);
        if is_up_to_date || package::is_busy() {
            return Vec::new();
        }

        let replaced = package::find_replaced(&files_of(version)).await;
        let replaced = replaced.unwrap_or_else(|why| Some(format!("its packages cannot be compared: {why}")));
        let has_changed = self.replaced(site) != replaced.as_ref();
        self.last_comparison = Some(Comparison { tree, database_changed_at, replaced: replaced.clone() });
        if !has_changed {
            return Vec::new();
        }

        if let Some(what) = replaced {
            site.note(ServiceStep::Failure, what).await;
        }
        vec![Request::RestartProbes]
    }

    fn remark(&self, site: &Site<'_>, remarks: &mut Remarks) {
        let Some(what) = self.replaced(site) else { return };
        let Some(version) = site.running() else { return };
        let files: Vec<String> = files_of(version).iter().map(|file| file.display().to_string()).collect();
        remarks.fault = Some(format!("{what}: `dpkg --install {}` brings it back", files.join(" ")));
    }
}
