//! Checks the demo's measurements against its pass criteria, which the report calls promises.

use groundswell_units::formatting::bytes;
use serde::Serialize;

use super::json::{DemoReport, ReleaseOutcome, ReleaseReport};

/// Copies of the payload that the publisher's agent may send.
const PUBLISHER_COPIES_MAX: u64 = 2;
/// The payload is rounded up to whole pieces.
const PIECE_BYTES: u64 = 64 * 1024;
/// From publishing to the last confirmation, in a fleet of up to [`SMALL_FLEET`] nodes.
const RELEASE_SECONDS_MAX: f64 = 20.0;
/// The largest fleet for which the release and demo durations are checked.
const SMALL_FLEET: usize = 12;
/// From the first failed probe until that node has reverted.
const REVERT_SECONDS_MAX: f64 = 1.0;
/// From the first failed probe until all nodes have reverted and the release is stopped.
const ROLLBACK_SECONDS_MAX: f64 = 8.0;
/// From killing the leader to the next leader's proposal.
const FAILOVER_SECONDS_MAX: f64 = 5.0;
/// Private memory of an agent without a live rollout.
const IDLE_BYTES_MAX: u64 = 32_000_000;
const DEMO_SECONDS_MAX: f64 = 90.0;

/// A pass criterion and its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Promise {
    pub(super) what: String,
    /// The bound, formatted for display.
    pub(super) promised: String,
    pub(super) measured: String,
    pub(super) kept: bool,
}

/// Properties of the run that decide which promises apply.
#[derive(Clone, Copy, Debug)]
pub(super) struct RunConditions {
    /// Nodes that may run a bad release: one, or two if a single faulty node must not be able to stop it.
    pub(super) exposed_max: usize,
    pub(super) leader_killed: bool,
    /// False for user-supplied trees, whose rollout time is unpredictable.
    pub(super) builtin_trees: bool,
}

/// Judges each promise that applies to this run. Version 3.0 is the bad release.
pub(super) fn evaluate(report: &DemoReport, conditions: RunConditions) -> Vec<Promise> {
    let mut promises = Vec::new();
    let timed = conditions.builtin_trees && report.nodes <= SMALL_FLEET;
    for release in &report.releases {
        match release.version.as_str() {
            "3.0" => evaluate_bad_release(release, conditions, &mut promises),
            "2.0" => {
                evaluate_good_release(release, report.nodes, &mut promises);
                if timed {
                    promises.push(time_promise(
                        "2.0 from its hand-over to the last node's confirmation",
                        RELEASE_SECONDS_MAX,
                        release.seconds,
                    ));
                }
            }
            _ => evaluate_good_release(release, report.nodes, &mut promises),
        }
    }
    if conditions.leader_killed {
        let seconds = report.leader_failover_seconds;
        promises.push(time_promise("a killed leader is replaced", FAILOVER_SECONDS_MAX, seconds));
    }
    promises.push(Promise {
        what: "memory of an idle agent, without its shared code".to_owned(),
        promised: format!("under {}", bytes(IDLE_BYTES_MAX)),
        measured: bytes(report.agent_idle_private_bytes_max),
        kept: (1..IDLE_BYTES_MAX).contains(&report.agent_idle_private_bytes_max),
    });
    if timed {
        promises.push(time_promise("the whole demo", DEMO_SECONDS_MAX, Some(report.seconds)));
    }
    promises
}

fn evaluate_good_release(release: &ReleaseReport, nodes: usize, promises: &mut Vec<Promise>) {
    let version = &release.version;
    promises.push(Promise {
        what: format!("{version} completes"),
        promised: format!("on {nodes} of {nodes} nodes"),
        measured: format!("{}, ran on {}", describe_outcome(release.outcome), release.nodes_exposed),
        kept: release.outcome == ReleaseOutcome::Completed,
    });
    if release.requests_served + release.requests_failed > 0 {
        promises.push(Promise {
            what: format!("no request fails during {version}"),
            promised: "0 failed".to_owned(),
            measured: describe_failures(release.requests_failed, release),
            kept: release.requests_failed == 0,
        });
    }
    let payload = release.delta_bytes.unwrap_or(release.full_bytes).div_ceil(PIECE_BYTES) * PIECE_BYTES;
    promises.push(Promise {
        what: format!("the publisher's agent sends few copies of {version}"),
        promised: format!("at most {PUBLISHER_COPIES_MAX} x {}", bytes(payload)),
        measured: bytes(release.publisher_bytes),
        kept: release.publisher_bytes <= payload * PUBLISHER_COPIES_MAX,
    });
}

fn evaluate_bad_release(release: &ReleaseReport, conditions: RunConditions, promises: &mut Vec<Promise>) {
    let version = &release.version;
    promises.push(Promise {
        what: format!("{version} is caught and rolled back"),
        promised: format!("at most {} nodes ever run it", conditions.exposed_max),
        measured: format!("{}, ran on {}", describe_outcome(release.outcome), release.nodes_exposed),
        kept: release.outcome == ReleaseOutcome::RolledBack
            && (1..=conditions.exposed_max).contains(&release.nodes_exposed),
    });
    promises.push(time_promise(
        "from the first failing probe to that node being back",
        REVERT_SECONDS_MAX,
        release.revert_seconds,
    ));
    promises.push(time_promise(
        "from there to every node back and the release stopped",
        ROLLBACK_SECONDS_MAX,
        release.rollback_seconds,
    ));
    if release.requests_served + release.requests_failed > 0 {
        promises.push(Promise {
            what: format!("no request fails where {version} never ran"),
            promised: "0 failed".to_owned(),
            measured: describe_failures(release.requests_failed_elsewhere, release),
            kept: release.requests_failed_elsewhere == 0,
        });
    }
}

pub(super) fn describe_outcome(outcome: ReleaseOutcome) -> &'static str {
    match outcome {
        ReleaseOutcome::Completed => "completed",
        ReleaseOutcome::RolledBack => "rolled back",
        ReleaseOutcome::Unfinished => "unfinished",
    }
}

fn describe_failures(failed: u64, release: &ReleaseReport) -> String {
    let total = release.requests_served + release.requests_failed;
    match &release.request_failure {
        Some(why) if failed > 0 => format!("{failed} of {total}: {why}"),
        _ => format!("{failed} of {total}"),
    }
}

fn time_promise(what: &str, most: f64, measured: Option<f64>) -> Promise {
    Promise {
        what: what.to_owned(),
        promised: format!("under {most} s"),
        measured: measured.map_or("never".to_owned(), |seconds| format!("{seconds:.1} s")),
        kept: measured.is_some_and(|seconds| seconds < most),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn release(version: &str, outcome: ReleaseOutcome) -> ReleaseReport {
        ReleaseReport {
            version: version.to_owned(),
            outcome,
            waves: Vec::new(),
            seconds: Some(15.0),
            full_bytes: 4_000_000,
            delta_bytes: Some(300_000),
            publisher_bytes: 400_000,
            peer_bytes: 3_000_000,
            nodes_exposed: 2,
            revert_seconds: Some(0.4),
            rollback_seconds: Some(3.0),
            requests_served: 900,
            requests_failed: 0,
            requests_failed_elsewhere: 0,
            request_failure: None,
        }
    }

    fn good() -> DemoReport {
        DemoReport {
            nodes: 12,
            releases: vec![
                release("2.0", ReleaseOutcome::Completed),
                ReleaseReport { requests_failed: 70, ..release("3.0", ReleaseOutcome::RolledBack) },
                release("4.0", ReleaseOutcome::Completed),
            ],
            leader_failover_seconds: Some(3.5),
            agent_idle_private_bytes_max: 10_000_000,
            seconds: 60.0,
            ..DemoReport::default()
        }
    }

    const CONDITIONS: RunConditions =
        RunConditions { exposed_max: 2, leader_killed: true, builtin_trees: true };

    fn broken(report: &DemoReport) -> Vec<String> {
        evaluate(report, CONDITIONS)
            .into_iter()
            .filter(|promise| !promise.kept)
            .map(|promise| promise.what)
            .collect()
    }

    #[test]
    fn failures_where_the_bad_release_ran_break_no_promise() {
        assert_eq!(broken(&good()), Vec::<String>::new());
    }

    #[test]
    fn each_promise_can_be_broken() {
        type Break = fn(&mut DemoReport);
        let breaks: [(Break, &str); 10] = [
            (|r| r.releases[0].outcome = ReleaseOutcome::Unfinished, "completes"),
            (|r| r.releases[2].requests_failed = 1, "during 4.0"),
            (|r| r.releases[0].publisher_bytes = 700_000, "few copies"),
            (|r| r.releases[0].seconds = Some(20.0), "last node"),
            (|r| r.releases[1].nodes_exposed = 3, "caught"),
            (|r| r.releases[1].revert_seconds = None, "that node being back"),
            (|r| r.releases[1].rollback_seconds = Some(8.1), "stopped"),
            (|r| r.releases[1].requests_failed_elsewhere = 1, "never ran"),
            (|r| r.leader_failover_seconds = None, "leader"),
            (|r| r.agent_idle_private_bytes_max = IDLE_BYTES_MAX, "memory"),
        ];
        for (damage, word) in breaks {
            let mut report = good();
            damage(&mut report);
            let broken = broken(&report);
            assert!(broken.len() == 1 && broken[0].contains(word), "{word}: {broken:?}");
        }
    }
}
