//! Settings have no process, so they are probed and measured by the services that read them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_measuring::{Demand, Subject};
use groundswell_protocol::facts::health::{Health, HealthReport};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::probe::{Probe, ProbeAction};
use groundswell_release::definition::Installs;
use groundswell_running::health::{ProbeTarget, note};
use groundswell_running::service::runner::Program;
use groundswell_running::service::{ServiceState, expand, port_variables};
use tokio::sync::watch;

use super::readers::{self, Reader};
use crate::drivers::{Judgement, Site};
use crate::installation::Installation;
use crate::status::ComponentStatus;
use crate::version::Version;

/// How long a confirmed version is watched after going back to it, which decides who is blamed.
const WATCH_AFTER_REVERT: Duration = Duration::from_secs(60);
/// After going back, a service that kept running needs time before it can speak for the old settings.
const RECOVERY_TIME: Duration = Duration::from_secs(8);
const PROBE_PERIOD_MS: u32 = 250;

pub(super) struct ReaderWatch {
    demand: watch::Receiver<Demand>,
    delivered_at: Option<Instant>,
    /// While its readers' health is its own: their restarts when that began.
    watched: Option<BTreeMap<ComponentName, u32>>,
    /// When the probes began, which may be aimed at one of them.
    readers: Vec<ComponentName>,
    /// A reader was switching or had yet to start since then.
    has_reader_changed: bool,
}

impl ReaderWatch {
    pub(super) fn new(demand: watch::Receiver<Demand>) -> Self {
        Self { demand, delivered_at: None, watched: None, readers: Vec::new(), has_reader_changed: false }
    }

    pub(super) fn mark_delivered(&mut self) {
        self.delivered_at = Some(Instant::now());
    }

    fn went_back_within(&self, installed: &Installation, time: Duration) -> bool {
        installed.record().switch.is_some_and(|switch| switch.is_revert)
            && self.delivered_at.is_some_and(|at| at.elapsed() < time)
    }

    /// Later trouble of a reader is that reader's own.
    fn is_due(&self, site: &Site<'_>) -> bool {
        let Some(version) = site.running().filter(|version| version.definition.is_settings()) else {
            return false;
        };
        self.went_back_within(site.installed(), WATCH_AFTER_REVERT)
            || site.installed().record().version(version.tree).is_some_and(|version| !version.confirmed)
    }

    pub(super) fn begin(&mut self, site: &Site<'_>) {
        let restarts = |reader: Reader| (reader.name, reader.status.service().restarts);
        let all = || readers::of_current(site.installed()).into_iter().map(restarts).collect();
        self.watched = self.is_due(site).then(all);
        self.readers = readers::of_current(site.installed()).into_iter().map(|reader| reader.name).collect();
        self.has_reader_changed = false;
    }

    pub(super) fn is_over(&self, site: &Site<'_>) -> bool {
        self.watched.is_some() && !self.is_due(site)
    }

    /// A reader that is down for a job of its own, such as its next version, says nothing about the settings. Watching
    /// begins anew afterwards.
    pub(super) fn judge(&mut self, installed: &Installation, report: &mut HealthReport) -> Judgement {
        let readers = readers::of_current(installed);
        let Some(watched) = &self.watched else {
            let are_the_same = readers.iter().map(|reader| &reader.name).eq(&self.readers);
            return if are_the_same { Judgement::Stands } else { Judgement::Outdated };
        };
        if let Some(Reader { name, .. }) = readers.iter().find(|reader| is_changing(&reader.status)) {
            report.health = Health::Unknown;
            report.note = format!("{name}, which reads it, is changing");
            self.has_reader_changed = true;
            return Judgement::Stands;
        }
        if self.has_reader_changed || !readers.iter().map(|reader| &reader.name).eq(watched.keys()) {
            return Judgement::Outdated;
        }
        if let Some(why) = readers.iter().find_map(|reader| trouble_of(reader, watched[&reader.name])) {
            report.health = Health::Unhealthy;
            report.note = note(&why);
        }
        if report.health == Health::Unhealthy && self.went_back_within(installed, RECOVERY_TIME) {
            report.health = Health::Unknown;
        }
        Judgement::Stands
    }

    /// Turns the plan's probes to the reader. Without any, the reader's own are used while it is watched.
    pub(super) fn aim(
        &self,
        installed: &Installation,
        version: &Version,
        probes: &mut Vec<Probe>,
        target: &mut ProbeTarget,
    ) {
        let Some(Reader { status: reader, .. }) = judge_of(installed, version) else {
            // An old version may be down for want of these very settings. The next one's trial judges them.
            let has_keepers = !readers::keepers(installed).is_empty();
            return probes.retain(|probe| !has_keepers && !means_a_service(probe));
        };
        if probes.is_empty() && self.watched.is_none() {
            target.service = None;
            return;
        }
        target.service.clone_from(&reader.service_status);
        let Some(subject) = &reader.subject else { return };
        target.addresses = subject.ports.iter().map(|port| port.address).collect();
        if let Some(own) =
            subject.definition.own_probe().filter(|_| probes.is_empty() && self.watched.is_some())
        {
            // One with a delay is left to the reader, and the build makes the trial outlast that.
            let live =
                subject.definition.live.iter().filter(|live| *live != own && live.initial_delay_ms == 0);
            let quick = |probe: &Probe| {
                let mut quick = Probe {
                    initial_delay_ms: 0,
                    period_ms: PROBE_PERIOD_MS,
                    failure_threshold: 3,
                    ..probe.clone()
                };
                if let ProbeAction::Exec { command } = &mut quick.action {
                    command.iter_mut().for_each(|word| *word = expand(word, &subject.program.environment));
                }
                quick
            };
            // The reader's own probes, which run for as long as the reader does.
            target.program = Program { forbidden: None, ..subject.program.clone() };
            *probes = std::iter::once(own).chain(live).map(quick).collect();
        } else if probes.is_empty() {
            target.service = None;
        }
    }

    pub(super) fn measure(
        &self,
        installed: &Installation,
        version: &Version,
        own: Subject,
    ) -> Option<Subject> {
        let is_recovering = self.went_back_within(installed, RECOVERY_TIME);
        (!is_recovering).then(|| self.readers_subject(installed, version, &own).unwrap_or(own))
    }

    /// What is measured in place of `own`, while that is on trial or a plan has rules of its own.
    fn readers_subject(&self, installed: &Installation, version: &Version, own: &Subject) -> Option<Subject> {
        let demand = self.demand.borrow().clone();
        let is_wanted = demand.is_on_trial || self.watched.is_some() || !demand.required.is_empty();
        // A rule that must have a value would hold the bundle for ever.
        let keeper =
            || readers::keepers(installed).into_iter().next().filter(|_| !demand.required.is_empty());
        let Reader { name, status } = judge_of(installed, version).or_else(keeper).filter(|_| is_wanted)?;
        let mut subject = Arc::unwrap_or_clone(status.subject.clone()?);
        let restarts = self.watched.as_ref().and_then(|all| all.get(&name).copied());
        subject.reader = Some((name, restarts.unwrap_or_else(|| status.service().restarts)));
        subject.definition.scaling = None;
        // The commands come from the plan of the settings, so they get none of the reader's rights or secrets.
        subject.program = own.program.clone();
        subject.is_released = own.is_released;
        let ports = subject.own_ports.iter().flat_map(|port| port_variables(&port.name, port.address));
        subject.program.environment.extend(ports);
        let generation = own.generation | (subject.generation + 1) << 32;
        Some(Subject { generation, tree: own.tree, version: own.version.clone(), ..subject })
    }
}

/// The reader whose ports and metrics a plan means.
fn judge_of(installed: &Installation, version: &Version) -> Option<Reader> {
    let Installs::Settings(settings) = &version.definition.installs else { return None };
    let mut all = readers::of_current(installed).into_iter();
    all.find(|reader| settings.judged_by.as_ref().is_none_or(|named| *named == reader.name))
}

fn means_a_service(probe: &Probe) -> bool {
    matches!(
        probe.action,
        ProbeAction::Process | ProbeAction::Http { port: 0, .. } | ProbeAction::Tcp { port: 0 }
    )
}

fn is_changing(reader: &ComponentStatus) -> bool {
    let has_no_instance = reader.overview.as_ref().is_none_or(|all| all.borrow().instances.is_empty());
    reader.is_switching || has_no_instance && reader.blocked_by.is_none() && reader.stopped.is_none()
}

fn trouble_of(Reader { name, status }: &Reader, restarts_before: u32) -> Option<String> {
    let service = status.service();
    if service.restarts > restarts_before
        || service.state != ServiceState::Running && service.last_exit.is_some()
    {
        return Some(format!("{name} ended ({})", service.last_exit.unwrap_or_default()));
    }
    status.failing.as_ref().map(|why| format!("{name}: {why}"))
}
