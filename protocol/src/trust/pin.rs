//! An operator's signed order that keeps releases from some machines until a date.
//!
//! Pins live in [`PINS_MAX`] numbered registers. One that has ended is overwritten, never removed, so that the nodes
//! agree whatever their clocks say.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::manifest::ReleaseOrder;
use super::names::{ComponentName, is_label, is_note};
use crate::bounds::{PIN_REGISTERS_MAX, PINS_MAX};
use crate::digest::{Digest, prefix_u64};
use crate::identity::NodeId;
use crate::time::UnixSeconds;
use crate::wire::codec;

#[derive(Clone, Debug, PartialEq, Eq, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Pin {
    /// See [`Pin::place`].
    pub register: u16,
    /// The policy whose operator role signs it. A later one outranks any counter.
    pub policy: u32,
    pub counter: u32,
    pub machines: Machines,
    /// `None` for all.
    pub component: Option<ComponentName>,
    pub keeps: Keeps,
    pub reason: String,
    /// 0 lifts the pin.
    pub until: UnixSeconds,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Machines {
    One(NodeId),
    Ring(String),
    All,
}

/// `version` is for people.
#[derive(Clone, Debug, PartialEq, Eq, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Keeps {
    /// No release begins.
    Running,
    /// No later release begins.
    AtMost { order: ReleaseOrder, version: String },
    /// Only this release does not begin.
    Skip { order: ReleaseOrder, version: String },
}

impl Machines {
    pub fn include(&self, node: &NodeId, ring: &str) -> bool {
        match self {
            Self::One(one) => one == node,
            Self::Ring(name) => name == ring,
            Self::All => true,
        }
    }
}

impl Pin {
    pub fn rank(&self) -> u64 {
        u64::from(self.policy) << 32 | u64::from(self.counter)
    }

    pub fn is_in_force(&self, at: UnixSeconds) -> bool {
        at < self.until
    }

    /// Whether it keeps this release from its machines while it is in force.
    pub fn blocks(&self, component: &ComponentName, release: ReleaseOrder) -> bool {
        self.component.as_ref().is_none_or(|pinned| pinned == component)
            && match self.keeps {
                Keeps::Running => true,
                Keeps::AtMost { order, .. } => release > order,
                Keeps::Skip { order, .. } => release == order,
            }
    }

    /// Sets register and counter so that it replaces the `known` pin of the same machines and component, or else one
    /// that has ended. The search starts at a hash, so two operators rarely take the same register. `None` if all are
    /// in force.
    pub fn place(self, known: &[Self], at: UnixSeconds) -> Option<Self> {
        self.place_in(0..PINS_MAX, known, at)
    }

    /// Like [`Self::place`], but takes a register outside `own` only to replace a pin that is in force.
    pub fn place_in(self, own: Range<u16>, known: &[Self], at: UnixSeconds) -> Option<Self> {
        let held = |register: u16| known.iter().find(|pin| pin.register == register);
        let is_same = |pin: &&Self| pin.machines == self.machines && pin.component == self.component;
        let name = codec::encode(&(self.machines.clone(), self.component.clone()));
        let offset = prefix_u64(&Digest::of(&name).0).checked_rem(own.len() as u64)?;
        let first = own.start + u16::try_from(offset).unwrap_or(0);
        let mut registers = (first..own.end).chain(own.start..first);
        let replaceable = known.iter().filter(|pin| own.contains(&pin.register) || pin.is_in_force(at));
        let register = match replaceable.filter(is_same).max_by_key(|pin| pin.until) {
            Some(same) => same.register,
            None => registers.find(|register| held(*register).is_none_or(|pin| !pin.is_in_force(at)))?,
        };
        let counter = held(register).filter(|pin| pin.policy >= self.policy).map_or(0, |pin| pin.counter);
        Some(Self { register, counter: counter.saturating_add(1), ..self })
    }

    pub fn is_valid(&self) -> bool {
        let names_release = match &self.keeps {
            Keeps::Running => true,
            Keeps::AtMost { version, .. } | Keeps::Skip { version, .. } => {
                is_label(version) && self.component.is_some()
            }
        };
        self.register < PIN_REGISTERS_MAX
            && names_release
            && is_note(&self.reason)
            && self.component.as_ref().is_none_or(ComponentName::is_valid)
            && !matches!(&self.machines, Machines::Ring(name) if !is_label(name))
    }
}
