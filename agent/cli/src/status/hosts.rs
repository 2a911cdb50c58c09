//! The table of host names in `swell status`.

use groundswell_explain::hosts::{self, HostRow};
use groundswell_explain::model::FleetModel;
use groundswell_terminal::screen::table;
use groundswell_units::formatting::literal;

use super::sheet::{Rank, Sheet};

/// Adds the hosts that `is_wanted` accepts. Their errors are too long for a column, so they follow the table.
pub(super) fn render(sheet: &mut Sheet, fleet: &FleetModel<'_>, is_wanted: impl Fn(&HostRow) -> bool) {
    let screen = sheet.screen;
    let mut rows = Vec::new();
    let mut errors = Vec::new();
    for row in hosts::rows(fleet.agent, fleet.wording) {
        if !is_wanted(&row) {
            continue;
        }
        if let Some(error) = &row.error {
            errors.push(screen.warn(&literal(&format!("{} {error}", row.host))));
        }
        rows.push([row.host, row.component.to_string(), row.state, row.expiry].map(|text| literal(&text)));
    }
    if rows.is_empty() {
        return;
    }
    sheet.add_table(
        "hosts",
        Rank::Headline,
        &table(screen, ["HOST", "COMPONENT", "STATE", "CERTIFICATE"], &rows),
    );
    sheet.add_list("hosts' errors", &errors.join("\n"));
}
