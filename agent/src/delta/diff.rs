//! `swell delta diff`: a delta between two files or two directories.

use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Args;
use groundswell_delta::{Effort, Options};
use groundswell_operations::new_file::NewFile;
use groundswell_release::memory;
use groundswell_release::problem::Problem;
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::{bytes, span};
use serde::Serialize;

use super::picture::percent;
use crate::delta::engine;

const MODE: u32 = 0o644;

/// Creates a delta from OLD to NEW: two files, or two directories
#[derive(Args, Debug)]
#[command(after_help = "The delta appears under its name only after it is complete and flushed to disk.

EXAMPLES:
  swell delta diff app-1.0 app-1.1
  swell delta diff app-1.0 app-1.1 -o app.delta --fast
  swell delta diff ./build-1.0 ./build-1.1 -o build.delta --threads 1")]
pub(crate) struct DiffArgs {
    /// The old file or directory
    old: PathBuf,
    /// The new file or directory
    new: PathBuf,
    /// Where to put the delta [default: NEW's name and .delta, here]
    #[arg(short, long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Favour speed over size
    #[arg(long)]
    fast: bool,
    /// Maximum number of threads [default: one per processor]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    threads: Option<u16>,
    /// Memory limit for applying the delta [default: the format's own limit]
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u64).range(1 << 20..))]
    apply_memory: Option<u64>,
    /// Replace an existing file
    #[arg(long)]
    force: bool,
    /// Print nothing on success
    #[arg(short, long)]
    quiet: bool,
}

#[derive(Serialize)]
struct DiffReport {
    delta: PathBuf,
    old_bytes: u64,
    new_bytes: u64,
    delta_bytes: u64,
    ratio: f64,
    seconds: f64,
}

pub(super) fn run(args: &DiffArgs, screen: Screen) -> Result<CommandOutput, Problem> {
    let directories = are_directories(&args.old, &args.new)?;
    let target = args.target()?;

    let began = Instant::now();
    let mut out = NewFile::begin(&target, args.force, MODE)?;
    let progress = ProgressDisplay::unless(args.quiet, screen);
    let on_progress = |label: &str, done, total| progress.set_bytes(label, done, total);
    let diff = if directories { engine::diff_directories } else { engine::diff_files };
    let sizes = diff(&args.old, &args.new, &args.options(), &mut out, &target, &on_progress)?;
    out.finish()?;
    drop(progress);

    let took = began.elapsed();
    #[expect(clippy::cast_precision_loss, reason = "display only")]
    let answer = DiffReport {
        ratio: sizes.delta_bytes as f64 / sizes.new_bytes.max(1) as f64,
        delta: target,
        old_bytes: sizes.old_bytes,
        new_bytes: sizes.new_bytes,
        delta_bytes: sizes.delta_bytes,
        seconds: took.as_secs_f64(),
    };
    let took = span(u64::try_from(took.as_millis()).unwrap_or(u64::MAX));
    let next = format!("next: swell delta apply {} {} -o made", args.old.display(), answer.delta.display());
    let text = format!(
        "{}: {} to {} in {}, {} of the new size, took {took}\n{}\n",
        screen.strong(&answer.delta.display().to_string()),
        bytes(sizes.old_bytes),
        bytes(sizes.new_bytes),
        bytes(sizes.delta_bytes),
        percent(sizes.delta_bytes, sizes.new_bytes),
        screen.faint(&next),
    );
    Ok(CommandOutput::new(if args.quiet { String::new() } else { text }, &answer))
}

/// True for two directories, false for two files, an error for one of each.
fn are_directories(old: &Path, new: &Path) -> Result<bool, Problem> {
    let old_is_directory = old.is_dir();
    if old_is_directory == new.is_dir() {
        return Ok(old_is_directory);
    }

    let (directory, other) = if old_is_directory { (old, new) } else { (new, old) };
    if !other.exists() {
        return Err(Problem::reading(other, &std::io::ErrorKind::NotFound.into()));
    }
    Err(Problem::usage(
        format!("cannot make a delta from {} to {}", old.display(), new.display()),
        format!("{} is a directory and {} is not", directory.display(), other.display()),
        "name two files or two directories",
    ))
}

impl DiffArgs {
    fn target(&self) -> Result<PathBuf, Problem> {
        if let Some(target) = &self.out {
            return Ok(target.clone());
        }
        let Some(name) = self.new.file_name() else {
            return Err(Problem::usage(
                "cannot choose a name for the delta",
                format!("{} has no file name", self.new.display()),
                "name the delta with -o",
            ));
        };
        let mut name = name.to_owned();
        name.push(".delta");
        Ok(name.into())
    }

    fn options(&self) -> Options {
        Options {
            effort: if self.fast { Effort::Fast } else { Effort::Best },
            threads: self.threads.map_or_else(memory::threads, usize::from),
            container_memory_bytes: self.apply_memory.unwrap_or(Options::default().container_memory_bytes),
        }
    }
}
