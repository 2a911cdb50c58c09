//! Works out this machine's part in each of the fleet's routes.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_application::Fleet;
use groundswell_application::routes::{Route, Standing};
use groundswell_config::Config;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Node;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Authority, Definition};

/// A route that concerns this machine.
pub(super) struct Site {
    pub(super) route: Route,
    /// DNS knows no paths, so these are the fronts of all paths of the name.
    pub(super) fronts: BTreeSet<NodeId>,
    pub(super) role: Role,
    /// This machine is among the backends, and may run it under a name.
    pub(super) may_run_here: bool,
}

/// What this machine does with clients of a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    None,
    Front,
    /// It is chosen as a front, and has not consented.
    Unwilling,
}

impl Site {
    /// Returns the name that it has in the tables of all machines.
    pub(super) fn service(&self) -> String {
        format!("{} {}", self.route.component, self.route.host)
    }

    pub(super) fn is_front(&self) -> bool {
        self.role == Role::Front
    }

    pub(super) fn has_load_balancer(&self) -> bool {
        self.route.https.authority == Authority::LoadBalancer
    }

    pub(super) fn holds_host(&self) -> bool {
        self.route.standing == Standing::Holds
    }

    pub(super) fn needs_process(&self) -> bool {
        self.is_front() || self.may_run_here
    }
}

pub(super) fn has_host(node: &Node, component: &ComponentName) -> bool {
    let mut texts = node.manifests_of(component).filter_map(|(_, manifest)| manifest.definition.as_deref());
    texts.any(|text| Definition::parse(text).is_ok_and(|definition| definition.has_host()))
}

fn may_run(route: &Route, own: NodeId, config: &Config) -> bool {
    route.backends.contains(&own)
        && config.component(&route.component).is_some_and(|found| found.allow.grants_host())
}

/// Whether the machine `own` agrees to be a front of the route, should it be chosen.
pub(super) fn consents(route: &Route, own: NodeId, config: &Config) -> bool {
    config.front.for_others || may_run(route, own, config)
}

/// Returns the sites that concern the machine `own`, sorted by name and path.
pub(super) fn plan(fleet: &Fleet, own: NodeId, config: &Config) -> Vec<Site> {
    let routes = fleet.routes();
    let mut sites = Vec::new();
    for of_name in routes.chunk_by(|one, next| one.host.name == next.host.name) {
        let held = || of_name.iter().filter(|route| route.standing == Standing::Holds);
        let fronts: BTreeSet<NodeId> = held().flat_map(|route| &route.fronts).copied().collect();
        let is_front = held().any(|route| route.fronts.contains(&own) && consents(route, own, config));

        for route in of_name {
            let is_lost = matches!(route.standing, Standing::LostTo(_));
            let has_rival = route.standing.rival().is_some();
            // Without `fronts` nobody has chosen a machine, which merely does not take the component.
            let is_chosen = !has_rival && route.https.fronts.is_some() && route.fronts.contains(&own);
            let role = if is_front && !is_lost {
                Role::Front
            } else if is_chosen {
                Role::Unwilling
            } else {
                Role::None
            };
            let may_run_here = !is_lost && may_run(route, own, config);
            let has_conflict_here =
                has_rival && route.backends.contains(&own) && config.component(&route.component).is_some();
            if role != Role::None || may_run_here || has_conflict_here {
                sites.push(Site { route: route.clone(), fronts: fronts.clone(), role, may_run_here });
            }
        }
    }
    sites
}

/// Returns each name that this machine fronts, with the site of its shortest path. That decides on the certificate.
pub(super) fn fronted_names(sites: &[Site]) -> BTreeMap<&str, &Site> {
    let mut names = BTreeMap::new();
    for site in sites.iter().filter(|site| site.is_front() && site.holds_host()) {
        let shortest = names.entry(site.route.host.name.as_str()).or_insert(site);
        if site.route.host.path.len() < shortest.route.host.path.len() {
            *shortest = site;
        }
    }
    names
}
