//! The roles that people give keys to: the four that every policy has, and the optional emergency role.

use groundswell_protocol::trust::lane::Emergency;
use groundswell_protocol::trust::policy::{Policy, Role, RoleName};
use serde::{Serialize, Serializer};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyRole {
    Required(RoleName),
    /// The policy holds it among its limits.
    Emergency,
}

impl KeyRole {
    pub fn all() -> impl Iterator<Item = Self> {
        RoleName::ALL.into_iter().map(Self::Required).chain([Self::Emergency])
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Required(role) => role.as_str(),
            Self::Emergency => Emergency::NAME,
        }
    }

    /// Returns the role with all its keys, limited ones too.
    pub fn in_policy(self, policy: &Policy) -> Option<Role> {
        match self {
            Self::Required(role) => Some(policy.role_with(role, |_| true).into_owned()),
            Self::Emergency => policy.emergency().map(Emergency::role),
        }
    }
}

impl From<RoleName> for KeyRole {
    fn from(role: RoleName) -> Self {
        Self::Required(role)
    }
}

impl PartialEq<RoleName> for KeyRole {
    fn eq(&self, other: &RoleName) -> bool {
        *self == Self::Required(*other)
    }
}

impl Serialize for KeyRole {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(self.as_str())
    }
}
