//! The previous release in one fleet with today's program. `.ci/nightly released` builds it, and names it in `$SWELL_RELEASED`.

use std::path::PathBuf;
use std::process::Command;

use groundswell_protocol::failover::Record;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::version::AgentVersion;
use rustix::process::Signal;

use super::get;
use crate::support::https::{fetch, front_section};
use crate::support::s3;
use crate::support::{Fleet, SWELL, component, signal, until};

const MEMBERS: [&str; 4] = ["a", "b", "c", "d"];
const MACHINES: [&str; 5] = ["a", "b", "c", "d", "device"];
const DEPLOY: &str = "deploy web --yes --plan plan.toml";
const DEFINITION: &str = "name = 'web'
run = ['sh', '-c', 'echo $SWELL_VERSION >> $STATE_DIRECTORY/starts; echo up; test ! -e bad && exec python3 -m http.server $PORT --bind 127.0.0.1']
ports.http = { address = 8080, opened_by = 'proxy', from = 'everyone' }
trusted_proxies = []
tasks.hello = ['echo', 'hello']
[state]";

fn released() -> PathBuf {
    std::env::var_os("SWELL_RELEASED").expect("$SWELL_RELEASED names a released swell").into()
}

/// Runs a command of the released program, which must succeed.
#[track_caller]
fn released_ok(fleet: &Fleet, line: &str) -> String {
    let today = fleet.command(line);
    let mut command = Command::new(released());
    command.args(today.get_args()).current_dir(fleet.path("")).env("XDG_CONFIG_HOME", fleet.path(""));
    let output = command.output().expect("the released swell runs");
    assert!(output.status.success(), "the released swell {line}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// Today's program would sign a first member list that the released agent cannot read.
fn admit_with_released(fleet: &Fleet, names: &[&str]) {
    fleet.until_waiting(names.len());
    released_ok(fleet, "fleet admit --all @a");
    fleet.until_admitted(names);
}

/// Half of the voters run the released agent, so nothing is decided without one of them.
fn mixed_fleet() -> Fleet {
    fleet_with_released(&["b", "d", "device"])
}

fn fleet_with_released(released_agents: &[&str]) -> Fleet {
    let mut fleet = Fleet::founded();
    for name in MACHINES {
        join(&mut fleet, name, if released_agents.contains(&name) { released() } else { SWELL.into() });
    }
    admit_with_released(&fleet, &MACHINES);
    fleet.until_status("a", "the agents' versions", |status| {
        status.node.members.iter().all(|member| member.agent.is_some() || member.enrolment.is_device())
    });
    fleet.plan = "whole_waves = true\nstage_s = 20".to_owned();
    fleet.write_plan();
    fleet.write("web/component.toml", DEFINITION);
    // A file that compresses well travels in packs.
    let numbers: Vec<String> = (0..300_000).map(|number| number.to_string()).collect();
    fleet.write("web/numbers", numbers.join("\n"));
    fleet
}

fn join(fleet: &mut Fleet, name: &str, program: PathBuf) {
    fleet.prepare(name, if name.starts_with("device") { "--device --labels class=kiosk" } else { "" });
    let machine = fleet.machine_mut(name);
    machine.edit("name = 'web'\n", &format!("name = 'web'\nports.http = '{}'\n", machine.service()));
    machine.program = program;
    fleet.start(name);
}

fn one_released_agent() -> Fleet {
    let mut fleet = Fleet::founded();
    join(&mut fleet, "a", released());
    admit_with_released(&fleet, &["a"]);
    fleet
}

/// Publishes today's program as a release of the agent.
#[track_caller]
fn publish_agent(fleet: &Fleet, version: &str) {
    let script = format!("#!/bin/sh\n# {version}\nexec {SWELL} \"$@\"\n");
    fleet.publish_files("swell", version, &[("swell", &script)]);
}

#[track_caller]
fn assert_runs(fleet: &Fleet, names: &[&str], version: AgentVersion) {
    for name in names {
        assert_eq!(fleet.status(name).version, version.to_string(), "the agent of {name}");
    }
}

#[track_caller]
fn until_all_serve(fleet: &Fleet, version: &str) {
    fleet.until_confirmed("web", version);
    for machine in fleet.machines().iter().filter(|machine| machine.pid().is_some()) {
        until(&format!("{version} on {}", machine.name()), || {
            get(machine.service(), "/version").as_deref() == Some(version)
        });
    }
}

#[test]
#[ignore = "needs a released program"]
fn either_program_deploys_through_either_agent_and_takes_a_release_back() {
    let fleet = mixed_fleet();
    fleet.write("web/version", "1");
    fleet.ok(&format!("{DEPLOY} --release-version 1 @b"));
    until_all_serve(&fleet, "1");
    fleet.write("web/version", "2");
    released_ok(&fleet, &format!("{DEPLOY} --release-version 2 @a"));
    until_all_serve(&fleet, "2");

    fleet.write("web/bad", "");
    fleet.exits(&format!("{DEPLOY} --release-version 3 @a"), 1);
    fleet.until_all("the stop", |status| {
        status.node.rollouts.iter().all(|one| one.version != "3" || one.stopped_why.is_some())
    });
    until_all_serve(&fleet, "2");
    fleet.ok("rollback web 1 --yes @d");
    until_all_serve(&fleet, "1");

    for (machine, agent) in [("b", "a"), ("c", "b")] {
        fleet.says(&format!("component task web hello --machine {machine} @{agent}"), 0, &["hello"]);
        fleet.says(&format!("logs web --machine {machine} --grep ^up @{agent}"), 0, &["up"]);
        fleet.ok(&format!("component stop web --machine {machine} @{agent}"));
        fleet.until_prints(&format!("status @{agent}"), &format!("component start web --machine {machine}"));
        released_ok(&fleet, &format!("component start web --machine {machine} @{agent}"));
    }
    for name in MEMBERS {
        fleet.ok(&format!("history verify @{name}"));
        released_ok(&fleet, &format!("status @{name}"));
    }
}

#[test]
#[ignore = "needs a released program"]
fn machines_change_their_agent_in_both_directions_and_one_that_was_off_catches_up() {
    let mut fleet = mixed_fleet();
    fleet.write("web/version", "1");
    fleet.ok(&format!("{DEPLOY} --release-version 1 @a"));
    until_all_serve(&fleet, "1");
    for (name, program) in [("b", SWELL.into()), ("c", released())] {
        let services = fleet.status(name).services;
        fleet.stop(name, Signal::HUP);
        fleet.machine_mut(name).program = program;
        fleet.start(name);
        fleet.until_status(name, "the same process", |status| status.services == services);
    }
    fleet.stop("d", Signal::TERM);
    fleet.write("web/version", "2");
    fleet.ok(&format!("{DEPLOY} --release-version 2 @a"));
    fleet.start("d");
    until_all_serve(&fleet, "2");
    assert_eq!(fleet.read("c/data/state/web/starts"), "1\n2\n");
}

#[test]
#[ignore = "needs a released program"]
fn status_names_the_old_agents_until_they_are_upgraded() {
    let mut fleet = fleet_with_released(&["d"]);
    let line = format!("agent {} is older than {}, on d", AgentVersion::PREVIOUS, AgentVersion::OWN);
    fleet.until_prints("status @a", &line);
    fleet.says("status @a", 0, &["install.sh"]);

    fleet.stop("d", Signal::HUP);
    fleet.machine_mut("d").program = SWELL.into();
    fleet.start("d");
    fleet.until_output("status @a", |text| !text.contains(&line));
}

#[test]
#[ignore = "needs a released program"]
fn a_release_upgrades_the_fleet_and_a_device_that_was_off_catches_up() {
    let mut fleet = fleet_with_released(&MACHINES);
    // A rollout is done only once some device has passed.
    join(&mut fleet, "device-2", released());
    fleet.admit(&["device-2"]);
    fleet.write("web/version", "1");
    released_ok(&fleet, &format!("{DEPLOY} --release-version 1 @a"));
    until_all_serve(&fleet, "1");
    let services = MEMBERS.map(|name| fleet.status(name).services);
    fleet.stop("device", Signal::TERM);

    publish_agent(&fleet, "new");
    fleet.until_confirmed("swell", "new");
    assert_runs(&fleet, &MEMBERS, AgentVersion::OWN);
    for (name, services) in MEMBERS.into_iter().zip(services) {
        fleet.until_status(name, "the same process", |status| status.services == services);
    }

    fleet.write("web/version", "2");
    fleet.ok(&format!("{DEPLOY} --release-version 2 @a"));
    fleet.start("device");
    fleet.until_confirmed("swell", "new");
    assert_runs(&fleet, &["device"], AgentVersion::OWN);
    until_all_serve(&fleet, "2");
}

#[test]
#[ignore = "needs a released program"]
fn the_first_upgrade_is_rolled_back_to_the_installed_program() {
    let mut fleet = fleet_with_released(&MACHINES);
    fleet.stop("d", Signal::TERM);
    publish_agent(&fleet, "new");
    fleet.until_confirmed("swell", "new");

    fleet.ok("rollback swell --yes @a");
    fleet.until_confirmed("swell", "installed");
    // One machine reboots, and another has missed both releases.
    fleet.stop("b", Signal::TERM);
    for name in ["b", "d"] {
        fleet.start(name);
    }
    fleet.until_confirmed("swell", "installed");
    assert_runs(&fleet, &MACHINES, AgentVersion::PREVIOUS);

    // A package takes effect.
    fleet.stop("c", Signal::HUP);
    fleet.machine_mut("c").program = SWELL.into();
    fleet.start("c");
    assert_runs(&fleet, &["c"], AgentVersion::OWN);

    publish_agent(&fleet, "newer");
    fleet.until_confirmed("swell", "newer");
    assert_runs(&fleet, &MACHINES, AgentVersion::OWN);
}

#[test]
#[ignore = "needs a released program"]
fn an_installed_program_that_may_not_read_the_data_is_not_returned_to() {
    let fleet = one_released_agent();
    let script = format!("#!/bin/sh\nexec {} \"$@\"\n", released().display());
    fleet.publish_files("swell", "previous", &[("swell", &script)]);
    fleet.until_confirmed("swell", "previous");
    fleet.says("rollback swell --yes @a", 6, &["probably too old", "release the agent that you want"]);

    // Today's agent asks the installed program, which is older than this release needs.
    publish_agent(&fleet, "new");
    fleet.until_confirmed("swell", "new");
    fleet.ok(&format!("fleet rotate --needs-agent {} @a", AgentVersion::OWN));
    fleet.ok("rollback swell installed @a");
    let why = format!("the installed agent {} cannot read this machine's data", AgentVersion::PREVIOUS);
    fleet.until_rollout("installed", |rollout| rollout.votes.iter().any(|vote| vote.note.contains(&why)));
    assert_runs(&fleet, &["a"], AgentVersion::OWN);
}

#[test]
#[ignore = "needs a released program"]
fn a_service_with_failover_moves_between_agents_of_both_versions() {
    let fleet = mixed_fleet();
    for name in ["a", "b", "c"] {
        fleet.ok(&format!("fleet enrol {name} --labels class=db @a"));
    }
    let state = "[state]\nevery = '3s'\nfailover = { after = '30s', lose_at_most = '2m' }";
    let run = "run = ['sh', '-c', 'echo >> $STATE_DIRECTORY/starts; exec sleep 600']";
    fleet.write("web/component.toml", format!("name = 'web'\n{run}\n{state}"));
    fleet.ok(&format!("{DEPLOY} --class db @a"));

    let starts = |name: &str| fleet.read(&format!("{name}/data/state/web/starts")).len();
    let first = until("the first start", || ["a", "b", "c"].into_iter().find(|name| starts(name) == 1));
    let other = if first == "b" { "a" } else { "b" };
    for (from, to) in [(first, other), (other, first)] {
        let owner = fleet.machine(from).node();
        let is_ready = |record: &Record| record.owner.node == owner && record.ready.len() == 2;
        fleet.until_status("a", "two ready standbys", |status| {
            status.node.placement.groups.iter().flat_map(|group| &group.failover).any(is_ready)
        });
        let before = starts(from);
        fleet.ok(&format!("component move web --to {to} --yes @a"));
        until("a start with the state", || starts(to) > before);
    }
}

#[test]
#[ignore = "needs a released program"]
fn a_migration_runs_once_and_replicas_move_between_agents_of_both_versions() {
    let fleet = mixed_fleet();
    let migrate =
        format!("hooks.migrate = ['sh', '-c', 'echo done >> {}']", fleet.path("migrations").display());
    fleet.write(
        "web/component.toml",
        format!("name = 'web'\nreplicas = 2\nrun = ['sleep', '600']\n{migrate}"),
    );
    // Today's release of it would wait for the previous agents' upgrade.
    released_ok(&fleet, &format!("{DEPLOY} --class default @a"));
    assert_eq!(fleet.read("migrations"), "done\n");
    let runs = |name: &str| fleet.status(name).services.iter().any(|service| service.running);
    for drained in [["a", "c"], ["b", "d"]] {
        for name in drained {
            fleet.ok(&format!("fleet drain {name} @a"));
        }
        until("the replicas on the other two", || {
            MEMBERS.iter().all(|name| runs(name) != drained.contains(name))
        });
        for name in drained {
            fleet.ok(&format!("fleet drain {name} --lift @b"));
        }
    }
}

#[test]
#[ignore = "needs a released program"]
fn an_application_that_uses_nothing_new_is_served_by_agents_of_both_versions() {
    let mut fleet = mixed_fleet();
    for name in MEMBERS {
        fleet.stop(name, Signal::TERM);
        let parts = ["web-worker", "web.variables", "shop.test.certificate"].map(component).concat();
        fleet.machine(name).append(&(parts + &front_section()));
        fleet.start(name);
    }
    fleet.write(
        "web/component.toml",
        "name = 'web'
        host = 'shop.test'
        https.authority = 'own'
        run = ['sh', '-c', 'cd $STATE_DIRECTORY; echo $COLOUR > index.html; exec python3 -m http.server $PORT --bind 127.0.0.1']
        replicas = 'all'
        processes.worker.run = ['sleep', '600']
        tasks.tick = { run = ['echo', 'tick'], schedule = '0 3 * * *' }
        [state]",
    );
    fleet.says(&format!("{DEPLOY} --class default @a"), 0, &["serves https://shop.test"]);
    fleet.ok("env set web COLOUR=green --plan plan.toml @b");
    for name in MEMBERS {
        let front = fleet.machine(name).front("https");
        until(&format!("the variable on {name}"), || {
            fetch(front, "https://shop.test", None) == (200, "green\n".to_owned())
        });
        released_ok(&fleet, &format!("status @{name}"));
        released_ok(&fleet, &format!("history verify @{name}"));
    }
}

#[test]
#[ignore = "needs a released program"]
fn state_moves_between_agents_of_both_versions_and_either_program_backs_it_up() {
    let fleet = mixed_fleet();
    fleet.ok("fleet enrol a --labels class=db @a");
    fleet.ok("fleet enrol b --labels class=db @a");
    let run = "run = ['sh', '-c', 'cd $STATE_DIRECTORY; echo -n $(cat orders) >found; exec sleep 600']";
    fleet.write("web/component.toml", format!("name = 'web'\nreplicas = 1\n{run}\n[state]\nevery = '2s'"));
    fleet.ok(&format!("{DEPLOY} --class db @a"));
    let state = |machine: &str, file: &str| format!("{machine}/data/state/web/{file}");
    let is_on_a = fleet.path(&state("a", "found")).exists();
    if is_on_a {
        fleet.ok("component move web --to b --yes @a");
    }

    for (orders, from, to) in [("one", "b", "a"), ("two", "a", "b")] {
        fleet.write(&state(from, "orders"), orders);
        let now = Some(fleet.status(from).now_unix_ms);
        fleet.until_status(from, "two copies", |status| {
            status.membership.copies.iter().any(|copy| copy.unix_ms > now && copy.holders.len() == 2)
        });
        released_ok(&fleet, &format!("fleet backup old-{orders} @d"));
        fleet.ok(&format!("fleet drill old-{orders} --scratch ."));
        fleet.ok(&format!("snapshot restore web --at now --to {orders} @c"));
        assert_eq!(fleet.read(&format!("{orders}/orders")), orders);
        fleet.ok(&format!("component move web --to {to} --yes @a"));
        until("its state", || fleet.read(&state(to, "found")) == orders);
    }
}

#[test]
#[ignore = "needs a released program"]
fn the_released_agent_sends_the_state_of_a_new_one_to_s3() {
    let bucket = s3::Mock::start();
    let to = s3::address(bucket.address);
    let fleet = mixed_fleet();
    fleet.ok("fleet enrol a --labels class=db @a");
    fleet.write("web/component.toml", "name = 'web'\nrun = ['sleep', '600']\n[state]\nevery = '2s'");
    fleet.ok(&format!("{DEPLOY} --class db @a"));
    fleet.write("a/data/state/web/orders", "three hats");
    let now = Some(fleet.status("a").now_unix_ms);
    fleet
        .until_status("a", "a copy", |status| status.membership.copies.iter().any(|copy| copy.unix_ms > now));

    s3::send_from(&fleet, "d", &to, "good");
    until("a backup", || !bucket.names_with("-whole").is_empty());
    s3::says(&fleet, &format!("drill {to} --scratch ."), 0, "decrypted 1 snapshot");
}

#[test]
#[ignore = "needs a released program"]
fn the_released_agent_takes_over_from_a_broken_one_and_reads_what_that_wrote() {
    let mut fleet = one_released_agent();
    fleet.release("web", "1", "exec sleep 600", "[state]");
    let services = fleet.status("a").services;
    fleet.plan = "bake_s = 600".to_owned();
    publish_agent(&fleet, "broken");
    fleet.until_rollout("broken", |rollout| rollout.my_stage == Stage::Healthy);
    assert_runs(&fleet, &["a"], AgentVersion::OWN);

    fleet.write("a/data/state/web/orders", "during the update");
    fleet.ok("snapshot create web @a");
    let listed = fleet.json("snapshot list web @a");
    let id = &listed["snapshots"].as_array().unwrap().last().unwrap()["id"];

    // It leaves its journal open, as any crash does.
    signal(fleet.status("a").pid, Signal::KILL);
    fleet.until_rollout("broken", |rollout| rollout.stopped_why.is_some());
    assert_runs(&fleet, &["a"], AgentVersion::PREVIOUS);
    fleet.until_status("a", "the same process", |status| status.services == services);
    released_ok(&fleet, "history verify @a");
    fleet.write("a/data/state/web/orders", "later");
    released_ok(&fleet, &format!("snapshot restore web {id} --yes @a"));
    assert_eq!(fleet.read("a/data/state/web/orders"), "during the update");

    // An agent that is stopped ends in order.
    publish_agent(&fleet, "aborted");
    fleet.until_rollout("aborted", |rollout| rollout.my_stage == Stage::Healthy);
    fleet.ok("rollout abort swell --yes @a");
    fleet.until_rollout("aborted", |rollout| rollout.my_stage == Stage::Reverted);
    assert_runs(&fleet, &["a"], AgentVersion::PREVIOUS);
    fleet.ok("snapshot verify web @a");
}

#[test]
#[ignore = "needs a released program"]
fn either_program_applies_the_deltas_of_the_other() {
    let fleet = Fleet::empty(0);
    let samples = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../delta/tests/released");
    for format in ["bitcode", "containers", "executables", "tensors", "wasm"] {
        for side in ["old", "new"] {
            let bytes = std::fs::read(samples.join(format!("{format}.{side}"))).expect("a sample");
            fleet.write(&format!("{side}/{format}"), bytes);
        }
    }

    // Applying verifies every file's digest.
    fleet.ok("delta diff old new -o today.delta");
    released_ok(&fleet, "delta apply old today.delta -o by-released");
    released_ok(&fleet, "delta diff old new -o released.delta");
    fleet.ok("delta apply old released.delta -o by-today");
}
