//! Tests the keeper: all of a version's processes stop with it, and its sockets and folders last while it runs.

use std::assert_matches;
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use groundswell_lab::demo::process::kill_services;
use groundswell_running::service::{Service, ServiceError, stamps};
use rustix::process::{Pid, Signal, kill_process};

use super::fixture::{Fixture, read_when_there, switch, until_gone, until_status};
use crate::support::{DEADLINE, is_running, read, until_async};

/// Starts a daemon in a new session, which writes its pid to the file `daemon`.
const DAEMON: &str = "setsid sh -c 'echo $$ > daemon.new; mv daemon.new daemon; exec sleep 600' & ";

pub(crate) async fn read_pid(path: &Path) -> u32 {
    read_when_there(path).await.trim().parse().expect("a process id")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_that_goes_into_the_background_leaves_nothing_behind() {
    let fixture = Fixture::with_keepers();
    let script =
        format!("if test -e old; then exec sleep 600; fi; {DAEMON} while ! test -e daemon; do :; done");
    let service = Service { settle: DEADLINE, ..fixture.script("daemon", &script) };
    let slot = &service.program.slot;
    let mut supervisor = fixture.open().await;
    let error = switch(&mut supervisor, &service).await.unwrap_err();
    assert_matches!(error, ServiceError::EndedEarly { .. });
    assert!(error.to_string().contains("must stay in the foreground"), "{error}");
    supervisor.stop().await;
    assert!(!is_running(read_pid(&slot.join("daemon")).await), "it is gone before anything else is started");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn background_processes_stop_with_their_version() {
    let fixture = Fixture::with_keepers();
    let mut supervisor = fixture.open().await;
    let mut daemons = Vec::new();
    for version in ["1", "2"] {
        let service = fixture.script(version, &format!("{DAEMON} exec sleep 600"));
        let slot = &service.program.slot;
        switch(&mut supervisor, &service).await.expect("start");
        daemons.push(read_pid(&slot.join("daemon")).await);
    }
    until_gone(daemons[0]).await;
    assert!(is_running(daemons[1]));
    supervisor.stop().await;
    assert!(!is_running(daemons[1]), "a stop returns when all are gone");
    assert_eq!(fixture.records(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn workers_end_when_their_keeper_is_killed() {
    let fixture = Fixture::with_keepers();
    let mut supervisor = fixture.open().await;
    let script = "test -e worker && exec sleep 600; echo $PPID > keeper; sleep 600 & echo $! > new; mv new worker; wait";
    let service = fixture.script("1", script);
    switch(&mut supervisor, &service).await.expect("start");
    let worker = read_pid(&service.program.slot.join("worker")).await;
    let keeper = read_pid(&service.program.slot.join("keeper")).await;
    kill_process(Pid::from_raw(keeper.cast_signed()).expect("a pid"), Signal::KILL).expect("killed");
    supervisor.stop().await;
    assert!(!is_running(worker));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn notify_socket_stays_open_while_the_service_runs() {
    let fixture = Fixture::with_keepers();
    let script = "echo $NOTIFY_SOCKET > socket.new; mv socket.new socket; exec sleep 600";
    let mut service = fixture.script("1", script);
    service.program.notify_within = Some(DEADLINE);
    let slot = &service.program.slot;
    let mut supervisor = fixture.open().await;
    let peer = UnixDatagram::unbound().expect("peer");
    let speaks = async {
        let socket = read_when_there(&slot.join("socket")).await.trim().to_owned();
        peer.send_to(b"READY=1", &socket).expect("ready");
        socket
    };
    let (switched, socket) = tokio::join!(switch(&mut supervisor, &service), speaks);
    switched.expect("it said that it is ready");
    // Exceeds the socket's queue, which proves that it is being read.
    let chat = || (0..2_000).for_each(|_| assert!(peer.send_to(b"STATUS=busy", &socket).is_ok()));
    chat();
    drop(supervisor);
    chat();
    let mut next = fixture.open().await;
    peer.send_to(b"STOPPING=1", &socket).expect("heard");
    next.stop().await;
    assert!(!Path::new(&socket).exists(), "it goes with the service");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn demo_cleanup_stops_background_processes_too() {
    let fixture = Fixture::with_keepers();
    let data = fixture.directory.path();
    let script = format!("{DAEMON} exec sleep 600");
    let mut supervisor = fixture.open().await;
    let service = fixture.script("1", &script);
    let slot = &service.program.slot;
    let service = switch(&mut supervisor, &service).await.expect("start");
    let daemon = read_pid(&slot.join("daemon")).await;
    drop(supervisor);
    kill_services(data);
    assert!(!is_running(service) && !is_running(daemon));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_starts_again_after_its_own_folders_were_removed() {
    let fixture = Fixture::with_keepers();
    let service = fixture.script("1", "exec sleep 600");
    let state = fixture.state();
    let mut supervisor = fixture.open().await;
    let pid = switch(&mut supervisor, &service).await.expect("start");
    for folder in ["output", "processes"] {
        std::fs::remove_dir_all(state.join(folder)).expect("it was there");
    }
    let process = Pid::from_raw(i32::try_from(pid).expect("small")).expect("not 0");
    kill_process(process, Signal::KILL).expect("killed");
    until_status(&supervisor, "a new process", |status| status.pid.is_some_and(|new| new != pid)).await;
    supervisor.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn output_stays_bounded_while_no_agent_runs() {
    let fixture = Fixture::with_keepers();
    let service = fixture.script("1", "while :; do head -c 100000 /dev/zero; sleep 0.01; done");
    let state = fixture.state();
    let mut supervisor = fixture.open().await;
    switch(&mut supervisor, &service).await.expect("start");
    drop(supervisor);
    let output = state.join("output");

    let is_cut = || {
        let names = std::fs::read_dir(&output).expect("output").flatten().map(|entry| entry.file_name());
        names.into_iter().any(|name| name.to_string_lossy().ends_with(".earlier"))
    };
    until_async("a cut", is_cut).await;
    fixture.open().await.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writing_to_dev_stderr_erases_nothing_with_or_without_an_agent() {
    let fixture = Fixture::with_keepers();
    let script = "echo 1; echo 2 > /dev/stderr; until test -e go; do sleep 0.05; done; echo 3 > /dev/stdout; \
                  echo 4 >&2; exec sleep 600";
    let service = fixture.script("1", script);
    let mut supervisor = fixture.open().await;
    switch(&mut supervisor, &service).await.expect("start");
    drop(supervisor);
    std::fs::write(service.program.slot.join("go"), "").expect("written");
    let log = fixture.state().join("output/000001.log");
    until_async("the last line", || read(&log).ends_with(" 4\n")).await;
    let stamped = read_when_there(&log).await;
    let lines: Vec<_> = stamped.lines().map(|line| stamps::take_off(line.as_bytes()).1).collect();
    assert_eq!(lines, [b"1", b"2", b"3", b"4"]);

    let mut supervisor = fixture.open().await;
    let hook = fixture.script("1", "echo a; echo b > /dev/stderr; exit 1").program;
    let failure =
        supervisor.runner(service.runner).run_once("backup", hook, DEADLINE).await.expect_err("exit 1");
    assert_eq!(failure.last_lines, ["a", "b"]);
    supervisor.stop().await;
}
