//! The inventory: the machines' names and own labels, for which the census has no room. The enrol role signs it.
//!
//! It has a single register.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::names::is_label;
use crate::bounds::{CENSUS_MAX, LABELS_MAX, MEMBERS_MAX, OWN_LABELS_MAX};
use crate::identity::NodeId;

/// The own label, and its value, that make a member which is no elector a [device](crate::device).
pub const ROLE_LABEL: &str = "swell/role";
pub const DEVICE_ROLE: &str = "device";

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
    /// Theirs, one after the other.
    names: String,
}

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
struct Machine {
    /// Half of its id, so that 100,000 fit.
    node: [u8; 16],
    set: u16,
    /// Where its name ends in `names`. An empty one is none.
    name_end: u32,
}

/// As a [`Machine`] is encoded.
const MACHINE_BYTES: usize = 22;
/// Leaves room for what else a fact has.
const BYTES_MAX: usize = CENSUS_MAX - 1024;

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
    /// Without names if it would be too large with them: only labels decide what runs where.
    pub fn new(policy: u32, version: u32, machines: &BTreeMap<NodeId, Description>) -> Self {
        let described = || machines.iter().filter(|(_, one)| **one != Description::default());
        let sets = Vec::from_iter(described().map(|(_, one)| &one.labels).collect::<BTreeSet<_>>());
        let mut names = String::new();
        let machine = |(node, one): (&NodeId, &Description)| {
            names.extend(one.name.as_deref());
            Machine {
                node: half(node),
                set: u16::try_from(sets.partition_point(|set| **set < one.labels)).unwrap_or(u16::MAX),
                name_end: u32::try_from(names.len()).unwrap_or(u32::MAX),
            }
        };
        let machines = described().map(machine).collect();
        let sets = sets.into_iter().map(|set| set.clone().into_iter().collect()).collect();
        let mut all = Self { policy, version, sets, machines, names };
        if !all.fits() {
            all.names.clear();
            all.machines.iter_mut().for_each(|one| one.name_end = 0);
        }
        all
    }

    fn fits(&self) -> bool {
        let labels: usize = self.sets.iter().flatten().map(|(key, value)| 16 + key.len() + value.len()).sum();
        8 * self.sets.len() + labels + MACHINE_BYTES * self.machines.len() + self.names.len() <= BYTES_MAX
    }

    pub fn rank(&self) -> u64 {
        u64::from(self.policy) << 32 | u64::from(self.version)
    }

    pub fn is_empty(&self) -> bool {
        self.machines.is_empty()
    }

    /// Equal but for policy and version.
    pub fn says_the_same_as(&self, other: &Self) -> bool {
        (&self.sets, &self.machines, &self.names) == (&other.sets, &other.machines, &other.names)
    }

    pub fn is_valid(&self) -> bool {
        let is_set = |set: &Vec<(String, String)>| {
            set.len() <= OWN_LABELS_MAX
                && set.is_sorted_by(|one, next| one.0 < next.0)
                && set.iter().all(|(key, value)| is_label_key(key) && is_label(value))
        };
        let is_machine = |(index, one): (usize, &Machine)| {
            usize::from(one.set) < self.sets.len()
                && self.name(index).is_some_and(|name| name.is_empty() || is_label(name))
        };
        self.sets.len() <= LABELS_MAX
            && self.sets.iter().all(is_set)
            && self.machines.len() <= MEMBERS_MAX
            && self.machines.is_sorted_by(|one, next| one.node < next.node)
            && self.machines.iter().enumerate().all(is_machine)
            && self.fits()
    }

    fn index_of(&self, node: &NodeId) -> Option<usize> {
        self.machines.binary_search_by_key(&half(node), |one| one.node).ok()
    }

    fn name(&self, index: usize) -> Option<&str> {
        let end = |index: usize| self.machines[index].name_end as usize;
        self.names.get(index.checked_sub(1).map_or(0, end)..end(index))
    }

    pub fn labels(&self, node: &NodeId) -> &[(String, String)] {
        let set = self.index_of(node).and_then(|index| self.sets.get(usize::from(self.machines[index].set)));
        set.map_or(&[], Vec::as_slice)
    }

    pub fn is_device(&self, node: &NodeId) -> bool {
        self.labels(node).iter().any(|(key, value)| key == ROLE_LABEL && value == DEVICE_ROLE)
    }

    /// With the half of each id that it keeps.
    pub(crate) fn descriptions(&self) -> impl Iterator<Item = ([u8; 16], Description)> {
        self.machines.iter().map(|one| {
            let mut node = [0; 32];
            node[..16].copy_from_slice(&one.node);
            (one.node, self.describe(&crate::identity::PublicKey(node)))
        })
    }

    pub fn describe(&self, node: &NodeId) -> Description {
        Description {
            name: self
                .index_of(node)
                .and_then(|index| self.name(index))
                .filter(|name| !name.is_empty())
                .map(str::to_owned),
            labels: self.labels(node).iter().cloned().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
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
        let mut machines: BTreeMap<_, _> = (0..100_000).map(machine).collect();
        let inventory = Inventory::new(1, 1, &machines);
        assert!(inventory.is_valid() && codec::encode(&inventory).len() < CENSUS_MAX);
        assert!(machines.iter().all(|(node, description)| inventory.describe(node) == *description));
        assert_eq!(inventory.describe(&machine(100_000).0), Description::default());

        machines.values_mut().for_each(|one| one.name = Some("n".repeat(64)));
        let nameless = Inventory::new(1, 1, &machines);
        let (node, description) = machine(7);
        assert!(nameless.is_valid());
        assert_eq!(nameless.describe(&node), Description { name: None, ..description });
    }
}
