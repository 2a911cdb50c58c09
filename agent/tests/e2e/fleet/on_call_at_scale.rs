//! How soon trouble is known in fleets of many machines or components, for docs/measured/fleets.md#status-web-page-and-history.

#![allow(clippy::print_stdout)]

use std::time::{Duration, Instant};

use super::on_call::{DEFINITION, SERVER};
use super::release_web;
use crate::support::{Fleet, component};

/// The goal of 10 s, after a probe that runs every 5 s.
const KNOWN_WITHIN: Duration = Duration::from_secs(15);

fn name(number: usize) -> String {
    if number == 0 { "a".to_owned() } else { format!("m{number}") }
}

/// Admits machines that have `web` and `jobs` more components.
fn grow(fleet: &mut Fleet, numbers: std::ops::Range<usize>, jobs: usize) {
    let names: Vec<String> = numbers.map(name).collect();
    fleet.new_token(&format!("--machines {}", names.len()));
    for name in &names {
        fleet.prepare(name, "");
        let more: String = (0..jobs).map(|number| component(&format!("job-{number}"))).collect();
        fleet.machine(name).append(&more);
        fleet.start(name);
    }
    fleet.admit(&Vec::from_iter(names.iter().map(String::as_str)));
}

/// Each of three readers sees a machine fail twice, and cures it.
fn measure(fleet: &Fleet, machines: usize) {
    for round in 0..6 {
        let ill = name(machines - 1 - round / 2 % 2);
        let reader = name(round / 2 * machines / 4);
        let status = format!("status @{reader}");
        let began = Instant::now();
        fleet.write(&format!("{ill}/data/cache/web/ill"), "");
        fleet.until_prints(&status, &format!("! web is unhealthy on {ill}\n"));
        let seen = began.elapsed();
        let began = Instant::now();
        fleet.ok(&format!("component task web cure --machine {ill} @{reader}"));
        fleet.until_prints(&status, "nothing needs attention");
        let over = began.elapsed();
        let began = Instant::now();
        fleet.ok(&status);
        println!(
            "{machines} machines: seen after {seen:.1?}, over after {over:.1?}, a status in {:.1?}",
            began.elapsed()
        );
        assert!(seen.max(over) < KNOWN_WITHIN);
    }
    let began = Instant::now();
    let lines = fleet.ok("logs web --on all --grep timeout @a").lines().count();
    println!("{machines} machines: the logs of {lines} in {:.1?}", began.elapsed());
    assert_eq!(lines, machines);
}

#[test]
#[ignore = "measurement"]
fn health_is_known_soon_with_a_hundred_components() {
    let mut fleet = Fleet::founded();
    grow(&mut fleet, 0..3, 99);
    let jobs = || (0..99).map(|number| format!("job-{number}"));
    jobs().for_each(|job| fleet.publish_files(&job, "1", &[("component.toml", "run = ['sleep', '3600']")]));
    jobs().for_each(|job| fleet.until_confirmed(&job, "1"));
    release_web(&fleet, "1", SERVER, DEFINITION);
    measure(&fleet, 3);
}

/// The release comes first, since a rollout to 64 agents takes more than two cores.
#[test]
#[ignore = "measurement"]
fn health_is_known_soon_with_64_machines_and_more() {
    let mut fleet = Fleet::founded();
    grow(&mut fleet, 0..3, 0);
    release_web(&fleet, "1", SERVER, DEFINITION);
    for (from, to) in [(3, 24), (24, 44), (44, 64), (64, 70)] {
        grow(&mut fleet, from..to, 0);
        fleet.until_confirmed("web", "1");
        if to != 44 {
            measure(&fleet, to);
        }
    }
}
