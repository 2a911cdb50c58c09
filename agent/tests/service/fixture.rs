//! Test helpers: a component's slots and settings, an HTTP load generator, and polling functions.

use groundswell_agent::service::{
    Folders, Readiness, ServiceSettings, ServiceStatus, Supervisor, SwitchMode,
};
use rustix::process::{Pid, test_kill_process};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

pub(crate) const SWELL: &str = env!("CARGO_BIN_EXE_swell");
/// Generous: on an idle machine every wait takes under a second.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);

pub(crate) struct Fixture {
    pub(crate) directory: TempDir,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        Self { directory: tempfile::tempdir().expect("directory") }
    }

    /// A slot with a version of the demo's service.
    pub(crate) fn slot(&self, version: &str, more: &str) -> PathBuf {
        let slot = self.directory.path().join(version);
        std::fs::create_dir(&slot).expect("slot");
        let text = format!("version = \"{version}\"\n{more}\n");
        std::fs::write(slot.join("service.toml"), text).expect("settings");
        slot
    }

    pub(crate) fn settings(&self) -> ServiceSettings {
        ServiceSettings {
            name: "web".to_owned(),
            run: [SWELL, "demo-service", "."].map(str::to_owned).to_vec(),
            listen: vec![SocketAddr::from(([127, 0, 0, 1], 0))],
            environment: BTreeMap::new(),
            folders: Folders::of(self.directory.path(), "web"),
            account: None,
            grace: Duration::from_secs(10),
            ready: Readiness::Notify { within: DEADLINE },
            switch_mode: SwitchMode::Overlap,
            state_directory: self.directory.path().join("state"),
            shim: PathBuf::from(SWELL),
        }
    }

    /// Settings that run a script instead of the demo's service.
    pub(crate) fn script(&self, shell: &str, script: &str) -> ServiceSettings {
        ServiceSettings {
            run: [shell, "-c", script].map(str::to_owned).to_vec(),
            ready: Readiness::Settle(Duration::from_millis(100)),
            ..self.settings()
        }
    }

    pub(crate) fn records(&self) -> usize {
        let records = std::fs::read_dir(self.directory.path().join("state/processes"));
        records.expect("records").count()
    }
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
    clients: Vec<tokio::task::JoinHandle<Vec<String>>>,
}

impl Load {
    pub(crate) fn start(address: SocketAddr, clients: usize) -> Self {
        let (stop, served) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU32::new(0)));
        let client = |_| {
            let (stop, served) = (Arc::clone(&stop), Arc::clone(&served));
            tokio::spawn(async move {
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
        let deadline = Instant::now() + DEADLINE;
        while self.served.load(Ordering::Relaxed) < goal && self.clients.iter().any(|one| !one.is_finished())
        {
            assert!(Instant::now() < deadline, "the load has stalled");
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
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

pub(crate) async fn until(
    supervisor: &Supervisor,
    what: &str,
    holds: impl FnMut(&ServiceStatus) -> bool,
) -> ServiceStatus {
    let mut status = supervisor.status();
    let found = timeout(DEADLINE, status.wait_for(holds)).await;
    found.unwrap_or_else(|_| panic!("not in time: {what}")).expect("the supervisor lives").clone()
}

pub(crate) fn is_running(pid: u32) -> bool {
    let pid = Pid::from_raw(i32::try_from(pid).expect("small")).expect("not 0");
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).unwrap_or_default();
    test_kill_process(pid).is_ok() && !stat.contains(") Z ")
}

/// Waits for the demo service in this slot and returns its pid.
pub(crate) async fn service_in(slot: &Path) -> u32 {
    let runs_there = |pid: &u32| {
        let argv = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let second = argv.split(|byte| *byte == 0).nth(1).unwrap_or_default();
        second == b"demo-service"
            && std::fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd == slot)
    };
    let deadline = Instant::now() + DEADLINE;
    loop {
        let names = std::fs::read_dir("/proc").expect("processes").flatten();
        let mut numbers = names.filter_map(|name| name.file_name().to_str()?.parse().ok());
        if let Some(pid) = numbers.find(runs_there) {
            return pid;
        }
        assert!(Instant::now() < deadline, "nothing was started in {}", slot.display());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

pub(crate) async fn until_gone(pid: u32) {
    let deadline = Instant::now() + DEADLINE;
    while is_running(pid) {
        assert!(Instant::now() < deadline, "process {pid} is still running");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

pub(crate) async fn read_when_there(path: &Path) -> String {
    let deadline = Instant::now() + DEADLINE;
    loop {
        if let Ok(text) = std::fs::read_to_string(path) {
            return text;
        }
        assert!(Instant::now() < deadline, "{} never appeared", path.display());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
