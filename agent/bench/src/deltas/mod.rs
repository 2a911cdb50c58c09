//! Compares our deltas with other tools' on real releases: size, CPU time and memory, measured per process.
//!
//! The entry point is [`run`]. Other tools get the options that give their smallest deltas. A result counts only if the
//! output equals the new file byte for byte.
//!
//! | file | its job |
//! |---|---|
//! | `corpus` | the release pairs in `corpus.toml` |
//! | `fetch` | downloads them with package clients into a cache |
//! | `tools` | each tool's command line |
//! | `process` | runs a program and measures its resource usage |
//! | `measure` | measures one tool on one pair |
//! | `kind`, `goals` | goals by file kind, and whether they were met |

mod corpus;
mod fetch;
mod goals;
mod kind;
mod measure;
mod process;
mod tools;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde::Serialize;

pub(crate) use goals::Goal;
pub(crate) use kind::FileKind;
pub(crate) use measure::Measurement;
pub(crate) use tools::Tool;

use corpus::ReleasePair;
use groundswell_release::problem::Problem;
use measure::{RunSettings, measure};
use tools::{Files, Programs};

#[derive(Clone, Debug)]
pub(crate) struct BenchOptions {
    /// Whether to measure the corpus.
    pub corpus: bool,
    /// Restricts the corpus to these pairs; empty means all.
    pub only: Vec<String>,
    /// Other pairs of files, old and new.
    pub pairs: Vec<(PathBuf, PathBuf)>,
    /// How often a delta is applied; the fastest counts.
    pub runs: u32,
    /// Where fetched files are kept.
    pub cache: PathBuf,
    /// Other tools to compare with.
    pub peers: Vec<Tool>,
    /// Timeout per process.
    pub limit: Duration,
    /// The `swell` executable.
    pub swell: PathBuf,
}

/// Progress notifications.
#[derive(Debug)]
pub(crate) enum BenchEvent<'a> {
    /// The current step, the pair's index and the number of pairs.
    Step(&'a str, usize, usize),
    Measured(&'a PairReport),
    Skipped(&'a SkippedPair),
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct BenchReport {
    pub pairs: Vec<PairReport>,
    /// Pairs that were left out, and why.
    pub skipped: Vec<SkippedPair>,
    /// Tools that were left out, and why.
    pub missing: Vec<MissingTool>,
    pub goals: Vec<Goal>,
    /// Whether all our outputs were correct and no goal was missed.
    pub ok: bool,
}

/// All tools' results on one pair.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct PairReport {
    pub name: String,
    /// Human-readable description.
    pub what: Option<String>,
    /// Selects the size goals.
    pub kind: FileKind,
    pub old_bytes: u64,
    pub new_bytes: u64,
    pub tools: Vec<ToolReport>,
}

/// One tool's result on one pair.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ToolReport {
    pub tool: Tool,
    pub figures: Option<Measurement>,
    /// Set if `figures` is `None`.
    pub failure: Option<String>,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct SkippedPair {
    pub name: String,
    pub why: String,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct MissingTool {
    pub tool: Tool,
    pub why: String,
}

/// Where the two files of a pair come from.
enum PairSource<'a> {
    Corpus(&'a ReleasePair),
    Local(FilePair),
}

/// A pair whose files are on the disk.
struct FilePair {
    name: String,
    what: Option<String>,
    kind: FileKind,
    old: PathBuf,
    new: PathBuf,
}

impl PairReport {
    #[must_use]
    pub(crate) fn figures(&self, tool: Tool) -> Option<&Measurement> {
        self.tools.iter().find(|report| report.tool == tool)?.figures.as_ref()
    }

    /// The other tool with the smallest delta, and that delta's size.
    #[must_use]
    pub(crate) fn best_peer(&self) -> Option<(Tool, u64)> {
        let peers = Tool::PEERS.into_iter();
        peers.filter_map(|tool| Some((tool, self.figures(tool)?.bytes))).min_by_key(|(_, bytes)| *bytes)
    }

    /// Our delta's size relative to the best other tool's.
    #[must_use]
    pub(crate) fn ratio(&self) -> Option<f64> {
        Some(goals::fraction(self.figures(Tool::SwellBest)?.bytes, self.best_peer()?.1))
    }
}

/// Runs the benchmark. A failing pair or tool is recorded in the report.
///
/// Fails if a requested pair does not exist or the cache is not writable.
pub(crate) fn run(options: &BenchOptions, progress: &dyn Fn(BenchEvent<'_>)) -> Result<BenchReport, Problem> {
    let corpus = if options.corpus { corpus::pairs(&options.only)? } else { Vec::new() };
    let local =
        options.pairs.iter().map(|(old, new)| pair_from_paths(old, new)).collect::<Result<Vec<_>, _>>()?;
    fs::create_dir_all(&options.cache).map_err(|error| Problem::writing(&options.cache, &error))?;
    let (work, _lock) = groundswell_release::unfinished::folder(&options.cache)
        .map_err(|error| Problem::writing(&options.cache, &error))?;
    let (tools, missing) = find_tools(options);

    let total = corpus.len() + local.len();
    let mut report =
        BenchReport { pairs: Vec::new(), skipped: Vec::new(), missing, goals: Vec::new(), ok: false };
    let sources = corpus.iter().map(PairSource::Corpus).chain(local.into_iter().map(PairSource::Local));
    for (number, source) in sources.enumerate() {
        let on_step = |what: &str| progress(BenchEvent::Step(what, number, total));
        let case = match source {
            PairSource::Corpus(pair) => fetch_pair(&options.cache, pair, &on_step),
            PairSource::Local(pair) => Ok(pair),
        };
        match case.and_then(|case| measure_pair(&case, &tools, work.path(), options, &on_step)) {
            Ok(pair) => {
                progress(BenchEvent::Measured(&pair));
                report.pairs.push(pair);
            }
            Err(skipped) => {
                progress(BenchEvent::Skipped(&skipped));
                report.skipped.push(skipped);
            }
        }
    }

    report.goals = goals::evaluate(&report.pairs, idle_memory(&options.swell));
    let mut ours = report.pairs.iter().flat_map(|pair| &pair.tools).filter(|report| report.tool.is_ours());
    let all_right = ours.all(|report| report.failure.is_none());
    report.ok = all_right && report.goals.iter().all(|goal| goal.kept != Some(false));
    Ok(report)
}

fn pair_from_paths(old: &Path, new: &Path) -> Result<FilePair, Problem> {
    for path in [old, new] {
        let found = fs::metadata(path).map_err(|error| Problem::reading(path, &error))?;
        if !found.is_file() {
            let what = format!("cannot measure {}", path.display());
            return Err(Problem::bad_input(what, "it is not a regular file", "name two files"));
        }
    }
    let name = new.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let kind = FileKind::of(new).map_err(|error| Problem::reading(new, &error))?;
    Ok(FilePair { name, what: None, kind, old: old.to_owned(), new: new.to_owned() })
}

fn fetch_pair(cache: &Path, pair: &ReleasePair, progress: &dyn Fn(&str)) -> Result<FilePair, SkippedPair> {
    let skipped = |why: anyhow::Error| SkippedPair { name: pair.name.clone(), why: format!("{why:#}") };
    let [old, new] = pair.files();
    Ok(FilePair {
        old: fetch::fetch(cache, &old, progress).map_err(skipped)?,
        new: fetch::fetch(cache, &new, progress).map_err(skipped)?,
        name: pair.name.clone(),
        what: Some(pair.what.clone()),
        kind: pair.kind,
    })
}

/// Splits the requested tools, ours included, into installed and missing.
fn find_tools(options: &BenchOptions) -> (Vec<(Tool, Programs)>, Vec<MissingTool>) {
    let mut found = Vec::new();
    let mut missing = Vec::new();
    let wanted = |tool: &Tool| tool.is_ours() || options.peers.contains(tool);
    for tool in Tool::ALL.into_iter().filter(wanted) {
        match tool.programs(&options.swell) {
            Ok(programs) => found.push((tool, programs)),
            Err(why) => missing.push(MissingTool { tool, why: why.to_string() }),
        }
    }
    (found, missing)
}

fn measure_pair(
    case: &FilePair,
    tools: &[(Tool, Programs)],
    work: &Path,
    options: &BenchOptions,
    progress: &dyn Fn(&str),
) -> Result<PairReport, SkippedPair> {
    let size = |path: &Path| {
        let why = |error| format!("{} cannot be read: {error}", path.display());
        let found = fs::metadata(path).map_err(why);
        found.map(|found| found.len()).map_err(|why| SkippedPair { name: case.name.clone(), why })
    };
    let old_bytes = size(&case.old)?;
    let new_bytes = size(&case.new)?;
    let files = Files {
        old: &case.old,
        new: &case.new,
        bytes: old_bytes.max(new_bytes),
        delta: &work.join("delta"),
        output: &work.join("output"),
    };
    let settings = RunSettings { runs: options.runs, timeout: options.limit };
    let mut reports = Vec::new();
    for (tool, programs) in tools {
        progress(&format!("{}: {}", case.name, tool.name()));
        let (figures, failure) = match measure(*tool, programs, &files, settings) {
            Ok(figures) => (Some(figures), None),
            Err(why) => (None, Some(format!("{why:#}"))),
        };
        reports.push(ToolReport { tool: *tool, figures, failure });
    }
    Ok(PairReport {
        name: case.name.clone(),
        what: case.what.clone(),
        kind: case.kind,
        old_bytes,
        new_bytes,
        tools: reports,
    })
}

/// Memory of an idle `swell` process. 0 if unknown, which only makes the goals stricter.
fn idle_memory(swell: &Path) -> u64 {
    const LIMIT: Duration = Duration::from_secs(60);
    process::run(Command::new(swell).arg("--version"), None, LIMIT).map_or(0, |usage| usage.memory_bytes)
}
