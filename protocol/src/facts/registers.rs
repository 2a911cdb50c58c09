//! The merged state: one register per key, the greater value stays.
//!
//! Merging is commutative, associative and idempotent: a register's value is the maximum, by (rank,
//! body), of all facts ever put into it.

use std::ops::RangeInclusive;
use std::sync::Arc;

use super::fact::{Fact, Statement};
use super::key::Key;
use super::relayed::RelayWindow;
use super::statements::RolloutId;
use crate::digest::{Digest, prefix_u64};
use crate::identity::NodeId;
use crate::small_map::SmallMap;
use crate::sorted::SortedMultimap;
use crate::version::AgentVersion;

#[derive(Clone, Debug)]
struct Register {
    fact: Arc<Fact>,
    relayed: RelayWindow,
}

/// Sort key of a register: a prefix of the ids in its key, two bits for the ballot or command kind, and four for the
/// category. Values are near uniform, and one juror's ballots are adjacent.
fn sort_key(key: &Key, unsynced: &[RolloutId]) -> u64 {
    let both =
        |rollout: &RolloutId, node: &NodeId| prefix_u64(&rollout.0.0).rotate_left(17) ^ prefix_u64(&node.0);
    let (names, which, category) = match key {
        Key::Policy(_, id) => (prefix_u64(&id.0), 0, 0),
        Key::Census(_, id) => (prefix_u64(&id.0), 0, 1),
        Key::Inventory => (0, 1, 1),
        Key::Manifest(_, _, rollout) => (prefix_u64(&rollout.0.0), 0, 2),
        Key::Command(rollout, kind) => (prefix_u64(&rollout.0.0), *kind as u64 % 4, 3),
        Key::Ballot(rollout, juror, kind) => (both(rollout, juror), *kind as u64, 4),
        Key::Propose(rollout, leader) => (both(rollout, leader), 0, 5),
        Key::Vote(rollout, node) => (both(rollout, node), 0, vote_category(*rollout, unsynced)),
        Key::Beacon(node) => (prefix_u64(&node.0), 0, BEACONS),
        Key::LaterBeacon(node, _) => (prefix_u64(&node.0), 1, BEACONS),
        Key::Pin(register) => (u64::from(*register).reverse_bits(), 0, 3),
        Key::Kill(register) => (u64::from(*register).reverse_bits(), 1, 3),
        Key::Directive(register) => (u64::from(*register).reverse_bits(), 2, 3),
    };
    names & !0x3f | which << CATEGORY_BITS | category
}

const CATEGORY_BITS: u32 = 4;

fn category_of(sort_key: u64) -> u64 {
    sort_key & ((1 << CATEGORY_BITS) - 1)
}

/// Syncs carry the categories below `BEACONS`.
const VOTES: u64 = 6;
const BEACONS: u64 = 7;
const UNSYNCED_VOTES: u64 = 8;

fn vote_category(rollout: RolloutId, unsynced: &[RolloutId]) -> u64 {
    if unsynced.contains(&rollout) { UNSYNCED_VOTES } else { VOTES }
}

/// All registers of a node. Iteration order depends only on the keys, so it is the same on all nodes.
#[derive(Clone, Debug, Default)]
pub struct Registers {
    all: SortedMultimap<u64, Register>,
    /// Rollouts whose votes are excluded from sync.
    unsynced: Vec<RolloutId>,
    /// Minimum agent version of documents that need more than the first. It applies to all facts about them.
    document_versions: SmallMap<Digest, AgentVersion>,
    /// Minimum agent version by policy version, which is how commands refer to a policy.
    policy_versions: SmallMap<u32, AgentVersion>,
    /// Covers the facts that every agent understands.
    digest: [u8; 32],
    /// Cover the other facts, by minimum agent version.
    later_digests: SmallMap<AgentVersion, [u8; 32]>,
    count: usize,
}

impl Registers {
    /// Stores `fact` unless its register holds the same or a greater one.
    pub fn merge(&mut self, fact: &Arc<Fact>) {
        let sort_key = self.sort_key(&fact.key);
        let held = self.all.get_mut(sort_key, |held| held.fact.key == fact.key).map(|held| &mut held.fact);
        let before = match held {
            Some(held) if held.id == fact.id => return,
            Some(held) if (held.rank, &held.signed.body) > (fact.rank, &fact.signed.body) => return,
            Some(held) => Some(std::mem::replace(held, Arc::clone(fact))),
            None => {
                let register = Register { fact: Arc::clone(fact), relayed: RelayWindow::default() };
                self.all.put(sort_key, register, |held| held.fact.key.cmp(&fact.key));
                self.count += 1;
                None
            }
        };
        self.update_digest(before.as_ref(), Some(fact));
    }

    /// Whether `fact` would raise its register. Cheap, so it is asked before a signature is verified.
    pub fn is_new(&self, fact: &Fact) -> bool {
        // Simulated nodes share decoded facts, so most duplicates are the same allocation.
        let is_same = |held: &Arc<Fact>| std::ptr::eq(&**held, fact);
        let mut held = self.all.of(self.sort_key(&fact.key)).map(|held| &held.fact);
        match held.find(|held| is_same(held) || held.key == fact.key) {
            Some(held) if is_same(held) => false,
            Some(held) if held.rank < fact.rank => true,
            Some(held) if held.id == fact.id => false,
            Some(held) if (held.rank, &held.signed.body) > (fact.rank, &fact.signed.body) => false,
            _ => true,
        }
    }

    pub fn get(&self, key: &Key) -> Option<&Arc<Fact>> {
        self.all.of(self.sort_key(key)).map(|held| &held.fact).find(|fact| fact.key == *key)
    }

    pub fn relayed_mut(&mut self, key: &Key) -> Option<&mut RelayWindow> {
        let register = self.all.get_mut(self.sort_key(key), |held| held.fact.key == *key)?;
        Some(&mut register.relayed)
    }

    pub fn remove(&mut self, key: &Key) -> Option<Arc<Fact>> {
        let Register { fact, .. } = self.all.take(self.sort_key(key), |held| held.fact.key == *key)?;
        self.count -= 1;
        self.update_digest(Some(&fact), None);
        Some(fact)
    }

    fn sort_key(&self, key: &Key) -> u64 {
        sort_key(key, &self.unsynced)
    }

    fn in_categories(&self, categories: RangeInclusive<u64>) -> impl Iterator<Item = &Arc<Fact>> {
        self.all
            .iter()
            .filter(move |(mark, _)| categories.contains(&category_of(*mark)))
            .map(|(_, held)| &held.fact)
    }

    /// The votes of a rollout, by node.
    pub fn votes(&self, rollout: RolloutId) -> Vec<&Arc<Fact>> {
        let of = |fact: &&Arc<Fact>| matches!(&fact.key, Key::Vote(id, _) if *id == rollout);
        let category = vote_category(rollout, &self.unsynced);
        let mut votes: Vec<_> = self.in_categories(category..=category).filter(of).collect();
        votes.sort_unstable_by(|one, other| one.key.cmp(&other.key));
        votes
    }

    pub fn beacons(&self) -> impl Iterator<Item = &Arc<Fact>> {
        self.in_categories(BEACONS..=BEACONS)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Key, &Arc<Fact>)> {
        self.all.iter().map(|(_, held)| (&held.fact.key, &held.fact))
    }

    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Digest of all facts except beacons, which change constantly. It is the XOR of the hashed ids, so updates are
    /// O(1).
    ///
    /// A member could craft facts that cancel out, but would only suppress sync with one peer until anything changes.
    pub fn digest(&self) -> Digest {
        self.digest_for(AgentVersion::OWN)
    }

    /// Digest of the facts that this agent version understands.
    pub fn digest_for(&self, agent: AgentVersion) -> Digest {
        let mut digest = self.digest;
        for (_, later) in self.later_digests.iter().filter(|(needs, _)| **needs <= agent) {
            xor_into(&mut digest, later);
        }
        Digest(digest)
    }

    /// The facts that this agent version understands, without beacons and excluded votes.
    pub fn synced_for(&self, agent: AgentVersion) -> impl Iterator<Item = &Arc<Fact>> {
        self.in_categories(0..=BEACONS - 1).filter(move |fact| self.needs(fact) <= agent)
    }

    /// Minimum agent version for a document and all that it refers to.
    pub fn document_needs(&self, document: Digest) -> AgentVersion {
        self.document_versions.get(&document).copied().unwrap_or_default()
    }

    /// Minimum agent version for a fact and the document that it is about.
    pub fn needs(&self, fact: &Fact) -> AgentVersion {
        if self.document_versions.is_empty() {
            return fact.needs;
        }
        let policy = match &fact.statement {
            Statement::Command(command) => self.policy_versions.get(&command.policy).copied(),
            Statement::Pin(pin) => self.policy_versions.get(&pin.policy).copied(),
            Statement::Kill(kill) => self.policy_versions.get(&kill.policy).copied(),
            Statement::Directive(one) => self.policy_versions.get(&one.policy).copied(),
            Statement::Inventory(inventory) => self.policy_versions.get(&inventory.policy).copied(),
            _ => None,
        };
        let document = fact.key.document().map(|document| self.document_needs(document));
        document.max(policy).unwrap_or_default().max(fact.needs)
    }

    /// Call before merging the policy.
    pub fn note_policy_needs(&mut self, version: u32, needs: AgentVersion) {
        if !needs.is_first() {
            self.policy_versions.insert(version, needs);
        }
    }

    /// Call before merging the document.
    pub fn note_needs(&mut self, document: Digest, needs: AgentVersion) {
        if !needs.is_first() {
            self.document_versions.insert(document, needs);
        }
    }

    /// Call after removing the document and all facts about it.
    pub fn forget_needs(&mut self, document: Digest) {
        self.document_versions.remove(&document);
    }

    pub fn exclude_votes_from_sync(&mut self, rollout: RolloutId) {
        if !self.unsynced.contains(&rollout) {
            let here = self.take_votes(rollout);
            self.unsynced.reserve_exact(1);
            self.unsynced.push(rollout);
            here.iter().for_each(|vote| self.merge(vote));
        }
    }

    pub fn include_votes_in_sync(&mut self, rollout: RolloutId) {
        let here = self.take_votes(rollout);
        self.unsynced.retain(|other| *other != rollout);
        here.iter().for_each(|vote| self.merge(vote));
    }

    /// Exclusion changes the votes' sort keys, so they must be reinserted.
    fn take_votes(&mut self, rollout: RolloutId) -> Vec<Arc<Fact>> {
        let keys: Vec<Key> = self.votes(rollout).into_iter().map(|fact| fact.key.clone()).collect();
        keys.iter().filter_map(|key| self.remove(key)).collect()
    }

    fn update_digest(&mut self, before: Option<&Arc<Fact>>, after: Option<&Arc<Fact>>) {
        let category = before.or(after).map_or(BEACONS, |fact| category_of(self.sort_key(&fact.key)));
        if category >= BEACONS {
            return;
        }
        for fact in before.into_iter().chain(after) {
            match self.needs(fact) {
                needs if needs.is_first() => xor_into(&mut self.digest, &fact.state_hash.0),
                needs => {
                    xor_into(self.later_digests.get_or_insert_with(&needs, || [0; 32]), &fact.state_hash.0);
                }
            }
        }
    }
}

fn xor_into(digest: &mut [u8; 32], change: &[u8; 32]) {
    for (have, change) in digest.iter_mut().zip(change) {
        *have ^= change;
    }
}
