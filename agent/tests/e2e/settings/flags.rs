//! Feature flags: asked over OFREP, changed in waves, judged by health, and killed.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::steps::{http, web_and_site};
use crate::support::{DEADLINE, Fleet, Machine, until};

fn begin(machines: usize) -> Fleet {
    let fleet = Fleet::running_with(machines, |one| format!("flags = '{}'{}", one.service(), web_and_site()));
    fleet.write("site/component.toml", "kind = 'config'");
    fleet.ok("flag set new on --new --wait");
    fleet
}

fn ask(machine: &Machine, path: &str, body: &str) -> Option<(u16, Value)> {
    let (status, body) = http(machine.service(), &format!("POST {path}"), body)?;
    Some((status, serde_json::from_str(&body).ok()?))
}

fn is_on(machine: &Machine, user: u32) -> Option<bool> {
    let context = json!({"context": {"targetingKey": user.to_string()}}).to_string();
    ask(machine, "/ofrep/v1/evaluate/flags/new", &context)?.1["value"].as_bool()
}

/// From the start of the command until the last machine answers so.
fn time_kill(fleet: &Fleet, options: &str, wanted: bool) -> Duration {
    let began = Instant::now();
    let mut command = fleet
        .command(&format!("flag kill new --key fleet/keys/operator.key{options}"))
        .spawn()
        .expect("swell runs");
    for machine in fleet.machines().iter().filter(|machine| machine.pid().is_some()) {
        while (0..20).any(|user| is_on(machine, user) == Some(true)) != wanted {
            assert!(began.elapsed() < DEADLINE, "{} has not heard of it", machine.name());
            std::thread::sleep(Duration::from_millis(5));
        }
    }
    let took = began.elapsed();
    assert!(command.wait().expect("its end").success());
    took
}

#[test]
#[ignore = "long"]
fn flags_are_answered_shared_out_and_killed_even_across_restarts() {
    let mut fleet = begin(4);
    let first = fleet.machine(0);
    for (path, body, status, pointer, expected) in [
        ("/ofrep/v1/evaluate/flags/new", "", 200, "/reason", "STATIC"),
        ("/site/ofrep/v1/evaluate/flags/n%65w", "{}", 200, "/variant", "on"),
        ("/ofrep/v1/evaluate/flags", "{}", 200, "/flags/0/key", "new"),
        ("/other/ofrep/v1/evaluate/flags/new", "{}", 404, "/errorCode", "FLAG_NOT_FOUND"),
        ("/ofrep/v1/evaluate/flags/new", "{\"context\": 1}", 400, "/errorCode", "INVALID_CONTEXT"),
    ] {
        let (found, answer) = ask(first, path, body).expect("an answer");
        assert_eq!((found, answer.pointer(pointer)), (status, Some(&json!(expected))), "{path}");
    }

    fleet.ok("flag set new off --zone away");
    let said = fleet.ok("flag set new on --percent 50 --wait");
    assert!(said.contains("EXCEPT where an overlay has its own: zone away"), "{said}");
    assert!(fleet.read("site/overlays/zone/away/flags.flagd.json").contains("\"targeting\": {}"));
    let users = |machine: &Machine| -> Vec<u32> {
        (0..100).filter(|user| is_on(machine, *user) == Some(true)).collect()
    };
    let chosen = users(first);
    assert!((35..65).contains(&chosen.len()) && users(fleet.machine(3)) == chosen);

    assert!(fleet.exits("flag kill neww --key fleet/keys/operator.key", 4).contains("did you mean new?"));
    fleet.kill(3);
    time_kill(&fleet, " --reason bug", false);
    fleet.start(3);
    fleet.until_ready();
    until("a machine that was off learns it", || users(fleet.machine(3)).is_empty());
    fleet.ok("flag set new on --wait");
    assert!(fleet.ok("flag list").contains("killed") && fleet.ok("status").contains("killed  new"));
    assert!(fleet.ok("history --kind flag").contains("The flag new was killed"));
    fleet.ok("history verify");

    // Alone, its very first answer is what it knew last.
    fleet.shut_down();
    fleet.machine_mut(1).start();
    let machine = fleet.machine(1);
    let answer = until("an answer", || ask(machine, "/ofrep/v1/evaluate/flags/new", ""));
    assert_eq!(
        (answer.0, &answer.1["value"], &answer.1["metadata"]["killed"]),
        (200, &json!(false), &json!(true))
    );
    fleet.start_all();
    time_kill(&fleet, " --lift", true);
}

#[test]
#[ignore = "long"]
fn a_flag_that_harms_its_service_is_stopped_by_a_rule() {
    let fleet = begin(4);
    fleet.ok("flag set greedy off --new --wait");
    fleet.write("web/component.toml", "run = ['sh', 'server']\nconfig = ['site']");
    let takes_memory = "if grep -A2 -m1 greedy $SWELL_CONFIG_SITE/flags.flagd.json | grep -q '\"defaultVariant\": \"on\"'; \
                        then head -c 80000000 /dev/zero | tail -c 79000000 | sleep 2; fi";
    fleet.write("web/server", format!("while sleep 0.2; do {takes_memory}; done"));
    fleet.release_web("1.0", "");
    let pid = fleet.pid(0);
    let plan = "ladder = [{ nodes = 1 }]\ntrial_s = 8\nbake_s = 0\nbeacon_ms = 500\n[[rules]]\nmetric = 'memory'\nabove = '40 MiB'\nfor = '0s'";
    fleet.write("careful.toml", plan);
    let said = fleet.exits("flag set greedy on --wait --plan careful.toml", 1);
    assert!(said.contains("memory_bytes is"), "{said}");
    assert_eq!(fleet.pid(0), pid, "a flag restarts nothing");
}

#[test]
#[ignore = "measurement"]
fn measure_kills_on_twelve_machines() {
    let fleet = begin(12);
    for _ in 0..5 {
        println!(
            "killed after {:.2?}, lifted after {:.2?}",
            time_kill(&fleet, "", false),
            time_kill(&fleet, " --lift", true)
        );
    }
}
