//! What `swell release plan --check` says of a sound plan.

use std::fmt::Write;
use std::path::Path;

use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::plan::written::write_time;
use groundswell_protocol::trust::schedule::written::format_time;
use groundswell_release::plan_file::estimate::{Delays, Estimate, LIKELY, RingWaves};
use groundswell_release::plan_file::{Fleet, gates, rules};
use groundswell_simulator::whatif::Durations;
use groundswell_terminal::screen::{Screen, render_warnings, table};
use groundswell_units::formatting::{bytes, count, span};
use serde::Serialize;

use super::fleet::KnownFleet;
use super::rehearsal::RELEASE_BYTES;

/// Longer lists of steps are shortened.
const STEPS_SHOWN_MAX: usize = 12;

#[derive(Default, Serialize)]
pub(super) struct PlanReport {
    pub(super) plan: Plan,
    /// How many nodes are open after each wave, over all rings.
    pub(super) targets: Option<Vec<u32>>,
    /// How many nodes are open after each step of a rollout in which all goes well.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) steps: Option<Vec<u32>>,
    /// How long such a rollout takes, excluding downloads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) least_seconds: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) likeliest_seconds: Option<u64>,
    #[serde(flatten)]
    pub(super) estimate: Option<Estimate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) likeliest_assumes: Option<Delays>,
    /// What can hold it, in words.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) holds: Vec<String>,
    /// All rules and the objective, in words.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) rules: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) warnings: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) tried: Option<Durations>,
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

fn list_steps(steps: &[u32]) -> String {
    let shown: Vec<String> = steps.iter().take(STEPS_SHOWN_MAX).map(u32::to_string).collect();
    let more =
        if steps.len() > STEPS_SHOWN_MAX { format!(", … ({} in all)", steps.len()) } else { String::new() };
    format!("{}{more}", shown.join(", "))
}

impl PlanReport {
    pub(super) fn of(plan: &Plan, fleet: Option<&Fleet>, estimate: Option<Estimate>, now: u64) -> Self {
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

    pub(super) fn describe(
        &self,
        path: &Path,
        known: Option<&KnownFleet>,
        now: u64,
        screen: Screen,
    ) -> String {
        let mut text = format!("{} is a valid plan", path.display());
        text.push_str(&describe_fleet(known, screen));
        if let Some(times) = &self.estimate {
            text.push_str(&self.describe_waves(&times.rings, screen));
            text.push_str(&self.describe_times(times, now, screen));
        }
        if let Some(tried) = &self.tried {
            text.push_str(&describe_runs(tried, screen));
        }
        for (heading, lines) in [("what can hold it", &self.holds), ("rules", &self.rules)] {
            if !lines.is_empty() {
                let _ = writeln!(text, "\n{}", screen.strong(heading));
                text.extend(lines.iter().map(|line| format!("  {line}\n")));
            }
        }
        text + &render_warnings(&self.warnings, screen)
    }

    fn describe_waves(&self, rings: &[RingWaves], screen: Screen) -> String {
        let row = |ring: &RingWaves| {
            let name = ring.ring.clone().unwrap_or_else(|| "all".to_owned());
            [name, ring.machines.to_string(), list_steps(&ring.targets), list_steps(&ring.steps)]
        };
        let rows: Vec<_> = rings.iter().map(row).collect();
        let mut note = format!(
            "a step is a trial of {} and a bake of {}",
            write_time(self.plan.trial_s),
            write_time(self.plan.bake_s)
        );
        if self.steps != self.targets {
            note.push_str("; waves are split so that a quorum of jurors stays off trial");
        }
        let heading = ["ENVIRONMENT", "MACHINES", "OPEN AFTER EACH WAVE", "AFTER EACH STEP"];
        format!("\n{}{}\n", table(screen, heading, &rows), screen.faint(&note))
    }

    fn describe_times(&self, times: &Estimate, now: u64, screen: Screen) -> String {
        let schedule = &self.plan.schedule;
        let zone = schedule.local_time("").or(schedule.time_zones.first());
        let line = |label: &str, at: u64| {
            let nearest_minute = (at + 30) / 60 * 60;
            format!(
                "  {label:<14} {}, after {}\n",
                format_time(nearest_minute, zone),
                span((at - now) * 1000)
            )
        };
        let mut text =
            format!("\n{}\n", screen.strong("if it is published now, and all machines prove healthy"));
        if times.begins > now {
            text.push_str(&line("first trial", times.begins));
        }
        text.push_str(&line("earliest end", times.earliest_end));
        text.push_str(&line("likeliest end", times.likeliest_end));

        let Delays { fetch_s, switch_s, check_s, approval_s, .. } = LIKELY;
        let mut assumed =
            format!("likeliest assumes {fetch_s} s for the first fetch, {switch_s} s for each switch");
        let goes_by_rings = times.rings.iter().any(|waves| waves.ring.is_some());
        if goes_by_rings && self.plan.rings.iter().any(|ring| ring.check.is_some()) {
            let _ = write!(assumed, ", {} for a check", write_time(check_s));
        }
        if goes_by_rings && self.plan.rings.iter().any(|ring| ring.approve) {
            let _ = write!(assumed, ", {} for an approval", write_time(approval_s));
        }
        let _ = writeln!(text, "  {}", screen.faint(&format!("{assumed}, and no other rollout")));
        text
    }
}

fn describe_runs(tried: &Durations, screen: Screen) -> String {
    let Durations { runs, completed, stopped, breached, milliseconds, .. } = *tried;
    let mut text = format!("\n{}\n", screen.strong("in the simulator"));
    let _ = write!(text, "  {:<14} {completed} done, {stopped} stopped", count(runs, "run"));
    if completed + stopped < runs {
        let _ = write!(text, ", {} without an end", runs - completed - stopped);
    }
    // To the second: after a wait of days, the runs still differ by minutes only.
    let exactly = |ms: u64| write_time(u32::try_from(ms / 1000).unwrap_or(u32::MAX));
    let [median, p5, p95, worst] =
        [milliseconds.median, milliseconds.p5, milliseconds.p95, milliseconds.worst].map(exactly);
    let _ = writeln!(
        text,
        "\n  median         {median}\n  middle 90 %    {p5} to {p95}\n  longest        {worst}"
    );
    let assumed =
        format!("a good release of {}; approvals come at once, and checks pass", bytes(RELEASE_BYTES));
    let _ = writeln!(text, "  {}", screen.faint(&assumed));
    if breached > 0 {
        let bug = format!(
            "{} broke a safety rule: that is a bug in swell, not in the plan",
            count(breached, "run")
        );
        let _ = writeln!(text, "  {}", screen.bad(&bug));
    }
    text
}

/// Ends the report's first line with the fleet that the plan was checked for.
fn describe_fleet(known: Option<&KnownFleet>, screen: Screen) -> String {
    let Some(known) = known else {
        let hint = screen.faint("for its waves and its end, name a fleet with --dir or --machines");
        return format!("\n{hint}\n");
    };
    let machines = count(known.fleet.machines(), "machine");
    if known.bundle.is_some() {
        format!(" for this fleet of {machines}\n")
    } else {
        format!(" for {machines}, leaving environments and zones aside\n")
    }
}
