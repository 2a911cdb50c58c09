//! Devices on real agents: joining, rollouts while they come and go, budgets, and programs that are busy.
//!
//! In a command, `@a` addresses the agent of machine `a`, the hub. The devices are `k`, `k1` and so on.

use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::gates::Wait;
use rustix::process::Signal;

use crate::support::{Fleet, component};

/// The exit code of a refused command.
const REFUSED: i32 = 6;
pub(crate) const OFTEN: &str = "[device]\ncheck_in = '1s'\n";
const METERED: &str = "[transfer]\nmetered = true\n";

/// Starts a new device, with `extra_config` at the end of its agent.toml.
pub(crate) fn join_device(fleet: &mut Fleet, name: &str, extra_config: &str) {
    fleet.prepare(name, "--device --labels class=kiosk");
    fleet.machine(name).append(extra_config);
    fleet.start(name);
}

/// The hub `a`, and devices.
pub(crate) fn with_devices(names: &[&str], extra_config: &str) -> Fleet {
    let mut fleet = Fleet::joined(&["a"]);
    fleet.plan = "stage_s = 3".to_owned();
    names.iter().for_each(|name| join_device(&mut fleet, name, extra_config));
    fleet.admit(names);
    fleet.until_prints("status @a", &format!("devices {0} of {0} on", names.len()));
    fleet
}

pub(crate) fn publish(fleet: &Fleet, version: &str, filler: &str) {
    let server = format!("#!/bin/sh\nexec sleep 600 # {version}\n");
    fleet.publish_files(
        "web",
        version,
        &[("server", &server), ("filler", filler), ("component.toml", "run = ['./server']")],
    );
}

/// Text that does not compress below half its size.
pub(crate) fn noise(seed: u32, bytes: u32) -> String {
    (0..bytes / 64)
        .map(|index| {
            groundswell_protocol::digest::Digest::of(format!("{seed} {index}").as_bytes()).to_string()
        })
        .collect()
}

pub(crate) fn until_done(fleet: &Fleet, version: &str) {
    fleet.until_status("a", "a done rollout", |status| {
        status.node.rollouts.iter().any(|one| one.version == version && one.ending == Some(Ending::Done))
    });
}

#[test]
fn a_device_that_was_off_holds_nothing_up_and_gets_the_release_from_a_hub_that_does_not_run_it() {
    let mut fleet = with_devices(&["k1", "k2"], &format!("{OFTEN}{METERED}"));
    // Take `web` out of the hub's agent.toml, so that only devices run it.
    let web_section = component("web");
    fleet.machine("a").edit(web_section.trim_start(), "");
    fleet.stop("a", Signal::TERM);
    fleet.start("a");
    fleet.stop("k2", Signal::TERM);
    fleet.until_prints("status @a", "devices 1 of 2 on");
    let server = "#!/bin/sh\nexec sleep 600\n";
    fleet.write("one/server", server);
    fleet.write("one/component.toml", "run = ['./server']");
    fleet.write("plan.toml", "trial_s = 2\nbake_s = 0\nstage_s = 3\nbeacon_ms = 500");
    fleet.ok("release build --component web --release-version 1 --tree one --plan plan.toml --class kiosk --out one.release @a");
    fleet.ok("release sign one.release --key fleet/keys/release.key");
    fleet.says("release publish one.release @k1", REFUSED, &["this is a device"]);
    fleet.ok("release publish one.release @a");
    until_done(&fleet, "1");
    fleet.until_prints("status @a", "web 1 (for class kiosk) on 1 of 2");
    // The hub keeps the files through a restart and a clean-up.
    fleet.stop("a", Signal::TERM);
    fleet.start("a");
    fleet.start("k2");
    fleet.until_prints("status @a", "web 1 (for class kiosk) on 2 of 2");
    let status = fleet.until_status("k2", "no link", |status| status.swarm.routes.is_empty());
    assert!(status.node.check_in.unwrap().line.used_bytes > 0);
    assert_eq!(fleet.status("a").node.quorum.jurors, 1);
}

#[test]
fn an_unmetered_device_hears_of_a_release_at_once_and_puts_it_off_while_it_is_busy() {
    let mut fleet = with_devices(&["k"], "");
    fleet.until_status("k", "a link", |status| !status.swarm.routes.is_empty());
    publish(&fleet, "1", "");
    fleet.until_confirmed("web", "1");
    let until_put_off = |fleet: &Fleet, version: &str| {
        fleet.until_status("k", "a switch that is put off", |status| {
            let rollout = status.node.rollouts.iter().find(|one| one.version == version);
            rollout.is_some_and(|one| {
                one.my_stage == Stage::Staged && matches!(one.gates.my_wait, Some(Wait::Busy { .. }))
            })
        });
    };
    fleet.write("k/data/cache/web/swell.busy", "");
    publish(&fleet, "2", "");
    until_put_off(&fleet, "2");
    assert!(fleet.ok("status @k").contains("busy    web, by its swell.busy"));
    std::fs::remove_file(fleet.path("k/data/cache/web/swell.busy")).unwrap();
    fleet.until_confirmed("web", "2");

    fleet.ok("busy 1h --reason sale @k");
    fleet.plan += "\nbusy = '4s'";
    publish(&fleet, "3", "");
    until_put_off(&fleet, "3");
    fleet.until_confirmed("web", "3");
}

#[test]
fn a_release_beyond_the_budget_waits_until_that_is_raised() {
    let fleet = with_devices(&["k"], &format!("{OFTEN}monthly_budget = '1 MB'\n{METERED}"));
    publish(&fleet, "1", &noise(1, 3_000_000));
    fleet.until_prints("status @k", "of the month's budget are left");
    assert!(fleet.status("k").counters.downloaded_bytes < 1_000_000);
    fleet.machine("k").edit("'1 MB'", "'1 GB'");
    assert!(!fleet.ok("reload @k").contains("restart"));
    fleet.until_confirmed("web", "1");
}

#[test]
fn a_fetch_that_the_budget_ends_keeps_what_has_arrived() {
    let fleet =
        with_devices(&["k"], &format!("{OFTEN}monthly_budget = '1 GB'\n{METERED}download = '500 kB/s'\n"));
    publish(&fleet, "1", &noise(1, 6_000_000));
    let whole = fleet
        .until_status("k", "a third of it", |status| status.counters.downloaded_bytes > 1_500_000)
        .transfers[0]
        .bytes;
    fleet.machine("k").edit("'1 GB'", "'1 MB'");
    fleet.ok("reload @k");
    fleet.until_prints("status @k", "of the month's budget are left");
    fleet.ok("component clean web @k");
    fleet.machine("k").edit("'1 MB'", "'1 GB'");
    fleet.ok("reload @k");
    fleet.until_confirmed("web", "1");
    let downloaded = fleet.status("k").counters.downloaded_bytes;
    assert!(downloaded < whole + 1_000_000, "{downloaded} of {whole}");
}

#[test]
fn a_retired_device_says_why_nobody_answers() {
    let mut fleet = Fleet::joined(&["a"]);
    fleet.new_token("--device");
    fleet.join("k", "");
    fleet.admit(&["k"]);
    fleet.until_prints("status @a", "devices 1 of 1 on");
    fleet.says("fleet enrol a --device @a", REFUSED, &["all voters"]);
    fleet.stop("k", Signal::TERM);
    fleet.ok("fleet retire k @a");
    fleet.start("k");
    fleet.until_prints("status @k", "does not have this device among its members");
}

#[test]
fn a_linked_device_hears_of_a_release_from_a_hub_that_has_restarted() {
    let mut fleet = with_devices(&["k"], "[device]\ncheck_in = '1h'\n");
    fleet.until_status("k", "a link", |status| !status.swarm.routes.is_empty());
    fleet.stop("a", Signal::KILL);
    fleet.start("a");
    publish(&fleet, "1", "");
    fleet.until_confirmed("web", "1");
    assert!(!fleet.ok("status @k").contains("never"), "it has heard from its hub");
}

#[test]
fn a_comparison_is_refused_for_devices_alone() {
    let fleet = with_devices(&["k1", "k2", "k3"], OFTEN);
    fleet.write("web/server", "#!/bin/sh\nexec sleep 600\n");
    fleet.write("web/component.toml", "run = ['./server']");
    fleet.write("plan.toml", "[[rules]]\nmetric = 'cpu'\ncompare = true");
    fleet.says(
        "release build --component web --release-version 1 --tree web --plan plan.toml --out 1.release @a",
        REFUSED,
        &["devices are not compared"],
    );
}

#[test]
fn a_machine_that_is_enrolled_by_hand_learns_from_its_bundle_that_it_is_a_device() {
    let mut fleet = Fleet::joined(&["a"]);
    let node = fleet.json("identity --data k/data")["node"].as_str().unwrap().to_owned();
    fleet.ok(&format!("fleet enrol {node} --device @a"));
    fleet.write("k/agent.toml", "data = 'data'\nfleet = '../fleet/fleet.bundle'\nlisten = []\n");
    fleet.add("k");
    fleet.start("k");
    assert!(fleet.status("k").node.check_in.is_some());
}
