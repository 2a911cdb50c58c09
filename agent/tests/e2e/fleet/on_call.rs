//! Trouble on one machine, as it is seen, read, mended and told from another.

use std::cell::RefCell;
use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::time::Duration;

use rustix::process::Signal;

use super::release_web;
use crate::support::{Fleet, assert_holds_for, set_mode, until};

/// It is ready unless its cache has the file `ill`, which a start and the task remove.
pub(crate) const SERVER: &str = r#"rm -f "$CACHE_DIRECTORY/ill"; echo "Started with a timeout"; echo other"#;
pub(crate) const DEFINITION: &str = r#"
ready = { exec = ["sh", "-c", "! test -e \"$CACHE_DIRECTORY/ill\""], failures = 1, timeout = "30 s" }
tasks.cure = ["sh", "-c", "rm \"$CACHE_DIRECTORY/ill\""]
"#;

fn fleet_of_three() -> Fleet {
    let fleet = Fleet::joined(&["a", "b", "c"]);
    release_web(&fleet, "1", SERVER, DEFINITION);
    fleet.until_prints("status", "3 of 3  ");
    fleet
}

#[test]
fn trouble_is_seen_from_any_member_and_mended_by_the_command_that_it_names() {
    let mut fleet = fleet_of_three();
    let well = fleet.ok("status");
    assert!(well.contains("nothing needs attention\n") && well.lines().count() < 24, "{well}");
    fleet.write("c/data/cache/web/ill", "");
    fleet.until_prints("status @b", "! web is unhealthy on c\n");
    let item = &fleet.json("status @b")["attention"][0];
    assert!(
        item["why"].as_str().unwrap().contains("[ready]")
            && item["change"]["what"] == "switched to version 1",
        "{item}"
    );
    assert!(
        fleet.ok("status web").contains("2 of 3")
            && fleet.ok("status c").contains("task web cure --machine c")
    );
    fleet.says("doctor", 1, &["web is unhealthy on c"]);
    fleet.ok(&format!(
        "{} --reason why-not",
        item["remedies"][0].as_str().unwrap().trim_start_matches("swell ")
    ));
    fleet.until_prints("status", "nothing needs attention\n");
    for agent in ["a", "c"] {
        fleet.until_prints(&format!("history @{agent}"), "asked for a restart: \"why-not\"");
    }

    fleet.ok("component stop web --machine b");
    fleet.until_prints("status", "try   swell component start web --machine b");
    let restart = fleet.run("component restart web --machine all");
    let said = String::from_utf8_lossy(&restart.stderr);
    assert!(
        restart.status.success() && said.contains("downtime: ") && said.contains("left out: b"),
        "{said}"
    );
    fleet.ok("component clean --machine c --versions 0");
    fleet.says("component clean --machine c --key fleet/keys/release.key", 3, &["operator"]);

    fleet.stop("c", Signal::TERM);
    fleet.until_prints("status", "! c does not answer");
    assert!(fleet.ok("status web").contains("! c does not answer"));
    fleet.says("doctor", 1, &["there is none to spare"]);
    fleet.says("status wbe", 4, &["did you mean web?"]);
}

#[test]
fn logs_are_merged_by_time_and_a_machine_that_is_off_is_named_and_followed_when_it_is_back() {
    let mut fleet = fleet_of_three();
    fleet.ok("component restart web --machine c,a");
    until("five starts", || fleet.ok("logs web --on all --grep timeout").lines().count() == 5);
    let printed = fleet.ok("logs web --on all --since 10m --grep started.*TIMEOUT|Started -n 2 --json");
    let lines: Vec<serde_json::Value> =
        printed.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(lines.iter().map(|line| line["machine"].as_str().unwrap()).collect::<Vec<_>>(), ["c", "a"]);
    assert_eq!(lines[0]["text"], "Started with a timeout");
    assert_eq!(fleet.ok("logs web --on all --grep TIMEOUT"), "");
    fleet.says("logs web --on all --grep (", 2, &[r"write \("]);
    fleet.says("logs web --on all --key fleet/keys/release.key", 6, &["log_readers"]);
    fleet.write("locked.key", fleet.read("fleet/keys/operator.key"));
    set_mode(fleet.path("locked.key"), 0o600);
    fleet.write("passphrase", "a long passphrase");
    fleet.ok("fleet passphrase locked.key --new-passphrase-file passphrase");
    fleet.says("logs web --on all --key locked.key", 3, &["--passphrase-file"]);
    assert!(fleet.ok("logs web --on all --key locked.key --passphrase-file passphrase").contains("Started"));

    fleet.stop("b", Signal::TERM);
    fleet.says("logs web --on all", 1, &["cannot read the output on b"]);
    let mut following = fleet.command("logs web --on all -f -n 0 --grep timeout");
    let mut following = following.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let note = BufReader::new(following.stderr.take().unwrap()).lines().next().unwrap().unwrap();
    fleet.start("b");
    let line = BufReader::new(following.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    assert!(note.contains("on b: it does not answer") && line.contains(" b 2 | Started"), "{note}\n{line}");
    following.kill().and_then(|()| following.wait()).unwrap();
}

#[test]
#[ignore = "long"]
fn one_message_tells_of_a_trouble_after_its_silence_and_one_of_its_end() {
    let mut fleet = fleet_of_three();
    let script =
        format!("echo \"$SWELL_MESSAGE_TITLE $SWELL_MESSAGE_URL\" >> {}", fleet.path("told").display());
    for name in ["a", "b"] {
        let receiver = format!("[[receiver]]\nrun = ['sh', '-c', '{script}']\nevents = 'unhealthy'");
        fleet.machine(name).append(&receiver);
        fleet.ok(&format!("reload @{name}"));
    }
    fleet.says("notifications silence wbe", 4, &["did you mean web?"]);
    fleet.ok("notifications silence web --for 1h --reason known");
    fleet.write("c/data/cache/web/ill", "");
    until("an open matter", || {
        ["a", "b"]
            .iter()
            .all(|name| fleet.read(&format!("{name}/data/notifications.json")).contains("is_silenced"))
    });
    assert!(fleet.ok("status @b").contains("silenced until") && fleet.read("told").is_empty());
    fleet.ok("notifications silence web --lift");
    until("a message", || !fleet.read("told").is_empty());
    // A sender that restarts must not take the trouble for over, nor for new.
    fleet.stop("b", Signal::HUP);
    fleet.start("b");
    fleet.ok("component task web cure --machine c");
    until("its end", || fleet.read("told").contains("Resolved"));
    let told = "web is unhealthy on c http://127.0.0.1:9748/component?name=web";
    assert_eq!(fleet.read("told"), format!("{told}\nResolved: {told}\n"));
}

#[test]
fn a_receiver_that_takes_no_messages_is_seen_from_another_machine() {
    let fleet = Fleet::joined(&["a", "b"]);
    let receiver =
        format!("[[receiver]]\nname = 'pager'\nrun = ['test', '-e', '{}']", fleet.path("up").display());
    fleet.machine("b").append(&receiver);
    fleet.ok("reload @b");
    release_web(&fleet, "1", SERVER, DEFINITION);
    fleet.until_prints("status @a", "! b cannot send notifications");
    fleet.until_prints("doctor @a", "the receiver pager does not take its messages");
    fleet.write("up", "");
    fleet.ok("reload @b");
    fleet.until_prints("status @a", "nothing needs attention\n");
}

#[test]
fn a_stopped_replica_is_named_and_its_output_is_found_after_it_has_moved() {
    let fleet = Fleet::joined(&["a", "b", "c"]);
    let definition = "replicas = 1\nrun = ['sh', '-c', 'echo started; exec sleep 600']";
    fleet.publish_files("web", "1", &[("component.toml", definition)]);
    fleet.until_prints("rollout list", "done");
    fleet.until_prints("status", "1 of 1  ");
    let first = fleet.json("logs web --on all")["machine"].as_str().unwrap().to_owned();
    fleet.ok(&format!("component stop web --machine {first}"));
    fleet.until_prints("status", &format!("it is stopped on {first}, and a stopped replica is not replaced"));
    // The manual's way to have it replaced.
    fleet.ok(&format!("fleet drain {first}"));
    fleet.until_prints("status", "nothing needs attention\n");
    fleet.until_output(&format!("status {first}"), |status| !status.contains("\nweb "));
    let logs = fleet.ok("logs web --on all");
    assert!(
        logs.lines().count() == 2 && logs.lines().next().unwrap().contains(&format!(" {first} ")),
        "{logs}"
    );
}

#[test]
fn the_doctor_remembers_a_backup_of_the_keys_until_there_is_a_new_one() {
    let fleet = Fleet::joined(&["a"]);
    let found = fleet.ok("doctor");
    assert!(
        found.contains("no copy of the keys is known") && found.contains("a root key is on this machine"),
        "{found}"
    );
    fleet.says("doctor --keys-backup fleet/keys", 1, &["the backup has no copy of"]);
    for role in ["root", "release", "operator", "enrol", "recovery"] {
        fleet.write(&format!("usb/{role}.key"), fleet.read(&format!("fleet/keys/{role}.key")));
    }
    fleet.says("doctor --keys-backup usb", 1, &["the backup has no copy of fleet/keys/secrets.key"]);
    fleet.back_up_keys("usb");
    fleet.ok("doctor --keys-backup usb");
    assert!(fleet.ok("doctor").contains("a backup of each key was verified"));
    fleet.ok("fleet rotate --new operator");
    fleet.says("doctor", 1, &["the backup has no copy of fleet/keys/operator-2.key"]);
}

const TASKS: &str = r#"
tasks.count = ["sh", "-c", "echo >>\"$CACHE_DIRECTORY/runs\""]
tasks.hang = ["sh", "-c", "echo >>\"$CACHE_DIRECTORY/runs\"; sleep 60"]
"#;
const RUNS: &str = "b/data/cache/web/runs";
/// One attempt to get a link takes five seconds.
const ABSENCE: Duration = Duration::from_secs(7);

fn fleet_of_two() -> Fleet {
    let fleet = Fleet::joined(&["a", "b"]);
    release_web(&fleet, "1", "echo greeting", TASKS);
    fleet
}

fn begin(fleet: &Fleet, line: &str) -> Child {
    fleet.command(line).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

#[test]
fn commands_wait_for_an_agent_that_restarts() {
    let mut fleet = fleet_of_two();
    for (round, signal) in [Signal::HUP, Signal::KILL].into_iter().enumerate() {
        fleet.stop("b", signal);
        let lines = ["component task web count", "component clean", "logs web"];
        let commands = lines.map(|line| RefCell::new(begin(&fleet, &format!("{line} --machine b @a"))));
        assert_holds_for(ABSENCE, "the commands wait", || {
            commands.iter().all(|command| command.borrow_mut().try_wait().unwrap().is_none())
        });

        fleet.start("b");
        for (line, command) in lines.into_iter().zip(commands) {
            let output = command.into_inner().wait_with_output().unwrap();
            assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        }
        assert_eq!(fleet.read(RUNS).lines().count(), round + 1);
    }
}

#[test]
fn a_task_whose_answer_is_lost_is_not_run_again() {
    let mut fleet = fleet_of_two();
    let command = begin(&fleet, "component task web hang --machine b @a");
    until("the task's start", || fleet.path(RUNS).exists());
    fleet.crash_and_restart("b");

    let output = command.wait_with_output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(5) && said.contains("it was not repeated"), "{said}");
    assert_eq!(fleet.read(RUNS).lines().count(), 1);
}
