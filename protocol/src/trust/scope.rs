//! Keys with names, and keys that count only for some environments and applications.
//!
//! A limited key is not among its role's keys. It counts only where somebody asks [`Policy::role_for`] about a
//! [`Subject`] that its scope covers, so whatever has no such rule is closed to it.

use std::borrow::Cow;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::bundle::Bundle;
use super::command::{Command, Instruction};
use super::manifest::Manifest;
use super::names::{ComponentName, is_label, is_note};
use super::pin::{Machines, Pin};
use super::policy::{Policy, Role, RoleName};
use crate::bounds::{
    LIMITED_KEYS_MAX, LIMITED_PROMOTION_MAX, NAMED_KEYS_BYTES_MAX, PINS_MAX, PINS_OF_KEY_MAX,
    SCOPE_ENVIRONMENTS_MAX,
};
use crate::identity::PublicKey;
use crate::mutations::swappable;
use crate::wire::codec;

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct NamedKey {
    pub key: PublicKey,
    /// The name of its holder, who may have several keys.
    pub name: String,
    pub limit: Option<KeyLimit>,
}

/// The roles of a limited key, and where it has them.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct KeyLimit {
    pub releases: bool,
    pub operates: bool,
    /// Its pins have registers of their own, since whoever may write to a register can lift the pin in it.
    pub pin_block: u16,
    pub scope: Scope,
}

/// Everything is listed, because a release's own word on what it belongs to is its signer's.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Scope {
    /// An empty list stands for all.
    pub environments: Vec<String>,
    /// An empty list stands for all components.
    pub applications: Vec<ComponentName>,
    /// The other components of those applications: processes, variables, settings and certificates.
    pub components: Vec<ComponentName>,
    /// The only host names that its releases may claim. `*.a.example` stands for all below `a.example`.
    pub hosts: Vec<String>,
}

/// What a signature has an effect on. The default is the whole fleet, which no limited key covers.
#[derive(Clone, Copy, Debug, Default)]
pub struct Subject<'a> {
    /// An empty list stands for all.
    pub environments: &'a [String],
    /// `None` stands for all.
    pub component: Option<&'a ComponentName>,
    /// Its parts stop together, so whatever affects one affects them all.
    pub bundle: Option<&'a Bundle>,
    pub pin_register: Option<u16>,
}

/// Why a limited key does not count for a subject.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OutOfScope {
    #[error("this is not confined to an environment")]
    AllEnvironments,
    #[error("this is for the environment {0}")]
    Environment(String),
    #[error("this is not confined to an application")]
    AllComponents,
    #[error("this is for {0}")]
    Component(ComponentName),
    #[error("other parts of this bundle may be for other environments")]
    Bundle,
    #[error("another key has set this pin")]
    Pin,
}

impl<'a> Subject<'a> {
    pub fn new(environments: &'a [String], component: Option<&'a ComponentName>) -> Self {
        Self { environments, component, ..Self::default() }
    }

    pub fn release(manifest: &'a Manifest) -> Self {
        // A confinement ends releases in other environments than its own.
        let environments = if manifest.confines() { &[][..] } else { &manifest.select.rings[..] };
        Self { bundle: manifest.bundle.as_ref(), ..Self::new(environments, Some(&manifest.component)) }
    }

    /// `manifest` is that of the command's rollout.
    pub fn command(command: &Command, manifest: &'a Manifest) -> Self {
        // A promotion skips the jurors' check of the sequence, and all environments count on from the highest.
        let is_promotion = matches!(command.instruction, Instruction::Promote(_));
        if is_promotion && manifest.order.sequence > LIMITED_PROMOTION_MAX {
            return Self::default();
        }
        Self::release(manifest)
    }

    pub fn pin(pin: &'a Pin) -> Self {
        let environments = match &pin.machines {
            Machines::Ring(ring) => std::slice::from_ref(ring),
            // A machine takes its pin along into another environment.
            Machines::One(_) | Machines::All => &[],
        };
        Self { pin_register: Some(pin.register), ..Self::new(environments, pin.component.as_ref()) }
    }
}

impl Scope {
    pub fn has_component(&self, component: &ComponentName) -> bool {
        self.applications.is_empty() || self.listed_components().any(|listed| listed == component)
    }

    pub fn listed_components(&self) -> impl Iterator<Item = &ComponentName> {
        self.applications.iter().chain(&self.components)
    }

    pub fn has_host(&self, name: &str) -> bool {
        self.hosts.iter().any(|host| match host.strip_prefix('*') {
            Some(ending) => ending.starts_with('.') && name.ends_with(ending),
            None => host == name,
        })
    }

    /// Whether it has all environments and components that `other` has.
    fn includes(&self, other: &Self) -> bool {
        if other.applications.is_empty() && !self.applications.is_empty() {
            return false;
        }
        self.check_environments(&other.environments).is_ok()
            && other.listed_components().all(|component| self.has_component(component))
    }

    fn check_environments(&self, environments: &[String]) -> Result<(), OutOfScope> {
        if self.environments.is_empty() {
            return Ok(());
        }
        if environments.is_empty() {
            return Err(OutOfScope::AllEnvironments);
        }
        match environments.iter().find(|environment| !self.environments.contains(environment)) {
            Some(other) => Err(OutOfScope::Environment(other.clone())),
            None => Ok(()),
        }
    }

    fn check(&self, subject: Subject<'_>) -> Result<(), OutOfScope> {
        self.check_environments(subject.environments)?;
        if subject.component.is_none() && !self.applications.is_empty() {
            return Err(OutOfScope::AllComponents);
        }
        let parts = subject.bundle.into_iter().flat_map(|bundle| &bundle.parts);
        let mut components = subject.component.into_iter().chain(parts.map(|part| &part.component));
        if let Some(other) = components.find(|component| !self.has_component(component)) {
            return Err(OutOfScope::Component(other.clone()));
        }
        if let Some(bundle) = subject.bundle
            && !self.environments.is_empty()
            && !bundle.is_within(&self.environments)
        {
            return Err(OutOfScope::Bundle);
        }
        Ok(())
    }

    fn is_valid(&self) -> bool {
        let limits_something = !self.environments.is_empty() || !self.applications.is_empty();
        limits_something
            && self.environments.len() <= SCOPE_ENVIRONMENTS_MAX
            && self.environments.iter().all(|environment| is_label(environment))
            && self.listed_components().all(ComponentName::is_valid)
            && self.hosts.iter().all(|host| is_note(host))
    }
}

impl KeyLimit {
    pub fn has_role(&self, role: RoleName) -> bool {
        match role {
            RoleName::Release => self.releases,
            RoleName::Operator => self.operates,
            RoleName::Root | RoleName::Enrol => false,
        }
    }

    pub fn pin_registers(&self) -> Range<u16> {
        let first = PINS_MAX + self.pin_block.min(LIMITED_KEYS_MAX) * PINS_OF_KEY_MAX;
        first..first + PINS_OF_KEY_MAX
    }
}

impl Policy {
    pub fn named_key(&self, key: &PublicKey) -> Option<&NamedKey> {
        self.named_keys.iter().find(|named| named.key == *key)
    }

    pub fn name_of(&self, key: &PublicKey) -> Option<&str> {
        self.named_key(key).map(|named| named.name.as_str())
    }

    pub fn limit_of(&self, key: &PublicKey) -> Option<&KeyLimit> {
        self.named_key(key)?.limit.as_ref()
    }

    pub fn limited_keys(&self) -> impl Iterator<Item = (PublicKey, &KeyLimit)> {
        self.named_keys.iter().filter_map(|named| Some((named.key, named.limit.as_ref()?)))
    }

    /// Whether the key has the role anywhere. That does not permit anything.
    pub fn lists(&self, role: RoleName, key: &PublicKey) -> bool {
        self.role(role).keys.contains(key) || self.limit_of(key).is_some_and(|limit| limit.has_role(role))
    }

    /// Whether the key has any role or approval without a limit.
    pub fn has_unlimited(&self, key: &PublicKey) -> bool {
        RoleName::ALL.iter().any(|role| self.role(*role).keys.contains(key))
            || self.approvals().iter().any(|approval| approval.keys.contains(key))
            || self.emergency().is_some_and(|emergency| emergency.keys.contains(key))
    }

    /// Returns the role with all keys that count for this subject.
    pub fn role_for(&self, role: RoleName, subject: Subject<'_>) -> Cow<'_, Role> {
        self.role_with(role, |limit| self.check_limit(limit, subject).is_ok())
    }

    /// Returns the role with those of its limited keys that `counts` accepts. They come after the others.
    pub fn role_with(&self, name: RoleName, counts: impl Fn(&KeyLimit) -> bool) -> Cow<'_, Role> {
        let mut role = Cow::Borrowed(self.role(name));
        for (key, limit) in self.limited_keys() {
            if limit.has_role(name) && counts(limit) {
                role.to_mut().keys.push(key);
            }
        }
        role
    }

    pub fn check_limit(&self, limit: &KeyLimit, subject: Subject<'_>) -> Result<(), OutOfScope> {
        swappable!(check_limit());
        limit.scope.check(subject)?;
        let Some(register) = subject.pin_register else { return Ok(()) };
        match self.limited_keys().find(|(_, owner)| owner.pin_registers().contains(&register)) {
            Some((_, owner)) if limit.scope.includes(&owner.scope) => Ok(()),
            _ => Err(OutOfScope::Pin),
        }
    }

    /// Whether some key may release to the environments of `one`, and not to those of `other`.
    pub(crate) fn separates(&self, one: &Manifest, other: &Manifest) -> bool {
        self.limited_keys().any(|(_, limit)| {
            limit.scope.check_environments(&one.select.rings).is_ok()
                && limit.scope.check_environments(&other.select.rings).is_err()
        })
    }

    pub fn has_valid_named_keys(&self) -> bool {
        let is_valid = |(key, limit): (PublicKey, &KeyLimit)| {
            let owners = self.limited_keys().filter(|(_, other)| other.pin_block == limit.pin_block);
            limit.scope.is_valid()
                && limit.pin_block < LIMITED_KEYS_MAX
                && owners.count() == 1
                && !self.has_unlimited(&key)
        };
        codec::encode(&self.named_keys).len() <= NAMED_KEYS_BYTES_MAX
            && self.named_keys.is_sorted_by(|one, next| one.key < next.key)
            && self.named_keys.iter().all(|named| is_label(&named.name))
            && self.limited_keys().all(is_valid)
    }
}
