//! Rollout plans before there is a release: one to start from, and what a written one would do to the fleet.

mod fleet;
pub mod rehearsal;

use std::path::Path;

use groundswell_protocol::measure::Metric;
use groundswell_protocol::trust::plan::Plan;
use groundswell_release::plan_file::defaults::default_plan;
use groundswell_release::plan_file::estimate::{Delays, Estimate, LIKELY, RingWaves};
use groundswell_release::plan_file::{Fleet, PlanFile, estimate, fitting_expiry, gates, rules};
use groundswell_release::problem::Problem;
use groundswell_scrape::check_selector;
use groundswell_units::clock;
use serde::Serialize;

pub use self::fleet::KnownFleet;
use self::rehearsal::Durations;
use crate::context::Context;

/// What to find out about a plan.
pub struct PlanCheck {
    pub now: u64,
    pub expires_days: Option<u32>,
    pub rehearses: bool,
    /// By default there are as many simulations as take about a minute.
    pub runs: Option<u64>,
}

impl PlanCheck {
    /// Refuses a plan that a build would refuse, and otherwise says how it would go.
    pub fn run(
        &self,
        file: &mut PlanFile,
        known: Option<&KnownFleet>,
        context: &Context,
    ) -> Result<PlanReport, Problem> {
        let now = self.now;
        let fleet = known.map(|known| &known.fleet);
        file.apply(&default_plan(fleet.unwrap_or(&Fleet::of_size(1))))?;
        let plan = &file.plan;
        let expires = match self.expires_days {
            Some(days) => clock::in_days(days),
            None => fitting_expiry(plan, fleet.unwrap_or(&Fleet::of_size(1)), now),
        };

        let mut warnings = match known {
            Some(known) => known.check(file, now, expires)?,
            None => file.check_calendar(now, expires)?,
        };
        warnings.extend(rules::warnings(plan));

        let times = fleet.and_then(|fleet| estimate(plan, fleet, now));
        let mut report = PlanReport { warnings, ..PlanReport::of(plan, fleet, times, now) };
        if self.rehearses {
            report.tried = Some(rehearsal::run(plan, known, self.runs, now..expires, &*context.observer)?);
        }
        Ok(report)
    }
}

#[derive(Default, Serialize)]
pub struct PlanReport {
    pub plan: Plan,
    /// How many nodes are open after each wave, over all rings.
    pub targets: Option<Vec<u32>>,
    /// How many nodes are open after each step of a rollout in which all goes well.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub steps: Option<Vec<u32>>,
    /// How long such a rollout takes, excluding downloads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub least_seconds: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub likeliest_seconds: Option<u64>,
    #[serde(flatten)]
    pub estimate: Option<Estimate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub likeliest_assumes: Option<Delays>,
    /// What can hold it, in words.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub holds: Vec<String>,
    /// All rules and the objective, in words.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tried: Option<Durations>,
}

/// Turns counts of open machines within each ring into counts over the whole fleet.
fn over_all_rings(rings: &[RingWaves], counts_of: fn(&RingWaves) -> &Vec<u32>) -> Vec<u32> {
    let mut totals = Vec::new();
    let mut before = 0;
    for ring in rings {
        totals.extend(counts_of(ring).iter().map(|open| before + open));
        before += ring.machines;
    }
    totals
}

impl PlanReport {
    fn of(plan: &Plan, fleet: Option<&Fleet>, estimate: Option<Estimate>, now: u64) -> Self {
        let times = estimate.as_ref();
        Self {
            plan: plan.clone(),
            targets: times.map(|times| over_all_rings(&times.rings, |ring| &ring.targets)),
            steps: times.map(|times| over_all_rings(&times.rings, |ring| &ring.steps)),
            least_seconds: times.map(|times| times.earliest_end - now),
            likeliest_seconds: times.map(|times| times.likeliest_end - now),
            likeliest_assumes: times.and(Some(LIKELY)),
            estimate,
            holds: gates::holds(plan, fleet),
            rules: rules::describe(plan),
            ..Self::default()
        }
    }
}

/// Reads a plan file, and also checks its selectors, whose syntax only the agent knows.
pub fn read_file(path: &Path) -> Result<PlanFile, Problem> {
    let file = PlanFile::read(path)?;
    for (rule, number) in file.plan.rules.iter().zip(1..) {
        if let Metric::Exposed { selector, .. } = &rule.metric {
            check_selector(selector).map_err(|why| {
                let what = format!("cannot use the plan {}", path.display());
                let todo = "write a name with or without labels, like 'jobs{state=\"waiting\"}'";
                Problem::bad_input(what, format!("rule {number}: {why}"), todo)
            })?;
        }
    }
    Ok(file)
}
