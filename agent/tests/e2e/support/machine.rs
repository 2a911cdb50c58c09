//! One machine of a fleet: a folder with `agent.toml` and `data`, and perhaps a running agent.

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use groundswell_api::Client;
use groundswell_api::components::RunnerKind;
use groundswell_api::messages::AgentStatus;
use groundswell_lab::demo::machine::peer_address;
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_release::keys;
use rustix::process::Signal;

use super::{SWELL, block_on, free_address, read, signal, write};

/// `tests/systemd/run` repeats some tests on systemd. No other test may make units on a machine that has it.
pub(crate) fn tested_runner() -> RunnerKind {
    match std::env::var("SWELL_TEST_RUNNER").as_deref() {
        Ok("systemd") => RunnerKind::Systemd,
        Ok("agent") | Err(_) => RunnerKind::Agent,
        Ok(other) => panic!("SWELL_TEST_RUNNER is {other}: say agent or systemd"),
    }
}

pub(crate) fn runner_line() -> String {
    format!("runner = {}\n", serde_json::to_string(&tested_runner()).expect("a name"))
}

/// The beginning of a component's section in `agent.toml`.
pub(crate) fn component(name: &str) -> String {
    format!("\n[[component]]\nname = '{name}'\n{}", runner_line())
}

pub(crate) struct Machine {
    name: String,
    folder: PathBuf,
    /// Where it listens for peers.
    pub(crate) link: SocketAddr,
    service: SocketAddr,
    /// The `swell` that runs its agent from the next start on.
    pub(crate) program: PathBuf,
    /// The command that runs its agent, but for `--config`.
    pub(crate) command: String,
    agent: Option<Child>,
}

impl Machine {
    pub(super) fn new(name: &str, folder: PathBuf) -> Self {
        Self {
            name: name.to_owned(),
            folder,
            link: free_address(),
            service: free_address(),
            program: SWELL.into(),
            command: "agent".to_owned(),
            agent: None,
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Makes its key if it has none.
    pub(crate) fn key(&self) -> KeyPair {
        std::fs::create_dir_all(self.data("")).expect("a data folder");
        keys::read_or_make(&self.data("identity.key")).expect("a key").0
    }

    pub(crate) fn node(&self) -> NodeId {
        self.key().public()
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    pub(crate) fn data(&self, path: &str) -> PathBuf {
        self.folder.join("data").join(path)
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.data("agent.sock")
    }

    /// A free address for whatever its test runs there.
    pub(crate) fn service(&self) -> SocketAddr {
        self.service
    }

    pub(super) fn listen_address(&self) -> String {
        format!("/ip4/{}/udp/{}/quic-v1", self.link.ip(), self.link.port())
    }

    pub(crate) fn peer_address(&self) -> String {
        peer_address(&self.listen_address(), &self.key())
    }

    /// What its agents have logged.
    pub(crate) fn log(&self) -> String {
        read(self.folder.join("agent.log"))
    }

    pub(crate) fn config_path(&self) -> PathBuf {
        self.folder.join("agent.toml")
    }

    pub(crate) fn config(&self) -> String {
        read(self.config_path())
    }

    pub(crate) fn set_config(&self, text: &str) {
        write(self.config_path(), text);
    }

    /// Replaces text in its `agent.toml`.
    #[track_caller]
    pub(crate) fn edit(&self, old: &str, new: &str) {
        let text = self.config();
        assert!(text.contains(old), "{old:?} is not in\n{text}");
        self.set_config(&text.replace(old, new));
    }

    /// Adds keys that belong to no section.
    pub(crate) fn prepend(&self, lines: &str) {
        self.set_config(&format!("{lines}\n{}", self.config()));
    }

    pub(crate) fn append(&self, lines: &str) {
        self.set_config(&format!("{}\n{lines}\n", self.config()));
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(self.socket())
    }

    /// `None` if its agent does not answer.
    pub(crate) fn status(&self) -> Option<AgentStatus> {
        block_on(self.client().status()).ok()
    }

    /// `None` unless an agent was started and not stopped.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.agent.as_ref().map(Child::id)
    }

    /// Does not wait for it.
    pub(crate) fn start(&mut self) {
        let log =
            File::options().create(true).append(true).open(self.folder.join("agent.log")).expect("a log");
        let mut command = Command::new(&self.program);
        command.args(self.command.split(' ')).arg("--config").arg(self.config_path());
        command.current_dir(self.folder.parent().expect("the workspace"));
        command.stdin(Stdio::null()).stdout(log.try_clone().expect("a descriptor")).stderr(log);
        self.agent = Some(command.spawn().expect("an agent"));
    }

    pub(super) fn has_ended(&mut self) -> bool {
        self.agent.as_mut().is_some_and(|agent| agent.try_wait().expect("its state").is_some())
    }

    /// Sends the signal if there is an agent.
    pub(super) fn signal(&mut self, which: Signal) {
        if self.has_ended() {
            return;
        }
        if let Some(pid) = self.pid() {
            signal(pid, which);
        }
    }

    pub(super) fn reap(&mut self) {
        if let Some(mut agent) = self.agent.take() {
            agent.wait().expect("its end");
        }
    }
}
