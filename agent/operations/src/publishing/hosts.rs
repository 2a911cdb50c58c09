//! Has the model review the hosts of new releases, and words what it finds.

use groundswell_application::hosts::{GivenUp, Objection, environment_without_host, review};
use groundswell_application::routes::Claim;
use groundswell_release::problem::Problem;
use groundswell_release::release_set::ReleaseSet;

use super::checks::Checker;
use crate::catalog::{claims, model};
use crate::risks::Risk;

/// Refuses a host that is taken, or that could not be served. Returns warnings.
pub(super) fn check(set: &ReleaseSet, checker: &mut Checker<'_>) -> Result<Vec<String>, Problem> {
    let agent = checker.agent;
    let node = agent.node;
    let mut warnings = Vec::new();
    for manifest in set.manifests() {
        if let Some(environment) = environment_without_host(manifest, node) {
            warnings.push(format!("{} has no `host` for the environment {environment}", manifest.component));
        }
    }
    let new: Vec<Claim> =
        set.manifests().flat_map(|manifest| claims::of_release(manifest, &manifest.select, node)).collect();
    if new.is_empty() {
        return Ok(warnings);
    }

    let old = model::read(agent)?.claims();
    let found = review(&Vec::from_iter(set.manifests()), &new, &old, node);
    warnings.extend(found.given_up.iter().map(describe_given_up));

    // Nothing may stand in the way back.
    let is_repeated = set.manifests().any(|manifest| checker.is_repeated(manifest));
    for objection in &found.objections {
        let why = objection.to_string();
        let mut refusal = Problem::refused(checker.what, &why, remedy(objection));
        refusal.is_in_definition =
            matches!(objection, Objection::PrivateName(..) | Objection::OtherEnvironment { .. });
        match risk_of(objection) {
            _ if is_repeated => {}
            Some(risk) => checker.require_consent(risk, refusal)?,
            None if checker.force => {}
            None => return Err(refusal),
        }
        warnings.push(why);
    }
    warnings.dedup();
    Ok(warnings)
}

fn describe_given_up(given_up: &GivenUp) -> String {
    let warning = format!("{} will no longer be served, unless `host` lists it too", given_up.host.url());
    let Some(certificate) = &given_up.certificate else { return warning };
    format!("{warning}; its certificate stays for a rollback, until `swell component remove {certificate}`")
}

/// Returns the risk of an objection that would send clients or keys where they do not belong.
fn risk_of(objection: &Objection) -> Option<Risk> {
    match objection {
        Objection::OtherEnvironment { .. } | Objection::FrontedElsewhere { .. } => Some(Risk::SharedData),
        Objection::Taken(..) => Some(Risk::TakenName),
        Objection::PrivateName(..) | Objection::NoFront { .. } | Objection::OtherCertificate(..) => None,
    }
}

fn remedy(objection: &Objection) -> &'static str {
    match objection {
        Objection::PrivateName(..) => {
            "write authority = \"own\" in [https], or for one environment in [https.environments.NAME]; \
             in a Compose file, that key goes under x-swell"
        }
        Objection::NoFront { .. } => {
            "correct `fronts`, or label machines with `swell fleet enrol MACHINE --labels KEY=VALUE`"
        }
        Objection::OtherEnvironment { .. } => {
            "give each its own, as in host = { staging = \"staging.shop.example\", production = \"shop.example\" }; \
             with --accept shared-data they share its clients"
        }
        Objection::FrontedElsewhere { .. } => {
            "give a machine of its environment the labels of `fronts`, or name the other environment there as `ring`"
        }
        Objection::Taken(..) => {
            "give one another name or a path, or take the name from the other first; to rename an \
             application, add --accept taken-name"
        }
        Objection::OtherCertificate(..) => {
            "give both the same `authority` or `certificate`; to change both, deploy the first with --force"
        }
    }
}
