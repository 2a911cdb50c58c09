//! The old version stays through a trial, answers for the new one, and judges it.

use super::project::{Clients, SERVER, begin};
use crate::support::{Fleet, until};

const DEPLOY: &str = "deploy web --yes --plan judged.toml";
const JUDGED: &str =
    "waves = ['100%']\ntrial = '4 s'\nbake = '0 s'\nrevert_spread = '0 s'\nbeacon_ms = 500\njudge = 3\n";

/// Returns once the first version has a history of serving the clients.
fn serving(more_keys: &str) -> (Fleet, Clients) {
    let fleet = begin(1);
    let outage = fleet.path("outage");
    let definition = format!(
        "{SERVER}retry_on_old_version = true\nenvironment.OUTAGE = '{}'\n{more_keys}",
        outage.display()
    );
    fleet.write_all(&[("judged.toml", JUDGED), ("web/component.toml", &definition), ("web/text", "1")]);
    fleet.exits("deploy web --yes --plan quick.toml", 0);
    let clients = fleet.clients();
    until("requests", || clients.served() > 400);
    (fleet, clients)
}

#[test]
fn a_version_that_fails_reads_is_stopped_and_no_client_notices() {
    let (fleet, clients) = serving("");
    fleet.write("web/text", "bad");
    fleet.says(DEPLOY, 1, &["of its requests fail"]);
    assert_eq!(clients.take_failures(), Vec::<String>::new());
    assert_eq!(fleet.get(0, "/").as_deref(), Ok("1"));
    let starts = fleet.ok("component list --instances --json");
    assert!(!starts.contains("\"restarts\": 1"), "the old version was started again: {starts}");
}

#[test]
fn a_version_that_refuses_a_path_is_stopped_unless_that_is_meant() {
    let (fleet, _clients) = serving("");
    fleet.write("web/text", "refuses");
    fleet.says(DEPLOY, 1, &["--allow-refusals"]);
    fleet.exits(&format!("{DEPLOY} --allow-refusals --force"), 0);
    assert_eq!(fleet.get(0, "/work"), Err("404".to_owned()));
}

#[test]
fn a_trial_waits_for_the_end_of_an_outage_and_passes_then() {
    let (fleet, _clients) = serving("");
    fleet.write("web/text", "2");
    fleet.write("outage", "");
    fleet.exits(&format!("{DEPLOY} --detach"), 0);
    fleet.until_prints("rollout explain web", "the cause is probably elsewhere");
    std::fs::remove_file(fleet.path("outage")).unwrap();
    fleet.exits("rollout wait web", 0);
    assert!(!fleet.machine(0).log().contains("rolling back"));
}

/// Returns once the release has been taken back in an outage that came with its start, and the outage is over.
fn after_an_outage_from_the_start(text: &str) -> (Fleet, Clients) {
    let (fleet, clients) = serving("[state]");
    fleet.write("web/text", text);
    fleet.write("outage.at-the-next-start", "");
    fleet.exits(&format!("{DEPLOY} --detach"), 0);
    until("a doubtful failure", || fleet.machine(0).log().contains("the old version fails too"));
    std::fs::remove_file(fleet.path("outage")).unwrap();
    (fleet, clients)
}

#[test]
fn a_release_that_left_its_data_alone_is_tried_again_after_an_outage() {
    let (fleet, _clients) = after_an_outage_from_the_start("2");
    fleet.exits("rollout wait web", 0);
    assert_eq!(fleet.get(0, "/work").as_deref(), Ok("2"));
}

#[test]
fn a_release_that_wrote_before_both_versions_failed_waits_for_the_operator() {
    let (fleet, _clients) = after_an_outage_from_the_start("writes");
    fleet.until_prints("rollout explain web", "it may have changed data");
    fleet.exits("component start web", 0);
    fleet.exits("rollout wait web", 0);
}

#[test]
#[ignore = "long"]
fn serving_well_at_first_does_not_clear_a_release_that_wrote() {
    let (fleet, clients) = serving("[state]");
    fleet.write_all(&[("web/text", "writes"), ("judged.toml", &JUDGED.replace("'4 s'", "'5 min'"))]);
    fleet.exits(&format!("{DEPLOY} --detach"), 0);
    until("the new version", || fleet.get(0, "/").as_deref() == Ok("writes"));
    let served = clients.served();
    until("its requests", || clients.served() > served + 2_000);
    fleet.write("outage", "");
    fleet.until_prints("rollout explain web", "it may have changed data");
}

#[test]
fn a_restart_keeps_the_old_processes_if_the_new_ones_only_listen() {
    let (fleet, clients) = serving("");
    fleet.write("outage.of-starts", "");
    fleet.exits("component restart web", 1);
    assert_eq!(fleet.get(0, "/").as_deref(), Ok("1"));
    assert_eq!(clients.take_failures(), Vec::<String>::new());
}

#[test]
#[ignore = "long"]
fn a_release_is_neither_blamed_nor_aborted_while_no_version_can_start() {
    let (fleet, _clients) = serving("[state]");
    fleet.write_all(&[("web/text", "2"), ("outage.of-starts", "")]);
    fleet.exits(DEPLOY, 8);
    std::fs::remove_file(fleet.path("outage.of-starts")).unwrap();
    until("the new version", || fleet.get(0, "/").as_deref() == Ok("2"));
    fleet.exits("rollout wait web", 0);
}

#[test]
fn a_worker_is_not_blamed_for_a_crash_that_the_old_version_has_too() {
    let fleet = begin(1);
    let worker = format!("sleep 2; test ! -e {} && exec sleep 1000", fleet.path("outage").display());
    let definition = "name = 'web'\nrun = ['sh', 'worker']";
    let plan = JUDGED.replace("'4 s'", "'5 min'");
    fleet.write_all(&[("judged.toml", &plan), ("web/component.toml", definition), ("web/worker", &worker)]);
    fleet.exits("deploy web --yes --plan quick.toml", 0);
    fleet.write_all(&[("web/text", "2"), ("outage", "")]);
    fleet.exits(&format!("{DEPLOY} --detach"), 0);
    fleet.until_prints("rollout explain web", "A failure is doubtful");
}
