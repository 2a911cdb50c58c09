//! The front's life: ports that are taken, replicas that move, agents that end or are updated, and a name that goes.

use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_api::components::ComponentState;
use groundswell_api::hosts::HostState;
use groundswell_api::reports::TroubleKind;
use groundswell_components::listing::WITHDRAWAL_TIME;
use rustix::process::Signal;

use super::project::{SERVER, begin};
use crate::support::https::{fetch, front_section};
use crate::support::{Fleet, SWELL, until};

const DEPLOY: &str = "deploy web --yes --plan quick.toml";
const NAME: &str = "shop.test";
const URL: &str = "https://shop.test/";

fn named_project(machines: usize, lines: &str) -> Fleet {
    let fleet = begin(machines);
    for machine in fleet.machines() {
        machine.append(&front_section());
        fleet.ok(&format!("reload @{}", machine.name()));
    }
    fleet.write("web/text", "one");
    fleet.write("web/component.toml", format!("{SERVER}host = '{NAME}'\nhttps.authority = 'own'\n{lines}"));
    fleet
}

fn until_answer(fleet: &Fleet, machine: usize, status: u16) {
    let front = fleet.machine(machine).front("https");
    let mut last = None;
    until(&format!("{status} from {front}"), || {
        let answer = fetch(front, URL, None);
        let is_wanted = answer.0 == status;
        if last.as_ref() != Some(&answer) {
            // Only a test that fails shows this.
            println!("{front} answers {answer:?}");
        }
        last = Some(answer);
        is_wanted
    });
}

/// Runs `steps` while a client that never tries twice asks all fronts in turn.
fn without_loss(fleet: &mut Fleet, steps: impl FnOnce(&mut Fleet)) {
    let fronts = Arc::new(Vec::from_iter(fleet.machines().iter().map(|machine| machine.front("https"))));
    let shared = Arc::downgrade(&fronts);
    let client = std::thread::spawn(move || {
        let mut answers = Vec::new();
        while let Some(fronts) = shared.upgrade() {
            answers.extend(fronts.iter().map(|front| fetch(*front, URL, None)));
            std::thread::sleep(Duration::from_millis(50));
        }
        answers
    });
    steps(fleet);
    drop(fronts);

    let mut answers = client.join().unwrap();
    answers.dedup();
    assert_eq!(answers, [(200, "one".to_owned())]);
}

fn front_starts(fleet: &Fleet, machine: usize) -> usize {
    fleet.machine(machine).log().matches("The ingress has started.").count()
}

/// The first machine on which a replica answers.
fn holder(fleet: &Fleet) -> Option<usize> {
    fleet.all().into_iter().find(|machine| fleet.get(*machine, "/").is_ok())
}

#[test]
fn a_drain_a_crash_of_an_agent_and_its_update_lose_no_request() {
    let mut fleet = named_project(3, "replicas = 1");
    fleet.ok(DEPLOY);
    for machine in fleet.all() {
        until_answer(&fleet, machine, 200);
    }

    without_loss(&mut fleet, |fleet| {
        let drained = holder(fleet).unwrap();
        fleet.ok(&format!("fleet drain {}", fleet.machine(drained).node()));
        until("the end of the drained replica", || fleet.get(drained, "/").is_err());

        fleet.crash_and_restart(drained);
        fleet.machine(drained).until_host(NAME, HostState::Serving);
        assert_eq!(front_starts(fleet, drained), 1, "the ingress is adopted");

        // A copy has another time, and so counts as another build. A process makes it, since a file that this one has
        // open for writing may be inherited, and then cannot be run.
        let updated = holder(fleet).unwrap();
        let copy = fleet.path("next-swell");
        assert!(std::process::Command::new("cp").arg(SWELL).arg(&copy).status().unwrap().success());
        fleet.machine_mut(updated).program = copy;
        fleet.stop(updated, Signal::HUP);
        fleet.start(updated);
        until("a new ingress", || front_starts(fleet, updated) == 2);
        until("the old one's end", || {
            fleet.machine(updated).log().contains("The previous ingress is shutting down.")
        });
        fleet.until_all("a ready instance", |status| status.hosts.iter().any(|host| host.instances == 1));
    });
}

#[test]
fn a_replica_that_was_replaced_while_its_agent_was_down_ends_without_losing_a_request() {
    let mut fleet = named_project(3, "replicas = 1");
    fleet.ok(DEPLOY);
    for machine in fleet.all() {
        until_answer(&fleet, machine, 200);
    }
    let replaced = holder(&fleet).unwrap();
    let other = (replaced + 1) % 3;

    without_loss(&mut fleet, |fleet| {
        fleet.kill(replaced);
        let socket = fleet.machine(other).socket();
        fleet.ok(&format!("fleet drain {} --agent {}", fleet.machine(replaced).node(), socket.display()));
        until("a second replica", || {
            fleet.all().into_iter().filter(|machine| fleet.get(*machine, "/").is_ok()).count() == 2
        });

        let began = Instant::now();
        fleet.start(replaced);
        until("the end of the replaced replica", || fleet.get(replaced, "/").is_err());
        // Only a request that is under way at the wrong moment would show a stop that came too soon.
        assert!(began.elapsed() >= WITHDRAWAL_TIME, "its ingress had only {:?} to leave it", began.elapsed());
        fleet.machine(replaced).until_host(NAME, HostState::Serving);
    });
}

#[test]
fn an_agent_that_ends_while_its_replica_withdraws_leaves_the_replica_to_the_next() {
    let mut fleet = named_project(3, "replicas = 1");
    fleet.ok(DEPLOY);
    for machine in fleet.all() {
        until_answer(&fleet, machine, 200);
    }
    let drained = holder(&fleet).unwrap();

    without_loss(&mut fleet, |fleet| {
        let mut running_at = Instant::now();
        fleet.ok(&format!("fleet drain {} --detach", fleet.machine(drained).node()));
        until("the withdrawal", || {
            let asked_at = Instant::now();
            let components = fleet.machine(drained).status()?.components;
            let web = components.into_iter().find(|view| view.component.as_str() == "web")?;
            if web.state == ComponentState::Running {
                running_at = asked_at;
                return None;
            }
            Some(())
        });

        fleet.stop(drained, Signal::HUP);
        let answers = fleet.get(drained, "/").is_ok();
        // On a busy machine, the signal may have come after the whole withdrawal.
        assert!(answers || running_at.elapsed() >= WITHDRAWAL_TIME, "the replica was stopped too soon");

        fleet.start(drained);
        until("the end of the drained replica", || fleet.get(drained, "/").is_err());
        fleet.machine(drained).until_host(NAME, HostState::Serving);
    });
}

#[test]
fn the_front_waits_for_its_port_and_ends_with_the_last_name() {
    let fleet = named_project(1, "");
    let machine = fleet.machine(0);
    let is_closed = |scheme: &str| TcpStream::connect(machine.front(scheme)).is_err();
    assert!(!machine.data("services/_front").exists());

    let other_server = TcpListener::bind(machine.front("http")).unwrap();
    fleet.ok(&format!("{DEPLOY} --detach"));
    let why = machine.until_host(NAME, HostState::FrontDown).last_error.unwrap();
    assert!(why.contains(&format!("{} is in use", machine.front("http"))), "{why}");
    assert!(is_closed("https"));
    let has_trouble =
        || fleet.status(0).health.troubles.iter().any(|trouble| trouble.kind == TroubleKind::Host);
    until("a trouble", has_trouble);

    drop(other_server);
    until_answer(&fleet, 0, 200);
    until("the trouble's end", || !has_trouble());

    fleet.until_all("finished rollouts", |status| {
        status.node.rollouts.iter().all(|rollout| rollout.ending.is_some())
    });
    fleet.ok("component stop web");
    until_answer(&fleet, 0, 503);
    fleet.ok("component remove web --yes --plan quick.toml");
    until("closed ports", || is_closed("http") && is_closed("https"));
    assert!(fleet.status(0).hosts.is_empty());
}

#[test]
fn a_load_balancer_needs_no_certificate_and_learns_of_a_drain() {
    let fleet = named_project(1, "trusted_proxies = ['127.0.0.1']");
    fleet.write("web/component.toml", fleet.read("web/component.toml").replace("'own'", "'load_balancer'"));
    fleet.ok(DEPLOY);
    let front = fleet.machine(0).front("http");
    let check = || fetch(front, &format!("http://{front}/"), None).0;
    assert_eq!(check(), 200);

    let drain = format!("fleet drain {}", fleet.machine(0).node());
    fleet.ok(&drain);
    until("a failing check", || check() == 503);
    assert_eq!(fetch(front, "http://shop.test/", None), (200, "one".to_owned()));
    fleet.ok(&format!("{drain} --lift"));
    until("a passing check", || check() == 200);
}
