//! Works out from signed releases which hosts there are, who backs and fronts each, and which component has it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, Host, Https, Site};

use crate::fleet::Fleet;
use crate::release::{Release, Stage};

/// One host of a release.
#[derive(Clone, Debug)]
pub struct Claim {
    pub component: ComponentName,
    /// Its `fronts` are those of [`Fleet::fronts`].
    pub site: Site,
    /// The machines that serve it by this release.
    pub machines: Vec<Enrolment>,
}

/// One component under one host, by all its releases that machines may be running.
#[derive(Clone, Debug)]
pub struct Route {
    pub host: Host,
    pub component: ComponentName,
    /// That of its newest release.
    pub definition: Arc<Definition>,
    /// What that says for the host's environment.
    pub https: Https,
    pub backends: BTreeSet<NodeId>,
    pub fronts: BTreeSet<NodeId>,
    /// No release that claims the host is done yet.
    pub is_arriving: bool,
    /// A release that gives the host up is on its way.
    pub is_leaving: bool,
    /// Another component claims the same host.
    pub is_contested: bool,
    pub standing: Standing,
    environments: BTreeSet<String>,
}

/// Publishing refuses a second claim to a host, but that can be forced, and two people may sign at the same moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    Holds,
    /// The host is passing to it from this holder, so it gets the requests while that has no ready instance.
    Succeeds(ComponentName),
    /// It is of the same environments as this holder, so fronts keep it at hand.
    Awaits(ComponentName),
    LostTo(ComponentName),
}

impl Standing {
    /// Returns the other component that has the host.
    pub fn rival(&self) -> Option<&ComponentName> {
        match self {
            Self::Holds => None,
            Self::Succeeds(holder) | Self::Awaits(holder) | Self::LostTo(holder) => Some(holder),
        }
    }
}

impl Fleet {
    /// Returns who takes a site's clients and gets its key. Labels in `https.fronts` choose among the machines of the
    /// site's own environments, unless they name a ring, or only machines elsewhere have them.
    pub fn fronts(&self, site: &Site) -> Select {
        let own = Select { rings: site.audience.rings.clone(), ..site.fronts.clone() };
        if site.fronts.rings.is_empty() && self.machines(&own).next().is_some() {
            return own;
        }
        site.fronts.clone()
    }

    /// Returns the hosts that a release would have on today's machines.
    pub fn new_claims(
        &self,
        component: &ComponentName,
        definition: &Definition,
        audience: &Select,
    ) -> Vec<Claim> {
        let sites = definition.sites(audience).into_iter();
        sites.map(|site| self.claim(component, site)).filter(|claim| !claim.machines.is_empty()).collect()
    }

    /// Returns the hosts that machines have or are getting. A rollout that gives one up may still be stopped, so that
    /// counts until it is done.
    pub fn claims(&self) -> Vec<Claim> {
        let releases = self.components().flat_map(|component| self.releases(component));
        let live = releases.filter(|release| release.stage != Stage::Abandoned);
        live.flat_map(|release| self.claims_of(release)).filter(|claim| !claim.machines.is_empty()).collect()
    }

    /// Returns a release's hosts, without the machines on which a later release is done.
    pub fn claims_of(&self, release: &Release) -> Vec<Claim> {
        let done = self.later_than(release).filter(|later| later.stage == Stage::Done);
        let successors: Vec<&Select> = done.map(Release::audience).collect();
        let mut claims = Vec::new();
        for site in release.definition.sites(release.audience()) {
            let mut claim = self.claim(release.component(), site);
            let had_machines = !claim.machines.is_empty();
            claim.machines.retain(|machine| !successors.iter().any(|later| later.selects(machine)));
            let has_lost_all = had_machines && claim.machines.is_empty();
            if !has_lost_all && !claim.site.audience.is_covered_by(successors.iter().copied()) {
                claims.push(claim);
            }
        }
        claims
    }

    /// Returns all routes, sorted by name and path. A release that the policy or a missing approval holds back has none.
    pub fn routes(&self) -> Vec<Route> {
        let mut routes = self.routes_at(&[Stage::Done, Stage::UnderWay]);
        for rivals in routes.chunk_by_mut(|one, next| one.host == next.host) {
            settle(rivals);
        }
        routes
    }

    /// Returns each host name, and whether a machine may hold its key: only a front that consents may.
    /// Releases that have yet to begin count, because their certificates go first.
    pub fn key_rights(&self, machine: NodeId, consents: impl Fn(&Route) -> bool) -> BTreeMap<String, bool> {
        let mut rights = BTreeMap::new();
        for route in self.routes_at(&[Stage::Done, Stage::UnderWay, Stage::Waiting]) {
            let may_hold = route.fronts.contains(&machine) && consents(&route);
            *rights.entry(route.host.name).or_insert(false) |= may_hold;
        }
        rights
    }

    fn routes_at(&self, stages: &[Stage]) -> Vec<Route> {
        let mut routes = BTreeMap::new();
        let releases = self.components().flat_map(|component| self.releases(component));
        for release in releases.filter(|release| stages.contains(&release.stage)) {
            for Claim { component, site, machines } in self.claims_of(release) {
                let route = routes
                    .entry((site.host.clone(), component))
                    .or_insert_with(|| Route::new(release, &site));
                route.is_arriving &= release.stage != Stage::Done;
                route.is_leaving |= self.later_than(release).any(|later| is_giving_up(later, &site));
                route.backends.extend(machines.iter().map(|machine| machine.node));
                if site.https.fronts.is_some() {
                    route.fronts.extend(self.machines(&site.fronts).map(|machine| machine.node));
                } else {
                    route.fronts.extend(machines.iter().map(|machine| machine.node));
                }
                route.environments.extend(machines.into_iter().map(|machine| machine.ring));
            }
        }
        routes.into_values().collect()
    }

    fn claim(&self, component: &ComponentName, mut site: Site) -> Claim {
        site.fronts = self.fronts(&site);
        let machines = self.machines(&site.audience).cloned().collect();
        Claim { component: component.clone(), site, machines }
    }

    fn later_than(&self, release: &Release) -> impl Iterator<Item = &Release> {
        self.releases(release.component())
            .iter()
            .filter(|other| other.manifest.order > release.manifest.order)
    }
}

impl Route {
    fn new(newest: &Release, site: &Site) -> Self {
        Self {
            host: site.host.clone(),
            component: newest.component().clone(),
            definition: Arc::clone(&newest.definition),
            https: site.https.clone(),
            backends: BTreeSet::new(),
            fronts: BTreeSet::new(),
            is_arriving: true,
            is_leaving: false,
            is_contested: false,
            standing: Standing::Holds,
            environments: BTreeSet::new(),
        }
    }
}

fn is_giving_up(later: &Release, site: &Site) -> bool {
    let Some(both) = later.audience().intersection(&site.audience) else { return false };
    matches!(later.stage, Stage::Waiting | Stage::UnderWay)
        && later.definition.sites(&both).iter().all(|kept| kept.host != site.host)
}

/// Gives a host to the first in the alphabet whose release is done. Machines learn of releases in any order, and a new
/// one knows no history, so it does not matter who came first.
fn settle(rivals: &mut [Route]) {
    let Some(holder) = rivals.iter().min_by_key(|route| (route.is_arriving, &route.component)).cloned()
    else {
        return;
    };
    let is_contested = rivals.len() > 1;
    for route in rivals {
        route.is_contested = is_contested;
        if route.component == holder.component {
            continue;
        }
        let rival = holder.component.clone();
        route.standing = if !route.environments.is_subset(&holder.environments) {
            Standing::LostTo(rival)
        } else if holder.is_leaving || route.component < rival {
            Standing::Succeeds(rival)
        } else {
            Standing::Awaits(rival)
        };
    }
}

#[cfg(test)]
mod tests {
    use groundswell_release::testing::enrolment;
    use proptest::prelude::*;

    use super::*;
    use crate::environment;
    use crate::testing::{fleet, name, release};

    const SHOP: &str = "run = ['web']\nhost = 'shop.test'\n";

    /// Returns which machines may hold the key of production's name. All of them have the labels of its fronts.
    fn key_holders(environments: &[&str], more_labels: &str, consents: bool) -> Vec<bool> {
        let mut fleet = fleet(environments);
        let definition = format!("{SHOP}https.fronts = {{ class = '{}'{more_labels} }}", enrolment(1).class);
        fleet.insert(release("shop", 1, &environment("production"), &definition));
        let holds = |machine: &Enrolment| fleet.key_rights(machine.node, |_| consents)["shop.test"];
        fleet.machines(&Select::default()).map(holds).collect()
    }

    #[test]
    fn a_key_is_for_the_consenting_fronts_of_its_environment_unless_those_are_elsewhere() {
        let both = ["production", "staging"];
        assert_eq!(key_holders(&both, "", true), [true, false]);
        assert_eq!(key_holders(&both, "", false), [false, false]);
        assert_eq!(key_holders(&both, ", ring = ['production', 'staging']", true), [true, true]);
        assert_eq!(key_holders(&["edge"], "", true), [true]);
    }

    proptest! {
        #[test]
        fn a_host_passes_only_within_its_environment_and_not_to_a_release_on_trial(
            new in prop::sample::select(vec!["app", "store"]),
            there in prop::sample::select(vec!["production", "staging"]),
            is_leaving: bool,
        ) {
            let mut fleet = fleet(&["production", "staging"]);
            let production = environment("production");
            fleet.insert(release("shop", 1, &production, SHOP));
            fleet.insert(Release { stage: Stage::UnderWay, ..release(new, 1, &environment(there), SHOP) });
            if is_leaving {
                fleet.insert(Release { stage: Stage::Waiting, ..release("shop", 2, &production, "run = ['web']") });
            }
            let route = fleet.routes().into_iter().find(|route| route.component == name(new)).unwrap();
            prop_assert_eq!(route.standing.rival(), Some(&name("shop")));
            let succeeds = matches!(route.standing, Standing::Succeeds(_));
            prop_assert_eq!(succeeds, there == "production" && (is_leaving || new == "app"));
        }
    }
}
