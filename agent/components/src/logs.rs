//! Streams what a component's programs print, from the agent's output files or from systemd's journal.

mod files;
mod journal;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use groundswell_api::components::{ComponentView, RunnerKind};
use groundswell_api::logs::{LINES_MAX, LogLine, LogRequest, pattern};
use groundswell_config::ComponentConfig;
use groundswell_release::definition::Definition;
use groundswell_running::service::systemd;
use groundswell_units::clock::unix_ms;
use regex::Regex;

use crate::record::ComponentRecord;
use crate::version::choose_runner;

/// Longer lines are split, so that each fits a line of the control API even if every byte is escaped.
const LINE_BYTES_MAX: usize = 8 * 1024;
/// How many lines of a failed version are kept.
const LAST_LINES_KEPT: usize = 20;
/// More are read, to learn which processes had printed before that version began.
const LAST_LINES_READ: u32 = 200;

/// Where a component's output goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSources {
    /// The runner that has the past lines. The other is followed too, since a switch may change the runner.
    runner: RunnerKind,
    /// The folder with the output files of the agent's own runner.
    folder: PathBuf,
    /// The matches for `journalctl`, or `None` without systemd.
    journal: Option<Vec<String>>,
    /// The journal's earlier lines are those of a former environment.
    journal_from_unix_ms: u64,
    /// The environment whose programs have printed the output.
    pub environment: Option<String>,
}

impl LogSources {
    /// Finds the sources by the component's definition, so that it also works while nothing runs. It reads files.
    pub fn find(data: &Path, config: &ComponentConfig, view: &ComponentView) -> Self {
        let name = config.name.as_str();
        // A damaged record must not hide the output.
        let record = ComponentRecord::read(data, name).unwrap_or_default();
        let released = released_definition(&record, view);
        let runner = if config.agent {
            RunnerKind::Systemd
        } else if let Some(runner) = view.runner {
            runner
        } else {
            choose_runner(config, released.as_ref()).unwrap_or(RunnerKind::Agent)
        };

        let has_journal = systemd::is_available().is_ok();
        Self {
            runner,
            folder: data.join("services").join(name).join("output"),
            journal: has_journal.then(|| journal_matches(data, config, released.as_ref())),
            journal_from_unix_ms: record.moved_unix_ms.unwrap_or(0),
            environment: record.environment().map(str::to_owned),
        }
    }
}

/// Returns the definition of the version in `view`, or of the latest one if the view has none.
fn released_definition(record: &ComponentRecord, view: &ComponentView) -> Option<Definition> {
    let version =
        record.versions.iter().rfind(|version| view.tree.is_none_or(|tree| version.tree == tree))?;
    Definition::parse(version.definition.as_ref()?).ok()
}

fn journal_matches(data: &Path, config: &ComponentConfig, released: Option<&Definition>) -> Vec<String> {
    let mut matches = systemd::journal_arguments(config.name.as_str(), data);
    let definition = config.resolve(released);
    let unit = match definition.runs.existing_unit() {
        Some(unit) => unit,
        None if config.agent => "groundswell.service",
        None => return matches,
    };

    // These match what the unit prints, and what systemd says of it.
    for field in ["_SYSTEMD_UNIT", "UNIT", "OBJECT_SYSTEMD_UNIT"] {
        matches.extend(["+".to_owned(), format!("{field}={unit}")]);
    }
    matches
}

/// Batches of lines, of which the first has all past ones. Dropping it ends all reading.
pub type LogStream = BoxStream<'static, io::Result<Vec<LogLine>>>;

/// The lines that were asked for.
#[derive(Clone)]
struct Query {
    /// How many past lines to return.
    lines: usize,
    follow: bool,
    since_unix_ms: u64,
    /// The pattern sees lines after masking, so that nobody can guess a secret by it.
    pattern: Option<Regex>,
}

impl Query {
    fn of(request: &LogRequest) -> io::Result<Self> {
        let pattern = match request.grep.as_str() {
            "" => None,
            grep => Some(pattern(grep).map_err(io::Error::other)?),
        };
        let since_unix_ms = match request.since_s {
            Some(seconds) => unix_ms().saturating_sub(u64::from(seconds) * 1000),
            None => 0,
        };
        let lines = request.lines.min(LINES_MAX) as usize;
        Ok(Self { lines, follow: request.follow, since_unix_ms, pattern })
    }

    /// Returns what to ask of the output under `runner`, or `None` if that need not be read.
    fn for_runner(&self, runner: RunnerKind, sources: &LogSources) -> Option<Self> {
        let lines = if runner == sources.runner { self.lines } else { 0 };
        if lines == 0 && !self.follow {
            return None;
        }
        let mut query = Self { lines, ..self.clone() };
        if runner == RunnerKind::Systemd {
            query.since_unix_ms = query.since_unix_ms.max(sources.journal_from_unix_ms);
        }
        Some(query)
    }

    /// Whether a line passes the pattern. journald's own lines always do, since they say when lines are missing.
    fn matches(&self, line: &LogLine) -> bool {
        let is_from_journald = line.source.starts_with("systemd-journald[");
        is_from_journald || self.pattern.as_ref().is_none_or(|pattern| line.matches(pattern))
    }
}

/// Streams the lines that `request` asks for.
pub fn read(sources: LogSources, request: &LogRequest) -> LogStream {
    let query = match Query::of(request) {
        Ok(query) => query,
        Err(error) => return stream::iter([Err(error)]).boxed(),
    };
    let files_query = query.for_runner(RunnerKind::Agent, &sources);
    let journal_query = query.for_runner(RunnerKind::Systemd, &sources);

    let mut streams = Vec::new();
    if let Some(query) = files_query {
        streams.push(files::read(sources.folder, query));
    }
    if let Some(query) = journal_query
        && let Some(matches) = sources.journal
    {
        streams.push(journal::read(matches, query));
    }
    stream::once(merge(streams)).try_flatten().map_ok(split_long_lines).boxed()
}

/// Joins the first batches of all streams into one, and then passes on each later batch as it comes.
async fn merge(mut streams: Vec<LogStream>) -> io::Result<LogStream> {
    let mut past = Vec::new();
    for stream in &mut streams {
        if let Some(batch) = stream.next().await {
            past.extend(batch?);
        }
    }
    Ok(stream::iter([Ok(past)]).chain(stream::select_all(streams)).boxed())
}

/// Returns the last lines of the version that ran between two times, or none if they cannot be read at once.
pub(crate) async fn last_lines(sources: LogSources, began_unix_ms: u64, ended_unix_ms: u64) -> Vec<String> {
    let reading = read(sources, &LogRequest::last(LAST_LINES_READ, false)).collect::<Vec<_>>();
    let batches = tokio::time::timeout(Duration::from_secs(1), reading).await.unwrap_or_default();
    let lines = batches.into_iter().flat_map(Result::unwrap_or_default);
    lines_of_version(lines.collect(), began_unix_ms, ended_unix_ms)
}

/// Keeps the last lines between two times. A process that has printed before them belongs to an earlier version, which
/// may have gone on serving.
fn lines_of_version(lines: Vec<LogLine>, began_unix_ms: u64, ended_unix_ms: u64) -> Vec<String> {
    let mut earlier_processes = BTreeSet::new();
    let mut kept = Vec::new();
    for line in lines {
        let time = line.unix_ms.unwrap_or(began_unix_ms);
        if time < began_unix_ms {
            // systemd speaks of every version.
            if line.source != "systemd[1]" {
                earlier_processes.insert(line.source);
            }
        } else if time <= ended_unix_ms && !earlier_processes.contains(&line.source) {
            kept.push(line.text);
        }
    }
    kept.split_off(kept.len().saturating_sub(LAST_LINES_KEPT))
}

/// Splits output into lines, with secrets masked. It `is_cut` if it begins or ends within a line.
fn masked_lines(bytes: &[u8], source: &str, unix_ms: Option<u64>, is_cut: bool) -> Vec<LogLine> {
    let text = String::from_utf8_lossy(bytes);
    let text = groundswell_secrets::mask::mask_cut(&text, is_cut);
    text.lines().map(|text| LogLine { source: source.to_owned(), unix_ms, text: text.to_owned() }).collect()
}

/// Bounds the length of lines. This comes last, so that a search sees them whole.
fn split_long_lines(lines: Vec<LogLine>) -> Vec<LogLine> {
    let mut pieces = Vec::with_capacity(lines.len());
    for line in lines {
        let mut rest = &*line.text;
        while rest.len() > LINE_BYTES_MAX {
            let (text, tail) = rest.split_at(rest.floor_char_boundary(LINE_BYTES_MAX));
            rest = tail;
            pieces.push(LogLine {
                source: line.source.clone(),
                unix_ms: line.unix_ms,
                text: text.to_owned(),
            });
        }
        pieces.push(LogLine { text: rest.to_owned(), ..line });
    }
    pieces
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(source: &str, time: u64, text: &str) -> LogLine {
        LogLine { source: source.to_owned(), unix_ms: Some(time), text: text.to_owned() }
    }

    #[test]
    fn the_journal_is_read_only_from_the_machines_move_on() {
        let runner = RunnerKind::Systemd;
        let sources = LogSources {
            runner,
            folder: PathBuf::new(),
            journal: None,
            journal_from_unix_ms: 7,
            environment: None,
        };
        for (since_unix_ms, read_from) in [(0, 7), (9, 9)] {
            let query = Query { lines: 1, follow: false, since_unix_ms, pattern: None };
            assert_eq!(query.for_runner(runner, &sources).unwrap().since_unix_ms, read_from);
        }
    }

    #[test]
    fn a_failed_version_gets_no_lines_of_the_one_before() {
        let mut lines =
            vec![line("1", 5, "started"), line("1", 12, "still serving"), line("3", 21, "back again")];
        assert!(lines_of_version(lines.clone(), 10, 20).is_empty());

        lines.insert(2, line("2", 15, "broken"));
        assert_eq!(lines_of_version(lines, 10, 20), ["broken"]);
    }
}
