//! Releases while machines are off or restart, by the advice that `explain` gives.

use groundswell_protocol::node::event::Stage;
use rustix::process::Signal;

use crate::support::{Fleet, SLEEPS};

fn until_stage(fleet: &Fleet, version: &str, stage: Stage) {
    fleet.until_status("a", &format!("{version} in stage {stage:?}"), |status| {
        status.node.rollouts.iter().any(|one| one.version == version && one.my_stage == stage)
    });
}

#[test]
fn a_release_reaches_the_machine_that_is_left_through_its_restarts() {
    let mut fleet = Fleet::joined(&["a", "b"]);
    fleet.stop("b", Signal::TERM);
    fleet.plan = "trial_s = 5".to_owned();
    fleet.publish("web", "1.0", SLEEPS, "");
    fleet.until_prints("rollout explain web @a", "`swell rollout promote web --to all`");
    assert!(fleet.ok("rollout promote web --to all --yes @a").contains("1 of 2 voters are silent"));
    for signal in [Signal::HUP, Signal::TERM, Signal::HUP, Signal::HUP] {
        until_stage(&fleet, "1.0", Stage::Trial);
        fleet.stop("a", signal);
        fleet.start("a");
    }
    until_stage(&fleet, "1.0", Stage::Healthy);
    fleet.start("b");
    fleet.until_confirmed("web", "1.0");
}

#[test]
fn a_rollback_that_lacks_a_machine_names_the_way_on() {
    let mut fleet = Fleet::joined(&["a", "b"]);
    fleet.release("web", "1.0", SLEEPS, "");
    fleet.release("web", "2.0", SLEEPS, "");
    fleet.stop("b", Signal::TERM);
    fleet.until_prints("status @a", "1 of 2");
    let text = fleet.says("rollback web --yes @a", 0, &["no word from b"]);
    let mut advice = text.split("swell ").last().expect("a command").split_whitespace();
    assert_eq!([advice.next(), advice.next()], [Some("rollout"), Some("promote")], "{text}");
    let rollout = advice.next().expect("its rollout");
    fleet.ok(&format!("rollout promote {rollout} --to all --yes @a"));
    fleet.until_status("a", "1.0 runs again", |status| {
        let mut active = status.node.components.iter().filter_map(|web| web.installed.active.as_ref());
        active.any(|slot| slot.version == "1.0")
    });
}
