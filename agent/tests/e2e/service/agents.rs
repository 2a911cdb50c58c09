//! Tests that services survive an agent restart and are adopted by the next agent.

use std::assert_matches;
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Child;

use command_fds::{CommandFdExt, FdMapping};
use groundswell_running::service::{Service, ServiceError, Sockets, Supervisor, leftovers};

use super::fixture::{
    Fixture, Load, port, read_when_there, served_version, service_in, switch, until_gone, until_status,
};
use crate::support::{SWELL, is_running, signal};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_service_is_adopted_without_a_restart() {
    let fixture = Fixture::new();
    let mut supervisor = fixture.open().await;
    let mut service = fixture.version("1", "");
    let pid = switch(&mut supervisor, &service).await.expect("start");
    let address = supervisor.ports()[0].address;
    let load = Load::start(address, 4);
    for _ in 0..3 {
        drop(supervisor);
        load.more(20).await;
        supervisor = fixture.open().await;
        assert_eq!(supervisor.ports()[0].address, address, "even with port 0 in the settings");
        assert_eq!(switch(&mut supervisor, &service).await.expect("it runs"), pid);
    }
    // After a settings change it serves until its replacement is ready.
    service.program.environment.insert("COLOUR".to_owned(), "green".to_owned());
    let green = switch(&mut supervisor, &service).await.expect("restarted");
    until_gone(pid).await;
    assert_eq!(load.end().await.1, Vec::<String>::new());

    // An adopted process is supervised like any other.
    drop(supervisor);
    let mut supervisor = fixture.open().await;
    signal(green, rustix::process::Signal::KILL);
    until_status(&supervisor, "a new process", |status| {
        status.restarts == 1 && status.pid.is_some_and(|new| new != green)
    })
    .await;
    assert_eq!(served_version(address).await, "1");
    supervisor.stop().await;
    assert_eq!(fixture.records(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_agent_removes_a_version_that_was_still_starting() {
    for sockets in [Sockets::Shared, Sockets::Separate] {
        let fixture = Fixture::new();
        let mut supervisor = fixture.open().await;
        let good = switch(&mut supervisor, &fixture.version("good", "")).await.expect("start");
        let load = Load::start(supervisor.ports()[0].address, 2);
        let slow = fixture.version("slow", "start_delay_ms = 600000");
        supervisor.start(&slow, 1, sockets).await.expect("started");
        let slow = service_in(&slow.program.slot).await;
        drop(supervisor);
        let mut next = fixture.open().await;
        assert!(is_running(good) && !is_running(slow));
        switch(&mut next, &fixture.version("next", "")).await.expect("switch");
        until_gone(good).await;
        assert_eq!(load.end().await.1, Vec::<String>::new());
        next.stop().await;
        assert_eq!(fixture.records(), 0);
        let names: Vec<_> = std::fs::read_dir(fixture.state())
            .expect("state")
            .flatten()
            .map(|entry| entry.file_name())
            .collect();
        assert!(!names.iter().any(|name| name.to_string_lossy().starts_with("notify-")), "{names:?}");
    }
}

/// Leaves of a running service what a full disk would have let its keeper and its agent write.
fn lose_records(fixture: &Fixture) {
    for folder in [fixture.state(), fixture.state().join("processes"), fixture.state().join("instances")] {
        for entry in std::fs::read_dir(folder).expect("records").flatten() {
            if entry.path().is_file() {
                std::fs::remove_file(entry.path()).expect("removed");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_that_started_on_a_full_disk_serves_until_the_next_agent_has_replaced_it() {
    let fixture = Fixture::with_keepers();
    let mut supervisor = fixture.open().await;
    let unrecorded = switch(&mut supervisor, &fixture.version("1", "")).await.expect("start");
    let address = supervisor.ports()[0].address;
    drop(supervisor);
    lose_records(&fixture);
    assert!(leftovers::has_keepers(&fixture.state()), "`swell leave` would stop it");

    let other_agent = Fixture::with_keepers();
    other_agent.open().await.stop().await;
    assert!(is_running(unrecorded), "an agent with another data folder leaves it alone");

    let load = Load::start(address, 2);
    let mut next = fixture.open().await;
    switch(&mut next, &Service { ports: vec![port("http", address)], ..fixture.version("2", "") })
        .await
        .expect("switch");
    until_gone(unrecorded).await;
    assert_eq!(load.end().await.1, Vec::<String>::new());
    assert_eq!(served_version(address).await, "2");
    next.stop().await;
    assert!(!leftovers::has_keepers(&fixture.state()));
}

/// A service as agents of version 0.1 started it: without a keeper, recorded by itself, with the socket as descriptor 3.
fn spawn_legacy_service(fixture: &Fixture, slot: &Path, listener: &TcpListener, script: &str) -> Child {
    let records = fixture.state().join("processes");
    std::fs::create_dir_all(&records).expect("records");
    let socket = FdMapping { parent_fd: listener.try_clone().expect("socket").into(), child_fd: 3 };
    let mut command = std::process::Command::new(SWELL);
    command.args(["exec-service", "--", "bash", "-c", script]).current_dir(slot).process_group(0);
    command.env("SWELL_PROCESS_RECORDS", records).env("LISTEN_FDS", "1").env("SWELL", SWELL);
    command.fd_mappings(vec![socket]).expect("mapping").spawn().expect("started")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn legacy_service_serves_until_its_successor_is_ready() {
    let fixture = Fixture::with_keepers();
    let slot = fixture.version("1", "").program.slot;
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
    listener.set_nonblocking(true).expect("as for versions that overlap");
    let address = listener.local_addr().expect("address");
    let mut early = spawn_legacy_service(&fixture, &slot, &listener, "exec \"$SWELL\" demo-service .");
    drop(listener);
    assert_eq!(served_version(address).await, "1");
    let load = Load::start(address, 2);
    let mut next = fixture.open().await;
    switch(&mut next, &Service { ports: vec![port("http", address)], ..fixture.version("2", "") })
        .await
        .expect("switch");
    load.more(20).await;
    assert_eq!(load.end().await.1, Vec::<String>::new());
    until_gone(early.id()).await;
    let _ = early.wait();
    next.stop().await;
    assert_eq!(fixture.records(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_orphan_whose_socket_cannot_be_taken_is_ended_first() {
    let fixture = Fixture::with_keepers();
    let slot = fixture.version("1", "").program.slot;
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
    let address = listener.local_addr().expect("address");
    // Descriptor 40 is out of the range that the next agent looks at.
    let script = "exec 40<&3 3<&-; echo hidden > hidden; exec sleep 600";
    let mut orphan = spawn_legacy_service(&fixture, &slot, &listener, script);
    drop(listener);
    read_when_there(&slot.join("hidden")).await;

    let mut next = fixture.open().await;
    switch(&mut next, &Service { ports: vec![port("http", address)], ..fixture.version("2", "") })
        .await
        .expect("switch");
    assert!(!is_running(orphan.id()));
    let _ = orphan.wait();
    assert_eq!(served_version(address).await, "2");
    next.stop().await;
}

#[tokio::test]
async fn an_address_in_use_is_named_with_its_owner_and_harms_no_service() {
    let fixture = Fixture::new();
    let mut supervisor = fixture.open().await;
    let pid = switch(&mut supervisor, &fixture.version("1", "")).await.expect("start");
    let twice = Supervisor::open("web", fixture.directory.path(), Path::new(SWELL)).await.unwrap_err();
    assert_matches!(twice, ServiceError::Supervised { .. });

    let stranger = TcpListener::bind("127.0.0.1:0").expect("bind");
    let taken = stranger.local_addr().expect("address");
    let mut service = fixture.version("2", "");
    service.ports.push(port("admin", taken));
    for error in [
        supervisor.check_ports(&service).await.unwrap_err(),
        switch(&mut supervisor, &service).await.unwrap_err(),
    ] {
        let text = error.to_string();
        let owner = format!("process {}", std::process::id());
        assert!(text.contains(&taken.to_string()) && text.contains(&owner), "{text}");
    }
    // 192.0.2.0/24 is reserved for documentation: no machine has it.
    service.ports[1].address = ([192, 0, 2, 1], 1).into();
    let error = switch(&mut supervisor, &service).await.unwrap_err();
    assert_matches!(error, ServiceError::Bind { .. });
    assert!(is_running(pid));
    supervisor.stop().await;
}
