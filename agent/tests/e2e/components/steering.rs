//! Tests `swell component` against a real agent.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::symlink;
use std::process::Stdio;

use groundswell_api::logs::LogRequest;
use groundswell_protocol::trust::names::ComponentName;
use serde_json::Value;

use crate::support::{Fleet, block_on, component, free_address, set_mode, until, write};

const DEFINITION: &str = "kind = 'application'\nrun = ['./server']\ninstances = { min = 1, max = 3 }";

fn begin() -> Fleet {
    let mut fleet = Fleet::running(1, &(component("web") + "keep.versions = 2"));
    fleet.plan = "trial_s = 1\nstage_s = 10\nhold_s = 60".to_owned();
    fleet
}

/// Into the files of the next releases.
fn put(fleet: &Fleet, path: &str, content: &str, mode: u32) {
    let path = fleet.path("tree").join(path);
    write(&path, content);
    set_mode(path, mode);
}

/// Publishes version `NUMBER.0`, which prints one line in colour.
fn publish(fleet: &Fleet, number: u32) {
    publish_with(fleet, number, DEFINITION);
}

fn publish_with(fleet: &Fleet, number: u32, definition: &str) {
    put(fleet, "component.toml", definition, 0o644);
    put(fleet, "server", &format!("#!/bin/sh\nprintf '\\033[31mhello {number}\\n'\nexec sleep 600\n"), 0o755);
    fleet.write_plan();
    fleet.ok(&format!(
        "release build --component web --release-version {number}.0 --tree tree --plan plan.toml"
    ));
    fleet.sign_and_publish(&format!("web-{number}.0.release"), "");
}

fn install(fleet: &Fleet, number: u32) {
    publish(fleet, number);
    until_listed_as_confirmed(fleet, number);
}

fn until_listed_as_confirmed(fleet: &Fleet, number: u32) {
    let is_it = |line: &str| line.starts_with(&format!("{number}.0 ")) && line.contains(" yes ");
    fleet.until_output("component history web", |text| text.lines().any(is_it));
}

/// One field of each item of a list.
fn column(list: &Value, field: &str) -> Vec<Value> {
    list.as_array().expect("a list").iter().map(|item| item[field].clone()).collect()
}

#[test]
fn a_component_is_scaled_restarted_and_stopped_and_its_release_waits() {
    let fleet = begin();
    let pids = || column(&fleet.json("component list")["components"][0]["instances"], "pid");
    install(&fleet, 1);
    fleet.exits("component scale web 3", 0);
    fleet.says("component scale web 4", 6, &["cannot scale web"]);
    fleet.says("component list --instances", 0, &["web running 1.0 3/3 0"]);
    let before = pids();
    fleet.exits("component restart web", 0);
    fleet.until_output("component list", |text| text.contains("3/3"));
    assert!(pids().iter().all(|pid| !before.contains(pid)));
    fleet.exits("component stop web", 0);
    assert!(pids().is_empty());

    // Without a port it would be a worker, which takes releases while it is stopped.
    publish_with(&fleet, 2, &format!("{DEFINITION}\nports.http = '{}'", free_address()));
    fleet.until_output("rollout show 2.0", |text| text.contains("skips"));
    let error = fleet.json("rollout show 2.0")["local_error"]["what"].clone();
    let reason = error.as_str().expect("a reason");
    assert!(reason.contains("stopped"), "{reason}");
    let shown = ["status", "rollout show 2.0", "rollout explain 2.0"].map(|line| fleet.exits(line, 0));
    assert!(shown[0].contains("\nstopped web: "));
    for text in shown.into_iter().chain([fleet.machine(0).log()]) {
        assert!(text.contains(reason), "{text}");
        // The name of one of the usual rules.
        let text = text.replace("disk above", "");
        assert!(
            !["disk", "space", "fetched or", "cannot fetch"].iter().any(|word| text.contains(word)),
            "{text}"
        );
    }
    fleet.exits("component start web", 0);
    until_listed_as_confirmed(&fleet, 2);
    fleet.says("component history web", 0, &[" command ", " switch "]);
    let metrics = fleet.metrics();
    assert!(metrics.contains("groundswell_service_steps_total{case=\"command\"} 4\n"), "{metrics}");
}

#[test]
fn mistakes_have_a_message_and_an_exit_code() {
    let mut fleet = begin();
    for line in ["stop weeb", "scale weeb 2", "history weeb", "diff weeb 1 2", "clean weeb"] {
        fleet.says(&format!("component {line}"), 4, &["did you mean web?"]);
    }
    fleet.says("logs weeb", 4, &["did you mean web?"]);
    for line in ["logs ../web", "logs web -n 100001"] {
        fleet.exits(line, 2);
    }
    for line in ["scale web many", "clean --age soon"] {
        fleet.exits(&format!("component {line}"), 2);
    }
    fleet.says("component list", 0, &["web no version"]);
    fleet.says("component restart web", 6, &["cannot restart web"]);
    fleet.says("component diff web 1+a&b#ü 2", 4, &["no version 1+a&b#ü here"]);
    assert_eq!(fleet.exits("logs web", 0), "");
    fleet.kill(0);
    fleet.exits("component list", 5);
}

#[test]
fn output_is_followed_across_restarts_and_switches_until_the_pipe_closes() {
    let fleet = begin();
    let mut follower = fleet.command("logs web -f").stdout(Stdio::piped()).spawn().expect("swell runs");
    let mut lines = BufReader::new(follower.stdout.take().expect("piped")).lines();
    install(&fleet, 1);
    fleet.exits("component restart web", 0);
    install(&fleet, 2);
    for expected in ["1 | hello 1", "2 | hello 1", "3 | hello 2"] {
        let line = lines.next().expect("a line").expect("text");
        assert_eq!(line.splitn(3, ' ').last(), Some(expected));
    }
    drop(lines);
    until("its end", || follower.try_wait().expect("a status"));
    assert!(follower.wait().expect("a status").success());
    assert_eq!(fleet.json("logs web -n 1")["text"], "\u{1b}[31mhello 2");
}

#[test]
fn followers_cannot_lock_out_other_commands() {
    let fleet = begin();
    let client = fleet.client(0);
    let web = ComponentName::new("web").expect("a name");
    let mut readers = Vec::new();
    while let Ok(reader) = block_on(client.logs(&web, &LogRequest::last(0, true))) {
        readers.push(reader);
    }
    fleet.says("logs web", 6, &["32 others"]);
    fleet.exits("component list", 0);
    readers.pop();
    until("the place of a reader that left a silent stream", || {
        block_on(client.logs(&web, &LogRequest::default())).ok()
    });
}

#[test]
fn differences_show_what_was_released_and_nothing_private() {
    let fleet = begin();
    for (path, mode) in [("conf", 0o644), ("gone", 0o644), ("tool", 0o644), ("key", 0o600)] {
        put(&fleet, path, if path == "key" { "secret 1\n" } else { "a\r\nb\r\n" }, mode);
    }
    install(&fleet, 1);
    put(&fleet, "conf", "a\r\n\u{1b}[31mc\r\n", 0o644);
    put(&fleet, "tool", "a\r\nb\r\n", 0o755);
    put(&fleet, "key", "secret 2\n", 0o644);
    put(&fleet, "vault/token", "secret 3\n", 0o644);
    set_mode(fleet.path("tree/vault"), 0o700);
    fs::remove_file(fleet.path("tree/gone")).expect("removed");
    symlink("conf", fleet.path("tree/link")).expect("link");
    install(&fleet, 2);
    let parts = [
        "3 added, 1 removed, 4 changed, 1 unchanged",
        "changed tool 644 6 B 755 6 B",
        "added link - link to conf",
        "removed gone",
        "--- 1.0/conf +++ 2.0/conf @@ -1,2 +1,2 @@ a -b +\u{fffd}[31mc",
    ];
    fleet.says("component diff web 1.0 2.0", 0, &parts);
    let all = fleet.json("component diff web 1.0 2.0");
    let tree = &all["to"]["tree"].as_str().expect("a digest")[..6];
    let token = fleet.json(&format!("component diff web 1.0 {tree} ./vault/token"));
    assert_eq!(column(&token["changes"], "omitted"), ["private"]);
    assert!(!all.to_string().contains("secret"));
    assert!(!fleet.exits("component diff web 1.0 2.0 --stat", 0).contains("@@"));
    fleet.says("component diff web 1.0 2.0 con", 4, &["neither has con"]);
    fs::write(fleet.data("components/web/active/conf"), "edited by hand\n").expect("written");
    assert_eq!(fleet.json("component diff web 1.0 2.0 conf")["changes"][0]["omitted"], "altered");
}

#[test]
fn old_versions_go_by_the_rule_and_never_the_two_that_are_needed() {
    let fleet = begin();
    let places = || column(&fleet.json("component history web")["versions"], "place");
    for number in 1..=5 {
        install(&fleet, number);
    }
    fleet.until_output("component history web", |text| text.contains(" gone "));
    fleet.says("component clean", 0, &["stays within the limits", "no version to remove"]);
    fleet.says("component clean --dry-run --bytes 1B", 0, &["limit on bytes", "would remove 2 versions"]);
    fleet.says("component clean --dry-run --age 1s", 0, &["would go over the limit on age"]);
    assert_eq!(places(), ["gone", "on_disk", "on_disk", "fallback", "active"]);
    fleet.says("component diff web 1.0 5.0", 4, &["no longer on this disk"]);
    let report = fleet.json("component clean web --versions 1");
    assert_eq!(column(&report["versions"], "reason"), ["too_many", "within_rule", "fallback", "active"]);
    assert_eq!(report["freed_bytes"], report["versions"][0]["bytes"]);

    let path = fleet.data("services/web/component.json");
    let record = fs::read(&path).expect("the record");
    fs::write(&path, "{").expect("damaged");
    fleet.says("component clean", 1, &["cannot be read, so all stay"]);
    fleet.says("component clean --versions 0", 0, &["web 3.0 ", "removed 1 version "]);
    fs::write(&path, record).expect("restored");
    assert_eq!(places(), ["gone", "gone", "gone", "fallback", "active"]);
    assert_eq!(fs::read_dir(fleet.data("components/web/slots")).expect("slots").count(), 4, "with indexes");
}
