//! The table of applications, and the details of one.

use groundswell_explain::model::FleetModel;
use groundswell_explain::model::applications::{ApplicationRow, Column};
use groundswell_explain::{Severity, environments};
use maud::{Html, html};

use super::attention::{address_list, figure_cell};
use super::parts::{ROWS, badge, capitalise, cell, sentence, titled_table};
use super::{View, trends};

pub(super) fn table(view: &View<'_>, fleet: &FleetModel<'_>) -> Html {
    let applications = fleet.applications();
    let columns = Column::needed_by(&applications.rows, environments::are_named(&fleet.agent.node));
    let headings: Vec<_> = columns.iter().map(|column| column.heading()).collect();
    let cells = |row| columns.iter().map(|column| content(view, row, *column)).collect::<Vec<_>>();
    html! {
        (titled_table("Applications", &headings, applications.rows.iter().take(ROWS * 2).map(cells)))
        @if let Some(unused) = applications.describe_unused() { p.soft { (capitalise(&unused)) "." } }
    }
}

fn content(view: &View<'_>, row: &ApplicationRow, column: Column) -> Html {
    match column {
        Column::Name => view.component_link(&row.name),
        Column::Ready => badge(row.least_ready().severity(), &column.text(row)),
        Column::Problems => html! { @for problem in &row.problems { (badge(Severity::Warn, problem)) " " } },
        Column::Address => address_list(row.addresses.get(..1).unwrap_or_default()),
        Column::Figure(figure) => figure_cell(figure, &row.figures()),
        Column::Chart => trends::small(&row.recent()),
        Column::Environment | Column::Version => cell(column.text(row)),
    }
}

/// Shows the addresses, variables, certificates and state of an application in each of its environments.
pub(super) fn details(view: &View<'_>, rows: &[&ApplicationRow]) -> Html {
    html! {
        @for row in rows {
            @let details = row.details();
            @if !details.is_empty() || !row.addresses.is_empty() {
                @if rows.len() > 1 { h2 { (Column::Environment.text(row)) } }
                dl.facts {
                    @if !row.addresses.is_empty() { dt { "Address" } dd { (address_list(&row.addresses)) } }
                    @for detail in details {
                        dt { (capitalise(detail.label)) }
                        dd { (view.component_link(detail.component)) ": " (sentence(&detail.text)) }
                    }
                }
            }
        }
    }
}
