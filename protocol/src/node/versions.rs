//! Fleets of mixed agents: who understands what.
//!
//! A signed document may need a later agent than others run. Whoever understands it keeps the document, and all that
//! is said of it, from those who do not: they would refuse it, blame whoever sent it, and ask for it again and again.
//! So a sync carries what both sides understand, gossip of such documents takes a way of its own
//! ([`Outbox::broadcast_to`](super::Outbox::broadcast_to)), and signs of life come in one form for all, and in another
//! while a rollout is live that needs it. An agent that is too old for a release says so, keeps what it runs, and
//! takes no part.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::Node;
use super::event::{Event, Refusal};
use super::outbox::Outbox;
use super::syncing::send_facts;
use crate::bounds::{BEACON_IDLE, NEWER_DOCUMENTS_MAX};
use crate::facts::{Fact, Key, RolloutId, SignedFact, Statement};
use crate::few::Few;
use crate::identity::NodeId;
use crate::time::Time;
use crate::trust::manifest::ReleaseOrder;
use crate::trust::names::ComponentName;
use crate::trust::policy::RoleName;
use crate::version::AgentVersion;

/// A document by its name for people.
#[derive(Clone, Debug, PartialEq, Eq, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(tag = "document", rename_all = "snake_case")]
pub enum DocumentName {
    /// A release of a component.
    Release {
        /// The component.
        component: ComponentName,
        /// The release's name.
        version: String,
        /// Its order.
        order: ReleaseOrder,
        /// Its rollout.
        rollout: RolloutId,
    },
    /// A policy.
    Policy {
        /// Its version.
        version: u32,
    },
    /// A census.
    Census {
        /// Its version.
        version: u32,
    },
}

impl std::fmt::Display for DocumentName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Release { component, version, .. } => write!(f, "{component} {version}"),
            Self::Policy { version } => write!(f, "policy {version}"),
            Self::Census { version } => write!(f, "census {version}"),
        }
    }
}

/// A signed document that this agent is too old for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewerDocument {
    /// The least agent that understands it.
    pub needs: AgentVersion,
    /// Which it is.
    #[serde(flatten)]
    pub name: DocumentName,
}

/// Which versions there are in the fleet, as far as this node knows.
#[derive(Debug)]
pub(super) struct Versions {
    /// This agent's.
    own: AgentVersion,
    /// What linked peers said that they run. Those of whom nothing is known count as the first agents.
    peers: Few<NodeId, AgentVersion>,
    /// Documents that this agent is too old for, the newest last.
    newer: Vec<NewerDocument>,
    /// Rollouts that it is too old for and of which it cannot tell whether they are signed, the newest last.
    unread: Vec<RolloutId>,
    /// Such documents among the records that this node was given: a later agent ran here. To be named at the start.
    pub(super) restored: Vec<SignedFact>,
}

impl Default for Versions {
    fn default() -> Self {
        Self {
            own: AgentVersion::OWN,
            peers: Few::default(),
            newer: Vec::new(),
            unread: Vec::new(),
            restored: Vec::new(),
        }
    }
}

impl Versions {
    /// What this node and a peer both understand.
    pub(super) fn shared_with(&self, peer: &NodeId) -> AgentVersion {
        self.of(peer).unwrap_or_default().min(self.own)
    }

    /// What a peer runs, if it said so.
    pub(super) fn of(&self, peer: &NodeId) -> Option<AgentVersion> {
        self.peers.get(peer).copied()
    }

    pub(super) fn own(&self) -> AgentVersion {
        self.own
    }

    /// The documents that this agent is too old for.
    pub(super) fn newer(&self) -> &[NewerDocument] {
        &self.newer
    }

    /// Whether this agent knows that it is too old for a rollout.
    pub(super) fn is_too_old_for(&self, rollout: RolloutId) -> bool {
        let is_it =
            |name: &DocumentName| matches!(name, DocumentName::Release { rollout: id, .. } if *id == rollout);
        self.unread.contains(&rollout) || self.newer.iter().any(|newer| is_it(&newer.name))
    }

    fn note_unread(&mut self, fact: &Fact) {
        let rollout = RolloutId(fact.id);
        if matches!(fact.statement, Statement::Manifest(_)) && !self.unread.contains(&rollout) {
            if self.unread.len() >= NEWER_DOCUMENTS_MAX {
                self.unread.remove(0);
            }
            self.unread.push(rollout);
        }
    }
}

impl Node {
    /// This node behaves as an agent of an earlier version: for tests and simulations of mixed fleets.
    #[must_use]
    pub fn as_version(mut self, own: AgentVersion) -> Self {
        self.versions.own = own.min(AgentVersion::OWN);
        self
    }

    /// A linked peer said what it runs.
    pub(super) fn peer_runs(
        &mut self,
        now: Time,
        peer: NodeId,
        version: AgentVersion,
        out: &mut impl Outbox,
    ) {
        let before = self.versions.shared_with(&peer);
        self.versions.peers.insert(peer, version);
        if self.versions.shared_with(&peer) != before {
            self.syncs.drop_session(&peer);
            self.begin_sync(now, peer, out);
        }
        self.tell_what_is_newer(peer, version, out);
    }

    /// Names to a peer the documents that it is too old for, so that it can say so. The first agents could not.
    fn tell_what_is_newer(&self, peer: NodeId, version: AgentVersion, out: &mut impl Outbox) {
        if version < AgentVersion::EXTENSIBLE || version >= self.versions.own {
            return;
        }
        let live = self.rollouts.iter().filter(|tracked| !tracked.is_stopped()).map(|tracked| &tracked.fact);
        let newest = self.trust.newest_census().map(|(id, census)| Key::Census(census.version, id));
        let policy = self.trust.newest_policy().map(|policy| policy.version);
        let policies = policy
            .into_iter()
            .flat_map(|version| self.trust.policies(version).map(move |(id, _)| Key::Policy(version, *id)));
        let trusted = newest.into_iter().chain(policies).filter_map(|key| self.registers.get(&key));
        let newer: Vec<Arc<Fact>> =
            trusted.chain(live).filter(|fact| self.registers.needs(fact) > version).cloned().collect();
        if !newer.is_empty() {
            send_facts(peer, &newer, false, false, out);
        }
    }

    /// Notes which agents understand a document with all that it names: before it is merged.
    pub(super) fn note_needs(&mut self, fact: &Fact) {
        if !matches!(fact.statement, Statement::Policy(_) | Statement::Census(_) | Statement::Manifest(_)) {
            return;
        }
        let needs = self.needs_with_names(fact);
        if let Statement::Policy(policy) = &fact.statement {
            self.registers.note_policy_needs(policy.version, needs);
        }
        self.registers.note_needs(fact.id, needs);
    }

    /// The least agent that understands a document with all that it names.
    pub(super) fn needs_with_names(&self, fact: &Fact) -> AgentVersion {
        let policy = |version| self.trust.policies(version).next().map(|(id, _)| *id);
        let names = match &fact.statement {
            Statement::Policy(policy) => [Some(policy.previous), None],
            Statement::Census(census) => [policy(census.policy), None],
            Statement::Manifest(manifest) => [policy(manifest.policy), Some(manifest.census)],
            _ => [None, None],
        };
        let named = names.into_iter().flatten().map(|id| self.registers.document_needs(id));
        named.fold(fact.needs, AgentVersion::max)
    }

    /// Whether this agent understands a fact.
    pub(super) fn understands(&self, fact: &Fact) -> bool {
        fact.needs <= self.versions.own
    }

    /// A document came that this agent is too old for: if those have signed it who may, people are told.
    pub(super) fn note_newer(&mut self, signed: &SignedFact, out: &mut impl Outbox) {
        let Some(fact) = Fact::read_newer(signed).map(Arc::new) else { return };
        let (name, role, policy) = match &fact.statement {
            Statement::Policy(policy) => (
                DocumentName::Policy { version: policy.version },
                RoleName::Root,
                policy.version.saturating_sub(1),
            ),
            Statement::Census(census) => {
                (DocumentName::Census { version: census.version }, RoleName::Enrol, census.policy)
            }
            Statement::Manifest(manifest) => {
                let (component, version) = (manifest.component.clone(), manifest.version.clone());
                let (order, rollout) = (manifest.order, RolloutId(fact.id));
                let name = DocumentName::Release { component, version, order, rollout };
                (name, RoleName::Release, manifest.policy)
            }
            _ => return,
        };
        let newer = NewerDocument { needs: fact.needs, name };
        let Some(policy) = self.trust.policy(policy) else {
            // Perhaps a policy that this agent is too old for as well: nobody can tell who may sign.
            return self.versions.note_unread(&fact);
        };
        let is_signed = self.signed_by(&fact, policy, role).is_ok();
        if !is_signed || self.versions.newer.contains(&newer) || self.is_overtaken(&newer.name) {
            return;
        }
        if self.versions.newer.len() >= NEWER_DOCUMENTS_MAX {
            self.versions.newer.remove(0);
        }
        out.report(Event::NeedsAgent { needs: newer.needs, name: newer.name.clone() });
        self.versions.newer.push(newer);
    }

    /// Names the documents that a later agent kept here.
    pub(super) fn name_restored(&mut self, out: &mut impl Outbox) {
        for signed in std::mem::take(&mut self.versions.restored) {
            self.note_newer(&signed, out);
        }
    }

    /// Whether a later document that this agent understands has taken the place of one that it does not.
    pub(super) fn is_overtaken(&self, name: &DocumentName) -> bool {
        match name {
            DocumentName::Release { component, order, .. } => {
                self.done_order(component).is_some_and(|done| done > *order)
            }
            DocumentName::Policy { version } => {
                self.trust.newest_policy().is_some_and(|policy| policy.version >= *version)
            }
            DocumentName::Census { version } => {
                self.trust.newest_census().is_some_and(|(_, census)| census.version >= *version)
            }
        }
    }

    /// Forgets documents that were overtaken.
    pub(super) fn forget_newer(&mut self) {
        if !self.versions.newer.is_empty() {
            let mut newer = std::mem::take(&mut self.versions.newer);
            newer.retain(|newer| !self.is_overtaken(&newer.name));
            self.versions.newer = newer;
        }
    }

    /// Peers that are no members any more are forgotten.
    pub(super) fn forget_versions(&mut self) {
        if self.versions.peers.keys().any(|node| !self.is_member(node)) {
            let peers = std::mem::take(&mut self.versions.peers);
            let members = peers.iter().filter(|(node, _)| self.is_member(node));
            self.versions.peers = members.map(|(node, version)| (*node, *version)).collect();
        }
    }

    /// The newest sign of life of a node, of those for agents whose version is `fit`.
    pub(super) fn newest_beacon(
        &self,
        node: &NodeId,
        fit: impl Fn(AgentVersion) -> bool,
    ) -> Option<&Arc<Fact>> {
        let later = self.later_versions().map(|needs| Key::LaterBeacon(*node, needs));
        let keys = later.chain([Key::Beacon(*node)]);
        let held = keys.filter_map(|key| self.registers.get(&key)).filter(|fact| fit(fact.needs));
        held.max_by_key(|fact| fact.rank)
    }

    /// The versions, later than the first, that rollouts here need; some more than once.
    fn later_versions(&self) -> impl Iterator<Item = AgentVersion> + '_ {
        self.rollouts.iter().map(|tracked| tracked.needs).filter(|needs| !needs.is_first())
    }

    /// Whether a node's sign of life is its newest. One for other agents may be held back and come after a later one: then
    /// it is no news of the node.
    pub(super) fn is_newest_beacon(&self, node: &NodeId, rank: u64) -> bool {
        !self.has_later_rollouts()
            || self.newest_beacon(node, |_| true).is_none_or(|newest| newest.rank <= rank)
    }

    /// Whether a rollout here needs a later agent than the first.
    pub(super) fn has_later_rollouts(&self) -> bool {
        self.later_versions().next().is_some()
    }

    /// Members that may understand the latest rollout here, as far as this node knows. Two of them that are linked with
    /// older ones alone hear of it from each other or not at all.
    pub(super) fn able_members(&self) -> Vec<NodeId> {
        let needs = self.later_versions().max().unwrap_or_default();
        let is_able =
            |node: &&NodeId| **node != self.me && self.versions.of(node).is_none_or(|runs| runs >= needs);
        self.members.nodes.iter().filter(is_able).copied().collect()
    }

    /// Whether a rollout here needs agents of this version.
    pub(super) fn is_needed(&self, version: AgentVersion) -> bool {
        version.is_first() || self.later_versions().any(|needs| needs == version)
    }

    /// For which agents a sign of life must be that speaks of all that agents of version `agent` know here.
    pub(super) fn beacon_version(&self, agent: AgentVersion) -> AgentVersion {
        self.later_versions().filter(|needs| *needs <= agent).max().unwrap_or_default()
    }

    /// For which agents signs of life are due, the first ones' first. Those hear of this node as if nothing were live
    /// that they do not understand.
    pub(super) fn beacons_due(&self, now: Time) -> Vec<AgentVersion> {
        let live = self.rollouts.live(now);
        let mut due: Vec<AgentVersion> = live.map(|tracked| tracked.needs).collect();
        if due.is_empty() || self.beacons.first_agents_heard().is_none_or(|at| now >= at + BEACON_IDLE) {
            due.push(AgentVersion::FIRST);
        }
        due.sort_unstable();
        due.dedup();
        due.retain(|version| self.is_awaited(*version, now));
        due
    }

    /// Notes a document that is refused because this agent is too old for it, and says how the refusal is called.
    pub(super) fn refuse_newer(&mut self, why: Refusal, signed: &SignedFact, out: &mut impl Outbox) {
        if why == Refusal::NeedsAgent {
            self.note_newer(signed, out);
        }
    }
}
