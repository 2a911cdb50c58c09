//! The top of `swell status`: what needs attention, and a row for each component and environment.

use std::fmt::Write;

use groundswell_api::messages::AgentStatus;
use groundswell_explain::Wording;
use groundswell_explain::health::attention::{self, Item, verdict};
use groundswell_explain::health::components::{Installation, Row, coverage, rows};
use groundswell_explain::health::operation::Operation;
use groundswell_explain::health::silences;
use groundswell_terminal::screen::{Screen, literal, table};

/// Without --all.
const ITEMS_SHOWN: usize = 6;
const ROWS_SHOWN: usize = 9;

pub(super) struct Overview<'a> {
    pub(super) agent: &'a AgentStatus,
    pub(super) wording: &'a Wording,
    pub(super) installations: &'a [Installation<'a>],
    pub(super) attention: Vec<Item>,
    pub(super) rows: Vec<Row>,
}

impl<'a> Overview<'a> {
    pub(super) fn of(
        agent: &'a AgentStatus,
        installations: &'a [Installation<'a>],
        wording: &'a Wording,
    ) -> Self {
        let attention = attention::find(agent, installations, wording);
        let rows = rows(agent, installations);
        Self { agent, wording, installations, attention, rows }
    }

    pub(super) fn render(&self, shows_all: bool, screen: Screen) -> String {
        let verdict = verdict(&self.attention);
        let coverage = coverage(self.agent);
        let mut text = match (self.attention.is_empty(), coverage) {
            (true, None) => format!("health  {}\n", screen.good(&verdict)),
            (true, Some(coverage)) => format!("health  {verdict} as far as is known: {coverage}\n"),
            (false, None) => format!("health  {}\n", screen.bad(&verdict)),
            (false, Some(coverage)) => format!("health  {}; {coverage}\n", screen.bad(&verdict)),
        };
        let (items, rest) = self
            .attention
            .split_at(if shows_all { usize::MAX } else { ITEMS_SHOWN }.min(self.attention.len()));
        text.extend(items.iter().map(|item| format!("\n{}", render_item(item, self.wording, screen))));
        if !rest.is_empty() {
            let _ =
                writeln!(text, "\n{}", screen.faint(&format!("and {} more: --all shows them", rest.len())));
        }
        for silence in silences::in_force(&self.agent.node, self.wording.now) {
            let _ = writeln!(text, "silence {}", literal(&silence.describe(self.wording)));
        }
        let unwell = self.rows.iter().filter(|row| !row.is_well()).count();
        let most = if shows_all { usize::MAX } else { unwell.clamp(ROWS_SHOWN, 3 * ROWS_SHOWN) };
        let (shown, rest) = self.rows.split_at(most.min(self.rows.len()));
        if !shown.is_empty() {
            let _ = write!(text, "\n{}", render_rows(shown.iter(), screen));
        }
        if !rest.is_empty() {
            let state = if rest.iter().all(Row::is_well) { ", all ready" } else { "" };
            let _ = writeln!(
                text,
                "{}",
                screen.faint(&format!("and {} more{state}: --all shows them", rest.len()))
            );
        }
        text
    }
}

pub(super) fn render_item(item: &Item, wording: &Wording, screen: Screen) -> String {
    let paint = if item.is_severe() && item.silenced_until.is_none() { Screen::bad } else { Screen::warn };
    let place = if item.environment.is_empty() { String::new() } else { format!(" ({})", item.environment) };
    let mut text = format!("{}\n", paint(screen, &literal(&format!("! {}{place}", item.title))));
    let silenced = item.silenced_until.map(|until| format!("until {}", wording.time(until)));
    let facts = [
        ("since", item.since(wording)),
        ("why", Some(item.why.clone())),
        ("after", item.last_change()),
        ("then", item.done_since(wording)),
        ("silenced", silenced),
    ];
    let remedies = item.remedies.iter().map(Operation::command_line).chain(item.advice.clone());
    let remedies =
        remedies.enumerate().map(|(index, line)| (if index == 0 { "try" } else { "or" }, Some(line)));
    for (label, line) in facts.into_iter().chain(remedies) {
        line.iter().for_each(|line| {
            _ = writeln!(text, "  {} {}", screen.faint(&format!("{label:5}")), literal(line));
        });
    }
    text
}

pub(super) fn render_rows<'a>(rows: impl Iterator<Item = &'a Row>, screen: Screen) -> String {
    let cells = |row: &Row| row.cells().map(|cell| literal(&cell));
    let heading = ["COMPONENT", "ENVIRONMENT", "VERSION", "READY", "REQUESTS", "ERRORS", "P95", "15 MIN"];
    table(screen, heading, &rows.map(cells).collect::<Vec<_>>())
}
