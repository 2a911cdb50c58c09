//! The options of `swell fleet rotate` that name and limit keys.

use std::fmt::Write;

use clap::Args;
use groundswell_application::Fleet;
use groundswell_application::scopes::{add_deployed, add_implied};
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::{ComponentName, is_label};
use groundswell_protocol::trust::policy::Policy;
use groundswell_protocol::trust::scope::{NamedKey, Scope};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::definition::Host;
use groundswell_release::holders::{Holder, describe_scope, keys_of};
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;
use groundswell_release::roles::KeyRole;

use super::arguments::parse_role_key;
use crate::catalog::{Agent, model};
use crate::publishing::environments::describe_unknown;

const UNROTATED: &str = "cannot rotate the policy";

#[derive(Args, Debug)]
pub(super) struct HolderArgs {
    /// Who holds the added keys, or whose limit changes; NAME=KEY names a present key
    #[arg(long, value_name = "NAME", value_parser = parse_named)]
    name: Option<(String, Option<PublicKey>)>,
    /// Limit the keys of --name to this environment; may be repeated
    #[arg(long, value_name = "NAME", requires = "name", value_parser = parse_name)]
    environment: Vec<String>,
    /// Limit them to this application, without root; may be repeated
    #[arg(long, value_name = "NAME", requires = "name", value_parser = ComponentName::new)]
    application: Vec<ComponentName>,
    /// Add a process or settings to their applications [default: those deployed]
    #[arg(long, value_name = "NAME", requires = "name", value_parser = ComponentName::new)]
    component: Vec<ComponentName>,
    /// Let them claim a host name, or all below one with `*.NAME` [default: those deployed]
    #[arg(long, value_name = "NAME", requires = "name", value_parser = parse_host)]
    host: Vec<String>,
    /// Lift their limit
    #[arg(long, requires = "name", conflicts_with_all = ["environment", "application", "component", "host"])]
    unlimited: bool,
}

/// A value of `--remove`.
#[derive(Clone, Debug)]
pub(super) enum Removal {
    Key(KeyRole, PublicKey),
    Holder(String),
}

pub(super) fn parse_removal(text: &str) -> Result<Removal, String> {
    if text.contains('=') {
        return parse_role_key(text).map(|(role, key)| Removal::Key(role, key));
    }
    parse_name(text).map(Removal::Holder)
}

fn parse_name(text: &str) -> Result<String, String> {
    if !is_label(text) || text.contains(',') {
        return Err("a name is 1 to 64 bytes without spaces and commas".to_owned());
    }
    Ok(text.to_owned())
}

fn parse_named(text: &str) -> Result<(String, Option<PublicKey>), String> {
    let Some((name, key)) = text.split_once('=') else { return Ok((parse_name(text)?, None)) };
    let key = key.parse().map_err(|_| "a public key is 64 hexadecimal digits")?;
    Ok((parse_name(name)?, Some(key)))
}

fn parse_host(text: &str) -> Result<String, String> {
    let below = text.strip_prefix("*.");
    let host: Host = below.unwrap_or(text).parse()?;
    if !host.path.is_empty() {
        return Err("leave the path out: a key gets the whole name".to_owned());
    }
    Ok(if below.is_some() { format!("*.{}", host.name) } else { host.name })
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

impl HolderArgs {
    /// Returns the holder as the options want it. `added` are the keys of `--add`.
    pub(super) fn holder(
        &self,
        policy: &Policy,
        added: &[(KeyRole, PublicKey)],
        agent: Option<Agent<'_>>,
    ) -> Result<Option<Holder>, Problem> {
        let Some((name, named)) = &self.name else { return Ok(None) };
        let mut keys: Vec<PublicKey> = keys_of(policy, name).map(|named| named.key).collect();
        // The new key would silently lack the limit of the holder that was meant.
        if keys.is_empty()
            && named.is_none()
            && let Some(meant) = policy.named_keys.iter().find(|other| other.name.eq_ignore_ascii_case(name))
        {
            let why = format!("{name} differs from the present name {} only in letter case", meant.name);
            return Err(Problem::usage(UNROTATED, why, "write that one, or choose another").into());
        }
        keys.extend(named);
        keys.extend(added.iter().map(|(_, key)| *key));

        // A key keeps its limit under a new name.
        let present = keys.iter().find_map(|key| policy.limit_of(key)).map(|limit| limit.scope.clone());
        let scope = if self.unlimited { None } else { self.scope(present.unwrap_or_default(), agent)? };
        let holder = Holder { name: name.clone(), keys, scope };
        if agent.is_none() && holder.limits_present_key(policy) {
            let why =
                "a policy that limits a present key must record what that has released, and no agent answers";
            return Err(Problem::refused(UNROTATED, why, "name one with --agent").into());
        }
        Ok(Some(holder))
    }

    fn scope(&self, mut scope: Scope, agent: Option<Agent<'_>>) -> Result<Option<Scope>, Problem> {
        if !self.environment.is_empty() {
            scope.environments.clone_from(&self.environment);
        }
        if !self.application.is_empty() {
            scope.applications.clone_from(&self.application);
        }
        if scope.applications.is_empty() && !self.component.is_empty() {
            let why = "--component adds to the applications of a key, and this one is not limited to any";
            return Err(Problem::usage(UNROTATED, why, "add --application").into());
        }
        if scope.applications.is_empty() && scope.environments.is_empty() {
            if !self.host.is_empty() {
                let why = "--host adds to a limit, and this key has none";
                return Err(Problem::usage(UNROTATED, why, "add --environment or --application").into());
            }
            return Ok(None);
        }

        if !self.environment.is_empty() || !self.application.is_empty() {
            scope.components.clear();
            scope.hosts.clear();
            if let Some(agent) = agent {
                add_deployed(&mut scope, &model::read(agent)?);
            }
        }
        scope.components.extend_from_slice(&self.component);
        scope.hosts.extend_from_slice(&self.host);
        add_implied(&mut scope);
        Ok(Some(scope))
    }

    /// Points out environments and applications that may be mistyped.
    pub(super) fn notes(
        &self,
        bundle: &FleetBundle,
        agent: Option<Agent<'_>>,
    ) -> Result<Vec<String>, Problem> {
        let known = bundle.census().map_or(&[][..], |census| &census.rings);
        let unknown = self.environment.iter().filter(|environment| !known.contains(environment));
        let names: Vec<&str> = known.iter().map(String::as_str).collect();
        let mut notes: Vec<String> =
            unknown.map(|environment| describe_unknown(environment, &names)).collect();
        if !self.application.is_empty()
            && let Some(agent) = agent
        {
            notes.extend(self.describe_unknown_applications(&model::read(agent)?));
        }
        Ok(notes)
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

/// Lists these keys with their limits.
pub(super) fn render(named_keys: &[NamedKey]) -> String {
    let mut text = String::new();
    for NamedKey { key, name, limit } in named_keys {
        let Some(scope) = limit.as_ref().map(|limit| &limit.scope) else {
            let _ = writeln!(text, "key     {name} {}: not limited", key.short());
            continue;
        };
        let _ = writeln!(text, "key     {name} {}: only {}", key.short(), describe_scope(scope));
        if !scope.components.is_empty() {
            let components: Vec<&str> = scope.components.iter().map(ComponentName::as_str).collect();
            let _ = writeln!(text, "          with {}", components.join(", "));
        }
        let hosts = if scope.hosts.is_empty() { "none".to_owned() } else { scope.hosts.join(", ") };
        let _ = writeln!(text, "          hosts: {hosts}");
    }
    text
}
