//! Child processes of a benchmark: spawning, line-based control and resource usage.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender};
use std::time::{Duration, Instant};
use std::{fs, thread};

use groundswell_network::courtesy::Uplink;

/// For steps that are normally instant.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(20);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Killed on drop.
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
    pub(super) fn send_line(&mut self) {
        // A dead node is detected by its missing output.
        let _ = self.child.stdin.as_mut().map(|stdin| stdin.write_all(b"\n"));
    }

    /// Bytes that have left its namespace, headers included.
    pub(super) fn sent_bytes(&self) -> u64 {
        Uplink::of_process(self.child.id(), "eth0").sent_bytes().unwrap_or(0)
    }

    /// CPU time so far, at the kernel's resolution of 10 ms.
    pub(super) fn cpu_seconds(&self) -> f64 {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.child.id())).unwrap_or_default();
        let after_name = stat.rsplit_once(')').map(|(_, rest)| rest).unwrap_or_default();
        let ticks: u32 = after_name
            .split_whitespace()
            .skip(11)
            .take(2)
            .filter_map(|ticks| ticks.parse::<u32>().ok())
            .sum();
        f64::from(ticks) / 100.0
    }
}

/// A node's number and a line that it printed.
pub(super) type OutputLine = (usize, String);

/// Starts a process and forwards its stdout and stderr lines to `sender`.
pub(super) fn spawn(
    mut command: Command,
    number: usize,
    sender: &Sender<OutputLine>,
) -> Result<NodeProcess, String> {
    let spawned = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = spawned.map_err(|error| format!("node {number} cannot be started: {error}"))?;
    let output = child.stdout.take();
    let errors = child.stderr.take();
    let outputs =
        [output.map(|it| Box::new(it) as Box<dyn std::io::Read + Send>), errors.map(|it| Box::new(it) as _)];
    for output in outputs.into_iter().flatten() {
        let sender = sender.clone();
        thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                if sender.send((number, line)).is_err() {
                    return;
                }
            }
        });
    }
    Ok(NodeProcess { child, number })
}

/// Waits for `times` lines that start with `word`. Fails if a node fails, on timeout, or when `stop` is set.
pub(super) fn wait_for_lines(
    lines: &Receiver<OutputLine>,
    word: &str,
    times: usize,
    stop: &AtomicBool,
) -> Result<(), String> {
    let deadline = Instant::now() + STEP_TIMEOUT;
    let mut received = 0;
    while received < times {
        match lines.recv_timeout(POLL_INTERVAL) {
            Ok((_, line)) if line.starts_with(word) => received += 1,
            Ok((number, line)) if line.starts_with("failed") => return Err(format!("node {number}: {line}")),
            _ if stop.load(Ordering::Relaxed) => return Err("interrupted".to_owned()),
            _ if Instant::now() > deadline => {
                return Err(format!("took too long: {received} of {times} nodes were {word}"));
            }
            _ => {}
        }
    }
    Ok(())
}
