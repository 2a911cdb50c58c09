//! Measures one tool on one pair: makes the delta, applies it and compares the output with the new file.

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use groundswell_storage::failures::optional;
use serde::Serialize;

use super::process::{Usage, are_equal, run};
use super::tools::{Files, Programs, Tool};

/// One tool's verified result on one pair.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Measurement {
    /// Size of the delta.
    pub bytes: u64,
    /// CPU time.
    pub make_seconds: f64,
    /// Peak resident memory.
    pub make_memory_bytes: u64,
    /// CPU time of the fastest run.
    pub apply_seconds: f64,
    /// Peak resident memory over all runs.
    pub apply_memory_bytes: u64,
}

/// How often each delta is applied, and the timeout per process.
#[derive(Clone, Copy, Debug)]
pub(super) struct RunSettings {
    pub(super) runs: u32,
    pub(super) timeout: Duration,
}

/// Tries each of the tool's argument sets and returns the result with the smallest delta.
///
/// Fails if every attempt fails, times out or produces wrong output.
pub(super) fn measure(
    tool: Tool,
    programs: &Programs,
    files: &Files<'_>,
    settings: RunSettings,
) -> anyhow::Result<Measurement> {
    let mut smallest: Option<Measurement> = None;
    let mut failure = anyhow!("BUG: the tool has no argument sets");
    for diff_args in tool.diff_arg_sets(files) {
        match measure_once(tool, programs, files, &diff_args, settings) {
            Ok(figures) if smallest.is_none_or(|smallest| figures.bytes < smallest.bytes) => {
                smallest = Some(figures);
            }
            Ok(_) => {}
            Err(why) => failure = why,
        }
    }
    smallest.ok_or(failure)
}

fn measure_once(
    tool: Tool,
    programs: &Programs,
    files: &Files<'_>,
    diff_args: &[OsString],
    settings: RunSettings,
) -> anyhow::Result<Measurement> {
    remove_if_exists(files.delta)?;
    let diff_run = run_one(&programs.maker, diff_args, settings.timeout)?;
    let bytes = fs::metadata(files.delta).context("it wrote no delta")?.len();
    let mut applied: Option<Usage> = None;
    for _ in 0..settings.runs.max(1) {
        remove_if_exists(files.output)?;
        let usage = run_one(&programs.applier, &tool.apply_args(files), settings.timeout)?;
        let least = applied.unwrap_or(usage);
        applied = Some(Usage {
            cpu: least.cpu.min(usage.cpu),
            memory_bytes: least.memory_bytes.max(usage.memory_bytes),
        });
    }
    let applied = applied.context("BUG: never applied")?;
    match are_equal(files.new, files.output) {
        Ok(true) => {}
        Ok(false) => bail!("its output differs from the new file"),
        Err(error) => bail!("its output cannot be read: {error}"),
    }
    Ok(Measurement {
        bytes,
        make_seconds: diff_run.cpu.as_secs_f64(),
        make_memory_bytes: diff_run.memory_bytes,
        apply_seconds: applied.cpu.as_secs_f64(),
        apply_memory_bytes: applied.memory_bytes,
    })
}

fn run_one(program: &Path, arguments: &[OsString], limit: Duration) -> anyhow::Result<Usage> {
    run(Command::new(program).args(arguments), None, limit)
}

fn remove_if_exists(path: &Path) -> anyhow::Result<()> {
    optional(fs::remove_file(path)).with_context(|| format!("{} cannot be removed", path.display()))?;
    Ok(())
}
