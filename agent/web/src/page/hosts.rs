//! The table of host names, with their certificates.

use groundswell_explain::hosts;
use groundswell_protocol::trust::names::ComponentName;
use maud::Markup;

use super::View;
use super::parts::{cell, titled_table};

/// Lists the hosts of one component, or of all.
pub(super) fn table(view: &View<'_>, component: Option<&ComponentName>) -> Markup {
    let mut rows = hosts::rows(&view.snapshot.agent, view.wording);
    rows.retain(|row| component.is_none_or(|name| row.component == *name));
    let cells = rows.into_iter().map(|row| {
        [row.host, row.component.to_string(), row.state, row.expiry, row.error.unwrap_or_default()].map(cell)
    });
    titled_table("Hosts", &["Host", "Component", "State", "Certificate", "Last error"], cells)
}
