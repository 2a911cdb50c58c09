//! Whom a service runs as if its definition does not say. The files are written past the workspace, which would name one.

use std::fs;

use groundswell_config::own_user;

use super::project::begin;
use crate::support::{Fleet, assert_root, set_mode, until};

const DEPLOY: &str = "deploy web --yes --plan quick.toml";

fn define(fleet: &Fleet, lines: &str) {
    let run = "run = ['sh', '-c', 'id -un > $CACHE_DIRECTORY/user; exec sleep 600']";
    fs::create_dir_all(fleet.path("web")).unwrap();
    fs::write(fleet.path("web/component.toml"), format!("name = 'web'\n{run}\n{lines}")).unwrap();
}

#[test]
fn a_default_user_takes_over_no_data_unasked() {
    let fleet = begin(1);
    define(&fleet, &format!("user = '{}'\n[state]", own_user()));
    fleet.exits(DEPLOY, 0);

    define(&fleet, "[state]");
    let choices = [format!("`user = \"{}\"`", own_user()), "`user = \"swell-web\"`".to_owned()];
    for command in [
        &format!("{DEPLOY} --force"),
        "release build --component web --release-version 2 --tree web --everywhere",
    ] {
        fleet.says(command, 6, &["would change its owner", &choices[0], &choices[1]]);
    }

    // A builder without an agent knows nothing of what runs.
    let mut build = fleet.command(
        "release build --component web --release-version 2 --sequence 99999999999 --tree web --everywhere",
    );
    assert!(build.env_remove("SWELL_SOCKET").output().unwrap().status.success());
    fleet.ok("release sign web-2.release --key fleet/keys/release.key");
    fleet.says("release publish web-2.release", 6, &["would change its owner"]);

    define(&fleet, "user = 'swell-web'\n[state]");
    fleet.says(&format!("{DEPLOY} --dry-run"), 0, &["nothing was signed"]);
}

#[test]
#[ignore = "needs root"]
fn a_machine_that_lists_its_components_gives_root_only_on_its_own_word() {
    assert_root();
    let mut fleet = Fleet::founded();
    set_mode(fleet.path(""), 0o711);
    fleet.ok(&format!(
        "join {} --config a/agent.toml --listen {} --name a --component web --no-start",
        fleet.token, fleet.peer
    ));
    fleet.add("a");
    fleet.machine("a").append("runner = 'agent'");
    // The user that the agent makes goes into a copy of /etc.
    let private =
        "mkdir a/etc a/work; mount -t overlay -o lowerdir=/etc,upperdir=a/etc,workdir=a/work etc /etc";
    let swell = fleet.machine("a").program.display().to_string();
    fleet.write(
        "agent",
        format!("#!/bin/sh\nexec unshare --mount sh -ec '{private}; exec {swell} \"$@\"' - \"$@\""),
    );
    let program = fleet.path("agent");
    fleet.machine_mut("a").program = program;
    fleet.start("a");
    fleet.admit(&["a"]);
    fleet.write_plan();

    let deploy = "deploy web --yes --plan plan.toml @a";
    let runs_as = |user: &str| until("the user", || fleet.read("a/data/cache/web/user").trim() == user);
    define(&fleet, "");
    fleet.exits(deploy, 0);
    runs_as("swell-web");

    define(&fleet, "user = 'root'");
    fleet.exits(&format!("{deploy} --detach"), 0);
    fleet.until_prints("status @a", "swell join --allow root");
    fleet.ok("join --allow root --config a/agent.toml --no-start");
    fleet.ok("reload @a");
    runs_as("root");
}
