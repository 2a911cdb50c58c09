//! Gives keys the names of their holders, limits them, and carries both from one policy to the next.

use groundswell_protocol::bounds::{LIMITED_KEYS_MAX, NAMED_KEYS_BYTES_MAX, SCOPE_ENVIRONMENTS_MAX};
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::policy::{Policy, RoleName};
use groundswell_protocol::trust::scope::{KeyLimit, NamedKey};

use super::{RolePlan, Rotation};
use crate::holders::{Holder, keys_of};
use crate::problem::Problem;
use crate::roles::KeyRole;

const UNROTATED: &str = "cannot rotate the policy";

/// Returns the next policy's named keys, and takes the limited ones out of `plans`.
pub(super) fn next_named_keys(
    before: &Policy,
    rotation: &Rotation,
    plans: &mut [RolePlan<KeyRole>],
) -> Result<Vec<NamedKey>, Problem> {
    let mut named_keys = before.named_keys.clone();
    match &rotation.holder {
        Some(holder) => assign(holder, before, rotation, &mut named_keys)?,
        None => named_keys.extend(successors(before, rotation)?),
    }

    for named in &mut named_keys {
        if let Some(limit) = &mut named.limit {
            limit.releases = take_out(plans, RoleName::Release, &named.key)?;
            limit.operates = take_out(plans, RoleName::Operator, &named.key)?;
        }
    }
    named_keys.sort_by_key(|named| named.key);
    Ok(named_keys)
}

fn assign(
    holder: &Holder,
    before: &Policy,
    rotation: &Rotation,
    named_keys: &mut Vec<NamedKey>,
) -> Result<(), Problem> {
    let mut keys = holder.keys.clone();
    keys.extend(rotation.add.iter().map(|(_, key)| *key));
    keys.extend(keys_of(before, &holder.name).map(|named| named.key));
    if keys.is_empty() {
        let why = format!("no key has the name {}", holder.name);
        let todo = format!("add one with --add, or name a present one with --name {}=KEY", holder.name);
        return Err(Problem::usage(UNROTATED, why, todo));
    }

    for key in keys {
        // Its roles and its block are filled in later.
        let limit = holder.scope.clone().map(|scope| KeyLimit {
            releases: false,
            operates: false,
            pin_block: 0,
            scope,
        });
        named_keys.retain(|named| named.key != key);
        named_keys.push(NamedKey { key, name: holder.name.clone(), limit });
    }
    Ok(())
}

/// Gives a new key the name and the limit of the limited key that it replaces.
fn successors(before: &Policy, rotation: &Rotation) -> Result<Vec<NamedKey>, Problem> {
    let mut successors: Vec<NamedKey> = Vec::new();
    for (role, key) in rotation.add.iter().filter(|(_, key)| before.limit_of(key).is_none()) {
        let removed = rotation.remove.iter().filter(|(other, _)| other == role);
        let mut replaced = removed.filter_map(|(_, key)| before.named_key(key));
        let Some(limited) = replaced.find(|named| named.limit.is_some()) else { continue };

        let is_of_holder = |key: &PublicKey| before.name_of(key) == Some(limited.name.as_str());
        if before.has_unlimited(key) || !rotation.remove.iter().all(|(_, key)| is_of_holder(key)) {
            let why = format!(
                "it is not clear whether {} replaces the limited key of {}",
                key.short(),
                limited.name
            );
            return Err(Problem::usage(UNROTATED, why, "say whose the new keys are with --name"));
        }
        if successors.iter().all(|named| named.key != *key) {
            successors.push(NamedKey { key: *key, ..limited.clone() });
        }
    }
    Ok(successors)
}

/// Returns whether the role had the key.
fn take_out(plans: &mut [RolePlan<KeyRole>], role: RoleName, key: &PublicKey) -> Result<bool, Problem> {
    let Some(plan) = plans.iter_mut().find(|plan| plan.role == role && plan.keys.contains(key)) else {
        return Ok(false);
    };
    plan.keys.retain(|other| other != key);
    if plan.keys.len() < usize::from(plan.threshold) {
        let why = format!("too few {} keys would be left that can sign for the whole fleet", role.as_str());
        let todo = format!("first add one without limits: swell fleet rotate --new {}", role.as_str());
        return Err(Problem::usage(UNROTATED, why, todo));
    }
    Ok(true)
}

/// Drops the names of removed keys, gives each limited key its pin block, and checks the result.
pub(super) fn complete(policy: &mut Policy, before: &Policy) -> Result<(), Problem> {
    for named in std::mem::take(&mut policy.named_keys) {
        let is_unlimited = policy.has_unlimited(&named.key);
        if is_unlimited && named.limit.is_some() {
            let why = format!(
                "only release and operator keys can be limited, and the key {} of {} would have another role",
                named.key.short(),
                named.name
            );
            return Err(Problem::usage(UNROTATED, why, "use a key with another name for that role"));
        }
        if is_unlimited || named.limit.as_ref().is_some_and(|limit| limit.releases || limit.operates) {
            policy.named_keys.push(named);
        } else if !before.has_unlimited(&named.key) && before.named_key(&named.key).is_none() {
            let why = format!("the key {} is in no role", named.key.short());
            return Err(Problem::usage(UNROTATED, why, "give it one with --add ROLE=KEY"));
        }
    }

    let block_before = |key: &PublicKey| before.limit_of(key).map(|limit| limit.pin_block);
    let kept: Vec<u16> = policy.limited_keys().filter_map(|(key, _)| block_before(&key)).collect();
    let mut free = (0..LIMITED_KEYS_MAX).filter(|block| !kept.contains(block));
    for named in &mut policy.named_keys {
        if let Some(limit) = &mut named.limit {
            limit.pin_block = block_before(&named.key).or_else(|| free.next()).ok_or_else(too_many)?;
        }
    }
    if policy.has_valid_named_keys() { Ok(()) } else { Err(too_many()) }
}

fn too_many() -> Problem {
    let why = format!(
        "a policy holds {LIMITED_KEYS_MAX} limited keys with {SCOPE_ENVIRONMENTS_MAX} environments each, and {} KiB of \
         names and limits",
        NAMED_KEYS_BYTES_MAX >> 10
    );
    Problem::usage(UNROTATED, why, "remove keys that are not used, or list less")
}
