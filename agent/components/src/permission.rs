//! Decides what a release may do on this machine, by `allow` in `agent.toml` and the limits of the fleet's policy.
//!
//! It is asked before a release is fetched, before its switch, and whenever a version is loaded to run anything. Only
//! this module can make the two values without which no driver acts: a [`Permitted`] release, and the [`Verdict`] that
//! a version is loaded from. The verdict travels in each program, and no runner starts one that is forbidden.

use std::ops::Deref;

use groundswell_config::{ComponentConfig, own_user, runs_as_agent};
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::definition::{Definition, FRONT_USER, Privilege, check_upgrade_name};
use groundswell_release::limits::{check_kinds, plan_has_commands};
use nix::unistd::{Group, Uid, User};

use crate::jobs::Release;
use crate::record::{ComponentRecord, parse_definition};
use crate::unfit::Unfit;

/// These give no way to act as another user. Any other counts as root.
const MODEST_CAPABILITIES: [&str; 7] = [
    "CAP_NET_BIND_SERVICE",
    "CAP_NET_BROADCAST",
    "CAP_NET_RAW",
    "CAP_IPC_LOCK",
    "CAP_SYS_NICE",
    "CAP_WAKE_ALARM",
    "CAP_BLOCK_SUSPEND",
];

/// Which commands a version wants to run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Commands {
    /// It runs only those of its definition, which may be none.
    Defined,
    /// It may run others too, such as the probes and checks of a plan.
    Any,
}

/// A release that this machine may install.
#[derive(Clone, Copy)]
pub(crate) struct Permitted<'a>(&'a Release);

impl<'a> Permitted<'a> {
    pub(crate) fn check(
        release: &'a Release,
        record: &ComponentRecord,
        config: &ComponentConfig,
        limits: &ReleaseLimits,
    ) -> Result<Self, Unfit> {
        match &release.manifest {
            Some(manifest) => check_release(manifest, config, limits)?,
            None => check_version(record.released(release.tree).as_ref(), Commands::Defined, config, limits)?,
        }
        Ok(Self(release))
    }
}

impl Deref for Permitted<'_> {
    type Target = Release;

    fn deref(&self) -> &Release {
        self.0
    }
}

/// A version's definition as this machine applies it, and whether it may run anything. One that may not is still
/// needed: it may run already, or be only files.
pub(crate) struct Verdict {
    released: Option<Definition>,
    definition: Definition,
    refusal: Option<String>,
}

impl Verdict {
    pub(crate) fn on(released: Option<Definition>, config: &ComponentConfig, limits: &ReleaseLimits) -> Self {
        let refusal = check_version(released.as_ref(), Commands::Any, config, limits)
            .err()
            .map(|unfit| unfit.to_string());
        Self { definition: config.resolve(released.as_ref()), released, refusal }
    }

    /// Returns the definition as it was released, without this machine's overrides.
    pub(crate) fn released(&self) -> Option<&Definition> {
        self.released.as_ref()
    }

    pub(crate) fn definition(&self) -> &Definition {
        &self.definition
    }

    /// Returns why the version may run nothing, if that is so.
    pub(crate) fn refusal(&self) -> Option<&str> {
        self.refusal.as_deref()
    }
}

/// Checks that a release may be installed.
pub(crate) fn check_release(
    manifest: &Manifest,
    config: &ComponentConfig,
    limits: &ReleaseLimits,
) -> Result<(), Unfit> {
    let released = parse_definition(manifest.definition.as_deref())?;
    let has_commands = plan_has_commands(&manifest.plan);
    // `kinds` limits what is released. An installed version does not fall under it.
    check_kinds(limits, released.as_ref(), has_commands || config.agent || config.has_process())?;
    let commands = if has_commands { Commands::Any } else { Commands::Defined };
    check_version(released.as_ref(), commands, config, limits)
}

/// Checks that a version may run these commands.
pub(crate) fn check_version(
    released: Option<&Definition>,
    commands: Commands,
    config: &ComponentConfig,
    limits: &ReleaseLimits,
) -> Result<(), Unfit> {
    let runs_more = commands == Commands::Any;
    check_upgrade_name(&config.name, released)?;
    if runs_more && config.name.is_os() {
        return Err(Unfit::UpgradeWithCommands);
    }
    config.check_permitted(released, runs_more)?;

    let definition = config.resolve(released);
    if has_account_of_front(&definition) {
        return Err(Unfit::AccountOfFront);
    }
    if limits.users.is_empty() || !config.uses_account(&definition, runs_more) {
        return Ok(());
    }
    check_account(&definition, config, limits)
}

fn has_account_of_front(definition: &Definition) -> bool {
    // The accounts of a container are its image's, whose numbers may be the same by chance.
    if definition.container().is_some() {
        return false;
    }
    let is_user =
        |user: &str| user == FRONT_USER || find_user(user).is_some_and(|found| found.name == FRONT_USER);
    let is_group = |group: &str| group == FRONT_USER || is_primary_group(group, FRONT_USER);
    definition.user.as_deref().is_some_and(is_user) || definition.group.as_deref().is_some_and(is_group)
}

/// Checks that the programs run as one of the policy's `users`, and have no way around that.
fn check_account(
    definition: &Definition,
    config: &ComponentConfig,
    limits: &ReleaseLimits,
) -> Result<(), Unfit> {
    let user = definition.user.clone().unwrap_or_else(own_user);
    let is_allowed =
        limits.allow_user(&user) || find_user(&user).is_some_and(|found| limits.allow_user(&found.name));
    let is_agent_allowed = runs_as_agent(definition) && limits.allow_user(&own_user());
    if !is_allowed && !is_agent_allowed {
        return Err(Unfit::User { user, allowed: limits.users.clone() });
    }
    if limits.allow_user("root") {
        return Ok(());
    }

    let release_chooses_group = config.group.is_none();
    if release_chooses_group
        && let Some(group) = &definition.group
        && !limits.allow_user(group)
        && !is_primary_group(group, &user)
    {
        return Err(Unfit::Group { group: group.clone(), allowed: limits.users.clone() });
    }
    if let Some(key) = way_to_root(definition, config) {
        return Err(Unfit::WayToRoot { key, allowed: limits.users.clone() });
    }
    Ok(())
}

/// Returns the key by which a release acts as root, whatever its `user`.
fn way_to_root(definition: &Definition, config: &ComponentConfig) -> Option<&'static str> {
    let privileged_key = definition.privileges().find_map(|privilege| match privilege {
        Privilege::Packages => Some("packages"),
        Privilege::Unit(_) => Some("unit"),
        Privilege::Boot => Some("boot"),
        // A container's program runs as the definition's user.
        Privilege::Images | Privilege::Gpus | Privilege::Device(_) => None,
        Privilege::Privileged | Privilege::HostNamespace(_) => Some("container.options"),
        Privilege::EngineSocket => Some("container.volumes"),
    });
    if privileged_key.is_some() {
        return privileged_key;
    }
    if definition.no_new_privileges == Some(false) && config.no_new_privileges.is_none() {
        return Some("no_new_privileges");
    }
    let capabilities = config.asked_capabilities(definition);
    if capabilities.iter().any(|name| !MODEST_CAPABILITIES.contains(&name.as_str())) {
        return Some("capabilities");
    }
    None
}

fn find_user(name_or_id: &str) -> Option<User> {
    if let Some(user) = User::from_name(name_or_id).ok()? {
        return Some(user);
    }
    let id = name_or_id.parse().ok()?;
    User::from_uid(Uid::from_raw(id)).ok()?
}

fn is_primary_group(group: &str, user: &str) -> bool {
    let group_id = match Group::from_name(group) {
        Ok(Some(found)) => Some(found.gid.as_raw()),
        _ => group.parse().ok(),
    };
    find_user(user).is_some_and(|user| group_id == Some(user.gid.as_raw()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(machine: &str, users: &[&str], definition: Option<&str>, runs_more: bool) -> Result<(), Unfit> {
        let config = toml::from_str(&format!("name = 'web'\n{machine}")).unwrap();
        let users = users.iter().map(ToString::to_string).collect();
        let limits = ReleaseLimits { users, ..ReleaseLimits::default() };
        let commands = if runs_more { Commands::Any } else { Commands::Defined };
        check_version(parse_definition(definition).unwrap().as_ref(), commands, &config, &limits)
    }

    #[test]
    fn the_permission_for_upgrades_runs_nothing_and_no_other_gives_them() {
        const UPGRADE: Option<&str> = Some("upgrade.drain_s = 30");
        let config = toml::from_str("name = 'swell.os'").unwrap();
        let is_permitted = |definition, commands| {
            let released = parse_definition(definition).unwrap();
            check_version(released.as_ref(), commands, &config, &ReleaseLimits::default()).is_ok()
        };
        assert!(is_permitted(UPGRADE, Commands::Defined));
        assert!(!is_permitted(UPGRADE, Commands::Any));
        assert!(!is_permitted(Some("run = 's'\nuser = 'nobody'"), Commands::Defined));
        assert!(!is_permitted(None, Commands::Defined));
        assert!(check("allow = { root = true, packages = true, boot = true }", &[], UPGRADE, false).is_err());
    }

    #[test]
    fn no_release_runs_as_the_front() {
        for key in ["user", "group"] {
            let definition = format!("run = 's'\n{key} = '{FRONT_USER}'");
            assert!(check("", &[], Some(&definition), false).unwrap_err().to_string().contains("keys"));
        }
    }

    #[test]
    fn the_user_counts_whenever_anything_runs() {
        for (allow, users) in [("allow.users = ['web']", &[][..]), ("", &["web"])] {
            for (machine, definition, runs_more) in [
                ("", None, true),
                ("run = ['./server']", None, false),
                ("agent = true", None, false),
                ("", Some("kind = 'config'"), true),
                ("", Some("hooks.after_switch = ['./x']"), false),
            ] {
                let why = check(&format!("{allow}\n{machine}"), users, definition, runs_more)
                    .unwrap_err()
                    .to_string();
                assert!(why.contains(&own_user()), "{why}");
            }
            check(allow, users, None, false).unwrap();
            check(allow, users, Some("kind = 'config'"), false).unwrap();
            check(&format!("{allow}\nuser = 'web'"), users, None, true).unwrap();
        }
    }

    #[test]
    fn the_policy_sees_the_ways_around_a_user() {
        let machine = "allow = { units = ['a'], packages = true, capabilities = ['setuid', 'net_raw'] }";
        let check = |users, more| check(machine, users, Some(&format!("user = 'daemon'\n{more}")), false);
        for (more, named) in [
            ("group = 'root'", "group root"),
            ("no_new_privileges = false", "no_new_privileges"),
            ("capabilities = ['setuid']", "capabilities"),
            ("unit = 'a.service'", "unit"),
            ("packages = ['a.deb']", "packages"),
        ] {
            assert!(check(&["daemon"], more).unwrap_err().to_string().contains(named), "{more}");
            check(&["daemon", "root"], more).unwrap();
        }
        let own_group = format!("group = {}", find_user("daemon").unwrap().gid);
        for more in ["capabilities = ['net_raw']", &own_group] {
            check(&["daemon"], more).unwrap();
        }
    }
}
