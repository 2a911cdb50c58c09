//! Components whose programs `agent.toml` names: port conflicts, restarts of the agent, and reloads.

use std::net::{SocketAddr, TcpListener, TcpStream};

use groundswell_api::messages::ServiceView;

use crate::support::{Fleet, SWELL, block_on, component, free_address, until};

/// `web` is a script without ports, `shop` the demo's service on this address.
fn begin(shop: SocketAddr) -> Fleet {
    let web = component("web") + "run = ['./server']";
    let shop = format!("{}run = ['{SWELL}', 'demo-service', '.']\nlisten = ['{shop}']", component("shop"));
    Fleet::running(1, &(web + &shop))
}

/// It has no definition, and the same files for both components.
fn publish_first(fleet: &Fleet, component: &str) {
    let server = "#!/bin/sh\necho \"$COLOUR\" > colour\nexec sleep 600\n";
    fleet.publish_files(component, "1", &[("service.toml", "version = '1'"), ("server", server)]);
}

/// Waits for a line of `swell status` with this beginning.
fn status_line(fleet: &Fleet, start: &str) -> String {
    until(start, || fleet.ok("status").lines().find(|line| line.starts_with(start)).map(str::to_owned))
}

impl Fleet {
    #[track_caller]
    fn until_service(
        &self,
        component: &str,
        what: &str,
        holds: impl Fn(&ServiceView) -> bool,
    ) -> ServiceView {
        until(what, || {
            let services = self.machine(0).status()?.services;
            services.into_iter().find(|view| view.component.as_str() == component && holds(view))
        })
    }
}

#[test]
fn component_waits_for_a_busy_port_without_blocking_others() {
    let stranger = TcpListener::bind("127.0.0.1:0").expect("bind");
    let address = stranger.local_addr().expect("address");
    let fleet = begin(address);
    let named = format!("{address} is in use");
    let lacks = |view: &ServiceView| view.waits.as_ref().is_some_and(|why| why.contains(&named));
    fleet.until_service("shop", "it says what it waits for", lacks);
    publish_first(&fleet, "web");
    fleet.until_service("web", "the other one runs", |view| view.running);
    assert!(status_line(&fleet, "waits   shop: ").contains(&named));
    assert!(status_line(&fleet, "writes  web 1 ").contains(": colour. "), "it writes beside itself");
    assert!(
        fleet
            .ok("release build --release-version 2 --component web --tree web-1")
            .contains("warning: web 1 writes into its version's directory: colour. ")
    );
    publish_first(&fleet, "shop");
    fleet.until_service("shop", "it still waits", lacks);
    drop(stranger);
    fleet.until_service("shop", "it runs once the port is free", |view| view.running && view.waits.is_none());
    TcpStream::connect(address).expect("it serves");
}

#[test]
fn services_survive_an_agent_restart_and_reload_applies_new_settings() {
    let address = free_address();
    let mut fleet = begin(address);
    let refused = TcpStream::connect(address).expect_err("there is no version yet");
    assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
    let mut before = Vec::new();
    for component in ["web", "shop"] {
        publish_first(&fleet, component);
        before.push(fleet.until_service(component, "it runs", |view| view.running));
    }
    fleet.kill(0);
    TcpStream::connect(address).expect("it serves without an agent");
    fleet.start(0);
    for view in &before {
        let after = fleet.until_service(view.component.as_str(), "it runs on", |view| view.running);
        assert_eq!(after, *view, "the same process, never ended");
    }

    // An invalid configuration changes nothing; a valid one restarts only the changed component.
    let config = fleet.machine(0).config_path();
    let client = fleet.client(0);
    let written = std::fs::read_to_string(&config).expect("the configuration");
    std::fs::write(&config, format!("{written}\nusre = \"www-data\"\n")).expect("written");
    let error = block_on(client.reload()).expect_err("an unknown field");
    assert!(error.to_string().contains("usre"), "{error}");
    std::fs::write(&config, written.replacen("run = [", "run = [\"./strat\", ", 1)).expect("written");
    let error = block_on(client.reload()).expect_err("the version that runs has no such program");
    assert!(error.to_string().contains("no ./strat"), "{error}");
    let green = "name = 'web'\nenvironment = { COLOUR = \"green\" }\n";
    let written = format!("log.level = 'warn'\n{}", written.replacen("name = 'web'\n", green, 1));
    std::fs::write(&config, written).expect("written");
    let reloaded = block_on(client.reload()).expect("taken");
    assert_eq!(
        (reloaded.changed, reloaded.restart),
        (vec!["component web".to_owned()], vec!["log".to_owned()])
    );
    let other = |view: &ServiceView| view.running && view.pid != before[0].pid;
    fleet.until_service("web", "it is restarted", other);
    let colour = std::fs::read_to_string(fleet.data("components/web/active/colour")).expect("its output");
    assert_eq!(colour.trim(), "green");
    assert_eq!(fleet.until_service("shop", "it runs on", |view| view.running), before[1]);
}

#[test]
fn release_reuses_files_of_another_component() {
    let mut fleet = begin(free_address());
    publish_first(&fleet, "web");
    fleet.until_service("web", "it runs", |view| view.running);
    fleet.kill(0);
    // Simulates the blob cleanup an hour after publishing.
    std::fs::remove_dir_all(fleet.data("blobs")).expect("removed");
    fleet.start(0);
    fleet.until_service("web", "it runs on", |view| view.running);
    publish_first(&fleet, "shop");
    fleet.until_service("shop", "it is built from the same files", |view| view.running);
}
