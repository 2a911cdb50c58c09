//! The history and an incident's archive, of real agents.

use std::collections::BTreeMap;
use std::io::Read;

use groundswell_protocol::facts::VoteState;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::VoteStatus;
use serde_json::Value;

use super::{begin, publish, release};
use crate::support::{Fleet, SLEEPS, read, until, write};

fn json(text: &str) -> Value {
    serde_json::from_str(text).expect("JSON")
}

fn until_entry(fleet: &Fleet, words: &str) {
    until(words, || fleet.ok("history -n 1000").contains(words));
}

#[test]
fn the_history_has_each_step_once_and_verifies_without_the_fleet() {
    let mut fleet = begin(2, "", "");
    release(&fleet, "1", SLEEPS, "=1+1<script>", Ending::Done);
    until_entry(&fleet, "Done, with 2 of 2");

    // The log cannot be written while a command is acknowledged, and then the agent dies.
    let log = fleet.machine(0).data("audit.jsonl");
    std::fs::rename(&log, fleet.path("aside")).and_then(|()| std::fs::create_dir(&log)).expect("blocked");
    fleet.plan = "trial_s = 600".to_owned();
    publish(&fleet, "2", SLEEPS, "slow");
    fleet.until_rollout("2", |one| one.open > 0);
    fleet.ok("rollout abort web --yes --reason =cmd --key fleet/keys/operator.key");
    fleet.until_rollout("2", |one| one.ending.is_some());
    assert!(fleet.ok("status").contains("alarm   the history cannot be written"));
    fleet.kill(0);
    std::fs::remove_dir(&log).and_then(|()| std::fs::rename(fleet.path("aside"), &log)).expect("unblocked");
    fleet.start(0);
    fleet.until_ready();
    until_entry(&fleet, "Stopped, with");

    let entries = json(&fleet.ok("history -n 1000 --json"))["entries"].as_array().unwrap().clone();
    let count = |kind: &str| entries.iter().filter(|one| one["kind"] == kind).count();
    assert_eq!(
        ["policy", "release", "command", "done", "stopped", "start"].map(count),
        [1, 2, 1, 1, 1, 2],
        "{entries:#?}"
    );
    assert!(entries.iter().any(|one| one["kind"] == "switch" && one["version"] == "1"), "{entries:#?}");
    let is_first = |one: &&Value| {
        one["kind"] == "switch"
            && one["what"].as_str().unwrap().starts_with("Switched")
            && one["version"] == "1"
    };
    assert_eq!(entries.iter().filter(is_first).count(), 1, "a start is no switch: {entries:#?}");
    let command = entries.iter().find(|one| one["kind"] == "command").unwrap();
    assert_eq!((&command["version"], &command["signed_by"][0]["role"]), (&"2".into(), &"operator".into()));
    let month = &json(&fleet.ok("history dora --json"))["figures"][0];
    assert!(month["deployments"] == 1 && month["lead_time_ms"].as_u64() > Some(1_000), "{month}");
    assert!(fleet.ok("history export --csv --component WEB").contains("(sequence 1): =1+1<script>."));
    fleet.ok("history export --json --out export.jsonl");
    fleet.shut_down();

    let head = json(&fleet.ok("history verify export.jsonl --dir fleet --json"))["head"]
        .as_str()
        .unwrap()
        .to_owned();
    fleet.ok(&format!("history verify {} --dir fleet --head {head}", log.display()));
    let report = fleet.ok("history report --file export.jsonl --dir fleet");
    assert!(
        report.contains("is intact") && report.contains("=1+1&lt;script&gt;") && !report.contains("<script"),
        "{report}"
    );
    write(fleet.path("changed.jsonl"), fleet.read("export.jsonl").replacen("=cmd", "=cnd", 1));
    for verb in ["verify", "report"] {
        let found = fleet.run(&format!("history {verb} --file changed.jsonl --dir fleet"));
        let line = format!("ine {}: its content does not match", command["number"]);
        assert!(
            found.status.code() == Some(1) && String::from_utf8_lossy(&found.stdout).contains(&line),
            "{found:?}"
        );
    }
}

#[test]
fn an_incident_has_the_logs_of_the_failed_machines_without_their_secrets() {
    let mut fleet = begin(3, "log_readers = ['operator']", "environment.DB_PASSWORD = 'sesame-of-machine'");
    release(&fleet, "1", SLEEPS, "first", Ending::Done);
    let bad = "echo cannot log in with $DB_PASSWORD at postgres://app:sesame@db; exit 1";
    // Only a start that fails quotes the output, and on a slow machine this one would count as ready first.
    fleet.plan = "trial_s = 30".to_owned();
    fleet.publish("web", "2", bad, "ready.notify = true");
    let has_failed = |vote: &VoteStatus| matches!(vote.state, Some(VoteState::Failed(_)));
    let stopped = fleet
        .until_rollout("2", |one| one.ending == Some(Ending::Stopped) && one.votes.iter().any(has_failed));
    let failed = stopped
        .votes
        .iter()
        .find(|vote| has_failed(vote))
        .map(|vote| fleet.place_of(&vote.node))
        .expect("a member");
    let asked = (failed + 1) % 3;
    let dead = (failed + 2) % 3;
    until("the stop in the history", || {
        read(fleet.machine(asked).data("audit.jsonl")).contains("Stopped, with")
    });
    let own = fleet.machine(failed).socket().display().to_string();
    let shown =
        fleet.ok(&format!("history --socket {own}")) + &fleet.ok(&format!("status --html --socket {own}"));
    assert!(shown.contains("see its logs") && !shown.contains("sesame"), "{shown}");
    fleet.kill(dead);
    let socket = fleet.machine(asked).socket().display().to_string();
    let nodes: Vec<String> = fleet.machines().iter().map(|machine| machine.node().short()).collect();
    let made = json(
        &fleet.ok(&format!("incident web --socket {socket} --machine {} --json", nodes.join(" --machine "))),
    );
    // The stop may come before the machine that is asked has fetched the release.
    let missing = made["missing"].as_array().expect("a list").iter().filter_map(|item| item.as_str());
    let missing: Vec<&str> = missing.filter(|item| !item.starts_with("the files that differ")).collect();
    assert!(missing.len() == 1 && missing[0].contains(&nodes[dead]), "{made}");

    let file = std::fs::File::open(fleet.path(made["path"].as_str().unwrap())).expect("an archive");
    let mut files = BTreeMap::new();
    for mut entry in
        tar::Archive::new(flate2::read::GzDecoder::new(file)).entries().expect("entries").flatten()
    {
        let name = entry.path().expect("a name").file_name().unwrap().display().to_string();
        let mut text = String::new();
        entry.read_to_string(&mut text).expect("text");
        assert!(!text.contains("sesame"), "{name}: {text}");
        files.insert(name, text);
    }
    let logs = &files[&format!("{}.log", nodes[failed])];
    assert!(logs.contains("cannot log in with [secret] at postgres://app:[removed]@db"), "{logs}");
    let versions = json(&files["versions.json"]);
    assert_eq!((&versions["before"]["version"], &versions["after"]["version"]), (&"1".into(), &"2".into()));
    for (name, words) in [
        ("README.txt", "was stopped"),
        ("timeline.csv", "Release of web 2"),
        ("votes.csv", "failed"),
        ("rollout.html", "Adoption"),
    ] {
        assert!(files[name].contains(words), "{name}: {}", files[name]);
    }
}
