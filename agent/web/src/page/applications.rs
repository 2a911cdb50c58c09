//! The table of applications, and the details of one.

use groundswell_explain::health::operation::{Operation, Verb};
use groundswell_explain::model::FleetModel;
use groundswell_explain::model::applications::{ApplicationRow, Column};
use groundswell_explain::{Severity, environments};
use groundswell_protocol::trust::names::ComponentName;
use maud::{Html, html};

use super::attention::{address_list, figure_cell, short_links};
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
        Column::Name => view.component_link(&row.name, &row.environment),
        Column::Ready => badge(row.least_ready().severity(), &column.text(row)),
        Column::Problems => html! { @for problem in &row.problems { (badge(Severity::Warn, problem)) " " } },
        Column::Address => address_list(row.addresses.get(..1).unwrap_or_default()),
        Column::Figure(figure) => figure_cell(figure, &row.figures()),
        Column::Chart => trends::small(&row.recent()),
        Column::Environment | Column::Version => cell(column.text(row)),
    }
}

/// Shows the addresses, variables, certificates and state of an application in one environment.
pub(super) fn details(view: &View<'_>, row: &ApplicationRow, fleet: &FleetModel<'_>) -> Html {
    html! {
        dl.facts {
            @if !row.addresses.is_empty() { dt { "Address" } dd.links { (address_list(&row.addresses)) } }
            @for detail in row.details() {
                dt { (capitalise(detail.label)) }
                dd.flagged[detail.severity != Severity::Plain] {
                    @if *detail.component != row.name { (view.component_link(detail.component, &row.environment)) ": " }
                    (sentence(&detail.text)) " "
                    (short_links(view, &settings_rollback(row, detail.component, fleet)))
                }
            }
        }
    }
}

fn settings_rollback(
    row: &ApplicationRow,
    component: &ComponentName,
    fleet: &FleetModel<'_>,
) -> Vec<Operation> {
    let settings = row.settings.iter().filter(|settings| settings.component == *component);
    let operations = settings.flat_map(|settings| settings.operations(fleet.rows()));
    operations.filter(|operation| operation.verb == Verb::Rollback).collect()
}
