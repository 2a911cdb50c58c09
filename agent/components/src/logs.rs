//! Streams what a component's programs print, from the agent's output files or from systemd's journal.

mod files;
mod journal;

use std::io;
use std::path::{Path, PathBuf};

use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use groundswell_api::components::ComponentView;
use groundswell_api::logs::{LINES_MAX, LogLine, LogRequest, pattern};
use groundswell_release::definition::Definition;
use groundswell_units::clock::unix_ms;
use regex::Regex;

use crate::record::ComponentRecord;
use crate::version::choose_runner;
use groundswell_api::components::RunnerKind;
use groundswell_config::ComponentConfig;
use groundswell_running::service::systemd;

/// Longer lines are split, so that each fits a line of the control API even if every byte is escaped.
const LINE_BYTES_MAX: usize = 8 * 1024;

/// Where a component's output goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSources {
    /// Has the past lines. The other is followed too, since a switch may change the runner.
    runner: RunnerKind,
    folder: PathBuf,
    /// Matches for `journalctl`; `None` without systemd.
    journal: Option<Vec<String>>,
}

impl LogSources {
    /// Goes by the definition, so that it also works while nothing runs. Reads files.
    pub fn find(data: &Path, config: &ComponentConfig, view: &ComponentView) -> Self {
        let name = config.name.as_str();
        // A damaged record must not hide the output.
        let versions = ComponentRecord::read(data, name).unwrap_or_default().versions;
        let current = versions.iter().rfind(|one| view.tree.is_none_or(|tree| one.tree == tree));
        let released = current.and_then(|one| Definition::parse(one.definition.as_ref()?).ok());
        let runner = config
            .agent
            .then_some(RunnerKind::Systemd)
            .or(view.runner)
            .or_else(|| choose_runner(config, released.as_ref()).ok());
        let mut matches = systemd::journal_arguments(name, data);
        let definition = config.resolve(released.as_ref());
        if let Some(unit) = definition.runs.existing_unit().or(config.agent.then_some("groundswell.service"))
        {
            // What the unit prints, and what systemd says of it.
            for field in ["_SYSTEMD_UNIT", "UNIT", "OBJECT_SYSTEMD_UNIT"] {
                matches.extend(["+".to_owned(), format!("{field}={unit}")]);
            }
        }
        Self {
            runner: runner.unwrap_or(RunnerKind::Agent),
            folder: data.join("services").join(name).join("output"),
            journal: systemd::is_available().is_ok().then_some(matches),
        }
    }
}

/// Batches of lines, of which the first has all past ones. Dropping it ends all reading.
pub type LogStream = BoxStream<'static, io::Result<Vec<LogLine>>>;

/// The lines that were asked for.
#[derive(Clone)]
struct Wanted {
    /// How many past ones.
    lines: usize,
    follow: bool,
    since_unix_ms: u64,
    /// It sees lines after masking, so that nobody can guess a secret by it.
    pattern: Option<Regex>,
}

impl Wanted {
    fn of(request: &LogRequest) -> io::Result<Self> {
        let pattern = (!request.grep.is_empty()).then(|| pattern(&request.grep)).transpose();
        Ok(Self {
            lines: request.lines.min(LINES_MAX) as usize,
            follow: request.follow,
            since_unix_ms: request
                .since_s
                .map_or(0, |seconds| unix_ms().saturating_sub(u64::from(seconds) * 1000)),
            pattern: pattern.map_err(io::Error::other)?,
        })
    }

    /// A note that lines are missing always does.
    fn matches(&self, line: &LogLine) -> bool {
        line.text == files::SKIPPED
            || line.source.starts_with("systemd-journald[")
            || self.pattern.as_ref().is_none_or(|pattern| line.matches(pattern))
    }
}

#[must_use]
pub fn read(sources: LogSources, request: &LogRequest) -> LogStream {
    let wanted = match Wanted::of(request) {
        Ok(wanted) => wanted,
        Err(error) => return stream::iter([Err(error)]).boxed(),
    };
    let wanted_of = |runner| {
        let lines = if runner == sources.runner { wanted.lines } else { 0 };
        (lines > 0 || wanted.follow).then(|| Wanted { lines, ..wanted.clone() })
    };
    let files = wanted_of(RunnerKind::Agent).map(|wanted| files::read(sources.folder, wanted));
    let journal =
        wanted_of(RunnerKind::Systemd).and_then(|wanted| Some(journal::read(sources.journal?, wanted)));
    let begin = async move {
        let mut past = Vec::new();
        let mut all = Vec::from_iter(files.into_iter().chain(journal));
        for source in &mut all {
            past.extend(source.next().await.transpose()?.into_iter().flatten());
        }
        let later = stream::select_all(all).map_ok(move |mut lines| {
            lines.retain(|line| wanted.matches(line));
            lines
        });
        io::Result::Ok(stream::iter([Ok(past)]).chain(later))
    };
    stream::once(begin).try_flatten().map_ok(in_pieces).boxed()
}

/// The last lines that can be read at once.
pub(crate) async fn last_lines(sources: LogSources) -> Vec<String> {
    let all = read(sources, &LogRequest::last(20, false)).collect::<Vec<_>>();
    let all = tokio::time::timeout(std::time::Duration::from_secs(1), all).await.unwrap_or_default();
    all.into_iter().flatten().flatten().map(|line| line.text).collect()
}

/// Splits output into lines, with secrets masked. It `is_cut` if it begins or ends within a line.
fn split(bytes: &[u8], source: &str, unix_ms: Option<u64>, is_cut: bool) -> Vec<LogLine> {
    let text = String::from_utf8_lossy(bytes);
    let text = groundswell_secrets::mask::mask_cut(&text, is_cut);
    text.lines().map(|text| LogLine { source: source.to_owned(), unix_ms, text: text.to_owned() }).collect()
}

/// Bounds the length of lines. This comes last, so that a search sees them whole.
fn in_pieces(lines: Vec<LogLine>) -> Vec<LogLine> {
    let mut pieces = Vec::with_capacity(lines.len());
    for line in lines {
        let mut rest = &*line.text;
        while rest.len() > LINE_BYTES_MAX {
            let text;
            (text, rest) = rest.split_at(rest.floor_char_boundary(LINE_BYTES_MAX));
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
