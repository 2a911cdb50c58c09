//! Renders a run as one self-contained HTML page, readable offline and without scripts.
//!
//! The page depends only on the outcome and the trace, so equal runs give equal bytes. Text from the scenario (names,
//! versions, notes) is untrusted, and the templates escape it.

mod bars;
mod chain;
mod curves;
mod lanes;
mod numbers;
mod raster;
mod scale;
mod summary;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use groundswell_chart::text::visible;
use maud::{DOCTYPE, Html, html};

use self::numbers::count;
use self::scale::Period;
use super::Outcome;
use super::trace::Trace;
use crate::time::Moment;

const STYLE: Html = Html::from_already_escaped_const(include_str!("style.css"));
const SCRIPT: Html = Html::from_already_escaped_const(include_str!("page.js"));
const CONTENT_POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; base-uri 'none'; form-action 'none'";

/// Charts continue past settling for a twelfth of the run, and at least this long.
const AFTERMATH_MILLISECONDS: u64 = 3_000;

fn temporary_path(path: &Path) -> PathBuf {
    let mut name = OsString::from(".");
    name.push(path.file_name().unwrap_or_default());
    name.push(format!(".{}.new", std::process::id()));
    path.with_file_name(name)
}

/// Checks that a page can be written to `path`, leaving no file behind.
pub fn check_writable(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Err(io::Error::new(io::ErrorKind::IsADirectory, "it is a directory"));
    }
    if path.file_name().is_none() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it names no file"));
    }
    let probe = temporary_path(path);
    OpenOptions::new().write(true).create(true).truncate(true).open(&probe)?;
    fs::remove_file(&probe)
}

/// Writes the page atomically. On error, an existing file at `path` is untouched.
pub fn write(path: &Path, outcome: &Outcome, trace: &Trace) -> io::Result<()> {
    let page = render(outcome, trace);
    let new = temporary_path(path);
    let written = File::create(&new).and_then(|mut file| {
        file.write_all(page.as_bytes())?;
        file.sync_all()
    });
    written.and_then(|()| fs::rename(&new, path)).inspect_err(|_| {
        // Best-effort cleanup.
        let _ = fs::remove_file(&new);
    })
}

/// Where the charts end; the idle tail of the run is cut off.
fn shown_until(outcome: &Outcome, trace: &Trace) -> Moment {
    let breach = outcome.violations.iter().map(|violation| violation.at_ms).max();
    match outcome.settled_ms {
        Some(settled) => {
            let busy = settled.max(breach.unwrap_or(0));
            let end = busy.saturating_add((busy / 12).max(AFTERMATH_MILLISECONDS));
            Moment::milliseconds(end).min(trace.ended)
        }
        None => trace.ended,
    }
}

pub fn render(outcome: &Outcome, trace: &Trace) -> String {
    let time = Period::to(shown_until(outcome, trace));
    let sent = html! { (curves::bytes_over_time(trace, &time)) (bars::traffic(trace)) };
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                meta http-equiv="Content-Security-Policy" content=(CONTENT_POLICY);
                title { (outcome.scenario) " · " (outcome.nodes) " machines · seed " (outcome.seed) }
                style { (STYLE) }
            }
            body {
                main {
                    (summary::head(outcome, trace))
                    (charts(trace, &time))
                    (section("The chain of causes", CAUSES, &causes(outcome, trace)))
                    (section("How long facts took to arrive", LATENCY, &bars::latency(trace)))
                    (section("What was sent", SENT, &sent))
                    (summary::foot(outcome, trace))
                }
                script { (SCRIPT) }
            }
        }
    };
    visible(&page.into_string()) + "\n"
}

const CAUSES: &str = "Read downwards. ↘ a fact came from the machine above; ↓ the same machine, later.";
const SENT: &str = "Every copy on every link is counted, also those that were lost.";
const LATENCY: &str = "From the first sending of a fact to each of its arrivals, on a logarithmic axis; each row has its own height. Solid line: half arrived by then. Dashed: 99 %.";
const EXPOSURE: &str = "Line: ranks that a quorum of jurors had opened. Filled: machines that ran the release, once or longer. Dotted: the sizes of the plan’s waves. The filled part must never rise above the line.";
const LANES: &str = "Leaders, opened ranks, the jury’s reasons for holding, trial results and faults.";

fn charts(trace: &Trace, time: &Period) -> Html {
    let Some(history) = trace.rollouts.get(trace.goal) else { return html! {} };
    let about = if time.end < trace.ended {
        format!(
            "Machines by the version that runs on them. The run went on to {} s; nothing moved any more, and it is not shown.",
            trace.ended.to_string().trim()
        )
    } else {
        "Machines by the version that runs on them.".to_owned()
    };
    let exposure = if history.gates.is_empty() {
        html! { p.empty { "No gate opened: no machine was allowed to run the release." } }
    } else {
        curves::exposure(trace, history, time)
    };
    let rows = if trace.is_sampled() {
        format!(
            "One row per machine, by rank: {} of {}, the first ranks and an even sample of the rest.",
            trace.rows.len(),
            count(u64::from(trace.nodes))
        )
    } else {
        "One row per machine, by rank.".to_owned()
    };
    html! {
        (section("What runs where", &about, &curves::adoption(trace, time)))
        (section("Exposure against the plan", EXPOSURE, &exposure))
        (section("Every machine", &rows, &raster::draw(trace, time)))
        (section("Leaders, verdicts and faults", LANES, &lanes::draw(trace, history, time)))
    }
}

fn causes(outcome: &Outcome, trace: &Trace) -> Html {
    let why_none = if outcome.ending.is_none() { "The release has not ended" } else { "Nothing failed" };
    html! {
        @if trace.chains.is_empty() { p.empty { (why_none) ": there is no chain to show." } }
        @for links in &trace.chains { (chain::draw(links)) }
    }
}

fn section(title: &str, about: &str, body: &Html) -> Html {
    html! { section { h2 { (title) } p.about { (about) } (body) } }
}
