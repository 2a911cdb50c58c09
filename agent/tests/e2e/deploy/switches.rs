//! A program that opens its own port loses no request behind the proxy, whatever replaces its processes.

use groundswell_api::components::Action;

use super::project::{SERVER, begin};
use crate::support::until;

fn restart_under_load(times: u32) {
    let mut fleet = begin(1);
    fleet.write_all(&[
        ("web/text", "1"),
        ("web/component.toml", &format!("{SERVER}instances = {{ min = 1, max = 2 }}")),
    ]);
    fleet.exits("deploy web --yes --plan quick.toml", 0);
    let clients = fleet.clients();
    let actions = [Action::Scale { instances: 2 }, Action::Restart, Action::Scale { instances: 1 }];
    for action in actions.into_iter().chain((0..times).map(|_| Action::Restart)) {
        fleet.act("web", &action);
    }
    fleet.write_all(&[("web/text", "2"), ("shares.toml", "trial_s = 4\nbake_s = 0\ntraffic = [0, 50, 100]")]);
    fleet.exits("deploy web --yes --plan shares.toml", 0);
    assert_eq!(fleet.get(0, "/").as_deref(), Ok("2"));
    fleet.exits("rollback web --yes", 0);
    until("the version before", || fleet.get(0, "/").ok().filter(|text| text == "1"));

    fleet.kill(0);
    let served = clients.served();
    until("answers without an agent", || clients.served() > served + 10);
    fleet.start(0);
    fleet.until_ready();
    println!("{} requests over {times} switches", clients.served());
    assert_eq!(clients.take_failures(), Vec::<String>::new());
}

#[test]
fn restarts_scaling_shares_a_rollback_and_a_killed_agent_fail_no_request() {
    restart_under_load(5);
}

#[test]
#[ignore = "long"]
fn a_thousand_switches_fail_no_request() {
    restart_under_load(1_000);
}
