//! The inventory: the machines' names and own labels, for which the census has no room. The enrol role signs it.
//!
//! It has a single register, and agents before 0.3.0 never get it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::names::is_label;
use crate::bounds::{LABELS_MAX, MEMBERS_MAX, OWN_LABELS_MAX};
use crate::identity::NodeId;

/// What the inventory says of one machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Description {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Those of the operator's own choosing.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Inventory {
    /// The policy whose enrol role signs it. A later one outranks any version.
    pub policy: u32,
    pub version: u32,
    /// Each combination of labels once, sorted by key.
    sets: Vec<Vec<(String, String)>>,
    /// Sorted.
    machines: Vec<Machine>,
}

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
struct Machine {
    /// Half of its id, so that 100,000 fit.
    node: [u8; 16],
    set: u16,
    /// Empty if it has none.
    name: String,
}

fn half(node: &NodeId) -> [u8; 16] {
    node.0.first_chunk().copied().unwrap_or_default()
}

/// Whether it may name an own label: 1 to 64 of `a-z 0-9 - _ . /`, and none of the census' three.
pub fn is_label_key(text: &str) -> bool {
    is_label(text)
        && text.bytes().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'/'))
        && !["zone", "ring", "class"].contains(&text)
}

impl Inventory {
    pub fn new(policy: u32, version: u32, machines: &BTreeMap<NodeId, Description>) -> Self {
        let described = || machines.iter().filter(|(_, one)| **one != Description::default());
        let sets = Vec::from_iter(described().map(|(_, one)| &one.labels).collect::<BTreeSet<_>>());
        let machine = |(node, one): (&NodeId, &Description)| Machine {
            node: half(node),
            set: u16::try_from(sets.partition_point(|set| **set < one.labels)).unwrap_or(u16::MAX),
            name: one.name.clone().unwrap_or_default(),
        };
        let machines = described().map(machine).collect();
        let sets = sets.into_iter().map(|set| set.clone().into_iter().collect()).collect();
        Self { policy, version, sets, machines }
    }

    pub fn rank(&self) -> u64 {
        u64::from(self.policy) << 32 | u64::from(self.version)
    }

    pub fn is_empty(&self) -> bool {
        self.machines.is_empty()
    }

    /// Equal but for policy and version.
    pub fn says_the_same_as(&self, other: &Self) -> bool {
        (&self.sets, &self.machines) == (&other.sets, &other.machines)
    }

    pub fn is_valid(&self) -> bool {
        let is_set = |set: &Vec<(String, String)>| {
            set.len() <= OWN_LABELS_MAX
                && set.is_sorted_by(|one, next| one.0 < next.0)
                && set.iter().all(|(key, value)| is_label_key(key) && is_label(value))
        };
        let is_machine = |one: &Machine| {
            usize::from(one.set) < self.sets.len() && (one.name.is_empty() || is_label(&one.name))
        };
        self.sets.len() <= LABELS_MAX
            && self.sets.iter().all(is_set)
            && self.machines.len() <= MEMBERS_MAX
            && self.machines.is_sorted_by(|one, next| one.node < next.node)
            && self.machines.iter().all(is_machine)
    }

    fn machine(&self, node: &NodeId) -> Option<&Machine> {
        self.machines.get(self.machines.binary_search_by_key(&half(node), |one| one.node).ok()?)
    }

    pub fn labels(&self, node: &NodeId) -> &[(String, String)] {
        self.machine(node).and_then(|one| self.sets.get(usize::from(one.set))).map_or(&[], Vec::as_slice)
    }

    pub fn describe(&self, node: &NodeId) -> Description {
        Description {
            name: self.machine(node).map(|one| one.name.clone()).filter(|name| !name.is_empty()),
            labels: self.labels(node).iter().cloned().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bounds::CENSUS_MAX;
    use crate::digest::Digest;
    use crate::identity::PublicKey;
    use crate::wire::codec;

    #[test]
    fn a_hundred_thousand_machines_fit_and_each_is_found() {
        let machine = |number: u32| {
            let labels = BTreeMap::from([("team".to_owned(), format!("t{}", number % 300))]);
            let description = Description { name: Some(format!("kiosk-{number:06}")), labels };
            (PublicKey(Digest::of(&number.to_le_bytes()).0), description)
        };
        let machines: BTreeMap<_, _> = (0..100_000).map(machine).collect();
        let inventory = Inventory::new(1, 1, &machines);
        assert!(inventory.is_valid() && codec::encode(&inventory).len() < CENSUS_MAX);
        assert!(machines.iter().all(|(node, description)| inventory.describe(node) == *description));
        assert_eq!(inventory.describe(&machine(100_000).0), Description::default());
    }
}
