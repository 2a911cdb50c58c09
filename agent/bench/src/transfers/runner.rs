//! Runs one contender on one case: builds the network, starts and times the nodes, verifies the downloads, cleans up.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use anyhow::bail;
use groundswell_protocol::digest::Digest;
use groundswell_units::clock::unix_time;
use serde::Serialize;

use super::case::Case;
use super::contender::{Contender, RunPaths};
use super::network::Network;
use super::node::{NodeTask, Role};
use super::processes::{
    Message, NodeProcess, OutputLine, POLL_INTERVAL, STEP_TIMEOUT, spawn, wait_for_lines,
};

/// How often download progress is sampled for the chart.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
/// A run times out after this multiple of its lower bound, plus [`STEP_TIMEOUT`].
const TIMEOUT_FACTOR: f64 = 12.0;

/// The measurements of one run.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct BenchRun {
    /// Until the last healthy receiver had the complete blob.
    pub seconds: f64,
    /// Completion time of each healthy receiver.
    pub node_seconds: Vec<f64>,
    /// As reported by the publisher.
    pub publisher_payload_bytes: Option<u64>,
    /// As counted by the kernel, including headers.
    pub publisher_wire_bytes: u64,
    /// Payload that healthy receivers report beyond the blob size.
    pub duplicate_bytes: Option<u64>,
    /// Summed over all nodes.
    pub cpu_seconds: f64,
    /// Dropped by the caps' queues, summed over all nodes.
    pub dropped_packets: u64,
    /// CPU utilisation of the machine during the run, from 0 to 1. Includes unrelated processes.
    pub machine_busy: Option<f64>,
    pub samples: Vec<ProgressSample>,
}

/// Progress at one point in time.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ProgressSample {
    /// Since the start of the run.
    pub seconds: f64,
    /// Bytes on the disk of each receiver.
    pub held: Vec<u64>,
    /// Bytes that each node has sent, the publisher first, headers included, as the kernel counts them.
    pub sent: Vec<u64>,
}

impl BenchRun {
    /// Uplink utilisation of each capped node over the run, publisher first.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "only displayed")]
    pub(crate) fn uplinks_used(&self, case: &Case) -> Vec<f64> {
        let Some(last) = self.samples.last().filter(|last| last.seconds > 0.0) else { return Vec::new() };
        let used =
            |(number, sent): (usize, &u64)| Some(*sent as f64 / case.cap_of(number)? as f64 / last.seconds);
        last.sent.iter().enumerate().filter_map(used).collect()
    }
}

/// The inputs of one run.
pub(super) struct Runner<'a> {
    pub(super) case: &'a Case,
    pub(super) contender: Contender,
    pub(super) paths: RunPaths<'a>,
    pub(super) blob: Digest,
    pub(super) tcp: bool,
    pub(super) warm: bool,
    pub(super) stop: &'a AtomicBool,
}

impl Runner<'_> {
    /// Makes the run, and removes its files even on failure.
    pub(super) fn run(&self) -> anyhow::Result<BenchRun> {
        let _ = fs::remove_dir_all(self.paths.work);
        let outcome = self.run_once();
        let _ = fs::remove_dir_all(self.paths.work);
        outcome
    }

    fn run_once(&self) -> anyhow::Result<BenchRun> {
        let nodes = self.case.receivers + 1;
        self.paths.prepare(self.contender, nodes)?;
        let network = Network::build(self.case)?;
        let (sender, lines) = channel();
        let mut running = Vec::new();
        let _tracker = if self.contender.is_torrent() {
            let tracker = self.start_tracker(&network, &sender)?;
            wait_for_lines(&lines, &Message::Ready, 1, self.stop)?;
            Some(tracker)
        } else {
            None
        };

        // Nodes that can wait for a signal start before the clock does. Otherwise only the publisher does.
        let started_early = if self.contender.uses_line_protocol() { nodes } else { 1 };
        for number in 0..started_early {
            running.push(self.start(&network, number, &sender)?);
        }
        if self.contender.uses_line_protocol() {
            wait_for_lines(&lines, &Message::Ready, nodes, self.stop)?;
        } else {
            // The publisher is seeding once it has announced itself.
            wait_for_lines(&lines, &Message::Announced, 1, self.stop)?;
        }

        let began = unix_time().as_nanos();
        for number in started_early..nodes {
            running.push(self.start(&network, number, &sender)?);
        }
        if self.contender.uses_line_protocol() {
            running.iter_mut().for_each(NodeProcess::send_line);
        }
        let ticks = machine_ticks();
        let mut run = self.wait_for_completion(&lines, &mut running, began)?;

        run.machine_busy = ticks.zip(machine_ticks()).map(|(before, after)| busy_between(before, after));
        run.cpu_seconds = running.iter().map(NodeProcess::cpu_seconds).sum();
        run.publisher_wire_bytes = network.sent_bytes(0)?;
        run.dropped_packets = network.dropped_packets();
        if self.contender.uses_line_protocol() && self.contender.stores_blob() {
            running.iter_mut().for_each(NodeProcess::send_line);
            self.collect_byte_counts(&lines, &mut run, running.len());
        }

        drop(running);
        self.verify_downloads()?;
        Ok(run)
    }

    fn task(&self, number: usize) -> NodeTask {
        NodeTask {
            role: Role::Swarm,
            number,
            nodes: self.case.receivers + 1,
            blob: self.blob,
            bytes: self.case.bytes,
            directory: self.paths.directory(number),
            file: self.paths.file.to_owned(),
            tcp: self.tcp,
            warm: self.warm,
            yields: false,
            requests: 0,
        }
    }

    fn start_tracker(&self, network: &Network, sender: &Sender<OutputLine>) -> anyhow::Result<NodeProcess> {
        spawn(self.paths.tracker(network, &self.task(0)), usize::MAX, sender)
    }

    fn start(
        &self,
        network: &Network,
        number: usize,
        sender: &Sender<OutputLine>,
    ) -> anyhow::Result<NodeProcess> {
        spawn(self.paths.command(self.contender, network, &self.task(number)), number, sender)
    }

    fn check_stop_and_deadline(
        &self,
        deadline: Instant,
        so_far: impl FnOnce() -> String,
    ) -> anyhow::Result<()> {
        if self.stop.load(Ordering::Relaxed) {
            bail!("interrupted");
        }
        if Instant::now() > deadline {
            bail!("took too long: {}", so_far());
        }
        Ok(())
    }

    /// Samples progress until every healthy receiver has the blob, and kills the others on time. `began` is in Unix
    /// nanoseconds. The result has only times and samples.
    fn wait_for_completion(
        &self,
        lines: &Receiver<OutputLine>,
        running: &mut Vec<NodeProcess>,
        began: u128,
    ) -> anyhow::Result<BenchRun> {
        let bound = self.case.bound_seconds().unwrap_or(1.0);
        let started = Instant::now();
        let deadline = started + STEP_TIMEOUT + Duration::from_secs_f64(bound * TIMEOUT_FACTOR);
        let kill_at = started + Duration::from_secs_f64(bound / 2.0);
        let mut stored: Vec<Option<f64>> = vec![None; self.case.receivers + 1];
        let mut samples = Vec::new();
        let mut sample_at = started;

        while (1..=self.case.healthy_receivers()).any(|number| stored[number].is_none()) {
            self.check_stop_and_deadline(deadline, || {
                format!("{} of {} nodes had finished", stored.iter().flatten().count(), self.case.receivers)
            })?;
            match lines.recv_timeout(POLL_INTERVAL) {
                Ok((number, Message::Stored { unix_ns })) => {
                    stored[number] = Some(seconds_between(began, unix_ns));
                }
                Ok((number, Message::Failed(line))) if number <= self.case.healthy_receivers() => {
                    bail!("node {number}: {line}");
                }
                _ => {}
            }
            if !self.contender.uses_line_protocol() {
                self.read_hook_files(&mut stored, began);
            }

            if Instant::now() >= kill_at {
                let alive = self.case.receivers - self.case.killed;
                running.retain(|node| node.number <= alive);
            }
            if Instant::now() >= sample_at {
                sample_at += SAMPLE_INTERVAL;
                samples.push(self.sample(started, running));
            }
        }
        samples.push(self.sample(started, running));

        let node_seconds: Vec<f64> =
            stored[1..=self.case.healthy_receivers()].iter().copied().flatten().collect();
        let seconds = node_seconds.iter().copied().fold(0.0, f64::max);
        Ok(BenchRun {
            seconds,
            node_seconds,
            publisher_payload_bytes: None,
            publisher_wire_bytes: 0,
            duplicate_bytes: None,
            cpu_seconds: 0.0,
            dropped_packets: 0,
            machine_busy: None,
            samples,
        })
    }

    /// Fills in the times of the healthy receivers whose aria2 has finished. `stored` is indexed by node number.
    fn read_hook_files(&self, stored: &mut [Option<f64>], began: u128) {
        for (number, seconds) in (1..=self.case.healthy_receivers()).zip(&mut stored[1..]) {
            if seconds.is_none() {
                let written = fs::read_to_string(self.paths.hook_file(number)).unwrap_or_default();
                *seconds = written.trim().parse().ok().map(|unix_ns| seconds_between(began, unix_ns));
            }
        }
    }

    fn sample(&self, started: Instant, running: &[NodeProcess]) -> ProgressSample {
        let held = |number| allocated_bytes(&self.paths.directory(number)).min(self.case.bytes);
        let mut sent = vec![0; self.case.receivers + 1];
        for node in running {
            if let Some(sent) = sent.get_mut(node.number) {
                *sent = node.sent_bytes();
            }
        }
        let seconds = started.elapsed().as_secs_f64();
        ProgressSample { seconds, held: (1..=self.case.receivers).map(held).collect(), sent }
    }

    /// Adds the payload that the nodes report to `run`.
    fn collect_byte_counts(&self, lines: &Receiver<OutputLine>, run: &mut BenchRun, nodes: usize) {
        let mut reports = 0;
        let mut downloaded = 0_u64;
        let deadline = Instant::now() + STEP_TIMEOUT;
        while reports < nodes && Instant::now() < deadline {
            let Ok((number, Message::Moved { sent, received })) = lines.recv_timeout(POLL_INTERVAL) else {
                continue;
            };
            reports += 1;
            match number {
                0 => run.publisher_payload_bytes = Some(sent),
                _ if number <= self.case.healthy_receivers() => downloaded += received,
                _ => {}
            }
        }
        if reports == nodes {
            run.duplicate_bytes =
                Some(downloaded.saturating_sub(self.case.bytes * self.case.healthy_receivers() as u64));
        }
    }

    /// Checks every healthy receiver's copy against the blob's digest.
    fn verify_downloads(&self) -> anyhow::Result<()> {
        if !self.contender.stores_blob() {
            return Ok(());
        }
        for number in 1..=self.case.healthy_receivers() {
            let directory = self.paths.directory(number);
            let mut has_blob = false;
            each_file(&directory, &mut |path, metadata| {
                has_blob |= metadata.len() == self.case.bytes && digest_of(path) == Some(self.blob);
            });
            if !has_blob {
                bail!("node {number} does not hold the blob");
            }
        }
        Ok(())
    }
}

/// The time that all CPUs have spent since boot.
#[derive(Clone, Copy)]
struct CpuTicks {
    total: u64,
    idle: u64,
}

fn machine_ticks() -> Option<CpuTicks> {
    let stat = fs::read_to_string("/proc/stat").ok()?;
    // After `cpu` come user, nice, system, idle, iowait, irq, softirq and steal.
    let fields = stat.lines().next()?.split_whitespace().skip(1).take(8);
    let ticks: Vec<u64> = fields.filter_map(|field| field.parse().ok()).collect();
    let [_, _, _, idle, iowait, ..] = ticks[..] else { return None };
    Some(CpuTicks { total: ticks.iter().sum(), idle: idle + iowait })
}

#[expect(clippy::cast_precision_loss, reason = "only displayed")]
fn busy_between(before: CpuTicks, after: CpuTicks) -> f64 {
    let total = after.total.saturating_sub(before.total).max(1);
    let idle = after.idle.saturating_sub(before.idle);
    1.0 - idle as f64 / total as f64
}

#[expect(clippy::cast_precision_loss, reason = "only displayed")]
fn seconds_between(from_ns: u128, to_ns: u128) -> f64 {
    to_ns.saturating_sub(from_ns) as f64 / 1e9
}

/// Allocated size of the directory's largest file. Clients write into a sparse file.
fn allocated_bytes(directory: &Path) -> u64 {
    let mut most = 0;
    each_file(directory, &mut |_, metadata| most = most.max(metadata.blocks() * 512));
    most
}

fn each_file(directory: &Path, visit: &mut impl FnMut(&Path, &fs::Metadata)) {
    let Ok(entries) = fs::read_dir(directory) else { return };
    for entry in entries.flatten() {
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => each_file(&entry.path(), visit),
            Ok(metadata) => visit(&entry.path(), &metadata),
            Err(_) => {}
        }
    }
}

fn digest_of(path: &Path) -> Option<Digest> {
    let mut hasher = blake3::Hasher::new();
    hasher.update_reader(File::open(path).ok()?).ok()?;
    Some(Digest(*hasher.finalize().as_bytes()))
}
