//! The holders of keys, and the words for their limits.

use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::Policy;
use groundswell_protocol::trust::scope::{NamedKey, Scope};

/// A person or a pipeline, as the next policy is to have them.
#[derive(Clone, Debug)]
pub struct Holder {
    pub name: String,
    /// These get the name, besides the keys that have it and those that the rotation adds.
    pub keys: Vec<PublicKey>,
    /// It applies to all keys of the name. With `None` they are not limited.
    pub scope: Option<Scope>,
}

impl Holder {
    /// Whether a key of `policy` gets another limit, so that some of its signatures may stop counting.
    pub fn limits_present_key(&self, policy: &Policy) -> bool {
        let Some(scope) = &self.scope else { return false };
        let changes = |key| {
            policy.has_unlimited(key) || policy.limit_of(key).is_some_and(|limit| limit.scope != *scope)
        };
        self.keys.iter().any(changes)
    }
}

/// Returns the keys that have this name.
pub fn keys_of<'a>(policy: &'a Policy, name: &str) -> impl Iterator<Item = &'a NamedKey> {
    policy.named_keys.iter().filter(move |named| named.name == name)
}

/// Returns a key's first digits, after its name if it has one.
pub fn describe_key(policy: &Policy, key: &PublicKey) -> String {
    match policy.name_of(key) {
        Some(name) => format!("{name} {}", key.short()),
        None => key.short(),
    }
}

/// Completes "limited to".
pub fn describe_scope(scope: &Scope) -> String {
    let environments = scope.environments.join(", ");
    let applications: Vec<&str> = scope.applications.iter().map(ComponentName::as_str).collect();
    if applications.is_empty() {
        return format!("the environment {environments}");
    }
    if environments.is_empty() {
        return format!("the application {}", applications.join(", "));
    }
    format!("{} in {environments}", applications.join(", "))
}

/// Says that a key is limited, and to what.
pub fn describe_limit(policy: &Policy, key: &PublicKey, scope: &Scope) -> String {
    format!("the key {} is limited to {}", describe_key(policy, key), describe_scope(scope))
}
