//! Starting, restarting, stopping and adopting instances.

use std::time::{Duration, Instant};

use groundswell_running::service::runner::{InstanceCommand, InstanceState, Program};

use super::fixture::*;
use crate::support::DEADLINE;

const SHORT: Duration = Duration::from_millis(300);

#[tokio::test]
async fn a_stop_ends_all_processes_and_returns_the_output() {
    let fixture = Fixture::new();
    let script = format!("echo hello; trap '' TERM; setsid sleep 300 & echo $! >child; {STAY}");
    let instance = fixture.start(Program { grace: SHORT, ..fixture.script(&script) }).await;
    let main = running(&instance).await;
    let child = fixture.read("child").await;
    let began = Instant::now();
    assert_eq!(stop(instance).await, ["hello"]);
    assert!(began.elapsed() >= SHORT);
    assert!(!is_alive(main) && !is_alive(child));
}

#[tokio::test]
async fn pauses_grow_until_the_restarts_are_used_up() {
    let fixture = Fixture::new();
    let began = Instant::now();
    let instance = fixture
        .start(Program { restarts_max: Some(4), ..fixture.script("echo x >>runs; echo broken >&2; exit 3") })
        .await;
    let status = reaches(&instance, InstanceState::GaveUp).await;
    assert!(began.elapsed() >= Duration::from_millis(100 + 200 + 400 + 800));
    assert_eq!((status.exits, status.pid, status.last_exit.as_deref()), (5, None, Some("exit status: 3")));
    assert_eq!(status.last_lines.last().expect("output"), "broken");
    assert_eq!(fixture.read("runs").await.lines().count(), 5);
    stop(instance).await;
}

#[tokio::test]
async fn batches_use_up_no_restarts() {
    let fixture = Fixture::new();
    let script = "echo x >>runs; sleep 0.5; test $(wc -l <runs) -le 3";
    let instance = fixture.start(Program { restarts_max: Some(1), ..fixture.script(script) }).await;
    instance.batches.allow(Duration::ZERO);
    let status = until_status(&instance, |status| status.exits > 0).await;
    assert_eq!(status.last_exit.as_deref(), Some("exit status: 1"));
    assert!(instance.batches.shortest().is_some());
    stop(instance).await;
}

#[tokio::test]
async fn pauses_grow_without_a_limit_too() {
    let fixture = Fixture::new();
    let began = Instant::now();
    let instance = fixture.start(fixture.script("exit 1")).await;
    until_status(&instance, |status| status.exits >= 6 && status.state == InstanceState::Waiting).await;
    assert!(began.elapsed() >= Duration::from_secs(3));
    stop(instance).await;
}

#[tokio::test]
#[ignore = "long"]
async fn a_good_run_ends_a_row_of_exits() {
    let with_limit = async |restarts_max| {
        let fixture = Fixture::new();
        let script = "echo >>runs; [ $(wc -l <runs) = 9 ] && sleep 61; exit 1";
        let instance = fixture.start(Program { restarts_max, ..fixture.script(script) }).await;
        let mut status = instance.status.clone();
        tokio::time::timeout(5 * DEADLINE, status.wait_for(|status| status.exits >= 9))
            .await
            .expect("in time")
            .expect("watched");
        // In the old row these would take a minute, or never come.
        until_status(&instance, |status| status.exits >= 11).await;
        stop(instance).await;
    };
    tokio::join!(with_limit(None), with_limit(Some(8)));
}

#[tokio::test]
async fn a_failed_instance_restarts_even_if_it_ignores_the_signal() {
    let fixture = Fixture::new();
    let instance = fixture
        .start(Program { grace: SHORT, ..fixture.script(&format!("trap '' TERM; echo >deaf; {STAY}")) })
        .await;
    let first = running(&instance).await;
    fixture.read("deaf").await;
    instance.commands.send(InstanceCommand::Fail("it hangs".to_owned())).expect("watched");
    let status =
        until_status(&instance, |status| status.exits == 1 && status.state == InstanceState::Running).await;
    assert_eq!(status.last_exit.as_deref(), Some("it hangs"));
    assert!(!is_alive(first));
    assert_eq!(crash(&instance).await.last_exit.as_deref(), Some("signal: 9 (SIGKILL)"));
    stop(instance).await;
}

#[tokio::test]
async fn a_program_shows_its_pid_before_it_is_ready() {
    let fixture = Fixture::new();
    let notify_within = Some(Duration::from_secs(600));
    let instance = fixture.start(Program { notify_within, ..fixture.script(STAY) }).await;
    let status = until_status(&instance, |status| status.pid.is_some()).await;
    assert_eq!(status.state, InstanceState::Starting);
    stop(instance).await;
}

#[tokio::test]
async fn silence_and_going_into_the_background_are_explained() {
    let fixture = Fixture::new();
    for (program, words) in [
        (Program { notify_within: Some(SHORT), ..fixture.script(STAY) }, "not ready within 300ms"),
        (Program { watchdog: Some(SHORT), ..fixture.script(STAY) }, "WATCHDOG=1"),
        (fixture.script("sleep 300 &"), "foreground"),
    ] {
        let status = fixture.first_exit(program).await;
        assert!(status.exits == 1 && format!("{status:?}").contains(words), "{status:?}");
    }
}

#[tokio::test]
async fn the_next_agent_adopts_one_instance_and_removes_the_other() {
    let mut fixture = Fixture::new();
    let program = fixture.script(STAY);
    let kept = fixture.start(program.clone()).await;
    let orphan = fixture.start(program.clone()).await;
    let id = kept.id.clone();
    let pid = running(&kept).await;
    let orphan_pid = running(&orphan).await;
    drop((kept, orphan));

    fixture.restart_agent();
    let adopted = fixture.runner.adopt(id.clone(), program.clone(), Vec::new()).await.expect("adopted");
    let status = adopted.status.borrow().clone();
    assert_eq!((status.state, status.pid, status.exits), (InstanceState::Running, Some(pid), 0));
    assert_eq!(fixture.runner.remove_orphans().await, 1);
    assert!(is_alive(pid) && !is_alive(orphan_pid));
    assert_eq!(crash(&adopted).await.exits, 1);
    stop(adopted).await;
    assert!(fixture.runner.adopt(id, program, Vec::new()).await.is_none());
}

#[tokio::test]
async fn other_components_and_agents_leave_an_instance_alone() {
    let fixture = Fixture::new();
    let instance = fixture.start(Program { version: "1-2".to_owned(), ..fixture.script(STAY) }).await;
    let pid = running(&instance).await;
    for other in [runner("web-1", fixture.data.path()), runner("web", &fixture.data.path().join("other"))] {
        assert!(other.adopt(instance.id.clone(), fixture.script(STAY), Vec::new()).await.is_none());
        assert_eq!(other.remove_orphans().await, 0);
    }
    assert!(is_alive(pid));
    stop(instance).await;
}
