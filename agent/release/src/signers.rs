//! Selects the keys that may sign for a role, and explains why others may not.

use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::policy::{Policy, RoleName};

use crate::keys::Signer;
use crate::problem::Problem;
use crate::roles::KeyRole;

/// Picks exactly as many of the role's keys as its threshold requires. If there are too few, the error lists the
/// expected keys and the roles of the given ones.
pub fn choose_signers<'a, S: Signer>(
    policy: &Policy,
    role: RoleName,
    keys: &'a [S],
    what: &str,
) -> Result<Vec<&'a S>, Problem> {
    let named = policy.role(role);
    let mut chosen: Vec<&S> = Vec::new();
    for key in keys.iter().filter(|key| named.keys.contains(&key.public())) {
        if chosen.iter().all(|other| other.public() != key.public()) {
            chosen.push(key);
        }
    }
    let threshold = usize::from(named.threshold);
    if chosen.len() >= threshold {
        chosen.truncate(threshold);
        return Ok(chosen);
    }
    let have = chosen.len();
    let mut why = format!(
        "{threshold} of the {} role's keys must sign, and {} here; policy {} names {}",
        role.as_str(),
        if have == 0 { "none is".to_owned() } else { format!("only {have} is") },
        policy.version,
        short_list(&named.keys),
    );
    for key in keys.iter().filter(|key| !named.keys.contains(&key.public())) {
        why.push_str(&format!("; {} is {}", key.public().short(), describe_roles(policy, &key.public())));
    }
    Err(Problem::bad_input(
        what,
        why,
        format!(
            "name the {} role's key files with --key, or a program that has them with --signer",
            role.as_str()
        ),
    ))
}

/// Rejects a key that is not in `role`. The error lists the expected keys and the key's actual roles.
pub fn check_signer(policy: &Policy, role: RoleName, key: &PublicKey, what: &str) -> Result<(), Problem> {
    let named = policy.role(role);
    if named.keys.contains(key) {
        return Ok(());
    }
    Err(Problem::bad_input(
        what,
        format!(
            "the key {} is {}; policy {} names {} for the {} role",
            key.short(),
            describe_roles(policy, key),
            policy.version,
            short_list(&named.keys),
            role.as_str(),
        ),
        format!("sign with a key of the {} role", role.as_str()),
    ))
}

fn describe_roles(policy: &Policy, key: &PublicKey) -> String {
    let roles: Vec<&str> = KeyRole::all()
        .filter(|role| role.in_policy(policy).is_some_and(|role| role.keys.contains(key)))
        .map(KeyRole::as_str)
        .collect();
    match roles.as_slice() {
        [] => "in no role".to_owned(),
        roles => format!("a key of the role {}", roles.join(" and ")),
    }
}

fn short_list(keys: &[PublicKey]) -> String {
    keys.iter().map(PublicKey::short).collect::<Vec<_>>().join(", ")
}
