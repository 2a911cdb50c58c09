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

pub use goals::Goal;
pub use kind::Kind;
pub use measure::Figures;
pub use tools::Tool;

use corpus::Pair;
use groundswell_release::problem::Problem;
use measure::{Terms, measure};
use tools::{Files, Programs};

#[derive(Clone, Debug)]
pub struct BenchOptions {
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
pub enum BenchEvent<'a> {
    /// The current step, the pair's index and the number of pairs.
    Doing(&'a str, usize, usize),
    Measured(&'a PairReport),
    Skipped(&'a Skipped),
}

#[derive(Clone, Debug, Serialize)]
pub struct BenchReport {
    pub pairs: Vec<PairReport>,
    /// Pairs that were left out, and why.
    pub skipped: Vec<Skipped>,
    /// Tools that were left out, and why.
    pub missing: Vec<Missing>,
    pub goals: Vec<Goal>,
    /// Whether all our outputs were correct and no goal was missed.
    pub ok: bool,
}

/// All tools' results on one pair.
#[derive(Clone, Debug, Serialize)]
pub struct PairReport {
    pub name: String,
    /// Human-readable description.
    pub what: Option<String>,
    /// Selects the size goals.
    pub kind: Kind,
    pub old_bytes: u64,
    pub new_bytes: u64,
    pub tools: Vec<ToolReport>,
}

/// One tool's result on one pair.
#[derive(Clone, Debug, Serialize)]
pub struct ToolReport {
    pub tool: Tool,
    pub figures: Option<Figures>,
    /// Set if `figures` is `None`.
    pub failure: Option<String>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Skipped {
    pub name: String,
    pub why: String,
}

#[derive(Clone, Debug, Serialize)]
pub struct Missing {
    pub tool: Tool,
    pub why: String,
}

struct Case {
    name: String,
    what: Option<String>,
    kind: Kind,
    old: PathBuf,
    new: PathBuf,
}

impl PairReport {
    #[must_use]
    pub fn figures(&self, tool: Tool) -> Option<&Figures> {
        self.tools.iter().find(|report| report.tool == tool)?.figures.as_ref()
    }

    /// The other tool with the smallest delta, and that delta's size.
    #[must_use]
    pub fn best_peer(&self) -> Option<(Tool, u64)> {
        let peers = Tool::PEERS.into_iter();
        peers.filter_map(|tool| Some((tool, self.figures(tool)?.bytes))).min_by_key(|(_, bytes)| *bytes)
    }

    /// Our delta's size relative to the best other tool's.
    #[must_use]
    pub fn ratio(&self) -> Option<f64> {
        Some(goals::part(self.figures(Tool::SwellBest)?.bytes, self.best_peer()?.1))
    }
}

/// Runs the benchmark. A failing pair or tool is recorded in the report.
///
/// Fails if a requested pair does not exist or the cache is not writable.
pub fn run(options: &BenchOptions, tell: &dyn Fn(BenchEvent<'_>)) -> Result<BenchReport, Problem> {
    let corpus = if options.corpus { corpus::pairs(&options.only)? } else { Vec::new() };
    let given = options.pairs.iter().map(|(old, new)| given(old, new)).collect::<Result<Vec<_>, _>>()?;
    fs::create_dir_all(&options.cache).map_err(|error| Problem::writing(&options.cache, &error))?;
    let (work, _lock) = groundswell_release::unfinished::folder(&options.cache)
        .map_err(|error| Problem::writing(&options.cache, &error))?;
    let (tools, missing) = find_tools(options);
    let of = corpus.len() + given.len();
    let mut report =
        BenchReport { pairs: Vec::new(), skipped: Vec::new(), missing, goals: Vec::new(), ok: false };
    let from_corpus = corpus.iter().map(Ok);
    for (number, next) in from_corpus.chain(given.into_iter().map(Err)).enumerate() {
        let doing = |what: &str| tell(BenchEvent::Doing(what, number, of));
        let case = match next {
            Ok(pair) => fetched(&options.cache, pair, &doing),
            Err(case) => Ok(case),
        };
        match case.and_then(|case| measure_pair(&case, &tools, work.path(), options, &doing)) {
            Ok(pair) => {
                tell(BenchEvent::Measured(&pair));
                report.pairs.push(pair);
            }
            Err(skipped) => {
                tell(BenchEvent::Skipped(&skipped));
                report.skipped.push(skipped);
            }
        }
    }
    report.goals = goals::judge(&report.pairs, idle_memory(&options.swell));
    let ours = report.pairs.iter().flat_map(|pair| &pair.tools).filter(|report| report.tool.is_ours());
    let all_right = ours.clone().all(|report| report.failure.is_none());
    report.ok = all_right && report.goals.iter().all(|goal| goal.kept != Some(false));
    Ok(report)
}

fn given(old: &Path, new: &Path) -> Result<Case, Problem> {
    for path in [old, new] {
        let found = fs::metadata(path).map_err(|error| Problem::reading(path, &error))?;
        if !found.is_file() {
            let what = format!("cannot measure {}", path.display());
            return Err(Problem::bad_input(what, "it is not a regular file", "name two files"));
        }
    }
    let name = new.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let kind = Kind::of(new).map_err(|error| Problem::reading(new, &error))?;
    Ok(Case { name, what: None, kind, old: old.to_owned(), new: new.to_owned() })
}

fn fetched(cache: &Path, pair: &Pair, tell: &dyn Fn(&str)) -> Result<Case, Skipped> {
    let skipped = |why| Skipped { name: pair.name.clone(), why };
    let [old, new] = pair.wanted();
    Ok(Case {
        old: fetch::fetch(cache, &old, tell).map_err(skipped)?,
        new: fetch::fetch(cache, &new, tell).map_err(skipped)?,
        name: pair.name.clone(),
        what: Some(pair.what.clone()),
        kind: pair.kind,
    })
}

/// Splits the requested tools, ours included, into installed and missing.
fn find_tools(options: &BenchOptions) -> (Vec<(Tool, Programs)>, Vec<Missing>) {
    let mut found = Vec::new();
    let mut missing = Vec::new();
    let wanted = |tool: &Tool| tool.is_ours() || options.peers.contains(tool);
    for tool in Tool::ALL.into_iter().filter(wanted) {
        match tool.programs(&options.swell) {
            Ok(programs) => found.push((tool, programs)),
            Err(why) => missing.push(Missing { tool, why }),
        }
    }
    (found, missing)
}

fn measure_pair(
    case: &Case,
    tools: &[(Tool, Programs)],
    work: &Path,
    options: &BenchOptions,
    tell: &dyn Fn(&str),
) -> Result<PairReport, Skipped> {
    let size = |path: &Path| {
        let why = |error| format!("{} cannot be read: {error}", path.display());
        let found = fs::metadata(path).map_err(why);
        found.map(|found| found.len()).map_err(|why| Skipped { name: case.name.clone(), why })
    };
    let (old_bytes, new_bytes) = (size(&case.old)?, size(&case.new)?);
    let files = Files {
        old: &case.old,
        new: &case.new,
        bytes: old_bytes.max(new_bytes),
        delta: &work.join("delta"),
        output: &work.join("output"),
    };
    let terms = Terms { runs: options.runs, limit: options.limit };
    let mut reports = Vec::new();
    for (tool, programs) in tools {
        tell(&format!("{}: {}", case.name, tool.name()));
        let (figures, failure) = match measure(*tool, programs, &files, terms) {
            Ok(figures) => (Some(figures), None),
            Err(why) => (None, Some(why)),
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
