//! The check of `swell doctor` on what a later environment would inherit, and which keys would count for it.

use groundswell_protocol::node::Status;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::truncated_list;

use super::{Findings, Level};
use crate::catalog::{Agent, model};
use crate::context::Context;
use crate::stale_limits;

const CHECK: &str = "environments";
const COMPONENTS_SHOWN: usize = 12;

pub(super) fn check(findings: &mut Findings, node: &Status, context: &Context) {
    if let Err(error) = add_findings(findings, node, context) {
        findings.add(CHECK, Level::NotChecked, error.why, error.todo);
    }
    findings.ok_unless_found(CHECK, "a later one starts empty");
}

fn add_findings(findings: &mut Findings, node: &Status, context: &Context) -> Result<(), Problem> {
    let daemon = context.daemon()?;
    let fleet = model::read(Agent { daemon: &daemon, node })?;
    let unconfined = fleet.unconfined();
    if !unconfined.is_empty() {
        // A manifest does not say whether its signer meant that.
        let components = truncated_list(&unconfined, COMPONENTS_SHOWN);
        let what =
            format!("the first machine of a later environment would get {components}, with any secrets");
        let remedy =
            "`swell fleet confine`; if you share some on purpose with --everywhere, name only the others";
        findings.add(CHECK, Level::Warning, what, remedy);
    }

    let bundle = daemon.bundle()?;
    for limit in fleet.dangling_limits(&bundle.newest_policy().named_keys) {
        findings.add(CHECK, Level::Warning, stale_limits::describe(&limit), stale_limits::remedy(&limit));
    }
    Ok(())
}
