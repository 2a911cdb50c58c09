//! A runner without an agent, and programs for it.

use std::any::Any;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use groundswell_running::service::process::ProcessRunner;
use groundswell_running::service::runner::{
    Instance, InstanceCommand, InstanceState, InstanceStatus, Program, Runner, RunnerKind, Socket, SocketSpec,
};
use groundswell_running::service::systemd::SystemdRunner;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::support::{DEADLINE, SWELL, tested_runner, until_async};

/// Outlasts every deadline, and still ends after a failed test.
pub(crate) const STAY: &str = "exec sleep 300";

static MACHINE: RwLock<()> = RwLock::new(());

fn uses_systemd() -> bool {
    tested_runner() == RunnerKind::Systemd
}

#[track_caller]
fn assert_systemd() {
    assert!(uses_systemd(), "this test needs systemd: run it with tests/systemd/run");
}

pub(crate) struct Fixture {
    pub(crate) runner: Box<dyn Runner>,
    pub(crate) data: TempDir,
    pub(crate) slot: PathBuf,
    _turn: Box<dyn Any>,
}

pub(crate) fn runner(component: &str, data: &Path) -> Box<dyn Runner> {
    if uses_systemd() {
        return Box::new(SystemdRunner::new(component, data, Path::new(SWELL)));
    }
    Box::new(ProcessRunner::open(component, data, Path::new(SWELL)).expect("opens"))
}

impl Fixture {
    pub(crate) fn new() -> Self {
        Self::with_turn(Box::new(MACHINE.read()))
    }

    /// For tests that disturb systemd itself.
    pub(crate) fn alone_on_systemd() -> Self {
        assert_systemd();
        Self::with_turn(Box::new(MACHINE.write()))
    }

    fn with_turn(turn: Box<dyn Any>) -> Self {
        // In /tmp a read-only root would not apply.
        let data =
            if uses_systemd() { tempfile::tempdir_in("/srv") } else { tempfile::tempdir() }.expect("folder");
        let slot = data.path().join("a %n $HOME \"slot's\" \\n");
        fs::create_dir(&slot).expect("slot");
        for folder in [data.path(), &slot] {
            fs::set_permissions(folder, fs::Permissions::from_mode(0o777)).expect("open to other users");
        }
        Self { runner: runner("web", data.path()), data, slot, _turn: turn }
    }

    /// For what only systemd does.
    pub(crate) fn on_systemd() -> Self {
        assert_systemd();
        Self::new()
    }

    pub(crate) fn restart_agent(&mut self) {
        self.runner = runner("web", self.data.path());
    }

    pub(crate) fn script(&self, script: &str) -> Program {
        let command = ["sh", "-c", script].map(str::to_owned).to_vec();
        Program {
            version: "1.4.0".to_owned(),
            slot: self.slot.clone(),
            command,
            grace: Duration::from_secs(5),
            ..Program::default()
        }
    }

    /// Answers requests with its version.
    pub(crate) fn server(&self, version: &str) -> Program {
        let slot = self.data.path().join(version);
        fs::create_dir_all(&slot).expect("slot");
        fs::write(slot.join("service.toml"), format!("version = \"{version}\"\n")).expect("settings");
        let command = [SWELL, "demo-service", "."].map(str::to_owned).to_vec();
        Program { slot, command, notify_within: Some(DEADLINE), nonblocking: true, ..self.script("") }
    }

    pub(crate) async fn start(&self, program: Program) -> Instance {
        self.runner.start(program, Vec::new()).await.expect("starts")
    }

    pub(crate) async fn serve(&self, version: &str, socket: &Arc<Socket>) -> Instance {
        let instance =
            self.runner.start(self.server(version), vec![Arc::clone(socket)]).await.expect("starts");
        running(&instance).await;
        instance
    }

    pub(crate) async fn open(&self, spec: SocketSpec) -> Arc<Socket> {
        Arc::new(self.runner.open_socket(spec).await.expect("opens"))
    }

    pub(crate) async fn first_exit(&self, program: Program) -> InstanceStatus {
        let instance = self.start(Program { restarts_max: Some(0), ..program }).await;
        let status = reaches(&instance, InstanceState::GaveUp).await;
        stop(instance).await;
        status
    }

    /// Waits until a program has written a line to this file.
    pub(crate) async fn read(&self, name: &str) -> String {
        let read = || fs::read_to_string(self.slot.join(name)).unwrap_or_default();
        until_async(name, || read().ends_with('\n')).await;
        read().trim_end().to_owned()
    }
}

pub(crate) fn any_port(name: &str) -> SocketSpec {
    SocketSpec { name: name.to_owned(), address: ([127, 0, 0, 1], 0).into(), v6_only: false, joins: false }
}

pub(crate) fn address(socket: &Socket) -> SocketAddr {
    socket.listener.local_addr().expect("address")
}

pub(crate) async fn connect(socket: &Socket) -> TcpStream {
    TcpStream::connect(address(socket)).await.expect("connects")
}

pub(crate) async fn version(mut stream: TcpStream) -> String {
    stream.write_all(b"GET / HTTP/1.1\r\nHost: demo\r\n\r\n").await.expect("asks");
    let mut answer = String::new();
    timeout(DEADLINE, stream.read_to_string(&mut answer)).await.expect("in time").expect("answer");
    answer.split_once("\r\n\r\n").expect("a body").1.trim().to_owned()
}

pub(crate) async fn until_status(
    instance: &Instance,
    holds: impl FnMut(&InstanceStatus) -> bool,
) -> InstanceStatus {
    let mut status = instance.status.clone();
    let found = timeout(DEADLINE, status.wait_for(holds)).await;
    found
        .unwrap_or_else(|_| panic!("{} stays {:?}", instance.id, *instance.status.borrow()))
        .expect("watched")
        .clone()
}

pub(crate) async fn reaches(instance: &Instance, state: InstanceState) -> InstanceStatus {
    until_status(instance, |status| status.state == state).await
}

pub(crate) async fn running(instance: &Instance) -> u32 {
    reaches(instance, InstanceState::Running).await.pid.expect("a process")
}

/// Kills the process, and waits for the next.
pub(crate) async fn crash(instance: &Instance) -> InstanceStatus {
    let pid = running(instance).await;
    run("sh", &["-c", &format!("kill -KILL {pid}")]);
    until_status(instance, |status| status.state == InstanceState::Running && status.pid != Some(pid)).await
}

pub(crate) async fn stop(instance: Instance) -> Vec<String> {
    let (done, stopped) = tokio::sync::oneshot::channel();
    instance.commands.send(InstanceCommand::Stop(done)).expect("watched");
    timeout(DEADLINE, stopped).await.expect("in time").expect("answered")
}

pub(crate) fn is_alive(pid: impl std::fmt::Display) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

pub(crate) fn run(program: &str, arguments: &[&str]) -> String {
    let output = std::process::Command::new(program).args(arguments).output().expect(program);
    assert!(output.status.success(), "{program} {arguments:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

pub(crate) fn systemctl(arguments: &[&str]) -> String {
    run("systemctl", arguments)
}

pub(crate) fn property(unit: &str, name: &str) -> String {
    systemctl(&["show", "--value", "--property", name, unit])
}
