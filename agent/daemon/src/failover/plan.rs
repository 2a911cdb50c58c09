//! Reads from the signed documents which services have failover, what moves with each, and where it may go.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use groundswell_api::takeover::MARK;
use groundswell_application::homes::standbys::{NoStandby, possible_standbys};
use groundswell_application::homes::uses_files_of;
use groundswell_protocol::committee::failover_voters;
use groundswell_protocol::failover::{Binding, Record, Terms};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Node;
use groundswell_protocol::placement::Group;
use groundswell_protocol::placement::fit::check_labels;
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::directive::GroupId;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::placement::Replicas;
use groundswell_release::definition::Definition;
use groundswell_state::copies::holders_for;

use crate::peers::SMALL_FLEET_MAX;

/// The owner keeps in touch with so many machines that could be standbys.
const CANDIDATES_MAX: usize = 8;
const LOOK_EVERY: Span = Span::seconds(5);

#[derive(Default)]
pub(super) struct Plan {
    fingerprint: Option<u64>,
    /// This is `None` until the documents have been read.
    pub(super) census: Option<Arc<Census>>,
    pub(super) look_every: Span,
    pub(super) services: BTreeMap<GroupId, Arc<Service>>,
    /// The components for which a release with failover is under way here.
    pub(super) coming: BTreeSet<ComponentName>,
}

#[derive(Default)]
pub(super) struct Service {
    pub(super) terms: Option<Terms>,
    pub(super) signed: Option<(NodeId, Binding)>,
    pub(super) bindings: Vec<Binding>,
    /// The service itself, and then all that moves with it.
    pub(super) parts: Vec<Part>,
    /// The machines of its audience that are in its environment.
    pub(super) possible_owners: BTreeSet<NodeId>,
    pub(super) candidates: Vec<NodeId>,
    pub(super) voters: Vec<NodeId>,
    pub(super) is_for_this_machine: bool,
    pub(super) is_bound_here: bool,
    /// It is here, and this is the only machine of an environment such as staging.
    pub(super) is_alone_here: bool,
}

pub(super) struct Part {
    pub(super) component: ComponentName,
    pub(super) version: String,
    pub(super) definition: String,
    pub(super) rules: Replicas,
    /// Its rollout has done nothing to the data that a start would not do again.
    pub(super) takes_earlier_data: bool,
    has_state: bool,
}

impl Service {
    pub(super) fn parts_with_state(&self) -> impl Iterator<Item = &Part> {
        self.parts.iter().filter(|part| part.has_state)
    }
}

/// A done release that is bound to one machine.
struct Bound<'a> {
    group: &'a Group,
    definition: Definition,
}

impl Plan {
    pub(super) fn is_current(&self, node: &Node) -> bool {
        self.census.is_some() && self.fingerprint == node.placement_fingerprint()
    }

    pub(super) fn read(node: &Node, me: NodeId, census: Arc<Census>, records: &[Record]) -> Self {
        let mut plan = Self {
            fingerprint: node.placement_fingerprint(),
            // The voters get about the same number of calls in a fleet of any size.
            look_every: LOOK_EVERY.times(census.members.len().div_ceil(SMALL_FLEET_MAX) as u64),
            ..Self::default()
        };
        let mut bound = Vec::new();
        for group in node.groups().filter(|group| group.signed_home.is_some()) {
            if group.fixed == Some(vec![me]) && under_way(node, group).any(has_failover) {
                plan.coming.insert(group.component().clone());
            }
            if group.is_done
                && let Some(definition) = Definition::of(&group.manifest)
            {
                bound.push(Bound { group, definition });
            }
        }
        for one in &bound {
            if one.definition.failover().is_some()
                || records.iter().any(|record| record.group == one.group.id)
            {
                plan.services.insert(one.group.id, Arc::new(read_service(one, &bound, node, me, &census)));
            }
        }
        plan.census = Some(census);
        plan
    }

    pub(super) fn name_of(&self, node: &NodeId) -> String {
        let name = || {
            let census = self.census.as_ref()?;
            census.enrolment(census.member(node)?)?.description.name
        };
        name().unwrap_or_else(|| node.short())
    }
}

fn read_service(
    leader: &Bound<'_>,
    bound: &[Bound<'_>],
    node: &Node,
    me: NodeId,
    census: &Census,
) -> Service {
    let group = leader.group;
    let party = gather(leader, bound);
    let home = group.fixed.iter().flatten().find_map(|home| census.member(home));
    // A retired owner has no environment any more, but its release may name one.
    let ring = home.and_then(|home| census.ring_of(&home.node));
    let ring = ring.or(group.manifest.select.rings.first().map(String::as_str)).unwrap_or_default();
    let mut service = Service {
        voters: failover_voters(census, ring),
        signed: group.signed_home.map(|home| (home, group.binding)),
        is_for_this_machine: census.member(&me).is_some_and(|member| group.is_for(census, member)),
        is_bound_here: group.fixed == Some(vec![me]),
        ..Service::default()
    };

    if service.is_bound_here
        && let Some(home) = home
    {
        let standbys = possible_standbys(home, &group.manifest.select, group.replicas(), census);
        service.is_alone_here = matches!(standbys, Err(NoStandby::Alone));
    }

    // Of several with failover that move together, the first by name speaks for all.
    let is_led = party
        .iter()
        .any(|one| one.definition.failover().is_some() && one.group.component() < group.component());
    let has_yielded = home.is_some_and(|home| !group.is_for(census, home));
    if !is_led && !has_yielded {
        service.terms = leader.definition.failover();
    }

    for one in &party {
        let release = under_way(node, one.group)
            .map(|manifest| manifest.order)
            .fold(one.group.binding.release, Ord::max);
        service.bindings.push(Binding { release, ..one.group.binding });
        let mut rules = one.group.replicas().clone();
        rules.beside.retain(|needed| party.iter().all(|other| other.group.component() != needed));
        service.parts.push(Part {
            component: one.group.component().clone(),
            version: one.group.manifest.version.clone(),
            definition: one.group.manifest.definition.clone().unwrap_or_default(),
            rules,
            takes_earlier_data: !one.definition.migrates() && !one.group.manifest.rolls_back,
            has_state: one.definition.state.is_some(),
        });
    }

    let mut fitting = BTreeSet::new();
    for member in census.always_on().filter(|member| home.is_none_or(|home| home.ring == member.ring)) {
        if group.is_for(census, member) {
            service.possible_owners.insert(member.node);
        }
        let fits = |one: &&Bound<'_>| {
            one.group.is_for(census, member) && check_labels(one.group.replicas(), census, member).is_ok()
        };
        if party.iter().all(fits) {
            fitting.insert(member.node);
        }
    }
    for drained in node.drained() {
        fitting.remove(&drained);
    }
    let mut candidates = holders_for(me, census);
    candidates.retain(|candidate| fitting.contains(candidate));
    // Machines that join must not displace a standby.
    candidates.sort_by_key(|candidate| !group.is_spare(candidate));
    candidates.truncate(CANDIDATES_MAX);
    service.candidates = candidates;
    service
}

/// Returns the leader, and all on its machine that share files or a project with it, also through others.
fn gather<'a>(leader: &'a Bound<'a>, bound: &'a [Bound<'a>]) -> Vec<&'a Bound<'a>> {
    let mut others = Vec::from_iter(bound.iter().filter(|other| other.group.fixed == leader.group.fixed));
    // A machine runs the latest of a component's releases.
    others.sort_by_key(|other| std::cmp::Reverse(other.group.manifest.order));
    let mut party = vec![leader];
    while let Some(next) = others.iter().find(|other| joins(other, &party)) {
        party.push(next);
    }
    party
}

fn joins(other: &Bound<'_>, party: &[&Bound<'_>]) -> bool {
    let name = other.group.component();
    if party.iter().any(|one| one.group.component() == name) {
        return false;
    }
    party.iter().any(|one| {
        let is_same_project = project_of(one).is_some() && project_of(one) == project_of(other);
        is_same_project
            || uses_files_of(&one.definition, name)
            || uses_files_of(&other.definition, one.group.component())
    })
}

/// The services of a Compose project reach each other only on one machine.
fn project_of<'a>(one: &'a Bound<'_>) -> Option<&'a str> {
    one.group.manifest.definition.as_deref()?.strip_prefix(MARK)?.split_whitespace().next()
}

fn under_way<'a>(node: &'a Node, group: &'a Group) -> impl Iterator<Item = &'a Manifest> {
    let all = node.manifests_of(group.component()).filter(|(rollout, _)| node.is_under_way(*rollout));
    all.map(|(_, manifest)| manifest).filter(|manifest| manifest.select == group.manifest.select)
}

fn has_failover(manifest: &Manifest) -> bool {
    Definition::of(manifest).is_some_and(|definition| definition.failover().is_some())
}
