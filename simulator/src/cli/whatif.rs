//! `swell-sim what-if`: predicts how a plan behaves on a given fleet.

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_protocol::trust::plan::Plan;
use groundswell_simulator::scenario::{file, notation};
use groundswell_simulator::whatif::{Answer, Percentiles, Question, predict, read_roster};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::{CliError, print_json, print_line, roster};

/// Size limit for a plan or roster file.
const FILE_BYTES_MAX: u64 = 64 << 20;

#[derive(Args)]
pub(crate) struct WhatIf {
    /// The plan file that `swell release build` takes; `swell release plan > plan.toml` makes one.
    #[arg(long, value_name = "PLAN.toml")]
    plan: PathBuf,
    /// The fleet: `swell fleet show --json > roster.json` makes it.
    #[arg(long, value_name = "ROSTER.json")]
    fleet: PathBuf,
    /// Seeds per situation. With fewer than 20, the middle 90 % covers all runs.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    seeds: u64,
    /// Size of the new version.
    #[arg(long, default_value = "20MB", value_parser = notation::size)]
    bytes: u64,
    /// Size of the delta. Without it, machines fetch the whole version.
    #[arg(long, value_parser = notation::size)]
    delta: Option<u64>,
    /// Parallel runs. [default: one for each core]
    #[arg(long)]
    threads: Option<usize>,
    /// Prints one JSON object.
    #[arg(long)]
    json: bool,
}

impl WhatIf {
    pub(crate) fn answer(&self) -> Result<u8, CliError> {
        let plan = read_plan(&self.plan)?;
        let roster = read(&self.fleet)?;
        let clean = roster::clean(&roster);
        let groups = clean.and_then(|roster| read_roster(&roster).map_err(|bad| bad.to_string()));
        let groups = groups.map_err(|bad| {
            let what = format!("the roster {} cannot be used: {bad}", self.fleet.display());
            CliError::new(what, "make one with `swell fleet show --json > roster.json`")
        })?;
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let question = Question {
            plan,
            groups,
            bytes: self.bytes,
            delta_bytes: self.delta,
            seeds: self.seeds,
            threads: self.threads.unwrap_or(cores),
        };
        let bar = self.bar();
        let answers = predict(&question, &mut || bar.inc(1));
        bar.finish_and_clear();
        let nodes: u32 = question.groups.iter().map(|group| group.nodes).sum();
        if self.json {
            print_json(&serde_json::json!({
                "nodes": nodes, "seeds": self.seeds, "targets": question.plan.targets(nodes),
                "interval": "5th to 95th percentile of the runs, by nearest rank", "answers": answers,
            }));
        } else {
            print_line(&describe(&question.plan, nodes, &answers));
        }
        // A violation is a bug in the core or the simulator, not a flaw of the plan, so it must not pass unnoticed.
        Ok(if answers.iter().any(|answer| answer.breached > 0) { 3 } else { 0 })
    }

    fn bar(&self) -> ProgressBar {
        if self.json || !std::io::stderr().is_terminal() {
            return ProgressBar::hidden();
        }
        let style = ProgressStyle::with_template("[{bar:24}] {pos}/{len} {per_sec} {eta}")
            .expect("BUG: the template is a constant that parses")
            .progress_chars("##.");
        let runs = self.seeds * groundswell_simulator::whatif::Situation::ALL.len() as u64;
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
    file::decode(bytes).map_err(unreadable)
}

fn read_plan(path: &Path) -> Result<Plan, CliError> {
    let plan: Plan = file::read_as(&read(path)?, &path.display().to_string())
        .map_err(|fault| CliError::new(fault.to_string(), "see every field with `swell release plan`"))?;
    plan.check().map_err(|bad| {
        CliError::new(format!("the plan {} is not valid: {bad}", path.display()), "see `swell release plan`")
    })?;
    Ok(plan)
}

fn describe(plan: &Plan, nodes: u32, answers: &[Answer]) -> String {
    let targets: Vec<String> = plan.targets(nodes).iter().map(u32::to_string).collect();
    let mut text = format!("{nodes} machines, waves up to {}\n", targets.join(", "));
    for answer in answers {
        let Answer { runs, completed, stopped, .. } = *answer;
        text.push_str(&format!(
            "\n{}\n  ends       {runs} runs: {completed} completed, {stopped} stopped{}\n",
            answer.situation.describe(),
            if answer.breached > 0 {
                format!(", {} VIOLATED a property", answer.breached)
            } else {
                String::new()
            }
        ));
        for (name, spread, unit) in [
            ("settled", &answer.milliseconds, duration as fn(u64) -> String),
            ("exposed", &answer.exposed, |machines| format!("{machines} machines")),
            ("payload", &answer.payload_bytes, bytes),
            ("talk", &answer.talk_bytes, bytes),
        ] {
            text.push_str(&format!("  {name:<10} {}\n", format_percentiles(spread, unit)));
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

fn duration(milliseconds: u64) -> String {
    let seconds = milliseconds / 1000;
    match seconds {
        0..60 => format!("{seconds}.{} s", milliseconds % 1000 / 100),
        60..3600 => format!("{} min {:02} s", seconds / 60, seconds % 60),
        _ => format!("{} h {:02} min", seconds / 3600, seconds % 3600 / 60),
    }
}

fn bytes(count: u64) -> String {
    match count {
        0..10_000 => format!("{count} B"),
        10_000..10_000_000 => format!("{} KB", count / 1_000),
        10_000_000..10_000_000_000 => format!("{} MB", count / 1_000_000),
        _ => format!("{} GB", count / 1_000_000_000),
    }
}
