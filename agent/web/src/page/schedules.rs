//! The table of a component's scheduled tasks.

use groundswell_explain::{Severity, schedules};
use groundswell_protocol::trust::names::ComponentName;
use maud::{Html, html};

use super::View;
use super::parts::{cell, notice, titled_table};

pub(super) fn table(view: &View<'_>, component: &ComponentName, environment: &str) -> Html {
    let mut rows = schedules::rows(&view.snapshot.agent, view.wording);
    rows.retain(|row| row.component == *component);
    rows.retain(|row| {
        environment.is_empty() || row.environment.as_ref().is_none_or(|ring| ring == environment)
    });
    let warnings: Vec<String> = rows.iter().filter_map(|row| row.warning.clone()).collect();
    let cells = rows.into_iter().map(|row| [row.name, row.schedule, row.last, row.next].map(cell));
    html! {
        (titled_table("Schedules", &["Task", "Schedule", "Last run", "Next run"], cells))
        @for warning in &warnings { (notice(Severity::Warn, warning)) }
    }
}
