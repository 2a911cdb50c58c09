//! Lanes, and the emergency role.

use std::sync::Arc;

use groundswell_protocol::facts::{Fact, RolloutId, Statement};
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::{InputVerdict, Refusal};
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::lane::{Emergency, Lane};
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::schedule::Window;

use super::fleet::Fleet;
use super::fleet::fixtures::{key, plan};
use super::fleet::labelled::{MINUTE, MONDAY};
use super::rings::fleet;

/// Ordinary trials must take 100 s.
fn with_emergency_role(outside_windows: bool) -> Fleet {
    let mut fleet = fleet(4, 0);
    let fixtures = fleet.fixtures.clone();
    let emergency =
        Emergency { keys: vec![key("emergency").public()], outside_windows, ..Emergency::default() };
    let (policy, _) =
        fixtures.next_policy((&fixtures.policy_fact, &fixtures.policy), &[&fixtures.root], |policy| {
            policy.limits =
                Some(ReleaseLimits { trial_s: 100, emergency: Some(emergency), ..ReleaseLimits::default() });
        });
    assert_eq!(fleet.submit(0, policy.signed), InputVerdict::Accepted);
    fleet.advance(Span::seconds(1));
    fleet
}

fn publish_critical(fleet: &mut Fleet, component: &str, plan: Plan) -> RolloutId {
    let manifest =
        Manifest { policy: 2, ..fleet.manifest_of(component, 2, Plan { lane: Lane::Critical, ..plan }) };
    let (rollout, by_release_role) = fleet.sign(manifest.clone());
    assert_eq!(fleet.submit(0, by_release_role), InputVerdict::Refused(Refusal::Unsigned));
    let keys = [&fleet.fixtures.release, &key("emergency")];
    let fact = Fact::sign(fleet.fixtures.fleet, Statement::Manifest(Arc::new(manifest)), &keys);
    assert_eq!(fleet.submit(3, fact.signed), InputVerdict::Accepted);
    rollout
}

#[test]
fn a_critical_release_does_not_wait_for_a_long_trial() {
    for component in ["web", "base"] {
        let mut fleet = with_emergency_role(true);
        let slow = fleet.publish_plan(Plan { trial_s: 100, ..plan() });
        assert!(fleet.run_until(MINUTE, |fleet| !fleet.tried(slow).is_empty()));
        let start = fleet.now;
        let critical = publish_critical(&mut fleet, component, plan());
        fleet.await_all(critical, Stage::Confirmed);
        assert!(fleet.now < start + Span::seconds(20), "{component}");
        assert_eq!(fleet.entered(slow, Stage::Reverting).len(), usize::from(component == "web"));
    }
}

#[test]
fn the_policy_says_whether_critical_releases_keep_to_their_windows() {
    for outside_windows in [true, false] {
        let mut fleet = with_emergency_role(outside_windows);
        let mut plan = plan();
        plan.schedule.windows = vec![Window { days: 1 << 6, from_s: 0, to_s: 60, time_zone: None }];
        let rollout = publish_critical(&mut fleet, "web", plan);
        fleet.advance(Span::seconds(30));
        assert_eq!(fleet.tried(rollout).len(), if outside_windows { 4 } else { 0 });
    }
}

#[test]
fn of_two_waiting_releases_the_higher_lane_goes_first() {
    for (high, low) in [("web", "base"), ("base", "web")] {
        let mut fleet = fleet(1, 0);
        let mut schedule = plan().schedule;
        schedule.start = Some(MONDAY + 10);
        let [low, high] = [(low, Lane::Low), (high, Lane::High)].map(|(name, lane)| {
            let rollout = fleet.publish_manifest(fleet.manifest_of(
                name,
                1,
                Plan { lane, schedule: schedule.clone(), ..plan() },
            ));
            fleet.command(0, rollout, Instruction::Promote(1));
            rollout
        });
        fleet.await_all(low, Stage::Confirmed);
        assert!(fleet.entered(high, Stage::Trial) < fleet.entered(low, Stage::Trial));
    }
}
