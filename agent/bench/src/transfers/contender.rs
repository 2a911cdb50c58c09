//! The programs that the transfer benchmark compares, and their command lines.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, anyhow};
use serde::{Serialize, Serializer};
use serde_json::json;

use super::network::{Network, address_of};
use super::node::{NodeTask, Role};
use super::torrent;

/// Python script that runs one libtorrent node.
const LIBTORRENT: &str = include_str!("libtorrent.py");

/// A method of distributing a blob from one node to many.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Contender {
    /// The agent's transfer engine over the agent's link.
    Swell,
    /// aria2 with a tracker.
    Aria2,
    /// libtorrent with a tracker, through Python.
    Libtorrent,
    /// libtorrent with the publisher in super-seeding mode.
    LibtorrentSuper,
    /// One stream of our link to each receiver: no swarm.
    Stream,
    /// Plain TCP to each receiver: no swarm.
    Star,
}

impl Contender {
    /// All contenders except `Swell`.
    pub(crate) const OTHERS: [Self; 5] =
        [Self::Aria2, Self::Libtorrent, Self::LibtorrentSuper, Self::Stream, Self::Star];

    #[must_use]
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Swell => "swell",
            Self::Aria2 => "aria2",
            Self::Libtorrent => "libtorrent",
            Self::LibtorrentSuper => "libtorrent-super",
            Self::Stream => "stream",
            Self::Star => "star",
        }
    }

    pub(super) fn is_torrent(self) -> bool {
        matches!(self, Self::Aria2 | Self::Libtorrent | Self::LibtorrentSuper)
    }

    /// Whether it speaks the stdin/stdout protocol of [`super::node`].
    pub(super) fn uses_line_protocol(self) -> bool {
        self != Self::Aria2
    }

    /// Whether it writes the blob to disk, where it can be verified.
    pub(super) fn stores_blob(self) -> bool {
        !matches!(self, Self::Stream | Self::Star)
    }

    /// Why it cannot run on this machine, with an installation hint. `None` if it can.
    #[must_use]
    pub(crate) fn unavailable_reason(self) -> Option<String> {
        match self {
            Self::Swell | Self::Stream | Self::Star => None,
            Self::Aria2 => {
                check_runs("aria2c", &["--version"]).err().map(|why| format!("{why}; apt-get install aria2"))
            }
            Self::Libtorrent | Self::LibtorrentSuper => check_runs("python3", &["-c", "import libtorrent"])
                .err()
                .map(|why| format!("{why}; python3 -m pip install libtorrent")),
        }
    }
}

impl Serialize for Contender {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

fn check_runs(program: &str, arguments: &[&str]) -> anyhow::Result<()> {
    let ended = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    match ended {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(anyhow!("`{program} {}` {status}", arguments.join(" "))),
        Err(error) => Err(anyhow!("{program} cannot be run: {error}")),
    }
}

/// The files and folders of one run.
pub(super) struct RunPaths<'a> {
    /// This program, which the nodes run.
    pub(super) program: &'a Path,
    /// Contains one directory per node.
    pub(super) work: &'a Path,
    /// The blob.
    pub(super) file: &'a Path,
    /// The blob's metainfo file.
    pub(super) torrent: &'a Path,
}

impl RunPaths<'_> {
    pub(super) fn directory(&self, number: usize) -> PathBuf {
        self.work.join(number.to_string())
    }

    /// The file that aria2's hook writes when a download completes.
    pub(super) fn hook_file(&self, number: usize) -> PathBuf {
        self.directory(number).join(format!("{}.stored", torrent::NAME))
    }

    fn hook(&self) -> PathBuf {
        self.work.join("hook")
    }

    /// Creates the node directories and, for BitTorrent clients, the seed file and completion hook.
    pub(super) fn prepare(&self, contender: Contender, nodes: usize) -> anyhow::Result<()> {
        use std::os::unix::fs::PermissionsExt;
        let failed = || format!("cannot write in {}", self.work.display());
        for number in 0..nodes {
            std::fs::create_dir_all(self.directory(number)).with_context(failed)?;
        }
        if contender.is_torrent() {
            std::fs::hard_link(self.file, self.directory(0).join(torrent::NAME)).with_context(failed)?;
            std::fs::write(self.hook(), "#!/bin/sh\ndate +%s%N >\"$3.new\" && mv \"$3.new\" \"$3.stored\"\n")
                .with_context(failed)?;
            std::fs::set_permissions(self.hook(), std::fs::Permissions::from_mode(0o755))
                .with_context(failed)?;
        }
        Ok(())
    }

    /// The command that runs node `task.number`.
    pub(super) fn command(&self, contender: Contender, network: &Network, task: &NodeTask) -> Command {
        let number = task.number;
        let role = match contender {
            Contender::Aria2 => return self.aria2(network, number),
            Contender::Libtorrent | Contender::LibtorrentSuper => {
                let config = json!({
                    "address": address_of(number).to_string(),
                    "torrent": self.torrent,
                    "directory": self.directory(number),
                    "publisher": number == 0,
                    "super": contender == Contender::LibtorrentSuper,
                });
                let mut command = network.command(number, Path::new("python3"));
                command.args(["-c", LIBTORRENT, &config.to_string()]);
                return command;
            }
            Contender::Swell => Role::Swarm,
            Contender::Stream => Role::Stream,
            Contender::Star => Role::Star,
        };
        self.with_node_task(network.command(number, self.program), &NodeTask { role, ..task.clone() })
    }

    pub(super) fn tracker(&self, network: &Network, task: &NodeTask) -> Command {
        self.with_node_task(
            network.switch_command(self.program),
            &NodeTask { role: Role::Tracker, ..task.clone() },
        )
    }

    fn with_node_task(&self, mut command: Command, task: &NodeTask) -> Command {
        let task = serde_json::to_string(task).expect("BUG: a task serialises to JSON");
        command.args(["node", &task]);
        command
    }

    fn aria2(&self, network: &Network, number: usize) -> Command {
        let mut command = network.command(number, Path::new("aria2c"));
        command
            .arg(format!("--dir={}", self.directory(number).display()))
            .arg(format!("--on-bt-download-complete={}", self.hook().display()))
            .arg(format!("--interface={}", address_of(number)))
            .args(["--no-conf", "--quiet", "--enable-dht=false", "--bt-enable-lpd=false", "--seed-ratio=0"])
            .args(["--file-allocation=none", "--listen-port=6881", "--bt-tracker-interval=1"]);
        if number == 0 {
            command.arg("--bt-seed-unverified=true");
        }
        command.arg(self.torrent);
        command
    }
}
