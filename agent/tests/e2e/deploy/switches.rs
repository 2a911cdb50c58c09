//! A program that opens its own port loses no request behind the proxy, whatever replaces its processes.

use std::io::{Read, Write};
use std::net::TcpStream;

use groundswell_api::components::Action;

use super::project::{SERVER, begin};
use crate::support::{DEADLINE, until};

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

#[test]
fn an_idle_client_of_a_replaced_process_does_not_hold_up_a_stop() {
    let fleet = begin(1);
    fleet.write_all(&[("web/text", "1"), ("web/component.toml", &format!("{SERVER}grace = '10m'"))]);
    fleet.exits("deploy web --yes --plan quick.toml", 0);
    let mut idle = TcpStream::connect(fleet.machine(0).service()).unwrap();
    idle.set_read_timeout(Some(DEADLINE)).unwrap();
    idle.write_all(b"GET / HTTP/1.1\r\nHost: web\r\n\r\n").unwrap();
    idle.read_exact(&mut [0]).unwrap();

    fleet.act("web", &Action::Restart);
    fleet.act("web", &Action::Stop);
    idle.read_to_end(&mut Vec::new()).expect("it is closed");
}
