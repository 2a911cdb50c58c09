//! Selects the keys that may sign for a role, and explains why others may not.

use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::policy::{Policy, RoleName};
use groundswell_protocol::trust::scope::{OutOfScope, Subject};

use crate::holders::describe_limit;
use crate::keys::Signer;
use crate::problem::Problem;
use crate::roles::KeyRole;

/// The remedy for a key that is too limited.
pub const OTHER_KEY: &str = "sign with a key that `swell fleet show` lists for this";

/// Picks exactly as many of the role's keys as its threshold requires. If there are too few, the error lists the
/// expected keys and the roles of the given ones.
pub fn choose_signers<'a, S: Signer>(
    policy: &Policy,
    role: RoleName,
    keys: &'a [S],
    what: &str,
) -> Result<Vec<&'a S>, Problem> {
    choose_signers_for(policy, role, Subject::default(), keys, what)
}

/// Like [`choose_signers`], but where too few keys without limits are given, it adds those that cover `subject`.
pub fn choose_signers_for<'a, S: Signer>(
    policy: &Policy,
    role: RoleName,
    subject: Subject<'_>,
    keys: &'a [S],
    what: &str,
) -> Result<Vec<&'a S>, Problem> {
    let named = policy.role_for(role, subject);
    let mut chosen: Vec<&S> = Vec::new();
    for key in keys.iter().filter(|key| named.keys.contains(&key.public())) {
        if chosen.iter().all(|other| other.public() != key.public()) {
            chosen.push(key);
        }
    }
    let threshold = usize::from(named.threshold);
    if chosen.len() >= threshold {
        chosen.sort_by_key(|key| policy.limit_of(&key.public()).is_some());
        chosen.truncate(threshold);
        return Ok(chosen);
    }
    for key in keys.iter().map(Signer::public).filter(|key| policy.lists(role, key)) {
        check_scope(policy, &key, subject, what)?;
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

/// Rejects a limited key that does not cover `subject`.
pub fn check_scope(
    policy: &Policy,
    key: &PublicKey,
    subject: Subject<'_>,
    what: &str,
) -> Result<(), Problem> {
    let Some(limit) = policy.limit_of(key) else { return Ok(()) };
    let Err(beyond) = policy.check_limit(limit, subject) else { return Ok(()) };
    if subject.environments.is_empty() && subject.component.is_none() {
        let why = format!(
            "{}, and only a key without limits can sign this",
            describe_limit(policy, key, &limit.scope)
        );
        return Err(Problem::refused(what, why, OTHER_KEY));
    }

    let mut todo = OTHER_KEY.to_owned();
    match (&beyond, policy.name_of(key)) {
        (OutOfScope::Component(component), Some(name)) => {
            todo += &format!(
                "; if {component} belongs to its application, the root key can add it: swell fleet rotate --name {name} \
                 --component {component}"
            );
        }
        (OutOfScope::AllEnvironments | OutOfScope::Environment(_), _) if subject.component.is_some() => {
            todo = format!("choose one of its environments, or {OTHER_KEY}");
        }
        _ => {}
    }
    Err(Problem::refused(what, format!("{}, and {beyond}", describe_limit(policy, key, &limit.scope)), todo))
}

/// Rejects a key that is not in `role`. The error lists the expected keys and the key's actual roles.
pub fn check_signer(policy: &Policy, role: RoleName, key: &PublicKey, what: &str) -> Result<(), Problem> {
    let named = policy.role(role);
    if policy.lists(role, key) {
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
