//! The check of `swell doctor` on what a later environment would inherit.

use groundswell_protocol::node::Status;
use groundswell_units::formatting::truncated_list;

use super::{Findings, Level};
use crate::catalog::{Agent, model};
use crate::context::Context;

const CHECK: &str = "environments";
const COMPONENTS_SHOWN: usize = 12;

pub(super) fn check(findings: &mut Findings, node: &Status, context: &Context) {
    let fleet = match context.daemon().and_then(|daemon| model::read(Agent { daemon: &daemon, node })) {
        Ok(fleet) => fleet,
        Err(error) => {
            findings.add(CHECK, Level::NotChecked, error.why, error.todo);
            return;
        }
    };
    let unconfined = fleet.unconfined();
    if !unconfined.is_empty() {
        let components = truncated_list(&unconfined, COMPONENTS_SHOWN);
        let what =
            format!("the first machine of a later environment would get {components}, with any secrets");
        findings.add(CHECK, Level::Warning, what, "`swell fleet confine`, unless they are shared on purpose");
    }
    findings.ok_unless_found(CHECK, "a later one starts empty");
}
