//! Health probes for the release that runs on this node.
//!
//! [`Monitor::start`] runs a component's probes with Kubernetes semantics (initial delay, period, timeout, success and
//! failure thresholds). It sends a [`HealthReport`](groundswell_protocol::facts::health::HealthReport) whenever the
//! health changes, a probe begins to fail or the process is restarted, and with fresh numbers every second, or every ten
//! while it rests.
//!
//! - One failing probe means `Unhealthy`; `Healthy` needs all to pass; `Unknown` means a threshold is not reached yet.
//! - Probes connect only to the service's address on this machine. Redirects are followed only there, and the final
//!   response counts; a redirect to another host passes with a note.
//! - The service is untrusted: responses, output and notes are bounded. A command and its descendants are killed on
//!   timeout or when the monitor is dropped.
//! - Without configured probes, a component with a process gets a `process` probe; one without is healthy at once.
//!
//! The core acts on the reports and `service` restarts processes. `groundswell_measuring` takes the counts of attempts.

mod counts;
mod endpoint;
mod exec;
mod http;
mod monitor;
mod note;
mod process;
mod tally;

pub use counts::{ProbeCounts, ProbeLog};
pub use exec::read_output;
pub use monitor::{Monitor, ProbeTarget};
pub use note::note;

#[cfg(test)]
mod tests;
