//! Starts a component's task of `groundswell_measuring`, and tells it what to measure: its [`Subject`].

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use groundswell_measuring::{Channels, Demand, Load, Machine, Owner, Subject};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::measure::Measurement;
use groundswell_protocol::measure::traffic::Traffic;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::probe::{Probe, ProbeAction};
use groundswell_release::definition::{Definition, Ready};
use groundswell_running::health::ProbeLog;
use groundswell_running::service::{Overview, Supervisor};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::drivers::{Drivers, Site};
use crate::installation::Installation;
use crate::jobs::Report;
use crate::outbox::Outbox;
use crate::status::Statuses;

/// How long shutdown waits for the error budget to be saved.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct MeasuringTask {
    /// Counts the interruptions, so that a load from before one can be told apart.
    generation: u64,
    probes: ProbeLog,
    subject: watch::Sender<Option<Arc<Subject>>>,
    task: JoinHandle<()>,
}

impl MeasuringTask {
    /// Spawns the task. Also returns the loads that it measures.
    pub(crate) fn start(
        installed: &Installation,
        supervisor: &Supervisor,
        statuses: Statuses,
        machine: Arc<Machine>,
        demand: watch::Receiver<Demand>,
    ) -> (Self, watch::Receiver<Option<Load>>) {
        let subject = watch::Sender::new(None);
        let probes = ProbeLog::default();
        let (load, loads) = watch::channel(None);
        let task = tokio::spawn(groundswell_measuring::run(Channels {
            component: installed.config().name.clone(),
            directory: installed.service_folder(),
            machine,
            subject: subject.subscribe(),
            demand,
            overview: supervisor.overview(),
            probes: probes.clone(),
            owner: Box::new(MeasuredComponent { statuses, outbox: installed.outbox().clone() }),
            load,
        }));
        (Self { generation: 0, probes, subject, task }, loads)
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    pub(crate) fn probe_log(&self) -> &ProbeLog {
        &self.probes
    }

    /// Discards the round that is under way, and all baselines. Measuring goes on once the current job is done.
    pub(crate) fn interrupt(&mut self) {
        self.generation += 1;
        self.subject.send_replace(None);
    }

    /// Ends the task, and gives it a moment to save.
    pub(crate) async fn close(self) {
        drop(self.subject);
        // A disk that hangs must not hold the agent.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.task).await;
    }

    /// Tells the task what runs now, if that has changed. `planned` are the plan's probes for the current version.
    pub(crate) fn publish_subject(&mut self, site: &Site<'_>, drivers: &Drivers, planned: &[Probe]) {
        let old_tree = self.subject.borrow().as_ref().map(|subject| subject.tree);
        if old_tree.is_some() && old_tree != site.installed().current() {
            self.interrupt();
        }

        let subject = self.subject_of(site, drivers, planned);
        if self.subject.borrow().as_deref() != subject.as_ref() {
            let subject = subject.map(Arc::new);
            site.installed().outbox().update(|status| status.subject.clone_from(&subject));
            self.subject.send_replace(subject);
        }
    }

    fn subject_of(&self, site: &Site<'_>, drivers: &Drivers, planned: &[Probe]) -> Option<Subject> {
        let version = site.running_current()?;
        let supervisor = site.supervisor();
        if supervisor.previous().is_some() && !supervisor.is_ready() {
            // Other processes still serve in its place.
            return None;
        }

        let definition = &version.definition;
        let mut subject = Subject {
            generation: self.generation,
            tree: version.tree,
            version: version.name.clone(),
            definition: definition.clone(),
            is_released: version.is_released,
            is_agent: false,
            proxy: None,
            uses_gpus: definition.resources.wants_gpu(),
            program: version.probe_program(&supervisor.own_ports()),
            container: None,
            ports: supervisor.ports(),
            own_ports: supervisor.own_ports(),
            probed_ports: probed_http_ports(definition, planned).collect(),
            state_folders: version.state_folders_or_default(),
            reader: None,
        };
        for driver in drivers.iter().filter(|driver| driver.handles(definition)) {
            subject = driver.measure(site, version, subject)?;
        }
        Some(subject)
    }
}

fn probed_http_ports<'a>(definition: &'a Definition, planned: &'a [Probe]) -> impl Iterator<Item = u16> {
    let ready = match &definition.ready {
        Ready::Probe { probe, .. } => Some(probe),
        _ => None,
    };
    let probes = ready.into_iter().chain(&definition.live).chain(planned);
    probes.filter_map(|probe| match probe.action {
        ProbeAction::Http { port, .. } => Some(port),
        _ => None,
    })
}

/// The component, as the measuring task reaches it.
struct MeasuredComponent {
    statuses: Statuses,
    outbox: Outbox,
}

impl Owner for MeasuredComponent {
    fn overview_of(&self, reader: &ComponentName) -> Option<watch::Receiver<Overview>> {
        self.statuses.get(reader)?.borrow().overview.clone()
    }

    fn report(&self, tree: Digest, measurement: Measurement, traffic: Option<Traffic>) -> BoxFuture<'_, ()> {
        Box::pin(self.outbox.report(Report::Measured { tree, measurement, traffic }))
    }

    fn show_missing(&self, sentences: Vec<String>) {
        self.outbox.show(|status| &mut status.measuring, sentences);
    }
}
