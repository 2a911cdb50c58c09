//! `--agent ssh://`, with a script in place of ssh, and the output of other machines.

use super::release_web;
use crate::support::{Fleet, SWELL, until};

/// Runs the command in the host's folder, after a login script that prints.
const SSH: &str = "#!/bin/sh\nshift $(($# - 2)); echo \"$1\" >>logins; cd \"$1\" || exit 255; printf 'Welcome\\n\\377'; exec sh -c \"$2\"";

#[test]
fn commands_work_over_one_login() {
    let fleet = Fleet::joined(&["a"]);
    fleet.write("bin/ssh", SSH);
    std::os::unix::fs::symlink(SWELL, fleet.path("bin/swell")).unwrap();
    fleet.write("tree/data", (0..500_000).map(|number| number.to_string()).collect::<String>());
    fleet.ok("release build --component web --release-version 1 --tree tree --out r --agent ssh://a");
    fleet.ok("release sign r --key fleet/keys/release.key --agent ssh://a");
    fleet.ok("release publish r --agent ssh://a");
    fleet.write("groundswell/agents.toml", "\u{feff}shop = ['ssh://gone', 'ssh://a']\r\n");
    assert_eq!(fleet.json("rollout show web --agent shop")["version"], "1");
    assert_eq!(fleet.read("logins"), "a\na\na\ngone\na\n");
    fleet.says("status --agent shpo", 4, &["shop"]);
    fleet.says("status --agent ssh://gone", 5, &["could not log in"]);
    fleet.says("status --agent ssh://a/no/such.sock", 5, &["no agent answers"]);
}

#[test]
fn output_is_for_the_keys_that_its_machine_names() {
    let fleet = Fleet::joined(&["a", "b"]);
    release_web(&fleet, "1", "echo $CACHE_DIRECTORY", "");
    fleet.until_prints("logs web --on B @a", "/b/data/cache/web");
    fleet.says("logs db --on b @a", 4, &["does not have db"]);
    fleet.says("logs web --on b --key fleet/keys/release.key @a", 6, &["log_readers"]);
    fleet
        .machine("b")
        .edit("operator", fleet.read("fleet/keys/release.key").split_whitespace().last().unwrap());
    fleet.ok("reload @b");
    fleet.ok("logs web --on b --key fleet/keys/release.key @a");
    fleet.says("logs web --on b @a", 6, &["log_readers"]);
}

#[test]
fn following_output_ends_when_its_key_leaves_the_role() {
    let fleet = Fleet::joined(&["a", "b"]);
    release_web(&fleet, "1", "echo begun", "");
    std::fs::copy(fleet.path("fleet/keys/operator.key"), fleet.path("old.key")).unwrap();
    let mut follow = fleet.command("logs web -f --on b --key old.key @a");
    let file = |name| std::fs::File::create(fleet.path(name)).unwrap();
    let mut follow = follow.stdout(file("followed")).stderr(file("ended")).spawn().unwrap();
    until("the first line", || fleet.read("followed").contains("begun"));
    let old = fleet.read("old.key").split_whitespace().last().unwrap().to_owned();
    fleet.ok(&format!("fleet rotate --new operator --remove operator={old} @a"));
    until("the end", || follow.try_wait().unwrap().is_some());
    assert_eq!(follow.wait().unwrap().code(), Some(6));
    assert!(fleet.read("ended").contains("no longer allowed"), "{}", fleet.read("ended"));
}
