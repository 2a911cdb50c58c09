//! Runs the agents of a drill on loopback, in a folder that is removed afterwards.

#![cfg(target_os = "linux")]

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use groundswell_api::messages::ErrorAnswer;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_storage::join_record::JoinRecord;

/// A script that reads process ids until its input ends, however the drill ends. It then kills them and removes the folder,
/// which holds a census that real keys signed and so must not outlive the drill.
const CLEANER: &str = r#"trap '' HUP INT TERM; kill -KILL $(cat); rm -rf "$0" || { sleep 2; rm -rf "$0"; }"#;

/// A drill's folder and its agents. Both go when this is dropped.
pub(super) struct Scratch {
    pub(super) path: PathBuf,
    /// Where the first agent listens.
    pub(super) address: SocketAddr,
    cleaner: Child,
    agents: Vec<Child>,
}

impl Scratch {
    pub(super) fn new(parent: &Path) -> io::Result<Self> {
        // Outgoing connections come from 127.0.0.1, so they cannot take this port meanwhile.
        let address = TcpListener::bind("127.0.0.2:0")?.local_addr()?;
        let folder = tempfile::Builder::new()
            .prefix("drill-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)?;
        let cleaner = Command::new("/bin/sh")
            .args(["-c", CLEANER])
            .arg(folder.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()?;
        Ok(Self { path: folder.keep(), address, cleaner, agents: Vec::new() })
    }

    /// Starts an agent and returns its socket. It learns no address of the real fleet: those are in beacons, which a backup
    /// does not hold.
    pub(super) fn start_agent(
        &mut self,
        record: &JoinRecord,
        components: &BTreeSet<&ComponentName>,
    ) -> io::Result<PathBuf> {
        let data = self.path.join(self.agents.len().to_string());
        record.write(&data).map_err(io::Error::other)?;
        fs::write(data.join("agent.toml"), self.next_config(components))?;

        // With --json, an agent that fails leaves its error in the log as data.
        let agent = Command::new(std::env::current_exe()?)
            .args(["agent", "--drill", "--json", "--config"])
            .arg(data.join("agent.toml"))
            .env_remove("NOTIFY_SOCKET")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(data.join("log"))?)
            .process_group(0)
            .spawn()?;
        if let Some(input) = &mut self.cleaner.stdin {
            writeln!(input, "{}", agent.id())?;
        }
        self.agents.push(agent);
        Ok(data.join("agent.sock"))
    }

    /// Returns the `agent.toml` of the next agent.
    fn next_config(&self, components: &BTreeSet<&ComponentName>) -> String {
        let ip = self.address.ip();
        let port = if self.agents.is_empty() { self.address.port() } else { 0 };
        let mut config = format!(
            "data = '.'\nfleet = 'none'\nlisten = ['/ip4/{ip}/tcp/{port}']\ntrials_at_once = 256\nstore_bytes_max = {}\n",
            1_u64 << 50
        );
        config.extend(
            components.iter().map(|name| format!("[[component]]\nname = '{name}'\nallow.paths = ['/']\n")),
        );
        config
    }

    /// Returns why an agent has ended, if one has.
    pub(super) fn failure(&mut self) -> Option<String> {
        let index =
            self.agents.iter_mut().position(|agent| agent.try_wait().is_ok_and(|status| status.is_some()))?;
        let log = fs::read_to_string(self.path.join(index.to_string()).join("log")).unwrap_or_default();
        let answer = log.lines().rev().find_map(|line| serde_json::from_str::<ErrorAnswer>(line).ok());
        let Some(ErrorAnswer { error }) = answer else { return Some("an agent was killed".to_owned()) };
        Some(format!("{}: {}", error.what, error.why.lines().next().unwrap_or_default()))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // Waiting closes its input.
        let _ = self.cleaner.wait();
        for agent in &mut self.agents {
            let _ = agent.kill().and_then(|()| agent.wait());
        }
    }
}
