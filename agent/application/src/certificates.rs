//! Which certificates the operator supplies with a deployment, for which fronts, and when one is due.

use std::collections::BTreeMap;
use std::fmt;

use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Authority, Definition};
use groundswell_settings::certificates::component_of;
use groundswell_settings::own_root::LIFETIME_S;

use crate::routes::Claim;

/// A name whose certificate the operator supplies.
pub struct Wanted {
    pub name: String,
    pub component: ComponentName,
    /// One of the components that have the name.
    pub application: ComponentName,
    /// Without a secret, the operator's root issues it.
    pub secret: Option<String>,
    /// The application runs on these machines.
    pub audience: Select,
    pub fronts: Select,
}

/// The version of a certificate under one's own root.
pub struct Issued<'a> {
    pub root: &'a str,
    pub unix_s: u64,
}

impl<'a> Issued<'a> {
    fn parse(version: &'a str) -> Option<Self> {
        let (root, time) = version.strip_prefix("root-")?.split_once('-')?;
        Some(Self { root, unix_s: time.parse().ok()? })
    }

    /// One from the future was made by a wrong clock, so it is replaced too.
    fn is_fresh(&self, now: u64) -> bool {
        const CLOCK_TOLERANCE_S: u64 = 3_600;
        self.unix_s <= now + CLOCK_TOLERANCE_S && now.saturating_sub(self.unix_s) < LIFETIME_S / 2
    }
}

impl fmt::Display for Issued<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "root-{}-{}", self.root, self.unix_s)
    }
}

/// Whether the release holds a certificate that came from a secret.
pub fn is_supplied(manifest: &Manifest) -> bool {
    let is_removal = Definition::of(manifest).is_some_and(|definition| definition.is_removal());
    !is_removal && Issued::parse(&manifest.version).is_none()
}

/// Whether the clients of a certificate with this version trust another root than the one at hand.
pub fn has_other_root(version: &str, root: Option<&str>) -> bool {
    Issued::parse(version).is_some_and(|issued| Some(issued.root) != root)
}

/// What the fronts of a name under one's own root have.
pub struct OnFronts<'a> {
    pub versions: Vec<&'a str>,
    /// Each front has one of them, or is getting it.
    pub is_complete: bool,
    /// A machine that is no front any more can read a key.
    pub has_leaked: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Renewal {
    NotDue,
    Due,
    /// It is due, but a pipeline without the root must still be able to deploy a fix.
    Postponed,
}

impl OnFronts<'_> {
    pub fn renewal(&self, now: u64, has_root: bool, force: bool) -> Renewal {
        let issued: Vec<_> = self.versions.iter().copied().filter_map(Issued::parse).collect();
        if !self.is_complete || issued.len() < self.versions.len() {
            return Renewal::Due;
        }
        if !force && !self.has_leaked && issued.iter().all(|issued| issued.is_fresh(now)) {
            return Renewal::NotDue;
        }
        if has_root { Renewal::Due } else { Renewal::Postponed }
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the services of {0} have different ingresses, and share one certificate")]
pub struct DifferentFronts(String);

/// Returns the certificates for a deployment's claims, in the order of their names.
pub fn wanted_for(claims: Vec<Claim>, deployed: &Select) -> Result<Vec<Wanted>, DifferentFronts> {
    let mut all = BTreeMap::new();
    for claim in claims {
        add_name(&mut all, claim, deployed)?;
    }
    Ok(all.into_values().collect())
}

/// Adds the claim's name, unless an ACME authority serves it.
fn add_name(
    all: &mut BTreeMap<String, Wanted>,
    claim: Claim,
    deployed: &Select,
) -> Result<(), DifferentFronts> {
    let Claim { component, site, .. } = claim;
    let secret = &site.https.certificate;
    if secret.is_none() && site.https.authority != Authority::Own {
        return Ok(());
    }
    let name = site.host.name;
    let wanted = all.entry(name.clone()).or_insert_with(|| Wanted {
        name: name.clone(),
        component: component_of(&name),
        application: component,
        secret: secret.clone(),
        audience: site.audience.clone(),
        fronts: site.fronts.clone(),
    });
    wanted.audience = union(&wanted.audience, &site.audience).unwrap_or_else(|| deployed.clone());
    wanted.fronts = union(&wanted.fronts, &site.fronts).ok_or(DifferentFronts(name))?;
    Ok(())
}

/// Returns the audience of exactly the machines of both, if there is one.
fn union(first: &Select, second: &Select) -> Option<Select> {
    if first.covers(second) {
        return Some(first.clone());
    }
    if second.covers(first) {
        return Some(second.clone());
    }
    let mut both = Select { rings: second.rings.clone(), ..first.clone() };
    if !both.is_same_as(second) {
        return None;
    }
    both.rings.extend(first.rings.iter().filter(|ring| !second.rings.contains(ring)).cloned());
    Some(both)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_due_after_half_its_lifetime_or_if_it_is_from_the_future() {
        let start = 1_800_000_000;
        let version = Issued { root: "0a1b2c3d", unix_s: start }.to_string();
        let issued = Issued::parse(&version).unwrap();
        assert!(issued.is_fresh(start - 60) && issued.is_fresh(start + LIFETIME_S / 2 - 1));
        assert!(!issued.is_fresh(start + LIFETIME_S / 2) && !issued.is_fresh(start - 86_400));
    }

    #[test]
    fn fronts_are_joined_only_where_that_adds_no_machine() {
        let ring = |name: &str| Select { rings: vec![name.to_owned()], ..Select::default() };
        let edge = Select { classes: vec!["edge".to_owned()], ..ring("a") };
        assert_eq!(union(&ring("a"), &ring("b")).unwrap().rings, ["b", "a"]);
        assert_eq!(union(&edge, &ring("a")), Some(ring("a")));
        assert_eq!(union(&edge, &ring("b")), None);
    }

    #[test]
    fn a_renewal_waits_for_the_root_only_if_every_front_has_a_certificate() {
        let renewal = |version, is_complete, has_leaked, has_root| {
            OnFronts { versions: vec![version], is_complete, has_leaked }.renewal(100, has_root, false)
        };
        assert_eq!(renewal("root-0a-100", true, false, true), Renewal::NotDue);
        assert_eq!(renewal("root-0a-100", true, true, true), Renewal::Due);
        assert_eq!(renewal("root-0a-100", true, true, false), Renewal::Postponed);
        assert_eq!(renewal("root-0a-100", false, false, false), Renewal::Due);
        assert_eq!(renewal("value-0a", true, false, false), Renewal::Due);
    }
}
