//! A project moves in from Compose, which `compose_engine.sh` stands in for.

use std::fs;

use serde_json::json;

use crate::support::{Fleet, SWELL, component, read, set_mode, until};

const PROJECT: &str = r#"{ "name": "shop", "volumes": { "data": { "name": "shop_data" } }, "services": {
  "db": { "image": "app.invalid/app:1", "pull_policy": "never", "volumes": [{ "type": "volume", "source": "data", "target": "/data" }] },
  "web": { "image": "app.invalid/app:1", "pull_policy": "never" } } }"#;
const PLAN: &str =
    "ladder = [{ permille = 1000 }]\ntrial_s = 1\nbake_s = 0\nbeacon_ms = 500\nrevert_spread_s = 0\n";
const ROWS: &str = "state/shop-db/volumes/data/rows";

fn begin() -> Fleet {
    let mut fleet = Fleet::enrolled(1, |_| {
        format!(
            "allow.images = true\n{}",
            ["shop-db", "shop-db-values", "shop-seed", "shop-web"].map(component).concat()
        )
    });
    // The agent must find no real engine.
    let agent = format!("#!/bin/sh\nPATH='{}' exec '{SWELL}' \"$@\"\n", fleet.path("bin").display());
    for (path, script) in [
        ("bin/docker", include_str!("compose_engine.sh")),
        ("bin/engine", include_str!("../sandbox/docker.sh")),
        ("bin/agent", agent.as_str()),
    ] {
        fleet.write(path, script);
        set_mode(fleet.path(path), 0o755);
    }
    fleet.write_all(&[
        ("quick.toml", PLAN),
        ("shop/compose.yaml", PROJECT),
        ("old/data/rows", "first"),
        ("old/running", "true"),
        ("old/restart", "always"),
    ]);
    fleet.machine_mut(0).program = fleet.path("bin/agent");
    fleet.start_all();
    fleet
}

/// Returns all that the command has printed.
#[track_caller]
fn deploy(fleet: &Fleet, options: &str, succeeds: bool) -> String {
    let mut command = fleet.command(&format!("deploy shop --yes --plan quick.toml @n01 {options}"));
    let output = command.env("XDG_CACHE_HOME", fleet.path("cache")).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.success(), succeeds, "{text}");
    text
}

fn old_container(fleet: &Fleet) -> [String; 2] {
    ["old/running", "old/restart"].map(|path| fleet.read(path))
}

fn until_ended(fleet: &Fleet) {
    until("the end of the takeover", || {
        read(fleet.data("takeovers/shop.json")).contains(r#""attempt":null"#)
    });
}

#[test]
fn a_failed_takeover_brings_compose_back_and_the_next_has_its_newer_data() {
    let fleet = begin();
    // The second attempt's values must pass while the first attempt's service is kept from running.
    let with_values = r#""db": { "environment": { "PASSWORD": "hunter2" },"#;
    fleet.write("shop/compose.yaml", PROJECT.replace(r#""db": {"#, with_values).as_str());
    let offer = deploy(&fleet, "", false);
    for words in ["shop_data", "shop-db-1", "/app/notes.txt", "app@sha256:16", "--take-over"] {
        assert!(offer.contains(words), "{offer}");
    }

    fleet.write("old/web-fails", "");
    deploy(&fleet, "--take-over", false);
    until_ended(&fleet);
    assert_eq!(old_container(&fleet), ["true", "always"]);
    assert_eq!(fleet.read("old/data/rows"), "first flushed");
    assert!(!fleet.data(ROWS).exists());

    fleet.write("old/data/rows", "second");
    fs::remove_file(fleet.path("old/web-fails")).unwrap();
    deploy(&fleet, "--take-over", true);
    until_ended(&fleet);
    assert_eq!(old_container(&fleet), ["false", "no"]);
    assert_eq!(read(fleet.data(ROWS)), "second flushed");
    assert_eq!(fleet.read("old/data/rows"), "second flushed");
    assert!(deploy(&fleet, "", true).contains("nothing has changed"));

    // A pipeline changes the password without the key for secrets. Both it and that key's holder know the result.
    let secrets_key = fleet.directory().secrets_key_path();
    fs::rename(&secrets_key, fleet.path("away.key")).unwrap();
    let ci = fleet.ok("fleet key --new ci.key");
    fleet.ok(&format!("fleet rotate --add release={} --name ci --environment production @n01", ci.trim()));
    fleet.write("shop/compose.yaml", fleet.read("shop/compose.yaml").replace("hunter2", "hunter3").as_str());
    assert!(deploy(&fleet, "--key ci.key", true).contains("shop-db-values"));
    assert!(!secrets_key.exists());
    for options in ["--key ci.key", "--secrets-key away.key"] {
        assert!(deploy(&fleet, options, true).contains("nothing has changed"));
    }

    // A rollback keeps the new password, so the old one is still a change.
    fleet.ok("rollback shop-db-values --force --yes @n01");
    fleet.ok("rollout wait shop-db-values @n01");
    fleet.write("shop/compose.yaml", fleet.read("shop/compose.yaml").replace("hunter3", "hunter2").as_str());
    assert!(!deploy(&fleet, "--secrets-key away.key --dry-run", true).contains("nothing has changed"));
}

#[test]
fn a_variable_that_the_file_spells_out_is_sealed_and_goes_back_with_its_service() {
    let fleet = begin();
    let write = |value: &str| {
        let service =
            json!({ "image": "app.invalid/app:1", "pull_policy": "never", "environment": { "PIN": value } });
        fleet
            .write("shop/compose.yaml", json!({ "name": "shop", "services": { "db": service } }).to_string());
    };
    let sealed = || fs::read(fleet.data("components/shop-db-values/active/secrets/env-PIN.secret")).unwrap();
    let mut releases = Vec::new();
    // Such values need no key for secrets.
    let secrets_key = fleet.directory().secrets_key_path();
    fs::remove_file(&secrets_key).unwrap();
    for value in ["Tulip-1", "Tulip-2"] {
        write(value);
        deploy(&fleet, "--no-take-over", true);
        releases.push(sealed());
    }
    assert_ne!(releases[0], releases[1]);
    assert!(!read(fleet.data("components/shop-db/active/component.toml")).contains("Tulip"));
    assert!(deploy(&fleet, "--no-take-over", true).contains("nothing has changed"));

    fleet.ok("rollback shop-db --yes @n01");
    fleet.ok("rollout wait shop-db @n01");
    assert_eq!(sealed(), releases[0]);
    assert!(!secrets_key.exists());
}

#[test]
fn after_a_crash_compose_runs_again_and_the_release_alone_takes_nothing() {
    let mut fleet = begin();
    fleet.write("old/is-slow", "");
    deploy(&fleet, "--take-over --detach", true);
    until("the stop", || old_container(&fleet) == ["false", "no"]);
    fleet.kill(0);
    fs::remove_file(fleet.path("old/is-slow")).unwrap();
    fleet.start_all();

    until_ended(&fleet);
    fleet.until_prints("status --json @n01", "--take-over");
    assert_eq!(old_container(&fleet), ["true", "always"]);
    assert!(!fleet.data("state/shop-db/volumes/data").exists());
}

#[test]
fn a_restore_restarts_the_service_that_shares_the_volume() {
    let fleet = begin();
    let sharing = r#""web": { "volumes": [{ "type": "volume", "source": "data", "target": "/data" }],"#;
    fleet.write("shop/compose.yaml", PROJECT.replace(r#""web": {"#, sharing).as_str());
    deploy(&fleet, "--take-over", true);
    until_ended(&fleet);
    let starts = || fleet.read("bin/calls").matches("start --attach swell-shop-web").count();
    let before = starts();

    fleet.write("imported/rows", "imported");
    fleet.ok("snapshot import shop-db imported --volume data --yes @n01");
    assert_eq!(read(fleet.data(ROWS)), "imported");
    until("another start", || starts() > before);
}

#[test]
fn a_takeover_changes_no_image_that_its_pull_policy_keeps() {
    let fleet = begin();
    fleet.write("shop/compose.yaml", PROJECT.replace("never", "missing").as_str());
    assert!(deploy(&fleet, "--take-over", false).contains("app@sha256:16"));
    assert_eq!(old_container(&fleet), ["true", "always"]);
}

/// Deploys the job `seed` and the server `web`, which share the volume `out`.
fn deploy_with_job(fleet: &Fleet, web_only_reads: bool) -> serde_json::Value {
    let service = json!({
        "image": "app.invalid/app:1",
        "pull_policy": "never",
        "volumes": [{ "type": "volume", "source": "out", "target": "/out" }],
    });
    let mut project = json!({ "name": "shop", "services": { "seed": service, "web": service } });
    let web = &mut project["services"]["web"];
    web["depends_on"] = json!({ "seed": { "condition": "service_completed_successfully" } });
    web["volumes"][0]["read_only"] = web_only_reads.into();
    fleet.write("shop/compose.yaml", project.to_string().as_str());
    deploy(fleet, "", true);
    project
}

fn import_runs_no_job(fleet: &Fleet, owner: &str) {
    fleet.write("imported/rows", "imported");
    fleet.ok(&format!("snapshot import {owner} imported --volume out --yes @n01"));
    fleet.ok("snapshot create shop-seed @n01");
    assert_eq!(fleet.read("old/seeded").lines().count(), 1);
}

#[track_caller]
fn refusal(fleet: &Fleet, line: &str) -> String {
    let output = fleet.command(line).output().unwrap();
    assert!(!output.status.success());
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn a_new_volume_goes_to_the_server_and_its_job_runs_once() {
    let fleet = begin();
    deploy_with_job(&fleet, false);
    import_runs_no_job(&fleet, "shop-web");
    for scope in ["", "--volume out"] {
        let why = refusal(&fleet, &format!("snapshot import shop-seed imported --yes @n01 {scope}"));
        assert!(why.contains("belongs to shop-web"), "{why}");
    }
}

#[test]
fn a_job_stays_while_a_server_uses_its_volume() {
    let fleet = begin();
    let mut project = deploy_with_job(&fleet, true);
    import_runs_no_job(&fleet, "shop-seed");

    project["services"].as_object_mut().unwrap().remove("seed");
    project["services"]["web"]["depends_on"] = json!({});
    fleet.write("shop/compose.yaml", project.to_string().as_str());
    let advice = deploy(&fleet, "", true);
    assert!(advice.contains("backed up by shop-seed") && !advice.contains("component remove"), "{advice}");
    let why = refusal(&fleet, "component remove shop-seed --yes --plan quick.toml @n01");
    assert!(why.contains("shop-web uses its volume out"), "{why}");
}
