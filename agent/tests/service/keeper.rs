//! Tests the keeper: all of a version's processes stop with it, and its sockets and folders last while it runs.

use crate::fixture::{DEADLINE, Fixture, is_running, read_when_there, until, until_gone};
use groundswell_agent::service::{
    Readiness, ServiceError, ServiceSettings, ServiceState, Supervisor, SwitchMode,
};
use groundswell_lab::demo::process::kill_services;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Duration;
use tokio::time::timeout;

/// Starts a daemon in a new session, which writes its pid to the file `daemon`.
const DAEMON: &str = "setsid sh -c 'echo $$ > daemon.new; mv daemon.new daemon; exec sleep 600' & ";

pub(crate) async fn read_pid(path: &Path) -> u32 {
    read_when_there(path).await.trim().parse().expect("a process id")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_that_goes_into_the_background_leaves_nothing_behind() {
    let fixture = Fixture::new();
    let script =
        format!("if test -e old; then exec sleep 600; fi; {DAEMON} while ! test -e daemon; do :; done");
    let settings = ServiceSettings {
        switch_mode: SwitchMode::InTurn,
        ready: Readiness::Settle(Duration::from_secs(5)),
        ..fixture.script("sh", &script)
    };
    let supervisor = Supervisor::open(settings).await.expect("open");
    let slot = fixture.slot("daemon", "");
    let error = supervisor.switch_to(&slot).await.unwrap_err();
    assert!(matches!(error, ServiceError::EndedEarly { .. }), "{error}");
    assert!(error.to_string().contains("must stay in the foreground"), "{error}");
    assert!(!is_running(read_pid(&slot.join("daemon")).await), "it is gone before anything else is started");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn background_processes_stop_with_their_version() {
    let fixture = Fixture::new();
    let supervisor =
        Supervisor::open(fixture.script("sh", &format!("{DAEMON} exec sleep 600"))).await.expect("open");
    let mut daemons = Vec::new();
    for version in ["1", "2"] {
        let slot = fixture.slot(version, "");
        supervisor.switch_to(&slot).await.expect("start");
        daemons.push(read_pid(&slot.join("daemon")).await);
    }
    until_gone(daemons[0]).await;
    assert!(is_running(daemons[1]));
    supervisor.stop().await;
    assert!(!is_running(daemons[1]), "a stop returns when all are gone");
    assert_eq!(fixture.records(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn notify_socket_stays_open_while_the_service_runs() {
    let fixture = Fixture::new();
    let ready = Readiness::Notify { within: DEADLINE };
    let script = "echo $NOTIFY_SOCKET > socket.new; mv socket.new socket; exec sleep 600";
    let settings = || ServiceSettings { ready, ..fixture.script("sh", script) };
    let supervisor = Supervisor::open(settings()).await.expect("open");
    let slot = fixture.slot("1", "");
    let peer = UnixDatagram::unbound().expect("peer");
    let speaks = async {
        let socket = read_when_there(&slot.join("socket")).await.trim().to_owned();
        peer.send_to(b"READY=1", &socket).expect("ready");
        socket
    };
    let (switched, socket) = tokio::join!(supervisor.switch_to(&slot), speaks);
    switched.expect("it said that it is ready");
    // Exceeds the socket's queue, which proves that it is being read.
    let chat = || (0..2_000).for_each(|_| assert!(peer.send_to(b"STATUS=busy", &socket).is_ok()));
    chat();
    supervisor.detach().await;
    chat();
    let next = Supervisor::open(settings()).await.expect("the next agent");
    peer.send_to(b"STOPPING=1", &socket).expect("heard");
    next.stop().await;
    assert!(!Path::new(&socket).exists(), "it goes with the service");
}

/// Makes the version in a slot unable to start, or able again.
fn set_broken(slot: &Path, broken: bool) {
    let settings = if broken { "unknown_setting = true" } else { "version = \"repaired\"" };
    std::fs::write(slot.join("service.toml"), settings).expect("written");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_version_is_started_until_it_runs_again() {
    for succession in [SwitchMode::InTurn, SwitchMode::Overlap] {
        let fixture = Fixture::new();
        let settings = ServiceSettings { switch_mode: succession, ..fixture.settings() };
        let supervisor = Supervisor::open(settings).await.expect("open");
        let (old, new) = (fixture.slot("old", ""), fixture.slot("new", ""));
        supervisor.switch_to(&old).await.expect("the old version");
        supervisor.switch_to(&new).await.expect("the new version");
        set_broken(&old, true);
        for _ in 0..2 {
            let error = supervisor.keep_running(&old).await.unwrap_err();
            assert!(matches!(error, ServiceError::EndedEarly { .. }), "{error}");
        }
        set_broken(&old, false);
        let runs = until(&supervisor, "the old version", |status| status.slot.as_ref() == Some(&old)).await;
        assert_eq!(runs.state, ServiceState::Running);
        assert_eq!(supervisor.keep_running(&old).await.expect("nothing to do").pid, runs.pid.expect("pid"));
        supervisor.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_address_without_a_version_refuses_connections() {
    let fixture = Fixture::new();
    let supervisor = Supervisor::open(fixture.settings()).await.expect("open");
    let address: SocketAddr = supervisor.addresses()[0];
    let refuses = || TcpStream::connect_timeout(&address, DEADLINE).is_err();
    let refused = async || {
        while !refuses() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    assert!(refuses(), "nothing was started yet");
    let bad = fixture.slot("1", "");
    set_broken(&bad, true);
    supervisor.switch_to(&bad).await.unwrap_err();
    timeout(DEADLINE, refused()).await.expect("nothing serves, and nothing is on its way");
    supervisor.switch_to(&fixture.slot("2", "")).await.expect("start");
    assert!(!refuses(), "a version runs");
    supervisor.stop().await;
    timeout(DEADLINE, refused()).await.expect("it was stopped");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn persistent_folders_are_shared_by_all_versions() {
    let fixture = Fixture::new();
    let script = "for folder in $STATE_DIRECTORY $CACHE_DIRECTORY $LOGS_DIRECTORY; do \
                  echo $SWELL_SLOT >> $folder/versions || exit 1; done; exec sleep 600";
    let supervisor = Supervisor::open(fixture.script("sh", script)).await.expect("open");
    for version in ["1", "2"] {
        supervisor.switch_to(&fixture.slot(version, "")).await.expect("start");
    }
    supervisor.stop().await;
    for kind in ["state", "cache", "logs"] {
        let path = fixture.directory.path().join(kind).join("web/versions");
        assert_eq!(std::fs::read_to_string(path).expect("kept").lines().count(), 2);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn demo_cleanup_stops_background_processes_too() {
    let fixture = Fixture::new();
    let data = fixture.directory.path();
    let script = format!("{DAEMON} exec sleep 600");
    let state_directory = data.join("services/web");
    let settings = ServiceSettings { state_directory, ..fixture.script("sh", &script) };
    let supervisor = Supervisor::open(settings).await.expect("open");
    let slot = fixture.slot("1", "");
    let service = supervisor.switch_to(&slot).await.expect("start").pid;
    let daemon = read_pid(&slot.join("daemon")).await;
    supervisor.detach().await;
    kill_services(data);
    assert!(!is_running(service) && !is_running(daemon));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_starts_again_after_its_own_folders_were_removed() {
    let fixture = Fixture::new();
    let settings = fixture.script("sh", "exec sleep 600");
    let state = settings.state_directory.clone();
    let supervisor = Supervisor::open(settings).await.expect("open");
    let pid = supervisor.switch_to(&fixture.slot("1", "")).await.expect("start").pid;
    for folder in ["output", "processes"] {
        std::fs::remove_dir_all(state.join(folder)).expect("it was there");
    }
    let process = rustix::process::Pid::from_raw(i32::try_from(pid).expect("small")).expect("not 0");
    rustix::process::kill_process(process, rustix::process::Signal::KILL).expect("killed");
    until(&supervisor, "a new process", |status| status.pid.is_some_and(|new| new != pid)).await;
    supervisor.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn output_stays_bounded_while_no_agent_runs() {
    let fixture = Fixture::new();
    let settings = fixture.script("sh", "while :; do head -c 100000 /dev/zero; sleep 0.01; done");
    let (name, state) = (settings.name.clone(), settings.state_directory.clone());
    let supervisor = Supervisor::open(settings).await.expect("open");
    supervisor.switch_to(&fixture.slot("1", "")).await.expect("start");
    supervisor.detach().await;
    let output = state.join("output");
    let begun = std::time::Instant::now();
    let is_cut = || {
        let names = std::fs::read_dir(&output).expect("output").flatten().map(|entry| entry.file_name());
        names.into_iter().any(|name| name.to_string_lossy().ends_with(".earlier"))
    };
    while !is_cut() {
        assert!(begun.elapsed() < DEADLINE, "nothing was cut");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(Supervisor::stop_orphans(&name, &state).await.expect("ended"), 1);
}
