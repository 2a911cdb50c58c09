//! The driver for a container, whose image is in the release's tree. It loads the image into the engine, through
//! [`image`], and keeps an outage of the engine from counting against the release.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use groundswell_measuring::Subject;
use groundswell_protocol::facts::health::{Health, HealthReport};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, Runs};
use groundswell_release::image::FOLDER;
use groundswell_running::health::note;
use groundswell_running::service::image::{self, Engine, LoadError, Role, Serving};
use groundswell_running::service::runner::Program;
use groundswell_running::service::{ServiceState, expand};
use groundswell_storage::slots::Slot;

use super::{Driver, Judgement, Observer, Request, Site};
use crate::decryption::plain_files;
use crate::error::WorkError;
use crate::permission::Permitted;
use crate::record::SwitchRecord;
use crate::status::Remarks;
use crate::version::Version;

/// How long after a restart of the engine a container's failures are excused, if it runs again.
const GRACE_WHEN_RUNNING: Duration = Duration::from_secs(15);
/// How long they are excused for a container that is not back yet.
const GRACE_WHEN_DOWN: Duration = Duration::from_secs(300);

pub(super) struct Container {
    component: ComponentName,
    data: PathBuf,
    /// When the engine was last known to be well.
    watched_since: SystemTime,
    /// A failure was put down to the engine.
    has_excused: bool,
}

impl From<LoadError> for WorkError {
    fn from(error: LoadError) -> Self {
        if error.is_local_problem() { Self::blocked(error) } else { Self::failed(error) }
    }
}

impl Container {
    pub(super) fn new(component: ComponentName, data: PathBuf) -> Self {
        Self { component, data, watched_since: SystemTime::now(), has_excused: false }
    }

    fn engine(&self) -> Engine {
        Engine::of(self.component.as_str(), &self.data)
    }

    /// Loads the version's image into the engine, and returns what the engine knows it by.
    async fn load(&self, version: &Version) -> Result<String, WorkError> {
        let path = version.definition.image().map(|image| version.base.slot.join(image.path()));
        Ok(image::load(&path.unwrap_or_default(), self.component.as_str(), &self.data).await?)
    }

    /// Returns what is wrong with the engine, if that is to blame for the service failing now.
    async fn excuse(&self, site: &Site<'_>) -> Option<String> {
        let engine = self.engine();
        if let Err(fault) = engine.diagnose().await {
            return Some(fault.to_string());
        }

        let started_at = engine.started_at()?;
        if started_at <= self.watched_since {
            return None;
        }
        let uptime = started_at.elapsed().ok()?;
        let is_running = site.supervisor().status().borrow().state == ServiceState::Running;
        let grace = if is_running { GRACE_WHEN_RUNNING } else { GRACE_WHEN_DOWN };
        (uptime < grace).then(|| "the container engine has restarted".to_owned())
    }
}

/// Checks the links on the way to the mounted paths. A container that may write to an allowed directory can leave a
/// link there, for the next one to mount.
fn check_machine_paths(version: &Version) -> Result<(), WorkError> {
    let Some(container) = version.definition.container() else { return Ok(()) };
    if version.base.forbidden.is_some() {
        return Ok(());
    }

    // Each start checks these again. A refusal there would count against the release.
    let at_start = image::mount_bounds(&version.base);
    for path in container.machine_paths() {
        for bounds in [&version.bounds, &at_start] {
            if let Err(error) = bounds.find(path) {
                return Err(WorkError::Blocked(format!("{} cannot be mounted: {error}", path.display())));
            }
        }
    }
    Ok(())
}

/// Returns where the image of a slot lies.
fn image_path(site: &Site<'_>, slot: &Slot) -> Option<PathBuf> {
    let released = site.installed().record().released(slot.tree);
    let inside = match released.as_ref().and_then(Definition::image) {
        Some(image) => image.path(),
        // A version that is only staged has no record yet.
        None => Path::new(FOLDER),
    };
    Some(plain_files(slot)?.join(inside))
}

#[async_trait]
impl Driver for Container {
    fn handles(&self, definition: &Definition) -> bool {
        definition.image().is_some()
    }

    async fn check(
        &mut self,
        _: &mut Site<'_>,
        version: &Version,
        _: Permitted<'_>,
    ) -> Result<(), WorkError> {
        check_machine_paths(version)?;
        self.load(version).await?;
        Ok(())
    }

    async fn start(&mut self, _: &mut Site<'_>, version: &Version, _: SwitchRecord) -> Result<(), WorkError> {
        check_machine_paths(version)?;
        self.load(version).await?;
        self.watched_since = SystemTime::now();
        Ok(())
    }

    async fn program(&self, version: &Version, mut program: Program) -> Result<Program, WorkError> {
        let Runs::Container { arguments, own, .. } = &version.definition.runs else { return Ok(program) };
        let fill = |word: &String| expand(word, version.variables());
        program.command = arguments.iter().map(fill).collect();

        if let Some(setup) = &mut program.container
            && let Some(container) = own
        {
            setup.role = Role::Service(Serving::of(&version.definition, container, fill));
            return Ok(image::on_machine(program));
        }

        let engine = self.engine();
        let loaded = self.load(version).await?;
        Ok(image::wrap(&engine, &loaded, program))
    }

    async fn has_had_outage(&self, since: SystemTime) -> bool {
        let engine = self.engine();
        engine.is_installed() && (engine.started_at() > Some(since) || engine.diagnose().await.is_err())
    }

    async fn clean_up(&mut self, site: &Site<'_>) {
        let slots = site.installed().slots().slots();
        let in_use = slots.iter().filter_map(|slot| image_path(site, slot)).collect();
        image::prune(self.component.as_str(), &self.data, in_use).await;
    }
}

#[async_trait]
impl Observer for Container {
    fn measure(&self, site: &Site<'_>, _: &Version, subject: Subject) -> Option<Subject> {
        Some(Subject {
            container: site.supervisor().current().map(|service| service.program.clone()),
            ..subject
        })
    }

    /// While the engine is down a rollout gets no verdict, and afterwards a fresh one.
    async fn judge(&mut self, site: &mut Site<'_>, report: &mut HealthReport) -> Judgement {
        let Some(version) = site.running_current() else { return Judgement::Stands };
        let suspects_engine = report.health == Health::Unhealthy || self.has_excused;
        if !self.handles(&version.definition) || !suspects_engine {
            return Judgement::Stands;
        }

        let Some(why) = self.excuse(site).await else {
            self.watched_since = SystemTime::now();
            let outage_has_ended = std::mem::take(&mut self.has_excused);
            return if outage_has_ended { Judgement::Outdated } else { Judgement::Stands };
        };

        self.has_excused = true;
        if report.health != Health::Healthy {
            let is_confirmed =
                site.installed().record().version(version.tree).is_some_and(|record| record.confirmed);
            report.health = if is_confirmed { Health::Unhealthy } else { Health::Unknown };
            report.note = note(&why);
        }
        Judgement::Stands
    }

    async fn look(&mut self, site: &mut Site<'_>, _: bool) -> Vec<Request> {
        let has_container = site.running().is_some_and(|version| version.definition.image().is_some());
        if has_container && let Some(what) = image::take_note(&site.installed().service_folder()) {
            site.warn(what).await;
        }
        Vec::new()
    }

    fn remark(&self, site: &Site<'_>, remarks: &mut Remarks) {
        let Some(version) = site.running_current() else { return };
        let Some(container) = version.definition.container() else { return };
        if let Some(link) = container.links.first()
            && !image::can_steer()
        {
            remarks.details.push(format!("{link} gets another address with each update: keeping it needs nftables, and an agent that is root"));
        }
    }
}
