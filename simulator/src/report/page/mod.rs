//! Renders a run as one self-contained HTML page, readable offline and without scripts.
//!
//! The page depends only on the outcome and the trace, so equal runs give equal bytes. Text from the scenario (names,
//! versions, notes) is untrusted and is escaped where it is inserted.

mod bars;
mod chain;
mod curves;
mod html;
mod lanes;
mod raster;
mod scale;
mod summary;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::fmt::Write as _;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use self::html::{Escaped, count};
use self::scale::TimeAxis;
use super::Outcome;
use super::trace::Trace;
use crate::time::Moment;

const STYLE: &str = include_str!("style.css");
const SCRIPT: &str = include_str!("page.js");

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
    let time = TimeAxis::to(shown_until(outcome, trace));
    let mut page = String::new();
    let title = format!("{} · {} machines · seed {}", outcome.scenario, outcome.nodes, outcome.seed);
    let _ = write!(
        page,
        "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\"/>\n<meta name=\"viewport\" content=\"width=device-width, initial-scale=1\"/>\n<meta name=\"color-scheme\" content=\"light dark\"/>\n<meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; base-uri 'none'; form-action 'none'\"/>\n<title>{}</title>\n<style>\n{STYLE}</style>\n</head>\n<body>\n<main>\n",
        Escaped(&title)
    );
    summary::head(&mut page, outcome, trace);
    charts(&mut page, trace, &time);
    causes(&mut page, outcome, trace);
    section(&mut page, "How long facts took to arrive", LATENCY, |out| bars::latency(out, trace));
    section(
        &mut page,
        "What was sent",
        "Every copy on every link is counted, also those that were lost.",
        |out| {
            curves::bytes_over_time(out, trace, &time);
            bars::traffic(out, trace);
        },
    );
    summary::foot(&mut page, outcome, trace);
    let _ = write!(page, "</main>\n<script>\n{SCRIPT}</script>\n</body>\n</html>\n");
    page
}

const LATENCY: &str = "From the first sending of a fact to each of its arrivals, on a logarithmic axis; each row has its own height. Solid line: half arrived by then. Dashed: 99 %.";
const EXPOSURE: &str = "Line: ranks that a quorum of jurors had opened. Filled: machines that ran the release, once or longer. Dotted: the sizes of the plan’s waves. The filled part must never rise above the line.";
const LANES: &str = "Leaders, opened ranks, the jury’s reasons for holding, trial results and faults.";

fn charts(page: &mut String, trace: &Trace, time: &TimeAxis) {
    let Some(history) = trace.rollouts.get(trace.goal) else { return };
    let about = if time.end_micros() < trace.ended.0 {
        format!(
            "Machines by the version that runs on them. The run went on to {} s; nothing moved any more, and it is not shown.",
            trace.ended.to_string().trim()
        )
    } else {
        "Machines by the version that runs on them.".to_owned()
    };
    section(page, "What runs where", &about, |out| curves::adoption(out, trace, time));
    section(page, "Exposure against the plan", EXPOSURE, |out| {
        if history.gates.is_empty() {
            out.push_str("<p class=\"empty\">No gate opened: no machine was allowed to run the release.</p>");
        } else {
            curves::exposure(out, trace, history, time);
        }
    });
    let rows = if trace.is_sampled() {
        format!(
            "One row per machine, by rank: {} of {}, the first ranks and an even sample of the rest.",
            trace.rows.len(),
            count(u64::from(trace.nodes))
        )
    } else {
        "One row per machine, by rank.".to_owned()
    };
    section(page, "Every machine", &rows, |out| {
        raster::legend(out, trace);
        raster::draw(out, trace, time);
    });
    section(page, "Leaders, verdicts and faults", LANES, |out| lanes::draw(out, trace, history, time));
}

fn causes(page: &mut String, outcome: &Outcome, trace: &Trace) {
    let about = "Read downwards. ↘ a fact came from the machine above; ↓ the same machine, later.";
    section(page, "The chain of causes", about, |out| {
        if trace.chains.is_empty() {
            let text = if outcome.ending.is_none() { "The release has not ended" } else { "Nothing failed" };
            let _ = write!(out, "<p class=\"empty\">{text}: there is no chain to show.</p>");
        }
        trace.chains.iter().for_each(|one| chain::draw(out, one));
    });
}

fn section(page: &mut String, title: &str, about: &str, body: impl FnOnce(&mut String)) {
    let _ = writeln!(page, "<section><h2>{title}</h2><p class=\"about\">{}</p>", Escaped(about));
    body(page);
    page.push_str("</section>\n");
}
