//! The things that can be measured.

use std::fmt;

use wincode::{SchemaRead, SchemaWrite};

use crate::bounds::{METRIC_TEXT_MAX, NAME_MAX};
use crate::trust::probe::{Probe, ProbeAction};

/// Millionths of a metric's [`Unit`].
pub type Value = i64;
pub const ONE: Value = 1_000_000;

/// Each variant names the [`Sample`](super::Sample) that a driver delivers for it, if that is not `Level`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, SchemaRead, SchemaWrite)]
pub enum Metric {
    /// `Share`: requests that were answered with a server error.
    ErrorRatio,
    /// `Histogram`: the time of requests, at this quantile in thousandths.
    Latency(u16),
    /// `Mean`: the time of requests.
    LatencyMean,
    /// Per second.
    Requests,
    /// Of the instance that is nearest to its limit, or without a limit of the machine's memory.
    Memory,
    /// Of the largest instance.
    MemoryBytes,
    /// Of the instances' limit, or without a limit of the machine's cores.
    Cpu,
    /// How full the file system with the component's state is.
    Disk,
    /// Since the version started.
    Restarts,
    /// Established TCP connections to its ports.
    Connections,
    /// `Mean`: the time of probes that passed.
    ProbeLatency,
    /// In a row.
    FailedProbes,
    /// Series of the component's endpoint, summed: a gauge's level, a counter's rate per second, and of a histogram or
    /// summary the `Mean`, or with a quantile (in thousandths) the `Histogram`.
    Exposed { selector: String, quantile: Option<u16> },
    /// The number that a command prints.
    Command { name: String, command: Vec<String> },
    /// The result of a PromQL query.
    Query { name: String, query: String },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// [`ONE`] is 100 %.
    Share,
    Seconds,
    Bytes,
    /// A count, or a unit that only the component knows.
    Plain,
}

impl Metric {
    /// Those whose name alone says what they are.
    pub(super) const NAMED: [(&'static str, Self); 11] = [
        ("error_ratio", Self::ErrorRatio),
        ("latency_mean", Self::LatencyMean),
        ("requests", Self::Requests),
        ("memory", Self::Memory),
        ("memory_bytes", Self::MemoryBytes),
        ("cpu", Self::Cpu),
        ("disk", Self::Disk),
        ("restarts", Self::Restarts),
        ("connections", Self::Connections),
        ("probe_latency", Self::ProbeLatency),
        ("failed_probes", Self::FailedProbes),
    ];

    pub fn unit(&self) -> Unit {
        match self {
            Self::ErrorRatio | Self::Memory | Self::Cpu | Self::Disk => Unit::Share,
            Self::Latency(_) | Self::LatencyMean | Self::ProbeLatency => Unit::Seconds,
            Self::MemoryBytes => Unit::Bytes,
            _ => Unit::Plain,
        }
    }

    /// In thousandths.
    pub fn quantile(&self) -> Option<u16> {
        match self {
            Self::Latency(quantile) => Some(*quantile),
            Self::Exposed { quantile, .. } => *quantile,
            _ => None,
        }
    }

    /// Whether it sums up single requests, so that a few of them say little.
    pub fn is_of_requests(&self) -> bool {
        matches!(self, Self::ErrorRatio | Self::LatencyMean) || self.quantile().is_some()
    }

    /// Whether it is read from the component's metrics endpoint.
    pub fn is_from_endpoint(&self) -> bool {
        self.is_of_requests() || matches!(self, Self::Requests | Self::Exposed { .. })
    }

    pub(super) fn is_valid(&self) -> bool {
        let is_text = |text: &str, max| (1..=max).contains(&text.len()) && !text.contains(char::is_control);
        self.quantile().is_none_or(|quantile| (1..1000).contains(&quantile))
            && match self {
                Self::Exposed { selector, .. } => is_text(selector, METRIC_TEXT_MAX),
                Self::Command { name, command } => {
                    let probe = Probe::new(ProbeAction::Exec { command: command.clone() });
                    is_text(name, NAME_MAX) && probe.check().is_ok()
                }
                Self::Query { name, query } => {
                    is_text(name, NAME_MAX)
                        && is_text(&query.replace(['\n', '\r', '\t'], " "), METRIC_TEXT_MAX)
                }
                _ => true,
            }
    }
}

/// `p95`, `p99.9`.
pub(super) fn percentile(quantile: u16) -> String {
    match quantile % 10 {
        0 => format!("p{}", quantile / 10),
        tenths => format!("p{}.{tenths}", quantile / 10),
    }
}

/// Its name in a plan.
impl fmt::Display for Metric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Latency(quantile) => write!(f, "latency_{}", percentile(*quantile)),
            Self::Exposed { selector, quantile: Some(quantile) } => {
                write!(f, "{} of {selector}", percentile(*quantile))
            }
            Self::Exposed { selector: name, .. } | Self::Command { name, .. } | Self::Query { name, .. } => {
                f.write_str(name)
            }
            _ => f.write_str(
                Self::NAMED.iter().find(|(_, metric)| metric == self).map_or("", |(name, _)| name),
            ),
        }
    }
}
