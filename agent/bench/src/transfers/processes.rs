//! Child processes of a benchmark: spawning, line-based control and resource usage.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender};
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context as _, bail};
use groundswell_network::courtesy::Uplink;
use groundswell_running::service::proc::ProcessStat;

/// The timeout of steps that are normally instant.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(20);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A node's process, which is killed on drop.
pub(super) struct NodeProcess {
    child: Child,
    pub(super) number: usize,
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl NodeProcess {
    /// Tells the node to take its next step.
    pub(super) fn send_line(&mut self) {
        if let Some(stdin) = &mut self.child.stdin {
            // A dead node is detected by its missing output.
            let _ = stdin.write_all(b"\n");
        }
    }

    /// Bytes that have left its namespace, headers included.
    pub(super) fn sent_bytes(&self) -> u64 {
        Uplink::of_process(self.child.id(), "eth0").sent_bytes().unwrap_or(0)
    }

    /// CPU time so far, at the kernel's resolution of 10 ms.
    pub(super) fn cpu_seconds(&self) -> f64 {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.child.id())).unwrap_or_default();
        ProcessStat::parse(&stat).map_or(0.0, |stat| stat.own_time as f64 / 100.0)
    }
}

/// A node's number and a line that it printed.
pub(super) type OutputLine = (usize, Message);

/// A line from one of the benchmark's processes: `node`, `foreground`, `tracker` or `libtorrent.py`.
#[derive(PartialEq, Eq)]
pub(super) enum Message {
    Ready,
    /// The tracker has heard from a new peer.
    Announced,
    /// A receiver has the whole blob.
    Stored {
        unix_ns: u128,
    },
    /// A node reports its bytes of payload.
    Moved {
        sent: u64,
        received: u64,
    },
    /// The foreground client reports each request's microseconds.
    Latencies(Vec<u64>),
    /// A node has failed, and printed this line.
    Failed(String),
}

impl Message {
    /// Decodes a line. Returns `None` for anything else that a process prints.
    fn parse(line: &str) -> Option<Self> {
        if line.starts_with("failed") {
            return Some(Self::Failed(line.to_owned()));
        }
        let mut words = line.split(' ');
        Some(match words.next()? {
            "ready" => Self::Ready,
            "announced" => Self::Announced,
            "stored" => Self::Stored { unix_ns: words.next()?.parse().ok()? },
            "moved" => {
                Self::Moved { sent: words.next()?.parse().ok()?, received: words.next()?.parse().ok()? }
            }
            "took" => Self::Latencies(words.filter_map(|micros| micros.parse().ok()).collect()),
            _ => return None,
        })
    }
}

/// Starts a process and forwards its stdout and stderr lines to `sender`.
pub(super) fn spawn(
    mut command: Command,
    number: usize,
    sender: &Sender<OutputLine>,
) -> anyhow::Result<NodeProcess> {
    let spawned = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = spawned.with_context(|| format!("node {number} cannot be started"))?;
    if let Some(stdout) = child.stdout.take() {
        forward_lines(stdout, number, sender.clone());
    }
    if let Some(stderr) = child.stderr.take() {
        forward_lines(stderr, number, sender.clone());
    }
    Ok(NodeProcess { child, number })
}

fn forward_lines(output: impl Read + Send + 'static, number: usize, sender: Sender<OutputLine>) {
    thread::spawn(move || {
        for line in BufReader::new(output).lines().map_while(Result::ok) {
            let Some(message) = Message::parse(&line) else { continue };
            if sender.send((number, message)).is_err() {
                return;
            }
        }
    });
}

/// Waits until `awaited`, which is `Ready` or `Announced`, has come `times` times. Fails if a node fails, on timeout,
/// or when `stop` is set.
pub(super) fn wait_for_lines(
    lines: &Receiver<OutputLine>,
    awaited: &Message,
    times: usize,
    stop: &AtomicBool,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + STEP_TIMEOUT;
    let mut received = 0;
    while received < times {
        match lines.recv_timeout(POLL_INTERVAL) {
            Ok((_, message)) if message == *awaited => received += 1,
            Ok((number, Message::Failed(line))) => bail!("node {number}: {line}"),
            _ if stop.load(Ordering::Relaxed) => bail!("interrupted"),
            _ if Instant::now() > deadline => {
                let word = if *awaited == Message::Ready { "ready" } else { "announced" };
                bail!("took too long: {received} of {times} nodes were {word}");
            }
            _ => {}
        }
    }
    Ok(())
}
