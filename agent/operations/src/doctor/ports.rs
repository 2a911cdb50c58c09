//! The check of `swell doctor` on who can connect to the fleet's services.

use groundswell_protocol::trust::manifest::Select;
use groundswell_release::problem::Problem;

use super::{Deployed, Finding, Findings, Level};
use crate::ingress::{Concern, clients, endpoints, machines, old_defaults};

const CHECK: &str = "ports";

pub(super) fn check(findings: &mut Findings, deployed: &Result<Deployed<'_>, Problem>) {
    findings.add_from(CHECK, deployed, add_findings);
    findings.ok_unless_found(CHECK, "no release declares one");
}

fn add_findings(findings: &mut Findings, deployed: &Deployed<'_>) -> Result<(), Problem> {
    let Deployed { agent, ref fleet, context, .. } = *deployed;
    let everybody = Select::default();
    let mut releases = Vec::new();
    for component in fleet.components() {
        releases.extend(fleet.installed(component, &everybody).into_iter().cloned());
        // A port that a rollout closes stays open somewhere until that is done.
        releases.extend(fleet.done(component, &everybody).into_iter().cloned());
    }
    releases.dedup_by_key(|release| release.rollout);

    let names = context.names();
    let concerns = [
        old_defaults::in_force(&releases),
        clients::unknown(&releases, fleet),
        clients::sharing_a_user(fleet),
        machines::unprotected(&releases, agent, &names),
        releases
            .iter()
            .flat_map(|release| machines::unfiltered_clients(release, fleet, agent, &names))
            .collect(),
    ];
    for Concern { what, remedy } in concerns.into_iter().flatten() {
        findings.add(CHECK, Level::Warning, what, remedy);
    }
    for endpoint in endpoints::list(&releases).iter().filter(|endpoint| !endpoint.lacks_from) {
        let what = endpoint.describe();
        findings.findings.push(Finding { check: CHECK, level: Level::Ok, what, remedy: None });
    }
    Ok(())
}
