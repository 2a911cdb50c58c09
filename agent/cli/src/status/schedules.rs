//! The table of scheduled tasks in `swell status`.

use groundswell_explain::model::FleetModel;
use groundswell_explain::schedules::{self, ScheduleRow};
use groundswell_terminal::screen::{Screen, render_warnings, table};
use groundswell_units::formatting::literal;

/// Lists the last and the next run of each task that `is_wanted` accepts. Returns nothing if there is none.
pub(super) fn render(
    fleet: &FleetModel<'_>,
    is_wanted: impl Fn(&ScheduleRow) -> bool,
    screen: Screen,
) -> String {
    let mut rows = Vec::new();
    let mut warnings = Vec::new();
    for row in schedules::rows(fleet.agent, fleet.wording) {
        if is_wanted(&row) {
            warnings.extend(row.warning.as_deref().map(literal));
            rows.push([row.name, row.last, row.next].map(|text| literal(&text)));
        }
    }
    if rows.is_empty() {
        return String::new();
    }
    table(screen, ["TASK", "LAST RUN", "NEXT RUN"], &rows) + &render_warnings(&warnings, screen)
}
