//! Releases of an HTTP server under load that pass their probes and are worse, each caught by the rule meant for it.

use groundswell_lab::demo::load::Load;
use groundswell_lab::demo::publisher::Draft;
use groundswell_protocol::facts::{Failure, VoteState};
use groundswell_protocol::measure::compare::Verdict;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::plan_file;

use super::drafts::{demo_service, offline_with};
use crate::support::{Fleet, Machine, block_on, until};

/// Each machine answers about 40 requests a second.
const CLIENTS: usize = 3;
const PROBES: &str = r#"
    beacon_ms = 1000
    revert_spread_s = 1
    probes = [{ http = { path = "/health" }, period_ms = 500, timeout_ms = 3000 }]
"#;
const FIRST: &str = "ladder = [{ permille = 1000 }]\ntrial_s = 3\nbake_s = 0";
const RULES: &str = r#"
    ladder = [{ nodes = 1 }, { nodes = 4 }]
    trial_s = 6
    bake_s = 3
    objective = { target = "99%", over = "1h" }

    [[rules]]
    metric = "memory"
    above = "100 MiB"
    for = "2s"

    [[rules]]
    metric = "error_ratio"
    above = "1%"
    for = "8s"

    [[rules]]
    metric = "latency_p95"
    compare = true
"#;

fn publish(fleet: &Fleet, sequence: u64, plan: &str, settings: &str) -> ReleaseDirectory {
    let version = format!("{sequence}.0");
    let plan = plan_file::parse(&format!("{PROBES}\n{plan}")).expect("a plan");
    let draft =
        Draft { kind: ComponentKind::Service, plan, ..fleet.draft_with_size(&version, sequence, 1_024) };
    std::fs::write(draft.tree.join("service.toml"), format!("version = '{version}'\n{settings}"))
        .expect("settings");
    let release = fleet.signed(&draft);
    fleet.publish_to(&release, 0);
    release
}

fn stopped(fleet: &Fleet, release: &ReleaseDirectory) -> RolloutStatus {
    fleet.until_taken_back(release, "1.0");
    fleet.rollout(0, release.rollout()).expect("a rollout that is kept")
}

/// Two machines ran the release, and blame it by this metric's rule.
fn assert_failed_by(rollout: &RolloutStatus, metric: &str) {
    let blaming =
        rollout.votes.iter().filter(|vote| vote.state == Some(VoteState::Failed(Failure::Recovered)));
    let notes: Vec<_> = blaming.map(|vote| &vote.note).collect();
    assert!(notes.iter().all(|note| note.starts_with(metric)) && !notes.is_empty(), "{notes:?}");
    assert_eq!(rollout.open, 2, "{notes:?}");
}

/// A report on a rollout that was stopped has an exit code of its own.
fn output_of(fleet: &Fleet, node: usize, line: &str) -> String {
    let output = fleet.run(&format!("{line} @{}", fleet.machine(node).name()));
    let text = String::from_utf8_lossy_owned(output.stdout);
    println!("$ swell {line}\n{text}");
    text
}

#[test]
#[ignore = "long"]
fn a_leak_errors_and_slowness_are_stopped_and_a_good_release_passes() {
    let mut fleet = offline_with(12, demo_service);
    fleet.start_all();
    publish(&fleet, 1, FIRST, "work_ms = 50");
    fleet.until_installed("1.0", &fleet.all());
    let services: Vec<_> = fleet.machines().iter().map(Machine::service).collect();
    let _load = block_on(async { Load::start(&services.repeat(CLIENTS)) });

    // On a busy host the leak grows slowly. A trial that fails takes no longer for being long.
    let patient = RULES.replace("trial_s = 6", "trial_s = 30");
    let leaks = publish(&fleet, 2, &patient, "work_ms = 50\nleak_bytes = 1_000_000");
    assert_failed_by(&stopped(&fleet, &leaks), "memory_bytes is");
    output_of(&fleet, 0, "rollout explain 2.0");

    let fails = publish(&fleet, 3, RULES, "work_ms = 50\nfail_every = 50");
    assert_failed_by(&stopped(&fleet, &fails), "error_ratio is");
    output_of(&fleet, 0, "rollout explain 3.0");

    // On a busy host, waits for a core put every version's p95 at 100 to 300 ms, so the difference must exceed that.
    // Twelve noisy machines do not always give the odds for a stop. The comparison then holds it until it expires.
    let slower = publish(&fleet, 4, &format!("hold_s = 45\n{RULES}"), "work_ms = 500");
    // It may hold an earlier wave for most of that time too, so each wave has its own wait.
    for open in [4, 8] {
        let is_past = |rollout: RolloutStatus| rollout.open >= open || rollout.stopped_why.is_some();
        let has_passed = || fleet.rollout(0, slower.rollout()).is_some_and(is_past);
        until(&format!("the slower release is stopped, or open on {open}"), has_passed);
    }
    let rollout = stopped(&fleet, &slower);
    let why = rollout.stopped_why.clone().expect("a reason");
    let is_certain = why == "machines with it measure worse than those without";
    assert!(is_certain || why.contains("because latency_p95 is"), "{why}");
    assert!(rollout.open <= 8, "{}", rollout.open);
    let juror = rollout.ballots.iter().find(|ballot| ballot.stop.is_some()).expect("a juror that said stop");
    let juror = fleet.place_of(&juror.juror);
    let summary = fleet.rollout(juror, slower.rollout()).and_then(|rollout| rollout.measured);
    let comparison = summary.and_then(|summary| summary.rules[2].comparison).expect("a comparison");
    assert!(comparison.change > 150_000, "{comparison:?}");
    if is_certain {
        assert_eq!(comparison.verdict, Verdict::Worse);
        assert!(output_of(&fleet, juror, "rollout explain 4.0").contains("that this is no chance"));
    }
    assert!(output_of(&fleet, juror, "rollout show 4.0 --svg -").contains("latency_p95"));

    let good = publish(&fleet, 5, RULES, "work_ms = 50");
    for open in [4, 8, 12] {
        let is_open = || fleet.rollout(0, good.rollout()).is_some_and(|rollout| rollout.open >= open);
        until(&format!("the good release is open on {open}"), is_open);
    }
    fleet.until_installed("5.0", &fleet.all());
    assert!(output_of(&fleet, 0, "status --all").contains("ERROR BUDGET"));
}
