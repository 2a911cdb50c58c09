//! The top of `swell status`: what needs attention, and the applications.

use groundswell_api::messages::AgentStatus;
use groundswell_explain::Severity;
use groundswell_explain::health::attention::{FactKind, Item, verdict};
use groundswell_explain::health::components::{Row, coverage};
use groundswell_explain::health::last_lines::{LastLines, Source};
use groundswell_explain::health::silences;
use groundswell_explain::model::FleetModel;
use groundswell_operations::context::Context;
use groundswell_operations::status;
use groundswell_terminal::screen::Screen;
use groundswell_units::formatting::literal;

use super::layout::{ENVIRONMENT, Table, Verbosity};
use super::sheet::{Rank, Sheet};

const TOPIC: &str = "troubles";
/// So many troubles are explained before anything else gets room.
const ITEMS_EXPLAINED: usize = 2;
/// So many are named before any list gets a second line.
const ITEMS_NAMED: usize = 5;
/// How many lines of its program a trouble has without `--all`.
const LOG_LINES_SHOWN: usize = 4;

pub(super) fn fetch_last_lines<'a>(
    items: impl Iterator<Item = &'a Item>,
    agent: &AgentStatus,
    context: &Context,
    screen: Screen,
) -> LastLines {
    // JSON is polled, and passed on to those who may not read logs.
    if screen.json {
        return LastLines::new();
    }
    status::last_lines(items.filter_map(|item| Source::of(item, agent)).collect(), &agent.node, context)
}

pub(super) fn render(sheet: &mut Sheet, fleet: &FleetModel<'_>, last_lines: &LastLines) {
    let screen = sheet.screen;
    sheet.add(TOPIC, Rank::Essential, &format!("health  {}", describe_health(fleet, screen)));
    add_items(sheet, fleet.attention.iter(), fleet, last_lines);
    super::applications::render(sheet, fleet);
    if sheet.verbosity == Verbosity::All && !fleet.rows().is_empty() {
        sheet.add_table("components", Rank::Headline, &render_rows(fleet.rows().iter(), fleet, screen));
    }
}

pub(super) fn silence_lines(fleet: &FleetModel<'_>) -> String {
    let mut text = String::new();
    for silence in silences::in_force(&fleet.agent.node, fleet.wording.now) {
        text += &format!("silence {}\n", literal(&silence.describe(fleet.wording)));
    }
    text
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

pub(super) fn add_items<'a>(
    sheet: &mut Sheet,
    items: impl Iterator<Item = &'a Item>,
    fleet: &FleetModel<'_>,
    last_lines: &LastLines,
) {
    for (index, item) in items.enumerate() {
        if index == 0 || sheet.verbosity == Verbosity::All {
            sheet.begin_paragraph();
        }
        let title_rank = match index {
            0..ITEMS_EXPLAINED => Rank::Essential,
            ITEMS_EXPLAINED..ITEMS_NAMED => Rank::Headline,
            _ => Rank::Rest,
        };
        let title = title_line(item, sheet.screen);
        sheet.add(TOPIC, title_rank, &title);

        let rank = if index < ITEMS_EXPLAINED { title_rank } else { title_rank.max(Rank::Detail) };
        add_explanation(sheet, item, rank, fleet, last_lines);
    }
    sheet.begin_paragraph();
}

fn title_line(item: &Item, screen: Screen) -> String {
    let paint = if item.severity() == Severity::Bad { Screen::bad } else { Screen::warn };
    let place = if item.environment.is_empty() { String::new() } else { format!(" ({})", item.environment) };
    paint(screen, &literal(&format!("! {}{place}", item.title)))
}

/// Adds the reason, the program's last line and the first suggestion with `rank`, and all else as background.
fn add_explanation(
    sheet: &mut Sheet,
    item: &Item,
    rank: Rank,
    fleet: &FleetModel<'_>,
    last_lines: &LastLines,
) {
    let screen = sheet.screen;
    let most = sheet.verbosity.limit(LOG_LINES_SHOWN);
    let background = rank.max(Rank::Background);
    let mut add = |rank: Rank, label: &str, text: &str| {
        sheet.add(TOPIC, rank, &format!("  {} {}", screen.faint(&format!("{label:5}")), literal(text)));
    };

    for fact in item.facts(fleet.wording) {
        let is_needed = matches!(fact.kind, FactKind::Why | FactKind::Silenced);
        add(if is_needed { rank } else { background }, fact.kind.label(), &fact.text);
    }
    if let Some(source) = Source::of(item, fleet.agent)
        && let Some(lines) = last_lines.get(&source)
    {
        let machine = fleet.wording.machine(&source.node);
        for (index, line) in lines.iter().enumerate().skip(lines.len().saturating_sub(most)) {
            let is_last = index + 1 == lines.len();
            add(if is_last { rank } else { background }, "log", &format!("{machine} | {line}"));
        }
    }
    if let Some((first, others)) = item.suggestions().split_first() {
        add(rank, "try", first);
        for other in others {
            add(background, "or", other);
        }
    }
}

pub(super) fn render_rows<'a>(
    rows: impl Iterator<Item = &'a Row>,
    fleet: &FleetModel<'_>,
    screen: Screen,
) -> String {
    let mut table =
        Table::new(["COMPONENT", ENVIRONMENT, "VERSION", "READY", "REQUESTS", "ERRORS", "P95", "15 MIN"]);
    for row in rows {
        table.push(row.cells());
    }
    table.hide_unnamed_environment(&fleet.agent.node);
    table.render(screen)
}
