//! Tests switches between versions on shared sockets.

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use groundswell_release::definition::SwitchMode;
use groundswell_running::service::{Service, ServiceError, ServiceState, Sockets};

use super::fixture::{
    Fixture, Load, port, read_when_there, served_version, switch, until_gone, until_status,
};
use crate::support::is_running;

async fn switch_under_load(switches: u32, switch_mode: SwitchMode) {
    let fixture = Fixture::new();
    let mut supervisor = fixture.open().await;
    let version = |number| Service { switch_mode, ..fixture.version(&format!("1.{number}"), "") };
    let first = switch(&mut supervisor, &version(0)).await.expect("first version");
    let load = Load::start(supervisor.ports()[0].address, 16);
    let begun = Instant::now();
    for number in 1..=switches {
        switch(&mut supervisor, &version(number)).await.expect("switch");
        load.more(50).await;
    }
    let (served, failures) = load.end().await;
    println!(
        "{served} requests over {switches} switches in {:?}, {} failed",
        begun.elapsed(),
        failures.len()
    );
    assert_eq!(failures, Vec::<String>::new());
    until_gone(first).await;
    let last = supervisor.status().borrow().clone();
    assert!(last.resident_bytes().expect("memory") > 0);
    supervisor.stop().await;
    assert!(!is_running(last.pid.expect("pid")));
    assert_eq!(fixture.records(), 0, "records of reaped processes are removed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_switches_under_load_fail_no_request() {
    switch_under_load(10, SwitchMode::Overlap).await;
    switch_under_load(10, SwitchMode::InTurn).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_thousand_switches_under_load_fail_no_request() {
    switch_under_load(1_000, SwitchMode::Overlap).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_that_does_not_come_up_is_reported_and_the_old_one_serves_on() {
    let fixture = Fixture::new();
    let mut supervisor = fixture.open().await;
    let good = fixture.version("good", "");
    let pid = switch(&mut supervisor, &good).await.expect("good version");
    let load = Load::start(supervisor.ports()[0].address, 2);
    let error =
        switch(&mut supervisor, &fixture.version("broken", "unknown_setting = true")).await.unwrap_err();
    let ServiceError::EndedEarly { exit, last_lines, .. } = &error else { panic!("{error}") };
    assert!(exit.starts_with("exit status: "), "{exit}");
    assert!(last_lines.iter().any(|line| line.contains("unknown_setting")), "{last_lines:?}");

    let mut slow = fixture.version("slow", "start_delay_ms = 60000");
    slow.program.notify_within = Some(Duration::from_millis(1_500));
    let error = switch(&mut supervisor, &slow).await.unwrap_err();
    assert!(error.to_string().contains("within 1.5s"), "{error}");

    supervisor
        .start(&fixture.version("pending", "start_delay_ms = 60000"), 1, Sockets::Shared)
        .await
        .expect("started");
    assert_eq!(switch(&mut supervisor, &good).await.expect("back"), pid);
    assert_eq!(load.end().await.1, Vec::<String>::new());
    assert_eq!(supervisor.status().borrow().restarts, 0);
    supervisor.stop().await;
    assert_eq!(fixture.records(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crashing_service_is_started_again_and_its_callers_wait() {
    let fixture = Fixture::new();
    let mut supervisor = fixture.open().await;
    switch(&mut supervisor, &fixture.version("frail", "exit_after_ms = 1000")).await.expect("start");
    let address = supervisor.ports()[0].address;
    let crashed = until_status(&supervisor, "an end", |status| status.restarts >= 1).await;
    assert_eq!(crashed.last_exit.as_deref(), Some("exit status: 1"));
    assert!(crashed.last_lines.iter().any(|line| line.contains("ends by itself")), "{crashed:?}");
    assert_eq!(served_version(address).await, "frail", "a request in the pause waits for the restart");
    switch(&mut supervisor, &fixture.version("sound", "")).await.expect("switch");
    let status = supervisor.status().borrow().clone();
    assert_eq!((status.restarts, status.last_exit), (0, None), "a new version has a clean record");
    supervisor.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_that_ignores_sigterm_is_killed_after_the_grace_period() {
    let fixture = Fixture::new();
    let script = "trap '' TERM; sh -c 'echo $$ > grandchild.new; mv grandchild.new grandchild; \
                  while :; do sleep 600; done' & while :; do sleep 600; done";
    let mut service = fixture.script("stubborn", script);
    service.program.grace = Duration::from_millis(400);
    let mut supervisor = fixture.open().await;
    let leader = switch(&mut supervisor, &service).await.expect("start");
    let slot = service.program.slot;
    let grandchild: u32 = read_when_there(&slot.join("grandchild")).await.trim().parse().expect("number");
    let begun = Instant::now();
    supervisor.stop().await;
    assert!(begun.elapsed() >= Duration::from_millis(400), "it had its grace");
    assert!(!is_running(leader));
    until_gone(grandchild).await;
    assert_eq!(supervisor.status().borrow().state, ServiceState::Stopped);
}

/// Whether the test runner passes this descriptor to its children, as `flock 9` does.
fn is_inherited(descriptor: &str) -> bool {
    const CLOSE_ON_EXEC: u32 = 0o2_000_000;
    let starter = std::os::unix::process::parent_id();
    let about = std::fs::read_to_string(format!("/proc/{starter}/fdinfo/{descriptor}")).unwrap_or_default();
    let flags = about.lines().find_map(|line| line.strip_prefix("flags:"));
    flags
        .and_then(|flags| u32::from_str_radix(flags.trim(), 8).ok())
        .is_some_and(|flags| flags & CLOSE_ON_EXEC == 0)
}

#[tokio::test]
async fn a_process_sees_its_sockets_and_little_else() {
    let fixture = Fixture::new();
    let mut service =
        fixture.script("1", "ls /proc/$$/fd > descriptors; env > env.new; mv env.new env; exec sleep 600");
    service.ports.push(port("admin", service.ports[0].address));
    service.program.environment.insert("COLOUR".to_owned(), "green".to_owned());
    let mut supervisor = fixture.open().await;
    let pid = switch(&mut supervisor, &service).await.expect("start");
    let slot = service.program.slot;
    let text = read_when_there(&slot.join("env")).await;
    let seen: BTreeMap<&str, &str> = text.lines().filter_map(|line| line.split_once('=')).collect();
    assert_eq!(seen["LISTEN_PID"], pid.to_string());
    assert_eq!((seen["LISTEN_FDS"], seen["LISTEN_FDNAMES"]), ("2", "http:admin"));
    assert_eq!(seen["COLOUR"], "green");
    assert!(!seen.keys().any(|name| name.starts_with("CARGO") || *name == "SWELL_PROCESS_RECORDS"), "{text}");
    let descriptors = std::fs::read_to_string(slot.join("descriptors")).expect("descriptors");
    let descriptors: Vec<&str> = descriptors.lines().collect();
    for expected in ["0", "1", "2", "3", "4"] {
        assert!(descriptors.contains(&expected), "{descriptors:?}");
    }
    for other in ["5", "6", "7", "8", "9"] {
        assert!(!descriptors.contains(&other) || is_inherited(other), "{descriptors:?}");
    }
    supervisor.stop().await;
    assert!(!is_running(pid));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_port_moves_to_another_address_and_closes_with_its_service() {
    let fixture = Fixture::new();
    let mut supervisor = fixture.open().await;
    switch(&mut supervisor, &fixture.version("1", "")).await.expect("start");
    let first = supervisor.ports()[0].address;
    let second = ([127, 0, 0, 2], first.port()).into();
    switch(&mut supervisor, &Service { ports: vec![port("http", second)], ..fixture.version("2", "") })
        .await
        .expect("switch");
    assert_eq!(served_version(second).await, "2");
    assert!(TcpStream::connect(first).is_err());
    supervisor.stop().await;
    assert!(TcpStream::connect(second).is_err());
}
