//! Tests exec probes: their environment, and that a timeout kills all of their processes.

use std::path::Path;

use groundswell_protocol::facts::health::{Health, HealthReport, NOTE_MAX};
use groundswell_protocol::trust::probe::{Probe, ProbeAction};
use groundswell_running::health::{Monitor, ProbeTarget};
use groundswell_running::service::runner::Program;
use tempfile::TempDir;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::fixture::until_gone;
use super::keeper::read_pid;
use crate::support::{DEADLINE, SWELL, is_running};

pub(crate) struct RunningProbe {
    reports: mpsc::Receiver<HealthReport>,
    monitor: Monitor,
}

impl RunningProbe {
    pub(crate) fn start(probe: Probe, subject: ProbeTarget) -> Self {
        let (sender, reports) = mpsc::channel(4);
        Self { reports, monitor: Monitor::start(vec![probe], subject, sender).expect("a valid probe") }
    }

    /// The first report with this verdict.
    pub(crate) async fn until(&mut self, health: Health) -> HealthReport {
        let found = async {
            loop {
                let report = self.reports.recv().await.expect("the monitor runs");
                assert!(report.note.len() <= NOTE_MAX);
                if report.health == health {
                    return report;
                }
            }
        };
        timeout(DEADLINE, found).await.unwrap_or_else(|_| panic!("no report said {health:?}"))
    }
}

fn command(argv: &[&str]) -> Probe {
    let command = argv.iter().map(|word| (*word).to_owned()).collect();
    let action = ProbeAction::Exec { command };
    Probe { period_ms: 100, timeout_ms: 5_000, failure_threshold: 2, ..Probe::new(action) }
}

pub(crate) fn shell(script: &str) -> Probe {
    command(&["sh", "-c", script])
}

pub(crate) fn in_slot(slot: &Path) -> ProbeTarget {
    let addresses = Vec::new();
    let shim = SWELL.into();
    ProbeTarget {
        program: Program {
            slot: slot.to_owned(),
            environment: [("SWELL_SLOT".to_owned(), slot.display().to_string())].into(),
            ..Program::default()
        },
        expands_variables: false,
        directory: slot.to_owned(),
        addresses,
        service: None,
        shim,
    }
}

fn slot() -> TempDir {
    tempfile::tempdir().expect("directory")
}

#[tokio::test]
async fn exec_probe_gets_the_service_address_and_environment() {
    let slot = slot();
    let text = "$SWELL_PORT $SWELL_ADDRESS $SWELL_SLOT";
    let expected = format!("81 [::1]:81 {}", slot.path().display());
    let subject =
        ProbeTarget { addresses: vec!["[::]:81".parse().expect("address")], ..in_slot(slot.path()) };
    let probe = shell(&format!("test \"{text}\" = \"{expected}\""));
    RunningProbe::start(probe, subject).until(Health::Healthy).await;
}

#[tokio::test]
async fn exec_probe_runs_in_the_slot_and_its_output_is_not_reported() {
    let slot = slot();
    std::fs::write(slot.path().join("data"), "x").expect("write");
    let mut watched = RunningProbe::start(
        shell("test -e data || { echo first; echo no data >&2; exit 3; }"),
        in_slot(slot.path()),
    );
    watched.until(Health::Healthy).await;
    std::fs::remove_file(slot.path().join("data")).expect("remove");
    let report = watched.until(Health::Unhealthy).await;
    assert!(report.note.ends_with("exit status: 3, 2 times in a row"), "{}", report.note);
    let missing = command(&["bin/missing"]);
    let report = RunningProbe::start(missing, in_slot(slot.path())).until(Health::Unhealthy).await;
    assert!(report.note.contains("`bin/missing` cannot be run"), "{}", report.note);
}

#[tokio::test]
async fn exec_probe_gets_a_variables_value_and_reports_only_its_name() {
    let slot = slot();
    let mut target = ProbeTarget { expands_variables: true, ..in_slot(slot.path()) };
    target.program.environment.insert("CODE".to_owned(), "7".to_owned());
    let probe = command(&["sh", "-c", "exit $0", "${CODE}"]);
    let report = RunningProbe::start(probe, target).until(Health::Unhealthy).await;
    assert!(report.note.contains("${CODE}` failed, exit status: 7"), "{}", report.note);
}

#[tokio::test]
async fn a_flood_of_output_is_bounded() {
    let slot = slot();
    let flood = shell("head -c 20000000 /dev/zero | tr '\\0' x; echo; echo done; exit 1");
    let probe = Probe { timeout_ms: 15_000, failure_threshold: 1, ..flood };
    let report = RunningProbe::start(probe, in_slot(slot.path())).until(Health::Unhealthy).await;
    assert!(report.note.ends_with("exit status: 1"), "{}", report.note);
}

#[tokio::test]
async fn a_hanging_command_is_killed_with_its_grandchildren() {
    let slot = slot();
    let hang = "trap '' TERM; sleep 600 & echo $! > pid.new; mv pid.new pid; echo waiting; wait";
    let probe = Probe { timeout_ms: 2_000, failure_threshold: 1, period_ms: 60_000, ..shell(hang) };
    let mut watched = RunningProbe::start(probe, in_slot(slot.path()));
    let report = watched.until(Health::Unhealthy).await;
    assert!(report.note.contains("did not finish within 2s"), "{}", report.note);
    until_gone(read_pid(&slot.path().join("pid")).await).await;
}

#[tokio::test]
async fn a_dropped_monitor_kills_what_it_was_running() {
    let slot = slot();
    let hang = "sleep 600 & echo $! > pid.new; mv pid.new pid; wait";
    let probe = Probe { timeout_ms: 600_000, ..shell(hang) };
    let mut watched = RunningProbe::start(probe, in_slot(slot.path()));
    let grandchild = read_pid(&slot.path().join("pid")).await;
    drop(watched.monitor);
    until_gone(grandchild).await;
    let end = timeout(DEADLINE, async { while watched.reports.recv().await.is_some() {} });
    end.await.expect("the reports end");
}

#[tokio::test]
async fn a_command_that_left_its_session_and_its_parent_is_killed_too() {
    let slot = slot();
    // The subshell exits at once, so the process is reparented to the probe's keeper.
    let hang = "(setsid sh -c 'echo $$ > pid.new; mv pid.new pid; exec sleep 600' &); exec sleep 600";
    let probe = Probe { timeout_ms: 2_000, failure_threshold: 1, period_ms: 60_000, ..shell(hang) };
    let mut watched = RunningProbe::start(probe, in_slot(slot.path()));
    let daemon = read_pid(&slot.path().join("pid")).await;
    watched.until(Health::Unhealthy).await;
    assert!(!is_running(daemon), "it is gone before the probe has failed");
}
