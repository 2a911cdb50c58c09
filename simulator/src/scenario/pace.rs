//! The `[plan]` table of a scenario file: the protocol's plan, written with units and a single probe.

use groundswell_protocol::measure::{Objective, Rule};
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::trust::probe::{Probe, ProbeAction};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use toml::{Table, Value};

use super::notation::{Count, Milliseconds, Permille, Seconds, Written};

/// The default plan for scenarios: short, demo-speed waves, and otherwise the protocol's defaults.
pub fn plan() -> Plan {
    Plan {
        ladder: vec![
            Rung::Nodes(1),
            Rung::Nodes(4),
            Rung::Nodes(16),
            Rung::Permille(500),
            Rung::Permille(1000),
        ],
        bake_s: 4,
        stage_s: 60,
        trial_s: 5,
        hold_s: 600,
        revert_spread_s: 5,
        probes: vec![probe()],
        ..Plan::default()
    }
}

fn probe() -> Probe {
    Probe {
        action: ProbeAction::Http { port: 0, path: "/health".to_owned() },
        initial_delay_ms: 200,
        period_ms: 500,
        timeout_ms: 200,
        success_threshold: 1,
        failure_threshold: 2,
        headers: Vec::new(),
    }
}

/// Omitted fields default to [`plan`].
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
struct PlanTable {
    ladder: Vec<Count>,
    #[serde(with = "Written::<Seconds>")]
    bake: u32,
    #[serde(with = "Written::<Seconds>")]
    stage: u32,
    #[serde(with = "Written::<Seconds>")]
    trial: u32,
    #[serde(with = "Written::<Seconds>")]
    hold: u32,
    #[serde(with = "Written::<Permille>")]
    hold_share: u16,
    #[serde(with = "Written::<Permille>")]
    stop_share: u16,
    #[serde(with = "Written::<Seconds>")]
    revert_spread: u32,
    #[serde(with = "Written::<Milliseconds>")]
    beacon: u32,
    probe: Option<ProbeTable>,
    /// This and the rest are as in a plan file.
    judge: u8,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    rules: Vec<Rule>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    without: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    objective: Option<Objective>,
    #[serde(skip_serializing_if = "Option::is_none")]
    window: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    start: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    blackout: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none", alias = "time_zone")]
    time_zone: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none", alias = "zone_times")]
    zone_times: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schedule: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rings: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    approve: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    soak: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ring: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    unavailable: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lane: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    enough: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    later: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    watch: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    canary: Option<Value>,
    #[serde(skip_serializing_if = "std::ops::Not::not", alias = "whole_waves")]
    whole_waves: bool,
}

impl PlanTable {
    /// Leaves windows, rings, budgets, the lane, `enough`, `later`, `watch` and `canary` to the reader of plan files.
    fn read_gates(&self) -> Result<Plan, toml::de::Error> {
        let words = [
            ("window", &self.window),
            ("start", &self.start),
            ("blackout", &self.blackout),
            ("time_zone", &self.time_zone),
            ("zone_times", &self.zone_times),
            ("schedule", &self.schedule),
            ("rings", &self.rings),
            ("approve", &self.approve),
            ("soak", &self.soak),
            ("ring", &self.ring),
            ("unavailable", &self.unavailable),
            ("lane", &self.lane),
            ("enough", &self.enough),
            ("later", &self.later),
            ("watch", &self.watch),
            ("canary", &self.canary),
        ];
        let written = words.into_iter().filter_map(|(word, value)| Some((word.to_owned(), value.clone()?)));
        written.collect::<Table>().try_into()
    }
}

/// `None` for the default.
fn unusual<T: Serialize + Default + PartialEq>(field: &T) -> Option<Value> {
    Value::try_from(field).ok().filter(|_| *field != T::default())
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
struct ProbeTable {
    #[serde(with = "Written::<Milliseconds>")]
    delay: u32,
    #[serde(with = "Written::<Milliseconds>")]
    every: u32,
    #[serde(with = "Written::<Milliseconds>")]
    timeout: u32,
    passes: u32,
    failures: u32,
}

impl Default for PlanTable {
    fn default() -> Self {
        Self::from(&plan())
    }
}

impl Default for ProbeTable {
    fn default() -> Self {
        Self::from(&probe())
    }
}

impl From<&Probe> for ProbeTable {
    fn from(probe: &Probe) -> Self {
        Self {
            delay: probe.initial_delay_ms,
            every: probe.period_ms,
            timeout: probe.timeout_ms,
            passes: probe.success_threshold,
            failures: probe.failure_threshold,
        }
    }
}

impl From<&Plan> for PlanTable {
    fn from(plan: &Plan) -> Self {
        let rung = |rung: &Rung| match *rung {
            Rung::Nodes(nodes) => Count::Number(nodes),
            Rung::Permille(permille) => Count::Permille(permille.into()),
        };
        Self {
            ladder: plan.ladder.iter().map(rung).collect(),
            bake: plan.bake_s,
            stage: plan.stage_s,
            trial: plan.trial_s,
            hold: plan.hold_s,
            hold_share: plan.hold_permille,
            stop_share: plan.stop_permille,
            revert_spread: plan.revert_spread_s,
            beacon: plan.beacon_ms,
            probe: plan.probes.first().map(ProbeTable::from),
            judge: plan.judge,
            rules: plan.rules.clone(),
            without: plan.without.clone(),
            objective: plan.objective,
            schedule: unusual(&plan.schedule),
            rings: unusual(&plan.rings),
            unavailable: unusual(&plan.unavailable),
            lane: unusual(&plan.lane),
            enough: unusual(&plan.enough),
            later: unusual(&plan.later),
            watch: unusual(&plan.watch),
            canary: unusual(&plan.canary),
            whole_waves: plan.whole_waves,
            window: None,
            start: None,
            blackout: None,
            time_zone: None,
            zone_times: None,
            approve: None,
            soak: None,
            ring: None,
        }
    }
}

impl From<PlanTable> for Plan {
    fn from(table: PlanTable) -> Self {
        let rung = |count: Count| match count {
            Count::Number(nodes) => Rung::Nodes(nodes),
            Count::Permille(permille) => Rung::Permille(u16::try_from(permille).unwrap_or(u16::MAX)),
        };
        let probed = |probing: ProbeTable| Probe {
            initial_delay_ms: probing.delay,
            period_ms: probing.every,
            timeout_ms: probing.timeout,
            success_threshold: probing.passes,
            failure_threshold: probing.failures,
            ..probe()
        };
        let has_rules = !table.rules.is_empty()
            || !table.without.is_empty()
            || table.objective.is_some()
            || table.enough.is_some();
        Self {
            ladder: table.ladder.into_iter().map(rung).collect(),
            bake_s: table.bake,
            stage_s: table.stage,
            trial_s: table.trial,
            hold_s: table.hold,
            hold_permille: table.hold_share,
            stop_permille: table.stop_share,
            revert_spread_s: table.revert_spread,
            beacon_ms: table.beacon,
            probes: table.probe.into_iter().map(probed).collect(),
            judge: if has_rules { table.judge.max(2) } else { table.judge },
            rules: table.rules,
            without: table.without,
            objective: table.objective,
            whole_waves: table.whole_waves,
            ..plan()
        }
    }
}

pub(super) fn serialize<S: Serializer>(plan: &Plan, serializer: S) -> Result<S::Ok, S::Error> {
    PlanTable::from(plan).serialize(serializer)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Plan, D::Error> {
    let table = PlanTable::deserialize(deserializer)?;
    let Plan { schedule, rings, unavailable, lane, enough, later, watch, canary, .. } =
        table.read_gates().map_err(|error| D::Error::custom(error.message()))?;
    Ok(Plan { schedule, rings, unavailable, lane, enough, later, watch, canary, ..table.into() })
}

/// A release's own plan.
pub(crate) mod own {
    use super::{Deserializer, Plan, PlanTable, Serialize as _, Serializer};

    #[allow(clippy::ref_option, reason = "serde passes a reference")]
    pub(crate) fn serialize<S: Serializer>(plan: &Option<Plan>, serializer: S) -> Result<S::Ok, S::Error> {
        plan.as_ref().map(PlanTable::from).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Plan>, D::Error> {
        super::deserialize(deserializer).map(Some)
    }
}
