//! Measures how a transfer affects other traffic on the publisher's uplink. Request latency is taken in three phases:
//! no transfer, an unlimited transfer, and a transfer under the background limit.
//!
//! The background limit is what `transfer.yield_to_others` turns on: the agent uses only the bandwidth that others
//! leave free.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail};
use groundswell_protocol::digest::Digest;
use serde::Serialize;

use super::foreground::REQUEST_INTERVAL;
use super::network::Network;
use super::node::{NodeTask, Role};
use super::processes::{
    Message, NodeProcess, OutputLine, POLL_INTERVAL, STEP_TIMEOUT, spawn, wait_for_lines,
};
use super::{CAP, Case, write_blob};

/// How many nodes download the blob. One further node makes the foreground requests.
const RECEIVERS: usize = 3;
/// Large enough to outlast the longest measurement at the publisher's cap.
const BLOB_BYTES: u64 = 320 << 20;
/// How long the transfer runs before the requests start.
const WARM_UP: Duration = Duration::from_secs(4);
/// Time for the transfer to speed up again after the last request.
const RECOVERY_TIME: Duration = Duration::from_secs(3);
/// How long throughput is measured after recovery.
const THROUGHPUT_WINDOW: Duration = Duration::from_secs(3);

/// Request latencies and publisher throughput in one phase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct PhaseResult {
    pub median_us: u64,
    pub p99_us: u64,
    /// Latency of each request, in order.
    pub took_us: Vec<u64>,
    /// Uplink throughput during the requests, including responses and headers.
    pub line_bytes_per_second: u64,
    /// Uplink throughput a few seconds after the last request.
    pub afterwards_bytes_per_second: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct BackgroundLimitReport {
    /// The publisher's uplink bandwidth, in bytes/s.
    pub cap: u64,
    /// Without a transfer.
    pub alone: PhaseResult,
    /// With an unlimited transfer.
    pub greedy: PhaseResult,
    /// With a transfer under the background limit.
    pub yielding: PhaseResult,
}

impl BackgroundLimitReport {
    /// Increase in p99 latency from `alone` to `yielding`.
    #[must_use]
    pub(crate) fn growth_permille(&self) -> u64 {
        (self.yielding.p99_us * 1000 / self.alone.p99_us.max(1)).saturating_sub(1000)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TransferMode {
    None,
    Greedy,
    Yielding,
}

pub(crate) struct BackgroundLimitOptions<'a> {
    /// This program, which the nodes run.
    pub program: &'a Path,
    /// Scratch space for blobs.
    pub directory: &'a Path,
    /// How long requests are made in each phase.
    pub seconds: u32,
    /// Set to abort the measurement.
    pub stop: &'a AtomicBool,
}

/// Runs the three phases, announcing each to `progress`. Removes its files even on failure.
pub(crate) fn measure_background_limit(
    options: &BackgroundLimitOptions<'_>,
    progress: &dyn Fn(&str),
) -> anyhow::Result<BackgroundLimitReport> {
    let work = options.directory.join(format!("swell-courtesy-{}", std::process::id()));
    let measured = measure(options, &work, progress);
    // Only scratch files, so a failed clean-up does not affect the result.
    let _ = fs::remove_dir_all(&work);
    measured
}

fn measure(
    options: &BackgroundLimitOptions<'_>,
    work: &Path,
    progress: &dyn Fn(&str),
) -> anyhow::Result<BackgroundLimitReport> {
    let failed = || format!("{} cannot be used", work.display());
    fs::create_dir_all(work).with_context(failed)?;
    let blob = write_blob(&work.join("blob"), BLOB_BYTES).with_context(failed)?;
    let phase = |transfer| Phase { options, work, blob, transfer }.measure();
    progress("requests alone");
    let alone = phase(TransferMode::None)?;
    progress("with an unlimited transfer");
    let greedy = phase(TransferMode::Greedy)?;
    progress("with a transfer that yields");
    let yielding = phase(TransferMode::Yielding)?;
    Ok(BackgroundLimitReport { cap: CAP, alone, greedy, yielding })
}

/// One of the three phases, each of which gets a network of its own.
struct Phase<'a> {
    options: &'a BackgroundLimitOptions<'a>,
    work: &'a Path,
    blob: Digest,
    transfer: TransferMode,
}

impl Phase<'_> {
    fn measure(&self) -> anyhow::Result<PhaseResult> {
        let case: Case = format!("{}x{}B:cap=none:publisher={CAP}B", RECEIVERS + 1, BLOB_BYTES).parse()?;
        let network = Network::build(&case)?;
        let (sender, lines) = channel();
        let _server = self.start(&network, 0, Role::Answers, &sender)?;
        wait_for_lines(&lines, &Message::Ready, 1, self.options.stop)?;

        let mut swarm = Vec::new();
        if self.transfer != TransferMode::None {
            for number in 0..=RECEIVERS {
                swarm.push(self.start(&network, number, Role::Swarm, &sender)?);
            }
            wait_for_lines(&lines, &Message::Ready, RECEIVERS + 1, self.options.stop)?;
            swarm.iter_mut().for_each(NodeProcess::send_line);
            self.wait(WARM_UP)?;
        }

        let (took_us, line_bytes_per_second) = with_upload_rate(&network, || {
            let _client = self.start(&network, RECEIVERS + 1, Role::Asks, &sender)?;
            self.receive_latencies(&lines)
        })?;
        self.wait(RECOVERY_TIME)?;
        let ((), afterwards_bytes_per_second) = with_upload_rate(&network, || self.wait(THROUGHPUT_WINDOW))?;

        let mut sorted = took_us.clone();
        sorted.sort_unstable();
        let quantile =
            |permille: usize| sorted.get(sorted.len() * permille / 1000).copied().unwrap_or_default();
        Ok(PhaseResult {
            median_us: quantile(500),
            p99_us: quantile(990),
            took_us,
            line_bytes_per_second,
            afterwards_bytes_per_second,
        })
    }

    fn start(
        &self,
        network: &Network,
        number: usize,
        role: Role,
        sender: &Sender<OutputLine>,
    ) -> anyhow::Result<NodeProcess> {
        let directory = self.work.join(format!("node{number}"));
        if role == Role::Swarm {
            // Discard the previous phase's download.
            let _ = fs::remove_dir_all(&directory);
        }
        let task = NodeTask {
            role,
            number,
            nodes: RECEIVERS + 1,
            blob: self.blob,
            bytes: BLOB_BYTES,
            directory,
            file: self.work.join("blob"),
            tcp: false,
            warm: false,
            yields: self.transfer == TransferMode::Yielding,
            requests: self.options.seconds * 1000 / u32::try_from(REQUEST_INTERVAL.as_millis()).unwrap_or(1),
        };
        let task = serde_json::to_string(&task)?;
        let mut command = network.command(number, self.options.program);
        command.args(["node", &task]);
        spawn(command, number, sender)
    }

    fn receive_latencies(&self, lines: &Receiver<OutputLine>) -> anyhow::Result<Vec<u64>> {
        let deadline = Instant::now() + STEP_TIMEOUT + Duration::from_secs(u64::from(self.options.seconds));
        loop {
            self.check_stop()?;
            if Instant::now() > deadline {
                bail!("requests took too long");
            }
            match lines.recv_timeout(POLL_INTERVAL) {
                Ok((_, Message::Latencies(took_us))) => return Ok(took_us),
                Ok((number, Message::Failed(line))) => {
                    bail!("node {number}: {line}");
                }
                Ok((_, Message::Stored { .. })) => {
                    bail!("the transfer ended before the requests: measure for fewer seconds");
                }
                _ => {}
            }
        }
    }

    fn wait(&self, time: Duration) -> anyhow::Result<()> {
        let until = Instant::now() + time;
        while Instant::now() < until {
            self.check_stop()?;
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    fn check_stop(&self) -> anyhow::Result<()> {
        if self.options.stop.load(Ordering::Relaxed) { Err(anyhow!("interrupted")) } else { Ok(()) }
    }
}

/// Runs `during`. Returns its result and the publisher's upload rate meanwhile, in bytes/s.
fn with_upload_rate<T>(
    network: &Network,
    during: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<(T, u64)> {
    let began = Instant::now();
    let before = network.sent_bytes(0)?;
    let outcome = during()?;
    let bytes = network.sent_bytes(0)? - before;
    let milliseconds = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX).max(1);
    Ok((outcome, bytes.saturating_mul(1000) / milliseconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_compares_p99_and_is_never_negative() {
        let shared = |p99_us| PhaseResult {
            median_us: 1,
            p99_us,
            took_us: vec![1],
            line_bytes_per_second: 1,
            afterwards_bytes_per_second: 1,
        };
        let growth = |alone, yielding| {
            let alone = shared(alone);
            let greedy = shared(1);
            let yielding = shared(yielding);
            BackgroundLimitReport { cap: CAP, alone, greedy, yielding }.growth_permille()
        };
        assert_eq!((growth(1_000, 1_100), growth(1_000, 900), growth(0, 0)), (100, 0, 0));
    }
}
