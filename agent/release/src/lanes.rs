//! Sets a plan's lane, which is the priority of its rollout. The critical lane also speeds the plan up.

use groundswell_protocol::trust::lane::{Emergency, Lane};
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::plan::preset::Preset;
use groundswell_protocol::trust::policy::Policy;
use groundswell_protocol::trust::probe::Probe;

/// Puts the plan for `members` machines into `lane`.
pub fn move_to(plan: &mut Plan, lane: Lane, policy: &Policy, members: u32) {
    plan.lane = lane;
    if lane == Lane::Critical
        && let Some(emergency) = policy.emergency()
    {
        hurry(plan, emergency, members);
    }
}

/// Takes the emergency preset's pace wherever that is quicker. What the plan asks of a machine stays.
fn hurry(plan: &mut Plan, emergency: &Emergency, members: u32) {
    let preset = Preset::Emergency.plan();
    let wave_before_s = plan.trial_s.saturating_add(plan.bake_s);
    if preset.targets(members).len() < plan.targets(members).len() {
        plan.ladder = preset.ladder;
        plan.whole_waves = preset.whole_waves;
    }
    plan.trial_s = short_trial_s(plan, preset.trial_s);
    plan.bake_s = plan.bake_s.min(preset.bake_s);
    if let Some(later) = &mut plan.later {
        later.trial_s = later.trial_s.min(plan.trial_s);
        later.bake_s = later.bake_s.min(plan.bake_s);
    }
    plan.lengthen_trial(emergency.trial_s);
    plan.lengthen_bake(emergency.bake_s);
    plan.stage_s = plan.stage_s.min(preset.stage_s);
    plan.revert_spread_s = plan.revert_spread_s.min(preset.revert_spread_s);

    // The policy's minimum times may have made a wave longer. Its time limit grows by as much.
    let longer_s = plan.trial_s.saturating_add(plan.bake_s).saturating_sub(wave_before_s);
    plan.hold_s = plan.hold_s.saturating_add(longer_s);

    for ring in &mut plan.rings {
        ring.soak_s = 0;
    }
}

/// Returns the length of a shortened trial: `wanted_s`, or as long as the probes need to give their verdict, but at
/// most the plan's own.
pub(crate) fn short_trial_s(plan: &Plan, wanted_s: u32) -> u32 {
    let verdict_s = |probe: &Probe| {
        let tries = probe.success_threshold.max(probe.failure_threshold);
        let time_ms = tries.saturating_mul(probe.period_ms.max(probe.timeout_ms));
        time_ms.saturating_add(probe.initial_delay_ms).div_ceil(1_000)
    };
    plan.probes.iter().map(verdict_s).fold(wanted_s, u32::max).min(plan.trial_s)
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::trust::plan::{Later, Rung};
    use groundswell_protocol::trust::probe::ProbeAction;
    use groundswell_protocol::trust::rings::Ring;

    use super::*;

    fn hurried(mut plan: Plan, emergency: &Emergency) -> Plan {
        hurry(&mut plan, emergency, 100);
        assert_eq!(plan.check(), Ok(()));
        plan
    }

    #[test]
    fn a_critical_plan_is_quick_and_asks_for_the_same_evidence() {
        let probes = vec![Probe { initial_delay_ms: 100_000, ..Probe::new(ProbeAction::Process) }];
        let ring = Ring { name: "staging".to_owned(), approve: true, soak_s: 3_600, ..Ring::default() };
        let own = Plan { probes, rings: vec![ring.clone()], ..Preset::Slow.plan() };
        let quick = hurried(own.clone(), &Emergency::default());
        let preset = Preset::Emergency.plan();
        assert_eq!((&quick.ladder, quick.trial_s, quick.bake_s), (&preset.ladder, 130, preset.bake_s));
        assert_eq!((quick.all_rules(), &quick.probes), (own.all_rules(), &own.probes));
        assert_eq!(quick.rings, [Ring { soak_s: 0, ..ring }]);
    }

    #[test]
    fn only_the_emergency_role_slows_a_quick_plan_down() {
        let own =
            Plan { ladder: vec![Rung::Permille(1_000)], trial_s: 2, bake_s: 0, hold_s: 9, ..Plan::default() };
        let same = hurried(own.clone(), &Emergency::default());
        assert_eq!((&same.ladder, same.trial_s, same.bake_s), (&own.ladder, 2, 0));
        let slowed = hurried(own, &Emergency { trial_s: 90, bake_s: 45, ..Emergency::default() });
        assert_eq!((slowed.trial_s, slowed.bake_s), (90, 45));
    }

    #[test]
    fn later_machines_stay_between_the_canary_and_the_emergency_role() {
        let slow = Plan { later: Some(Later { trial_s: 600, bake_s: 60 }), ..Plan::usual(1_000) };
        assert_eq!(hurried(slow, &Emergency::default()).later, Some(Later { trial_s: 60, bake_s: 30 }));
        let slowed = hurried(Plan::usual(3), &Emergency { trial_s: 90, bake_s: 45, ..Emergency::default() });
        assert_eq!(slowed.briefest(), Later { trial_s: 90, bake_s: 45 });
    }
}
