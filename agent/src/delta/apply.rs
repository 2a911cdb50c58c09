//! `swell delta apply`: rebuilds the new file or directory from the old one and a delta.

use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Args;
use groundswell_release::disk::NewDirectory;
use groundswell_release::problem::Problem;
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::{bytes, span};
use serde::Serialize;

use crate::delta::engine::{self, DeltaKind, ProgressFn};
use groundswell_operations::new_file::NewFile;

/// The extension that `swell delta diff` appends.
const SUFFIX: &str = "delta";

/// Rebuilds the new file or directory from OLD and a delta
#[derive(Args, Debug)]
#[command(
    after_help = "The new version appears under its name only after it is verified and flushed to disk.

EXAMPLES:
  swell delta apply app-1.0 app-1.1.delta          # makes app-1.1
  swell delta apply app-1.0 app-1.1.delta -o app
  swell delta apply ./build-1.0 build.delta -o ./build-1.1"
)]
pub(crate) struct ApplyArgs {
    /// The old file or directory, as it was when the delta was made
    old: PathBuf,
    /// The delta
    delta: PathBuf,
    /// Where to put the new version [default: DELTA's name without .delta, here]
    #[arg(short, long, value_name = "NEW")]
    out: Option<PathBuf>,
    /// Replace an existing file (directories are never replaced)
    #[arg(long)]
    force: bool,
    /// Print nothing on success
    #[arg(short, long)]
    quiet: bool,
}

#[derive(Serialize)]
struct ApplyReport {
    new: PathBuf,
    new_bytes: u64,
    seconds: f64,
}

pub(super) fn run(args: &ApplyArgs, screen: Screen) -> Result<CommandOutput, Problem> {
    let kind = engine::detect_kind(&args.delta)?;
    check_old(&args.old, kind, &args.delta)?;
    let target = args.target()?;
    let began = Instant::now();
    let progress = ProgressDisplay::unless(args.quiet, screen);
    let on_progress = |label: &str, done, total| progress.set_bytes(label, done, total);
    let new_bytes = match kind {
        DeltaKind::Files => apply_file(args, &target, &on_progress)?,
        DeltaKind::Directories => apply_directory(args, &target, &on_progress)?,
    };
    drop(progress);
    let took = began.elapsed();
    let answer = ApplyReport { new: target, new_bytes, seconds: took.as_secs_f64() };
    let text = format!(
        "{}: {}, verified, took {}\n",
        screen.strong(&answer.new.display().to_string()),
        bytes(new_bytes),
        span(u64::try_from(took.as_millis()).unwrap_or(u64::MAX)),
    );
    Ok(CommandOutput::new(if args.quiet { String::new() } else { text }, &answer))
}

fn apply_file(args: &ApplyArgs, target: &Path, on_progress: ProgressFn<'_>) -> Result<u64, Problem> {
    let mut out = NewFile::begin(target, args.force, engine::mode_of(&args.old)?)?;
    let new_bytes = engine::apply_file(&args.old, &args.delta, target, &mut out, on_progress)?;
    out.finish()?;
    Ok(new_bytes)
}

fn apply_directory(args: &ApplyArgs, target: &Path, on_progress: ProgressFn<'_>) -> Result<u64, Problem> {
    let out = NewDirectory::begin(target)?;
    let new_bytes = engine::apply_directory(&args.old, &args.delta, target, out.path(), on_progress)?;
    out.finish()?;
    Ok(new_bytes)
}

/// Rejects a file where the delta needs a directory, and vice versa.
fn check_old(old: &Path, kind: DeltaKind, delta: &Path) -> Result<(), Problem> {
    if !old.exists() {
        return Err(Problem::reading(old, &std::io::ErrorKind::NotFound.into()));
    }
    let (wanted, is_directory) = match kind {
        DeltaKind::Files => ("a file", false),
        DeltaKind::Directories => ("a directory", true),
    };
    if old.is_dir() == is_directory {
        return Ok(());
    }
    Err(Problem::bad_input(
        format!("cannot use the delta {}", delta.display()),
        format!("it applies to {wanted}, and {} is not one", old.display()),
        "name the old version that it was made from",
    ))
}

impl ApplyArgs {
    fn target(&self) -> Result<PathBuf, Problem> {
        if let Some(target) = &self.out {
            return Ok(target.clone());
        }
        let name = self.delta.file_name().map(Path::new);
        match name.filter(|name| name.extension().is_some_and(|found| found == SUFFIX)) {
            Some(name) => Ok(name.with_extension("")),
            None => Err(Problem::usage(
                "cannot choose a name for the new version",
                format!("{} does not end in .{SUFFIX}", self.delta.display()),
                "name the new version with -o",
            )),
        }
    }
}
