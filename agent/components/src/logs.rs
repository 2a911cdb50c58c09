//! Streams what a component's programs print, from the agent's output files or from systemd's journal.

mod files;
mod journal;

use std::io;
use std::path::{Path, PathBuf};

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use groundswell_api::components::ComponentView;
use groundswell_api::logs::{LINES_MAX, LogLine, LogRequest};
use groundswell_release::definition::Definition;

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
            for field in ["_SYSTEMD_UNIT", "UNIT"] {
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

/// Batches of lines. Dropping it ends all reading.
pub type LogStream = BoxStream<'static, io::Result<Vec<LogLine>>>;

#[must_use]
pub fn read(sources: LogSources, request: LogRequest) -> LogStream {
    let request_of = |runner| {
        let lines = if runner == sources.runner { request.lines.min(LINES_MAX) } else { 0 };
        (lines > 0 || request.follow).then_some(LogRequest { lines, ..request })
    };
    let files = request_of(RunnerKind::Agent).map(|request| files::read(sources.folder, request));
    let journal =
        request_of(RunnerKind::Systemd).and_then(|request| Some(journal::read(&sources.journal?, request)));
    stream::select_all(files.into_iter().chain(journal)).boxed()
}

/// The last lines that can be read at once.
pub(crate) async fn last_lines(sources: LogSources) -> Vec<String> {
    let all = read(sources, LogRequest { lines: 200, follow: false }).collect::<Vec<_>>();
    let all = tokio::time::timeout(std::time::Duration::from_secs(1), all).await.unwrap_or_default();
    let mut lines: Vec<String> = all.into_iter().flatten().flatten().map(|line| line.text).collect();
    // More were asked for, since some entries of a journal are left out.
    lines.split_off(lines.len().saturating_sub(20))
}

/// Splits output into lines of bounded length, with secrets masked. It `is_cut` if it begins or ends within a line.
fn split(bytes: &[u8], source: &str, unix_ms: Option<u64>, is_cut: bool) -> Vec<LogLine> {
    let mut lines = Vec::new();
    let text = String::from_utf8_lossy(bytes);
    let text = groundswell_secrets::mask::mask_cut(&text, is_cut);
    for mut rest in text.lines() {
        loop {
            let text;
            (text, rest) = rest.split_at(rest.floor_char_boundary(LINE_BYTES_MAX));
            lines.push(LogLine { source: source.to_owned(), unix_ms, text: text.to_owned() });
            if rest.is_empty() {
                break;
            }
        }
    }
    lines
}
