//! Checks that an entry says what its document says. The agent's key alone must not suffice to put words into a signer's
//! mouth, or to leave a signer out.

use std::collections::BTreeMap;
use std::sync::Arc;

use groundswell_explain::describe::describe_event;
use groundswell_protocol::facts::{Fact, RolloutId, Statement};
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::node::Event;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::lane::Emergency;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::{Policy, RoleName};
use groundswell_release::bundle::FleetBundle;

use super::entry::ring_sentence;
use super::{Entry, Kind};

/// What the releases so far say, for later entries about them.
#[derive(Default)]
pub(super) struct Releases(BTreeMap<RolloutId, Release>);

struct Release {
    component: ComponentName,
    version: String,
    rings: Vec<String>,
}

impl Releases {
    /// Returns the end of the entry's words if nothing in the log bears that out.
    pub(super) fn check_words<'a>(&mut self, entry: &'a Entry, fact: &Fact) -> Result<&'a str, String> {
        let membership = entry.node.and_then(|node| Entry::of_membership(fact, Vec::new(), node));
        let true_to = membership.or_else(|| Entry::of_document(fact, Vec::new()));
        let true_to = true_to.ok_or("it is not one that people sign")?;
        // A command's release is named by other entries.
        let has_subject = true_to.kind == Kind::Command
            || (&entry.component, &entry.version) == (&true_to.component, &true_to.version);
        if !has_subject || entry.rollout != true_to.rollout {
            return Err("it is about another release or component".to_owned());
        }
        let differs = || format!("it is a {} that says {:?}", true_to.kind.as_str(), true_to.what);
        let rest = entry.what.strip_prefix(&true_to.what).ok_or_else(differs)?;
        if (entry.kind, entry.rolls_back, &entry.outcome) != (true_to.kind, true_to.rolls_back, &None) {
            return Err(differs());
        }
        match &fact.statement {
            Statement::Manifest(manifest) => {
                let component = manifest.component.clone();
                let version = manifest.version.clone();
                let rings = manifest.plan.rings.iter().map(|ring| ring.name.to_string()).collect();
                self.0.insert(RolloutId(fact.id), Release { component, version, rings });
            }
            Statement::Command(command) if !rest.is_empty() => {
                let Instruction::Approve(ring) = command.instruction else { return Err(differs()) };
                let Some(release) = self.0.get(&command.rollout) else { return Ok(rest) };
                let is_its_ring =
                    release.rings.get(ring as usize).is_some_and(|name| rest == ring_sentence(name));
                return is_its_ring.then_some("").ok_or_else(differs);
            }
            _ => {}
        }
        rest.is_empty().then_some("").ok_or_else(differs)
    }

    /// An entry about a release must call it by its name. A switch back names the version that it leads to.
    pub(super) fn check_subject(&self, entry: &Entry) -> Result<(), String> {
        let release = entry.rollout.filter(|_| entry.kind != Kind::Switch).and_then(|id| self.0.get(&id));
        match release {
            Some(Release { component, version, .. })
                if entry.component.as_ref().is_some_and(|named| named != component)
                    || entry.version.as_ref().is_some_and(|named| named != version) =>
            {
                Err(format!(
                    "it names {}, and its release was signed as {component} {version}",
                    entry.subject()
                ))
            }
            _ => Ok(()),
        }
    }
}

/// As `signed_by` has it for a document of the role `of`.
fn role_in(policy: &Policy, key: &PublicKey, of: RoleName) -> Option<String> {
    if policy.role(of).keys.contains(key) {
        return Some(of.as_str().to_owned());
    }
    let emergency = policy.emergency().filter(|emergency| emergency.keys.contains(key));
    let approval = || policy.approvals().iter().find(|approval| approval.keys.contains(key));
    let other = emergency
        .map(|_| Emergency::NAME.to_owned())
        .or_else(|| Some(format!("approval:{}", approval()?.name)));
    other.filter(|_| of == RoleName::Release)
}

fn policies(bundle: &FleetBundle, from: u32) -> impl Iterator<Item = &Policy> {
    (from..=bundle.newest_policy().version).filter_map(|version| bundle.policy(version).map(Arc::as_ref))
}

/// `signed_by` must have all who signed with a role in the policy that the document `named`, and else only those who got
/// one later.
pub(super) fn check_signers(
    entry: &Entry,
    fact: &Fact,
    named: &Policy,
    of: RoleName,
    bundle: &FleetBundle,
) -> Result<(), String> {
    let signatures = fact.signed.signatures.iter();
    let keys: Vec<PublicKey> = signatures.filter(|one| fact.is_signed(one)).map(|one| one.key).collect();
    let own = if let Statement::Policy(policy) = &fact.statement { Some(policy.as_ref()) } else { None };
    let role_then =
        |key: &PublicKey| [named].into_iter().chain(own).find_map(|policy| role_in(policy, key, of));
    for (index, claimed) in entry.signed_by.iter().enumerate() {
        let key = &claimed.key;
        let role = Some(&claimed.role);
        let is_later =
            || policies(bundle, named.version).any(|policy| role_in(policy, key, of).as_ref() == role);
        if !keys.contains(key) {
            return Err(format!("{} has not signed it", key.short()));
        } else if !role_then(key).map_or_else(is_later, |then| Some(&then) == role) {
            return Err(format!("{} has not signed it in the role {:?}", key.short(), claimed.role));
        } else if entry.signed_by[..index].contains(claimed) {
            return Err(format!("{} is named twice among its signers", key.short()));
        }
    }
    let is_left_out =
        |key: &&PublicKey| role_then(key).is_some() && entry.signed_by.iter().all(|one| one.key != **key);
    keys.iter()
        .find(is_left_out)
        .map_or(Ok(()), |key| Err(format!("{} has signed it, and is not named", key.short())))
}

/// Returns whether the entry tells of what people signed, on its machine's word alone.
pub(super) fn check_without_document(entry: &Entry, bundle: &FleetBundle) -> Result<bool, String> {
    match entry.kind {
        Kind::Census => check_census(entry, bundle).map(|()| false),
        // An inventory is too large for the log, and a later agent may keep its documents elsewhere.
        Kind::Inventory | Kind::Other => Ok(!entry.signed_by.is_empty()),
        _ if entry.kind == Kind::Policy || entry.rolls_back || !entry.signed_by.is_empty() => {
            Err("it tells what people signed, and lacks their document".to_owned())
        }
        kind => Ok(matches!(kind, Kind::Release | Kind::Command | Kind::Pin | Kind::Flag)),
    }
}

/// The log has only its id, so all of it is checked only if it is the bundle's.
fn check_census(entry: &Entry, bundle: &FleetBundle) -> Result<(), String> {
    let mut numbers = entry.what.split(' ').filter_map(|word| word.parse().ok());
    let mut told = numbers.next().zip(numbers.next());
    if let Some((census, fact)) = bundle.census().zip(bundle.census_fact())
        && let Some(named) = bundle.policy(census.policy).filter(|_| entry.key == Some(fact.id))
    {
        check_signers(entry, fact, named, RoleName::Enrol, bundle)
            .map_err(|why| format!("its census: {why}"))?;
        told = Some((census.version, u32::try_from(census.members.len()).unwrap_or(u32::MAX)));
    }
    if told.is_none_or(|(version, members)| entry.what != describe_event(&Event::Census { version, members }))
    {
        return Err("its words are not those of its census".to_owned());
    }
    let mut claimed = entry.signed_by.iter();
    claimed
        .find(|one| {
            !policies(bundle, 1)
                .any(|policy| role_in(policy, &one.key, RoleName::Enrol).as_ref() == Some(&one.role))
        })
        .map_or(Ok(()), |one| {
            Err(format!("no policy lets {} sign a census as {:?}", one.key.short(), one.role))
        })
}
