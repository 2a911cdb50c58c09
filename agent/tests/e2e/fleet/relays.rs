//! Machines that nobody can dial.

use groundswell_api::network::RouteKind;
use rustix::process::Signal;

use super::release_web;
use crate::support::Fleet;

#[test]
fn machines_that_only_dial_out_link_through_a_member() {
    let mut fleet = Fleet::founded();
    fleet.join("a", "");
    for name in ["b", "c", "d"] {
        fleet.prepare(name, "");
        fleet.machine(name).edit("listen =", "#listen =");
        fleet.start(name);
    }
    // Each must hear from two of the four before it signs.
    fleet.admit(&["a", "b", "c", "d"]);
    let via = fleet.status("a").node.node;
    fleet.stop("a", Signal::HUP);
    fleet.start("a");
    fleet.until_status("a", "all members", |status| {
        status.node.members.iter().all(|member| member.agent.is_some())
    });
    release_web(&fleet, "1", "echo behind NAT", "");
    fleet.until_prints("logs web --on c @b", "behind NAT");
    fleet.until_status("b", "two relayed links", |status| {
        status.swarm.routes.iter().filter(|route| route.kind == RouteKind::Relay { via }).count() == 2
    });
    fleet.until_prints("status --links @a", &format!("via {}", via.short()));

    fleet.stop("c", Signal::HUP);
    fleet.machine("c").edit("#listen =", "listen =");
    fleet.start("c");
    fleet.until_status("c", "direct links", |status| {
        status.swarm.routes.iter().filter(|route| !route.kind.is_relayed()).count() == 3
    });
}
