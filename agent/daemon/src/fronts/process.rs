//! The front as a service under the usual supervisor, which holds its sockets and passes them to each successor.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv6Addr, SocketAddr, UdpSocket};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_config::Config;
use groundswell_proxy::front::table::{
    FINISH_WITHIN, FRONT_COMMAND, HTTP_SOCKET, HTTPS_SOCKET, Report, Table, ask, relieve,
};
use groundswell_release::definition::{FRONT_USER, OpenedBy, Port, Sandbox, SwitchMode};
use groundswell_running::service::runner::{Program, RunnerKind};
use groundswell_running::service::{
    Account, OWN_BINARY, RunAs, Service, ServiceError, Sockets, Supervisor, check_access, own_copy, systemd,
};
use groundswell_storage::access::let_others_enter;
use groundswell_storage::visitors::{Visitor, admit_only};
use groundswell_units::clock::unix_ms;
use tokio::time::{Instant, sleep};

use super::memory;
use super::sites::Site;
use crate::process::VERSION;

/// The front's name among the services, which no component can have.
pub const FRONT_SERVICE: &str = "_front";

/// Tells two builds of one version apart, so that any update of the agent replaces the front.
const BUILD_VARIABLE: &str = "SWELL_BUILD";
/// A front that does not answer for so long is ended.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const RETRY_PAUSE: Duration = Duration::from_secs(3);
/// A successor that fails may have taken clients from a front that works.
const REPLACE_PAUSE: Duration = Duration::from_secs(300);

/// How the front should run.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Setup {
    runner: RunnerKind,
    ports: Vec<Port>,
}

impl Setup {
    /// Returns `None` if this machine needs no front.
    pub(super) fn of(sites: &[Site], config: &Config) -> Option<Self> {
        if !sites.iter().any(Site::needs_process) {
            return None;
        }
        let mut ports = ports_at(HTTPS_SOCKET, &config.front.https);
        if sites.iter().any(Site::is_front) {
            ports.extend(ports_at(HTTP_SOCKET, &config.front.http));
        }

        let mut components = sites.iter().filter_map(|site| config.component(&site.route.component));
        let avoids_systemd = components.any(|component| component.runner == Some(RunnerKind::Agent));
        let has_systemd = systemd::is_available().is_ok() && systemd::check_version(false).is_ok();
        let runner = if has_systemd && !avoids_systemd { RunnerKind::Systemd } else { RunnerKind::Agent };
        Some(Self { runner, ports })
    }
}

fn ports_at(scheme: &str, addresses: &[SocketAddr]) -> Vec<Port> {
    let mut ports = Vec::new();
    for (index, address) in addresses.iter().enumerate() {
        // The default names both IP versions, also on a machine that has no IPv6.
        let is_optional = address.ip() == Ipv6Addr::UNSPECIFIED && addresses.len() > 1;
        if is_optional && UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_err() {
            continue;
        }
        ports.push(Port { name: format!("{scheme}_{index}"), address: *address, opened_by: OpenedBy::Agent });
    }
    ports
}

/// How the front fares.
#[derive(Default)]
pub(super) struct Condition {
    /// Where it listens. Both are empty if no front runs.
    pub(super) http: Vec<SocketAddr>,
    pub(super) https: Vec<SocketAddr>,
    /// Its answer, if it has the newest table.
    pub(super) report: Option<Report>,
    /// Why it does not run as it should.
    pub(super) problem: Option<String>,
}

/// Why the front does not serve by the newest table.
#[derive(Debug, thiserror::Error)]
enum FrontError {
    #[error("the ingress has exited ({}), and is restarted", .0.as_deref().unwrap_or("it was stopped"))]
    Exited(Option<String>),
    #[error("the ingress does not answer, and is restarted if that lasts")]
    Silent,
    #[error("the ingress takes no new clients, and is restarted")]
    Relieved,
    #[error("the ingress still uses an earlier table: {}", .0.as_deref().unwrap_or("it has not read it yet"))]
    OldTable(Option<String>),
}

/// The last try to start or adopt a front.
struct Attempt {
    setup: Setup,
    /// Why it has failed, and when to try again.
    failure: Option<(String, Instant)>,
}

/// Dropping it leaves the front running, for the next agent.
pub(super) struct FrontProcess {
    data: PathBuf,
    supervisor: Supervisor,
    /// An agent without root's rights has no other user to give.
    account: Option<Account>,
    /// What was written last, and where.
    pub(super) table: Table,
    table_path: PathBuf,
    attempt: Option<Attempt>,
    silent_since: Option<Instant>,
}

impl FrontProcess {
    /// Adopts the front of an earlier agent, if there is one.
    pub(super) async fn open(data: &Path) -> Result<Self, ServiceError> {
        let mut account = None;
        if rustix::process::geteuid().is_root() {
            let user = RunAs { user: Some(FRONT_USER.to_owned()), group: None, no_new_privileges: true };
            let found = user.look_up().await?;
            let_others_enter(data, FRONT_SERVICE);
            admit_only(&folder(data), &[Visitor::User(found.uid())]);
            account = Some(found);
        }
        Ok(Self {
            data: data.to_owned(),
            supervisor: Supervisor::open(FRONT_SERVICE, data, Path::new(OWN_BINARY)).await?,
            account,
            // An adopted front must not seem to have a table of this agent already.
            table: Table { serial: unix_ms(), ..Table::default() },
            table_path: PathBuf::new(),
            attempt: None,
            silent_since: None,
        })
    }

    /// Ends a front that an earlier agent has left, on a machine that needs none.
    pub(super) async fn stop_leftover(data: &Path) {
        if !folder(data).exists() {
            return;
        }
        match Supervisor::open(FRONT_SERVICE, data, Path::new(OWN_BINARY)).await {
            Ok(mut supervisor) => supervisor.stop().await,
            Err(error) => tracing::warn!("Could not stop an ingress that is no longer needed: {error}."),
        }
        memory::remove(data);
    }

    pub(super) fn is_unit(&self) -> bool {
        self.supervisor.current().is_some_and(|service| service.runner == RunnerKind::Systemd)
    }

    pub(super) async fn stop(mut self) {
        self.supervisor.stop().await;
        memory::remove(&self.data);
        tracing::info!("The ingress has exited, and its ports are closed.");
    }

    /// Sees to it that a front runs with this table.
    pub(super) async fn apply(&mut self, setup: &Setup, table: Table) -> Condition {
        let mut condition = Condition::default();
        match self.write(table) {
            Ok(()) => {
                condition.problem = self.keep_running(setup).await;
                match self.check().await {
                    Ok(report) => condition.report = Some(report),
                    Err(error) => condition.problem = condition.problem.or(Some(error.to_string())),
                }
            }
            Err(error) => condition.problem = Some(format!("the ingress's table cannot be written: {error}")),
        }
        self.review_predecessor().await;
        for port in self.supervisor.ports() {
            if port.name.starts_with(HTTPS_SOCKET) {
                condition.https.push(port.address);
            } else {
                condition.http.push(port.address);
            }
        }
        condition
    }

    fn write(&mut self, mut table: Table) -> io::Result<()> {
        table.serial = self.table.serial;
        if table == self.table && self.table_path.exists() {
            return Ok(());
        }
        table.serial += 1;
        let path = memory::write_table(&self.data, &table, self.account.as_ref().map(Account::uid))?;
        if path != self.table_path {
            // The path is part of the front's command.
            self.attempt = None;
        }
        self.table_path = path;
        self.table = table;
        Ok(())
    }

    /// Starts or replaces the front if that is due. Returns why the last attempt has failed.
    async fn keep_running(&mut self, setup: &Setup) -> Option<String> {
        if let Some(attempt) = &self.attempt
            && attempt.setup == *setup
        {
            match &attempt.failure {
                None if !self.supervisor.has_ended_instance() => return None,
                Some((why, retry_at)) if Instant::now() < *retry_at => return Some(why.clone()),
                _ => {}
            }
        }

        let Err(error) = self.start(setup).await else {
            self.attempt = Some(Attempt { setup: setup.clone(), failure: None });
            return None;
        };
        if !self.supervisor.is_ready() {
            self.supervisor.fall_back();
        }
        if !self.supervisor.is_ready() {
            // A port that nobody accepts on would keep clients from trying another machine.
            self.supervisor.stop().await;
        }

        let why = describe(&error);
        let earlier = self.attempt.take().and_then(|attempt| attempt.failure);
        if earlier.is_none_or(|(earlier, _)| earlier != why) {
            tracing::warn!("The ingress cannot be started: {error}. It is tried again.");
        }
        let is_risky = self.supervisor.is_ready() && !error.is_local_problem();
        let retry_at = Instant::now() + if is_risky { REPLACE_PAUSE } else { RETRY_PAUSE };
        self.attempt = Some(Attempt { setup: setup.clone(), failure: Some((why.clone(), retry_at)) });
        Some(why)
    }

    /// The front before it serves until the new one answers.
    async fn start(&mut self, setup: &Setup) -> Result<(), ServiceError> {
        let service = self.service(setup).await?;
        if self.supervisor.current() != Some(&service) || self.supervisor.has_ended_instance() {
            self.supervisor.check_ports(&service).await?;
            self.supervisor.replace(&service, 1, Sockets::Shared).await?;
            self.wait_for_answer().await?;
            self.supervisor.mark_ready();
            tracing::info!("The ingress has started.");
        }
        // A socket that only the predecessor has must close, since nobody would accept on it.
        let shares_all_sockets = self.supervisor.previous().is_some_and(|previous| {
            previous.runner == service.runner
                && previous.ports.iter().all(|port| service.ports.contains(port))
        });
        if !shares_all_sockets {
            self.supervisor.retire_previous();
        }
        Ok(())
    }

    /// Keeps the front before this one for as long as it has clients.
    ///
    /// It stays the supervisor's previous version, which the next agent adopts and nothing waits for. A long grace would
    /// hold up every stop, every new port and the next agent's start.
    async fn review_predecessor(&mut self) {
        if self.supervisor.previous().is_none() {
            return;
        }
        let [_, previous] = self.supervisor.pids();
        if let Some(&pid) = previous.first()
            && relieve(pid).await.is_ok_and(|report| report.may_linger())
        {
            return;
        }
        self.supervisor.retire_previous();
        tracing::info!("The previous ingress is shutting down.");
    }

    async fn service(&self, setup: &Setup) -> Result<Service, ServiceError> {
        let slot = folder(&self.data);
        if let Some(account) = &self.account {
            check_access(account, &slot)?;
        }
        let binary = own_copy(Path::new(OWN_BINARY), &self.data).await?;
        let build = binary.metadata().map(|found| format!("{}-{}", found.len(), found.mtime()));
        let program = Program {
            version: VERSION.to_owned(),
            slot,
            command: vec![
                binary.display().to_string(),
                FRONT_COMMAND.to_owned(),
                self.table_path.display().to_string(),
            ],
            environment: BTreeMap::from([(BUILD_VARIABLE.to_owned(), build.unwrap_or_default())]),
            account: self.account.clone(),
            sandbox: Sandbox {
                capabilities: Some(Vec::new()),
                // A keeper can do that only with a right that an agent in a container lacks.
                read_only_root: setup.runner == RunnerKind::Systemd,
                writable: Vec::new(),
            },
            grace: FINISH_WITHIN + Duration::from_secs(5),
            nonblocking: true,
            ..Program::default()
        };
        Ok(Service {
            program,
            runner: setup.runner,
            ports: setup.ports.clone(),
            switch_mode: SwitchMode::Overlap,
            settle: Duration::ZERO,
        })
    }

    async fn wait_for_answer(&self) -> Result<(), ServiceError> {
        let deadline = Instant::now() + ANSWER_WITHIN;
        while Instant::now() < deadline {
            self.supervisor.wait_until_running().await?;
            if self.ask().await.is_some() {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
        let why = "it does not answer".to_owned();
        Err(ServiceError::NotReady { name: "it".to_owned(), within: ANSWER_WITHIN, why })
    }

    async fn ask(&self) -> Option<Report> {
        let [current, _] = self.supervisor.pids();
        ask(*current.first()?).await.ok()
    }

    /// Has the front take up the table. One that hangs is ended, and so restarted by its runner.
    async fn check(&mut self) -> Result<Report, FrontError> {
        let Some(report) = self.ask().await else {
            let status = self.supervisor.status().borrow().clone();
            if status.pid.is_none() {
                self.silent_since = None;
                return Err(FrontError::Exited(status.last_exit));
            }
            if self.silent_since.get_or_insert_with(Instant::now).elapsed() >= ANSWER_WITHIN {
                self.silent_since = None;
                self.supervisor.fail("it did not answer the agent");
            }
            return Err(FrontError::Silent);
        };
        self.silent_since = None;
        if report.relieved_for.is_some() {
            // Its successor has crashed while no agent ran, so it was adopted in that one's place.
            self.supervisor.fail("it had left its clients to a successor that is gone");
            return Err(FrontError::Relieved);
        }
        if report.serial != self.table.serial {
            return Err(FrontError::OldTable(report.error));
        }
        Ok(report)
    }
}

fn folder(data: &Path) -> PathBuf {
    let folder = data.join("services").join(FRONT_SERVICE);
    std::path::absolute(&folder).unwrap_or(folder)
}

/// Words a failed start for all members, so without the front's output.
pub(super) fn describe(error: &ServiceError) -> String {
    let elsewhere = "set another address under [front] in agent.toml";
    match error {
        ServiceError::AddressInUse { address, owner } => {
            format!("{address} is in use by {owner}: stop that, or {elsewhere}")
        }
        ServiceError::Bind { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
            format!("{error}: run the agent as root or with CAP_NET_BIND_SERVICE, or {elsewhere}")
        }
        ServiceError::Bind { .. } => format!("{error}: {elsewhere}"),
        ServiceError::EndedEarly { exit, .. } => {
            format!("the ingress exits at startup ({exit}): the agent's log there has its output")
        }
        _ => format!("the ingress cannot be started: {}", error.redacted_message()),
    }
}
