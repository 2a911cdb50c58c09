//! Certificates that the operator supplies: under a root of one's own, or as a secret.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::project::{SERVER, begin};
use crate::support::https::{fetch, front_section};
use crate::support::{Fleet, read, until};

const DEPLOY: &str = "deploy web --yes --plan quick.toml";
const BAD_INPUT: i32 = 3;

fn named_project(machines: usize, lines: &str) -> Fleet {
    let fleet = begin(machines);
    for machine in fleet.machines() {
        machine.append(&(front_section() + "for_others = true\n"));
        fleet.ok(&format!("reload @{}", machine.name()));
    }
    fleet.write("web/text", "one");
    fleet.write("web/component.toml", format!("{SERVER}host = 'www.shop.test'\n{lines}"));
    fleet
}

#[track_caller]
fn until_trusted(fleet: &Fleet, machine: usize, root: &Path) {
    let front = fleet.machine(machine).front("https");
    until("a trusted answer", || {
        let (status, text) = fetch(front, "https://www.shop.test/", Some(root));
        println!("{status} {}", text.trim());
        status == 200
    });
}

fn held_by(fleet: &Fleet, machine: usize) -> String {
    read(fleet.machine(machine).data("components/www.shop.test.certificate/secrets/pem"))
}

/// Sets the secret `wildcard` to a new self-signed certificate, which is also left in `chain.pem`.
fn set_certificate(fleet: &Fleet, name: &str) {
    let line = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj /CN=shop \
         -addext subjectAltName=DNS:{name} -keyout key.pem -out chain.pem"
    );
    let output = Command::new("openssl").args(line.split(' ')).current_dir(fleet.path("")).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    fleet.write("both.pem", fleet.read("chain.pem") + &fleet.read("key.pem"));
    fleet.write("web/certificates/component.toml", "kind = 'config'");
    fleet.ok("secret set wildcard --file both.pem --tree web/certificates");
}

#[test]
fn an_own_root_is_made_once_and_never_replaced_by_mistake() {
    let fleet = named_project(1, "https.authority = 'own'");
    let root = fleet.directory().path().join("roots/shop.test.crt");
    fleet.exits(&format!("{DEPLOY} --dry-run"), 0);
    assert!(!root.exists());

    fleet.says(DEPLOY, 0, &["must trust", "roots/shop.test.crt"]);
    until_trusted(&fleet, 0, &root);
    fleet.until_prints("status web", "served by 1 ingress");
    fleet.says("status --html", 0, &["Last error", "served by 1 ingress"]);
    fleet.until_prints("doctor", "www.shop.test: served by 1 ingress; certificate: expires in");
    fleet.says(DEPLOY, 0, &["nothing has changed"]);

    let first = held_by(&fleet, 0);
    fleet.exits(&format!("{DEPLOY} --force"), 0);
    assert_ne!(held_by(&fleet, 0), first);
    until_trusted(&fleet, 0, &root);

    // A backup of the keys from before the root is enough, since the release carries that.
    let roots = fleet.directory().keys_path().join("roots");
    fleet.back_up_keys("usb");
    fleet.until_prints("doctor --keys-backup usb", "a backup of each key was verified");
    let trusted = fs::read(&root).unwrap();
    fs::remove_dir_all(&roots).unwrap();
    fs::remove_file(&root).unwrap();
    fleet.exits(&format!("{DEPLOY} --force"), 0);
    assert_eq!(fs::read(&root).unwrap(), trusted);

    // A colleague has neither the root's key nor the one that opens it.
    fs::remove_dir_all(&roots).unwrap();
    let public = fleet.ok("fleet key fleet/keys/secrets.key");
    fs::remove_file(fleet.directory().secrets_key_path()).unwrap();
    fleet.says(&format!("{DEPLOY} --force --dry-run"), 0, &["is not renewed"]);
    fleet.write("web/component.toml", fleet.read("web/component.toml").replace("www.", "api."));
    let deploy = format!("{DEPLOY} --force --secrets-key {}", public.trim());
    fleet.says(&deploy, 6, &["whoever has it"]);
}

#[test]
fn no_key_for_secrets_is_made_before_the_operator_has_agreed() {
    let fleet = named_project(1, "https.authority = 'own'");
    let key = fleet.directory().secrets_key_path();
    fs::remove_file(&key).unwrap();
    fleet.says("deploy web --plan quick.toml", 2, &["--yes"]);
    assert!(!key.exists());

    fleet.says(DEPLOY, 0, &["made the key"]);
    // The root is opened with the key that was saved.
    fleet.exits(&format!("{DEPLOY} --force"), 0);
}

#[test]
fn a_wildcard_is_checked_and_reaches_only_the_fronts_and_those_that_come_later() {
    let fleet = named_project(2, "https = { certificate = 'wildcard', fronts = { role = 'edge' } }");
    let [backend, edge] = [0, 1].map(|machine| fleet.machine(machine).node());
    fleet.ok(&format!("fleet enrol {backend} --labels team=shop"));
    fleet.ok(&format!("fleet enrol {edge} --labels role=edge"));
    let deploy = format!("{DEPLOY} --label team=shop");
    fleet.says(&deploy, BAD_INPUT, &["swell secret set wildcard --tree web/certificates"]);
    set_certificate(&fleet, "*.other.test");
    fleet.says(&deploy, BAD_INPUT, &["not for www.shop.test"]);

    set_certificate(&fleet, "*.shop.test");
    let definition = fleet.read("web/component.toml");
    fleet.write("web/component.toml", format!("config = ['certificates']\n{definition}"));
    fleet.says(&deploy, BAD_INPUT, &["go to the application's machines"]);
    fleet.write("web/component.toml", definition);
    fleet.exits(&deploy, 0);
    until_trusted(&fleet, 1, &fleet.path("chain.pem"));
    assert_eq!(held_by(&fleet, 0), "");

    set_certificate(&fleet, "*.shop.test");
    assert_eq!(fleet.json(&deploy)["unchanged"][0], "web");
    until_trusted(&fleet, 1, &fleet.path("chain.pem"));

    fleet.ok(&format!("fleet enrol {backend} --labels role=edge"));
    until_trusted(&fleet, 0, &fleet.path("chain.pem"));
    fleet.ok(&format!("fleet enrol {edge} --labels role="));
    until("the former ingress drops the key", || held_by(&fleet, 1).is_empty());
    fleet.says(&format!("{deploy} --dry-run"), 0, &["a former ingress has had the key"]);
    let stored = fs::read_dir(fleet.machine(1).data("keys")).map_or(0, Iterator::count);
    assert_eq!(stored, 0, "the former ingress has a key on its disk");
}

#[test]
fn the_loss_of_the_last_ingress_is_told_and_a_deployment_brings_its_certificate_back() {
    let fleet = named_project(2, "https = { authority = 'own', fronts = { role = 'edge' } }");
    let [backend, edge] = [0, 1].map(|machine| fleet.machine(machine).node());
    fleet.ok(&format!("fleet enrol {edge} --labels role=edge"));
    fleet.ok(DEPLOY);
    fleet.says(
        &format!("fleet retire {edge} --yes"),
        0,
        &["no other machine is an ingress of www.shop.test"],
    );

    let enrol = format!("fleet enrol {backend} --labels role=edge");
    fleet.says(&enrol, 0, &["no machine has the certificate of www.shop.test"]);
    fleet.ok(DEPLOY);
    until_trusted(&fleet, 0, &fleet.directory().path().join("roots/shop.test.crt"));
}

#[test]
fn a_certificate_goes_and_returns_with_its_application() {
    let fleet = named_project(1, "https.authority = 'own'");
    fleet.ok(DEPLOY);
    until("the key", || !held_by(&fleet, 0).is_empty());
    let link = fleet.machine(0).data("components/www.shop.test.certificate/secrets/pem");
    let key = link.canonicalize().unwrap();
    fleet.ok("component remove web --yes --plan quick.toml");
    until("the key's end", || !key.exists());
    fleet.ok("rollback web --yes");
    until_trusted(&fleet, 0, &fleet.directory().path().join("roots/shop.test.crt"));
}

#[test]
fn a_rollback_to_a_former_host_brings_its_removed_certificate_back() {
    let fleet = named_project(1, "https.authority = 'own'");
    fleet.ok(DEPLOY);
    fleet.write("web/component.toml", format!("{SERVER}host = 'new.shop.test'\nhttps.authority = 'own'"));
    fleet.ok(DEPLOY);
    fleet.ok("component remove www.shop.test.certificate --yes --plan quick.toml");
    fleet.says("rollback web --yes", 0, &["www.shop.test gets back the certificate"]);
    until_trusted(&fleet, 0, &fleet.directory().path().join("roots/shop.test.crt"));
}

#[test]
fn a_key_that_arrives_before_its_host_is_known_stays_encrypted() {
    let fleet = begin(1);
    fleet.write_all(&[("early/component.toml", "kind = 'config'"), ("value", "a private key")]);
    fleet.ok("secret set pem --file value --tree early");
    let component = "www.shop.test.certificate";
    fleet.ok(&format!(
        "release build --component {component} --release-version 1 --tree early --plan quick.toml"
    ));
    fleet.ok(&format!("release sign {component}-1.release --key fleet/keys/release.key --force"));
    fleet.ok(&format!("release publish {component}-1.release --force"));
    fleet.ok(&format!("rollout wait {component}"));
    assert!(fleet.machine(0).data(&format!("components/{component}/active/secrets/pem.secret")).exists());
    assert_eq!(held_by(&fleet, 0), "");
}
