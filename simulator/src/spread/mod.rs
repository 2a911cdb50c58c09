//! Simulates one blob spreading from a publisher to a fleet, using the agent's own `groundswell_protocol::transfer`.
//!
//! [`play`] turns a [`Plan`] into a [`SpreadOutcome`], deterministically. The event loop is in `run`.
//!
//! It models each machine's uplink as a fair queue, per-pair latency, a round trip to connect, the size of every
//! message and optionally a limited link into each site. It ignores packet headers and loss, CPU, disks and machines'
//! downlinks. So any gap to the lower bound is due to the protocol's decisions.

mod churn;
mod content;
mod machine;
mod run;
#[cfg(test)]
mod tests;
mod topology;
mod uplink;

use serde::Serialize;

/// Excludes the publisher.
pub const NODES_MAX: u32 = 100_000;

pub const SITES_MAX: u32 = 1_000;

/// Parameters of a run.
#[derive(Clone, Debug, Serialize)]
pub struct Plan {
    /// Downloading machines, 1 to [`NODES_MAX`], excluding the publisher.
    pub nodes: u32,
    /// Size of the blob.
    pub bytes: u64,
    /// Each machine's uplink in bytes/s. At least 1.
    pub upload: u64,
    /// Mean one-way latency.
    pub latency_micros: u64,
    /// Mean one-way latency within a site.
    pub inside_micros: u64,
    /// Sites of equal size; 0 for none. The publisher is in none of them.
    pub sites: u32,
    /// Whether machines know their site.
    pub labelled: bool,
    /// Bandwidth into each site in bytes/s. `None` for unlimited.
    pub site_line: Option<u64>,
    /// Machines that leave in a minute, in thousandths of all.
    pub churn_permille: u32,
    pub seed: u64,
}

impl Default for Plan {
    /// A hundred machines of 4 MiB/s, 10 ms from each other and 1 ms within a site; no sites, nobody leaves.
    fn default() -> Self {
        Self {
            nodes: 100,
            bytes: 16 << 20,
            upload: 4 << 20,
            latency_micros: 10_000,
            inside_micros: 1_000,
            sites: 0,
            labelled: true,
            site_line: None,
            churn_permille: 0,
            seed: 1,
        }
    }
}

impl Plan {
    /// Lower bound on the completion time. The publisher must send each byte once, all uplinks together must carry
    /// every copy, and each byte must enter each site once.
    pub fn bound_micros(&self) -> u64 {
        let micros = |bytes: u128, rate: u64| bytes * 1_000_000 / u128::from(rate.max(1));
        let once = micros(u128::from(self.bytes), self.upload);
        let all = once * u128::from(self.nodes) / (u128::from(self.nodes) + 1);
        let enters = self.site_line.filter(|_| self.sites > 0);
        let enters = enters.map_or(0, |line| micros(u128::from(self.bytes), line));
        u64::try_from(once.max(all).max(enters)).unwrap_or(u64::MAX)
    }

    /// The command line that reproduces this run.
    pub fn command(&self) -> String {
        let mut text = format!(
            "swell-sim spread --nodes {} --bytes {}B --upload {}B --latency {}us --seed {}",
            self.nodes, self.bytes, self.upload, self.latency_micros, self.seed
        );
        if self.sites > 0 {
            text.push_str(&format!(" --sites {} --inside {}us", self.sites, self.inside_micros));
            if !self.labelled {
                text.push_str(" --unlabelled");
            }
            if let Some(line) = self.site_line {
                text.push_str(&format!(" --site-line {line}B"));
            }
        }
        if self.churn_permille > 0 {
            text.push_str(&format!(" --churn {}‰", self.churn_permille));
        }
        text
    }
}

/// Results of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SpreadOutcome {
    /// Completion time of the slowest machine, excluding its time offline.
    pub micros: u64,
    pub median_micros: u64,
    /// See [`Plan::bound_micros`].
    pub bound_micros: u64,
    /// Payload that the publisher sent.
    pub publisher_bytes: u64,
    /// Duplicate payload, over all machines.
    pub wasted_bytes: u64,
    /// Bytes other than payload, over all machines.
    pub message_bytes: u64,
    /// Payload that came into each site from outside.
    pub entered: Vec<u64>,
    pub departures: u64,
    pub events: u64,
    /// Hash of the time, sender and receiver of every piece delivered.
    pub fingerprint: u64,
}

impl SpreadOutcome {
    /// Time over bound, in thousandths.
    pub fn ratio_permille(&self) -> u64 {
        self.micros.saturating_mul(1000) / self.bound_micros.max(1)
    }

    /// The most copies of a blob of `bytes` that entered any one site, in thousandths.
    pub fn copies_permille(&self, bytes: u64) -> u64 {
        self.entered.iter().max().map_or(0, |most| most.saturating_mul(1000) / bytes.max(1))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpreadError {
    #[error("invalid plan: {0}")]
    InvalidPlan(String),
    /// The run hit its time limit or ran out of events.
    #[error("{left} machines lack some of the blob after {milliseconds} ms")]
    Stalled {
        /// Incomplete machines.
        left: u32,
        milliseconds: u64,
    },
}

/// Runs a plan to completion. `watch` is called periodically with the progress in thousandths.
pub fn play(plan: &Plan, watch: &mut dyn FnMut(u64)) -> Result<SpreadOutcome, SpreadError> {
    let refuse = |what: &str| Err(SpreadError::InvalidPlan(what.to_owned()));
    if plan.nodes == 0 || plan.nodes > NODES_MAX {
        return refuse("there must be 1 to 100,000 machines");
    }
    if plan.bytes == 0 || plan.bytes > groundswell_protocol::transfer::BLOB_BYTES_MAX {
        return refuse("the blob must be 1 byte to 4 GiB");
    }
    if plan.upload == 0 || plan.site_line == Some(0) {
        return refuse("bandwidth must be at least 1 byte/s");
    }
    if plan.sites > SITES_MAX || plan.sites > plan.nodes {
        return refuse("there may be at most 1,000 sites, each with at least one machine");
    }
    run::SpreadRun::new(plan).play(watch)
}
