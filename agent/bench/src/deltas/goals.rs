//! Size, speed and memory goals for deltas, evaluated against the measurements.

use serde::Serialize;

use super::PairReport;
use super::kind::FileKind;
use super::measure::Measurement;
use super::tools::Tool;

/// The largest size of our deltas for one kind of file, relative to the best other tool's.
struct SizeGoal {
    kind: FileKind,
    /// The limit for the geometric mean of all pairs.
    mean: Option<f64>,
    /// The limit for any single pair.
    each: Option<f64>,
}

const SIZE_GOALS: [SizeGoal; 6] = [
    SizeGoal { kind: FileKind::Elf, mean: Some(0.45), each: Some(0.72) },
    SizeGoal { kind: FileKind::Wasm, mean: Some(0.60), each: None },
    SizeGoal { kind: FileKind::Text, mean: None, each: Some(1.00) },
    SizeGoal { kind: FileKind::Container, mean: None, each: Some(0.10) },
    SizeGoal { kind: FileKind::Kernel, mean: None, each: Some(0.20) },
    SizeGoal { kind: FileKind::Weights, mean: None, each: Some(0.87) },
];
/// Minimum apply speed (output bytes per CPU second) relative to other tools.
const APPLY_AGAINST_HDIFFPATCH: f64 = 0.7;
const APPLY_AGAINST_BSDIFF: f64 = 2.0;
/// Maximum memory for applying, above the idle process.
const APPLY_MEMORY_BYTES: u64 = 64 << 20;
/// Maximum CPU time for diffing, relative to bsdiff.
const MAKE_BEST_AGAINST_BSDIFF: f64 = 3.0;
const MAKE_FAST_AGAINST_BSDIFF: f64 = 0.3;
/// Maximum memory for diffing, above the idle process: `TIMES` the larger file for files up to `SMALL_BYTES`, otherwise
/// `LARGE_BYTES`.
const MAKE_MEMORY_TIMES: u64 = 10;
const MAKE_MEMORY_SMALL_BYTES: u64 = 256 << 20;
const MAKE_MEMORY_LARGE_BYTES: u64 = 3 << 30;

/// A goal and its result.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Goal {
    /// Name of the metric.
    pub what: String,
    /// The bound.
    pub promised: f64,
    /// Whether the bound is a minimum rather than a maximum.
    pub at_least: bool,
    /// `None` if no relevant pair was measured.
    pub measured: Option<f64>,
    /// The pair with the worst value.
    pub worst: Option<String>,
    /// Whether the goal was met.
    pub kept: Option<bool>,
}

/// A pair's name and its value for one metric.
type PairValue<'a> = (&'a str, f64);

/// Judges every goal. `idle_bytes` is the memory of an idle `swell` process.
pub(super) fn evaluate(pairs: &[PairReport], idle_bytes: u64) -> Vec<Goal> {
    [size_goals(pairs), apply_goals(pairs, idle_bytes), make_goals(pairs, idle_bytes)].concat()
}

fn size_goals(pairs: &[PairReport]) -> Vec<Goal> {
    let mut goals = Vec::new();
    for SizeGoal { kind, mean, each } in SIZE_GOALS {
        let ratios = pair_values(pairs, |pair| if pair.kind == kind { pair.ratio() } else { None });
        if let Some(promised) = mean {
            goals.push(mean_goal(format!("size, {}, geometric mean", kind.name()), promised, &ratios));
        }
        if let Some(promised) = each {
            goals.push(at_most_goal(format!("size, {}, each", kind.name()), promised, &ratios));
        }
    }
    goals
}

fn apply_goals(pairs: &[PairReport], idle_bytes: u64) -> Vec<Goal> {
    let speed_against = |peer| {
        pair_values(pairs, move |pair| tool_ratio(pair, peer, Tool::SwellBest, |run| run.apply_seconds))
    };
    let memory = pair_values(pairs, |pair| {
        let taken = pair.figures(Tool::SwellBest)?.apply_memory_bytes.saturating_sub(idle_bytes);
        Some(fraction(taken, APPLY_MEMORY_BYTES))
    });
    vec![
        at_least_goal(
            "apply speed against hpatchz",
            APPLY_AGAINST_HDIFFPATCH,
            &speed_against(Tool::Hdiffpatch),
        ),
        at_least_goal("apply speed against bspatch", APPLY_AGAINST_BSDIFF, &speed_against(Tool::Bsdiff)),
        at_most_goal("apply memory, of 64 MiB", 1.0, &memory),
    ]
}

fn make_goals(pairs: &[PairReport], idle_bytes: u64) -> Vec<Goal> {
    let time_of =
        |tool| pair_values(pairs, move |pair| tool_ratio(pair, tool, Tool::Bsdiff, |run| run.make_seconds));
    let fast_size = pair_values(pairs, |pair| {
        let fast = pair.figures(Tool::SwellFast)?.bytes;
        Some(fraction(fast, pair.figures(Tool::Bsdiff)?.bytes))
    });
    let memory = pair_values(pairs, |pair| make_memory(pair, idle_bytes));
    vec![
        at_most_goal("make time, best, against bsdiff", MAKE_BEST_AGAINST_BSDIFF, &time_of(Tool::SwellBest)),
        at_most_goal("make time, fast, against bsdiff", MAKE_FAST_AGAINST_BSDIFF, &time_of(Tool::SwellFast)),
        at_most_goal("size, fast, against bsdiff", 1.0, &fast_size),
        at_most_goal("make memory, of its bound", 1.0, &memory),
    ]
}

fn pair_values<'a>(
    pairs: &'a [PairReport],
    figure: impl Fn(&PairReport) -> Option<f64>,
) -> Vec<PairValue<'a>> {
    pairs.iter().filter_map(|pair| Some((pair.name.as_str(), figure(pair)?))).collect()
}

/// One tool's figure divided by another's.
fn tool_ratio(
    pair: &PairReport,
    numerator: Tool,
    denominator: Tool,
    figure: impl Fn(&Measurement) -> f64,
) -> Option<f64> {
    let numerator = figure(pair.figures(numerator)?);
    let denominator = figure(pair.figures(denominator)?);
    (denominator > 0.0).then(|| numerator / denominator)
}

/// Returns the memory that making the delta took, as a share of what is allowed for files of that size.
fn make_memory(pair: &PairReport, idle_bytes: u64) -> Option<f64> {
    let larger = pair.old_bytes.max(pair.new_bytes);
    let bound = if larger <= MAKE_MEMORY_SMALL_BYTES {
        larger.max(1).saturating_mul(MAKE_MEMORY_TIMES)
    } else {
        MAKE_MEMORY_LARGE_BYTES
    };
    let taken = pair.figures(Tool::SwellBest)?.make_memory_bytes.saturating_sub(idle_bytes);
    Some(fraction(taken, bound))
}

pub(super) fn fraction(bytes: u64, whole: u64) -> f64 {
    float(bytes) / float(whole.max(1))
}

#[expect(clippy::cast_precision_loss, reason = "approximate ratios suffice")]
fn float(bytes: u64) -> f64 {
    bytes as f64
}

/// Judges an upper limit on the geometric mean.
fn mean_goal(what: String, promised: f64, cases: &[PairValue<'_>]) -> Goal {
    let measured = geometric_mean(cases);
    Goal { measured, kept: measured.map(|mean| mean <= promised), ..at_most_goal(what, promised, cases) }
}

/// Judges an upper limit on each pair.
fn at_most_goal(what: impl Into<String>, promised: f64, cases: &[PairValue<'_>]) -> Goal {
    let (worst, measured) =
        cases.iter().copied().max_by(|(_, left), (_, right)| left.total_cmp(right)).unzip();
    let kept = measured.map(|highest| highest <= promised);
    Goal { what: what.into(), promised, at_least: false, measured, worst: worst.map(str::to_owned), kept }
}

/// Judges a lower limit on each pair.
fn at_least_goal(what: impl Into<String>, promised: f64, cases: &[PairValue<'_>]) -> Goal {
    let (worst, measured) =
        cases.iter().copied().min_by(|(_, left), (_, right)| left.total_cmp(right)).unzip();
    let kept = measured.map(|lowest| lowest >= promised);
    Goal { what: what.into(), promised, at_least: true, measured, worst: worst.map(str::to_owned), kept }
}

fn geometric_mean(cases: &[PairValue<'_>]) -> Option<f64> {
    let logarithms: f64 = cases.iter().map(|(_, figure)| figure.ln()).sum();
    let count = u32::try_from(cases.len()).ok().filter(|count| *count > 0)?;
    Some((logarithms / f64::from(count)).exp())
}

#[cfg(test)]
mod tests {
    use super::super::ToolReport;
    use super::*;

    fn pair(name: &str, kind: FileKind, ours: u64, theirs: u64) -> PairReport {
        let figures = |bytes, make_seconds, apply_seconds| Measurement {
            bytes,
            make_seconds,
            make_memory_bytes: (1 << 20) + 5_000,
            apply_seconds,
            apply_memory_bytes: 20 << 20,
        };
        let report = |tool, figures| ToolReport { tool, figures: Some(figures), failure: None };
        PairReport {
            name: name.to_owned(),
            what: None,
            kind,
            old_bytes: 1_000,
            new_bytes: 1_000,
            tools: vec![
                report(Tool::SwellBest, figures(ours, 20.0, 1.0)),
                report(Tool::SwellFast, figures(ours + 1, 4.0, 1.0)),
                report(Tool::Bsdiff, figures(theirs, 10.0, 1.5)),
                report(Tool::Hdiffpatch, figures(theirs + 5, 10.0, 0.9)),
            ],
        }
    }

    fn goal<'a>(goals: &'a [Goal], what: &str) -> &'a Goal {
        goals.iter().find(|goal| goal.what == what).expect("a goal")
    }

    #[test]
    fn goals_are_judged_by_the_worst_pair_and_by_the_mean() {
        let pairs = [pair("one", FileKind::Elf, 200, 1_000), pair("two", FileKind::Elf, 800, 1_000)];
        let goals = evaluate(&pairs, 1 << 20);
        let mean = goal(&goals, "size, elf, geometric mean");
        assert_eq!((mean.measured.map(|it| (it * 100.0).round()), mean.kept), (Some(40.0), Some(true)));
        let each = goal(&goals, "size, elf, each");
        assert_eq!((each.measured, each.kept, each.worst.as_deref()), (Some(0.8), Some(false), Some("two")));
        assert_eq!(goal(&goals, "size, wasm, geometric mean").kept, None, "none was measured");
        assert_eq!(goal(&goals, "apply speed against hpatchz").measured, Some(0.9));
        assert_eq!(goal(&goals, "apply speed against bspatch").kept, Some(false));
        assert_eq!(goal(&goals, "make time, best, against bsdiff").measured, Some(2.0));
        assert_eq!(goal(&goals, "make time, fast, against bsdiff").kept, Some(false));
        assert_eq!(goal(&goals, "apply memory, of 64 MiB").kept, Some(true));
        assert_eq!(goal(&goals, "make memory, of its bound").measured, Some(0.5));
        assert_eq!(goal(&goals, "size, fast, against bsdiff").worst.as_deref(), Some("two"));
    }
}
