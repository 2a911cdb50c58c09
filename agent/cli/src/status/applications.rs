//! The table of applications in `swell status`, and the details of one.

use groundswell_explain::environments;
use groundswell_explain::model::FleetModel;
use groundswell_explain::model::applications::{ApplicationRow, Column};
use groundswell_units::formatting::literal;

use super::layout::Table;
use super::sheet::{Rank, Sheet};

/// So many applications come before the background of troubles.
const PREFERRED: usize = 10;

pub(super) fn render(sheet: &mut Sheet, fleet: &FleetModel<'_>) {
    let rows = &fleet.applications().rows;
    if rows.is_empty() {
        return;
    }
    let columns = Column::fitting(rows, environments::are_named(&fleet.agent.node), sheet.width());
    let mut table = Table::new(columns.iter().map(|column| column.heading().to_uppercase()));
    for row in rows {
        table.push(columns.iter().map(|column| column.text(row)));
    }
    let text = table.render(sheet.screen);
    sheet.add_long_table("applications", Rank::Headline, PREFERRED, &text);
}

pub(super) fn unused_line(fleet: &FleetModel<'_>) -> String {
    fleet.applications().describe_unused().map(|text| format!("unused  {text}")).unwrap_or_default()
}

/// Lists the addresses, variables, certificates and state of an application in each of its environments.
pub(super) fn add_details(sheet: &mut Sheet, rows: &[&ApplicationRow]) {
    for row in rows {
        let place =
            if rows.len() > 1 { format!(" ({})", Column::Environment.text(row)) } else { String::new() };
        let line = |label: &str, text: &str| literal(&format!("{label:11} {text}{place}"));
        let addresses: Vec<&str> = row.addresses.iter().map(|address| address.text.as_str()).collect();
        if !addresses.is_empty() {
            sheet.add("details", Rank::Headline, &line("address", &addresses.join(" ")));
        }
        for detail in row.details() {
            sheet.add(
                "details",
                Rank::Detail,
                &line(detail.label, &format!("{}: {}", detail.component, detail.text)),
            );
        }
    }
}
