//! Releases with replicas: how a scenario says them, and how they are added to a generated one.

use groundswell_protocol::bounds::REPLICAS_MAX;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::placement::{Replicas, Resources};
use serde::{Deserialize, Serialize};

use super::catalogue::release;
use super::notation::{Permille, Written};
use super::releases::{HealthModel, ReleaseSpec};
use super::{Act, ClockFault, Count, Fault, Scenario, Selector, Step, When};
use crate::generator::Generator;

/// Every machine has this much memory, so that a share of it is a whole number.
pub const MACHINE_MEMORY: u64 = 1000;
/// What exclusive replicas assume of clocks, halved since two may drift apart.
const DRIFT_MAX: i32 = 25_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ReplicaSpec {
    /// A `scale` step can raise it.
    pub count: Count,
    /// Each replica's share of a machine.
    #[serde(default, with = "Written::<Permille>")]
    pub takes: u32,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exclusive: bool,
}

impl ReplicaSpec {
    pub fn rules(self, nodes: u32) -> Replicas {
        Replicas {
            min: u16::try_from(self.count.of(nodes)).unwrap_or(REPLICAS_MAX).clamp(1, REPLICAS_MAX),
            max: REPLICAS_MAX,
            needs: Resources { memory_bytes: self.takes.into(), ..Resources::default() },
            is_exclusive: self.exclusive,
            ..Replicas::default()
        }
    }
}

impl Scenario {
    pub(super) fn replicas_problem(&self, index: usize) -> Option<&'static str> {
        let own = &self.releases[index];
        let others = || self.releases.iter().filter(|other| other.component == own.component);
        if others().any(|other| other.replicas != own.replicas) {
            return Some("all releases of a component need the same `replicas`");
        }
        let spec = own.replicas?;
        if own.installed || index == 0 && self.installed {
            Some("replicas are placed when their release is published, so it needs `installed = false`")
        } else if !own.select.zones.is_empty() || !own.select.classes.is_empty() {
            Some("a release with replicas is for all machines, or for whole rings")
        } else if others().any(|other| other.select != own.select) {
            Some("all releases of a component with replicas need the same `select`")
        } else {
            (spec.takes > 1000).then_some("a share cannot exceed 100%")
        }
    }
}

/// All of it comes from a stream of its own, so the seed's faults stay as they are.
pub fn add(scenario: &mut Scenario, seed: u64) {
    let mut draw = Generator::new(seed).split("replicas", 0);
    scenario.about.push_str(", with replicas");
    scenario.limit_seconds *= 2;
    for step in &mut scenario.steps {
        if let Act::Fault(Fault::BadClock { how: ClockFault::Drift(drift), .. }) = &mut step.act {
            *drift = (*drift).clamp(-DRIFT_MAX, DRIFT_MAX);
        }
    }
    let mut steps = Vec::new();
    let count = |draw: &mut Generator| Count::Number(u32::try_from(draw.between(1, 4)).unwrap_or(1));
    for (name, exclusive) in [("worker", false), ("cron", true), ("cache", false)] {
        let component = ComponentName::new(name).expect("BUG: a constant name is valid");
        let takes = u32::try_from(draw.between(0, 6) * 100).unwrap_or(0);
        let replicas = Some(ReplicaSpec { count: count(&mut draw), takes, exclusive });
        let first = scenario.releases.len();
        for sequence in 1..=draw.between(1, 2) {
            let is_bad = sequence > 1 && draw.chance(300);
            let health = if is_bad { HealthModel::FailsAfter(1_000) } else { HealthModel::Good };
            let at = if sequence == 1 { draw.between(1_000, 5_000) } else { draw.between(60_000, 120_000) };
            steps.push((at, Act::Publish { release: scenario.releases.len(), on: Selector::Node(0) }));
            let plain = release(&format!("{name}-{sequence}"), sequence);
            scenario.releases.push(ReleaseSpec { component: component.clone(), replicas, health, ..plain });
        }
        if draw.chance(400) {
            steps.push((
                draw.between(5_000, 140_000),
                Act::Scale { release: first, replicas: count(&mut draw) },
            ));
        }
    }
    for _ in 0..draw.between(0, 3) {
        let who = Selector::At(u32::try_from(draw.below(1001)).unwrap_or(0));
        let at = draw.between(5_000, 120_000);
        if draw.chance(500) {
            steps.push((at, Act::Crash { who, back_after: Some(draw.between(1_000, 40_000)) }));
            continue;
        }
        steps.push((at, Act::Drain { who, lift: false }));
        if draw.chance(500) {
            steps.push((at + draw.between(100, 30_000), Act::Drain { who, lift: true }));
        }
    }
    if draw.chance(500) {
        let who = Selector::OfFleet(1000).into();
        let fault = Fault::FalseStart {
            who,
            back_after: draw.between(1_000, 30_000),
            lasts: draw.between(10_000, 120_000),
        };
        steps.push((draw.between(5_000, 60_000), Act::Fault(fault)));
    }
    scenario.steps.extend(steps.into_iter().map(|(at, act)| Step { when: When::At(at), act }));
}
