//! Checks the hosts of new releases against each other, and against those that the fleet has.

use std::collections::BTreeSet;

use groundswell_application::routes::Claim;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::audiences::{self, describe};
use groundswell_release::definition::{Authority, Https, Site, is_private_name};
use groundswell_release::release_set::ReleaseSet;
use groundswell_settings::certificates::component_of;
use groundswell_terminal::failure::{CliError, Code};

use super::Publisher;
use crate::catalog::{Agent, claims, definition_of, model};

struct Objection {
    why: String,
    todo: &'static str,
}

/// Refuses a host that is taken, or that could not be served. Returns warnings.
pub(super) fn check(
    set: &ReleaseSet,
    agent: Agent<'_>,
    publisher: Publisher<'_>,
    what: &str,
) -> Result<Vec<String>, CliError> {
    let node = agent.node;
    let mut warnings: Vec<String> = set.manifests().filter_map(|manifest| unnamed(manifest, node)).collect();
    let new: Vec<Claim> =
        set.manifests().flat_map(|manifest| claims::of_release(manifest, &manifest.select, node)).collect();
    if new.is_empty() {
        return Ok(warnings);
    }

    let old = model::read(agent)?.claims();
    let staying: Vec<&Claim> = old.iter().filter(|claim| !is_replaced(claim, set)).collect();
    let served: Vec<&Claim> = staying.iter().copied().chain(&new).collect();
    warnings.extend(old.iter().filter_map(|claim| given_up(claim, &served)));
    let mut objections = Vec::new();
    for (index, claim) in new.iter().enumerate() {
        objections.extend(unservable(claim, node));
        for other in staying.iter().copied().chain(&new[..index]) {
            if other.component != claim.component && other.site.host.name == claim.site.host.name {
                objections.extend(rivalry(claim, other));
            }
        }
        objections.extend(of_other_environment(claim, &old));
        objections.extend(fronted_elsewhere(claim, &old, node));
    }

    // Nothing may stand in the way back.
    let goes_on = publisher.force || set.manifests().any(|manifest| manifest.rolls_back);
    for Objection { why, todo } in objections {
        if !goes_on {
            return Err(CliError::new(Code::Refused, what, why, todo));
        }
        warnings.push(why);
    }
    warnings.dedup();
    Ok(warnings)
}

fn is_replaced(claim: &Claim, set: &ReleaseSet) -> bool {
    let mut successors = set.manifests().filter(|manifest| manifest.component == claim.component);
    successors.any(|manifest| claim.machines.iter().all(|machine| manifest.select.selects(machine)))
}

/// Warns of a host that nothing will serve, since somebody who meant to add a name may have replaced one.
fn given_up(claim: &Claim, served: &[&Claim]) -> Option<String> {
    let Site { host, https, .. } = &claim.site;
    if served.iter().any(|other| other.site.host == *host) {
        return None;
    }
    let warning = format!("{} will no longer be served, unless `host` lists it too", host.url());
    let is_supplied = https.certificate.is_some() || https.authority == Authority::Own;
    if !is_supplied || served.iter().any(|other| other.site.host.name == host.name) {
        return Some(warning);
    }
    let certificate = component_of(&host.name);
    Some(format!(
        "{warning}; its certificate stays for a rollback, until `swell component remove {certificate}`"
    ))
}

/// Warns of an environment that `host` leaves out, which may be misspelt there.
fn unnamed(manifest: &Manifest, node: &Status) -> Option<String> {
    let definition = definition_of(manifest)?;
    if !definition.has_host() {
        return None;
    }
    let sites = definition.sites(&manifest.select);
    let mut machines = audiences::members(node, &manifest.select);
    let machine = machines.find(|machine| !sites.iter().any(|site| site.audience.selects(machine)))?;
    Some(format!("{} has no `host` for the environment {}", manifest.component, machine.ring))
}

fn unservable(claim: &Claim, node: &Status) -> Option<Objection> {
    let name = &claim.site.host.name;
    let asks_public = claim.site.https.has_source_of(&Https::default());
    if asks_public && is_private_name(name) {
        return Some(Objection {
            why: format!("no public certificate authority issues a certificate for {name}"),
            todo: "write authority = \"own\" in [https], or for one environment in [https.environments.NAME]; \
                   in a Compose file, that key goes under x-swell",
        });
    }
    if audiences::members(node, &claim.site.fronts).next().is_none() {
        return Some(Objection {
            why: format!("{name} has no front, since no machine is in {}", describe(&claim.site.fronts)),
            todo: "correct `fronts`, or label machines with `swell fleet enrol MACHINE --labels KEY=VALUE`",
        });
    }
    None
}

/// Keeps the clients of production from staging. All paths of a name share its cookies, its fronts and its TLS key, so a
/// new path belongs to the environments that the name has.
fn of_other_environment(claim: &Claim, old: &[Claim]) -> Option<Objection> {
    let host = &claim.site.host;
    let mut earlier: Vec<&Claim> = old.iter().filter(|old| old.site.host == *host).collect();
    if earlier.is_empty() {
        earlier = old.iter().filter(|old| old.site.host.name == host.name).collect();
    }
    let rings: BTreeSet<&String> =
        earlier.iter().flat_map(|old| &old.machines).map(|machine| &machine.ring).collect();
    let before = rings.first()?;
    let added = claim.machines.iter().find(|machine| !rings.contains(&machine.ring))?;
    Some(Objection {
        why: format!(
            "{} leads to the environment {before}, and would also lead to {}",
            host.name, added.ring
        ),
        todo: "give each its own, as in host = { staging = \"staging.shop.example\", production = \"shop.example\" }; \
               with --force they share its clients",
    })
}

/// Keeps a name's key and clients from the fronts of another environment, unless `fronts` names that or they have it already.
fn fronted_elsewhere(claim: &Claim, old: &[Claim], node: &Status) -> Option<Objection> {
    let Site { host, audience, fronts, .. } = &claim.site;
    if audience.rings.is_empty() || !fronts.rings.is_empty() {
        return None;
    }
    if old.iter().any(|old| old.site.host.name == host.name && old.site.fronts == *fronts) {
        return None;
    }
    let front = audiences::members(node, fronts).next()?;
    Some(Objection {
        why: format!(
            "{} has no front in its own environment, so its key would go to {}",
            host.name, front.ring
        ),
        todo: "give a machine of its environment the labels of `fronts`, or name the other environment there as `ring`",
    })
}

/// Checks two components that have the same name, with any paths.
fn rivalry(claim: &Claim, other: &Claim) -> Option<Objection> {
    let host = &claim.site.host;
    let both = format!("{} and {}", other.component, claim.component);
    if other.site.host == *host {
        return Some(Objection {
            why: format!("{both} both claim {host}, and only the first in the alphabet would be served"),
            todo: "give one another name or a path, or take the name from the other first",
        });
    }
    if !other.site.https.has_source_of(&claim.site.https) {
        return Some(Objection {
            why: format!("{both} want different certificates for {}", host.name),
            todo: "give both the same `authority` or `certificate`; to change both, deploy the first with --force",
        });
    }
    None
}
