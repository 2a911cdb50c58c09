//! Lists a document's signers, for logs and the history.
//!
//! Any relay can add signatures to a fact, so only valid ones by keys in the policy are listed.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::rollout::Rollout;
use super::status::KillStatus;
use super::{Event, Node};
use crate::facts::{Fact, Key, Statement};
use crate::identity::PublicKey;
use crate::trust::kill::Kill;
use crate::trust::lane::Emergency;
use crate::trust::manifest::{Manifest, RolloutId};
use crate::trust::policy::RoleName;
use crate::trust::scope::{Scope, Subject};

/// A key with a valid signature on a document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedBy {
    pub key: PublicKey,
    /// Its role, or `approval:NAME`.
    pub role: String,
    /// What the policy calls the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

impl fmt::Display for SignedBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(name) = &self.name {
            write!(f, "{name} ")?;
        }
        write!(f, "{} ({})", self.key.short(), self.role)
    }
}

impl Node {
    /// The signers of the document behind an event that was just reported. Empty for other events.
    pub fn signers_of(&self, event: &Event) -> Vec<SignedBy> {
        self.document_of(event).map(|fact| self.signers(fact)).unwrap_or_default()
    }

    /// The document behind an event that was just reported.
    pub fn signed_document_of(&self, event: &Event) -> Option<Arc<Fact>> {
        self.document_of(event).cloned()
    }

    /// Every document that people signed and this node keeps, with its signers. Each comes after those that it names.
    pub fn signed_documents(&self) -> Vec<(Arc<Fact>, Vec<SignedBy>)> {
        let by_people = |key: &Key| {
            matches!(
                key,
                Key::Policy(..)
                    | Key::Census(..)
                    | Key::Inventory
                    | Key::Manifest(..)
                    | Key::Command(..)
                    | Key::Pin(_)
                    | Key::Kill(_)
                    | Key::Directive(_)
            )
        };
        let mut facts: Vec<_> = self.registers.iter().filter(|(key, _)| by_people(key)).collect();
        facts.sort_unstable_by_key(|(key, _)| *key);
        facts.into_iter().map(|(_, fact)| (Arc::clone(fact), self.signers(fact))).collect()
    }

    /// By register, lifted ones too.
    pub fn kills(&self) -> impl Iterator<Item = &Kill> {
        self.kills.values().filter_map(|fact| match &fact.statement {
            Statement::Kill(kill) => Some(kill.as_ref()),
            _ => None,
        })
    }

    /// The keys beside each kill, which were verified only up to the role's threshold.
    pub(super) fn kill_statuses(&self) -> Vec<KillStatus> {
        let keys = |fact: &Arc<Fact>| fact.signed.signatures.iter().map(|one| one.key).collect();
        let both = self.kills().zip(self.kills.values());
        both.map(|(kill, fact)| KillStatus { kill: kill.clone(), keys: keys(fact) }).collect()
    }

    /// Verified once, then cached.
    pub(super) fn release_signers(&self, rollout: &Rollout) -> Vec<SignedBy> {
        rollout.signed_by.get_or_init(|| self.signers(&rollout.fact)).clone()
    }

    /// Applies a rule that the core does not know to the limited keys that a release depends on. It fails if too few
    /// signers pass under any policy from the release's own on, until one has recorded the outcome.
    pub fn check_scopes<E>(
        &self,
        rollout: RolloutId,
        check: impl Fn(&Scope, &Manifest) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(tracked) = self.rollouts.get(rollout) else { return Ok(()) };
        let policies = (tracked.manifest.policy..=u32::MAX).map_while(|version| self.trust.policy(version));
        for policy in policies.take_while(|policy| policy.ending(rollout.0).is_none()) {
            if policy.limited_keys().next().is_none() {
                continue;
            }
            let role = policy.role_for(RoleName::Release, Subject::release(&tracked.manifest));
            let mut passed = 0;
            let mut outcome = Ok(());
            for signer in
                self.release_signers(tracked).iter().filter(|signer| role.keys.contains(&signer.key))
            {
                match policy.limit_of(&signer.key).map(|limit| check(&limit.scope, &tracked.manifest)) {
                    Some(Err(why)) => outcome = Err(why),
                    Some(Ok(())) | None => passed += 1,
                }
            }
            if passed < usize::from(role.threshold) {
                outcome?;
            }
        }
        Ok(())
    }

    fn document_of(&self, event: &Event) -> Option<&Arc<Fact>> {
        match event {
            Event::Policy { version } => {
                let (id, _) = self.trust.policies(*version).next()?;
                self.registers.get(&Key::Policy(*version, *id))
            }
            Event::Census { version, .. } => {
                let (id, _) = self.trust.censuses(*version).max_by_key(|(_, census)| census.policy)?;
                self.registers.get(&Key::Census(*version, *id))
            }
            Event::Inventory { .. } => self.registers.get(&Key::Inventory),
            Event::Rollout { rollout, .. } => Some(&self.rollouts.get(*rollout)?.fact),
            Event::Commanded { rollout, instruction, .. } => {
                let fact = self.registers.get(&Key::Command(*rollout, instruction.kind()))?;
                matches!(&fact.statement, Statement::Command(held) if held.instruction == *instruction)
                    .then_some(fact)
            }
            Event::Pinned { pin } => {
                let fact = self.registers.get(&Key::Pin(pin.register))?;
                matches!(&fact.statement, Statement::Pin(held) if **held == *pin).then_some(fact)
            }
            Event::Killed { kill } => {
                let fact = self.kills.get(&kill.register)?;
                matches!(&fact.statement, Statement::Kill(held) if **held == **kill).then_some(fact)
            }
            Event::Directed { directive } => {
                let fact = self.placing.directives.get(&directive.register)?;
                matches!(&fact.statement, Statement::Directive(held) if **held == **directive).then_some(fact)
            }
            _ => None,
        }
    }

    pub(super) fn signers(&self, fact: &Arc<Fact>) -> Vec<SignedBy> {
        let newest = self.trust.newest_policy().map_or(0, |policy| policy.version);
        let (role, versions) = match &fact.statement {
            Statement::Policy(policy) => (RoleName::Root, [policy.version.saturating_sub(1), policy.version]),
            Statement::Census(census) => (RoleName::Enrol, [census.policy, newest]),
            Statement::Inventory(inventory) => (RoleName::Enrol, [inventory.policy, newest]),
            Statement::Manifest(manifest) => (RoleName::Release, [manifest.policy, newest]),
            Statement::Command(command) => (RoleName::Operator, [command.policy, newest]),
            Statement::Pin(pin) => (RoleName::Operator, [pin.policy, newest]),
            Statement::Kill(kill) => (RoleName::Operator, [kill.policy, newest]),
            Statement::Directive(directive) => (RoleName::Operator, [directive.policy, newest]),
            _ => return Vec::new(),
        };
        let role_of = |key: &PublicKey| {
            versions.iter().filter_map(|version| self.trust.policy(*version)).find_map(|policy| {
                if policy.lists(role, key) {
                    return Some(role.as_str().to_owned());
                }
                let is_emergency = policy.emergency().is_some_and(|emergency| emergency.keys.contains(key));
                if is_emergency && role == RoleName::Release {
                    return Some(Emergency::NAME.to_owned());
                }
                let approval = policy.approvals().iter().find(|approval| approval.keys.contains(key))?;
                (role == RoleName::Release).then(|| format!("approval:{}", approval.name))
            })
        };
        let name_of =
            |key: &PublicKey| versions.iter().find_map(|version| self.trust.policy(*version)?.name_of(key));
        let signatures = fact.signed.signatures.iter();
        signatures
            .filter_map(|one| {
                let role = role_of(&one.key)?;
                let name = name_of(&one.key).map(str::to_owned);
                self.reader.is_signed(fact, one).then_some(SignedBy { key: one.key, role, name })
            })
            .collect()
    }
}
