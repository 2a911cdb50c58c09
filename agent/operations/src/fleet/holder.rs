//! Names, limits and removes keys, as part of a new policy.

use groundswell_application::Fleet;
use groundswell_application::scopes::{add_deployed, add_implied};
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::Policy;
use groundswell_protocol::trust::scope::{NamedKey, Scope};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::holders::{Holder, keys_of};
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;
use groundswell_release::roles::KeyRole;

use crate::publishing::environments::describe_unknown;

const UNROTATED: &str = "cannot rotate the policy";

/// Who holds the added keys, or whose limit changes. An empty list leaves that part of the limit as it is.
#[derive(Clone, Debug, Default)]
pub struct HolderChange {
    pub name: String,
    /// A present key that gets the name.
    pub key: Option<PublicKey>,
    pub environment: Vec<String>,
    pub application: Vec<ComponentName>,
    pub component: Vec<ComponentName>,
    pub host: Vec<String>,
    /// Whether the limit is lifted.
    pub unlimited: bool,
}

#[derive(Clone, Debug)]
pub enum Removal {
    Key(KeyRole, PublicKey),
    /// All keys of this name.
    Holder(String),
}

/// Returns each key to remove, once for each of its roles.
pub(super) fn removed_keys(
    removals: &[Removal],
    policy: &Policy,
) -> Result<Vec<(KeyRole, PublicKey)>, Problem> {
    let mut removed = Vec::new();
    for removal in removals {
        match removal {
            Removal::Key(role, key) => removed.push((*role, *key)),
            Removal::Holder(name) => removed.extend(roles_of(name, policy)?),
        }
    }
    Ok(removed)
}

fn roles_of(name: &str, policy: &Policy) -> Result<Vec<(KeyRole, PublicKey)>, Problem> {
    let mut found = Vec::new();
    for NamedKey { key, .. } in keys_of(policy, name) {
        if let Some(approval) = policy.approvals().iter().find(|approval| approval.keys.contains(key)) {
            let why = format!("{name} also gives the approval `{}`", approval.name);
            return Err(Problem::usage(
                UNROTATED,
                why,
                "first take that key out of your limits, and sign them with --limits",
            ));
        }
        let roles =
            KeyRole::all().filter(|role| role.in_policy(policy).is_some_and(|role| role.keys.contains(key)));
        found.extend(roles.map(|role| (role, *key)));
    }
    if found.is_empty() {
        let todo = "write ROLE=KEY, or a name that `swell fleet show` lists";
        return Err(Problem::usage(UNROTATED, format!("no key has the name {name}"), todo));
    }
    Ok(found)
}

impl HolderChange {
    /// Returns the holder as it is to be. `added` are the keys that the policy gains, and `fleet` is what an agent reports.
    pub(super) fn holder(
        &self,
        policy: &Policy,
        added: &[(KeyRole, PublicKey)],
        fleet: Option<&Fleet>,
    ) -> Result<Holder, Problem> {
        let Self { name, key: named, .. } = self;
        let mut keys: Vec<PublicKey> = keys_of(policy, name).map(|named| named.key).collect();
        // The new key would silently lack the limit of the holder that was meant.
        if keys.is_empty()
            && named.is_none()
            && let Some(meant) = policy.named_keys.iter().find(|other| other.name.eq_ignore_ascii_case(name))
        {
            let why = format!("{name} differs from the present name {} only in letter case", meant.name);
            return Err(Problem::usage(UNROTATED, why, "write that one, or choose another"));
        }
        keys.extend(named);
        keys.extend(added.iter().map(|(_, key)| *key));

        // A key keeps its limit under a new name.
        let present = keys.iter().find_map(|key| policy.limit_of(key)).map(|limit| limit.scope.clone());
        let scope = if self.unlimited { None } else { self.scope(present.unwrap_or_default(), fleet)? };
        let holder = Holder { name: name.clone(), keys, scope };
        if fleet.is_none() && holder.limits_present_key(policy) {
            let why =
                "a policy that limits a present key must record what that has released, and no agent answers";
            return Err(Problem::refused(UNROTATED, why, "name one with --agent"));
        }
        Ok(holder)
    }

    fn scope(&self, mut scope: Scope, fleet: Option<&Fleet>) -> Result<Option<Scope>, Problem> {
        if !self.environment.is_empty() {
            scope.environments.clone_from(&self.environment);
        }
        if !self.application.is_empty() {
            scope.applications.clone_from(&self.application);
        }
        if scope.applications.is_empty() && !self.component.is_empty() {
            let why = "--component adds to the applications of a key, and this one is not limited to any";
            return Err(Problem::usage(UNROTATED, why, "add --application"));
        }
        if scope.applications.is_empty() && scope.environments.is_empty() {
            if !self.host.is_empty() {
                let why = "--host adds to a limit, and this key has none";
                return Err(Problem::usage(UNROTATED, why, "add --environment or --application"));
            }
            return Ok(None);
        }

        if !self.environment.is_empty() || !self.application.is_empty() {
            scope.components.clear();
            scope.hosts.clear();
            if let Some(fleet) = fleet {
                add_deployed(&mut scope, fleet);
            }
        }
        scope.components.extend_from_slice(&self.component);
        scope.hosts.extend_from_slice(&self.host);
        add_implied(&mut scope);
        Ok(Some(scope))
    }

    /// Points out environments and applications that may be mistyped.
    pub(super) fn notes(&self, bundle: &FleetBundle, fleet: Option<&Fleet>) -> Vec<String> {
        let known = bundle.census().map_or(&[][..], |census| &census.rings);
        let unknown = self.environment.iter().filter(|environment| !known.contains(environment));
        let names: Vec<&str> = known.iter().map(String::as_str).collect();
        let mut notes: Vec<String> =
            unknown.map(|environment| describe_unknown(environment, &names)).collect();
        if !self.application.is_empty()
            && let Some(fleet) = fleet
        {
            notes.extend(self.describe_unknown_applications(fleet));
        }
        notes
    }

    fn describe_unknown_applications(&self, fleet: &Fleet) -> Vec<String> {
        let applications = fleet.applications(&Select::default());
        let known: Vec<&str> = applications.keys().map(ComponentName::as_str).collect();
        let mut notes = Vec::new();
        for name in self.application.iter().filter(|name| !applications.contains_key(*name)) {
            let mut note = format!("no application is called {name} yet");
            if let Some(near) = nearest(name.as_str(), &known) {
                note += &format!("; did you mean {near}?");
            }
            notes.push(note);
        }
        notes
    }
}
