//! Runs up to two versions of a component side by side, on either runner.
//!
//! A switch is [`Supervisor::start`], [`Supervisor::wait_until_running`], [`Supervisor::mark_ready`], any number of
//! [`Supervisor::set_share`], and [`Supervisor::retire_previous`]. Until that last step, starting the previous version
//! again only moves the traffic back.

mod adoption;
mod ports;

use std::fs::File;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

pub(super) use self::adoption::recorded_grace;
use self::ports::OpenedPorts;
use super::ServiceError;
use super::batches::Batches;
use super::deployment::{Deployment, OpenPort, Service, sockets_of, stop_instances, wait_until_running};
use super::process::ProcessRunner;
use super::retirement::{HANDSHAKE_TIME, Retirement};
use super::runner::{Instance, InstanceCommand, InstanceState, InstanceStatus, Runner, RunnerKind};
use super::status::{Overview, ServiceStatus, WatchedInstance, follow_instances};
use super::systemd::SystemdRunner;
use super::traffic::PreviewPort;

/// Versions in their grace period. Beyond this a start waits, so that rapid switches do not pile them up.
const RETIRING_MAX: usize = 8;

/// Added to a start's own limits. An existing unit may have none, and systemd may not answer.
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// Where a version that starts beside another gets its connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sockets {
    /// From the other's sockets, as soon as it accepts.
    Shared,
    /// From sockets of its own, by its share.
    Separate,
    /// Shared ones if the kernel cannot split a port's connections.
    SeparateIfPossible,
}

/// Owns one component's processes and sockets. Dropping it leaves them running for the next supervisor.
#[derive(Debug)]
pub struct Supervisor {
    component: String,
    directory: PathBuf,
    processes: Arc<ProcessRunner>,
    systemd: Arc<SystemdRunner>,
    current: Option<Deployment>,
    previous: Option<Deployment>,
    /// The tasks that stop replaced versions.
    retiring: JoinSet<()>,
    /// The proxies among the instances that those tasks stop.
    retiring_proxies: Vec<watch::Receiver<InstanceStatus>>,
    /// Can be upgraded while a replaced version is still being stopped.
    draining: Weak<()>,
    /// All open sockets in the order of opening, which is the kernel's order of two sockets on one address.
    ports: Vec<OpenPort>,
    /// Holds the ports of a component that has no version yet.
    reserved: Vec<TcpListener>,
    /// The ports that reach only the current version. They outlast the shares, since probes go on using them.
    preview_ports: Vec<PreviewPort>,
    /// The current version's percentage of new connections, while the previous one has sockets of its own.
    share: Option<u8>,
    /// When traffic was last moved between the versions.
    steered_at: Instant,
    overview: watch::Sender<Overview>,
    status: watch::Sender<ServiceStatus>,
    _lock: File,
}

impl Supervisor {
    /// Adopts what an earlier agent left running. `shim` is the `swell` binary.
    pub async fn open(component: &str, data: &Path, shim: &Path) -> Result<Self, ServiceError> {
        let directory = data.join("services").join(component);
        std::fs::create_dir_all(&directory)
            .map_err(|source| ServiceError::StateDirectory { path: directory.clone(), source })?;
        let mut supervisor = Self {
            _lock: adoption::lock(&directory).await?,
            component: component.to_owned(),
            directory,
            processes: Arc::new(ProcessRunner::open(component, data, shim)?),
            systemd: Arc::new(SystemdRunner::new(component, data, shim)),
            current: None,
            previous: None,
            retiring: JoinSet::new(),
            retiring_proxies: Vec::new(),
            draining: Weak::new(),
            ports: Vec::new(),
            reserved: Vec::new(),
            preview_ports: Vec::new(),
            share: None,
            steered_at: Instant::now(),
            overview: watch::Sender::default(),
            status: watch::Sender::default(),
        };
        supervisor.adopt().await;
        supervisor.publish();
        tokio::spawn(follow_instances(supervisor.overview(), supervisor.status.clone()));
        Ok(supervisor)
    }

    pub fn runner(&self, kind: RunnerKind) -> Arc<dyn Runner> {
        match kind {
            RunnerKind::Agent => self.processes.clone(),
            RunnerKind::Systemd => self.systemd.clone(),
        }
    }

    pub fn systemd(&self) -> &SystemdRunner {
        &self.systemd
    }

    pub fn status(&self) -> watch::Receiver<ServiceStatus> {
        self.status.subscribe()
    }

    pub fn overview(&self) -> watch::Receiver<Overview> {
        self.overview.subscribe()
    }

    /// The version that was started last.
    pub fn current(&self) -> Option<&Service> {
        self.current.as_ref().map(|current| &current.service)
    }

    pub fn previous(&self) -> Option<&Service> {
        self.previous.as_ref().map(|previous| &previous.service)
    }

    /// The main processes of the current version, and of the previous one.
    pub fn pids(&self) -> [Vec<u32>; 2] {
        [&self.current, &self.previous].map(|deployment| {
            let instances = deployment.iter().flat_map(|deployment| &deployment.instances);
            instances.filter_map(|instance| instance.status.borrow().pid).collect()
        })
    }

    /// The processes of all proxies, including those of versions that are still being stopped.
    pub fn proxy_pids(&self) -> Vec<u32> {
        let versions = self.current.iter().chain(&self.previous);
        let instances = versions
            .filter(|version| version.service.program.is_proxy)
            .flat_map(|version| &version.instances);
        let retiring = self.retiring_proxies.iter().filter(|status| is_followed(status));
        let statuses = instances.map(|instance| &instance.status).chain(retiring);
        statuses.filter_map(|status| status.borrow().pid).collect()
    }

    pub fn is_ready(&self) -> bool {
        self.current.as_ref().is_some_and(|current| current.was_ready)
    }

    /// Whether an instance of the current version has ended and will not be restarted.
    pub fn has_ended_instance(&self) -> bool {
        let mut instances = self.current.iter().flat_map(|current| &current.instances);
        instances.any(|instance| {
            matches!(instance.status.borrow().state, InstanceState::GaveUp | InstanceState::Stopped)
        })
    }

    /// Makes `service` the current version. Processes that already run it are kept.
    pub async fn start(
        &mut self,
        service: &Service,
        instances: u16,
        sockets: Sockets,
    ) -> Result<(), ServiceError> {
        if self.previous() == Some(service) && (self.current() != Some(service) || !self.is_ready()) {
            self.fall_back();
        }
        if self.current() == Some(service) {
            return self.scale(instances).await;
        }
        self.replace(service, instances, sockets).await
    }

    /// Like [`Self::start`], but always with new processes. The old ones are stopped first if the two cannot overlap.
    pub async fn replace(
        &mut self,
        service: &Service,
        instances: u16,
        sockets: Sockets,
    ) -> Result<(), ServiceError> {
        self.keep_one_version();
        if !self.can_overlap(service) {
            self.stop_processes().await;
            self.processes.stop_orphans(service.program.grace).await;
        }
        while self.retiring.len() >= RETIRING_MAX {
            self.retiring.join_next().await;
        }

        let OpenedPorts { ports, is_split } = match self.open_ports(service, sockets).await {
            Ok(opened) => opened,
            Err(error) => {
                if self.current.is_some() {
                    self.close_unused_ports().await;
                }
                return Err(error);
            }
        };

        self.previous = self.current.replace(Deployment {
            service: service.clone(),
            ports,
            instances: Vec::new(),
            was_ready: false,
        });
        self.share = if is_split { Some(0) } else { None };
        self.preview_ports = self.open_preview_ports().await?;
        self.scale(instances).await
    }

    /// Starts or stops instances of the current version until there are `count`. Instances added to a version that is
    /// ready are waited for, and removed again if one fails.
    async fn scale(&mut self, count: u16) -> Result<(), ServiceError> {
        let Some(service) = self.current() else { return Ok(()) };
        let runner = self.runner(service.runner);
        let Some(current) = &mut self.current else { return Ok(()) };
        let before = current.instances.len();
        let count = usize::from(count);

        let mut outcome = Ok(());
        while current.instances.len() < count && outcome.is_ok() {
            let started = runner.start(current.service.program.clone(), sockets_of(&current.ports)).await;
            match started {
                Ok(instance) => current.instances.push(instance),
                Err(error) => outcome = Err(error),
            }
        }
        if current.was_ready && outcome.is_ok() {
            outcome = watch_start(
                &self.component,
                &current.service,
                &current.instances[before..],
                current.service.settle,
            )
            .await;
        }

        let surplus = current.instances.split_off(if outcome.is_ok() { count } else { before });
        self.publish();
        stop_instances(surplus).await;
        outcome
    }

    /// Waits until the current version's instances have started and settled. After a failure they are restarted.
    /// Cancel-safe.
    pub async fn wait_until_running(&self) -> Result<(), ServiceError> {
        let Some(current) = &self.current else { return Ok(()) };
        self.watch_current(if current.was_ready { Duration::ZERO } else { current.service.settle }).await
    }

    /// Fails as soon as an instance of the current version exits within `time`. Cancel-safe.
    pub async fn watch_current(&self, time: Duration) -> Result<(), ServiceError> {
        let Some(current) = &self.current else { return Ok(()) };
        watch_start(&self.component, &current.service, &current.instances, time).await
    }

    /// Notes that the current version is ready. It then counts as the one that serves, and the next agent may adopt it.
    pub fn mark_ready(&mut self) {
        if let Some(current) = &mut self.current {
            current.was_ready = true;
        }
        self.publish();
    }

    /// Returns the batches of each instance of the current version.
    pub fn batches(&self) -> impl Iterator<Item = &Batches> {
        self.current.iter().flat_map(|current| &current.instances).map(|instance| &instance.batches)
    }

    /// Ends the current version's processes for this reason. They are restarted as after a crash.
    pub fn fail(&self, why: &str) {
        for instance in self.current.iter().flat_map(|current| &current.instances) {
            // Its task ends only with the runtime.
            let _ = instance.commands.send(InstanceCommand::Fail(why.to_owned()));
        }
    }

    /// Gives all traffic to the current version, and stops the previous one in the background.
    pub fn retire_previous(&mut self) {
        let had_shares = self.share.is_some();
        self.end_shares();
        while self.retiring.try_join_next().is_some() {}
        let Some(current) = &self.current else { return };
        let Some(previous) = self.previous.take() else {
            // What this version replaces may be an earlier agent's process that was not adopted.
            let processes = Arc::clone(&self.processes);
            let grace = current.service.program.grace;
            self.retiring.spawn(async move {
                processes.stop_orphans(grace).await;
            });
            return;
        };

        self.retiring_proxies.retain(is_followed);
        if previous.service.program.is_proxy {
            self.retiring_proxies.extend(previous.instances.iter().map(|instance| instance.status.clone()));
        }

        // The sockets that the current version does not use close with the previous one.
        let own_ports: Vec<OpenPort> =
            self.ports.extract_if(.., |open| !current.ports.contains(open)).collect();
        let counterpart = |port: &OpenPort| {
            own_ports.iter().find(|own| own.address() == port.address()).unwrap_or(port).clone()
        };
        let substitute = (current.service.program.clone(), current.ports.iter().map(counterpart).collect());
        let retirement = Retirement {
            runner: self.runner(previous.service.runner),
            substitute: (previous.service.runner == current.service.runner).then_some(substitute),
            drain_until: (had_shares && previous.was_ready).then_some(self.steered_at + HANDSHAKE_TIME),
            instances: previous.instances,
            own_ports,
        };

        let draining = self.draining.upgrade().unwrap_or_default();
        self.draining = Arc::downgrade(&draining);
        self.retiring.spawn(async move {
            retirement.run().await;
            drop(draining);
        });
        self.publish();
    }

    /// Makes the previous version the current one again, if it still runs.
    pub fn fall_back(&mut self) {
        if self.previous.is_some() {
            std::mem::swap(&mut self.current, &mut self.previous);
            self.share = self.share.map(|share| 100_u8.saturating_sub(share));
            self.preview_ports.clear();
            self.retire_previous();
        }
    }

    /// Of two versions, keeps the one that has proven itself.
    fn keep_one_version(&mut self) {
        if !self.is_ready() || self.share.is_some_and(|share| share < 100) {
            self.fall_back();
        } else if self.previous.is_some() {
            self.retire_previous();
        }
    }

    /// Stops the processes that this supervisor started or adopted. Connections queue for the next version.
    async fn stop_processes(&mut self) {
        self.keep_one_version();
        let instances = self.current.take().map(|current| current.instances).unwrap_or_default();
        self.preview_ports.clear();
        self.publish();
        stop_instances(instances).await;
        self.wait_for_retired().await;
    }

    /// Stops all processes. Connections queue for the next version.
    pub async fn pause(&mut self) {
        self.stop_processes().await;
        self.processes.remove_orphans().await;
    }

    /// Stops all processes and closes the ports.
    pub async fn stop(&mut self) {
        self.pause().await;
        self.close_unused_ports().await;
        self.publish();
    }

    /// Whether another version than the current one still serves, or finishes its requests.
    pub fn has_other_version(&self) -> bool {
        self.previous.is_some() || self.draining.strong_count() > 0
    }

    /// Whether a replaced version has yet to exit.
    pub fn has_retiring(&mut self) -> bool {
        while self.retiring.try_join_next().is_some() {}
        !self.retiring.is_empty()
    }

    pub async fn wait_for_retired(&mut self) {
        while self.retiring.join_next().await.is_some() {}
    }

    /// Records what runs for the next agent, and updates the overview and the status.
    fn publish(&self) {
        if let Err(error) = self.record() {
            tracing::warn!(%error, "an agent that starts now would replace the service instead of taking it over");
        }

        let serving = match &self.previous {
            Some(previous) if !self.is_ready() => Some(previous),
            _ => self.current.as_ref(),
        };
        let mut instances = Vec::new();
        for running in self.current.iter().chain(&self.previous) {
            instances.extend(running.instances.iter().map(|instance| WatchedInstance {
                id: instance.id.clone(),
                version: running.service.program.version.clone(),
                status: instance.status.clone(),
                is_serving: serving.is_some_and(|serving| std::ptr::eq(serving, running)),
            }));
        }
        self.overview.send_replace(Overview {
            runner: self.current().map(|service| service.runner),
            ports: self.ports(),
            preview_ports: if self.share.is_some() { self.own_ports() } else { Vec::new() },
            share: self.share,
            instances,
            was_ready: serving.is_some_and(|serving| serving.was_ready),
            draining: self.draining.clone(),
        });
        self.overview.borrow().publish(&self.status);
    }
}

/// Whether the instance's task still runs. Afterwards its last pid may be another process's.
fn is_followed(status: &watch::Receiver<InstanceStatus>) -> bool {
    status.has_changed().is_ok()
}

/// Waits until the instances have started and run for `time`. Fails if one exits, or starts too slowly.
async fn watch_start(
    component: &str,
    service: &Service,
    instances: &[Instance],
    time: Duration,
) -> Result<(), ServiceError> {
    let name = format!("{component} {}", service.program.version);
    let within = START_TIMEOUT + time + service.program.notify_within.unwrap_or_default();
    let Ok(running) = tokio::time::timeout(within, wait_until_running(instances, time)).await else {
        return Err(ServiceError::NotReady { name, within, why: "it is still starting".to_owned() });
    };
    running.map_err(|InstanceStatus { last_exit, last_lines, .. }| {
        let mut exit = last_exit.unwrap_or_else(|| "it was stopped".to_owned());
        if let Some(hint) = port_hint(service, &last_lines) {
            exit.push_str(hint);
        }
        ServiceError::EndedEarly { name, exit, last_lines }
    })
}

/// Returns advice for a program whose output says that it found its port taken.
fn port_hint(service: &Service, last_lines: &[String]) -> Option<&'static str> {
    // The first letter is left out, to match it in either case.
    let is_port_taken =
        last_lines.iter().any(|line| line.contains("ddress already in use") || line.contains("EADDRINUSE"));
    if !is_port_taken {
        None
    } else if service.program.is_proxy {
        Some("; it opens a fixed port, and must listen on $PORT, or a model on ${SWELL_PORT_…}")
    } else if service.inherited_ports().next().is_some() {
        Some("; if it opens its own port, write opened_by = \"proxy\" or \"program\", and no `listen`")
    } else {
        None
    }
}
