//! `swell-sim what-if`: predicts how a plan behaves on a given fleet.

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_protocol::measure::Rule;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::plan::written::WrittenPlan;
use groundswell_protocol::trust::rings;
use groundswell_simulator::scenario::calendar::{self, WALL_START};
use groundswell_simulator::scenario::load::{LATENCY_MAX, LoadSpec, REQUESTS_MAX, Share};
use groundswell_simulator::scenario::{Group, NODES_MAX, file, notation};
use groundswell_simulator::whatif::{
    Answer, PUBLISH_AT_MS, Percentiles, Question, Situation, leave_out_own_metrics, predict, read_roster,
};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{bytes, span};
use groundswell_units::text;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::{BadArgument, CliError, print_json, print_line, time_zones};

/// Size limit for a plan or roster file.
const FILE_BYTES_MAX: u64 = 64 << 20;

const EXAMPLES: &str = "\
EXAMPLES
  swell-sim what-if --plan plan.toml --fleet roster.json
  swell-sim what-if --plan plan.toml --nodes 40 --slower 40%
  swell-sim what-if --plan plan.toml --fleet roster.json --at 2026-12-04T15:00:00+01:00
  swell-sim what-if --plan plan.toml --fleet roster.json --base-errors 0.5% --errors 1% --requests 20
  swell-sim what-if --plan plan.toml --fleet roster.json --spread 25% --seeds 300 --json";

#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct WhatIf {
    /// The plan file that `swell release build` takes; `swell release plan > plan.toml` writes one.
    #[arg(long, value_name = "PLAN.toml")]
    plan: PathBuf,
    /// The fleet: `swell fleet show --json > roster.json` writes it.
    #[arg(long, value_name = "ROSTER.json", required_unless_present = "nodes")]
    fleet: Option<PathBuf>,
    /// Instead of a fleet: this many machines in four zones.
    #[arg(long, conflicts_with = "fleet", value_parser = clap::value_parser!(u32).range(1..=i64::from(NODES_MAX)))]
    nodes: Option<u32>,
    /// Seeds per situation. With fewer than 20, the middle 90 % covers all runs.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    seeds: u64,
    /// When the release is published, such as 2026-12-04T15:00:00+01:00. This affects time windows. [default: now]
    #[arg(long, value_name = "MOMENT", value_parser = calendar::moment)]
    at: Option<u64>,
    /// Size of the new version.
    #[arg(long, default_value = "20MB", value_parser = notation::size)]
    bytes: u64,
    /// Size of the delta. Without it, machines fetch the whole version.
    #[arg(long, value_parser = notation::size)]
    delta: Option<u64>,
    /// Also tries a release that passes its probes and is slower by this much, such as 40%.
    #[arg(long, value_name = "PERCENT")]
    slower: Option<Share>,
    /// Also tries a release that passes its probes and fails this share of requests, such as 1%.
    #[arg(long, value_name = "PERCENT", value_parser = Share::at_most_all)]
    errors: Option<Share>,
    /// The share of requests that fail today.
    #[arg(long, value_name = "PERCENT", value_parser = Share::at_most_all, default_value_t = LoadSpec::default().errors)]
    base_errors: Share,
    /// Requests a second on each machine.
    #[arg(long, value_parser = clap::value_parser!(u32).range(0..=i64::from(REQUESTS_MAX)), default_value_t = LoadSpec::default().requests)]
    requests: u32,
    /// Today's median time of a request.
    #[arg(long, value_name = "TIME", value_parser = latency, default_value = "40ms")]
    latency: u64,
    /// How much machines differ in latency, errors and load: the standard deviation.
    #[arg(long, value_name = "PERCENT", value_parser = Share::at_most_all, default_value_t = LoadSpec::default().spread)]
    spread: Share,
    /// Parallel runs. [default: one for each core]
    #[arg(long)]
    threads: Option<usize>,
    /// Prints one JSON object.
    #[arg(long)]
    json: bool,
}

/// In microseconds.
fn latency(text: &str) -> Result<u64, BadArgument> {
    let micros = notation::quantity::<notation::Micros>(text)?;
    (1..=LATENCY_MAX).contains(&micros).then_some(micros).ok_or(BadArgument::Latency)
}

impl WhatIf {
    pub(crate) fn answer(&self) -> Result<u8, CliError> {
        let now = unix_seconds();
        let groups = match &self.fleet {
            Some(path) => read_fleet(path)?,
            None => Group::spread(self.nodes.unwrap_or(1)),
        };
        let machines = groups.iter().map(|group| group.nodes).sum();
        let mut plan = read_plan(&self.plan, machines, self.at.unwrap_or(now))?;
        let left_out = leave_out_own_metrics(&mut plan);
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        // The time goes into the manifest and so into the ranks. Where it does not matter, the answer repeats.
        let start =
            self.at.unwrap_or(if plan.schedule.is_empty() { WALL_START + PUBLISH_AT_MS / 1000 } else { now });
        check_rings(&plan, &groups)?;
        let question = Question {
            start,
            expires: start.saturating_sub(PUBLISH_AT_MS / 1000) + calendar::TEN_YEARS,
            plan,
            groups,
            bytes: self.bytes,
            delta_bytes: self.delta,
            load: LoadSpec {
                requests: self.requests,
                errors: self.base_errors,
                latency: self.latency,
                spread: self.spread,
                ..LoadSpec::default()
            },
            slower: self.slower,
            errors: self.errors,
            seeds: self.seeds,
            threads: self.threads.unwrap_or(cores),
        };
        let bar = self.bar(question.situations().len());
        let answers = predict(&question, &mut || bar.inc(1));
        bar.finish_and_clear();
        let nodes: u32 = question.groups.iter().map(|group| group.nodes).sum();
        if self.json {
            print_json(&serde_json::json!({
                "nodes": nodes, "seeds": self.seeds, "targets": question.plan.targets(nodes),
                "interval": "5th to 95th percentile of the runs, by nearest rank", "answers": answers,
                "rules": question.plan.all_rules(), "left_out": left_out, "load": question.load,
                "at": calendar::moment_text(start), "slower": self.slower, "errors": self.errors,
            }));
        } else {
            print_line(&describe(&question, &left_out, nodes, &answers));
        }
        // A violation is a bug in the core or the simulator, not a flaw of the plan, so it must not pass unnoticed.
        Ok(if answers.iter().any(|answer| answer.breached > 0) { 3 } else { 0 })
    }

    fn bar(&self, situations: usize) -> ProgressBar {
        if self.json || !std::io::stderr().is_terminal() {
            return ProgressBar::hidden();
        }
        let style = ProgressStyle::with_template("[{bar:24}] {pos}/{len} {per_sec} {eta}")
            .expect("BUG: the template is a constant that parses")
            .progress_chars("##.");
        let runs = self.seeds * situations as u64;
        ProgressBar::with_draw_target(Some(runs), ProgressDrawTarget::stderr()).with_style(style)
    }
}

fn read(path: &Path) -> Result<String, CliError> {
    let unreadable = |why: String| CliError::new(format!("{} cannot be read: {why}", path.display()), "");
    let size = std::fs::metadata(path).map_err(|error| unreadable(error.to_string()))?.len();
    if size > FILE_BYTES_MAX {
        return Err(unreadable(format!("it has {size} bytes, more than {FILE_BYTES_MAX}")));
    }
    let bytes = std::fs::read(path).map_err(|error| unreadable(error.to_string()))?;
    text::decode(&bytes).map_err(|error| unreadable(error.to_string()))
}

fn read_fleet(path: &Path) -> Result<Vec<Group>, CliError> {
    read_roster(&read(path)?).map_err(|bad| {
        let what = format!("the roster {} cannot be used: {bad}", path.display());
        CliError::new(what, "make one with `swell fleet show --json > roster.json`")
    })
}

fn check_rings(plan: &Plan, groups: &[Group]) -> Result<(), CliError> {
    match plan.rings.iter().find(|ring| groups.iter().all(|group| group.ring != ring.name)) {
        None => Ok(()),
        Some(ring) => Err(CliError::new(
            format!("no machine is in the plan's environment {:?}", ring.name),
            "give a fleet with these environments: `swell fleet show --json > roster.json`, then --fleet roster.json",
        )),
    }
}

fn read_plan(path: &Path, machines: u32, from: u64) -> Result<Plan, CliError> {
    let written: WrittenPlan = file::read_as(&read(path)?, &path.display().to_string())
        .map_err(|fault| CliError::new(fault.to_string(), "see every field with `swell release plan`"))?;
    let invalid = |bad: &dyn std::fmt::Display| {
        CliError::new(format!("the plan {} is not valid: {bad}", path.display()), "see `swell release plan`")
    };
    let plan = written
        .over(&Plan::usual(machines), &|name| time_zones::find(name, from))
        .map_err(|bad| invalid(&bad))?;
    plan.check().map_err(|bad| invalid(&bad))?;
    Ok(plan)
}

/// The rules and the load that they are tried under.
fn describe_rules(question: &Question) -> String {
    let Question { plan, load, slower, errors, .. } = question;
    if !plan.is_measured() {
        let note = "the plan has no rules, so only probes judge a release: add `judge = 3` or [[rules]]\n";
        return slower.or(*errors).map_or_else(String::new, |_| note.to_owned());
    }
    let LoadSpec { requests, errors, spread, .. } = load;
    let mut text = format!(
        "each serves {requests} requests a second, of which {errors} fail; they differ by {spread}\n"
    );
    for rule in plan.all_rules() {
        text.push_str(&format!("  {:<10} {rule}\n", format!("{:?}", rule.then).to_lowercase()));
    }
    text
}

fn title(question: &Question, situation: Situation) -> String {
    match (situation, question.slower, question.errors) {
        (Situation::Slower, Some(slower), _) => format!("a release that is {slower} slower"),
        (Situation::MoreErrors, _, Some(errors)) => format!("a release that fails {errors} of requests"),
        _ => situation.describe().to_owned(),
    }
}

fn describe(question: &Question, left_out: &[Rule], nodes: u32, answers: &[Answer]) -> String {
    let plan = &question.plan;
    let waves = |nodes: u32| {
        let targets: Vec<String> = plan.targets(nodes).iter().map(u32::to_string).collect();
        format!("{nodes} machines, waves up to {}\n", targets.join(", "))
    };
    let mut text = if plan.rings.is_empty() { waves(nodes) } else { String::new() };
    for (index, ring) in plan.rings.iter().enumerate() {
        let groups =
            question.groups.iter().filter(|group| rings::position(&plan.rings, &group.ring) == index);
        text.push_str(&format!("{}: {}", ring.name, waves(groups.map(|group| group.nodes).sum())));
    }
    if !plan.canary.is_empty() || plan.rings.iter().any(|ring| ring.approve || ring.check.is_some()) {
        text.push_str("approvals are given at once, and checks pass\n");
    }
    if !plan.schedule.is_empty() {
        text.push_str(&format!("published at {}\n", calendar::moment_text(question.start)));
    }
    text.push_str(&describe_rules(question));
    for rule in left_out {
        text.push_str(&format!("  left out   {rule}: commands, queries and own metrics are not simulated\n"));
    }
    for answer in answers {
        let Answer { runs, completed, stopped, .. } = *answer;
        let how: String = [
            (answer.stopped_by_comparison, "by a comparison"),
            (answer.expired, "held until hold_s stopped them"),
        ]
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, how)| format!(" ({count} {how})"))
        .collect();
        text.push_str(&format!(
            "\n{}\n  ends       {runs} runs: {completed} completed, {stopped} stopped{how}{}\n",
            title(question, answer.situation),
            if answer.breached > 0 {
                format!(", {} VIOLATED a property", answer.breached)
            } else {
                String::new()
            }
        ));
        for (name, spread, unit) in [
            ("settled", &answer.milliseconds, span as fn(u64) -> String),
            ("skipped", &answer.skipped_ms, span),
            ("exposed", &answer.exposed, |machines| format!("{machines} machines")),
            ("payload", &answer.payload_bytes, bytes),
            ("talk", &answer.talk_bytes, bytes),
        ] {
            if name != "skipped" || spread.worst > 0 {
                text.push_str(&format!("  {name:<10} {}\n", format_percentiles(spread, unit)));
            }
        }
    }
    text.push_str("\nmedian, [5th to 95th percentile of the runs] by nearest rank, worst of all runs");
    text
}

fn format_percentiles(spread: &Percentiles, unit: fn(u64) -> String) -> String {
    format!(
        "{} [{} to {}], worst {}",
        unit(spread.median),
        unit(spread.p5),
        unit(spread.p95),
        unit(spread.worst)
    )
}
