//! Certificates from Pebble, which reaches the fronts through a strict round robin. All of it is on loopback.

use std::fs::File;
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};

use groundswell_api::hosts::HostState;
use rustix::process::Signal;
use serde_json::json;

use super::project::{SERVER, begin};
use crate::support::https::{fetch, front_section};
use crate::support::{Fleet, free_address, spawn, until};

/// Agents ask no name server for it.
const NAME: &str = "shop.localhost";
const HMAC_KEY: &str = "YSBrZXkgdGhhdCBvbmx5IHRoaXMgdGVzdCBrbm93cyBvZg";
const NEW_API_CERTIFICATE: &str = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble \
    -keyout api.key -out api.pem -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1";

/// A program that ends with the test.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn command(fleet: &Fleet, program: &str, arguments: &str) -> Command {
    let mut command = Command::new(program);
    command.args(arguments.split_whitespace()).current_dir(fleet.path(""));
    command.stdout(File::create(fleet.path(&format!("{program}.log"))).unwrap());
    command
}

/// Passes each connection to the next front that takes it.
async fn balance(address: SocketAddr, mut fronts: Vec<SocketAddr>) {
    let listener = tokio::net::TcpListener::bind(address).await.unwrap();
    while let Ok((mut client, _)) = listener.accept().await {
        fronts.rotate_left(1);
        let Ok(mut front) = tokio::net::TcpStream::connect(&fronts[..]).await else { continue };
        tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut front).await });
    }
}

/// Starts Pebble and its name server, writes its root to `root.pem`, and returns its directory.
fn start_pebble(fleet: &Fleet, lifetime_s: u32, requires_binding: bool) -> (String, [Server; 2]) {
    let [api, management, balancer, dns, dns_management] = std::array::from_fn(|_| free_address());
    let fronts = fleet.machines().iter().map(|machine| machine.front("http")).collect();
    spawn(balance(balancer, fronts));
    assert!(command(fleet, "openssl", NEW_API_CERTIFICATE).stderr(Stdio::null()).status().unwrap().success());
    let config = json!({ "pebble": {
        "listenAddress": api, "managementListenAddress": management, "certificate": "api.pem",
        "privateKey": "api.key", "httpPort": balancer.port(), "certificateValidityPeriod": lifetime_s,
        "externalAccountBindingRequired": requires_binding, "externalAccountMACKeys": { "customer": HMAC_KEY },
    }});
    fleet.write("pebble.json", config.to_string());

    let options =
        format!("-dns01={dns} -management={dns_management} -defaultIPv6= -http01= -https01= -tlsalpn01=");
    let names = Server(command(fleet, "pebble-challtestsrv", &options).spawn().unwrap());
    let mut pebble = command(fleet, "pebble", &format!("-config=pebble.json -dnsserver={dns}"));
    let pebble =
        Server(pebble.env("PEBBLE_VA_NOSLEEP", "1").env("PEBBLE_WFE_NONCEREJECT", "0").spawn().unwrap());
    until("the name server", || TcpStream::connect(dns_management).is_ok());
    let root = until("Pebble's root", || {
        let (status, root) = fetch(management, "https://localhost/roots/0", None);
        (status == 200).then_some(root)
    });
    fleet.write("root.pem", root);
    (format!("https://{api}/dir"), [names, pebble])
}

/// Starts Pebble, and writes an application that uses it. Returns its directory.
fn prepare(fleet: &Fleet, lifetime_s: u32, requires_binding: bool) -> (String, [Server; 2]) {
    for machine in fleet.machines() {
        machine.append(&front_section());
        fleet.ok(&format!("reload @{}", machine.name()));
    }
    let (directory, servers) = start_pebble(fleet, lifetime_s, requires_binding);
    let https = format!("authority = '{directory}'\nauthority_ca = '''{}'''", fleet.read("api.pem"));
    fleet.write("web/text", "one");
    fleet.write("web/component.toml", format!("{SERVER}host = '{NAME}'\n[https]\n{https}\n"));
    (directory, servers)
}

fn deployed(machines: usize, lifetime_s: u32) -> (Fleet, [Server; 2]) {
    let fleet = begin(machines);
    let (_, servers) = prepare(&fleet, lifetime_s, false);
    fleet.ok("deploy web --yes --plan quick.toml");
    (fleet, servers)
}

fn until_served(fleet: &Fleet, machine: usize) {
    let front = fleet.machine(machine).front("https");
    let root = fleet.path("root.pem");
    until("a trusted answer", || fetch(front, &format!("https://{NAME}/"), Some(&root)).0 == 200);
}

fn expiry(fleet: &Fleet, machine: usize) -> Option<u64> {
    fleet.machine(machine).until_host(NAME, HostState::Serving).expires_unix_ms
}

fn orders(fleet: &Fleet) -> usize {
    fleet.read("pebble.log").matches("Added order").count()
}

fn accounts(fleet: &Fleet) -> usize {
    fleet.read("pebble.log").matches("accounts in memory").count()
}

#[test]
#[ignore = "needs pebble"]
fn three_fronts_share_one_order_and_replace_the_keys_of_a_retired_one() {
    let (mut fleet, _servers) = deployed(3, 86_400);
    for machine in fleet.all() {
        until_served(&fleet, machine);
    }
    let first = expiry(&fleet, 0);

    fleet.stop(1, Signal::TERM);
    std::fs::remove_dir_all(fleet.machine(1).data("certificates")).unwrap();
    fleet.start(1);
    assert_eq!(expiry(&fleet, 1), first);
    assert_eq!([orders(&fleet), accounts(&fleet)], [1, 1]);

    fleet.stop(2, Signal::TERM);
    fleet.ok(&format!("fleet retire {} @{}", fleet.machine(2).node(), fleet.machine(0).name()));
    for machine in [0, 1] {
        until("a new certificate", || expiry(&fleet, machine) > first);
        until_served(&fleet, machine);
    }
    assert_eq!([orders(&fleet), accounts(&fleet)], [2, 2]);
}

#[test]
#[ignore = "needs pebble"]
fn a_certificate_is_renewed_with_the_same_account() {
    let (fleet, _servers) = deployed(1, 18);
    let first = expiry(&fleet, 0);
    until("a renewal", || expiry(&fleet, 0) > first);
    until_served(&fleet, 0);
    assert_eq!(accounts(&fleet), 1);
}

#[test]
#[ignore = "needs pebble"]
fn a_missing_binding_is_named_and_its_key_is_needed_only_once() {
    let fleet = begin(1);
    let machine = fleet.machine(0);
    let (directory, _servers) = prepare(&fleet, 18, true);
    fleet.ok("deploy web --yes --plan quick.toml --detach");
    until("the remedy", || {
        let error = machine.until_host(NAME, HostState::NoCertificate).last_error;
        error.is_some_and(|error| error.contains("add an [[acme_binding]]"))
    });

    let key_file = format!("{}/acme.key", machine.name());
    fleet.write(&key_file, HMAC_KEY);
    machine.append(&format!(
        "\n[[acme_binding]]\nauthority = '{directory}'\nkey_id = 'customer'\nhmac_key = 'file:acme.key'\n"
    ));
    fleet.ok("reload");
    let first = expiry(&fleet, 0);

    std::fs::remove_file(fleet.path(&key_file)).unwrap();
    until("a renewal", || expiry(&fleet, 0) > first);
    until_served(&fleet, 0);
    assert_eq!(accounts(&fleet), 1);
}

#[test]
fn a_challenge_is_answered_over_https_before_the_first_certificate() {
    let fleet = begin(1);
    let machine = fleet.machine(0);
    machine.append(&front_section());
    fleet.ok("reload");
    let authority = format!("authority = 'https://{}/dir'", free_address());
    fleet.write("web/text", "one");
    fleet.write("web/component.toml", format!("{SERVER}host = '{NAME}'\n[https]\n{authority}\n"));
    fleet.ok("deploy web --yes --plan quick.toml --detach");

    let url = format!("https://{NAME}/.well-known/acme-challenge/token");
    until("the challenge's answer", || fetch(machine.front("https"), &url, None).1.starts_with("token."));
    machine.until_host(NAME, HostState::NoCertificate);
}

#[test]
#[ignore = "needs pebble"]
fn a_restore_is_done_only_when_the_new_front_has_a_certificate() {
    let mut fleet = Fleet::founded();
    let front = front_section();
    let join = |fleet: &mut Fleet| {
        fleet.prepare("a", "");
        fleet.machine("a").prepend("allow.root = true");
        fleet.machine("a").append(&front);
        fleet.start("a");
    };
    join(&mut fleet);
    fleet.admit(&["a"]);
    let (directory, _servers) = start_pebble(&fleet, 86_400, false);
    let https = format!("authority = '{directory}'\nauthority_ca = '''{}'''", fleet.read("api.pem"));
    let definition =
        format!("name = 'site'\nuser = 'root'\nserve = 'public'\nhost = '{NAME}'\n[https]\n{https}");
    fleet.write_all(&[("site/component.toml", &definition), ("site/public/index.html", "one")]);
    fleet.write_plan();
    fleet.ok("deploy site --yes --plan plan.toml @a");
    until_served(&fleet, 0);
    fleet.ok("fleet backup backup @a");

    fleet.destroy("a");
    fleet.new_token("");
    join(&mut fleet);
    fleet.until_waiting(1);
    fleet.ok("fleet restore backup --yes @a");
    let root = fleet.path("root.pem");
    assert_eq!(fetch(fleet.machine("a").front("https"), &format!("https://{NAME}/"), Some(&root)).0, 200);
}
