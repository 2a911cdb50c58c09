//! The web page through an `ssh://` agent, with services whose output is in systemd's journal.

use std::process::Command;

use groundswell_api::components::RunnerKind;
use groundswell_protocol::node::record::Ending;

use super::visit::Visit;
use crate::support::{Fleet, SLEEPS, SWELL, tested_runner};

/// Runs the command in the host's folder.
const SSH: &str =
    "#!/bin/sh\nshift $(($# - 2)); echo \"$1\" >>logins; cd \"$1\" || exit 255; exec sh -c \"$2\"";
const STARTS: &str =
    "[...document.querySelectorAll('.log bdi')].filter((line) => line.innerText == 'open for orders').length";

#[test]
#[ignore = "needs systemd and Chromium"]
fn the_journal_is_read_and_a_unit_restarted_over_ssh() {
    assert_eq!(
        tested_runner(),
        RunnerKind::Systemd,
        "this test needs systemd: run it with tests/systemd/run"
    );
    let fleet = Fleet::joined(&["a"]);
    fleet.write("bin/ssh", SSH);
    std::os::unix::fs::symlink(SWELL, fleet.path("bin/swell")).unwrap();
    fleet.release("web", "1", &format!("echo 'open for orders'; {SLEEPS}"), "");

    let mut visit = Visit::start(&fleet, "--agent ssh://a");
    visit.click("#components a");
    visit.until_text("#output", "open for orders");
    let journal = Command::new("journalctl").args(["--output", "cat"]).output().expect("a journal");
    assert!(String::from_utf8_lossy(&journal.stdout).contains("open for orders"));

    visit.ask("component?name=web", "#heading a[href*='verb=restart']", "");
    visit.confirm_impatiently();
    visit.go("logs?name=web&follow=on");
    visit.until(&format!("{STARTS} == 2"));
    fleet.ok("component restart web @a");
    visit.until(&format!("{STARTS} == 3"));

    fleet.publish("web", "2", "echo 'no such table: orders'; exit 1", "");
    let id = fleet.until_rollout("2", |rollout| rollout.ending == Some(Ending::Stopped)).rollout;
    visit.go(&format!("rollout?id={id}"));
    visit.until_text("#output", "no such table: orders");
    assert_eq!(fleet.read("logins"), "a\n");
    assert_eq!(visit.errors, [""; 0]);
}
