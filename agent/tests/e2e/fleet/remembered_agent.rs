//! The agent that the fleet directory remembers, and the keys that commands find there.

use rustix::process::Signal;

use crate::support::Fleet;

#[test]
fn commands_find_the_agent_the_keys_and_the_names_in_the_fleet_directory() {
    let fleet = Fleet::joined(&["a", "b"]);
    assert!(fleet.ok("fleet agent").ends_with("/a/data/agent.sock\n"), "admitting remembers it");
    assert!(fleet.ok("status").contains("node    a ("));
    assert!(
        fleet.ok("fleet enrol b --labels zone=rack-7").ends_with("the agent has it and distributes it\n")
    );
    fleet.until_prints("status @b", "rack-7");

    fleet.write("tree/file", "1");
    assert!(
        !fleet.ok("release build --component web --release-version 1 --tree tree --out r").contains("agents")
    );
    fleet.ok("release sign r");
    fleet.ok("release publish r");
    fleet.ok("rollout pause web --reason test");
    assert!(fleet.ok("rollout show web").contains(" b "));

    for line in ["component stop web", "snapshot create web", "reload"] {
        // This machine may have an agent of its own.
        if !std::path::Path::new("/var/lib/groundswell/agent.sock").exists() {
            fleet.says(line, 5, &["applies to one machine"]);
        }
    }
    fleet.ok("fleet agent b/data/agent.sock");
    assert!(fleet.ok("status").contains("node    b (") && fleet.ok("status @a").contains("node    a ("));
    fleet.ok("fleet sync @a");
    assert!(fleet.ok("fleet agent").contains("/b/data/"), "only the first is remembered unasked");
    assert!(fleet.json("fleet agent --forget")["agent"].is_null());
}

#[test]
fn a_change_waits_in_the_bundle_while_the_agent_is_off() {
    let mut fleet = Fleet::joined(&["a"]);
    fleet.stop("a", Signal::TERM);
    fleet.says("status", 5, &["which the directory fleet remembers"]);
    fleet.says("fleet rotate @a", 5, &["agent.sock"]);
    let says_how = |text: String| {
        text.lines().last().is_some_and(|line| line.contains("send it with `swell fleet sync"))
    };
    assert!(says_how(fleet.ok("fleet enrol a --labels ring=test")));
    assert!(says_how(fleet.ok("fleet rotate --new emergency")));
    let mut in_script = fleet.command("fleet rotate");
    assert!(in_script.env("SWELL_SOCKET", "a/data/agent.sock").output().unwrap().status.success());

    fleet.start("a");
    assert!(says_how(fleet.ok("fleet rotate --agent none")));
    fleet.ok("fleet sync");
    fleet.until_status("a", "all changes", |status| {
        status.node.policy == 4 && status.node.members[0].enrolment.ring == "test"
    });
}

#[test]
fn an_agent_of_another_fleet_is_not_used() {
    let fleet = Fleet::joined(&["a"]);
    let other = Fleet::founded();
    let socket = fleet.path("a/data/agent.sock").display().to_string();
    other.says(&format!("fleet agent {socket}"), 6, &["another fleet"]);
    other.write("fleet/agent.address", format!("\u{feff}{socket}\r\n"));
    other.says("status", 6, &["another fleet"]);
    assert_eq!(other.json("fleet rotate")["handed_over"], false);
}

#[test]
fn commands_find_the_fleet_directory_of_a_parent_unless_they_make_one() {
    let fleet = Fleet::joined(&["a"]);
    fleet.write("web/src/file", "");
    let below = |line: &str| {
        let output = fleet.command(line).current_dir(fleet.path("web/src")).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8_lossy_owned(output.stdout)
    };
    assert!(below("status").contains("node    a ("));
    assert_eq!(below("fleet show --json"), fleet.ok("fleet show --json"));

    below("fleet sync --trust-agent --agent ../../a/data/agent.sock");
    assert!(fleet.path("web/src/fleet/fleet.bundle").exists());
    std::fs::remove_dir_all(fleet.path("web/src/fleet")).unwrap();
    below("fleet init --name inner");
    assert!(below("fleet show").contains("inner") && !fleet.ok("fleet show").contains("inner"));
}

#[test]
fn a_project_is_not_deployed_to_the_fleet_above_the_working_directory_if_it_lies_under_another() {
    let fleet = Fleet::joined(&["a"]);
    fleet.write("elsewhere/file", "");
    fleet.write("staging/apps/web/component.toml", "name = 'web'\nrun = ['sleep', '600']");
    fleet.ok("fleet init --name staging --dir staging/fleet");
    // The staging fleet refuses this agent, which shows whose directory is used.
    fleet.write("staging/fleet/agent.address", fleet.machine("a").socket().display().to_string());
    let mut deploy = fleet.command("deploy ../staging/apps/web --dry-run --release-version 1");
    let output = deploy.current_dir(fleet.path("elsewhere")).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("another fleet"), "{output:?}");
}
