//! Tells the measuring task which version runs.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use groundswell_measuring as measure;
use groundswell_measuring::{Channels, Load, ModelLog, Owner, Subject};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::measure::Measurement;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::probe::ProbeAction;
use groundswell_release::definition::Ready;
use groundswell_running::health::ProbeLog;
use groundswell_running::service::{Folders, Overview, Supervisor};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::status::{Statuses, WorkerStatus};
use crate::worker::{Context, Report, Worker};

/// How long shutdown waits for the error budget to be saved.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Measuring {
    pub(super) generation: u64,
    pub(super) probes: ProbeLog,
    pub(super) model: ModelLog,
    pub(super) load: watch::Receiver<Option<Load>>,
    subject: watch::Sender<Option<Arc<Subject>>>,
    task: JoinHandle<()>,
}

impl Measuring {
    pub(super) fn start(context: &Context, supervisor: &Supervisor) -> Self {
        let (subject, probes, model) = (watch::Sender::new(None), ProbeLog::default(), ModelLog::default());
        let (loads, load) = watch::channel(None);
        let task = tokio::spawn(measure::run(Channels {
            component: context.config.name.clone(),
            directory: context.data.join("services").join(context.config.name.as_str()),
            machine: Arc::clone(&context.machine),
            subject: subject.subscribe(),
            demand: context.demand.clone(),
            overview: supervisor.overview(),
            probes: probes.clone(),
            model: model.clone(),
            owner: Box::new(Measured {
                name: context.config.name.clone(),
                statuses: Arc::clone(&context.statuses),
                reports: context.reports.clone(),
                status: context.status.clone(),
            }),
            load: loads,
        }));
        Self { generation: 0, probes, model, load, subject, task }
    }

    /// Discards the round that is under way, and all baselines. Measuring goes on once the worker's job is done.
    pub(super) fn interrupt(&mut self) {
        self.generation += 1;
        self.model.clear();
        self.subject.send_replace(None);
    }

    pub(super) async fn close(self) {
        drop(self.subject);
        // A disk that hangs must not hold the agent.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.task).await;
    }
}

impl Worker {
    pub(super) fn publish_subject(&mut self) {
        let old_tree = self.measuring.subject.borrow().as_ref().map(|subject| subject.tree);
        if old_tree.is_some() && old_tree != self.current() {
            self.measuring.interrupt();
        }
        let subject = self.subject();
        if self.measuring.subject.borrow().as_deref() != subject.as_ref() {
            let subject = subject.map(Arc::new);
            self.context.status.send_modify(|status| status.subject.clone_from(&subject));
            self.measuring.subject.send_replace(subject);
        }
    }

    fn subject(&self) -> Option<Subject> {
        let version = self.running.as_ref().filter(|version| self.current() == Some(version.tree))?;
        if self.supervisor.previous().is_some() && !self.supervisor.is_ready() {
            // Other processes still serve in its place.
            return None;
        }
        if self.is_reader_recovering() {
            return None;
        }
        let definition = &version.definition;
        let ready = if let Ready::Probe { probe, .. } = &definition.ready { Some(probe) } else { None };
        let planned =
            self.probing.plan.iter().filter(|(tree, _)| *tree == version.tree).flat_map(|(_, probes)| probes);
        let probed_ports = ready.into_iter().chain(&definition.live).chain(planned).filter_map(|probe| {
            if let ProbeAction::Http { port, .. } = probe.action { Some(port) } else { None }
        });
        let mut state_folders = version.state_folders();
        if state_folders.is_empty() {
            state_folders.push(Folders::of(&self.context.data, self.name()).state);
        }
        let container = self.supervisor.current().filter(|_| definition.image.is_some());
        let own = Subject {
            generation: self.measuring.generation,
            tree: version.tree,
            version: version.name.clone(),
            definition: definition.clone(),
            is_released: version.is_released,
            is_agent: self.context.launched.is_some(),
            program: self.probe_program(version),
            container: container.map(|service| service.program.clone()),
            ports: self.supervisor.ports(),
            own_ports: self.supervisor.own_ports(),
            probed_ports: probed_ports.collect(),
            state_folders,
            reader: None,
        };
        Some(self.readers_subject(version, &own).unwrap_or(own))
    }
}

struct Measured {
    name: ComponentName,
    statuses: Arc<Statuses>,
    reports: mpsc::Sender<(ComponentName, Report)>,
    status: watch::Sender<WorkerStatus>,
}

impl Owner for Measured {
    fn overview_of(&self, reader: &ComponentName) -> Option<watch::Receiver<Overview>> {
        self.statuses.get(reader)?.borrow().overview.clone()
    }

    fn report(&self, tree: Digest, measurement: Measurement) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // This fails only when the agent is shutting down.
            let _ = self.reports.send((self.name.clone(), Report::Measured { tree, measurement })).await;
        })
    }

    fn show_missing(&self, sentences: Vec<String>) {
        self.status.send_if_modified(|status| {
            std::mem::replace(&mut status.measuring, sentences) != status.measuring
        });
    }
}
