//! Releases with a migration: how a scenario says them, and how they are added to a generated one.

use serde::{Deserialize, Serialize};

use super::notation::{Milliseconds, Written};
use super::{Act, ClockFault, Fault, Goal, Scenario, Selector, Step, When};
use crate::generator::Generator;

/// A grantor's clock may gain only what a holder leaves unused of its lease.
const LEAP_MAX_MILLISECONDS: u64 = 4_000;

/// How a release's migration behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct MigrationSpec {
    #[serde(with = "Written::<Milliseconds>")]
    pub takes: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fails: bool,
}

/// Gives every new release a migration. The draws come from a stream of their own, so the seed's faults stay.
pub fn add(scenario: &mut Scenario, seed: u64) {
    let mut draw = Generator::new(seed).split("migrations", 0);
    scenario.about.push_str(", with migrations");
    for step in &mut scenario.steps {
        if let Act::Fault(Fault::BadClock { how: ClockFault::Leap(leap), .. }) = &mut step.act {
            *leap = (*leap).min(LEAP_MAX_MILLISECONDS);
        }
    }
    for (index, release) in scenario.releases.iter_mut().enumerate().skip(1) {
        let longest = if draw.chance(500) { 10_000 } else { 150_000 };
        // Only a release that is to stop anyway may fail, so that the goal holds.
        let fails = scenario.goal == Goal::Stops(index) && draw.chance(500);
        release.migration = Some(MigrationSpec { takes: draw.between(100, longest), fails });
    }
    // The usual faults end before a lease does.
    if draw.chance(500) {
        let from = Selector::Migrating.into();
        let cut =
            Fault::Cut { from, to: Default::default(), one_way: false, lasts: draw.between(30_000, 100_000) };
        scenario.steps.push(Step { when: When::At(draw.between(8_000, 40_000)), act: Act::Fault(cut) });
    }
}
