//! A fleet in which no machine may link to all others, as in a large one. `tests/large` has the full sizes.

use groundswell_protocol::node::status::Signing;

use super::release_web;
use crate::support::{Fleet, until};

const NAMES: [&str; 12] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];
const LINKS_MAX: u64 = 6;

#[test]
fn twelve_machines_with_six_links_each_work_as_one_fleet() {
    let mut fleet = join_through_one_peer();

    fleet.plan = "beacon_ms = 2000".to_owned();
    release_web(&fleet, "1", "echo greeting", "");
    fleet.until_rollout("1", |rollout| rollout.ending.is_some());
    fleet.until_prints("status @a", "12 of 12");
    fleet.until_all("few links", |status| status.counters.links <= LINKS_MAX);

    reach_all_machines(&fleet);
    stop_a_bad_release(&mut fleet);
    lose_a_distant_machine(&mut fleet);
}

fn join_through_one_peer() -> Fleet {
    let mut fleet = Fleet::founded_for(NAMES.len());
    for name in NAMES {
        fleet.prepare(name, "");
        fleet.machine(name).prepend(&format!("links_max = {LINKS_MAX}"));
        fleet.start(name);
    }
    fleet.admit(&NAMES);
    fleet
}

fn reach_all_machines(fleet: &Fleet) {
    // They are named, since `all` leaves out a machine whose report is late.
    fleet.ok(&format!("component restart web --machine {} --yes @l", NAMES.join(" --machine ")));
    let starts = "logs web --machine all --grep greeting @l";
    fleet.until_output(starts, |logs| logs.lines().count() == 2 * NAMES.len());
}

fn stop_a_bad_release(fleet: &mut Fleet) {
    fleet.plan = "beacon_ms = 2000\nladder = [{ nodes = 1 }, { permille = 1000 }]".to_owned();
    fleet.publish("web", "2", "exit 1", "");
    let stopped = fleet.until_rollout("2", |rollout| rollout.stopped_why.is_some());
    assert!(stopped.open <= 2, "one canary and one replacement, not {}", stopped.open);
    fleet.until_confirmed("web", "1");
}

fn lose_a_distant_machine(fleet: &mut Fleet) {
    let distant = until("a machine to which the first has no link", || {
        let status = fleet.status("a").node;
        status.members.into_iter().find(|member| !member.linked && member.enrolment.node != status.node)
    });
    let name = NAMES[fleet.place_of(&distant.enrolment.node)];
    fleet.kill(name);
    fleet.until_prints("status @a", &format!("! {name} does not answer"));

    fleet.start(name);
    fleet.until_status(name, "a member that may sign", |status| status.node.signing == Signing::Yes);
    fleet.until_output("status @a", |status| !status.contains("not answer"));
}
