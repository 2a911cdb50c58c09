//! The steps of healing.

use groundswell_api::components::{Action, ComponentState};
use rustix::process::Signal;

use super::{begin, http_service};
use crate::service::fixture::served_version;
use crate::support::{Fleet, NO_WATCH, SLEEPS, block_on, signal, until_gone, write};

/// Fails while its cache has a file that is named after its version.
const FRAIL: &str = "test -e $CACHE_DIRECTORY/$SWELL_VERSION && exit 7; exec sleep 600";

const GIVES_UP: &str = "heal = { restarts = 2, then = ['repair', 'previous', 'stop'] }";

/// A machine with two done versions of `web`. The watch would take the second back before healing could.
fn with_frail_versions(definition: &str) -> Fleet {
    let mut fleet = begin(1, "");
    fleet.plan = NO_WATCH.to_owned();
    for version in ["1", "2"] {
        fleet.release("web", version, FRAIL, definition);
    }
    fleet
}

#[test]
fn a_deleted_version_comes_back_from_a_peer() {
    let mut fleet = begin(2, "");
    fleet.release("web", "1", SLEEPS, "");
    fleet.kill(0);
    std::fs::remove_dir_all(fleet.data("blobs")).expect("removed");
    fleet.crash_and_restart(0);
    fleet.until_web_runs("1");
    std::fs::remove_dir_all(fleet.data("components/web/active").canonicalize().expect("a slot"))
        .expect("removed");
    fleet.until_history("as released again");
    fleet.until_web_runs("1");
    assert!(fleet.data("components/web/active/server").exists());
}

#[test]
fn healing_restarts_then_repairs_then_goes_back_then_stops() {
    let mut fleet = with_frail_versions(GIVES_UP);
    for (file, text, running, step) in [
        ("components/web/active/server", "#!/bin/sh\nexit 1", "2", "as released again"),
        ("cache/web/2", "", "2", "2 keeps failing (exit status: 7): rolling back to version 1"),
        ("cache/web/1", "", "1", "1 keeps failing (exit status: 7) and is left stopped"),
    ] {
        let pid = fleet.until_web_runs(running);
        write(fleet.data(file), text);
        signal(pid, Signal::KILL);
        fleet.until_history(step);
    }
    fleet.crash_and_restart(0);
    fleet.until_web("failed", |view| view.state == ComponentState::Failed);
    fleet.until_prints("status", "left stopped");
    std::fs::remove_dir_all(fleet.data("cache/web")).expect("removed");
    fleet.act("web", &Action::Start);
    fleet.until_web_runs("2");
}

#[test]
fn by_default_a_service_outlasts_its_restarts_and_is_back_with_what_it_needs() {
    let fleet = with_frail_versions("heal = { restarts = 1 }");
    let pid = fleet.until_web_runs("2");
    write(fleet.data("cache/web/2"), "");
    signal(pid, Signal::KILL);
    fleet.until_web("restarts", |view| view.instances.iter().any(|instance| instance.restarts > 3));
    fleet.until_prints("status", "swell rollback web");
    std::fs::remove_file(fleet.data("cache/web/2")).expect("removed");
    fleet.until_prints("status", "nothing needs attention\n");
    fleet.until_web_runs("2");
}

#[test]
fn a_rollback_passes_after_healing_has_gone_back_to_the_same_version() {
    let mut fleet = with_frail_versions(GIVES_UP);
    let pid = fleet.until_web_runs("2");
    write(fleet.data("cache/web/2"), "");
    signal(pid, Signal::KILL);
    fleet.until_prints("status", "so version 1 runs in its place");
    fleet.crash_and_restart(0);
    fleet.until_prints("status", "try   swell rollback web");
    fleet.ok("rollback web --key fleet/keys/release.key --yes");
    fleet.until_confirmed("web", "1");
    fleet.until_prints("status", "nothing needs attention\n");
    fleet.act("web", &Action::Restart);
    fleet.until_web_runs("1");
}

#[test]
fn an_old_version_is_started_until_it_runs_again() {
    let fleet = begin(1, "");
    fleet.release("web", "1", FRAIL, "ready = { settle = '2s' }");
    fleet.publish("web", "2", "touch $CACHE_DIRECTORY/1; exit 1", "");
    fleet.until_prints("status", "exit status: 7");
    std::fs::remove_file(fleet.data("cache/web/1")).expect("removed");
    fleet.until_web_runs("1");
}

#[test]
fn a_process_that_hangs_is_restarted_by_its_liveness_probe() {
    let fleet = begin(1, "");
    let (address, server, definition) = http_service();
    let live = "grace = '200ms'\nlive = { http = '/health', period = '200ms', timeout = '2s', failures = 2 }";
    fleet.release("web", "1", &server, &(definition + live));
    let pid = fleet.until_web_runs("1");
    signal(pid, Signal::STOP);
    until_gone(pid);
    assert_eq!(block_on(served_version(address)), "1");
    fleet.until_history("liveness probe failed");
}
