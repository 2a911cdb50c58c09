//! Builds the benchmark network with `ip` and `tc`: one namespace per node with an upload cap, and one for the bridge.
//!
//! The host's own network is not touched. Dropping a [`Network`] kills the processes in its namespaces and removes
//! them. Namespaces left by a killed run are removed by the next run.

use std::ffi::OsStr;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, anyhow};

use super::case::Case;

/// Namespace names are this prefix followed by the creator's PID.
const PREFIX: &str = "swellbench";
/// Token bucket size of a capped node.
const BURST_BYTES: u32 = 32 << 10;
/// Packets that would queue longer than this are dropped. Typical of a home router.
const QUEUE_MS: u32 = 50;

/// The namespaces of one run.
pub(super) struct Network {
    id: String,
    nodes: usize,
}

/// Returns a node's IP address. Node 0 is the publisher.
pub(super) fn address_of(number: usize) -> Ipv4Addr {
    let [high, low] = u16::try_from(number + 1).unwrap_or(u16::MAX).to_be_bytes();
    Ipv4Addr::new(10, 213, high, low)
}

/// The bridge's address, on which the tracker listens.
pub(super) const SWITCH_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 213, 255, 254);

impl Network {
    /// Builds the namespaces and caps of `case`. Leaves nothing behind on failure.
    pub(super) fn build(case: &Case) -> anyhow::Result<Self> {
        remove_stale_namespaces();
        let id = format!("{PREFIX}{}", std::process::id());
        let network = Self { id, nodes: case.receivers + 1 };
        let switch = network.switch();
        ip(&["netns", "add", &switch])?;
        ip(&["-n", &switch, "link", "add", "bridge", "type", "bridge"])?;
        ip(&["-n", &switch, "address", "add", &format!("{SWITCH_ADDRESS}/16"), "dev", "bridge"])?;
        for link in ["lo", "bridge"] {
            ip(&["-n", &switch, "link", "set", link, "up"])?;
        }
        for number in 0..network.nodes {
            network.add_node(number, case.cap_of(number))?;
        }
        Ok(network)
    }

    fn add_node(&self, number: usize, cap: Option<u64>) -> anyhow::Result<()> {
        let namespace = self.namespace(number);
        let switch = self.switch();
        let port = format!("port{number}");
        ip(&["netns", "add", &namespace])?;
        ip(&[
            "link", "add", "eth0", "netns", &namespace, "type", "veth", "peer", "name", &port, "netns",
            &switch,
        ])?;
        ip(&["-n", &switch, "link", "set", &port, "master", "bridge", "up"])?;
        ip(&["-n", &namespace, "address", "add", &format!("{}/16", address_of(number)), "dev", "eth0"])?;
        for link in ["lo", "eth0"] {
            ip(&["-n", &namespace, "link", "set", link, "up"])?;
        }
        if let Some(cap) = cap {
            let rate = format!("{}bit", cap * 8);
            let burst = BURST_BYTES.to_string();
            let latency = format!("{QUEUE_MS}ms");
            let bucket = ["rate", &rate, "burst", &burst, "latency", &latency];
            let command = ["-n", &namespace, "qdisc", "add", "dev", "eth0", "root", "tbf"];
            run("tc", &[&command[..], &bucket].concat())?;
        }
        Ok(())
    }

    /// A command that runs in the node's namespace and dies with this process.
    pub(super) fn command(&self, number: usize, program: &Path) -> Command {
        namespace_command(&self.namespace(number), program.as_os_str())
    }

    /// A command that runs in the bridge's namespace and dies with this process.
    pub(super) fn switch_command(&self, program: &Path) -> Command {
        namespace_command(&self.switch(), program.as_os_str())
    }

    /// Bytes that a node has sent, headers included, as the kernel counts them.
    pub(super) fn sent_bytes(&self, number: usize) -> anyhow::Result<u64> {
        let mut command = namespace_command(&self.namespace(number), OsStr::new("cat"));
        let output = command.arg("/sys/class/net/eth0/statistics/tx_bytes").output();
        let output = output.context("cannot run ip")?;
        let counted = String::from_utf8_lossy(&output.stdout).trim().parse();
        counted.context("an interface has no counters")
    }

    /// Packets dropped by the caps' queues, summed over all nodes.
    pub(super) fn dropped_packets(&self) -> u64 {
        let dropped_by = |number| {
            let namespace = self.namespace(number);
            let command = ["-n", &namespace, "-s", "qdisc", "show", "dev", "eth0"];
            let output = Command::new("tc").args(command).stdin(Stdio::null()).output().ok()?;
            let output = String::from_utf8_lossy(&output.stdout).into_owned();
            output.split_once("dropped ")?.1.split(',').next()?.trim().parse::<u64>().ok()
        };
        (0..self.nodes).filter_map(dropped_by).sum()
    }

    fn namespace(&self, number: usize) -> String {
        format!("{}-{number}", self.id)
    }

    fn switch(&self) -> String {
        format!("{}-switch", self.id)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for number in 0..self.nodes {
            remove(&self.namespace(number));
        }
        remove(&self.switch());
    }
}

/// Removes namespaces left by earlier runs.
fn remove_stale_namespaces() {
    let Ok(listed) = Command::new("ip").args(["netns", "list"]).stdin(Stdio::null()).output() else { return };
    for line in String::from_utf8_lossy(&listed.stdout).lines() {
        let name = line.split_whitespace().next().unwrap_or_default();
        let Some(creator) = creator_pid(name) else { continue };
        if creator == std::process::id() || !Path::new(&format!("/proc/{creator}")).exists() {
            remove(name);
        }
    }
}

/// Returns the process that made a namespace, or `None` if it is not one of the benchmark's.
fn creator_pid(namespace: &str) -> Option<u32> {
    let (pid, _) = namespace.strip_prefix(PREFIX)?.split_once('-')?;
    pid.parse().ok()
}

/// Kills the namespace's processes and deletes it. After a failure, the next run tries again.
fn remove(namespace: &str) {
    let quiet = |arguments: &[&str]| Command::new("ip").args(arguments).stdin(Stdio::null()).output();
    if let Ok(listed) = quiet(&["netns", "pids", namespace]) {
        for process in String::from_utf8_lossy(&listed.stdout).split_whitespace() {
            let process = process.parse().ok().and_then(rustix::process::Pid::from_raw);
            if let Some(process) = process {
                let _ = rustix::process::kill_process(process, rustix::process::Signal::KILL);
            }
        }
    }
    let _ = quiet(&["netns", "del", namespace]);
}

fn namespace_command(namespace: &str, program: &OsStr) -> Command {
    let mut command = Command::new("ip");
    command.args(["netns", "exec", namespace, "setpriv", "--pdeathsig", "KILL"]).arg(program);
    command
}

fn ip(arguments: &[&str]) -> anyhow::Result<()> {
    run("ip", arguments)
}

fn run(program: &str, arguments: &[&str]) -> anyhow::Result<()> {
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("cannot run {program}, which comes with iproute2"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(anyhow!("{program} {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim()))
}
