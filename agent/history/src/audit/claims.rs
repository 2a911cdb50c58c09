//! Checks that an entry says what its document says. The agent's key alone must not suffice to put words into a signer's
//! mouth, or to leave a signer out.
//!
//! A document is a fact that people signed. Its entry repeats it in words (`what`) and lists its signers
//! (`signed_by`).

use std::collections::BTreeMap;

use groundswell_explain::describe::describe_event;
use groundswell_protocol::facts::{Fact, RolloutId, Statement};
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::node::{Event, SignedBy};
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::lane::Emergency;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::{Policy, RoleName};
use groundswell_release::bundle::FleetBundle;

use super::entry::{CANARY_SENTENCE, ring_sentence};
use super::flaw::{DocumentFlaw, Flaw, SignerFlaw};
use super::{Entry, Kind};

/// The releases that the log has shown so far, against which later entries are checked.
#[derive(Default)]
pub(super) struct Releases(BTreeMap<RolloutId, Release>);

struct Release {
    component: ComponentName,
    version: String,
    rings: Vec<String>,
    canary_approval: usize,
}

impl Releases {
    /// Checks that the entry describes `fact` as an agent would, and remembers the fact if it is a release.
    ///
    /// Returns the end of the entry's words if nothing in the log bears that out.
    pub(super) fn check_words<'a>(
        &mut self,
        entry: &'a Entry,
        fact: &Fact,
    ) -> Result<Option<&'a str>, DocumentFlaw> {
        let membership = entry.node.and_then(|node| Entry::of_membership(fact, Vec::new(), node));
        let expected = membership.or_else(|| Entry::of_document(fact, Vec::new()));
        let expected = expected.ok_or(DocumentFlaw::NotByPeople)?;

        // A command's release is named by other entries.
        let has_subject = expected.kind == Kind::Command
            || (entry.component == expected.component && entry.version == expected.version);
        if !has_subject || entry.rollout != expected.rollout {
            return Err(DocumentFlaw::OtherSubject);
        }

        let differs = || DocumentFlaw::OtherWords { kind: expected.kind, what: expected.what.clone() };
        let rest = entry.what.strip_prefix(&expected.what).ok_or_else(differs)?;
        if entry.kind != expected.kind || entry.rolls_back != expected.rolls_back || entry.outcome.is_some() {
            return Err(differs());
        }

        match &fact.statement {
            Statement::Manifest(manifest) => {
                let component = manifest.component.clone();
                let version = manifest.version.clone();
                let rings = manifest.plan.rings.iter().map(|ring| ring.name.to_string()).collect();
                let canary_approval = manifest.plan.canary_approval();
                self.0.insert(RolloutId(fact.id), Release { component, version, rings, canary_approval });
            }
            // Only an approval may say more than its document: which gate it is for.
            Statement::Command(command) if !rest.is_empty() => {
                let Instruction::Approve(ring) = command.instruction else { return Err(differs()) };
                let Some(release) = self.0.get(&command.rollout) else { return Ok(Some(rest)) };
                let is_its_ring =
                    release.rings.get(ring as usize).is_some_and(|name| rest == ring_sentence(name));
                let is_its_canary = ring as usize == release.canary_approval && rest == CANARY_SENTENCE;
                return if is_its_ring || is_its_canary { Ok(None) } else { Err(differs()) };
            }
            _ => {}
        }
        if rest.is_empty() { Ok(None) } else { Err(differs()) }
    }

    /// Checks that an entry about a release calls it by the component and version that were signed.
    pub(super) fn check_subject(&self, entry: &Entry) -> Result<(), Flaw> {
        // A switch back names the version that it leads to.
        if entry.kind == Kind::Switch {
            return Ok(());
        }
        let Some(Release { component, version, .. }) = entry.rollout.and_then(|id| self.0.get(&id)) else {
            return Ok(());
        };

        let is_misnamed = entry.component.as_ref().is_some_and(|named| named != component)
            || entry.version.as_ref().is_some_and(|named| named != version);
        if is_misnamed {
            return Err(Flaw::Misnamed {
                named: entry.subject(),
                component: component.clone(),
                version: version.clone(),
            });
        }
        Ok(())
    }
}

/// Returns the role in which `key` signs a document that needs the role `required`, spelled as in `signed_by`.
fn role_in(policy: &Policy, key: &PublicKey, required: RoleName) -> Option<String> {
    if policy.lists(required, key) {
        return Some(required.as_str().to_owned());
    }
    if required != RoleName::Release {
        return None;
    }
    if policy.emergency().is_some_and(|emergency| emergency.keys.contains(key)) {
        return Some(Emergency::NAME.to_owned());
    }
    let approval = policy.approvals().iter().find(|approval| approval.keys.contains(key))?;
    Some(format!("approval:{}", approval.name))
}

/// Whether any policy from `first_version` on gives the signer the role that it claims.
fn has_role_since(bundle: &FleetBundle, first_version: u32, signer: &SignedBy, required: RoleName) -> bool {
    let versions = first_version..=bundle.newest_policy().version;
    let mut policies = versions.filter_map(|version| bundle.policy(version));
    policies.any(|policy| role_in(policy, &signer.key, required).as_ref() == Some(&signer.role))
}

/// Checks the entry's `signed_by` against the document's signatures.
///
/// It must list all who signed with a role in the policy that the document `named`. Besides those, it may list only
/// signers who got a role later.
pub(super) fn check_signers(
    entry: &Entry,
    fact: &Fact,
    named: &Policy,
    required: RoleName,
    bundle: &FleetBundle,
) -> Result<(), SignerFlaw> {
    let valid_signatures = fact.signed.signatures.iter().filter(|signature| fact.is_signed(signature));
    let keys: Vec<PublicKey> = valid_signatures.map(|signature| signature.key).collect();

    for (index, claimed) in entry.signed_by.iter().enumerate() {
        let key = &claimed.key;
        if !keys.contains(key) {
            return Err(SignerFlaw::NoSignature(*key));
        }
        let has_role = match role_at_signing(fact, named, key, required) {
            Some(role) => role == claimed.role,
            None => has_role_since(bundle, named.version, claimed, required),
        };
        if !has_role {
            return Err(SignerFlaw::OtherRole { key: *key, role: claimed.role.clone() });
        }
        check_name(claimed, bundle)?;
        if entry.signed_by[..index].iter().any(|earlier| earlier.key == *key) {
            return Err(SignerFlaw::Repeated(*key));
        }
    }

    for key in &keys {
        let is_listed = entry.signed_by.iter().any(|signer| signer.key == *key);
        if !is_listed && role_at_signing(fact, named, key, required).is_some() {
            return Err(SignerFlaw::LeftOut(*key));
        }
    }
    Ok(())
}

fn check_name(signer: &SignedBy, bundle: &FleetBundle) -> Result<(), SignerFlaw> {
    let Some(name) = signer.name.as_deref() else { return Ok(()) };
    let mut policies = (1..=bundle.newest_policy().version).filter_map(|version| bundle.policy(version));
    if policies.any(|policy| policy.name_of(&signer.key) == Some(name)) {
        return Ok(());
    }
    Err(SignerFlaw::OtherName { key: signer.key, name: name.to_owned() })
}

/// Returns the key's role in the policy that the document `named`, or else in the document itself if that is a policy.
fn role_at_signing(fact: &Fact, named: &Policy, key: &PublicKey, required: RoleName) -> Option<String> {
    if let Some(role) = role_in(named, key, required) {
        return Some(role);
    }
    let Statement::Policy(policy) = &fact.statement else { return None };
    role_in(policy, key, required)
}

/// Checks an entry that has no document. Returns whether the entry tells of what people signed, on its machine's word
/// alone.
pub(super) fn check_without_document(entry: &Entry, bundle: &FleetBundle) -> Result<bool, Flaw> {
    match entry.kind {
        Kind::Census => check_census(entry, bundle).map(|()| false),
        // An inventory is too large for the log, and a later agent may keep its documents elsewhere.
        Kind::Inventory | Kind::Other => Ok(!entry.signed_by.is_empty()),
        _ if entry.kind == Kind::Policy || entry.rolls_back || !entry.signed_by.is_empty() => {
            Err(Flaw::NoDocument)
        }
        kind => Ok(matches!(kind, Kind::Release | Kind::Command | Kind::Pin | Kind::Flag)),
    }
}

/// Checks the entry of a census. The log has only its id, so all of it is checked only if it is the bundle's.
fn check_census(entry: &Entry, bundle: &FleetBundle) -> Result<(), Flaw> {
    let event = if let Some((census, fact)) = bundle.census().zip(bundle.census_fact())
        && entry.key == Some(fact.id)
        && let Some(named) = bundle.policy(census.policy)
    {
        check_signers(entry, fact, named, RoleName::Enrol, bundle).map_err(Flaw::CensusSignatures)?;
        let members = u32::try_from(census.members.len()).unwrap_or(u32::MAX);
        Some(Event::Census { version: census.version, members })
    } else {
        decode_census_event(&entry.what)
    };
    if event.is_none_or(|event| entry.what != describe_event(&event)) {
        return Err(Flaw::CensusWords);
    }

    for signer in &entry.signed_by {
        check_name(signer, bundle)?;
        if !has_role_since(bundle, 1, signer, RoleName::Enrol) {
            return Err(SignerFlaw::NoCensusRole { key: signer.key, role: signer.role.clone() }.into());
        }
    }
    Ok(())
}

/// Decodes a census's version and size from a stored entry's words, since entries have no fields for them.
fn decode_census_event(words: &str) -> Option<Event> {
    let mut numbers = words.split(' ').filter_map(|word| word.parse().ok());
    let version = numbers.next()?;
    let members = numbers.next()?;
    Some(Event::Census { version, members })
}
