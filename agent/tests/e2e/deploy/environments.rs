//! A later environment starts empty, and the first one keeps everything when it gets a name.

use data_encoding::BASE64;
use groundswell_api::calls::{CallErrorKind, Caller, request};
use groundswell_release::encryption::envelope::Envelope;

use crate::support::{Fleet, block_on, component, until};

const QUICK: &str =
    "ladder = [{ permille = 1000 }]\nwhole_waves = true\ntrial_s = 1\nbake_s = 0\nbeacon_ms = 500\n";
const DEPLOY: &str = "deploy jobs --yes --plan quick.toml";
const DEFINITION: &str = "name = 'jobs'
run = ['sh', '-c', 'echo $(cat version) $PASSWORD >> $CACHE_DIRECTORY/starts; exec sleep 600']";

fn begin() -> Fleet {
    let fleet = Fleet::running(2, &format!("allow = {{ root = true }}\n{}", component("jobs")));
    for machine in fleet.all() {
        fleet.ok(&enrol(&fleet, machine, "ring=default"));
    }
    fleet.write_all(&[("quick.toml", QUICK), ("jobs/component.toml", DEFINITION)]);
    fleet
}

fn deploy(fleet: &Fleet, version: &str, options: &str) {
    fleet.write("jobs/version", version);
    fleet.ok(&format!("{DEPLOY} --release-version {version} {options}"));
}

fn enrol(fleet: &Fleet, machine: usize, labels: &str) -> String {
    let socket = fleet.machine(0).socket();
    format!("fleet enrol {} --labels {labels} --socket {}", fleet.machine(machine).node(), socket.display())
}

fn starts(fleet: &Fleet) -> String {
    std::fs::read_to_string(fleet.data("cache/jobs/starts")).unwrap_or_default()
}

fn until_all_releases_are_for(fleet: &Fleet, ring: &str) {
    fleet.until_all("no release reaches another environment", |status| {
        status.node.rollouts.iter().all(|rollout| rollout.select.rings == [ring])
    });
}

#[test]
fn the_unnamed_environment_gets_its_name_machine_by_machine_and_can_still_roll_back() {
    let fleet = begin();
    deploy(&fleet, "1", "");
    fleet.ok("env set jobs PASSWORD=of-production --plan quick.toml");
    deploy(&fleet, "2", "");
    until_all_releases_are_for(&fleet, "default");

    let key = fleet.ok("fleet key --new ci.key");
    let key = key.split_whitespace().next().expect("a public key");
    fleet.ok(&format!("fleet rotate --add release={key} --name ci --environment default"));
    fleet.says("fleet rotate --name CI --unlimited", 2, &["only in letter case"]);
    let correction = "fleet rotate --name ci --environment production";

    let before = starts(&fleet);
    fleet.says(&enrol(&fleet, 0, "ring=blue"), 6, &["would stop jobs 2", "--applications keep"]);
    fleet.says(&enrol(&fleet, 0, "ring=production"), 0, &["gets the name production", correction]);
    assert_eq!(starts(&fleet), before);
    fleet.says(&enrol(&fleet, 1, "ring=production"), 0, &["no longer get", correction]);
    until_all_releases_are_for(&fleet, "production");
    fleet.until_prints("doctor", "the key ci is limited to default");
    fleet.ok(correction);

    fleet.ok("rollback jobs --yes");
    until("the version before runs", || starts(&fleet).ends_with("1 of-production\n"));
    until_all_releases_are_for(&fleet, "production");
}

#[test]
fn open_ended_releases_are_confined_without_a_restart_and_no_rollback_opens_them() {
    let fleet = begin();
    fleet.ok(&enrol(&fleet, 0, "class=big"));
    deploy(&fleet, "1", "--everywhere");
    deploy(&fleet, "2", "--class big");
    fleet.until_prints("doctor", "swell fleet confine");

    fleet.says("fleet confine", 0, &["jobs 1 stays", "jobs 2 stays"]);
    until_all_releases_are_for(&fleet, "default");
    assert_eq!(starts(&fleet), "1\n2\n");

    fleet.ok("rollback jobs 1 --yes");
    until("the version before runs", || starts(&fleet) == "1\n2\n1\n");
    fleet.until_prints("doctor", "a later one starts empty");
}

#[test]
fn a_later_environment_is_not_given_the_key_of_a_confined_secret() {
    let fleet = begin();
    fleet.write_all(&[("site/component.toml", "kind = 'config'"), ("value", "of-production")]);
    fleet.ok("secret set db --file value --tree site");
    fleet.ok("release build --component site --release-version 1 --tree site --plan quick.toml");
    fleet.sign_and_publish("site-1.release", "");
    fleet.ok("rollout wait site");
    let file = std::fs::read(fleet.data("components/site/active/secrets/db.secret")).unwrap();
    let envelope = Envelope::parse(&file).unwrap();
    assert!(envelope.binding.header.environments().is_empty());
    let holder = fleet.machine(0).node();
    let sealed = envelope.sealed_for(&holder).map(|key| BASE64.encode(key));
    let ask = request::Key { header: envelope.binding.text, sealed };

    fleet.ok("fleet confine");
    block_on(fleet.client(1).ask(holder, &ask)).unwrap();
    fleet.ok(&enrol(&fleet, 1, "ring=staging"));
    assert_eq!(block_on(fleet.client(1).ask(holder, &ask)).unwrap_err().kind(), CallErrorKind::Refused);
}

#[test]
fn a_rollback_that_fails_in_the_whole_environment_needs_attention_until_it_is_repeated() {
    let fleet = begin();
    let obstacle = fleet.data("cache/jobs/fails-1");
    let guarded =
        format!("test ! -e {}/fails-$(cat version) || exit 1; echo", fleet.data("cache/jobs").display());
    fleet.write("jobs/component.toml", DEFINITION.replace("echo", &guarded));
    deploy(&fleet, "1", "");
    deploy(&fleet, "2", "");

    std::fs::write(&obstacle, "").unwrap();
    fleet.ok("rollback jobs --yes");
    fleet.until_prints("status", "the rollback of jobs to 1 has failed");

    std::fs::remove_file(&obstacle).unwrap();
    fleet.until_prints("status", "`swell rollback jobs 1`");
    fleet.ok("rollback jobs 1 --yes");
    until("the version before runs", || starts(&fleet).ends_with("1\n"));
    fleet.until_prints("status", "nothing needs attention");
}

#[test]
#[ignore = "long"]
fn an_exclusive_replica_is_confined_and_renamed_without_a_restart() {
    let fleet = begin();
    let starts = fleet.path("starts");
    let definition = DEFINITION.replace("$CACHE_DIRECTORY/starts", starts.to_str().unwrap());
    fleet.write("jobs/component.toml", format!("{definition}\nexclusive = true"));
    deploy(&fleet, "1", "--everywhere");

    fleet.ok("fleet confine");
    for machine in fleet.all() {
        fleet.ok(&enrol(&fleet, machine, "ring=production"));
    }
    until_all_releases_are_for(&fleet, "production");
    deploy(&fleet, "2", "");
    assert_eq!(std::fs::read_to_string(starts).unwrap(), "1\n2\n");
}
