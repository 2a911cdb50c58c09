//! The policies, the censuses and the inventory that a node holds.

use std::sync::Arc;

use super::census::Census;
use super::inventory::Inventory;
use super::policy::Policy;
use crate::digest::Digest;

/// Sorted by version and id.
type Documents<T> = Vec<((u32, Digest), Arc<T>)>;

fn put<T>(documents: &mut Documents<T>, name: (u32, Digest), document: Arc<T>) {
    match documents.binary_search_by_key(&name, |(held, _)| *held) {
        Ok(index) => documents[index].1 = document,
        Err(index) => {
            documents.reserve_exact(1);
            documents.insert(index, (name, document));
        }
    }
}

fn of_version<T>(documents: &Documents<T>, version: u32) -> impl Iterator<Item = (&Digest, &Arc<T>)> {
    let from = documents.partition_point(|((held, _), _)| *held < version);
    let of_version = documents[from..].iter().take_while(move |((held, _), _)| *held == version);
    of_version.map(|((_, id), document)| (id, document))
}

/// Two documents of one version are both kept, as proof of a conflict. The lower id wins, so all nodes with both agree.
#[derive(Debug, Default)]
pub struct Trust {
    policies: Documents<Policy>,
    censuses: Documents<Census>,
    inventory: Option<Arc<Inventory>>,
    /// Cached, because every fact needs them.
    newest_policy: Option<Arc<Policy>>,
    newest_census: Option<(Digest, Arc<Census>)>,
}

impl Trust {
    /// Adds a policy that was accepted.
    pub fn add_policy(&mut self, id: Digest, policy: Arc<Policy>) {
        put(&mut self.policies, (policy.version, id), policy);
        let newest = self.policies.last().map(|((version, _), _)| *version);
        self.newest_policy = newest.and_then(|version| self.policy(version)).cloned();
    }

    /// Adds a census that was accepted.
    pub fn add_census(&mut self, id: Digest, census: Arc<Census>) {
        put(&mut self.censuses, (census.version, id), census);
        self.find_newest_census();
    }

    /// Takes an inventory that has won its register. Only [`Self::newest_census`] is joined with it.
    pub fn set_inventory(&mut self, inventory: Arc<Inventory>) {
        self.inventory = Some(inventory);
        self.find_newest_census();
    }

    /// 0 if there is none.
    pub fn inventory_rank(&self) -> u64 {
        self.inventory.as_ref().map_or(0, |inventory| inventory.rank())
    }

    pub fn remove_census(&mut self, version: u32, id: Digest) {
        self.censuses.retain(|(name, _)| *name != (version, id));
        self.find_newest_census();
    }

    /// The policies of a version, by id.
    pub fn policies(&self, version: u32) -> impl Iterator<Item = (&Digest, &Arc<Policy>)> {
        of_version(&self.policies, version)
    }

    /// With a conflict, the one with the lower id.
    pub fn policy(&self, version: u32) -> Option<&Arc<Policy>> {
        self.policies(version).next().map(|(_, policy)| policy)
    }

    pub fn newest_policy(&self) -> Option<&Arc<Policy>> {
        self.newest_policy.as_ref()
    }

    /// The versions of the newest policy and the newest census among the documents that `fit`; 0 where there is none.
    pub fn newest_if(&self, fit: impl Fn(Digest) -> bool) -> (u32, u32) {
        let policy = self.policies.iter().rev().find(|((_, id), _)| fit(*id));
        let census = match self.newest_census() {
            Some((id, census)) if fit(id) => census.version,
            _ => {
                let others = self.censuses.iter().rev().find(|((_, id), _)| fit(*id));
                others.map_or(0, |((version, _), _)| *version)
            }
        };
        (policy.map_or(0, |((version, _), _)| *version), census)
    }

    pub fn policy_count(&self) -> usize {
        self.policies.len()
    }

    /// The censuses of a version, by id.
    pub fn censuses(&self, version: u32) -> impl Iterator<Item = (&Digest, &Arc<Census>)> {
        of_version(&self.censuses, version)
    }

    pub fn census(&self, id: Digest) -> Option<&Arc<Census>> {
        self.censuses.iter().find(|((_, held), _)| *held == id).map(|(_, census)| census)
    }

    /// The highest version under the newest policy that has any census, so a removed enrol key cannot outbid its
    /// successor.
    pub fn newest_census(&self) -> Option<(Digest, &Arc<Census>)> {
        self.newest_census.as_ref().map(|(id, census)| (*id, census))
    }

    fn find_newest_census(&mut self) {
        let held = self.censuses.iter().map(|((version, id), census)| (census.policy, *version, *id));
        let newest = held.max_by_key(|(policy, version, _)| (*policy, *version));
        self.newest_census = newest.and_then(|(policy, version, _)| {
            let mut of_version = self.censuses(version);
            of_version
                .find(|(_, census)| census.policy == policy)
                .map(|(id, census)| (*id, census.joined(self.inventory.as_ref())))
        });
    }

    /// Returns the censuses up to the newest, by [order](Census::order).
    pub(crate) fn census_history(&self) -> Vec<&Census> {
        let mut history: Vec<&Census> = self.censuses.iter().map(|(_, census)| census.as_ref()).collect();
        // Of two with the same order, the one with the lower id counts, so it goes last.
        history.reverse();
        history.sort_by_key(|census| census.order());
        history
    }

    /// Whether it holds a census under which all environments shared their voters.
    pub(crate) fn has_census_with_shared_voters(&self) -> bool {
        self.censuses.iter().any(|(_, census)| !census.has_own_voters())
    }

    pub fn census_count(&self) -> usize {
        self.censuses.len()
    }

    /// Versions and ids, oldest first.
    pub fn census_ids(&self) -> Vec<(u32, Digest)> {
        self.censuses.iter().map(|(name, _)| *name).collect()
    }

    /// Describes a version that has two policies or two censuses, if any does.
    pub fn conflict(&self) -> Option<String> {
        let duplicate = |versions: Vec<u32>| versions.windows(2).find(|w| w[0] == w[1]).map(|w| w[0]);
        let policies = duplicate(self.policies.iter().map(|((v, _), _)| *v).collect());
        let censuses = duplicate(self.censuses.iter().map(|((v, _), _)| *v).collect());
        policies
            .map(|v| format!("two policies of version {v} are signed"))
            .or_else(|| censuses.map(|v| format!("two censuses of version {v} are signed")))
    }
}
