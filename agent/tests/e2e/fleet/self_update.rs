//! Releases of the agent. Each is a script that runs the program under test, or fails to.

use std::io::{Read, Write};
use std::net::TcpStream;

use groundswell_protocol::committee::OWN_VOTERS_SINCE;
use groundswell_protocol::node::event::Stage;
use rustix::process::{Pid, Signal, kill_process};

use super::release_web;
use crate::support::{Fleet, SWELL, free_address, set_mode};

/// `start` runs before the agent does, but not when it is only asked to describe itself.
fn publish_agent(fleet: &Fleet, version: &str, start: &str) {
    let script = format!(
        "#!/bin/sh\nexport RELEASE={version}\n[ $2 = --describe ] || {{ {start}; }}\nexec {SWELL} \"$@\"\n"
    );
    fleet.publish_files("swell", version, &[("swell", &script)]);
}

/// `None` for the installed program.
fn running(fleet: &Fleet, name: &str) -> Option<String> {
    let variables = fleet.read(&format!("/proc/{}/environ", fleet.status(name).pid));
    variables.split('\0').find_map(|variable| variable.strip_prefix("RELEASE=")).map(str::to_owned)
}

fn until_stopped(fleet: &Fleet, version: &str, why: &str) {
    fleet.until_status("a", why, |status| {
        status.node.rollouts.iter().any(|one| {
            one.version == version
                && one.stopped_why.is_some()
                && one.votes.iter().any(|vote| vote.note.contains(why))
        })
    });
}

fn impatient_fleet(names: &[&str]) -> Fleet {
    let mut fleet = Fleet::founded();
    for name in names {
        fleet.prepare(name, "");
        fleet.machine(name).edit("agent = true", "agent = true\nready = { notify_within_ms = 10000 }");
        fleet.start(name);
    }
    fleet.admit(names);
    fleet
}

#[test]
fn no_request_fails_while_agents_come_and_go() {
    let mut fleet = impatient_fleet(&["a"]);
    let address = free_address();
    release_web(
        &fleet,
        "1",
        &format!("exec {SWELL} demo-service ."),
        &format!("ports = {{ http = '{address}' }}"),
    );
    let services = fleet.status("a").services;
    let (stop, stopped) = std::sync::mpsc::channel::<()>();
    let load = std::thread::spawn(move || {
        while stopped.recv_timeout(std::time::Duration::from_millis(5))
            == Err(std::sync::mpsc::RecvTimeoutError::Timeout)
        {
            let mut stream = TcpStream::connect(address).unwrap();
            let mut answer = String::new();
            stream.write_all(b"GET / HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n").unwrap();
            stream.read_to_string(&mut answer).unwrap();
            assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        }
    });
    publish_agent(&fleet, "crashes", "exit 9");
    until_stopped(&fleet, "crashes", "exit status: 9");
    assert_eq!(running(&fleet, "a"), None);
    publish_agent(&fleet, "good", ":");
    fleet.until_confirmed("swell", "good");
    publish_agent(&fleet, "hangs", "exec sleep 600");
    until_stopped(&fleet, "hangs", "did not come up");
    fleet.stop("a", Signal::KILL);
    fleet.start("a");
    assert_eq!(running(&fleet, "a").unwrap(), "good");
    fleet.until_status("a", "the same service", |status| status.services == services);
    drop(stop);
    load.join().unwrap();
}

#[test]
fn an_agent_that_cannot_talk_is_put_back_and_other_rollouts_go_on() {
    let fleet = impatient_fleet(&["a", "b", "c"]);
    // With a key that nobody knows.
    publish_agent(
        &fleet,
        "mute",
        "d=${3%/*}; mkdir $d/mute; cp $d/data/join.json $d/mute; sed 's/\"data\"/\"mute\"/' $3 >$3.mute; set -- agent --config $3.mute $4",
    );
    until_stopped(&fleet, "mute", "could not talk to the fleet");
    publish_agent(&fleet, "good", ":");
    release_web(&fleet, "1", "", "");
    fleet.until_confirmed("swell", "good");
    for name in ["a", "b", "c"] {
        assert_eq!(running(&fleet, name).unwrap(), "good");
    }
}

#[test]
fn the_trial_waits_for_the_first_contact() {
    let mut fleet = Fleet::joined(&["a", "b"]);
    fleet.plan = "trial_s = 1".to_owned();
    // The first to switch finds the other one frozen, for longer than twice the trial.
    let both = format!("{} {}", fleet.status("a").pid, fleet.status("b").pid);
    publish_agent(
        &fleet,
        "1",
        &format!("mkdir once && {{ kill -STOP {both}; (sleep 5; kill -CONT {both}) & }}"),
    );
    fleet.until_confirmed("swell", "1");
    assert!(fleet.status("a").node.rollouts[0].votes.iter().all(|vote| vote.attempt == 1));
}

#[test]
fn after_its_trial_an_abort_or_a_crash_still_brings_the_installed_agent_back() {
    let mut fleet = Fleet::joined(&["a"]);
    fleet.plan = "bake_s = 600".to_owned();
    let until = |version: &str, stage| {
        fleet.until_status("a", version, |status| {
            status.node.rollouts.iter().any(|one| one.version == version && one.my_stage == stage)
        })
    };
    publish_agent(&fleet, "1", ":");
    until("1", Stage::Healthy);
    assert_eq!(running(&fleet, "a").unwrap(), "1");
    fleet.ok("rollout abort swell --yes @a");
    until("1", Stage::Reverted);
    assert_eq!(running(&fleet, "a"), None);

    publish_agent(&fleet, "2", ":");
    kill_process(Pid::from_raw(until("2", Stage::Healthy).pid.cast_signed()).unwrap(), Signal::KILL).unwrap();
    until_stopped(&fleet, "2", "SIGKILL");
    assert_eq!(running(&fleet, "a"), None);
}

#[test]
fn the_first_release_is_rolled_back_to_the_installed_agent() {
    let mut fleet = Fleet::joined(&["a"]);
    publish_agent(&fleet, "1", ":");
    fleet.until_confirmed("swell", "1");
    fleet.says("component remove swell --yes @a", 6, &["swell rollback swell installed"]);

    fleet.says("rollback swell --yes @a", 0, &["the rollback to swell installed is published"]);
    fleet.until_confirmed("swell", "installed");
    assert_eq!(running(&fleet, "a"), None);
    fleet.stop("a", Signal::TERM);
    fleet.start("a");
    assert_eq!(running(&fleet, "a"), None);
    fleet.says("rollback swell --yes @a", 4, &["completed before installed"]);
    fleet.says("rollback swell installed @a", 0, &["is the fleet's version already"]);

    fleet.join("late", "");
    fleet.admit(&["late"]);
    fleet.until_confirmed("swell", "installed");

    publish_agent(&fleet, "crashes", "exit 9");
    until_stopped(&fleet, "crashes", "exit status: 9");
    fleet.ok("rollback swell 1 --yes @a");
    fleet.until_confirmed("swell", "1");
    assert_eq!(running(&fleet, "a").unwrap(), "1");
}

#[test]
fn an_unfit_agent_is_refused_while_the_present_one_runs() {
    let fleet = Fleet::joined(&["a"]);
    let pid = fleet.status("a").pid;
    for (version, file, text, why) in [
        ("1", "server", "x", "has no file swell-"),
        ("2", "swell", "\x7fELF..............\x16\0", "another architecture"),
        (
            "3",
            "swell",
            "#!/bin/sh\necho '{\"version\": \"9.0.0\", \"readable_by\": \"8.0.0\"}'",
            "install the package, or release 8.0.0 first",
        ),
        (
            "4",
            "swell",
            "#!/bin/sh\necho '{\"version\": \"0.4.0\", \"readable_by\": \"0.2.0\"}'",
            &format!("0.4.0 cannot read this machine's data: release {OWN_VOTERS_SINCE} or later"),
        ),
    ] {
        fleet.add_files("swell", version, &[(file, text)]);
        set_mode(fleet.path(&format!("swell-{version}/{file}")), 0o755);
        fleet.publish_files("swell", version, &[]);
        until_stopped(&fleet, version, why);
    }
    assert_eq!(fleet.status("a").pid, pid);
}
