//! Measures transfers. `commands` prints the results.
//!
//! - [`run`]: swarm transfers, compared with other clients on the same network of namespaces
//! - [`measure_cost`]: how the cost of a release grows with its size
//! - [`measure_cap_accuracy`]: accuracy of the upload cap
//! - [`measure_background_limit`]: effect on other traffic on the uplink
//!
//! `network` builds namespaces with capped links. `runner` runs one [`Contender`] on one [`Case`] and verifies the
//! downloads. `node` is our own node process; `tracker` and `torrent` support the BitTorrent clients. Everything is
//! cleaned up afterwards, even after an interrupt.

mod background_limit;
mod caps;
mod case;
mod chart;
mod contender;
mod foreground;
mod network;
mod node;
mod processes;
mod runner;
mod scale;
mod torrent;
mod tracker;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use anyhow::{Context as _, bail};
use groundswell_protocol::digest::Digest;
use serde::Serialize;

pub(crate) use background_limit::{
    BackgroundLimitOptions, BackgroundLimitReport, PhaseResult, measure_background_limit,
};
pub(crate) use caps::{CapAccuracy, measure_cap_accuracy};
pub(crate) use case::{CAP, Case};
pub(crate) use chart::draw;
pub(crate) use contender::Contender;
pub(crate) use node::run as run_node;
pub(crate) use runner::BenchRun;
pub(crate) use scale::{Cost, Workload, measure_cost};

use contender::RunPaths;
use runner::Runner;

use groundswell_release::problem::Problem;

/// The error that benchmarks return when a signal stops them.
pub(crate) fn interrupted() -> Problem {
    Problem::local("the measurement was not finished", "it was interrupted", "run it again for a result")
}

pub(crate) struct Options {
    pub cases: Vec<Case>,
    /// Contenders to compare with.
    pub against: Vec<Contender>,
    /// Runs per case and contender.
    pub runs: u32,
    /// Scratch space for blobs. Use a RAM disk to exclude disk speed.
    pub directory: PathBuf,
    /// This program, which the nodes run.
    pub program: PathBuf,
    /// Run our link over TCP instead of QUIC.
    pub tcp: bool,
    /// Connect our nodes before timing starts, as in a running fleet.
    pub warm: bool,
}

/// All runs of one contender on one case.
#[derive(Debug, Serialize)]
pub(crate) struct ContenderResult {
    pub case: Case,
    pub contender: Contender,
    /// Lower bound on transfer time; `None` without caps.
    pub bound_seconds: Option<f64>,
    /// The size of the blob.
    pub bytes: u64,
    /// Successful runs, in order.
    pub runs: Vec<BenchRun>,
    /// Error messages of failed runs.
    pub failures: Vec<String>,
}

/// How one figure varied over the runs.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Spread {
    pub min: f64,
    pub median: f64,
    pub max: f64,
}

impl ContenderResult {
    /// Time until the last node had the complete blob.
    #[must_use]
    pub(crate) fn seconds(&self) -> Option<Spread> {
        spread(self.runs.iter().map(|run| run.seconds))
    }

    /// Transfer time as a multiple of the lower bound.
    #[must_use]
    pub(crate) fn ratio(&self) -> Option<Spread> {
        let bound = self.bound_seconds?;
        spread(self.runs.iter().map(|run| run.seconds / bound))
    }

    /// Payload sent by the publisher, as a multiple of the blob size.
    #[must_use]
    pub(crate) fn publisher_payload(&self) -> Option<Spread> {
        spread(self.runs.iter().filter_map(|run| Some(ratio(run.publisher_payload_bytes?, self.bytes))))
    }

    /// Bytes sent by the publisher including headers, as a multiple of the blob size.
    #[must_use]
    pub(crate) fn publisher_wire(&self) -> Option<Spread> {
        spread(self.runs.iter().map(|run| ratio(run.publisher_wire_bytes, self.bytes)))
    }

    /// Payload received twice, as a fraction of the payload needed.
    #[must_use]
    pub(crate) fn duplicates(&self) -> Option<Spread> {
        let needed = self.bytes * self.case.healthy_receivers() as u64;
        spread(self.runs.iter().filter_map(|run| Some(ratio(run.duplicate_bytes?, needed))))
    }

    /// Mean uplink utilisation of the nodes; the median over all runs.
    #[must_use]
    pub(crate) fn uplinks_used(&self) -> Option<f64> {
        let mean = |run: &BenchRun| {
            let used = run.uplinks_used(&self.case);
            let nodes = u32::try_from(used.len()).ok().filter(|nodes| *nodes > 0)?;
            Some(used.iter().sum::<f64>() / f64::from(nodes))
        };
        spread(self.runs.iter().filter_map(mean)).map(|used| used.median)
    }

    /// CPU seconds per GiB received.
    #[must_use]
    pub(crate) fn cpu_per_gib(&self) -> Option<Spread> {
        let gib = ratio(self.bytes * self.case.receivers as u64, 1 << 30);
        spread(self.runs.iter().map(|run| run.cpu_seconds / gib))
    }
}

#[expect(clippy::cast_precision_loss, reason = "only displayed")]
fn ratio(part: u64, whole: u64) -> f64 {
    part as f64 / whole as f64
}

fn spread(figures: impl Iterator<Item = f64>) -> Option<Spread> {
    let mut figures: Vec<f64> = figures.collect();
    figures.sort_by(f64::total_cmp);
    let min = *figures.first()?;
    let max = *figures.last()?;
    let median = f64::midpoint(figures[figures.len() / 2], figures[(figures.len() - 1) / 2]);
    Some(Spread { min, median, max })
}

/// Measures every contender on every case. Runs are interleaved so that noise affects all contenders alike.
///
/// A failed run is recorded in the results. Only a setup failure or an interrupt returns an error.
pub(crate) fn run(
    options: &Options,
    stop: &AtomicBool,
    progress: &dyn Fn(&str),
) -> anyhow::Result<Vec<ContenderResult>> {
    let work = tempfile::Builder::new().prefix("swell-bench-").tempdir_in(&options.directory);
    let work = work.with_context(|| format!("cannot create a folder in {}", options.directory.display()))?;
    let contenders: Vec<Contender> =
        [Contender::Swell].into_iter().chain(options.against.iter().copied()).collect();

    let mut results = Vec::new();
    for case in &options.cases {
        let file = work.path().join("blob");
        let torrent = work.path().join("blob.torrent");
        let blob = write_blob(&file, case.bytes).context("cannot write the blob")?;
        let metainfo = torrent::metainfo(&file).and_then(|metainfo| fs::write(&torrent, metainfo));
        metainfo.context("cannot write the metainfo")?;

        let first_of_case = results.len();
        results.extend(contenders.iter().map(|contender| ContenderResult {
            case: case.clone(),
            contender: *contender,
            bound_seconds: case.bound_seconds(),
            bytes: case.bytes,
            runs: Vec::new(),
            failures: Vec::new(),
        }));

        for number in 1..=options.runs {
            for measured in &mut results[first_of_case..] {
                progress(&format!("{case}: {}, run {number} of {}", measured.contender.name(), options.runs));
                let nodes = work.path().join("nodes");
                let paths =
                    RunPaths { program: &options.program, work: &nodes, file: &file, torrent: &torrent };
                let runner = Runner {
                    case,
                    contender: measured.contender,
                    paths,
                    blob,
                    tcp: options.tcp,
                    warm: options.warm,
                    stop,
                };
                match runner.run() {
                    Ok(run) => measured.runs.push(run),
                    Err(_) if stop.load(std::sync::atomic::Ordering::Relaxed) => {
                        bail!("interrupted");
                    }
                    Err(why) => measured.failures.push(format!("{why:#}")),
                }
            }
        }
    }
    Ok(results)
}

/// Writes deterministic, incompressible data.
fn write_blob(path: &Path, bytes: u64) -> io::Result<Digest> {
    let mut source = blake3::Hasher::new().update(b"swell bench").finalize_xof();
    let mut file = fs::File::create(path)?;
    io::copy(&mut io::Read::take(&mut source, bytes), &mut file)?;
    let mut hasher = blake3::Hasher::new();
    hasher.update_reader(fs::File::open(path)?)?;
    Ok(Digest(*hasher.finalize().as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_of_an_even_count_is_the_midpoint() {
        let of = |figures: &[f64]| spread(figures.iter().copied());
        assert_eq!(of(&[]), None);
        assert_eq!(of(&[3.0, 1.0]), Some(Spread { min: 1.0, median: 2.0, max: 3.0 }));
        assert_eq!(of(&[5.0, 1.0, 2.0]), Some(Spread { min: 1.0, median: 2.0, max: 5.0 }));
    }
}
