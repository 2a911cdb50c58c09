//! The table of host names, with their certificates.

use groundswell_explain::hosts::{self, HostRow};
use maud::Html;

use super::View;
use super::parts::{cell, titled_table};

pub(super) fn table(view: &View<'_>, is_wanted: impl Fn(&HostRow) -> bool) -> Html {
    let mut rows = hosts::rows(&view.snapshot.agent, view.wording);
    rows.retain(is_wanted);
    let cells = rows.into_iter().map(|row| {
        [row.host, row.component.to_string(), row.state, row.expiry, row.error.unwrap_or_default()].map(cell)
    });
    titled_table("Hosts", &["Host", "Component", "State", "Certificate", "Last error"], cells)
}
