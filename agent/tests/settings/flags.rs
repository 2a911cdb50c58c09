//! Feature flags: asked over OFREP, changed in waves, judged by health, and killed.

use std::time::{Duration, Instant};

use groundswell_lab::demo::machine::Machine;
use serde_json::{Value, json};

use crate::fixture::{Story, until};
use crate::steps::{SETTINGS, http};

async fn begin(machines: usize) -> Story {
    let story =
        Story::begin_with(machines, |one| (format!("flags = '{}'", one.service()), SETTINGS.to_owned()))
            .await;
    story.write("site/component.toml", "kind = 'config'");
    story.swell("flag set new on --new --wait --dir FLEET");
    story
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
fn time_kill(story: &Story, options: &str, wanted: bool) -> Duration {
    let began = Instant::now();
    let mut command = story
        .command(&format!("flag kill new --key FLEET/keys/operator.key{options}"))
        .spawn()
        .expect("swell runs");
    for machine in story.fleet.machines().iter().filter(|machine| machine.pid().is_some()) {
        while (0..20).any(|user| is_on(machine, user) == Some(true)) != wanted {
            assert!(began.elapsed() < Duration::from_secs(60), "{} has not heard of it", machine.name());
            std::thread::sleep(Duration::from_millis(5));
        }
    }
    let took = began.elapsed();
    assert!(command.wait().expect("its end").success());
    took
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flags_are_answered_shared_out_and_killed_even_across_restarts() {
    let mut story = begin(4).await;
    let first = &story.fleet.machines()[0];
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

    story.swell("flag set new off --zone away --dir FLEET");
    let said = story.swell("flag set new on --percent 50 --wait --dir FLEET");
    assert!(said.contains("EXCEPT where an overlay has its own: zone away"), "{said}");
    assert!(
        crate::fixture::read(story.path("site/overlays/zone/away/flags.flagd.json"))
            .contains("\"targeting\": {}")
    );
    let users = |machine: &Machine| -> Vec<u32> {
        (0..100).filter(|user| is_on(machine, *user) == Some(true)).collect()
    };
    let chosen = users(first);
    assert!((35..65).contains(&chosen.len()) && users(&story.fleet.machines()[3]) == chosen);

    assert!(story.refused("flag kill neww --key FLEET/keys/operator.key", 4).contains("did you mean new?"));
    story.fleet.machine(3).kill();
    time_kill(&story, " --reason bug", false);
    story.start_again(3).await;
    until("a machine that was off learns it", async || {
        users(&story.fleet.machines()[3]).is_empty().then_some(())
    })
    .await;
    story.swell("flag set new on --wait --dir FLEET");
    assert!(story.swell("flag list").contains("killed") && story.swell("status").contains("killed  new"));
    assert!(story.swell("history --kind flag").contains("The flag new was killed"));
    story.swell("history verify");

    // Alone, its very first answer is what it knew last.
    story.fleet.shut_down();
    story.fleet.start(1).expect("an agent");
    let machine = &story.fleet.machines()[1];
    let answer = until("an answer", async || ask(machine, "/ofrep/v1/evaluate/flags/new", "")).await;
    assert_eq!(
        (answer.0, &answer.1["value"], &answer.1["metadata"]["killed"]),
        (200, &json!(false), &json!(true))
    );
    story.fleet.start_all().expect("agents");
    story.start_again(0).await;
    time_kill(&story, " --lift", true);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flag_that_harms_its_service_is_stopped_by_a_rule() {
    let story = begin(4).await;
    story.swell("flag set greedy off --new --wait --dir FLEET");
    story.write("web/component.toml", "run = ['sh', 'server']\nconfig = ['site']");
    let takes_memory = "if grep -A2 -m1 greedy $SWELL_CONFIG_SITE/flags.flagd.json | grep -q '\"defaultVariant\": \"on\"'; \
                        then head -c 80000000 /dev/zero | tail -c 79000000 | sleep 2; fi";
    story.write("web/server", &format!("while sleep 0.2; do {takes_memory}; done"));
    story.release_web("1.0", "").await;
    let pid = story.pid(0).await;
    let plan = "ladder = [{ nodes = 1 }]\ntrial_s = 8\nbake_s = 0\nbeacon_ms = 500\n[[rules]]\nmetric = 'memory'\nabove = '40 MiB'\nfor = '0s'";
    story.write("careful.toml", plan);
    let said = story.refused("flag set greedy on --wait --plan careful.toml --dir FLEET", 1);
    assert!(said.contains("memory_bytes is"), "{said}");
    assert_eq!(story.pid(0).await, pid, "a flag restarts nothing");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn measure_kills_on_twelve_machines() {
    let story = begin(12).await;
    for _ in 0..5 {
        println!(
            "killed after {:.2?}, lifted after {:.2?}",
            time_kill(&story, "", false),
            time_kill(&story, " --lift", true)
        );
    }
}
