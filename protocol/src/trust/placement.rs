//! What a release with replicas says about their number and their machines. [`crate::placement`] acts on it.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::left_out::MemberSet;
use super::names::{ComponentName, is_label};
use crate::bounds::{MANIFEST_LIST_MAX, PORTS_MAX, REPLICAS_MAX};

/// What a replica takes of a machine, or what is taken there.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(default)]
pub struct Resources {
    pub cpu_milli: u64,
    pub memory_bytes: u64,
    pub gpus: u64,
    pub gpu_memory_bytes: u64,
    pub ports: Vec<u16>,
}

impl Resources {
    pub fn add(&mut self, other: &Self) {
        self.combine(other, u64::saturating_add);
    }

    /// Makes it enough for either.
    pub fn widen(&mut self, other: &Self) {
        self.combine(other, u64::max);
    }

    fn combine(&mut self, other: &Self, both: fn(u64, u64) -> u64) {
        self.cpu_milli = both(self.cpu_milli, other.cpu_milli);
        self.memory_bytes = both(self.memory_bytes, other.memory_bytes);
        self.gpus = both(self.gpus, other.gpus);
        self.gpu_memory_bytes = both(self.gpu_memory_bytes, other.gpu_memory_bytes);
        self.ports.extend(&other.ports);
        self.ports.sort_unstable();
        self.ports.dedup();
    }

    pub fn covers(&self, other: &Self) -> bool {
        self.cpu_milli >= other.cpu_milli
            && self.memory_bytes >= other.memory_bytes
            && self.gpus >= other.gpus
            && self.gpu_memory_bytes >= other.gpu_memory_bytes
            && other.ports.iter().all(|port| self.ports.contains(port))
    }
}

/// How the number follows the load. Each machine measures its load against the definition's targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Autoscaling {
    pub up_after_s: u32,
    pub down_after_s: u32,
    /// The maximum number of replicas that one change adds or removes.
    pub step: u16,
    /// It also keeps as many as this hour of the day usually needs.
    pub is_ahead: bool,
}

/// A label's key, and the values of which a machine needs one.
pub type LabelChoice = (String, Vec<String>);

/// As a definition says it.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(default)]
pub struct Replicas {
    pub min: u16,
    pub max: u16,
    pub autoscaling: Option<Autoscaling>,
    pub needs: Resources,
    pub require: Vec<LabelChoice>,
    pub prefer: Vec<LabelChoice>,
    pub beside: Vec<ComponentName>,
    pub apart: Vec<ComponentName>,
    /// Values of the label `reserved`.
    pub tolerate: Vec<String>,
    /// On few machines, instead of over all zones.
    pub is_packed: bool,
    /// A replica runs only while it has its seat's lease.
    pub is_exclusive: bool,
    /// A replica stays on the machine that a release or an operator has named.
    pub has_state: bool,
}

impl Replicas {
    pub fn is_valid(&self) -> bool {
        let are_labels =
            |all: &[String]| all.len() <= MANIFEST_LIST_MAX && all.iter().all(|one| is_label(one));
        let are_choices = |all: &Vec<LabelChoice>| {
            all.len() <= MANIFEST_LIST_MAX && all.iter().all(|(key, all)| is_label(key) && are_labels(all))
        };
        let are_names = |all: &Vec<ComponentName>| {
            all.len() <= MANIFEST_LIST_MAX && all.iter().all(ComponentName::is_valid)
        };
        (1..=self.max).contains(&self.min)
            && self.max <= REPLICAS_MAX
            && self.autoscaling.is_none_or(|scaling| scaling.step > 0)
            && self.needs.ports.len() <= PORTS_MAX
            && [&self.require, &self.prefer].into_iter().all(are_choices)
            && [&self.beside, &self.apart].into_iter().all(are_names)
            && are_labels(&self.tolerate)
    }
}

/// Replicas move, and a rollout's ranks must not (S4). So the release lists its members: the machines that had a
/// replica when it was built. One that gets a replica later runs the release before, until this one is done.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Placement {
    pub replicas: Replicas,
    /// Indexes in the release's census.
    pub members: MemberSet,
    /// The members that had no replica. They rank first, and start one for this rollout.
    pub added: MemberSet,
    /// How many machines had the labels for a replica.
    pub eligible: u32,
}

impl Placement {
    pub fn is_valid(&self) -> bool {
        self.replicas.is_valid()
            && self.members.is_valid()
            && self.added.is_valid()
            && self.added.indexes().all(|index| self.members.contains(index))
    }
}
