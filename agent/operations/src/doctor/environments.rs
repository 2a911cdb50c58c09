//! The check of `swell doctor` on what a later environment would inherit, and which keys would count for it.

use groundswell_release::problem::Problem;
use groundswell_units::formatting::truncated_list;

use super::{Deployed, Findings, Level};
use crate::stale_limits;

const CHECK: &str = "environments";
const COMPONENTS_SHOWN: usize = 12;

pub(super) fn check(findings: &mut Findings, deployed: &Result<Deployed<'_>, Problem>) {
    findings.add_from(CHECK, deployed, add_findings);
    findings.ok_unless_found(CHECK, "a later one starts empty");
}

fn add_findings(findings: &mut Findings, deployed: &Deployed<'_>) -> Result<(), Problem> {
    let Deployed { fleet, bundle, .. } = deployed;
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

    for limit in fleet.dangling_limits(&bundle.newest_policy().named_keys) {
        findings.add(CHECK, Level::Warning, stale_limits::describe(&limit), stale_limits::remedy(&limit));
    }
    Ok(())
}
