//! Settings have no process, so they are probed and measured by the services that read them.

use std::sync::Arc;
use std::time::Duration;

use groundswell_measuring::Subject;
use groundswell_protocol::facts::health::{Health, HealthReport};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::probe::{Probe, ProbeAction};
use groundswell_running::health::{ProbeTarget, note};
use groundswell_running::service::runner::Program;
use groundswell_running::service::{ServiceState, expand, port_variables};

use crate::status::WorkerStatus;
use crate::version::Version;
use crate::worker::Worker;

/// How long a confirmed version is watched after going back to it, which decides who is blamed.
const WATCH_AFTER_REVERT: Duration = Duration::from_secs(60);
/// After going back, a service that kept running needs time before it can speak for the old settings.
const RECOVERY_TIME: Duration = Duration::from_secs(8);
const PROBE_PERIOD_MS: u32 = 250;

impl Worker {
    /// Later trouble of a reader is that reader's own.
    fn should_watch(&self) -> bool {
        let Some(version) = self.running.as_ref().filter(|version| version.definition.is_settings()) else {
            return false;
        };
        self.went_back_within(WATCH_AFTER_REVERT)
            || self.record.version(version.tree).is_some_and(|version| !version.confirmed)
    }

    fn went_back_within(&self, time: Duration) -> bool {
        self.record.switch.is_some_and(|switch| switch.is_revert)
            && self.settings.delivered_at.is_some_and(|at| at.elapsed() < time)
    }

    pub(crate) fn is_reader_recovering(&self) -> bool {
        self.went_back_within(RECOVERY_TIME)
    }

    /// Call before the probes start.
    pub(crate) fn begin_watching(&mut self) {
        let restarts =
            || self.readers().into_iter().map(|(name, reader)| (name, reader.service().restarts)).collect();
        (self.settings.watched, self.settings.has_reader_changed) =
            (self.should_watch().then(restarts), false);
    }

    /// A reader that is down for a job of its own, such as its next version, says nothing about the settings. Watching
    /// begins anew afterwards. Returns whether the report still counts.
    pub(crate) async fn follow_readers(&mut self, report: &mut HealthReport) -> bool {
        let Some(watched) = &self.settings.watched else { return true };
        let readers = self.readers();
        let is_changing = |reader: &WorkerStatus| {
            let has_no_instance =
                reader.overview.as_ref().is_none_or(|all| all.borrow().instances.is_empty());
            reader.is_switching || has_no_instance && reader.blocked_by.is_none() && reader.stopped.is_none()
        };
        if let Some((name, _)) = readers.iter().find(|(_, reader)| is_changing(reader)) {
            (report.health, report.note) = (Health::Unknown, format!("{name}, which reads it, is changing"));
            self.settings.has_reader_changed = true;
        } else if self.settings.has_reader_changed || !readers.iter().map(|(name, _)| name).eq(watched.keys())
        {
            self.start_probes().await;
            return false;
        }
        true
    }

    pub(crate) fn has_watched_enough(&self) -> bool {
        self.settings.watched.is_some() && !self.should_watch()
    }

    fn judge(&self, version: &Version) -> Option<(ComponentName, WorkerStatus)> {
        let named = version.definition.judged_by.as_ref();
        let mut readers = version.definition.is_settings().then(|| self.readers())?.into_iter();
        readers.find(|(name, _)| named.is_none_or(|named| named == name))
    }

    /// Turns the plan's probes to the reader. Without any, the reader's own are used while it is watched.
    pub(crate) fn aim_at_reader(&self, version: &Version, probes: &mut Vec<Probe>, target: &mut ProbeTarget) {
        let Some(reader) = self.judge(version).map(|(_, reader)| reader) else {
            if !self.keepers().is_empty() {
                // The old version may be down for want of these very settings. The next one's trial judges them.
                probes.clear();
            } else if version.definition.is_settings() {
                // Nothing here reads it, so there is no process or port to mean.
                probes.retain(|probe| {
                    !matches!(
                        probe.action,
                        ProbeAction::Process
                            | ProbeAction::Http { port: 0, .. }
                            | ProbeAction::Tcp { port: 0 }
                    )
                });
            }
            return;
        };
        target.service.clone_from(&reader.service_status);
        let Some(subject) = &reader.subject else { return };
        target.addresses = subject.ports.iter().map(|port| port.address).collect();
        if let Some(own) =
            subject.definition.own_probe().filter(|_| probes.is_empty() && self.settings.watched.is_some())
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

    pub(crate) fn judge_by_readers(&self, report: &mut HealthReport) {
        let Some(restarts) = self.settings.watched.as_ref().filter(|_| !self.settings.has_reader_changed)
        else {
            return;
        };
        let trouble = self.readers().into_iter().find_map(|(name, reader)| {
            let service = reader.service();
            let has_ended = restarts.get(&name).is_some_and(|before| service.restarts > *before);
            if has_ended || service.state != ServiceState::Running && service.last_exit.is_some() {
                return Some(format!("{name} ended ({})", service.last_exit.unwrap_or_default()));
            }
            reader.failing.map(|why| format!("{name}: {why}"))
        });
        if let Some(why) = trouble {
            (report.health, report.note) = (Health::Unhealthy, note(&why));
        }
        if report.health == Health::Unhealthy && self.is_reader_recovering() {
            report.health = Health::Unknown;
        }
    }

    /// What is measured in place of `own`, while that is on trial or a plan has rules of its own.
    pub(crate) fn readers_subject(&self, version: &Version, own: &Subject) -> Option<Subject> {
        let demand = self.context.demand.borrow().clone();
        let is_wanted = demand.is_on_trial || self.settings.watched.is_some() || !demand.required.is_empty();
        // A rule that must have a value would hold the bundle for ever.
        let keeper = || self.keepers().into_iter().next().filter(|_| !demand.required.is_empty());
        let (name, reader) = self.judge(version).or_else(keeper).filter(|_| is_wanted)?;
        let mut subject = Arc::unwrap_or_clone(reader.subject.clone()?);
        let restarts = self.settings.watched.as_ref().and_then(|all| all.get(&name).copied());
        subject.reader = Some((name, restarts.unwrap_or_else(|| reader.service().restarts)));
        subject.definition.scaling = None;
        // The commands come from the plan of the settings, so they get none of the reader's rights or secrets.
        (subject.program, subject.is_released) = (own.program.clone(), own.is_released);
        let ports = subject.own_ports.iter().flat_map(|port| port_variables(&port.name, port.address));
        subject.program.environment.extend(ports);
        let generation = own.generation | (subject.generation + 1) << 32;
        Some(Subject { generation, tree: own.tree, version: own.version.clone(), ..subject })
    }
}
