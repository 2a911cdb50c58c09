//! Scheduled snapshots of a service that goes on running.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use groundswell_protocol::trust::probe::{Probe, ProbeAction};
use groundswell_release::definition::Definition;
use groundswell_running::health::{Monitor, ProbeTarget};
use groundswell_running::service::freeze::{Freeze, Writers};
use groundswell_running::service::runner::Program;
use groundswell_state::snapshots::{Reason, Snapshots};
use rustix::process::Signal;

use super::begin;
use crate::support::{Fleet, SLEEPS, SWELL, block_on, read, signal, until, write};

/// A process in a session of its own appends to `a` and then to `z`, so `z` is never the longer one.
const WRITES: &str = "cd $STATE_DIRECTORY; mkdir -p photos
setsid sh -c 'while :; do echo >> a; echo >> z; sleep 0.01; done' &
exec sleep 600";

fn is_frozen(pid: u32) -> bool {
    read(format!("/proc/{pid}/stat")).contains(") T ")
}

fn newest_scheduled(fleet: &Fleet) -> Option<u64> {
    let snapshots = Snapshots::new(&fleet.data(""), "web").list().ok()?;
    snapshots.iter().rfind(|snapshot| snapshot.reason == Reason::Scheduled).map(|snapshot| snapshot.id)
}

#[test]
fn a_service_is_saved_at_one_instant_and_its_excluded_folder_is_left_alone() {
    let fleet = begin(1, "");
    fleet.release("web", "1", WRITES, "[state]\nevery = '1s'\nexclude = ['photos']");
    let pid = fleet.until_web_runs("1");
    let before = newest_scheduled(&fleet);
    until("a further snapshot", || (newest_scheduled(&fleet) > before).then_some(()));
    fleet.ok("snapshot create web");
    assert_eq!(fleet.until_web_runs("1"), pid);

    fleet.ok("component stop web");
    write(fleet.data("state/web/photos/new"), "picture");
    write(fleet.data("state/web/a"), "");
    fleet.ok(&format!("snapshot restore web {} --yes", newest_scheduled(&fleet).expect("a snapshot")));
    let [first, second] = ["state/web/a", "state/web/z"].map(|path| read(fleet.data(path)).len());
    assert!(second > 0 && (second..=second + 1).contains(&first), "{first} {second}");
    assert_eq!(read(fleet.data("state/web/photos/new")), "picture");
}

#[test]
fn a_snapshot_that_would_take_too_long_is_skipped_with_a_notice() {
    let fleet = begin(1, "");
    fleet.release("web", "1", SLEEPS, "[state]\nevery = '1s'\nfreeze_max = '1ms'");
    let pid = fleet.until_web_runs("1");
    until("a notice", || fleet.machine(0).log().contains("snapshot was skipped").then_some(()));
    assert_eq!(newest_scheduled(&fleet), None);
    until("a thaw", || (!is_frozen(pid)).then_some(()));

    fleet.ok("snapshot create web");
    until("a stop in place of the freeze", || fleet.until_web_runs("1") != pid);
}

/// Runs a probe that has no port to ask, and returns how many failures its first report counts.
async fn counted_failures(folder: &Path) -> u64 {
    let target = ProbeTarget {
        program: Program::default(),
        expands_variables: false,
        directory: folder.to_owned(),
        addresses: Vec::new(),
        service: None,
        shim: SWELL.into(),
    };
    let probe = Probe { initial_delay_ms: 0, ..Probe::new(ProbeAction::Tcp { port: 0 }) };
    let (sender, mut reports) = tokio::sync::mpsc::channel(8);
    let _monitor = Monitor::start(vec![probe], target, sender).expect("a valid probe");
    reports.recv().await.expect("a report").numbers.failed.into()
}

/// Stands in for an agent that hangs in a freeze, and leaves a copy of its note.
fn hang_in_a_freeze(data: &Path) {
    let folder = data.join("services/web");
    let mut writers = Writers::default();
    block_on(writers.add("web", &Definition::default(), data)).expect("its processes");

    let freeze = Freeze::begin(&writers, &folder, Path::new(SWELL), Duration::from_secs(4)).expect("frozen");
    let noted = read(folder.join("frozen"));
    let pid: u32 = noted.split('.').next().and_then(|pid| pid.parse().ok()).expect("a process");
    assert!(is_frozen(pid));
    assert_eq!(block_on(counted_failures(&folder)), 0);
    until("a thaw", || (!is_frozen(pid)).then_some(()));
    drop(freeze);
    assert!(block_on(counted_failures(&folder)) > 0);
    write(folder.join("was-frozen"), &noted);
}

#[test]
fn a_freeze_fails_no_probe_and_always_ends() {
    if let Some(data) = std::env::var_os("DATA_TO_FREEZE") {
        hang_in_a_freeze(Path::new(&data));
        return;
    }
    let mut fleet = begin(1, "");
    fleet.release("web", "1", SLEEPS, "state.every = '0s'");
    let pid = fleet.until_web_runs("1");
    let until_thawed = || until("a thaw", || (!is_frozen(pid)).then_some(()));

    // A freeze in this process would hold up the probes of other tests.
    let mut hanging = Command::new("/proc/self/exe");
    hanging.arg("a_freeze_fails_no_probe_and_always_ends").env("DATA_TO_FREEZE", fleet.data(""));
    let output = hanging.output().expect("this test's program");
    assert!(output.status.success(), "{output:?}");
    let note = fleet.data("services/web/frozen");
    let noted = read(fleet.data("services/web/was-frozen"));

    let freeze_again = || {
        write(&note, &noted);
        signal(pid, Signal::STOP);
        until("a freeze", || is_frozen(pid).then_some(()));
    };
    // The guard of an agent that was killed finds its input closed.
    freeze_again();
    let mut guard = Command::new(SWELL);
    guard.args(["exec-service", "--thaw"]).arg(&note).arg("600000").stdin(Stdio::null());
    assert!(guard.status().expect("a guard").success());
    until_thawed();

    // The guard was killed too.
    freeze_again();
    fleet.crash_and_restart(0);
    until_thawed();
    assert_eq!(fleet.until_web_runs("1"), pid);

    // The next agent cannot even open the component.
    let record = fleet.data("services/web/component.json");
    let intact = read(&record);
    freeze_again();
    fleet.kill(0);
    write(&record, "damaged");
    fleet.start(0);
    until_thawed();
    write(&record, &intact);
    fleet.until_web_runs("1");
}
