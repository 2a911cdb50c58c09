//! Checks the hosts of new releases against each other, and against those that the fleet has.

use std::collections::BTreeSet;

use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences::{self, describe};
use groundswell_release::definition::{Authority, Definition, Host, Https, Site, is_private_name};
use groundswell_settings::certificates::component_of;

use crate::routes::Claim;

/// Why a host is taken, or could not be served.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Objection {
    #[error("no public certificate authority issues a certificate for {0}")]
    PrivateName(String),
    #[error("{name} has no ingress, since no machine is in {}", describe(.fronts))]
    NoFront { name: String, fronts: Select },
    #[error("{name} leads to the environment {before}, and would also lead to {added}")]
    OtherEnvironment { name: String, before: String, added: String },
    #[error("{name} has no ingress in its own environment, so its key would go to {environment}")]
    FrontedElsewhere { name: String, environment: String },
    #[error("{0} and {1} both claim {2}, and only the first in the alphabet would be served")]
    Taken(ComponentName, ComponentName, Host),
    #[error("{0} and {1} want different certificates for {2}")]
    OtherCertificate(ComponentName, ComponentName, String),
}

/// A host that nothing will serve. Somebody who meant to add a name may have replaced one.
#[derive(Debug)]
pub struct GivenUp {
    pub host: Host,
    /// This component stays, although no host uses it any more.
    pub certificate: Option<ComponentName>,
}

#[derive(Debug)]
pub struct Review {
    pub given_up: Vec<GivenUp>,
    pub objections: Vec<Objection>,
}

/// `new` has the claims of `manifests`, and `old` those of the fleet.
pub fn review(manifests: &[&Manifest], new: &[Claim], old: &[Claim], node: &Status) -> Review {
    let staying: Vec<&Claim> = old.iter().filter(|claim| !is_replaced(claim, manifests)).collect();
    let served: Vec<&Claim> = staying.iter().copied().chain(new).collect();
    let mut objections = Vec::new();
    for (index, claim) in new.iter().enumerate() {
        objections.extend(unservable(claim, node));
        for other in staying.iter().copied().chain(&new[..index]) {
            if other.component != claim.component && other.site.host.name == claim.site.host.name {
                objections.extend(rivalry(claim, other));
            }
        }
        objections.extend(of_other_environment(claim, old));
        objections.extend(fronted_elsewhere(claim, old, node));
    }

    Review { given_up: old.iter().filter_map(|claim| given_up(claim, &served)).collect(), objections }
}

fn is_replaced(claim: &Claim, manifests: &[&Manifest]) -> bool {
    let mut successors = manifests.iter().filter(|manifest| manifest.component == claim.component);
    successors.any(|manifest| claim.machines.iter().all(|machine| manifest.select.selects(machine)))
}

fn given_up(claim: &Claim, served: &[&Claim]) -> Option<GivenUp> {
    let Site { host, https, .. } = &claim.site;
    if served.iter().any(|other| other.site.host == *host) {
        return None;
    }
    let is_supplied = https.certificate.is_some() || https.authority == Authority::Own;
    if !is_supplied || served.iter().any(|other| other.site.host.name == host.name) {
        return Some(GivenUp { host: host.clone(), certificate: None });
    }
    Some(GivenUp { host: host.clone(), certificate: Some(component_of(&host.name)) })
}

/// Returns an environment that `host` leaves out, which may be misspelt there.
pub fn environment_without_host(manifest: &Manifest, node: &Status) -> Option<String> {
    let definition = Definition::of(manifest)?;
    if !definition.has_host() {
        return None;
    }
    let sites = definition.sites(&manifest.select);
    let mut machines = audiences::members(node, &manifest.select);
    let machine = machines.find(|machine| !sites.iter().any(|site| site.audience.selects(machine)))?;
    Some(machine.ring.clone())
}

fn unservable(claim: &Claim, node: &Status) -> Option<Objection> {
    let name = &claim.site.host.name;
    let asks_public = claim.site.https.has_source_of(&Https::default());
    if asks_public && is_private_name(name) {
        return Some(Objection::PrivateName(name.clone()));
    }
    if audiences::members(node, &claim.site.fronts).next().is_none() {
        return Some(Objection::NoFront { name: name.clone(), fronts: claim.site.fronts.clone() });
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
    Some(Objection::OtherEnvironment {
        name: host.name.clone(),
        before: (*before).clone(),
        added: added.ring.clone(),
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
    Some(Objection::FrontedElsewhere { name: host.name.clone(), environment: front.ring.clone() })
}

/// Checks two components that have the same name, with any paths.
fn rivalry(claim: &Claim, other: &Claim) -> Option<Objection> {
    let host = &claim.site.host;
    let (first, second) = (other.component.clone(), claim.component.clone());
    if other.site.host == *host {
        return Some(Objection::Taken(first, second, host.clone()));
    }
    if !other.site.https.has_source_of(&claim.site.https) {
        return Some(Objection::OtherCertificate(first, second, host.name.clone()));
    }
    None
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use groundswell_release::sample::status;

    use super::*;
    use crate::testing::release;
    use crate::{Fleet, environment};

    /// Reviews a release for a fleet in which production's shop has `shop.org`.
    fn review_of(component: &str, ring: &str, host: &str) -> Review {
        let mut node = status(Vec::new());
        node.members[0].enrolment.ring = "staging".to_owned();
        let machines = node.members.iter().map(|member| member.enrolment.clone()).collect();
        let shop = release("shop", 1, &environment("production"), "run = ['web']\nhost = 'shop.org'");
        let fleet = Fleet::new(machines, [shop]);
        let next = release(component, 2, &environment(ring), &format!("run = ['web']\nhost = '{host}'"));
        let new = fleet.new_claims(next.component(), &next.definition, next.audience());
        review(&[&next.manifest], &new, &fleet.claims(), &node)
    }

    #[test]
    fn a_host_has_one_component_and_a_name_one_environment() {
        let of = |component, ring, host| review_of(component, ring, host).objections;
        assert_eq!(of("shop", "production", "shop.org"), []);
        assert_eq!(of("api", "production", "shop.org/api"), []);
        assert_matches!(of("api", "production", "shop.org")[..], [Objection::Taken(..)]);
        assert_matches!(of("api", "staging", "shop.org/api")[..], [Objection::OtherEnvironment { .. }]);
    }

    #[test]
    fn a_host_is_given_up_only_by_a_release_for_its_machines() {
        assert_eq!(review_of("shop", "production", "new.org").given_up[0].host.name, "shop.org");
        assert!(review_of("shop", "staging", "new.org").given_up.is_empty());
    }
}
