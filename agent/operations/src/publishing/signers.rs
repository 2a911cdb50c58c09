//! Chooses among the keys at hand those that may sign a release, and says why a limited key may not.

use groundswell_application::keys::{Overreach, check_release};
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::policy::Policy;
use groundswell_protocol::trust::scope::Subject;
use groundswell_release::holders::describe_limit;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use groundswell_release::signers::{OTHER_KEY, check_scope};

/// Returns the keys without limits, and as many fitting limited ones as the threshold still needs.
pub fn fitting<'a>(
    keys: &'a [AnySigner],
    manifest: &Manifest,
    policy: &Policy,
    what: &str,
) -> Result<Vec<&'a AnySigner>, Problem> {
    let role = &policy.roles.release;
    let (limited, mut chosen): (Vec<_>, Vec<_>) =
        keys.iter().partition(|key| policy.limit_of(&key.public()).is_some());
    let mut count = chosen.iter().filter(|key| role.keys.contains(&key.public())).count();
    let mut refusal = None;
    for key in limited {
        if count >= usize::from(role.threshold) {
            break;
        }
        match check(&key.public(), manifest, policy, what) {
            Ok(()) => {
                chosen.push(key);
                count += 1;
            }
            Err(problem) => refusal = Some(problem),
        }
    }
    match refusal {
        Some(problem) if count == 0 => Err(problem),
        _ => Ok(chosen),
    }
}

/// Fails if the limits of these keys rule out all of `subjects`, whatever their releases will contain.
pub(crate) fn check_any_covered(
    keys: &[PublicKey],
    subjects: &[Subject<'_>],
    policy: &Policy,
    what: &str,
) -> Result<(), Problem> {
    let mut refusal = None;
    for subject in subjects {
        for key in keys {
            let Err(problem) = check_scope(policy, key, *subject, what) else { return Ok(()) };
            refusal.get_or_insert(problem);
        }
    }
    refusal.map_or(Ok(()), Err)
}

fn check(key: &PublicKey, manifest: &Manifest, policy: &Policy, what: &str) -> Result<(), Problem> {
    let Some((name, limit)) = policy.name_of(key).zip(policy.limit_of(key)) else { return Ok(()) };
    if !limit.releases {
        return Err(Problem::refused(
            what,
            format!("the key {name} {} is no release key", key.short()),
            OTHER_KEY,
        ));
    }
    check_scope(policy, key, Subject::release(manifest), what)?;
    let Err(overreach) = check_release(&limit.scope, manifest) else { return Ok(()) };

    let widen = |option: String| {
        format!("{OTHER_KEY}; or the root key can allow it: swell fleet rotate --name {name} {option}")
    };
    let todo = match &overreach {
        Overreach::Host(host) => widen(format!("--host {host}")),
        Overreach::Component(component) => widen(format!("--component {component}")),
        Overreach::Network(network) => widen(format!("--component {network}")),
        Overreach::User { own } => format!("write user = \"{own}\" in its definition"),
        _ => "take that out, or sign with a key that is not limited to applications".to_owned(),
    };
    let why = format!("{}, and {overreach}", describe_limit(policy, key, &limit.scope));
    let is_in_definition = matches!(overreach, Overreach::User { .. });
    Err(Problem { is_in_definition, ..Problem::refused(what, why, todo) })
}
