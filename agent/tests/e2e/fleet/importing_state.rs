//! State goes from the operator's computer to a machine and back, through another machine's agent.

use std::fs;

use super::release_web;
use crate::support::{Fleet, until};

#[test]
fn state_is_filled_before_and_after_the_first_release_and_written_out() {
    let fleet = Fleet::joined(&["a", "b"]);
    let state = |file: &str| fleet.read(&format!("b/data/state/web/{file}"));
    let import = |rest: &str| format!("snapshot import web {rest} --machine b --yes @a");
    let export = |rest: &str| format!("snapshot export web {rest} --machine b @a");
    fleet.write("mine/db/orders", "one");
    fleet.write("mine/uploads/photo", "Ada");
    fleet.ok(&import("mine"));
    release_web(
        &fleet,
        "1",
        "cat $STATE_DIRECTORY/db/orders >$STATE_DIRECTORY/found || true",
        "[state]\nexclude = ['uploads']",
    );
    until("a start on the imported state", || state("found") == "one");

    fleet.says("snapshot export web all.tar @a", 2, &["--machine"]);
    fleet.ok("fleet key --new other.key");
    fleet.says(&export("all.tar --recovery-key other.key"), 6, &["needs the recovery key"]);
    assert!(!fleet.path("all.tar").exists());
    fleet.ok(&export("all.tar.gz"));

    fleet.write("mine/db/orders", "two");
    let imported = fleet.ok(&import("mine/db --folder db --json"));
    until("a start on the new folder", || state("found") == "two");
    assert_eq!(state("uploads/photo"), "Ada");
    let imported: serde_json::Value = serde_json::from_str(&imported).unwrap();
    fleet.ok(&export(&format!("before --folder db --snapshot {}", imported["replaced"])));
    assert_eq!(fleet.read("before/orders"), "one");

    let whole = fs::read(fleet.path("all.tar.gz")).unwrap();
    fleet.write("half.tar.gz", &whole[..whole.len() / 2]);
    fleet.says(&import("half.tar.gz"), 3, &["cut short"]);
    std::os::unix::fs::symlink("../before", fleet.path("mine/link")).unwrap();
    fleet.says(&import("mine"), 7, &["leads outside"]);
    assert_eq!(state("db/orders"), "two");

    fleet.ok(&import("all.tar.gz"));
    assert_eq!(state("db/orders"), "one");

    // An excluded folder moves only when it is named.
    fleet.says(&import("mine --outside-links"), 7, &["state.exclude"]);
    fleet.ok(&export("photos --folder uploads"));
    assert_eq!(fleet.read("photos/photo"), "Ada");
    fleet.write("photos/photo", "Bob");
    fleet.ok(&import("photos --folder uploads"));
    assert_eq!(state("uploads/photo"), "Bob");
}
