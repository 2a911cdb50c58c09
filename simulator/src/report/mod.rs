//! The outcome of a run: counters, violations, exit code and text summary.

pub mod kinds;
pub mod narrator;
pub mod page;
pub mod trace;
pub mod traffic;

use std::fmt::Write as _;

use groundswell_protocol::facts::StopReason;
use serde::Serialize;

use crate::checkers::impossible::Impossible;
use crate::checkers::{Property, Violation};
use crate::costs::NetworkCosts;
use kinds::EventCounts;
use traffic::{LinkStats, PayloadTraffic};

#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct RunCounters {
    /// Events taken from the queue.
    pub happenings: u64,
    /// Events by kind.
    pub kinds: EventCounts,
    /// Inputs that cores handled.
    pub inputs: u64,
    /// Frames sent, including gossip copies.
    pub frames: u64,
    pub frame_bytes: u64,
    /// Bytes of releases that were fetched.
    pub payload_bytes: u64,
    /// Payload bytes sent by the publisher.
    pub publisher_bytes: u64,
    /// Payload bytes that crossed a zone boundary.
    pub crossed_bytes: u64,
    /// Payload bytes sent by the busiest machine.
    pub most_sent_bytes: u64,
    /// Frames by their fate in transit.
    pub way: LinkStats,
    /// Gossiped frames that were new to their recipient.
    pub first_copies: u64,
    /// Total hops of all first copies.
    pub hops: u64,
    /// Most hops of any first copy.
    pub hops_max: u64,
    /// First copies received directly from their origin.
    pub straight: u64,
    /// Mesh neighbours at the end, summed over all machines.
    pub mesh_neighbours: u64,
    /// Gossiped frames that a machine had already.
    pub duplicates: u64,
    /// Frames not sent because the neighbour had already reported having them.
    pub not_wanted: u64,
    /// Frames that a machine asked for after they were announced to it.
    pub asked_for: u64,
    /// Signature checks requested.
    pub signatures_asked: u64,
    /// Signature checks actually computed.
    pub signatures_verified: u64,
    /// Bytes of the votes that the busiest machine signed.
    pub most_vote_bytes: u64,
    /// Commits to disks.
    pub commits: u64,
    /// Frames or facts that cores refused.
    pub refusals: u64,
    /// Send rate per machine after the fleet settled.
    pub idle_bytes_per_second: u64,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Wave {
    /// Ranks that it opened.
    pub nodes: u32,
    /// Milliseconds until the next opening.
    pub milliseconds: u64,
}

/// Moments of the goal release, in virtual milliseconds.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct ReleaseTimes {
    /// Some machine measured it for the first time.
    pub first_measured_ms: Option<u64>,
    /// Some machine first knew it to be done or stopped.
    pub ended_ms: Option<u64>,
    /// The last machine that went back from it had done so.
    pub last_back_ms: Option<u64>,
}

/// How far the latest kill of a flag got.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct KillSpread {
    pub counter: u32,
    pub at_ms: u64,
    /// Those that have it.
    pub machines: u32,
    pub last_after_ms: u64,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct ReplicaFigures {
    /// Updates do not count.
    pub started: u32,
    /// The longest time for which a component had fewer than wanted, to the second.
    pub longest_short_ms: u64,
}

/// What became of a published release.
#[derive(Clone, Debug, Serialize)]
pub struct ReleaseOutcome {
    pub version: String,
    pub ending: Option<String>,
    /// Virtual time at which some machine first knew that.
    pub ended_ms: Option<u64>,
    /// Machines that ever ran it.
    pub exposed: usize,
}

#[derive(Clone, Debug, Serialize)]
pub struct Outcome {
    /// The scenario's name.
    pub scenario: String,
    /// The scenario's description.
    pub about: String,
    pub nodes: u32,
    pub seed: u64,
    /// How the goal release ended; `None` if it did not.
    pub ending: Option<String>,
    /// Virtual time at the end.
    pub virtual_ms: u64,
    /// Virtual time at which all machines had settled.
    pub settled_ms: Option<u64>,
    pub times: ReleaseTimes,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kill: Option<KillSpread>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<ReplicaFigures>,
    /// `None` if the fleet was taken to be fully linked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<NetworkCosts>,
    pub releases: Vec<ReleaseOutcome>,
    /// Waits that wall clocks jumped over. No virtual time includes them.
    pub skipped_ms: u64,
    /// The reason that most jurors gave for stopping it.
    pub stop_reason: Option<StopReason>,
    /// Machines that ever ran the release.
    pub exposed: u32,
    /// Machines that end on a broken release which reports itself healthy.
    pub unnoticed: u32,
    /// Machines on which the release failed, and which kept the previous version although the rollout is done.
    pub left_behind: u32,
    pub waves: Vec<Wave>,
    pub counters: RunCounters,
    /// Payload bytes by sender and receiver; too large for the summary.
    #[serde(skip)]
    pub traffic: PayloadTraffic,
    /// Digest of everything that happened: equal for equal seeds.
    pub fingerprint: String,
    /// Why the scenario made progress impossible, if it did. This is not a violation.
    pub impossible: Option<Impossible>,
    pub violations: Vec<Violation>,
    /// The command that repeats the run.
    pub again: String,
    /// Real time taken; not part of the fingerprint.
    pub real_ms: u64,
}

/// Exit code: every property held.
pub const EXIT_OK: u8 = 0;
/// Exit code: a safety property was violated.
pub const EXIT_UNSAFE: u8 = 1;
/// Exit code: wrong usage, or a file that cannot be used.
pub const EXIT_USAGE: u8 = 2;
/// Exit code: a liveness property was violated.
pub const EXIT_STUCK: u8 = 3;
/// Exit code: the core panicked.
pub const EXIT_CRASHED: u8 = 4;
/// Exit code: two runs of one seed differed.
pub const EXIT_DIFFERS: u8 = 5;

impl Outcome {
    pub fn exit_code(&self) -> u8 {
        if self.violations.iter().any(|v| v.property.is_safety()) {
            EXIT_UNSAFE
        } else if self.violations.is_empty() {
            EXIT_OK
        } else {
            EXIT_STUCK
        }
    }

    pub fn summary(&self) -> String {
        let mut text = String::new();
        let seconds = |ms: u64| format!("{}.{:01} s", ms / 1000, ms % 1000 / 100);
        let nodes = u64::from(self.nodes.max(1));
        let rate = self.counters.happenings.saturating_mul(1000) / self.real_ms.max(1);
        let settled = self.settled_ms.map_or("never".to_owned(), seconds);
        let ending = self.ending.as_deref().unwrap_or("not ended");
        let exposed = self.exposed;
        let waves: Vec<String> =
            self.waves.iter().map(|w| format!("{} in {}", w.nodes, seconds(w.milliseconds))).collect();
        let _ = writeln!(text, "{}: {}", self.scenario, self.about);
        let behind = match self.left_behind {
            0 => String::new(),
            behind => format!(", {behind} failed and stayed behind"),
        };
        let unnoticed = match self.unnoticed {
            0 => String::new(),
            broken => format!(", {broken} are broken but report healthy"),
        };
        let of = self.nodes;
        let _ = writeln!(
            text,
            "  release    {ending}; {exposed} of {of} machines ran it{behind}{unnoticed}; settled {settled}"
        );
        if let Some(ReplicaFigures { started, longest_short_ms }) = self.replicas {
            let _ = writeln!(
                text,
                "  replicas   {started} started; too few for {} s at most",
                longest_short_ms / 1000
            );
        }
        if let Some(KillSpread { machines, last_after_ms, .. }) = self.kill {
            let _ = writeln!(text, "  kill       on {machines} of {of} machines after {last_after_ms} ms");
        }
        let _ = writeln!(
            text,
            "  waves      {}",
            if waves.is_empty() { "none".to_owned() } else { waves.join(", ") }
        );
        let _ = writeln!(
            text,
            "  time       {} virtual, {} real, {} events ({rate}/s)",
            seconds(self.virtual_ms),
            seconds(self.real_ms),
            self.counters.happenings
        );
        let _ = writeln!(
            text,
            "  a machine  {} B frames, {} B payload, {} commits; idle {} B/s",
            self.counters.frame_bytes / nodes,
            self.counters.payload_bytes / nodes,
            self.counters.commits / nodes,
            self.counters.idle_bytes_per_second
        );
        if let Some(network) = &self.network {
            let _ = write!(text, "{network}");
        }
        if self.skipped_ms > 0 {
            let _ =
                writeln!(text, "  skipped    {} of waits for windows and soaks", seconds(self.skipped_ms));
        }
        if let (2.., Some(last)) =
            (self.releases.len(), self.releases.iter().filter_map(|one| one.ended_ms).max())
        {
            let count = |how| self.releases.iter().filter(|one| one.ending.as_deref() == Some(how)).count();
            let all = self.releases.len();
            let done = count("done");
            let stopped = count("stopped");
            let _ = writeln!(
                text,
                "  releases   {all}: {done} done, {stopped} stopped, the last at {}",
                seconds(last)
            );
        }
        let _ = writeln!(text, "  checks     {}", self.check_results());
        if let Some(why) = &self.impossible {
            let _ = writeln!(text, "  impossible {why}");
        }
        for violation in &self.violations {
            let machine = violation.machine.map_or(String::new(), |n| format!(" machine {n}"));
            let at = seconds(violation.at_ms);
            let _ =
                writeln!(text, "  VIOLATION  {:?} at {at}{machine}: {}", violation.property, violation.what);
        }
        let _ = writeln!(text, "  again      {}  (fingerprint {})", self.again, self.fingerprint);
        text
    }

    fn check_results(&self) -> String {
        let violated = |p: &Property| self.violations.iter().any(|v| v.property == *p);
        let text: Vec<String> = Property::OF_SCENARIOS
            .iter()
            .map(|p| if violated(p) { format!("{p:?} VIOLATED") } else { format!("{p:?} ok") })
            .collect();
        text.join(", ")
    }
}
