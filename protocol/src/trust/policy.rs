//! The root of trust: who may sign what. Policies form a chain, rotated as in The Update Framework.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::lane::{Emergency, Lane};
use super::limits::{Approval, ReleaseLimits};
use super::names::is_label;
use super::scope::NamedKey;
use crate::bounds::{ENDED_MAX, ROLE_KEYS_MAX};
use crate::digest::Digest;
use crate::identity::PublicKey;
use crate::mutations::swappable;
use crate::time::UnixSeconds;
use crate::version::AgentVersion;
use crate::wire::codec;

/// The digest of the fleet's first policy, which makes it self-certifying.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
pub struct FleetId(pub Digest);

impl std::fmt::Debug for FleetId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

/// What a key may be trusted with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RoleName {
    /// Signs policies. Kept offline.
    Root,
    /// Signs manifests.
    Release,
    /// Signs commands and pins.
    Operator,
    /// Signs the census.
    Enrol,
}

impl RoleName {
    /// All roles, in the order of the policy.
    pub const ALL: [Self; 4] = [Self::Root, Self::Release, Self::Operator, Self::Enrol];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Root => "root",
            Self::Release => "release",
            Self::Operator => "operator",
            Self::Enrol => "enrol",
        }
    }
}

/// The keys of one role, and how many of them must sign.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Role {
    /// The keys, strictly rising, at most `ROLE_KEYS_MAX`.
    pub keys: Vec<PublicKey>,
    /// How many different ones must sign; 1 to the number of keys.
    pub threshold: u8,
}

impl Role {
    pub(crate) fn signatures_needed(&self) -> u8 {
        swappable!(signatures_needed(self));
        self.threshold.max(1)
    }

    /// A role of `keys` of which `threshold` must sign. Sorts and deduplicates the keys.
    pub fn new(mut keys: Vec<PublicKey>, threshold: u8) -> Self {
        keys.sort_unstable();
        keys.dedup();
        Self { keys, threshold }
    }

    pub fn is_valid(&self) -> bool {
        (1..=ROLE_KEYS_MAX).contains(&self.keys.len())
            && self.keys.is_sorted_by(|a, b| a < b)
            && self.threshold >= 1
            && usize::from(self.threshold) <= self.keys.len()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Roles {
    pub root: Role,
    pub release: Role,
    pub operator: Role,
    pub enrol: Role,
}

/// One version of the fleet's policy.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Policy {
    /// Rises by one with every policy; the first is 1.
    pub version: u32,
    /// Goes before `sequence` in the order of releases; root raises it to get past a sequence that a
    /// stolen release key drove up.
    pub epoch: u32,
    pub name: String,
    pub roles: Roles,
    /// Id of the policy before; zeros in the first.
    pub previous: Digest,
    /// When it is due for rotation. Expiry only warns, since no server could renew it.
    pub expires: UnixSeconds,
    /// Minimum agent version; [`AgentVersion::FIRST`] by default.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "AgentVersion::is_first")]
    pub needs_agent: AgentVersion,
    /// Outcomes of rollouts at the time of signing. If present, everything else signed by removed keys is void; if
    /// absent, their older releases and commands stay valid.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<Vec<EndedRollout>>,
    /// Also apply to releases signed under an earlier policy.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<ReleaseLimits>,
    /// Sorted by key. Those with a limit are not in `roles`.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub named_keys: Vec<NamedKey>,
}

/// A rollout's outcome, as certified by the root keys.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
pub struct EndedRollout {
    /// The rollout: the digest of its manifest.
    pub rollout: Digest,
    /// Whether it was done; otherwise it was stopped.
    pub done: bool,
}

impl Policy {
    /// Returns the keys that have the role in the whole fleet. See [`Self::role_for`] for the others.
    pub fn role(&self, role: RoleName) -> &Role {
        match role {
            RoleName::Root => &self.roles.root,
            RoleName::Release => &self.roles.release,
            RoleName::Operator => &self.roles.operator,
            RoleName::Enrol => &self.roles.enrol,
        }
    }

    /// The approvals that a release needs.
    pub fn approvals(&self) -> &[Approval] {
        self.limits.as_ref().map_or(&[], |limits| &limits.approvals)
    }

    pub fn emergency(&self) -> Option<&Emergency> {
        self.limits.as_ref()?.emergency.as_ref()
    }

    /// What the limits say of commands that no release key has signed, if anything.
    pub fn run_limit(&self) -> Option<bool> {
        self.limits.as_ref()?.run
    }

    /// Whether machines may allow such commands. They get around every second signature, so a policy that asks for one
    /// must allow them expressly.
    pub fn allows_run(&self) -> bool {
        let has_threshold = RoleName::ALL.iter().any(|role| self.role(*role).threshold > 1);
        self.run_limit().unwrap_or(!has_threshold && self.approvals().is_empty())
    }

    /// Whether a release may use this lane. `is_signed` checks a role's threshold.
    pub fn allows_lane(&self, lane: Lane, is_signed: impl Fn(&Role) -> bool) -> bool {
        swappable!(allows_lane());
        lane != Lane::Critical || self.emergency().is_some_and(|emergency| is_signed(&emergency.role()))
    }

    /// The fleet's id, if this is its first policy.
    pub fn founds(&self) -> FleetId {
        FleetId(Digest::of_parts("groundswell 2026 fleet", &[&codec::encode(self)]))
    }

    /// Checks bounds, roles and names, but not signatures.
    pub fn is_valid(&self) -> bool {
        let first = self.version == 1;
        self.version >= 1
            && is_label(&self.name)
            && RoleName::ALL.iter().all(|role| self.role(*role).is_valid())
            && first == (self.previous == Digest([0; 32]))
            && self.limits.as_ref().is_none_or(ReleaseLimits::is_valid)
            && self.has_valid_named_keys()
            && self.ended.as_ref().is_none_or(|ended| {
                ended.len() <= ENDED_MAX && ended.is_sorted_by(|a, b| a.rollout < b.rollout)
            })
    }

    /// How a rollout had ended when the policy was signed, if it names it.
    pub fn ending(&self, rollout: Digest) -> Option<EndedRollout> {
        let ended = self.ended.as_deref()?;
        ended.binary_search_by(|one| one.rollout.cmp(&rollout)).ok().map(|index| ended[index])
    }
}
