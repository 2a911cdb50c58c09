//! Probes against real sockets. Those that run commands need the `swell` binary: `tests/e2e/service/probes.rs`.

use std::assert_matches;

use super::{Monitor, ProbeTarget};
use crate::service::runner::Program;
use crate::service::{ServiceState, ServiceStatus};
use groundswell_protocol::facts::health::{Health, HealthReport, NOTE_MAX};
use groundswell_protocol::trust::probe::{Probe, ProbeAction, ProbeFault};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

const DEADLINE: Duration = Duration::from_secs(20);

struct TestMonitor {
    reports: mpsc::Receiver<HealthReport>,
    _monitor: Monitor,
}

impl TestMonitor {
    fn start(probes: Vec<Probe>, subject: ProbeTarget) -> Self {
        let (sender, reports) = mpsc::channel(4);
        let _monitor = Monitor::start(probes, subject, sender).expect("valid probes");
        Self { reports, _monitor }
    }

    /// Waits for a report with this health.
    async fn until(&mut self, health: Health) -> HealthReport {
        timeout(DEADLINE, async {
            loop {
                let report = self.reports.recv().await.expect("the monitor runs");
                assert!(report.note.len() <= NOTE_MAX);
                if report.health == health {
                    return report;
                }
            }
        })
        .await
        .unwrap_or_else(|_| panic!("no report said {health:?}"))
    }
}

fn quick(action: ProbeAction) -> Probe {
    Probe { period_ms: 100, timeout_ms: 5_000, failure_threshold: 2, ..Probe::new(action) }
}

fn get(port: u16) -> Probe {
    quick(ProbeAction::Http { port, path: "/health".to_owned() })
}

fn bare_target(slot: &Path) -> ProbeTarget {
    ProbeTarget {
        program: Program { slot: slot.to_owned(), ..Program::default() },
        expands_variables: false,
        directory: slot.to_owned(),
        addresses: Vec::new(),
        service: None,
        shim: PathBuf::new(),
    }
}

fn slot() -> TempDir {
    tempfile::tempdir().expect("directory")
}

/// Answers each connection with `head` and `filler` blocks of 64 KiB, then waits for it to close.
async fn serve_fixed(head: &'static str, filler: usize) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
    let port = listener.local_addr().expect("address").port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut request = [0; 1_024];
                let _ = stream.read(&mut request).await;
                let _ = stream.write_all(head.as_bytes()).await;
                let chunk = vec![b'x'; 64 * 1024];
                for _ in 0..filler {
                    if stream.write_all(&chunk).await.is_err() {
                        return;
                    }
                }
                let _ = stream.read(&mut request).await;
            });
        }
    });
    port
}

#[tokio::test]
async fn an_http_probe_passes_on_200_however_sloppy_or_long_the_answer_is() {
    for head in [
        "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok",
        "HTTP/1.0 200 OK\r\n\r\nok",
        "HTTP/1.1 200\r\n\r\n",
        "HTTP/1.0 200 OK\nServer: a script\n\nok\n",
        "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\n\r\n",
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nno chunk",
        // Gigabytes are promised, and sent for as long as somebody reads.
        "HTTP/1.1 200 OK\r\nContent-Length: 99999999999\r\n\r\n",
    ] {
        let port = serve_fixed(head, if head.contains("999") { 1_000_000 } else { 0 }).await;
        let slot = slot();
        let subject = ProbeTarget {
            addresses: vec![SocketAddr::from(([127, 0, 0, 1], port))],
            ..bare_target(slot.path())
        };
        let report = TestMonitor::start(vec![get(0)], subject).until(Health::Healthy).await;
        assert!(report.numbers.passed >= 1 && report.numbers.slowest_micros > 0, "{report:?}");
        assert_eq!(report.note, "the probe passes");
    }
}

/// Answers each path with a status and a `Location`; counts connections.
async fn serve_redirects(
    bind: &str,
    answers: Vec<(&'static str, u16, String)>,
) -> (SocketAddr, Arc<AtomicU32>) {
    let listener = TcpListener::bind(bind).await.expect("bind");
    let address = listener.local_addr().expect("address");
    let connections = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&connections);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            counted.fetch_add(1, Ordering::Relaxed);
            let mut request = [0; 1_024];
            let length = stream.read(&mut request).await.unwrap_or(0);
            let text = String::from_utf8_lossy(&request[..length]).into_owned();
            let path = text.split(' ').nth(1).unwrap_or_default();
            let known = answers.iter().find(|(known, _, _)| *known == path);
            let (status, location) = known.map_or((404, ""), |(_, status, to)| (*status, to));
            let head = format!("HTTP/1.1 {status} So\r\nLocation: {location}\r\nContent-Length: 0\r\n\r\n");
            let _ = stream.write_all(head.as_bytes()).await;
        }
    });
    (address, connections)
}

#[tokio::test]
async fn a_redirect_to_the_same_host_is_judged_by_its_last_answer() {
    let slot = slot();
    let (other_port, _) = serve_redirects("127.0.0.1:0", vec![("/ready?deep=1", 204, String::new())]).await;
    let good = vec![
        ("/health", 302, "login".to_owned()),
        ("/login", 307, format!("http://{other_port}/ready?deep=1#top")),
    ];
    let (good, _) = serve_redirects("127.0.0.1:0", good).await;
    let report =
        TestMonitor::start(vec![get(good.port())], bare_target(slot.path())).until(Health::Healthy).await;
    assert_eq!(report.note, "the probe passes");

    let bad = vec![("/health", 301, "/error".to_owned()), ("/error", 503, String::new())];
    let (bad, _) = serve_redirects("127.0.0.1:0", bad).await;
    let report =
        TestMonitor::start(vec![get(bad.port())], bare_target(slot.path())).until(Health::Unhealthy).await;
    assert!(report.note.contains("GET /health was redirected: GET /error answered 503"), "{}", report.note);

    let (circle, _) = serve_redirects("127.0.0.1:0", vec![("/health", 302, "/health".to_owned())]).await;
    let report =
        TestMonitor::start(vec![get(circle.port())], bare_target(slot.path())).until(Health::Unhealthy).await;
    assert!(report.note.contains("redirected more than 10 times"), "{}", report.note);
}

#[tokio::test]
async fn a_redirect_to_another_host_passes_with_a_note_and_is_not_followed() {
    let slot = slot();
    let (elsewhere, connections) = serve_redirects("127.0.0.2:0", Vec::new()).await;
    let location = format!("http://{elsewhere}/health");
    let (port, _) = serve_redirects("127.0.0.1:0", vec![("/health", 302, location.clone())]).await;
    let report =
        TestMonitor::start(vec![get(port.port())], bare_target(slot.path())).until(Health::Healthy).await;
    let expected = "the probe passes; GET /health redirects to another host, not followed: ";
    assert_eq!(report.note, format!("{expected}{location}"));
    assert_eq!(connections.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn an_http_probe_fails_at_its_threshold_and_says_why() {
    let port =
        serve_fixed("HTTP/1.1 500 Oops\r\nContent-Length: 99999999\r\n\r\ndatabase is away\n", 1_000).await;
    let slot = slot();
    let report = TestMonitor::start(vec![get(port)], bare_target(slot.path())).until(Health::Unhealthy).await;
    assert_eq!(report.note, "GET /health answered 500, 2 times in a row");
    assert_eq!((report.numbers.failed, report.numbers.failed_in_a_row), (2, 2));
}

#[tokio::test]
async fn an_error_whose_body_stalls_fails_by_its_status() {
    let port = serve_fixed("HTTP/1.0 503 Busy\n\nloading", 0).await;
    let slot = slot();
    let report = TestMonitor::start(vec![get(port)], bare_target(slot.path())).until(Health::Unhealthy).await;
    assert!(report.note.starts_with("GET /health answered 503"), "{}", report.note);
}

#[tokio::test]
async fn missing_or_malformed_response_fails_the_probe() {
    let silent = serve_fixed("", 0).await;
    let garbage = serve_fixed("SSH-2.0-OpenSSH_9.9\r\n", 0).await;
    let endless_head = serve_fixed("HTTP/1.1 200 OK\r\nX-Filler: ", 100_000).await;
    let slot = slot();
    let hasty = Probe { timeout_ms: 50, failure_threshold: 1, ..get(silent) };
    let report = TestMonitor::start(vec![hasty], bare_target(slot.path())).until(Health::Unhealthy).await;
    assert_eq!(report.note, "GET /health did not answer within 50ms");
    for port in [garbage, endless_head] {
        let report =
            TestMonitor::start(vec![get(port)], bare_target(slot.path())).until(Health::Unhealthy).await;
        assert!(report.note.contains("broke off"), "{}", report.note);
    }
}

#[tokio::test]
async fn a_tcp_probe_follows_the_listener() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
    let port = listener.local_addr().expect("address").port();
    let slot = slot();
    let mut watched = TestMonitor::start(vec![quick(ProbeAction::Tcp { port })], bare_target(slot.path()));
    watched.until(Health::Healthy).await;
    drop(listener);
    let report = watched.until(Health::Unhealthy).await;
    assert!(report.note.contains(&format!("port {port}")), "{}", report.note);
    let _listener = TcpListener::bind(("127.0.0.1", port)).await.expect("bind again");
    watched.until(Health::Healthy).await;
}

#[tokio::test]
async fn probes_connect_to_the_address_the_service_listens_on() {
    for (bound, known) in
        [("127.0.0.2:0", true), ("127.0.0.2:0", false), ("[::1]:0", true), ("[::1]:0", false)]
    {
        let listener = TcpListener::bind(bound).await;
        let Ok(listener) = listener else {
            assert!(bound.contains("::1"), "a machine without IPv6 has IPv4");
            continue;
        };
        let address = listener.local_addr().expect("address");
        let slot = slot();
        // A service that opens its own socket is found by port number.
        let addresses = if known { vec![address] } else { Vec::new() };
        let action = ProbeAction::Tcp { port: if known { 0 } else { address.port() } };
        let subject = ProbeTarget { addresses, ..bare_target(slot.path()) };
        TestMonitor::start(vec![quick(action)], subject).until(Health::Healthy).await;
    }
}

#[tokio::test]
async fn port_0_without_a_socket_is_explained() {
    let slot = slot();
    let report = TestMonitor::start(vec![get(0)], bare_target(slot.path())).until(Health::Unhealthy).await;
    assert!(report.note.contains("listens on none"), "{}", report.note);
}

#[tokio::test]
async fn a_service_without_probes_is_judged_by_its_process() {
    let running = ServiceStatus { state: ServiceState::Running, pid: Some(1), ..ServiceStatus::default() };
    let (status, service) = watch::channel(running);
    let slot = slot();
    let mut watched =
        TestMonitor::start(Vec::new(), ProbeTarget { service: Some(service), ..bare_target(slot.path()) });
    assert!(watched.until(Health::Healthy).await.numbers.passed >= 2);
    status.send_modify(|status| {
        status.restarts = 1;
        status.last_exit = Some("signal: 11 (SIGSEGV)".to_owned());
        status.last_lines = vec!["about to crash".to_owned()];
    });
    let report = watched.until(Health::Unhealthy).await;
    assert_eq!(report.note, "the process exited (signal: 11 (SIGSEGV)), restart 1");
    assert_eq!(report.numbers.restarts, 1);
    watched.until(Health::Healthy).await;
    status.send_modify(|status| status.state = ServiceState::Stopped);
    assert_eq!(watched.until(Health::Unhealthy).await.note, "the process is stopped");
}

#[tokio::test(start_paused = true)]
async fn a_restart_between_two_attempts_is_reported_at_once() {
    let running = ServiceStatus { state: ServiceState::Running, pid: Some(1), ..ServiceStatus::default() };
    let (status, service) = watch::channel(running);
    let slot = slot();
    let seldom = Probe { period_ms: 60_000, success_threshold: 1, ..Probe::new(ProbeAction::Process) };
    let mut watched =
        TestMonitor::start(vec![seldom], ProbeTarget { service: Some(service), ..bare_target(slot.path()) });
    watched.until(Health::Healthy).await;

    let crashed_at = tokio::time::Instant::now();
    status.send_modify(|status| status.restarts = 1);
    assert_eq!(watched.until(Health::Healthy).await.numbers.restarts, 1);
    assert_eq!(crashed_at.elapsed(), Duration::ZERO);
}

#[tokio::test]
async fn component_without_process_or_probes_is_healthy() {
    let slot = slot();
    let report = TestMonitor::start(Vec::new(), bare_target(slot.path())).until(Health::Healthy).await;
    assert_eq!(report.note, "there is nothing to probe");
}

#[tokio::test]
async fn numbers_are_refreshed_and_the_initial_delay_is_kept() {
    let slot = slot();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
    let port = listener.local_addr().expect("address").port();
    let late = Probe { initial_delay_ms: 1_500, ..quick(ProbeAction::Tcp { port }) };
    let mut watched = TestMonitor::start(vec![late], bare_target(slot.path()));
    let early = watched.until(Health::Unknown).await;
    assert_eq!(early.numbers.passed, 0, "the report of the first second knows of no try");
    let first = watched.until(Health::Healthy).await;
    assert!(first.numbers.after_ms >= 1_500, "{first:?}");
    let second = watched.until(Health::Healthy).await;
    assert!(second.numbers.passed > first.numbers.passed && second.numbers.after_ms > first.numbers.after_ms);
}

#[tokio::test]
async fn a_probe_out_of_bounds_is_refused() {
    let (reports, _receiver) = mpsc::channel(1);
    let probe = Probe { period_ms: 0, ..get(0) };
    let refused = Monitor::start(vec![probe], bare_target(Path::new("/")), reports);
    assert_matches!(refused, Err(ProbeFault::OutOfBounds { field: "period_ms", .. }));
}

#[tokio::test(start_paused = true)]
async fn a_resting_monitor_repeats_itself_seldom_and_reports_an_exit_as_soon() {
    let service =
        watch::Sender::new(ServiceStatus { state: ServiceState::Running, ..ServiceStatus::default() });
    let target = ProbeTarget { service: Some(service.subscribe()), ..bare_target(Path::new("/")) };
    let (sender, mut reports) = mpsc::channel(1_000);
    let monitor = Monitor::start(Vec::new(), target, sender).expect("valid probes");
    let mut reports_within = async |milliseconds| {
        tokio::time::sleep(Duration::from_millis(milliseconds)).await;
        Vec::from_iter(std::iter::from_fn(|| reports.try_recv().ok()))
    };
    assert!(reports_within(60_000).await.len() >= 59);

    monitor.set_resting(true);
    let resting = reports_within(60_000).await;
    assert!((6..=8).contains(&resting.len()), "{} reports", resting.len());
    assert!(resting.last().is_some_and(|last| last.numbers.passed >= 220), "it probes twice a second");

    service.send_modify(|service| service.state = ServiceState::Stopped);
    assert!(reports_within(510).await.iter().any(|report| report.health == Health::Unhealthy));
    monitor.set_resting(false);
    assert!(reports_within(3_100).await.len() >= 3);
}
