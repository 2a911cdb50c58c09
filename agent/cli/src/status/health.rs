//! The top of `swell status`: what needs attention, and a row for each component and environment.

use std::fmt::Write;

use groundswell_explain::health::attention::{Item, verdict};
use groundswell_explain::health::components::{Row, coverage};
use groundswell_explain::health::silences;
use groundswell_explain::model::FleetModel;
use groundswell_explain::{Severity, Wording};
use groundswell_terminal::screen::{Screen, literal, table};

use super::layout::{Verbosity, more_line, paragraph, split_shown};

/// How many things that need attention are shown without `--all`.
const ITEMS_SHOWN: usize = 6;
/// How many rows are shown without `--all`. It is up to three times as many if they are not well.
const ROWS_SHOWN: usize = 9;

pub(super) fn render(fleet: &FleetModel<'_>, verbosity: Verbosity, screen: Screen) -> String {
    let mut text = format!("health  {}\n", describe_health(fleet, screen));

    let (shown, hidden) = split_shown(&fleet.attention, verbosity.limit(ITEMS_SHOWN));
    for item in shown {
        text += &paragraph(&render_item(item, fleet.wording, screen));
    }
    text += &paragraph(&more_line("", hidden, screen));

    for silence in silences::in_force(&fleet.agent.node, fleet.wording.now) {
        let _ = writeln!(text, "silence {}", literal(&silence.describe(fleet.wording)));
    }
    text + &component_table(fleet.rows(), verbosity, screen)
}

fn describe_health(fleet: &FleetModel<'_>, screen: Screen) -> String {
    let verdict = verdict(&fleet.attention);
    let is_well = fleet.attention.is_empty();
    match coverage(fleet.agent) {
        None if is_well => screen.good(&verdict),
        None => screen.bad(&verdict),
        Some(coverage) if is_well => format!("{verdict} as far as is known: {coverage}"),
        Some(coverage) => format!("{}; {coverage}", screen.bad(&verdict)),
    }
}

fn component_table(rows: &[Row], verbosity: Verbosity, screen: Screen) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let unwell = rows.iter().filter(|row| !row.is_well()).count();
    let most = verbosity.limit(unwell.clamp(ROWS_SHOWN, 3 * ROWS_SHOWN));
    let (shown, hidden) = split_shown(rows, most);

    let mut text = render_rows(shown.iter(), screen);
    if !hidden.is_empty() {
        let state = if hidden.iter().all(Row::is_well) { ", all ready" } else { "" };
        let hint = format!("and {} more{state}: --all shows them", hidden.len());
        let _ = writeln!(text, "{}", screen.faint(&hint));
    }
    paragraph(&text)
}

pub(super) fn render_item(item: &Item, wording: &Wording, screen: Screen) -> String {
    let paint = if item.severity() == Severity::Bad { Screen::bad } else { Screen::warn };
    let place = if item.environment.is_empty() { String::new() } else { format!(" ({})", item.environment) };
    let title = literal(&format!("! {}{place}", item.title));

    let mut text = paint(screen, &title) + "\n";
    for fact in item.facts(wording) {
        text += &labelled_line(fact.kind.label(), &fact.text, screen);
    }
    for (index, suggestion) in item.suggestions().iter().enumerate() {
        let label = if index == 0 { "try" } else { "or" };
        text += &labelled_line(label, suggestion, screen);
    }
    text
}

fn labelled_line(label: &str, text: &str, screen: Screen) -> String {
    format!("  {} {}\n", screen.faint(&format!("{label:5}")), literal(text))
}

pub(super) fn render_rows<'a>(rows: impl Iterator<Item = &'a Row>, screen: Screen) -> String {
    let cells = |row: &Row| row.cells().map(|cell| literal(&cell));
    let heading = ["COMPONENT", "ENVIRONMENT", "VERSION", "READY", "REQUESTS", "ERRORS", "P95", "15 MIN"];
    table(screen, heading, &rows.map(cells).collect::<Vec<_>>())
}
