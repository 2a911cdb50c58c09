//! Tests two versions that run side by side, each on a socket of its own.

use groundswell_protocol::trust::traffic::TrafficBy::Random;
use groundswell_running::service::runner::RunnerKind;
use groundswell_running::service::{Service, Sockets};
use rustix::process::Signal;

use super::fixture::{Fixture, Load, answers_of, request, start, switch};
use crate::support::{is_running, signal};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn traffic_moves_in_shares_across_agents_and_runners_and_no_request_fails() {
    let fixture = Fixture::new();
    let mut supervisor = fixture.open().await;
    let mut old = switch(&mut supervisor, &Service { runner: RunnerKind::Agent, ..fixture.version("1", "") })
        .await
        .expect("start");
    let address = supervisor.ports()[0].address;
    let load = Load::start(address, 4);
    for name in ["2", "3", "4"] {
        let new = start(&mut supervisor, &fixture.version(name, ""), Sockets::Separate).await.expect("start");
        assert_eq!(answers_of(name, address, 50).await, 0);
        supervisor.set_share(25, Random).expect("a share");
        drop(supervisor);
        assert!((50..=150).contains(&answers_of(name, address, 400).await));
        supervisor = fixture.open().await;
        assert_eq!(supervisor.share(), Some(25));
        assert_eq!(answers_of(name, supervisor.own_ports()[0].address, 20).await, 20);
        supervisor.retire_previous();
        assert_eq!(answers_of(name, address, 50).await, 50);
        supervisor.wait_for_retired().await;
        assert!(!is_running(std::mem::replace(&mut old, new)));
    }
    assert_eq!(load.end().await.1, Vec::<String>::new());
    supervisor.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_old_version_answers_what_a_hung_one_leaves_waiting() {
    let fixture = Fixture::new();
    let mut supervisor = fixture.open().await;
    let blue = fixture.version("blue", "");
    let mut green = fixture.version("green", "");
    green.program.grace = std::time::Duration::from_millis(100);
    let old = switch(&mut supervisor, &blue).await.expect("start");
    let address = supervisor.ports()[0].address;
    signal(start(&mut supervisor, &green, Sockets::Separate).await.expect("start"), Signal::STOP);
    supervisor.set_share(100, Random).expect("a share");
    let mut waiting = std::pin::pin!(request(address));
    assert!(futures::poll!(&mut waiting).is_pending());
    assert_eq!(switch(&mut supervisor, &blue).await.expect("back"), old, "it was kept running");
    assert_eq!(waiting.await.expect("an answer"), "blue");
    supervisor.stop().await;
}
