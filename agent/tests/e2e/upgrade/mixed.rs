//! A released program in one fleet with today's. `.ci/nightly released` builds it, and names it in `$SWELL_RELEASED`.

use std::path::PathBuf;
use std::process::Command;

use groundswell_protocol::node::event::Stage;
use groundswell_protocol::version::AgentVersion;
use rustix::process::Signal;

use super::get;
use crate::support::https::{fetch, front_section};
use crate::support::s3;
use crate::support::{Fleet, SWELL, component, until};

const MEMBERS: [&str; 4] = ["a", "b", "c", "d"];
const RELEASED_AGENTS: [&str; 3] = ["b", "d", "device"];
const DEPLOY: &str = "deploy web --yes --plan plan.toml";
const DEFINITION: &str = "name = 'web'
run = ['sh', '-c', 'echo $SWELL_VERSION >> $STATE_DIRECTORY/starts; echo up; test ! -e bad && exec python3 -m http.server $PORT --bind 127.0.0.1']
ports.http = { address = 8080, opened_by = 'proxy' }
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

fn mixed_fleet() -> Fleet {
    let mut fleet = Fleet::founded();
    for name in MEMBERS.into_iter().chain(["device"]) {
        fleet.prepare(name, if name == "device" { "--device --labels class=kiosk" } else { "" });
        let machine = fleet.machine_mut(name);
        machine.edit("name = 'web'\n", &format!("name = 'web'\nports.http = '{}'\n", machine.service()));
        if RELEASED_AGENTS.contains(&name) {
            machine.program = released();
        }
        fleet.start(name);
    }
    fleet.admit(&["a", "b", "c", "d", "device"]);
    fleet.until_status("a", "agents of two versions", |status| {
        let versions = status.node.members.iter().filter_map(|member| member.agent);
        let (own, older): (Vec<_>, Vec<_>) = versions.partition(|version| *version == AgentVersion::OWN);
        own.len() == 2 && older.len() >= 2
    });
    fleet.plan = "whole_waves = true\nstage_s = 20".to_owned();
    fleet.write_plan();
    fleet.write("web/component.toml", DEFINITION);
    // A file that compresses well travels in packs.
    let numbers: Vec<String> = (0..300_000).map(|number| number.to_string()).collect();
    fleet.write("web/numbers", numbers.join("\n"));
    fleet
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
fn upgrades_and_failover_name_the_agents_that_are_too_old() {
    let fleet = mixed_fleet();
    for agent in ["a", "b"] {
        fleet.says(&format!("fleet upgrade --yes @{agent}"), 6, &["too old for upgrades"]);
    }
    let failover = "state.failover = { after = '1m', lose_at_most = '2m' }";
    fleet.write("web/component.toml", format!("name = 'web'\nrun = ['sleep', '600']\n{failover}"));
    fleet.says(&format!("{DEPLOY} --class default @a"), 6, &["too old"]);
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
    fleet.ok(&format!("{DEPLOY} --class default @a"));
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
    let mut fleet = mixed_fleet();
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

    // The upgrade gives the data its record, and the service goes on.
    let services = fleet.status("b").services;
    fleet.stop("b", Signal::HUP);
    fleet.machine_mut("b").program = SWELL.into();
    fleet.start("b");
    until("the record", || fleet.path("b/data/datasets/web.json").exists());
    fleet.until_status("b", "the same process", |status| status.services == services);
    fleet.until_prints("status @b", "until the agents on");
}

#[test]
#[ignore = "needs a released program"]
fn a_snapshot_of_the_former_machine_is_restored_beside_released_agents() {
    let fleet = mixed_fleet();
    fleet.ok("fleet enrol a --labels class=db @a");
    fleet.write("web/component.toml", "name = 'web'\nreplicas = 1\nrun = ['sleep', '600']\n[state]");
    fleet.ok(&format!("{DEPLOY} --class db @a"));
    fleet.ok("fleet enrol c --labels class=db @a");
    fleet.write("a/data/state/web/orders", "one");
    fleet.ok("snapshot create web @a");
    let earlier = jiff::Timestamp::now();
    fleet.write("a/data/state/web/orders", "two");
    fleet.ok("component move web --to c --yes @a");
    for name in MEMBERS {
        // Not every member holds a copy.
        let _ =
            std::fs::rename(fleet.path(&format!("{name}/data/copies")), fleet.path(&format!("{name}/lost")));
    }

    fleet.ok(&format!("snapshot restore web --at {earlier} --yes @d"));
    assert_eq!(fleet.read("c/data/state/web/orders"), "one");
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
fn snapshots_from_an_update_that_fails_restore_under_the_released_agent() {
    let mut fleet = Fleet::founded();
    fleet.prepare("a", "");
    fleet.machine_mut("a").program = released();
    fleet.start("a");
    fleet.admit(&["a"]);
    fleet.release("web", "1", "exec sleep 600", "[state]");
    let until_update = |fleet: &Fleet, version: &str, stage: Stage| {
        fleet.until_status("a", version, |status| {
            status.node.rollouts.iter().any(|one| one.version == version && one.my_stage == stage)
        });
    };
    let agent = |version: &str| format!("#!/bin/sh\n# {version}\nexec {SWELL} \"$@\"\n");

    fleet.plan = "bake_s = 600".to_owned();
    fleet.publish_files("swell", "failing", &[("swell", &agent("failing"))]);
    until_update(&fleet, "failing", Stage::Healthy);
    fleet.write("a/data/state/web/orders", "during the update");
    fleet.ok("snapshot create web @a");
    let listed = fleet.json("snapshot list web @a");
    let id = &listed["snapshots"].as_array().unwrap().last().unwrap()["id"];
    fleet.ok("rollout abort swell --yes @a");
    until_update(&fleet, "failing", Stage::Reverted);

    fleet.write("a/data/state/web/orders", "later");
    released_ok(&fleet, &format!("snapshot restore web {id} --yes @a"));
    assert_eq!(fleet.read("a/data/state/web/orders"), "during the update");
    assert!(!fleet.path("a/data/datasets/web.json").exists());

    fleet.plan = String::new();
    fleet.publish_files("swell", "good", &[("swell", &agent("good"))]);
    until("the record", || fleet.path("a/data/datasets/web.json").exists());
    fleet.ok("snapshot verify web @a");
}
