//! Works out from signed releases which sites there are, and this machine's part in each.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use groundswell_config::Config;
use groundswell_protocol::hosts::{Claim, holder};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Node;
use groundswell_protocol::trust::audience::Select;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::manifest::ReleaseOrder;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, Host, Https};

/// A release that machines may be running. One without a host counts too, since it may replace one that has.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Release {
    pub(super) component: ComponentName,
    pub(super) order: ReleaseOrder,
    pub(super) audience: Select,
    pub(super) definition: Option<String>,
    pub(super) is_done: bool,
}

/// One component under one host.
pub(super) struct Site {
    pub(super) host: Host,
    pub(super) component: ComponentName,
    /// That of its newest release.
    pub(super) definition: Arc<Definition>,
    /// What that says for the host's environment.
    pub(super) https: Https,
    pub(super) backends: BTreeSet<NodeId>,
    /// DNS knows no paths, so these are the fronts of all paths of the name.
    pub(super) fronts: BTreeSet<NodeId>,
    pub(super) role: Role,
    /// This machine is among the backends, and may run it under a name.
    pub(super) may_run_here: bool,
}

/// What this machine does with clients of a site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Role {
    None,
    Front,
    /// It is chosen as a front, and has not consented.
    Unwilling,
    /// This other component has the host.
    LostTo(ComponentName),
}

impl Site {
    /// Returns the name that it has in the tables of all machines.
    pub(super) fn service(&self) -> String {
        format!("{} {}", self.component, self.host)
    }

    pub(super) fn is_front(&self) -> bool {
        self.role == Role::Front
    }

    pub(super) fn needs_process(&self) -> bool {
        self.is_front() || self.may_run_here
    }
}

fn parse(text: Option<&str>) -> Option<Definition> {
    Definition::parse(text?).ok()
}

pub(super) fn has_host(node: &Node, component: &ComponentName) -> bool {
    let manifests = node.manifests_of(component);
    let mut definitions = manifests.filter_map(|(_, manifest)| parse(manifest.definition.as_deref()));
    definitions.any(|definition| definition.has_host())
}

/// Returns the component's releases that are done or have begun, the oldest first.
pub(super) fn in_force(node: &Node, component: &ComponentName) -> Vec<Release> {
    let mut releases = Vec::new();
    for (rollout, manifest) in node.manifests_of(component) {
        let is_done = node.is_done(rollout);
        // A release that the policy or a missing approval holds back must not take a name.
        let has_begun = node.standing(rollout).is_some_and(|progress| progress.open > 0);
        if is_done || (has_begun && node.is_under_way(rollout)) {
            releases.push(Release {
                component: component.clone(),
                order: manifest.order,
                audience: manifest.select.clone(),
                definition: manifest.definition.clone(),
                is_done,
            });
        }
    }
    releases.sort_by_key(|release| release.order);
    releases
}

/// Returns the sites that concern the machine `own`, sorted by name and path.
pub(super) fn plan(releases: &[Release], census: &Census, own: NodeId, config: &Config) -> Vec<Site> {
    let mut sites = claimed(releases, census);
    settle_conflicts(&mut sites);

    let mut fronts_of = BTreeMap::<String, BTreeSet<NodeId>>::new();
    let mut consented = BTreeSet::new();
    for site in sites.iter_mut().filter(|site| site.role == Role::None) {
        let is_allowed = config.component(&site.component).is_some_and(|found| found.allow.grants_host());
        site.may_run_here = is_allowed && site.backends.contains(&own);
        fronts_of.entry(site.host.name.clone()).or_default().extend(&site.fronts);
        if !site.fronts.contains(&own) {
            continue;
        }
        if site.may_run_here || config.front.for_others {
            consented.insert(site.host.name.clone());
        } else if site.https.fronts.is_some() {
            // Without `fronts` nobody has chosen this machine, which merely does not take the component.
            site.role = Role::Unwilling;
        }
    }

    for site in sites.iter_mut().filter(|site| !matches!(site.role, Role::LostTo(_))) {
        site.fronts = fronts_of.get(&site.host.name).cloned().unwrap_or_default();
        if consented.contains(&site.host.name) {
            site.role = Role::Front;
        }
    }

    sites.retain(|site| match site.role {
        Role::None => site.may_run_here,
        Role::Front | Role::Unwilling => true,
        Role::LostTo(_) => site.backends.contains(&own) && config.component(&site.component).is_some(),
    });
    sites
}

/// Returns all sites of the fleet. While a rollout is under way, the machines of both releases count.
fn claimed(releases: &[Release], census: &Census) -> Vec<Site> {
    let mut sites = BTreeMap::new();
    for release in releases {
        let Some(definition) = parse(release.definition.as_deref()).map(Arc::new) else { continue };
        let successors = done_after(release, releases);
        let replaced: BTreeSet<NodeId> = successors.iter().flat_map(|later| members(later, census)).collect();

        for named in definition.sites(&release.audience) {
            let audience = members(&named.audience, census);
            let backends = &audience - &replaced;
            let has_lost_all = backends.is_empty() && !audience.is_empty();
            if has_lost_all || named.audience.is_covered_by(successors.iter().copied()) {
                continue;
            }

            let key = (named.host.clone(), release.component.clone());
            let site = sites.entry(key).or_insert_with(|| Site {
                host: named.host.clone(),
                component: release.component.clone(),
                definition: Arc::clone(&definition),
                https: Https::default(),
                backends: BTreeSet::new(),
                fronts: BTreeSet::new(),
                role: Role::None,
                may_run_here: false,
            });
            site.definition = Arc::clone(&definition);
            site.https = named.https;
            if site.https.fronts.is_some() {
                site.fronts.extend(members(&named.fronts, census));
            } else {
                site.fronts.extend(&backends);
            }
            site.backends.extend(backends);
        }
    }
    sites.into_values().collect()
}

/// Returns the audiences of the component's later releases that are done.
fn done_after<'a>(release: &Release, releases: &'a [Release]) -> Vec<&'a Select> {
    let done = releases.iter().filter(|other| other.is_done && other.component == release.component);
    done.filter(|other| other.order > release.order).map(|other| &other.audience).collect()
}

fn members(audience: &Select, census: &Census) -> BTreeSet<NodeId> {
    let selected = census.members.iter().filter(|member| audience.includes(census, member));
    selected.map(|member| member.node).collect()
}

fn settle_conflicts(sites: &mut [Site]) {
    let claims: Vec<Claim<'_>> = sites
        .iter()
        .map(|site| Claim { name: &site.host.name, path: &site.host.path, component: &site.component })
        .collect();
    let holders: Vec<_> =
        claims.iter().map(|claim| holder(&claims, claim.name, claim.path).cloned()).collect();
    for (site, holder) in sites.iter_mut().zip(holders) {
        if let Some(holder) = holder
            && holder != site.component
        {
            site.role = Role::LostTo(holder);
        }
    }
}

/// Returns each name that this machine fronts, with the site of its shortest path. That decides on the certificate.
pub(super) fn fronted_names(sites: &[Site]) -> BTreeMap<&str, &Site> {
    let mut names = BTreeMap::new();
    for site in sites.iter().filter(|site| site.is_front()) {
        let shortest = names.entry(site.host.name.as_str()).or_insert(site);
        if site.host.path.len() < shortest.host.path.len() {
            *shortest = site;
        }
    }
    names
}
