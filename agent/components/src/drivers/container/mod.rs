//! A container, from an image in the release's tree. The engine is reached through [`image`].

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use groundswell_measuring::Subject;
use groundswell_protocol::facts::health::{Health, HealthReport};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{self, Definition, Runs};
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

/// After a restart of the engine, a container has at least the first to come back, and at most the second.
const RETURN_TIME: [Duration; 2] = [Duration::from_secs(15), Duration::from_secs(300)];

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
        match error {
            LoadError::Image(why) => Self::Failed(why),
            LoadError::Machine(why) => Self::Blocked(why),
        }
    }
}

impl Container {
    pub(super) fn new(component: ComponentName, data: PathBuf) -> Self {
        Self { component, data, watched_since: SystemTime::now(), has_excused: false }
    }

    fn engine(&self) -> Engine {
        Engine::of(self.component.as_str(), &self.data)
    }

    async fn load(&self, version: &Version) -> Result<String, WorkError> {
        let path = version.definition.image().map(|image| version.base.slot.join(image.path()));
        Ok(image::load(&path.unwrap_or_default(), self.component.as_str(), &self.data).await?)
    }

    /// Why the service is not to blame for failing now, if it is not.
    async fn excuse(&self, site: &Site<'_>) -> Option<String> {
        let engine = self.engine();
        if let Err(why) = engine.check().await {
            return Some(why);
        }
        let age = engine.started_at().filter(|at| *at > self.watched_since)?.elapsed().ok()?;
        let is_back = site.supervisor().status().borrow().state == ServiceState::Running;
        (age < RETURN_TIME[usize::from(!is_back)]).then(|| "the container engine has restarted".to_owned())
    }
}

/// A container that may write to an allowed folder can leave a link there, for the next one to mount.
fn check_machine_paths(site: &Site<'_>, version: &Version) -> Result<(), WorkError> {
    let real = |path: &Path| {
        path.ancestors()
            .find_map(|above| Some(above.canonicalize().ok()?.join(path.strip_prefix(above).ok()?)))
    };
    let allowed: Vec<PathBuf> =
        site.installed().config().allowed_paths().iter().filter_map(|path| real(path)).collect();
    let mut paths = version.definition.container().into_iter().flat_map(definition::Container::machine_paths);
    match paths.find(|path| real(path).is_none_or(|real| !allowed.iter().any(|one| real.starts_with(one)))) {
        Some(path) if version.base.forbidden.is_none() => {
            Err(WorkError::Blocked(format!("{} is a link that leads out of `allow.paths`", path.display())))
        }
        _ => Ok(()),
    }
}

#[async_trait]
impl Driver for Container {
    fn handles(&self, definition: &Definition) -> bool {
        definition.image().is_some()
    }

    async fn check(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        _: Permitted<'_>,
    ) -> Result<(), WorkError> {
        check_machine_paths(site, version)?;
        self.load(version).await.map(drop)
    }

    async fn start(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        _: SwitchRecord,
    ) -> Result<(), WorkError> {
        check_machine_paths(site, version)?;
        self.load(version).await?;
        self.watched_since = SystemTime::now();
        Ok(())
    }

    async fn program(&self, version: &Version, mut program: Program) -> Result<Program, WorkError> {
        let Runs::Container { arguments, own, .. } = &version.definition.runs else { return Ok(program) };
        let fill = |word: &String| expand(word, version.variables());
        program.command = arguments.iter().map(fill).collect();
        let Some((setup, own)) = program.container.as_mut().zip(own.as_ref()) else {
            return Ok(image::wrap(&self.engine(), &self.load(version).await?, program));
        };
        setup.role = Role::Service(Serving::of(&version.definition, own, fill));
        Ok(image::on_machine(program))
    }

    async fn has_had_outage(&self, since: SystemTime) -> bool {
        let engine = self.engine();
        engine.is_installed() && (engine.started_at() > Some(since) || engine.check().await.is_err())
    }

    async fn clean_up(&mut self, site: &Site<'_>) {
        let image_in = |slot: &Slot| {
            let released = site.installed().record().released(slot.tree);
            // A version that is only staged has no record yet.
            let path =
                released.as_ref().and_then(Definition::image).map_or(Path::new(FOLDER), |image| image.path());
            Some(plain_files(slot)?.join(path))
        };
        let images = site.installed().slots().slots().iter().filter_map(image_in).collect();
        image::prune(self.component.as_str(), &self.data, images).await;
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
        let running = site.running_current().filter(|version| version.definition.image().is_some());
        let Some(version) = running.filter(|_| report.health == Health::Unhealthy || self.has_excused) else {
            return Judgement::Stands;
        };
        let Some(why) = self.excuse(site).await else {
            self.watched_since = SystemTime::now();
            return if std::mem::take(&mut self.has_excused) {
                Judgement::Outdated
            } else {
                Judgement::Stands
            };
        };
        self.has_excused = true;
        if report.health != Health::Healthy {
            let is_confirmed =
                site.installed().record().version(version.tree).is_some_and(|one| one.confirmed);
            report.health = if is_confirmed { Health::Unhealthy } else { Health::Unknown };
            report.note = note(&why);
        }
        Judgement::Stands
    }

    async fn look(&mut self, site: &mut Site<'_>, _: bool) -> Vec<Request> {
        let has_container = site.running().is_some_and(|version| version.definition.image().is_some());
        if has_container && let Some(what) = image::take_killed_note(&site.installed().service_folder()) {
            site.warn(what).await;
        }
        Vec::new()
    }

    fn remark(&self, site: &Site<'_>, remarks: &mut Remarks) {
        let own = site.running_current().and_then(|version| version.definition.container());
        if let Some(link) = own.and_then(|own| own.links.first()).filter(|_| !image::can_steer()) {
            remarks.details.push(format!("{link} gets another address with each update: keeping it needs nftables, and an agent that is root"));
        }
    }
}
