//! The lines of `swell status` on the copies of state and the fleet's backup.

use std::fmt::Write;

use groundswell_explain::model::FleetModel;
use groundswell_explain::model::state::{Backup, StateRow};
use groundswell_explain::{Severity, environments};
use groundswell_terminal::screen::Screen;
use groundswell_units::formatting::literal;

use super::layout::{more_line, split_shown};

/// Lists at most `most` machines' state, beginning with what would lose most.
pub(super) fn lines(fleet: &FleetModel<'_>, most: usize, screen: Screen) -> String {
    let (shown, hidden) = split_shown(fleet.state(), most);
    let mut text = String::new();
    for row in shown {
        let _ = writeln!(text, "copies  {}", describe(row, fleet, screen));
    }
    text += &more_line("copies  ", hidden, screen);

    let backup = Backup::of(fleet.agent);
    if !shown.is_empty() || matches!(backup, Backup::Sent { .. } | Backup::Pending) {
        let _ = writeln!(text, "backup  {}", backup.describe(fleet.wording));
    }
    text
}

fn describe(row: &StateRow, fleet: &FleetModel<'_>, screen: Screen) -> String {
    let environment = environments::suffix(std::slice::from_ref(&row.ring), &fleet.agent.node);
    let text = literal(&format!("{}; {}", row.copies_text, row.loss_text));
    let text = if row.severity == Severity::Plain { text } else { screen.warn(&text) };
    format!("{}{environment}: {text}", row.component)
}
