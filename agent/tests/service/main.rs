//! Tests the supervisor with real processes. The `swell` binary is both the shim and the service.

mod accounts;
mod agents;
mod fixture;
mod full_stderr;
mod keeper;
mod probes;

use fixture::{
    DEADLINE, Fixture, Load, SWELL, is_running, read_when_there, request, served_version, until, until_gone,
};
use groundswell_agent::health::{Monitor, ProbeTarget};
use groundswell_agent::service::{Readiness, ServiceError, ServiceSettings, ServiceState, Supervisor};
use groundswell_protocol::facts::health::Health;
use groundswell_protocol::trust::probe::{Probe, ProbeAction};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_switches_under_load_fail_no_request() {
    let fixture = Fixture::new();
    let supervisor = Supervisor::open(fixture.settings()).await.expect("open");
    let address = supervisor.addresses()[0];
    let first = supervisor.switch_to(&fixture.slot("1.0.0", "")).await.expect("first version");
    let load = Load::start(address, 8);
    let mut slowest = Duration::ZERO;
    for number in 1..=10 {
        load.more(50).await;
        let slot = fixture.slot(&format!("1.{number}.0"), "");
        let begun = Instant::now();
        supervisor.switch_to(&slot).await.expect("switch");
        slowest = slowest.max(begun.elapsed());
    }
    load.more(50).await;
    let (served, failures) = load.end().await;
    println!("{served} requests over 10 switches, slowest switch {slowest:?}");
    assert_eq!(failures, Vec::<String>::new());
    until_gone(first.pid).await;
    let last =
        until(&supervisor, "the last version runs", |status| status.state == ServiceState::Running).await;
    assert!(last.resident_bytes().expect("memory") > 0);
    supervisor.stop().await;
    until_gone(last.pid.expect("pid")).await;
    assert_eq!(fixture.records(), 0, "records of reaped processes are removed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_that_does_not_come_up_is_reported_and_the_old_one_serves_on() {
    let fixture = Fixture::new();
    let ready = Readiness::Notify { within: Duration::from_millis(1_500) };
    let supervisor = Supervisor::open(ServiceSettings { ready, ..fixture.settings() }).await.expect("open");
    let address = supervisor.addresses()[0];

    let broken = fixture.slot("broken", "unknown_setting = true");
    let first = supervisor.switch_to(&broken).await.unwrap_err();
    assert!(first.to_string().contains("no version is serving"), "{first}");
    assert_eq!(supervisor.status().borrow().state, ServiceState::Stopped);

    let good = supervisor.switch_to(&fixture.slot("good", "")).await.expect("good version");
    let load = Load::start(address, 2);
    let error = supervisor.switch_to(&broken).await.unwrap_err();
    let ServiceError::EndedEarly { exit, last_lines, still_serving, .. } = &error else { panic!("{error}") };
    assert!(exit.starts_with("exit status: ") && *still_serving, "{exit}");
    assert!(last_lines.iter().any(|line| line.contains("unknown_setting")), "{last_lines:?}");

    let slow = supervisor.switch_to(&fixture.slot("slow", "start_delay_ms = 60000")).await.unwrap_err();
    assert!(matches!(slow, ServiceError::NotReady { still_serving: true, .. }), "{slow}");
    assert!(slow.to_string().contains("was not ready within 1.5s"), "{slow}");
    let (served, failures) = load.end().await;
    assert!(served > 0 && failures.is_empty(), "{failures:?}");
    let status = supervisor.status().borrow().clone();
    assert_eq!((status.pid, status.restarts), (Some(good.pid), 0));
    assert_eq!(served_version(address).await, "good");
    supervisor.stop().await;
}

#[tokio::test]
async fn a_slot_without_the_program_is_the_releases_fault() {
    let fixture = Fixture::new();
    let settings = ServiceSettings { run: vec!["bin/web".to_owned()], ..fixture.settings() };
    let supervisor = Supervisor::open(settings).await.expect("open");
    let error = supervisor.switch_to(&fixture.slot("1", "")).await.unwrap_err();
    assert!(
        matches!(error, ServiceError::Program { .. }) && error.to_string().contains("bin/web"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revert_supersedes_a_pending_switch() {
    let fixture = Fixture::new();
    let supervisor = Arc::new(Supervisor::open(fixture.settings()).await.expect("open"));
    let address = supervisor.addresses()[0];
    let good = fixture.slot("good", "");
    supervisor.switch_to(&good).await.expect("good version");
    let slow = fixture.slot("slow", "start_delay_ms = 600000");
    let waiting = tokio::spawn({
        let supervisor = Arc::clone(&supervisor);
        async move { supervisor.switch_to(&slow).await }
    });
    // Its record is the sign that the slow version was started.
    let deadline = Instant::now() + DEADLINE;
    while fixture.records() < 2 {
        assert!(Instant::now() < deadline, "the slow version was never started");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let begun = Instant::now();
    supervisor.switch_to(&good).await.expect("revert");
    println!("reverted over a waiting switch in {:?}", begun.elapsed());
    assert!(matches!(waiting.await.expect("task"), Err(ServiceError::Superseded { .. })));
    assert_eq!(served_version(address).await, "good");
    supervisor.stop().await;
    assert_eq!(fixture.records(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_that_turns_bad_is_noticed_and_the_old_one_serves_again() {
    let fixture = Fixture::new();
    let supervisor = Supervisor::open(fixture.settings()).await.expect("open");
    let address = supervisor.addresses()[0];
    let good = fixture.slot("good", "");
    supervisor.switch_to(&good).await.expect("good version");
    let bad = fixture.slot("bad", "fail_after_ms = 500");
    supervisor.switch_to(&bad).await.expect("bad version");
    let (sender, mut reports) = mpsc::channel(4);
    let health = ProbeAction::Http { port: 0, path: "/health".to_owned() };
    let probe = Probe { period_ms: 100, ..Probe::new(health) };
    let service = Some(supervisor.status());
    let subject = ProbeTarget {
        slot: bad,
        addresses: vec![address],
        folders: None,
        account: None,
        service,
        shim: SWELL.into(),
    };
    let monitor = Monitor::start(vec![probe], subject, sender).expect("monitor");
    let first = timeout(DEADLINE, reports.recv()).await.expect("in time").expect("a report");
    assert_eq!(first.health, Health::Healthy, "it starts well: {first:?}");
    let begun = loop {
        if request(address).await.is_err() {
            break Instant::now();
        }
    };
    let report = timeout(DEADLINE, async {
        loop {
            let report = reports.recv().await.expect("a report");
            if report.health == Health::Unhealthy {
                return report;
            }
        }
    });
    let report = report.await.expect("it turns unhealthy");
    assert_eq!(report.note, "GET /health answered 500, 3 times in a row");
    drop(monitor);
    supervisor.switch_to(&good).await.expect("revert");
    println!("from the first failed answer to the old version serving: {:?}", begun.elapsed());
    supervisor.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crashing_service_is_started_again_and_its_callers_wait() {
    let fixture = Fixture::new();
    let supervisor = Supervisor::open(fixture.settings()).await.expect("open");
    let address = supervisor.addresses()[0];
    let begun = Instant::now();
    supervisor.switch_to(&fixture.slot("frail", "exit_after_ms = 300")).await.expect("start");
    let crashed = until(&supervisor, "an end", |status| status.restarts >= 1).await;
    assert_eq!(crashed.last_exit.as_deref(), Some("exit status: 1"));
    assert!(crashed.last_lines.iter().any(|line| line.contains("ends by itself")), "{crashed:?}");
    assert_eq!(served_version(address).await, "frail", "a request in the pause waits for the restart");
    until(&supervisor, "more ends", |status| status.restarts >= 3).await;
    // Three runs of 300 ms, with back-offs of 100 and 200 ms between them.
    assert!(begun.elapsed() >= Duration::from_millis(1200), "the pauses grow: {:?}", begun.elapsed());
    supervisor.switch_to(&fixture.slot("sound", "")).await.expect("switch");
    let status = supervisor.status().borrow().clone();
    assert_eq!((status.restarts, status.last_exit), (0, None), "a new version has a clean record");
    assert_eq!(served_version(address).await, "sound");
    supervisor.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_that_ignores_sigterm_is_killed_after_the_grace_period() {
    let fixture = Fixture::new();
    let script = "trap '' TERM; sh -c 'echo $$ > grandchild.new; mv grandchild.new grandchild; \
                  while :; do sleep 600; done' & while :; do sleep 600; done";
    let settings = ServiceSettings { grace: Duration::from_millis(400), ..fixture.script("sh", script) };
    let supervisor = Supervisor::open(settings).await.expect("open");
    let slot = fixture.slot("stubborn", "");
    let leader = supervisor.switch_to(&slot).await.expect("start").pid;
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
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let settings = ServiceSettings {
        listen: vec![any, any],
        environment: BTreeMap::from([("COLOUR".to_owned(), "green".to_owned())]),
        ..fixture.script("sh", "ls /proc/$$/fd > descriptors; env > env.new; mv env.new env; exec sleep 600")
    };
    let supervisor = Supervisor::open(settings).await.expect("open");
    let slot = fixture.slot("1", "");
    let pid = supervisor.switch_to(&slot).await.expect("start").pid;
    let text = read_when_there(&slot.join("env")).await;
    let seen: BTreeMap<&str, &str> = text.lines().filter_map(|line| line.split_once('=')).collect();
    assert_eq!(seen["LISTEN_PID"], pid.to_string());
    assert_eq!((seen["LISTEN_FDS"], seen["LISTEN_FDNAMES"]), ("2", "web-0:web-1"));
    assert_eq!((seen["SWELL_COMPONENT"], seen["COLOUR"]), ("web", "green"));
    assert_eq!(Path::new(seen["SWELL_SLOT"]), slot);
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
