//! The table of a component's scheduled tasks.

use groundswell_explain::schedules;
use groundswell_protocol::trust::names::ComponentName;
use maud::Markup;

use super::View;
use super::parts::{cell, titled_table};

pub(super) fn table(view: &View<'_>, component: &ComponentName) -> Markup {
    let mut rows = schedules::rows(&view.snapshot.agent, view.wording);
    rows.retain(|row| row.component == *component);
    let cells = rows.into_iter().map(|row| [row.name, row.schedule, row.last, row.next].map(cell));
    titled_table("Schedules", &["Task", "Schedule", "Last run", "Next run"], cells)
}
