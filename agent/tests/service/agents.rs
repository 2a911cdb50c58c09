//! Tests that services survive an agent restart and are adopted by the next agent.

use crate::fixture::{
    DEADLINE, Fixture, Load, SWELL, is_running, read_when_there, served_version, service_in, until,
    until_gone,
};
use command_fds::{CommandFdExt, FdMapping};
use groundswell_agent::service::{ServiceError, ServiceSettings, ServiceState, Supervisor};
use rustix::process::Pid;
use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Child;
use tokio::time::Instant;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_service_is_adopted_without_a_restart() {
    let fixture = Fixture::new();
    let mut supervisor = Supervisor::open(fixture.settings()).await.expect("open");
    let address = supervisor.addresses()[0];
    let slot = fixture.slot("1", "exit_after_ms = 600000");
    let pid = supervisor.switch_to(&slot).await.expect("start").pid;
    let load = Load::start(address, 4);
    for _ in 0..3 {
        supervisor.detach().await;
        load.more(20).await;
        supervisor = Supervisor::open(fixture.settings()).await.expect("the next agent");
        assert_eq!(supervisor.addresses(), [address], "even with port 0 in the settings");
        let status = supervisor.status().borrow().clone();
        assert_eq!((status.pid, status.slot.as_deref()), (Some(pid), Some(slot.as_path())));
        assert_eq!(supervisor.keep_running(&slot).await.expect("it runs").pid, pid);
        load.more(20).await;
    }
    assert_eq!(load.end().await.1, Vec::<String>::new());
    // An adopted process is supervised like any other.
    let process = Pid::from_raw(i32::try_from(pid).expect("small")).expect("not 0");
    rustix::process::kill_process(process, rustix::process::Signal::KILL).expect("killed");
    let again = until(&supervisor, "a new process", |status| status.pid.is_some_and(|new| new != pid)).await;
    assert_eq!((again.restarts, again.slot), (1, Some(slot)));
    assert_eq!(served_version(address).await, "1");

    // After a settings change it serves until its replacement is ready.
    supervisor.detach().await;
    let colour = BTreeMap::from([("COLOUR".to_owned(), "green".to_owned())]);
    let settings = ServiceSettings { environment: colour, listen: vec![address], ..fixture.settings() };
    let supervisor = Supervisor::open(settings).await.expect("the next agent");
    let slot = fixture.directory.path().join("1");
    assert_eq!(supervisor.status().borrow().pid, again.pid);
    let other = supervisor.keep_running(&slot).await.expect("restarted").pid;
    assert_ne!(Some(other), again.pid);
    until_gone(again.pid.expect("pid")).await;
    supervisor.stop().await;
    assert_eq!(fixture.records(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_outlives_its_agent_and_the_next_one_takes_its_socket() {
    let fixture = Fixture::new();
    let supervisor = Supervisor::open(fixture.settings()).await.expect("open");
    let address = supervisor.addresses()[0];
    let orphan = supervisor.switch_to(&fixture.slot("1", "")).await.expect("start").pid;
    let load = Load::start(address, 4);
    supervisor.detach().await;
    load.more(50).await;

    let settings = ServiceSettings { listen: vec![address], ..fixture.settings() };
    let next = Supervisor::open(settings).await.expect("the next agent");
    let status = next.status().borrow().clone();
    assert_eq!((status.state, status.pid), (ServiceState::Running, Some(orphan)));
    load.more(50).await;
    next.switch_to(&fixture.slot("2", "")).await.expect("switch");
    load.more(50).await;
    let (served, failures) = load.end().await;
    println!("{served} requests over the change of agents");
    assert_eq!(failures, Vec::<String>::new());
    until_gone(orphan).await;
    assert_eq!(served_version(address).await, "2");
    next.stop().await;
    assert_eq!(fixture.records(), 0);
}

#[test]
fn an_agent_killed_in_the_middle_of_a_switch_leaves_nothing_behind_for_long() {
    let fixture = Fixture::new();
    let runtime = || tokio::runtime::Runtime::new().expect("runtime");
    let agent = runtime();
    let (address, good, slow) = agent.block_on(async {
        let supervisor = Supervisor::open(fixture.settings()).await.expect("open");
        let address = supervisor.addresses()[0];
        let good = supervisor.switch_to(&fixture.slot("good", "")).await.expect("start").pid;
        let slot = fixture.slot("slow", "start_delay_ms = 600000");
        let slow = slot.clone();
        tokio::spawn(async move { supervisor.switch_to(&slow).await });
        (address, good, service_in(&slot).await)
    });
    // Simulates a crash: no task shuts down cleanly.
    agent.shutdown_background();
    runtime().block_on(async {
        assert_eq!(served_version(address).await, "good");
        let deadline = Instant::now() + DEADLINE;
        let next = loop {
            let settings = ServiceSettings { listen: vec![address], ..fixture.settings() };
            match Supervisor::open(settings).await {
                // The tasks of the dead agent are dropped in the background.
                Err(ServiceError::Supervised { .. }) if Instant::now() < deadline => {}
                other => break other.expect("the next agent"),
            }
        };
        assert!(is_running(good) && is_running(slow));
        assert_eq!(next.status().borrow().state, ServiceState::Running);
        next.switch_to(&fixture.slot("next", "")).await.expect("switch");
        until_gone(good).await;
        until_gone(slow).await;
        assert_eq!(served_version(address).await, "next");
        next.stop().await;
        assert_eq!(fixture.records(), 0);
        let state = std::fs::read_dir(fixture.directory.path().join("state")).expect("state");
        let names: Vec<_> = state.map(|entry| entry.expect("entry").file_name()).collect();
        assert!(!names.iter().any(|name| name.to_string_lossy().starts_with("notify-")), "{names:?}");
    });
}

/// A service as agents of version 0.1 started it: without a keeper, recorded by itself, with the socket as descriptor 3.
fn spawn_legacy_service(fixture: &Fixture, slot: &Path, listener: &TcpListener, script: &str) -> Child {
    let records = fixture.directory.path().join("state/processes");
    std::fs::create_dir_all(&records).expect("records");
    let socket = FdMapping { parent_fd: listener.try_clone().expect("socket").into(), child_fd: 3 };
    let mut command = std::process::Command::new(SWELL);
    command.args(["exec-service", "--", "bash", "-c", script]).current_dir(slot).process_group(0);
    command.env("SWELL_PROCESS_RECORDS", records).env("LISTEN_FDS", "1").env("SWELL", SWELL);
    command.fd_mappings(vec![socket]).expect("mapping").spawn().expect("started")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn legacy_service_serves_until_its_successor_is_ready() {
    let fixture = Fixture::new();
    let slot = fixture.slot("1", "");
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
    listener.set_nonblocking(true).expect("as for versions that overlap");
    let address = listener.local_addr().expect("address");
    let mut early = spawn_legacy_service(&fixture, &slot, &listener, "exec \"$SWELL\" demo-service .");
    drop(listener);
    assert_eq!(served_version(address).await, "1");
    let load = Load::start(address, 2);
    let settings = ServiceSettings { listen: vec![address], ..fixture.settings() };
    let next = Supervisor::open(settings).await.expect("the next agent");
    assert_eq!(next.status().borrow().pid, Some(early.id()));
    next.switch_to(&fixture.slot("2", "")).await.expect("switch");
    load.more(20).await;
    assert_eq!(load.end().await.1, Vec::<String>::new());
    until_gone(early.id()).await;
    let _ = early.wait();
    next.stop().await;
    assert_eq!(fixture.records(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_orphan_whose_socket_cannot_be_taken_is_ended_first() {
    let fixture = Fixture::new();
    let slot = fixture.slot("1", "");
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
    let address = listener.local_addr().expect("address");
    // Descriptor 40 is out of the range that the next agent looks at.
    let script = "exec 40<&3 3<&-; echo hidden > hidden; exec sleep 600";
    let mut orphan = spawn_legacy_service(&fixture, &slot, &listener, script);
    drop(listener);
    read_when_there(&slot.join("hidden")).await;

    let settings = ServiceSettings { listen: vec![address], ..fixture.settings() };
    let next = Supervisor::open(settings).await.expect("the next agent");
    assert!(!is_running(orphan.id()));
    let _ = orphan.wait();
    assert_eq!(next.status().borrow().state, ServiceState::Stopped);
    next.switch_to(&fixture.slot("2", "")).await.expect("switch");
    assert_eq!(served_version(address).await, "2");
    next.stop().await;
}

#[tokio::test]
async fn an_address_in_use_is_named_with_its_owner_and_harms_no_orphan() {
    let fixture = Fixture::new();
    let first = Supervisor::open(fixture.settings()).await.expect("open");
    let orphan = first.switch_to(&fixture.slot("1", "")).await.expect("start").pid;
    let address = first.addresses()[0];
    let twice = Supervisor::open(fixture.settings()).await.unwrap_err();
    assert!(matches!(twice, ServiceError::Supervised { .. }), "{twice}");
    first.detach().await;

    let stranger = TcpListener::bind("127.0.0.1:0").expect("bind");
    let taken = stranger.local_addr().expect("address");
    let settings = ServiceSettings { listen: vec![address, taken], ..fixture.settings() };
    let error = Supervisor::open(settings).await.unwrap_err();
    let (address_text, owner) = (taken.to_string(), format!("process {}", std::process::id()));
    assert!(error.to_string().contains(&address_text) && error.to_string().contains(&owner), "{error}");
    assert!(is_running(orphan), "the service of the other address was left alone");

    let settings = ServiceSettings { listen: vec![address], ..fixture.settings() };
    let last = Supervisor::open(settings).await.expect("open");
    last.stop().await;
    until_gone(orphan).await;
    last.detach().await;
    // 192.0.2.0/24 is reserved for documentation: no machine has it.
    let nowhere = SocketAddr::from(([192, 0, 2, 1], 1));
    let settings = ServiceSettings { listen: vec![nowhere], ..fixture.settings() };
    let error = Supervisor::open(settings).await.unwrap_err();
    assert!(matches!(error, ServiceError::Bind { .. }), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn service_removed_from_the_configuration_is_stopped() {
    let fixture = Fixture::new();
    let settings = fixture.settings();
    let (name, state) = (settings.name.clone(), settings.state_directory.clone());
    let supervisor = Supervisor::open(settings).await.expect("open");
    let slot = fixture.slot("1", "exit_after_ms = 600000");
    let pid = supervisor.switch_to(&slot).await.expect("start").pid;
    supervisor.detach().await;
    assert_eq!(Supervisor::stop_orphans(&name, &state).await.expect("ended"), 1);
    until_gone(pid).await;
    assert_eq!(Supervisor::stop_orphans(&name, &state).await.expect("nothing is left"), 0);
}
