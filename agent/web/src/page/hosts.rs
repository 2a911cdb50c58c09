//! The table of host names, with their certificates.

use groundswell_explain::hosts::HostRow;
use maud::Html;

use super::parts::{cell, titled_table};

pub(super) fn table<'a>(rows: impl IntoIterator<Item = &'a HostRow>) -> Html {
    let cells = rows.into_iter().map(|row| {
        let error = row.error.as_deref().unwrap_or_default();
        [row.host.as_str(), row.component.as_str(), &row.state, &row.expiry, error].map(cell)
    });
    titled_table("Hosts", &["Host", "Component", "State", "Certificate", "Last error"], cells)
}
