//! A restore or a replacement is done only when the applications serve again.

use std::fs;

use crate::support::https::{fetch, front_section};
use crate::support::{Fleet, read, until};

const FILM_BYTES: usize = 4 << 20;
/// Each process notes its variables, and ends at once while the file `broken` is there.
const WORK: &str =
    "test ! -e $ROOT/broken || exit 1\necho -n $GREETING $API_TOKEN > $CACHE_DIRECTORY/found\nexec sleep 600";

/// Lets a machine join that takes every component, and can be a front.
fn join(fleet: &mut Fleet, name: &str) {
    fleet.prepare(name, "");
    fleet.machine(name).prepend("allow.root = true");
    fleet.machine(name).append(&front_section());
    fleet.start(name);
}

fn fleet_of(names: &[&str]) -> Fleet {
    let mut fleet = Fleet::founded();
    for name in names {
        join(&mut fleet, name);
    }
    fleet.admit(names);
    fleet.write_plan();
    fleet
}

/// Returns bytes that take a moment to send, since they do not compress.
fn film() -> Vec<u8> {
    let mut film = Vec::new();
    let mut block = groundswell_protocol::digest::Digest::of(b"film");
    while film.len() < FILM_BYTES {
        block = groundswell_protocol::digest::Digest::of(&block.0);
        film.extend(block.0);
    }
    film
}

/// Deploys `shop` with a worker, a scheduled task, a plain variable and a secret.
fn deploy_shop(fleet: &Fleet, options: &str) {
    let definition = format!(
        "name = 'shop'\nrun = ['sh', 'work.sh']\nprocesses.mail.run = ['sh', 'work.sh']\nenvironment.ROOT = '{}'\n\
         tasks.tick = {{ schedule = '* * * * *', run = ['sh', '-c', 'touch $CACHE_DIRECTORY/ticked'] }}",
        fleet.path("").display()
    );
    fleet.write_all(&[("shop/component.toml", &definition), ("shop/work.sh", WORK)]);
    fleet.write("shop/film", film());
    fleet.write("values.env", "GREETING=hello\nAPI_TOKEN=first-token\n");
    fleet.ok(&format!("env set shop --env-file values.env --plan plan.toml {options}"));
    fleet.ok(&format!("deploy shop --yes --plan plan.toml {options}"));
}

#[track_caller]
fn assert_shop_runs(fleet: &Fleet, name: &str) {
    for process in ["shop", "shop-mail"] {
        assert_eq!(read(fleet.machine(name).data(&format!("cache/{process}/found"))), "hello first-token");
    }
}

/// Returns a fleet in which `b` alone runs `shop`, and `a` keeps its files.
fn fleet_with_shop_on_b() -> Fleet {
    let fleet = fleet_of(&["a", "b"]);
    fleet.ok("fleet enrol a --labels ring=test @a");
    fleet.ok("fleet enrol b --labels ring=live @a");
    fleet.until_status("b", "its label", |status| status.node.census == 3);
    // The agent that a release is published through has its files anyway.
    deploy_shop(&fleet, "--ring live @b");
    until("a keeper", || read(fleet.machine("a").data("stock.json")).contains("shop-mail"));
    fleet.until_status("a", "the files", |status| status.counters.downloaded_bytes > FILM_BYTES as u64);
    fleet
}

fn lose_the_only_machine(fleet: &mut Fleet) {
    fleet.ok("fleet backup backup @a");
    fleet.destroy("a");
    fleet.new_token("");
    join(fleet, "a");
    fleet.until_waiting(1);
}

#[test]
#[ignore = "long"]
fn an_application_outlives_its_only_machine() {
    let mut fleet = fleet_with_shop_on_b();
    fleet.destroy("b");
    join(&mut fleet, "b");
    fleet.until_waiting(1);
    fleet.says("fleet replace b --yes @a", 0, &["done: 3 components ready on 1 machine"]);
    assert_shop_runs(&fleet, "b");
    fleet.says("fleet replace b --yes @a", 0, &["already", "done:"]);
}

#[test]
#[ignore = "long"]
fn an_application_whose_machine_was_not_replaced_is_missing_until_it_is() {
    let mut fleet = fleet_with_shop_on_b();
    fleet.destroy("b");
    for _ in 0..2 {
        fleet.says("fleet restore --yes @a", 1, &["missing: shop", "`swell fleet replace b`"]);
    }
    fleet.until_prints("status @a", "b does not answer");

    join(&mut fleet, "c");
    fleet.until_waiting(1);
    fleet.ok("fleet replace b --yes @a");
    assert_shop_runs(&fleet, "c");
    fleet.ok("fleet restore --yes @a");
}

#[test]
#[ignore = "long"]
fn a_program_that_does_not_start_fails_the_restore_until_the_cause_is_gone() {
    let mut fleet = fleet_of(&["a"]);
    deploy_shop(&fleet, "@a");
    let old = fleet.ok("fleet key fleet/keys/release.key");
    fleet.ok(&format!("fleet rotate --new release --remove release={} @a", old.trim()));
    lose_the_only_machine(&mut fleet);
    fleet.write("broken", "");
    let restore = "fleet restore backup --pair a=a --yes @a";
    fleet.says(restore, 1, &["missing: shop", "incomplete:"]);
    fleet.until_prints("status @a", "shop is unhealthy on a");

    fs::remove_file(fleet.path("broken")).unwrap();
    until("a start without an operator", || fleet.machine("a").data("cache/shop/found").exists());
    fleet.ok(restore);
    assert_shop_runs(&fleet, "a");
    until("a scheduled run", || fleet.machine("a").data("cache/shop/ticked").exists());
}

#[test]
#[ignore = "long"]
fn a_site_has_https_even_if_its_certificate_is_restored_before_it() {
    let mut fleet = fleet_of(&["a"]);
    let definition =
        "name = 'site'\nuser = 'root'\nserve = 'public'\nhost = 'a.shop.test'\nhttps.authority = 'own'";
    fleet.write_all(&[("site/component.toml", definition), ("site/public/index.html", "one")]);
    fleet.write("site/public/film", film());
    fleet.ok("deploy site --yes --plan plan.toml @a");
    lose_the_only_machine(&mut fleet);

    fleet.ok("fleet restore backup --yes @a");
    let root = fleet.path("fleet/roots/shop.test.crt");
    let answer = fetch(fleet.machine("a").front("https"), "https://a.shop.test/", Some(&root));
    assert_eq!(answer, (200, "one".to_owned()));
    until("the key to count as used", || {
        let mut keys = fs::read_dir(fleet.machine("a").data("keys")).unwrap();
        keys.all(|key| key.unwrap().path().extension().is_none())
    });
}
