//! Tests services and probes that run as a different user than the agent.

use std::assert_matches;
use std::fs;
use std::os::unix::fs::MetadataExt;

use groundswell_protocol::facts::health::Health;
use groundswell_release::tree_files::Directory;
use groundswell_running::service::{Account, Folders, RunAs, ServiceError, check_access};
use rustix::process::geteuid;

use super::fixture::{Fixture, read_when_there, switch};
use super::probes::{RunningProbe, in_slot, shell};
use crate::support::{DEADLINE, assert_root, set_mode};

async fn nobody() -> Account {
    assert_root();
    run_as_nobody().look_up().await.expect("the user nobody")
}

fn run_as_nobody() -> RunAs {
    RunAs { user: Some("nobody".to_owned()), group: None, no_new_privileges: true }
}

#[tokio::test]
async fn only_root_can_run_a_service_as_another_user() {
    match run_as_nobody().look_up().await {
        Ok(account) => assert!(geteuid().is_root() || account.uid() == geteuid().as_raw()),
        Err(error) => assert!(!geteuid().is_root() && error.to_string().contains("runs as root"), "{error}"),
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_service_runs_as_its_user_with_its_own_folders_and_private_files() {
    let account = nobody().await;
    let fixture = Fixture::with_keepers();
    let slot = fixture.version("1", "").program.slot;
    fs::create_dir(slot.join("secrets")).expect("a folder");
    fs::write(slot.join("secrets/password"), "xyz").expect("a private file");
    set_mode(slot.join("secrets/password"), 0o600);
    set_mode(slot.join("secrets"), 0o700);
    let script = "echo again >/dev/stdout && cp secrets/password $STATE_DIRECTORY/copy && \
                  (id -un; echo $USER; grep NoNewPrivs /proc/self/status) >$STATE_DIRECTORY/new && \
                  mv $STATE_DIRECTORY/new $STATE_DIRECTORY/said; touch here; exec sleep 60";
    let folders = Folders::of(fixture.directory.path(), "web");
    let state = folders.state.clone();
    let mut service = fixture.script("1", script);
    service.program.account = Some(account.clone());
    service.program.environment.insert("STATE_DIRECTORY".to_owned(), state.display().to_string());
    // State left by an earlier version that ran as the agent's user.
    fs::create_dir_all(state.join("old")).expect("state");
    fs::write(state.join("old/kept"), "").expect("state");

    set_mode(fixture.directory.path(), 0o700);
    let mut supervisor = fixture.open().await;
    let error = check_access(&account, &slot).expect_err("a closed folder");
    assert_matches!(error, ServiceError::Account { .. });
    assert!(error.to_string().contains("nobody may not enter"), "{error}");

    set_mode(fixture.directory.path(), 0o711);
    folders.prepare(Some(&account), &slot).expect("folders");
    switch(&mut supervisor, &service).await.expect("start");
    let message = read_when_there(&state.join("said")).await;
    assert_eq!(message, "nobody\nnobody\nNoNewPrivs:\t1\n");
    assert_eq!(fs::read_to_string(state.join("copy")).expect("read by the service"), "xyz");
    let owner = fs::metadata(state.join("old/kept")).expect("kept").uid();
    assert_eq!(owner, fs::metadata(state.join("said")).expect("said").uid());
    assert!(!slot.join("here").exists(), "the slot is read-only for the service");
    supervisor.stop().await;
    assert_eq!(fixture.records(), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn an_exec_probe_runs_as_the_services_user() {
    let account = nobody().await;
    let slot = tempfile::tempdir().expect("directory");
    set_mode(slot.path(), 0o755);
    let mut subject = in_slot(slot.path());
    subject.program.account = Some(account);
    let mut watched =
        RunningProbe::start(shell("test $(id -un) = nobody && echo fine >/dev/stderr"), subject);
    watched.until(Health::Healthy).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_user_reads_only_its_own_state_and_changes_nothing_of_its_version() {
    let account = nobody().await;
    let fixture = Fixture::with_keepers();
    let data = fixture.directory.path();
    let slot = fixture.version("1", "").program.slot;
    set_mode(data, 0o711);
    fs::create_dir(slot.join("keys")).expect("a folder");
    fs::write(slot.join("keys/key"), "xyz").expect("a private file");
    set_mode(slot.join("keys/key"), 0o600);
    set_mode(slot.join("keys"), 0o700);
    let scan = || groundswell_delta::scan(&Directory::open(&slot).expect("a slot")).expect("a tree");
    let released = scan();
    // As an earlier agent left it.
    std::os::unix::fs::chown(slot.join("keys"), Some(65_534), None).expect("an owner");
    let own = Folders::of(data, "web");
    let other = Folders::of(data, "db");
    other.prepare(None, &slot).expect("folders");
    fs::write(other.state.join("orders"), "").expect("written");
    fs::create_dir_all(own.cache.join("d/".repeat(300))).expect("deep folders");
    own.prepare(Some(&account), &slot).expect("folders");
    assert_eq!(scan(), released);

    let script = format!(
        "grep xyz keys/key && ! (echo >> keys/key) && ! chmod 666 keys/key && ! touch keys/new && ! cat {}/orders",
        other.state.display()
    );
    let mut service = fixture.script("1", &script);
    service.program.account = Some(account);
    let runner = fixture.open().await.runner(service.runner);
    assert_eq!(runner.run_once("backup", service.program, DEADLINE).await, Ok(()));
}
