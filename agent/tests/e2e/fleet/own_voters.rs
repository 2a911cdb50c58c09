//! Production decides by its own voters, and the owner of data starts only once it knows that it was not replaced.

use std::time::Duration;

use groundswell_protocol::committee::OWN_VOTERS_SINCE;
use groundswell_protocol::identity::KeyPair;
use rustix::process::Signal;

use crate::support::{Fleet, assert_holds_for, component, until};

/// It notes its version at each start.
const SERVICE: &str = "name = 'web'
run = ['sh', '-c', 'echo $SWELL_VERSION >> $CACHE_DIRECTORY/starts; exec sleep 600']";

fn deploy(fleet: &Fleet, version: &str, rest: &str, options: &str) {
    fleet.write_plan();
    fleet.write("web/component.toml", format!("{SERVICE}\n{rest}"));
    fleet.write("web/version", version);
    fleet.ok(&format!("deploy web --yes --plan plan.toml --release-version {version} {options} @a"));
}

fn starts_on_a(fleet: &Fleet) -> Vec<String> {
    let starts = std::fs::read_to_string(fleet.path("a/data/cache/web/starts")).unwrap_or_default();
    starts.lines().map(str::to_owned).collect()
}

#[test]
fn production_boots_its_database_and_takes_a_fix_while_staging_is_off() {
    let mut fleet = Fleet::founded();
    fleet.join("a", "--labels ring=production");
    fleet.join("b", "--labels ring=staging");
    fleet.admit(&["a", "b"]);
    deploy(&fleet, "1", "[state]", "--ring production");

    fleet.stop("b", Signal::TERM);
    fleet.stop("a", Signal::TERM);
    fleet.start("a");
    until("the second start", || starts_on_a(&fleet) == ["1", "1"]);

    deploy(&fleet, "2", "[state]", "--ring production");
    assert_eq!(starts_on_a(&fleet), ["1", "1", "2"]);
}

#[test]
fn an_owner_without_witnesses_stays_down_until_they_answer_or_an_operator_starts_it() {
    let mut fleet = Fleet::founded();
    fleet.join("a", "--labels class=db");
    fleet.join("b", "");
    fleet.admit(&["a", "b"]);
    deploy(&fleet, "1", "[state]", "--class db");
    let boot_alone = |fleet: &mut Fleet| {
        fleet.stop("b", Signal::TERM);
        fleet.stop("a", Signal::TERM);
        fleet.start("a");
        fleet.until_prints("status @a", "swell component start web --as-is --machine a");
    };

    boot_alone(&mut fleet);
    assert_eq!(starts_on_a(&fleet).len(), 1);
    fleet.start("b");
    until("a start by itself", || starts_on_a(&fleet).len() == 2);

    boot_alone(&mut fleet);
    fleet.ok("component start web --as-is --machine a --yes @a");
    until("the operator's start", || starts_on_a(&fleet).len() == 3);

    // The service outlives this agent, and the next one leaves it running.
    fleet.kill("a");
    fleet.start("a");
    fleet.until_prints("status @a", "web");
    assert_holds_for(Duration::from_secs(3), "the same process", || starts_on_a(&fleet).len() == 3);
    assert!(!fleet.ok("status --json @a").contains("cannot learn"));
}

#[test]
fn an_older_fleet_gets_own_voters_in_one_step_once_every_voter_is_known() {
    let fleet = Fleet::running(2, &component("web"));
    let agent = fleet.machine(0).name().to_owned();
    let step = format!("fleet enrol --needs-agent {OWN_VOTERS_SINCE}");
    let absent = KeyPair::from_seed(&[100; 32]).public();
    fleet.ok(&format!("fleet enrol {} --labels ring=staging @{agent}", fleet.machine(1).node()));
    fleet.ok(&format!("fleet enrol {absent} @{agent}"));
    fleet.until_prints(&format!("doctor @{agent}"), &step);

    fleet.says(&format!("{step} --force @{agent}"), 6, &["it is not known which agent"]);
    fleet.ok(&format!("fleet retire {absent} @{agent}"));
    fleet.says(&format!("{step} @{agent}"), 0, &["each environment now has its own voters"]);
    fleet.until_all("one voter for each environment", |status| {
        status.node.environments.iter().map(|environment| environment.voters.len()).eq([1, 1])
    });
}
