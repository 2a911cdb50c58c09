//! Judges settings by their readers, the services that read them, since settings have no process of their own.
//!
//! The settings' probes and measurements are aimed at one reader. Until a version is confirmed, and briefly after going
//! back, all readers are also *watched*: if one of them crashes or fails its probes, the settings are unhealthy.
//!
//! Settings are compared with those before them, as code is. So they count the requests of all readers, and go on
//! counting between trials: for the core's watch, and as the next version's baseline.
//!
//! A machine that runs no reader of an application's variables says so, and another takes its place in the wave.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_measuring::{Demand, StandIn, Subject};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::{Health, HealthNumbers, HealthReport};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::probe::{Probe, ProbeAction};
use groundswell_release::definition::Installs;
use groundswell_running::health::{ProbeTarget, note};
use groundswell_running::service::runner::Program;
use groundswell_running::service::{ServiceState, port_variables};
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
    /// When the readers were last handed a version.
    delivered_at: Option<Instant>,
    /// Each reader's count of restarts when the watch began. It is `None` while the readers are not watched.
    watched: Option<BTreeMap<ComponentName, u32>>,
    /// The readers at the time when the probes began, which may be aimed at one of them.
    readers: Vec<ComponentName>,
    /// Whether a reader has been switching, or had yet to start, since the probes began.
    has_reader_changed: bool,
    /// The version of the latest trial, if that proves nothing without a reader.
    needs_reader: Option<Digest>,
}

impl ReaderWatch {
    pub(super) fn new(demand: watch::Receiver<Demand>) -> Self {
        Self {
            demand,
            delivered_at: None,
            watched: None,
            readers: Vec::new(),
            has_reader_changed: false,
            needs_reader: None,
        }
    }

    pub(super) fn begin_trial(&mut self, tree: Digest, needs_reader: bool) {
        self.needs_reader = if needs_reader { Some(tree) } else { None };
    }

    fn lacks_reader(&self, installed: &Installation) -> bool {
        let needs_reader = self.needs_reader.is_some_and(|tree| installed.current() == Some(tree));
        needs_reader && !readers::is_empty_beginning(installed) && readers::is_unread(installed)
    }

    pub(super) fn mark_delivered(&mut self) {
        self.delivered_at = Some(Instant::now());
    }

    fn went_back_within(&self, installed: &Installation, time: Duration) -> bool {
        installed.record().switch.is_some_and(|switch| switch.is_revert)
            && self.delivered_at.is_some_and(|at| at.elapsed() < time)
    }

    /// Whether the readers should be watched now. Later trouble of a reader is that reader's own.
    fn should_watch(&self, site: &Site<'_>) -> bool {
        let Some(version) = site.running().filter(|version| version.definition.is_settings()) else {
            return false;
        };
        self.went_back_within(site.installed(), WATCH_AFTER_REVERT)
            || site.installed().record().version(version.tree).is_some_and(|version| !version.confirmed)
    }

    /// Notes who the readers are as the probes start anew.
    pub(super) fn begin(&mut self, site: &Site<'_>) {
        let readers = readers::of_current(site.installed());
        self.readers = readers.iter().map(|reader| reader.name.clone()).collect();
        self.watched = None;
        if self.should_watch(site) {
            let restarts = readers.into_iter().map(|reader| (reader.name, reader.status.service().restarts));
            self.watched = Some(restarts.collect());
        }
        self.has_reader_changed = false;
    }

    pub(super) fn is_on(&self) -> bool {
        self.watched.is_some()
    }

    pub(super) fn is_over(&self, site: &Site<'_>) -> bool {
        self.watched.is_some() && !self.should_watch(site)
    }

    /// Amends the settings' health by that of their readers.
    pub(super) fn judge(&mut self, installed: &Installation, report: &mut HealthReport) -> Judgement {
        if report.health == Health::Healthy && self.lacks_reader(installed) {
            report.numbers = HealthNumbers::UNSTARTED;
        }

        let readers = readers::of_current(installed);
        let Some(watched) = &self.watched else {
            let are_the_same = readers.iter().map(|reader| &reader.name).eq(&self.readers);
            return if are_the_same { Judgement::Stands } else { Judgement::Outdated };
        };

        // A reader that is down for a job of its own, such as its next version, says nothing about the settings.
        // Watching begins anew afterwards.
        if let Some(Reader { name, .. }) = readers.iter().find(|reader| is_changing(&reader.status)) {
            report.health = Health::Unknown;
            report.note = format!("{name}, which reads it, is changing");
            self.has_reader_changed = true;
            return Judgement::Stands;
        }
        let are_the_same = readers.iter().map(|reader| &reader.name).eq(watched.keys());
        if self.has_reader_changed || !are_the_same {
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
        let Some(Reader { status: reader, .. }) = main_reader(installed, version) else {
            if readers::keepers(installed).is_empty() {
                probes.retain(|probe| !needs_a_service(probe));
            } else {
                // An old version may be down for want of these very settings. The next one's trial judges them.
                probes.clear();
            }
            return;
        };
        if probes.is_empty() && self.watched.is_none() {
            target.service = None;
            return;
        }

        target.service.clone_from(&reader.service_status);
        let Some(subject) = &reader.subject else { return };
        target.addresses = subject.ports.iter().map(|port| port.address).collect();
        if !probes.is_empty() {
            return;
        }

        *probes = quick_probes_of(subject);
        if probes.is_empty() {
            target.service = None;
        } else {
            // These are the reader's own probes, which may run for as long as the reader does.
            target.program = Program { forbidden: None, ..subject.program.clone() };
            target.expands_variables = true;
        }
    }

    /// Returns what to measure for the settings, whose own subject is `own`. Nothing is measured while readers recover.
    pub(super) fn measure(
        &self,
        installed: &Installation,
        version: &Version,
        own: Subject,
    ) -> Option<Subject> {
        if self.went_back_within(installed, RECOVERY_TIME) {
            return None;
        }
        Some(self.subject_of_readers(installed, version, &own).unwrap_or(own))
    }

    /// Returns a subject with the requests of all readers. All else is measured of one, and only while that is needed.
    fn subject_of_readers(
        &self,
        installed: &Installation,
        version: &Version,
        own: &Subject,
    ) -> Option<Subject> {
        let demand = self.demand.borrow().clone();
        let is_beginning = readers::is_empty_beginning(installed);
        let requires_values = !demand.required.is_empty();
        let is_judged = demand.is_on_trial || !is_beginning && (self.watched.is_some() || requires_values);

        let processes = readers::meant_to_run(installed);
        let mut subject = if is_judged {
            self.subject_of(&reader_to_measure(installed, version, requires_values)?, own)?
        } else {
            self.subject_of(processes.first()?, own)?
        };

        let stand_in = subject.reader.as_mut()?;
        stand_in.is_baseline = !is_judged;
        stand_in.looks_back = is_beginning;
        for Reader { name, status } in processes {
            if name != stand_in.name
                && let Some(log) = status.subject.and_then(|other| other.proxy.clone())
            {
                stand_in.further.insert(name, log);
            }
        }
        Some(subject)
    }

    /// Returns the reader's subject, changed so that its samples count for the settings.
    fn subject_of(&self, reader: &Reader, own: &Subject) -> Option<Subject> {
        let Reader { name, status } = reader;
        let mut subject = Arc::unwrap_or_clone(status.subject.clone()?);
        let restarts = self.watched.as_ref().and_then(|watched| watched.get(name).copied());
        subject.reader = Some(StandIn {
            name: name.clone(),
            restarts_before: restarts.unwrap_or_else(|| status.service().restarts),
            further: BTreeMap::new(),
            is_baseline: false,
            looks_back: false,
        });
        subject.definition.scaling = None;

        // The commands come from the plan of the settings, so they get none of the reader's rights or secrets.
        subject.program = own.program.clone();
        subject.is_released = own.is_released;
        let ports = subject.own_ports.iter().flat_map(|port| port_variables(&port.name, port.address));
        subject.program.environment.extend(ports);

        // Measuring begins anew when the generation of either changes.
        let generation = own.generation | ((subject.generation + 1) << 32);
        Some(Subject { generation, tree: own.tree, version: own.version.clone(), ..subject })
    }
}

/// Returns the reader to which the plan's rules apply.
fn reader_to_measure(installed: &Installation, version: &Version, requires_values: bool) -> Option<Reader> {
    let reader = main_reader(installed, version);
    if reader.is_none() && requires_values {
        // A rule that must have a value would hold the bundle for ever.
        return readers::keepers(installed).into_iter().next();
    }
    reader
}

/// Returns a reader's own probes, changed to give a verdict quickly.
fn quick_probes_of(reader: &Subject) -> Vec<Probe> {
    let Some(main_probe) = reader.definition.own_probe() else { return Vec::new() };
    let mut probes = vec![quicken(main_probe)];
    // A liveness probe with a delay is left to the reader, and the build makes the trial outlast that.
    if let Some(live) = &reader.definition.live
        && live != main_probe
        && live.initial_delay_ms == 0
    {
        probes.push(quicken(live));
    }
    probes
}

fn quicken(probe: &Probe) -> Probe {
    Probe { initial_delay_ms: 0, period_ms: PROBE_PERIOD_MS, failure_threshold: 3, ..probe.clone() }
}

/// Returns the reader whose ports and metrics a plan means: the one that `judged_by` names, or else the first.
fn main_reader(installed: &Installation, version: &Version) -> Option<Reader> {
    let Installs::Settings(settings) = &version.definition.installs else { return None };
    let mut readers = readers::of_current(installed).into_iter();
    match &settings.judged_by {
        Some(name) => readers.find(|reader| reader.name == *name),
        None => readers.next(),
    }
}

/// Whether a probe needs a service to aim at. Port 0 stands for the service's own port.
fn needs_a_service(probe: &Probe) -> bool {
    matches!(
        probe.action,
        ProbeAction::Process | ProbeAction::Http { port: 0, .. } | ProbeAction::Tcp { port: 0 }
    )
}

fn is_changing(reader: &ComponentStatus) -> bool {
    let has_no_instance =
        reader.overview.as_ref().is_none_or(|overview| overview.borrow().instances.is_empty());
    let is_about_to_start = has_no_instance && reader.blocked_by.is_none() && reader.stopped.is_none();
    reader.is_switching || is_about_to_start
}

/// Returns what has gone wrong with a reader since the watch began.
fn trouble_of(reader: &Reader, restarts_before: u32) -> Option<String> {
    let Reader { name, status } = reader;
    let service = status.service();
    let has_restarted = service.restarts > restarts_before;
    let has_exited = service.state != ServiceState::Running && service.last_exit.is_some();
    if has_restarted || has_exited {
        return Some(format!("{name} exited ({})", service.last_exit.unwrap_or_default()));
    }
    status.failing.as_ref().map(|why| format!("{name}: {why}"))
}
