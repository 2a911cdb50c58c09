//! Lets agents of two versions share a fleet while it is being upgraded.
//!
//! A peer counts as running this agent until it reports another version. A document that needs a newer agent is left out
//! of syncs with an older one, with all facts about it, or that agent would keep requesting it. Each beacon covers the
//! rollouts of one version. An agent that is too old for a release reports that and keeps running what it has.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::Node;
use super::event::{Event, Refusal};
use super::outbox::Outbox;
use super::syncing::send_facts;
use crate::bounds::{BEACON_IDLE, NEWER_DOCUMENTS_MAX, TUNNEL_VERSIONS_MAX};
use crate::facts::{Fact, Key, RolloutId, SignedFact, Statement};
use crate::identity::NodeId;
use crate::small_map::SmallMap;
use crate::time::Time;
use crate::trust::manifest::ReleaseOrder;
use crate::trust::names::ComponentName;
use crate::trust::policy::RoleName;
use crate::version::AgentVersion;

/// Identifies a document in messages to users.
#[derive(Clone, Debug, PartialEq, Eq, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(tag = "document", rename_all = "snake_case")]
pub enum DocumentName {
    /// A release of a component.
    Release {
        component: ComponentName,
        version: String,
        order: ReleaseOrder,
        rollout: RolloutId,
    },
    Policy {
        version: u32,
    },
    Census {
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
    /// Minimum agent version.
    pub needs: AgentVersion,
    #[serde(flatten)]
    pub name: DocumentName,
}

#[derive(Debug)]
pub(super) struct Versions {
    own: AgentVersion,
    /// As reported by links and tunnels.
    peers: SmallMap<NodeId, AgentVersion>,
    /// Documents that this agent is too old for, the newest last.
    newer: Vec<NewerDocument>,
    /// Rollouts that need a newer agent and whose signatures cannot be checked, newest last.
    unverified: Vec<RolloutId>,
    /// Documents that a newer agent persisted here, to be reported at the start.
    pub(super) restored: Vec<SignedFact>,
}

impl Default for Versions {
    fn default() -> Self {
        Self {
            own: AgentVersion::OWN,
            peers: SmallMap::default(),
            newer: Vec::new(),
            unverified: Vec::new(),
            restored: Vec::new(),
        }
    }
}

impl Versions {
    /// The highest version that both sides understand.
    pub(super) fn shared_with(&self, peer: &NodeId) -> AgentVersion {
        self.of(peer).unwrap_or(self.own).min(self.own)
    }

    pub(super) fn of(&self, peer: &NodeId) -> Option<AgentVersion> {
        self.peers.get(peer).copied()
    }

    pub(super) fn own(&self) -> AgentVersion {
        self.own
    }

    pub(super) fn newer(&self) -> &[NewerDocument] {
        &self.newer
    }

    pub(super) fn is_too_old_for(&self, rollout: RolloutId) -> bool {
        let is_it =
            |name: &DocumentName| matches!(name, DocumentName::Release { rollout: id, .. } if *id == rollout);
        self.unverified.contains(&rollout) || self.newer.iter().any(|newer| is_it(&newer.name))
    }

    fn note_unverified(&mut self, fact: &Fact) {
        let rollout = RolloutId(fact.id);
        if matches!(fact.statement, Statement::Manifest(_)) && !self.unverified.contains(&rollout) {
            if self.unverified.len() >= NEWER_DOCUMENTS_MAX {
                self.unverified.remove(0);
            }
            self.unverified.push(rollout);
        }
    }
}

impl Node {
    /// This node behaves as an agent of an earlier version: for tests and simulations of a fleet that is being upgraded.
    #[must_use]
    pub fn as_version(mut self, own: AgentVersion) -> Self {
        self.versions.own = own.min(AgentVersion::OWN);
        self
    }

    pub(super) fn handle_peer_version(
        &mut self,
        now: Time,
        peer: NodeId,
        version: AgentVersion,
        out: &mut impl Outbox,
    ) {
        let before = self.versions.shared_with(&peer);
        let is_in_tunnel = self.is_routed() && self.is_always_on(&peer) && !self.links.contains(&peer);
        if is_in_tunnel {
            self.note_version_in_tunnel(peer, version);
        } else {
            self.versions.peers.insert(peer, version);
        }

        // An older peer has refused a sync that began for this agent's version.
        let is_partner = !self.is_routed() || self.links.contains(&peer) || self.syncs.is_with(&peer);
        if is_partner && self.versions.shared_with(&peer) != before {
            self.syncs.drop_session(&peer);
            self.begin_sync(now, peer, out);
        }
        if is_in_tunnel {
            return;
        }
        self.schedule.mark_changed();
        self.send_newer_documents(peer, version, out);
        self.ask_for_sightings(peer, out);
    }

    /// A juror of a large fleet meets thousands of members. Once the table is full, only an older agent is worth a place.
    fn note_version_in_tunnel(&mut self, peer: NodeId, version: AgentVersion) {
        let is_full = self.versions.peers.len() >= TUNNEL_VERSIONS_MAX;
        if is_full && self.versions.of(&peer).is_none() {
            if version >= self.versions.own {
                return;
            }
            let unlinked = self.versions.peers.keys().filter(|node| !self.links.contains(node));
            if let Some(newest) = unlinked.max_by_key(|node| self.versions.of(node)).copied() {
                self.versions.peers.remove(&newest);
            }
        }
        self.versions.peers.insert(peer, version);
    }

    /// Sends a peer the documents that it is too old for, so that it can report them.
    fn send_newer_documents(&self, peer: NodeId, version: AgentVersion, out: &mut impl Outbox) {
        if version >= self.versions.own {
            return;
        }
        let live = self
            .rollouts
            .iter()
            .filter(|rollout| !rollout.is_stopped() && rollout.needs > version)
            .map(|rollout| &rollout.fact);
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

    /// Records a document's minimum agent version. Call before merging it.
    pub(super) fn note_needs(&mut self, fact: &Fact) {
        if !matches!(fact.statement, Statement::Policy(_) | Statement::Census(_) | Statement::Manifest(_)) {
            return;
        }
        let needs = self.needs_with_parents(fact);
        if let Statement::Policy(policy) = &fact.statement {
            self.registers.note_policy_needs(policy.version, needs);
        }
        self.registers.note_needs(fact.id, needs);
    }

    /// Minimum agent version for a document and those that it refers to.
    pub(super) fn needs_with_parents(&self, fact: &Fact) -> AgentVersion {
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

    pub(super) fn understands(&self, fact: &Fact) -> bool {
        fact.needs <= self.versions.own
    }

    /// Reports a document that this agent is too old for, if it is properly signed.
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
                let component = manifest.component.clone();
                let version = manifest.version.clone();
                let order = manifest.order;
                let rollout = RolloutId(fact.id);
                let name = DocumentName::Release { component, version, order, rollout };
                (name, RoleName::Release, manifest.policy)
            }
            _ => return,
        };
        let newer = NewerDocument { needs: fact.needs, name };
        let Some(policy) = self.trust.policy(policy) else {
            // The policy may need a newer agent too, so the signers cannot be checked.
            return self.versions.note_unverified(&fact);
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

    pub(super) fn report_restored_newer(&mut self, out: &mut impl Outbox) {
        for signed in std::mem::take(&mut self.versions.restored) {
            self.note_newer(&signed, out);
        }
    }

    /// Whether a document that this agent understands has superseded this one.
    pub(super) fn is_overtaken(&self, name: &DocumentName) -> bool {
        match name {
            DocumentName::Release { component, order, .. } => {
                self.own_done_order(component).is_some_and(|done| done > *order)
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

    pub(super) fn forget_versions(&mut self) {
        if self.versions.peers.keys().any(|node| !self.is_member(node)) {
            let peers = std::mem::take(&mut self.versions.peers);
            // A linked guest says its version only once, and needs to be offered what is not gossiped.
            let stays = |node: &NodeId| self.is_member(node) || self.is_routed() && self.links.contains(node);
            let kept = peers.iter().filter(|(node, _)| stays(node));
            self.versions.peers = kept.map(|(node, version)| (*node, *version)).collect();
        }
    }

    /// Considers only beacons whose minimum agent version passes `fit`.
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

    /// The agent versions above the first that tracked rollouts need; may repeat.
    fn later_versions(&self) -> impl Iterator<Item = AgentVersion> + '_ {
        self.rollouts.iter().map(|rollout| rollout.needs).filter(|needs| !needs.is_first())
    }

    /// A beacon for another agent version can arrive after a later one, and then proves no freshness.
    pub(super) fn is_newest_beacon(&self, node: &NodeId, rank: u64) -> bool {
        !self.has_later_rollouts()
            || self.newest_beacon(node, |_| true).is_none_or(|newest| newest.rank <= rank)
    }

    /// Whether a rollout here needs a later agent than the first.
    pub(super) fn has_later_rollouts(&self) -> bool {
        self.later_versions().next().is_some()
    }

    /// Members that may understand the most demanding rollout. Those linked only to older agents can learn of it only
    /// by syncing with each other.
    pub(super) fn capable_members(&self) -> Vec<NodeId> {
        let needs = self.later_versions().max().unwrap_or_default();
        let is_able = |node: &&NodeId| **node != self.me && self.versions.shared_with(node) >= needs;
        self.members.always_on().iter().filter(is_able).copied().collect()
    }

    /// Whether a rollout here needs agents of this version.
    pub(super) fn is_needed(&self, version: AgentVersion) -> bool {
        version.is_first() || self.later_versions().any(|needs| needs == version)
    }

    /// The beacon version that covers every rollout that `agent` understands.
    pub(super) fn beacon_version(&self, agent: AgentVersion) -> AgentVersion {
        self.later_versions().filter(|needs| *needs <= agent).max().unwrap_or_default()
    }

    /// The agent versions for which a beacon is due, ascending. The one that states no version says that this
    /// machine is there, also to peers that track none of its rollouts.
    pub(super) fn beacons_due(&self, now: Time) -> Vec<AgentVersion> {
        let live = self.rollouts.live(now);
        let mut due: Vec<AgentVersion> = live.map(|rollout| rollout.needs).collect();
        if due.is_empty() || self.beacons.last_compatible_at().is_none_or(|at| now >= at + BEACON_IDLE) {
            due.push(AgentVersion::FIRST);
        }
        // Only a later beacon can say why this machine is behind.
        due.extend(self.lacking().next().and(self.later_versions().min()));
        due.sort_unstable();
        due.dedup();
        due.retain(|version| self.is_beacon_needed(*version, now));
        due
    }

    pub(super) fn note_if_newer(&mut self, why: Refusal, signed: &SignedFact, out: &mut impl Outbox) {
        if why == Refusal::NeedsAgent {
            self.note_newer(signed, out);
        }
    }
}
