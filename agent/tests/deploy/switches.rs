//! A program that opens its own port loses no request behind the proxy, whatever replaces its processes.

use groundswell_api::components::Action;
use groundswell_protocol::trust::names::ComponentName;

use crate::fixture::{is_installed, until};
use crate::project::{SERVER, begin};

async fn restart_under_load(times: u32) {
    let mut story = begin(1).await;
    story.write(&[
        ("web/text", "1"),
        ("web/component.toml", &format!("{SERVER}instances = {{ min = 1, max = 2 }}")),
    ]);
    story.exits(0, "deploy web --yes --plan quick.toml");
    let (clients, web) = (story.clients(), ComponentName::new("web").unwrap());
    let actions = [Action::Scale { instances: 2 }, Action::Restart, Action::Scale { instances: 1 }];
    for action in actions.into_iter().chain((0..times).map(|_| Action::Restart)) {
        story.fleet.client(0).act(&web, &action).await.expect("done");
    }
    story.write(&[("web/text", "2"), ("shares.toml", "trial_s = 4\nbake_s = 0\ntraffic = [0, 50, 100]")]);
    story.exits(0, "deploy web --yes --plan shares.toml");
    assert_eq!(story.get(0, "/").as_deref(), Ok("2"));
    story.exits(0, "rollback web --yes");
    until("the version before", async || story.get(0, "/").ok().filter(|text| text == "1")).await;

    story.fleet.machine(0).kill();
    let served = clients.served();
    until("answers without an agent", async || (clients.served() > served + 10).then_some(())).await;
    story.start_again(0).await;
    println!("{} requests over {times} switches", clients.served());
    assert_eq!(clients.take_failures(), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarts_scaling_shares_a_rollback_and_a_killed_agent_fail_no_request() {
    if is_installed("python3") {
        restart_under_load(5).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_thousand_switches_fail_no_request() {
    restart_under_load(1_000).await;
}
