//! Machines that take a release while an operator has stopped its component.

use groundswell_protocol::node::event::Stage;

use super::fleet::Fleet;
use super::fleet::fixtures::plan;
use super::rings::{fleet, two_rings};

#[test]
fn a_release_that_runs_nowhere_goes_through_its_rings() {
    let mut fleet = fleet(6, 2);
    fleet.stopped.extend(0..6);
    let rollout = fleet.publish_plan(two_rings());
    fleet.await_all(rollout, Stage::Confirmed);
}

#[test]
fn stopped_machines_do_not_outvote_the_only_one_that_runs_it() {
    let mut fleet = Fleet::labelled(4, |_| ("zone", "production"));
    let rollout = fleet.publish_plan(plan());
    let order = fleet.rank_order(rollout);
    fleet.stopped.extend(&order[..3]);
    fleet.set_unhealthy(order[3], "web-1", true);
    fleet.await_stop(rollout);
}
