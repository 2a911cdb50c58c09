//! An operator's signed, lasting order: the number of replicas, their machines, a machine that is to have none, or a time
//! without notifications.
//!
//! Like pins, directives live in numbered registers, and one that was lifted is overwritten, never removed.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::manifest::ReleaseOrder;
use super::names::{ComponentName, is_note};
use crate::bounds::{DIRECTIVES_MAX, STATEFUL_REPLICAS_MAX};
use crate::digest::{Digest, prefix_u64};
use crate::identity::NodeId;
use crate::time::UnixSeconds;
use crate::wire::codec;

/// The replicas of one component in one audience.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
pub struct GroupId(pub u64);

#[derive(Clone, Debug, PartialEq, Eq, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Directive {
    /// See [`Directive::place`].
    pub register: u16,
    /// The policy whose operator role signs it. A later one outranks any counter.
    pub policy: u32,
    pub counter: u32,
    pub demand: Demand,
    pub is_lifted: bool,
    pub reason: String,
}

/// `component` is for people.
#[derive(Clone, Debug, PartialEq, Eq, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Demand {
    /// It counts within the bounds of whichever release is done. From 0.5.0 on, 0 is always allowed.
    Scale {
        group: GroupId,
        component: ComponentName,
        replicas: u16,
    },
    Drain {
        node: NodeId,
    },
    /// Replaces the members of the release with this order, as the machines of replicas with state.
    Move {
        group: GroupId,
        component: ComponentName,
        order: ReleaseOrder,
        machines: Vec<NodeId>,
    },
    /// Nobody is told of this component's trouble on this machine. `None` stands for all. The core only carries it.
    Silence {
        component: Option<ComponentName>,
        node: Option<NodeId>,
        until: UnixSeconds,
    },
}

impl Demand {
    /// A directive replaces the one with the same subject.
    fn subject(&self) -> Vec<u8> {
        match self {
            Self::Scale { group, .. } => codec::encode(&(0_u8, *group)),
            Self::Drain { node } => codec::encode(&(1_u8, *node)),
            Self::Move { group, .. } => codec::encode(&(2_u8, *group)),
            Self::Silence { component, node, .. } => codec::encode(&(3_u8, component.clone(), *node)),
        }
    }
}

impl Directive {
    pub fn rank(&self) -> u64 {
        u64::from(self.policy) << 32 | u64::from(self.counter)
    }

    /// Sets register and counter so that it replaces the `known` directive with the same subject, or else one that was
    /// lifted. `None` if all are in force.
    pub fn place(self, known: &[Self]) -> Option<Self> {
        let held = |register: u16| known.iter().find(|one| one.register == register);
        let subject = self.demand.subject();
        let hash = prefix_u64(&Digest::of(&subject).0);
        let first = u16::try_from(hash % u64::from(DIRECTIVES_MAX)).unwrap_or(0);
        let mut registers = (first..DIRECTIVES_MAX).chain(0..first);
        let same = known.iter().filter(|one| one.demand.subject() == subject).min_by_key(|one| one.is_lifted);
        let register = match same {
            Some(same) => same.register,
            None => registers.find(|register| held(*register).is_none_or(|one| one.is_lifted))?,
        };
        let before = held(register).filter(|one| one.policy >= self.policy);
        Some(Self { register, counter: before.map_or(0, |one| one.counter).saturating_add(1), ..self })
    }

    pub fn is_valid(&self) -> bool {
        let is_bounded = match &self.demand {
            Demand::Scale { component, .. } => component.is_valid(),
            Demand::Drain { .. } => true,
            Demand::Silence { component, .. } => component.as_ref().is_none_or(ComponentName::is_valid),
            Demand::Move { component, machines, .. } => {
                component.is_valid() && machines.len() <= usize::from(STATEFUL_REPLICAS_MAX)
            }
        };
        is_bounded && self.register < DIRECTIVES_MAX && is_note(&self.reason)
    }
}
