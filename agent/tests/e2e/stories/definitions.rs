//! What a machine takes and refuses, needs, shares of traffic, and an operator's commands.

use groundswell_api::components::{Action, ComponentState};

use super::{begin, http_service};
use crate::service::fixture::{Load, answers_of, request, served_version};
use crate::support::{SLEEPS, block_on, is_running, until_gone};

#[test]
fn what_the_machine_forbids_or_lacks_is_refused_until_that_changes() {
    let fleet = begin(1, "allow = { ports = [1] }");
    let (address, server, definition) = http_service();
    fleet.publish("db", "1", SLEEPS, "resources = { memory = '900 TB' }");
    fleet.until_prints("status", "MiB of memory");
    fleet.publish("web", "1", &server, &definition);
    fleet.until_prints("status", &address.port().to_string());
    assert_eq!(std::fs::read_dir(fleet.data("components/web/slots")).expect("slots").count(), 0);
    fleet.machine(0).edit("ports = [1]", "ports = ['1024-65535']");
    fleet.ok("reload");
    fleet.until_confirmed("web", "1");
    fleet.machine(0).append("ports.htp = 1");
    assert!(block_on(fleet.client(0).reload()).unwrap_err().to_string().contains("no port `htp`"));
    assert_eq!(block_on(served_version(address)), "1");
}

#[test]
fn a_need_is_installed_first_and_a_cycle_is_refused() {
    let fleet = begin(1, "");
    fleet.release("db", "1.9", SLEEPS, "");
    fleet.publish("web", "1", SLEEPS, "needs = { db = '1.10' }");
    fleet.until_prints("status", "needs db 1.10 or later, and this machine has 1.9");
    fleet.release("db", "1.10", SLEEPS, "");
    fleet.until_confirmed("web", "1");
    fleet.add_script("db", "1.11", SLEEPS, "needs = { web = '1' }");
    fleet.sign_and_publish(&fleet.build("db", "1.11", ""), "--force");
    fleet.until_prints("status", "db needs web needs db");
}

#[test]
fn shares_rise_although_the_agent_is_killed_and_no_request_fails() {
    let mut fleet = begin(1, "");
    let (address, server, definition) = http_service();
    fleet.release("web", "1", &server, &definition);
    let old = fleet.until_web_runs("1");
    let load = Load::start(address, 1);
    fleet.plan = "trial_s = 9\ntraffic = [5, 25, 100]".to_owned();
    fleet.publish("web", "2", &server, &definition);
    let during = fleet.until_web("a share", |view| view.share == Some(25));
    fleet.kill(0);
    assert!((50..=150).contains(&block_on(answers_of("2", address, 400))));
    fleet.start(0);
    fleet.until_confirmed("web", "2");
    assert_eq!(Some(fleet.until_web_runs("2")), during.instances[0].pid);
    until_gone(old);
    assert_eq!(block_on(load.end()).1, Vec::<String>::new());
}

#[test]
fn blue_green_shows_clients_no_bad_version_and_goes_back_to_the_same_process() {
    let mut fleet = begin(1, "");
    let (address, server, definition) = http_service();
    fleet.release("web", "1", &server, &definition);
    let blue = fleet.until_web_runs("1");
    let load = Load::start(address, 1);
    fleet.plan = "trial_s = 4\ntraffic = 'blue-green'\nprobes = [{ http = { path = '/health' }, period_ms = 100, timeout_ms = 5000 }]".to_owned();
    let bad = format!("printf '\\nfail_after_ms = 0' >> service.toml; {server}");
    fleet.publish("web", "2", &bad, &definition.replace("http = '/health'", "notify = true"));
    fleet.until_history("rolled back from 2 to version 1");
    fleet.release("web", "3", &server, &definition);
    assert_eq!(block_on(answers_of("3", address, 20)), 20);
    fleet.ok("rollback web 1 --key fleet/keys/release.key --yes");
    assert_eq!(fleet.until_web_runs("1"), blue);
    assert_eq!(block_on(load.end()).1, Vec::<String>::new());
}

#[test]
fn scale_and_stop_last_across_agents() {
    let mut fleet = begin(1, "");
    let (address, server, definition) = http_service();
    fleet.release("web", "1", &server, &format!("{definition}instances = {{ min = 1, max = 3 }}"));
    let first = fleet.until_web_runs("1");
    let load = Load::start(address, 1);
    fleet.act("web", &Action::Scale { instances: 3 });
    fleet.act("web", &Action::Restart);
    until_gone(first);
    assert_eq!(block_on(load.end()).1, Vec::<String>::new());
    fleet.act("web", &Action::Stop);
    fleet.crash_and_restart(0);
    fleet.until_web("stopped", |view| view.state == ComponentState::Stopped);
    assert!(block_on(request(address)).is_err());
    fleet.act("web", &Action::Start);
    let view =
        fleet.until_web("three", |view| view.instances.len() == 3 && view.state == ComponentState::Running);

    fleet.machine(0).edit("'web'", "'other'");
    let pids = view.instances.iter().map(|instance| instance.pid.expect("a process"));
    assert!(pids.clone().all(is_running));
    fleet.crash_and_restart(0);
    pids.for_each(until_gone);
}
