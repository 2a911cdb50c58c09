//! Which image a Compose service gets. Compose is a script that prints its file, and no rollout begins, so this needs no
//! engine.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;

use serde_json::{Value, json};

use super::project::begin;
use super::registries::image;
use crate::support::Fleet;

const DOCKER: &str = r#"#!/bin/sh
case "$*" in
    compose*--help) echo --format ;;
    compose*) cat compose.yaml ;;
    *) exit 1 ;;
esac
"#;

/// Answers for every name with the image that the file `pushed` stands for.
fn answer(mut stream: &TcpStream, pushed: &Path) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    if !reader.fill_buf()?.starts_with(b"GET") {
        return stream.write_all(b"HTTP/1.1 400 No TLS\r\n\r\n");
    }
    let head: Vec<String> =
        reader.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let [manifest, config, layer] = image(&std::fs::read_to_string(pushed)?);
    let is_asked = |blob: &String| head[0].contains(&groundswell_release::image::sha256(blob.as_bytes()));
    let body = [config, layer].into_iter().find(is_asked).unwrap_or(manifest);
    write!(stream, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

/// Returns a fleet, and the address of a registry.
fn begin_with_registry() -> (Fleet, String) {
    let fleet = begin(1);
    let tomorrow = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(24);
    fleet.write("later.toml", format!("start = '{}'", tomorrow.strftime("%Y-%m-%d %H:%M UTC")));
    fleet.write_all(&[("bin/docker", DOCKER), ("bin/podman", DOCKER), ("pushed", "sixteen")]);

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let registry = listener.local_addr().unwrap().to_string();
    let pushed = fleet.path("pushed");
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let _ = answer(&stream, &pushed);
        }
    });
    (fleet, registry)
}

/// Deploys from a computer with an empty cache, and returns all output.
fn deploy(fleet: &Fleet, registry: &str, services: &Value, options: &str) -> String {
    fleet.write("shop/compose.yaml", json!({ "name": "shop", "services": services }).to_string());
    let cache = tempfile::tempdir().unwrap();
    // The machine allows no container.
    let mut command = fleet.command(&format!("deploy shop --force --plan later.toml {options}"));
    command.env("HOME", fleet.path("home")).env("XDG_CACHE_HOME", cache.path());
    command.env("DOCKER_CONFIG", fleet.path("home/.docker"));
    // Even if a mirror fails, nothing reaches Docker Hub.
    for name in ["HTTPS_PROXY", "https_proxy"] {
        command.env(name, format!("http://{registry}"));
    }
    let output = command.output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
fn a_moved_tag_reaches_a_database_only_if_its_file_says_so() {
    let (fleet, registry) = begin_with_registry();
    let says = |services: &Value, options: &str, expected: &str| {
        let said = deploy(&fleet, &registry, services, options);
        assert!(said.contains(expected), "{options}: {expected}\n{said}");
        said
    };
    let volume = json!({ "type": "volume", "source": "data", "target": "/data" });
    let mut services = json!({
        "db": { "image": format!("{registry}/db:stable"), "volumes": [volume] },
        "web": { "image": format!("{registry}/web:1"), "depends_on": { "db": {} } },
    });
    says(&services, "--service wep --dry-run", "no service wep");
    says(&services, "--service web --dry-run", "add --service db");
    let first = says(&services, "--service db --yes --detach", "rollout wait");
    assert!(!first.contains("shop-web"), "{first}");

    fleet.write("pushed", "seventeen");
    for policy in ["", "missing", "never"] {
        services["db"]["pull_policy"] = policy.into();
        says(&services, "--service db --dry-run", "from the fleet");
    }
    services["db"]["pull_policy"] = "always".into();
    says(&services, "--service db --dry-run", "from its registry");
}

#[test]
fn a_moved_tag_stops_the_deployment_of_an_image_with_data() {
    let (fleet, registry) = begin_with_registry();
    let deploy_image = |image: &str, options: &str| {
        let definition = format!("name = 'db'\nimage = '{image}'\ncontainer.volumes = ['data:/data']");
        fleet.write("shop/component.toml", definition);
        deploy(&fleet, &registry, &json!({}), options)
    };
    let tag = format!("{registry}/db:stable");
    assert!(deploy_image(&tag, "--yes --detach").contains("rollout wait"));

    fleet.write("pushed", "seventeen");
    let refusal = deploy_image(&tag, "--dry-run");
    let choices: Vec<&str> = refusal.split('"').filter(|part| part.starts_with(&tag)).collect();
    assert!(refusal.contains("has moved") && choices.len() == 2, "{refusal}");
    let updated = deploy_image(choices[1], "--dry-run");
    assert!(updated.contains("nothing was signed"), "{updated}");
}

#[test]
fn mirrors_and_client_certificates_are_those_of_docker() {
    let (fleet, registry) = begin_with_registry();
    // It speaks no TLS, so the first fails.
    let mirrors = [format!("https://{registry}"), format!("http://{registry}/")];
    fleet.write("home/.docker/daemon.json", json!({ "registry-mirrors": mirrors }).to_string());
    let said = deploy(&fleet, &registry, &json!({ "db": { "image": "db:1" } }), "--dry-run");
    assert!(said.contains("from a mirror") && said.contains("passed over"), "{said}");

    fleet.write(&format!("home/.docker/certs.d/{registry}/client.cert"), "");
    let said =
        deploy(&fleet, &registry, &json!({ "db": { "image": format!("{registry}/db:1") } }), "--dry-run");
    assert!(said.contains("the local engine pulls it"), "{said}");
}

#[test]
fn a_computer_without_authorities_is_told_to_install_them() {
    let (fleet, registry) = begin_with_registry();
    let project = json!({ "name": "shop", "services": { "db": { "image": format!("{registry}/db:1") } } });
    fleet.write("shop/compose.yaml", project.to_string());
    fleet.write("authorities/none.pem", "");
    let mut command = fleet.command("deploy shop --force --dry-run");
    command.env("HOME", fleet.path("home")).env("XDG_CACHE_HOME", fleet.path("cache"));
    command.env("SSL_CERT_FILE", fleet.path("authorities/none.pem"));
    let output = command.env("SSL_CERT_DIR", fleet.path("authorities")).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("install this system's CA certificates"), "{said}");
}
