//! What plans need to know of a fleet, and the plan that fits it when none is given.

use std::collections::BTreeMap;

use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::rollout::quorum::Quorum;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::left_out::LeftOut;
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_protocol::trust::manifest::{ComponentKind, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::placement::Placement;
use groundswell_protocol::trust::plan::{Enough, JUDGE_BY_OLD, Plan, Rung};
use groundswell_protocol::trust::probe::Probe;
use groundswell_protocol::trust::rings::is_any_time;
use groundswell_protocol::trust::schedule::Schedule;

use super::estimate::LIKELY;

/// Up to so many machines, the default plan is done within 10 minutes.
pub(super) const SMALL_FLEET: u32 = 20;
/// From so many on it has its full times. In between they grow evenly.
const LARGE_FLEET: u32 = 64;
/// What a small fleet's steps may take together.
const SMALL_ROLLOUT_S: u32 = 510;
/// The shortest step is a trial in which a usual probe can fail three times.
const SMALL_STEP_S: std::ops::RangeInclusive<u32> = 30..=180;
const SMALL_TRIAL_S: u32 = 60;

/// The machines that a release is for, counted by their labels.
#[derive(Clone, Debug)]
pub struct Fleet {
    /// By ring and zone.
    pub(super) chosen: BTreeMap<(String, String), u32>,
    /// The whole census by zone, which is what budgets count.
    pub(super) zones: BTreeMap<String, u32>,
    /// All rings of the census; `None` if only the fleet's size is known.
    pub(super) rings: Option<Vec<String>>,
    /// Those that take part.
    pub(super) electors: u32,
    pub(super) old_electors: u32,
    /// Among the chosen machines.
    pub(super) chosen_electors: u32,
    pub(super) chosen_devices: u32,
    pub(super) limits: ReleaseLimits,
}

impl Fleet {
    /// `left_out` are the members whose agents are too old.
    pub fn of(census: &Census, select: &Select, left_out: &LeftOut, limits: Option<&ReleaseLimits>) -> Self {
        Self::with_replicas(census, (select, None), left_out, limits)
    }

    /// With a placement, only its members are chosen.
    pub fn with_replicas(
        census: &Census,
        (select, placement): (&Select, Option<&Placement>),
        left_out: &LeftOut,
        limits: Option<&ReleaseLimits>,
    ) -> Self {
        let mut counts: BTreeMap<(u16, u16, bool), u32> = BTreeMap::new();
        let mut electors = 0;
        let mut old_electors = 0;
        let mut chosen_electors = 0;
        let mut chosen_devices = 0;
        for (index, member) in census.members.iter().enumerate() {
            let is_old = left_out.contains(index);
            let has_replica = placement.is_none_or(|placement| placement.members.contains(index));
            *if is_old { &mut old_electors } else { &mut electors } += u32::from(member.elector);
            let is_chosen = !is_old && has_replica && select.includes(census, member);
            chosen_electors += u32::from(is_chosen && member.elector);
            chosen_devices += u32::from(is_chosen && census.is_device(member));
            *counts.entry((member.ring, member.zone, is_chosen)).or_default() += 1;
        }
        let mut chosen = BTreeMap::new();
        let mut zones = BTreeMap::new();
        for ((ring, zone, is_chosen), machines) in counts {
            let zone = &census.zones[usize::from(zone)];
            *zones.entry(zone.clone()).or_default() += machines;
            if is_chosen {
                chosen.insert((census.rings[usize::from(ring)].clone(), zone.clone()), machines);
            }
        }
        let rings = Some(census.rings.clone());
        let limits = limits.cloned().unwrap_or_default();
        Self { chosen, zones, rings, electors, old_electors, chosen_electors, chosen_devices, limits }
    }

    /// So many electors, whose rings and zones are unknown.
    pub fn of_size(machines: u32) -> Self {
        Self {
            chosen: BTreeMap::from([(Default::default(), machines)]),
            zones: BTreeMap::from([(String::new(), machines)]),
            rings: None,
            electors: machines,
            old_electors: 0,
            chosen_electors: machines,
            chosen_devices: 0,
            limits: ReleaseLimits::default(),
        }
    }

    pub fn machines(&self) -> u32 {
        self.chosen.values().sum()
    }

    pub(super) fn census_size(&self) -> u32 {
        self.zones.values().sum()
    }

    /// Of the chosen machines; may repeat.
    pub(super) fn chosen_zones(&self) -> impl Iterator<Item = &String> {
        self.chosen.keys().map(|(_, zone)| zone)
    }

    /// Those in which a chosen machine goes by the plan's windows and blackout days; may repeat.
    pub(super) fn scheduled_zones<'a>(&'a self, plan: &'a Plan) -> impl Iterator<Item = &'a String> {
        let is_free = |ring: &str| self.rings.is_some() && is_any_time(&plan.rings, ring);
        self.chosen.keys().filter(move |(ring, _)| !is_free(ring)).map(|(_, zone)| zone)
    }

    pub(super) fn quorum(&self) -> Quorum {
        Quorum::of(self.electors.min(u32::try_from(JURY_MAX).unwrap_or(u32::MAX)))
    }

    /// While all electors are jurors, no more of them are on trial or baking than the quorum can spare. Returns how many
    /// machines hold that many jurors, on average.
    pub(super) fn spare(&self, plan: &Plan) -> u32 {
        let Quorum { jurors, quorum, .. } = self.quorum();
        let seats = jurors.saturating_sub(quorum).max(1);
        if self.electors > jurors || plan.whole_waves || self.chosen_electors <= seats {
            u32::MAX
        } else {
            seats.saturating_mul(self.machines()) / self.chosen_electors
        }
    }

    /// How many of a ring's `machines` are open after each step, if all prove healthy.
    pub(super) fn steps(&self, plan: &Plan, machines: u32) -> Vec<u32> {
        let mut steps = Vec::new();
        let mut open = 0_u32;
        for target in plan.targets(machines) {
            while open < target {
                open = target.min(open.saturating_add(self.spare(plan)));
                steps.push(open);
            }
        }
        steps
    }

    /// The plan's schedule, without what the policy lets its lane ignore.
    pub fn schedule(&self, plan: &Plan) -> Schedule {
        let may_ignore = self.limits.emergency.as_ref().is_some_and(|role| role.outside_windows);
        match plan.lane {
            Lane::Critical if may_ignore => plan.schedule.only_start(),
            _ => plan.schedule.clone(),
        }
    }
}

/// The default for settings: a bad one shows in seconds, and going back moves no program.
pub fn default_settings_plan(fleet: &Fleet) -> Plan {
    let usual = default_plan(fleet, true);
    let limits = &fleet.limits;
    let mut plan = match fleet.machines() {
        ..=SMALL_FLEET => {
            Plan { trial_s: 3, bake_s: 0, stage_s: 30, beacon_ms: 500, revert_spread_s: 0, ..usual }
        }
        _ => Plan { trial_s: 30, bake_s: 30, revert_spread_s: 5, ..usual },
    };
    plan.trial_s = plan.trial_s.max(limits.trial_s);
    plan.bake_s = plan.bake_s.max(limits.bake_s);
    plan
}

/// The default of `swell deploy`, in which requests decide as soon as they can. `is_first`: no machine runs a version
/// that could be protected.
pub fn default_deploy_plan(fleet: &Fleet, is_first: bool) -> Plan {
    let machines = fleet.machines();
    let limits = &fleet.limits;
    let grown = |small: u32, large: u32| {
        let beyond = machines.clamp(SMALL_FLEET, LARGE_FLEET) - SMALL_FLEET;
        (small + (large - small) * beyond / (LARGE_FLEET - SMALL_FLEET)) / 5 * 5
    };
    let least = Enough::default();
    let mut plan = Plan {
        trial_s: grown(30, 600),
        bake_s: grown(5, 60).max(limits.bake_s),
        stage_s: grown(90, 600),
        revert_spread_s: grown(5, 30),
        enough: Some(Enough { requests: grown(least.requests, 1_000), after_s: grown(least.after_s, 120) }),
        ..default_plan(fleet, true)
    };
    if is_first {
        let ladder =
            if limits.ladder.is_empty() { vec![Rung::Nodes(1), Rung::Permille(1_000)] } else { plan.ladder };
        plan = Plan { ladder, trial_s: least.after_s, bake_s: limits.bake_s, whole_waves: true, ..plan };
    }
    plan.lengthen_trial(limits.trial_s);
    plan.fit_hold();
    plan
}

/// The default of `swell component remove`. No request comes that a longer trial could wait for.
pub fn default_removal_plan(fleet: &Fleet) -> Plan {
    let plan = default_deploy_plan(fleet, false);
    let mut plan = Plan { trial_s: plan.enough.map_or(plan.trial_s, |enough| enough.after_s), ..plan };
    plan.lengthen_trial(fleet.limits.trial_s);
    plan
}

/// The default for kernels and systems: a machine that is silent for longer than its trial counts as bad.
pub fn default_boot_plan(fleet: &Fleet) -> Plan {
    let usual = default_plan(fleet, true);
    let trial_s = usual.trial_s.max(600);
    let hold_s = usual.hold_s.saturating_add(trial_s - usual.trial_s);
    Plan { trial_s, hold_s, revert_spread_s: 300 * fleet.machines().min(12), ..usual }
}

/// Lengthens a trial that would end before a delayed `[live]` probe has answered, and says so. `reader` is the service
/// that has the probe, if the plan is of its settings.
pub fn lengthen_trial_for_probe(
    plan: &mut Plan,
    live: &Probe,
    reader: Option<&ComponentName>,
) -> Option<String> {
    // A reader may take settings without a restart, and they are judged only by whether it fails often enough.
    let failing = reader.map_or(0, |_| live.period_ms.saturating_mul(live.failure_threshold));
    let needed =
        live.initial_delay_ms.saturating_add(failing).saturating_add(live.timeout_ms).div_ceil(1000) + 1;
    let before =
        Some(plan.shortest_trial_s()).filter(|before| *before < needed && live.initial_delay_ms > 0)?;
    plan.hold_s = plan.hold_s.saturating_add(needed.saturating_sub(plan.trial_s));
    plan.lengthen_trial(needed);
    let whose = reader.map_or_else(|| "its".to_owned(), |name| format!("{name}'s"));
    Some(format!(
        "its trial lasts {needed} s instead of {before} s, to outlast the `delay` of {whose} [live] probe"
    ))
}

/// For times that are too short for a reboot.
pub fn boot_warnings(plan: &Plan) -> impl Iterator<Item = String> {
    let of_trial = format!(
        "a machine that is not back from its reboot after {} s counts as bad: raise `trial`",
        plan.trial_s + 60
    );
    let of_spread = format!(
        "after a stop, all machines would reboot within {} s: raise `revert_spread`",
        plan.revert_spread_s
    );
    [(plan.trial_s < 120, of_trial), (plan.revert_spread_s < 120, of_spread)]
        .into_iter()
        .filter_map(|(applies, warning)| applies.then_some(warning))
}

/// The plan of a release that has none, within the policy's limits. `measured` adds the usual rules.
pub fn default_plan(fleet: &Fleet, measured: bool) -> Plan {
    let machines = fleet.machines();
    let limits = &fleet.limits;
    let mut plan = Plan { judge: if measured { JUDGE_BY_OLD } else { 1 }, ..Plan::default() };
    let waves = ReleaseLimits { ladder: limits.ladder.clone(), ..ReleaseLimits::default() };
    if waves.check(ComponentKind::Service, &plan, machines).is_err() {
        plan.ladder = waves.ladder;
    }
    if machines < LARGE_FLEET {
        let steps = u32::try_from(fleet.steps(&plan, machines).len()).unwrap_or(u32::MAX).max(1);
        let step_s = (SMALL_ROLLOUT_S / steps).saturating_sub(LIKELY.switch_s);
        let step_s = step_s.clamp(*SMALL_STEP_S.start(), *SMALL_STEP_S.end());
        let trial_s = step_s.min(SMALL_TRIAL_S).max(limits.trial_s.min(step_s));
        let grown = |small: u32, large: u32| {
            let more = large.saturating_sub(small) * machines.saturating_sub(SMALL_FLEET);
            (small + more / (LARGE_FLEET - SMALL_FLEET)) / 10 * 10
        };
        plan.trial_s = grown(trial_s, plan.trial_s);
        plan.bake_s = grown(step_s - trial_s, plan.bake_s);
    }
    plan.trial_s = plan.trial_s.max(limits.trial_s);
    plan.bake_s = plan.bake_s.max(limits.bake_s);
    plan.fit_hold();
    plan
}
