//! Each fault starts and ends, and the fleet settles afterwards.

use std::cell::RefCell;
use std::rc::Rc;

use crate::report::Outcome;
use crate::scenario::{Scenario, catalogue, file};
use crate::world::World;

/// A good release on seven machines, with `extra_toml` appended to the scenario.
fn scenario_with(extra_toml: &str) -> Scenario {
    let calm = file::write(&catalogue::named("calm-day", 7).expect("BUG: the catalogue has this scenario"));
    let text = format!("{calm}\n{extra_toml}");
    file::parse(&text, "test", None).unwrap_or_else(|error| panic!("{error}"))
}

fn run_logged(scenario: Scenario, seed: u64) -> (Outcome, String) {
    let lines = Rc::new(RefCell::new(String::new()));
    let sink = Rc::clone(&lines);
    let on_line = move |line: &str| {
        let mut lines = sink.borrow_mut();
        lines.push_str(line);
        lines.push('\n');
    };
    let outcome = World::play(scenario, seed, Box::new(on_line));
    (outcome, lines.take())
}

/// Runs with a fault. Asserts that no property is violated and that the log contains all of `expected`.
fn run_checked(fault: &str, expected: &[&str]) -> (Outcome, String) {
    let scenario = scenario_with(&format!("[[step]]\nat = \"6s\"\n{fault}\n"));
    let again = file::parse(&file::write(&scenario), "again", None).expect("what is written is read");
    assert_eq!(again, scenario);
    let (outcome, lines) = run_logged(scenario, 3);
    assert!(outcome.violations.is_empty(), "{lines}{}", outcome.summary());
    for word in expected {
        assert!(lines.contains(word), "{word}: {lines}");
    }
    (outcome, lines)
}

#[test]
fn cuts_by_zone_by_list_and_one_way_end() {
    run_checked(
        "cut = { from = [\"zone 1\", 4], lasts = \"30s\" }",
        &[
            "machines 1, 4, 5: cut off from all others for 30 s",
            "36.000 s  the cut around zone 1, machine 4 ends",
        ],
    );
    run_checked(
        "cut = { from = 3, to = \"50% of fleet\", one-way = true, lasts = \"20s\" }",
        &["is lost for 20 s"],
    );
}

#[test]
fn clogs_and_weather_end() {
    run_checked(
        "clog = { who = [1, 2], lasts = \"15s\" }",
        &["21.000 s  the clog around machine 1, machine 2 ends"],
    );
    let weather = "weather = { who = \"everybody\", loss = \"20%\", bursts = { begin = \"1%\", end = \"10%\", \
                   loss = \"100%\" }, duplicates = \"10%\", reordered = \"30%\", damage = \"5%\", delay = \"20ms\", \
                   lasts = \"40s\" }";
    let (outcome, _) = run_checked(weather, &["bad weather", "clears up"]);
    let link_stats = outcome.counters.way;
    assert!(
        link_stats.lost > 0 && link_stats.doubled > 0 && link_stats.late > 0 && link_stats.damaged > 0,
        "{link_stats:?}"
    );
    assert!(outcome.counters.refusals > 0, "the core refuses what is damaged");
}

#[test]
fn the_fleet_recovers_from_every_disk_fault() {
    for how in ["\"refuses\"", "\"full\"", "{ slow = 200 }", "\"forgets\""] {
        run_checked(
            &format!("bad-disk = {{ who = \"40% of fleet\", how = {how}, lasts = \"20s\" }}"),
            &["healthy again"],
        );
    }
}

#[test]
fn a_node_recovers_from_losing_acknowledged_writes() {
    let crash = "[[step]]\nat = \"20s\"\ncrash = { who = 2, back-after = \"1s\" }";
    run_checked(
        &format!("bad-disk = {{ who = 2, how = \"forgets\", lasts = \"30s\" }}\n{crash}"),
        &["machine 2 loses"],
    );
}

#[test]
fn the_fleet_recovers_from_every_clock_fault() {
    for how in [
        "{ drift = 50000 }",
        "{ drift = -50000 }",
        "{ wall-ahead = \"3650d\" }",
        "{ wall-behind = \"3650d\" }",
        "{ leap = \"10s\" }",
    ] {
        run_checked(
            &format!("bad-clock = {{ who = [0, 5], how = {how}, lasts = \"40s\" }}"),
            &["are correct again"],
        );
    }
}

#[test]
fn a_frozen_machine_catches_up_when_it_resumes() {
    run_checked("freeze = { who = [0, 6], lasts = \"25s\" }", &["frozen for 25 s", "no longer frozen"]);
    let crash = "[[step]]\nat = \"10s\"\ncrash = { who = 6, back-after = \"5s\" }";
    run_checked(&format!("freeze = {{ who = 6, lasts = \"25s\" }}\n{crash}"), &["machine 6 loses its power"]);
}

#[test]
fn a_wiped_node_keeps_its_identity_and_never_contradicts_itself() {
    for at in ["9s", "14s", "25s"] {
        let wipe = "wipe = { who = [1, 3], lasts = \"3s\" }";
        run_checked(
            &format!("freeze = {{ who = 0, lasts = \"1ms\" }}\n[[step]]\nat = \"{at}\"\n{wipe}"),
            &["lose power"],
        );
    }
}

#[test]
fn churn_ends_and_attrition_is_bounded() {
    let (_, lines) = run_checked(
        "churn = { who = \"everybody\", every = \"2s\", away = \"3s\", lasts = \"30s\" }",
        &["churn ends"],
    );
    assert!(lines.matches("loses its power for").count() > 8, "{lines}");
    let (_, lines) = run_checked(
        "attrition = { who = [4, 5, 6], every = \"5s\", most = \"30%\", lasts = \"60s\" }",
        &["for good"],
    );
    assert_eq!(lines.matches("loses its power for good").count(), 2, "{lines}");
}

#[test]
fn a_crash_at_any_crash_point_only_delays_the_rollout() {
    for point in ["before-persist", "in-commit", "after-commit", "before-switch", "after-switch"] {
        for nth in 1..=3 {
            let fault = format!(
                "crash-point = {{ who = [0, 2, 5], point = \"{point}\", nth = {nth}, back-after = \"2s\", \
                 lasts = \"120s\" }}"
            );
            let (_, lines) = run_checked(&fault, &[]);
            let crashes = lines.matches("loses its power").count();
            assert_eq!(
                crashes,
                if point.ends_with("switch") && nth > 1 { 0 } else { 3 },
                "{point} {nth}: {lines}"
            );
        }
    }
}

#[test]
fn an_eclipse_only_delays_its_victim() {
    run_checked("eclipse = { who = 2, lasts = \"40s\" }", &["machine 2: surrounded", "no longer surrounded"]);
}

#[test]
fn runs_with_faults_are_deterministic() {
    let all = "[[step]]\nat = \"6s\"\nchurn = { who = \"everybody\", every = \"5s\", away = \"2s\", lasts = \"20s\" }\n\
               [[step]]\nat = \"7s\"\nweather = { who = \"zone 1\", loss = \"10%\", damage = \"10%\", lasts = \"20s\" }\n\
               [[step]]\nat = \"8s\"\nfreeze = { who = \"any\", lasts = \"9s\" }";
    let run = |seed| run_logged(scenario_with(all), seed).0.fingerprint;
    assert_eq!(run(1), run(1));
    assert_ne!(run(1), run(2));
}

#[test]
fn an_invalid_fault_is_rejected_with_the_offending_word() {
    let calm = file::write(&catalogue::named("calm-day", 7).expect("BUG: the catalogue has this scenario"));
    for (fault, word) in [
        ("cut = { from = \"zone 9\", lasts = \"3s\" }", "zone 9"),
        ("cut = { from = [1, 99], lasts = \"3s\" }", "99"),
        ("clog = { who = 1, lasts = \"0s\" }", "lasts"),
        ("churn = { who = 1, every = \"0s\", away = \"1s\", lasts = \"3s\" }", "every"),
        ("weather = { who = 1, loss = \"200%\", lasts = \"3s\" }", "loss"),
        ("bad-clock = { who = 1, how = { drift = 900000 }, lasts = \"3s\" }", "drift"),
        ("cutt = { from = 1, lasts = \"3s\" }", "cutt"),
        ("crash-point = { who = 1, point = \"in-comit\", back-after = \"1s\", lasts = \"3s\" }", "in-comit"),
    ] {
        let text = format!("{calm}\n[[step]]\nat = \"6s\"\n{fault}\n");
        let refusal = file::parse(&text, "test", None).expect_err(fault);
        assert_eq!(refusal.word, word, "{refusal}");
        assert!(refusal.line.is_some(), "{refusal}");
    }
}
