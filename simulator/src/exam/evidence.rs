//! The exam's scenarios for evidence, the canary's gate and the watch.

use std::ops::RangeInclusive;

use groundswell_protocol::mutations::Mutation;

use crate::scenario::{Scenario, catalogue};

/// The mutations that need these scenarios.
pub(super) const MUTATIONS: RangeInclusive<Mutation> =
    Mutation::BriefTrialsSuffice..=Mutation::ReserveRetired;

pub(super) fn scenario(mutation: Mutation) -> Scenario {
    let name = match mutation {
        Mutation::BriefTrialsSuffice => "canary-fails-late",
        Mutation::IdlePassesOutweigh => "idle-majority",
        Mutation::ErrorsOvertaken => "errors-at-the-end",
        Mutation::CanaryGateSkipped => "canary-gate",
        Mutation::OneMachineRecalls => "one-complaint",
        Mutation::AlarmRollsBack => "only-an-alarm",
        Mutation::RecallIgnoresPins => "pinned-under-watch",
        Mutation::WatchWithoutEnd => "watch-is-over",
        _ => "quiet-site",
    };
    catalogue::named(name, 7).expect("BUG: it is shipped")
}
