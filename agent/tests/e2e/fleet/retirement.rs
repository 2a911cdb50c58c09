//! Machines find out that they were retired, although no member keeps a link with them.

use groundswell_api::network::NoticeKind;
use rustix::process::Signal;

use crate::support::{Fleet, until};

fn until_retired(fleet: &Fleet, machine: &str) {
    fleet.until_status(machine, "its retirement", |status| {
        status.swarm.notices.iter().any(|notice| notice.kind == NoticeKind::Retired)
    });
}

#[test]
fn two_machines_that_are_retired_together_both_learn_it_and_remember_it() {
    let mut fleet = Fleet::joined(&["a", "b", "c"]);
    fleet.until_all("all links", |status| status.counters.links == 2);
    fleet.ok("fleet retire b c @a");
    until_retired(&fleet, "b");
    until_retired(&fleet, "c");

    until("its record", || fleet.path("b/data/former-members.json").exists());
    fleet.kill("a");
    fleet.kill("c");
    fleet.stop("b", Signal::TERM);
    fleet.start("b");
    fleet.until_prints("status @b", "this machine was retired");
}
