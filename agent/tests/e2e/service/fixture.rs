//! A supervisor without an agent, versions for it to run, and clients of its service.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use groundswell_release::definition::{OpenedBy, Port, SwitchMode};
use groundswell_running::service::runner::{Program, RunnerKind};
use groundswell_running::service::{Service, ServiceError, ServiceStatus, Sockets, Supervisor};

use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::support::{DEADLINE, SWELL, is_running, spawn, tested_runner, until_async};

pub(crate) struct Fixture {
    pub(crate) directory: TempDir,
    runner: RunnerKind,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        Self { directory: tempfile::tempdir().expect("directory"), runner: tested_runner() }
    }

    /// For what only the agent's own runner does.
    pub(crate) fn with_keepers() -> Self {
        Self { runner: RunnerKind::Agent, ..Self::new() }
    }

    pub(crate) async fn open(&self) -> Supervisor {
        Supervisor::open("web", self.directory.path(), Path::new(SWELL)).await.expect("open")
    }

    /// A version of the demo's service.
    pub(crate) fn version(&self, version: &str, more: &str) -> Service {
        let slot = self.directory.path().join(version);
        std::fs::create_dir_all(&slot).expect("slot");
        std::fs::write(slot.join("service.toml"), format!("version = \"{version}\"\n{more}\n"))
            .expect("settings");
        let program = Program {
            version: version.to_owned(),
            slot,
            command: [SWELL, "demo-service", "."].map(str::to_owned).to_vec(),
            notify_within: Some(DEADLINE),
            grace: Duration::from_secs(10),
            nonblocking: true,
            ..Program::default()
        };
        Service {
            program,
            runner: self.runner,
            ports: vec![port("http", ([127, 0, 0, 1], 0).into())],
            switch_mode: SwitchMode::Overlap,
            settle: Duration::ZERO,
        }
    }

    pub(crate) fn script(&self, version: &str, script: &str) -> Service {
        let mut service = Service { settle: Duration::from_millis(100), ..self.version(version, "") };
        service.program.command = ["sh", "-c", script].map(str::to_owned).to_vec();
        service.program.notify_within = None;
        service
    }

    pub(crate) fn state(&self) -> PathBuf {
        self.directory.path().join("services/web")
    }

    pub(crate) fn records(&self) -> usize {
        std::fs::read_dir(self.state().join("processes")).expect("records").count()
    }
}

pub(crate) fn port(name: &str, address: SocketAddr) -> Port {
    Port { name: name.to_owned(), address, opened_by: OpenedBy::Agent }
}

/// Starts a version beside the current one, and returns its pid once it is ready.
pub(crate) async fn start(
    supervisor: &mut Supervisor,
    service: &Service,
    sockets: Sockets,
) -> Result<u32, ServiceError> {
    supervisor.start(service, 1, sockets).await?;
    supervisor.wait_until_running().await?;
    supervisor.mark_ready();
    Ok(until_status(supervisor, "a process", |status| status.pid.is_some()).await.pid.expect("pid"))
}

pub(crate) async fn switch(supervisor: &mut Supervisor, service: &Service) -> Result<u32, ServiceError> {
    let pid = start(supervisor, service, Sockets::Shared).await?;
    supervisor.retire_previous();
    Ok(pid)
}

/// How many of `count` requests this version answers.
pub(crate) async fn answers_of(version: &str, address: SocketAddr, count: u32) -> u32 {
    let mut answers = 0;
    for _ in 0..count {
        answers += u32::from(served_version(address).await == version);
    }
    answers
}

/// One request on a connection of its own: the body of a 200, or what went wrong.
pub(crate) async fn request(address: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"GET / HTTP/1.1\r\nHost: demo\r\n\r\n").await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    let body = answer.strip_prefix("HTTP/1.1 200 OK\r\n").and_then(|rest| rest.split_once("\r\n\r\n"));
    let body = body.ok_or_else(|| io::Error::other(format!("answered {answer:?}")))?;
    Ok(body.1.trim().to_owned())
}

pub(crate) async fn served_version(address: SocketAddr) -> String {
    timeout(DEADLINE, request(address)).await.expect("an answer in time").expect("a good answer")
}

/// Clients that open a connection per request, never retry, and count.
pub(crate) struct Load {
    stop: Arc<AtomicBool>,
    served: Arc<AtomicU32>,
    clients: Vec<JoinHandle<Vec<String>>>,
}

impl Load {
    pub(crate) fn start(address: SocketAddr, clients: usize) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let served = Arc::new(AtomicU32::new(0));
        let client = |_| {
            let stop = Arc::clone(&stop);
            let served = Arc::clone(&served);
            spawn(async move {
                let mut failures = Vec::new();
                while !stop.load(Ordering::Relaxed) && failures.len() < 10 {
                    match timeout(DEADLINE, request(address)).await {
                        Ok(Ok(_)) => {
                            served.fetch_add(1, Ordering::Relaxed);
                        }
                        Ok(Err(error)) => failures.push(error.to_string()),
                        Err(_) => failures.push("no answer".to_owned()),
                    }
                }
                failures
            })
        };
        let clients = (0..clients).map(client).collect();
        Self { stop, served, clients }
    }

    /// Waits until this many more requests were served.
    pub(crate) async fn more(&self, count: u32) {
        let goal = self.served.load(Ordering::Relaxed) + count;
        let has_ended = || self.clients.iter().all(JoinHandle::is_finished);
        until_async("more requests", || self.served.load(Ordering::Relaxed) >= goal || has_ended()).await;
    }

    /// Ends the load: requests served, and what failed.
    pub(crate) async fn end(self) -> (u32, Vec<String>) {
        self.stop.store(true, Ordering::Relaxed);
        let mut failures = Vec::new();
        for client in self.clients {
            failures.extend(client.await.expect("client"));
        }
        (self.served.load(Ordering::Relaxed), failures)
    }
}

pub(crate) async fn until_status(
    supervisor: &Supervisor,
    what: &str,
    holds: impl FnMut(&ServiceStatus) -> bool,
) -> ServiceStatus {
    let mut status = supervisor.status();
    let found = timeout(DEADLINE, status.wait_for(holds)).await;
    found.unwrap_or_else(|_| panic!("not in time: {what}")).expect("the supervisor lives").clone()
}

/// Waits for the demo service in this slot and returns its pid.
pub(crate) async fn service_in(slot: &Path) -> u32 {
    let runs_there = |pid: &u32| {
        let argv = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let second = argv.split(|byte| *byte == 0).nth(1).unwrap_or_default();
        second == b"demo-service"
            && std::fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd == slot)
    };
    until_async("the service in its slot", || {
        let names = std::fs::read_dir("/proc").expect("processes").flatten();
        names.filter_map(|name| name.file_name().to_str()?.parse().ok()).find(runs_there)
    })
    .await
}

pub(crate) async fn until_gone(pid: u32) {
    until_async(&format!("the end of process {pid}"), || !is_running(pid)).await;
}

pub(crate) async fn read_when_there(path: &Path) -> String {
    until_async(&path.display().to_string(), || std::fs::read_to_string(path).ok()).await
}
