//! An agent whose services run and have no clients wakes up seldom, however many they are. It keeps little memory.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::support::{Fleet, Machine, SLEEPS, component, until};

const SERVICES: usize = 24;
/// It has one of each of the agent's usual periods.
const WINDOW: Duration = Duration::from_secs(10);

/// Returns how often each thread has gone to sleep. Those that only lost the processor to other tests do not count.
fn sleeps_by_thread(pid: u32) -> BTreeMap<PathBuf, u64> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("the agent runs");
    let sleeps = |thread: PathBuf| {
        let status = std::fs::read_to_string(thread.join("status")).ok()?;
        let count = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?;
        Some((thread, count.trim().parse().ok()?))
    };
    threads.filter_map(|thread| sleeps(thread.ok()?.path())).collect()
}

fn wake_ups_per_second(pid: u32) -> u64 {
    let began = Instant::now();
    let before = sleeps_by_thread(pid);
    std::thread::sleep(WINDOW);
    let mut wake_ups = 0;
    for (thread, sleeps) in sleeps_by_thread(pid) {
        wake_ups += sleeps.saturating_sub(before.get(&thread).copied().unwrap_or(0));
    }
    wake_ups / began.elapsed().as_secs()
}

fn until_it_rests(machine: &Machine, wake_ups_per_second_max: u64) {
    // The process that the test has started may be a launcher, which only sleeps.
    let pid = until("the agent answers", || machine.status()).pid;
    until("the agent rests", || {
        let wake_ups = wake_ups_per_second(pid);
        println!("{wake_ups} wake-ups a second");
        assert!(wake_ups > 0, "process {pid} has no timers, so it is not the agent");
        (wake_ups <= wake_ups_per_second_max).then_some(())
    });
}

#[test]
fn an_agent_at_rest_does_the_work_for_all_its_services_in_few_wake_ups() {
    let names: Vec<String> = (0..SERVICES).map(|number| format!("web{number}")).collect();
    let fleet = Fleet::running(1, &String::from_iter(names.iter().map(|name| component(name))));
    for name in &names {
        fleet.publish(name, "1", SLEEPS, "");
    }
    for name in &names {
        fleet.until_confirmed(name, "1");
    }
    until_it_rests(fleet.machine(0), 45);
}

#[test]
fn a_machine_that_has_joined_stops_looking_for_peers_to_ask() {
    let fleet = Fleet::joined(&["a"]);
    until_it_rests(fleet.machine(0), 9);
}

#[test]
fn an_agent_without_systemd_gets_the_allocator_settings_of_the_unit() {
    let unit = include_str!("../../../../deploy/groundswell.service");
    let settings =
        unit.lines().find_map(|line| line.strip_prefix("Environment=")).expect("the unit has some");

    let fleet = Fleet::joined(&["a"]);
    let pid = until("the agent answers", || fleet.machine(0).status()).pid;
    let environment = std::fs::read_to_string(format!("/proc/{pid}/environ")).expect("the agent runs");
    for setting in settings.split(' ') {
        assert!(environment.split('\0').any(|variable| variable == setting), "the agent lacks {setting}");
    }
}
