//! Decides what a release may do on this machine, by `allow` in `agent.toml` and the limits of the fleet's policy.
//!
//! It is asked before a release is fetched, before its switch, and whenever a version is loaded to run anything. The
//! verdict travels in each [`Program`](groundswell_running::service::runner::Program), and no runner starts one that is forbidden.

use groundswell_config::ComponentConfig;
use groundswell_config::allow::own_user;
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::probe::{Probe, ProbeAction};
use groundswell_release::definition::{Definition, Hook};
use groundswell_release::limits::{check_kinds, plan_has_commands};
use groundswell_running::service::ServiceState;
use nix::unistd::{Group, Uid, User};

use crate::error::WorkError;
use crate::version::{Version, parse};
use crate::worker::{Release, Worker};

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

/// Whether a release may be installed.
pub(super) fn check_release(
    manifest: &Manifest,
    config: &ComponentConfig,
    limits: &ReleaseLimits,
) -> Result<(), String> {
    let (released, has_commands) =
        (parse(manifest.definition.as_deref())?, plan_has_commands(&manifest.plan));
    // `kinds` limits what is released. An installed version does not fall under it.
    check_kinds(limits, released.as_ref(), has_commands || config.agent || config.has_process())?;
    check_version(released.as_ref(), has_commands, config, limits)
}

/// Whether a version may run what it defines, and with `runs_more` any other command.
pub(super) fn check_version(
    released: Option<&Definition>,
    runs_more: bool,
    config: &ComponentConfig,
    limits: &ReleaseLimits,
) -> Result<(), String> {
    config.check_permitted(released, runs_more)?;
    let all = config.resolve(released);
    if limits.users.is_empty() || !config.uses_account(&all, runs_more) {
        return Ok(());
    }
    let refuse = |what: String, todo: &str| {
        Err(format!("{what}, and the fleet's policy allows {}: {todo}", limits.users.join(", ")))
    };
    let user = all.user.clone().unwrap_or_else(own_user);
    if !limits.allow_user(&user) && !find_user(&user).is_some_and(|found| limits.allow_user(&found.name)) {
        return refuse(format!("its programs run as {user}"), "change `user` of the component");
    }
    if limits.allow_user("root") {
        return Ok(());
    }
    if let Some(group) = all.group.as_ref().filter(|_| config.group.is_none())
        && !limits.allow_user(group)
        && !is_primary_group(group, &user)
    {
        return refuse(format!("its programs have the group {group}"), "take `group` out");
    }
    match way_to_root(&all, config) {
        Some(key) => refuse(format!("its `{key}` can act as root"), "take that out, or add root to `users`"),
        None => Ok(()),
    }
}

/// The key by which a release acts as root, whatever its `user`.
fn way_to_root(all: &Definition, config: &ComponentConfig) -> Option<&'static str> {
    let mut capabilities =
        all.sandbox.capabilities.iter().flatten().filter(|_| config.capabilities.is_none());
    [
        ("packages", !all.packages.is_empty()),
        ("unit", all.unit.is_some()),
        ("boot", all.boot.is_some()),
        ("no_new_privileges", all.no_new_privileges == Some(false) && config.no_new_privileges.is_none()),
        ("capabilities", capabilities.any(|name| !MODEST_CAPABILITIES.contains(&name.as_str()))),
    ]
    .into_iter()
    .find_map(|(key, applies)| applies.then_some(key))
}

fn find_user(name_or_id: &str) -> Option<User> {
    let by_id = || User::from_uid(Uid::from_raw(name_or_id.parse().ok()?)).ok()?;
    User::from_name(name_or_id).ok()?.or_else(by_id)
}

fn is_primary_group(group: &str, user: &str) -> bool {
    let id = Group::from_name(group).ok().flatten().map(|found| found.gid.as_raw());
    find_user(user).is_some_and(|user| id.or(group.parse().ok()) == Some(user.gid.as_raw()))
}

impl Worker {
    pub(super) fn check_permission(&self, release: &Release) -> Result<(), String> {
        let (config, limits) = (&self.context.config, self.context.limits.borrow().clone());
        match &release.manifest {
            Some(manifest) => check_release(manifest, config, &limits),
            None => check_version(self.released(release.tree).as_ref(), false, config, &limits),
        }
    }

    /// For the status: limits were narrowed after the current version was installed.
    pub(super) fn permission_remark(&self) -> Option<String> {
        let (released, limits) = (self.released(self.current()?), self.context.limits.borrow().clone());
        let why = check_version(released.as_ref(), false, &self.context.config, &limits).err()?;
        Some(format!("this version would be refused now, and none of its programs is started again: {why}"))
    }

    /// In place of starting a forbidden version. Its processes go on if they run already.
    pub(super) async fn keep_or_refuse(
        &mut self,
        version: &Version,
        why: &str,
        anew: bool,
    ) -> Result<(), WorkError> {
        let refused = WorkError::Blocked(format!("{} is not started: {why}", version.name));
        if self.supervisor.current().is_none_or(|current| current.program.slot != version.base.slot) {
            self.supervisor.stop().await;
            self.running = None;
            self.stop_probes();
            return Err(refused);
        }
        self.running = Some(version.clone());
        let wanted = version.service(self.name(), &self.context.data).await?;
        let count = self.supervisor.overview().borrow().serving().count();
        let is_unchanged = self.supervisor.current() == wanted.map(|it| self.keep_label(it)).as_ref()
            && count == usize::from(self.instance_count(version));
        if is_unchanged && !anew { Ok(()) } else { Err(refused) }
    }

    /// Its runner would restart it.
    pub(super) async fn stop_if_forbidden_and_ended(&mut self) {
        let is_forbidden = self.running.as_ref().is_some_and(|version| version.base.forbidden.is_some());
        let has_ended = self.supervisor.overview().borrow().status().state != ServiceState::Running;
        if is_forbidden && has_ended && self.supervisor.current().is_some() {
            self.supervisor.stop().await;
            // The reason shows in the status.
            let _ = self.start_again().await;
        }
    }
}

impl Version {
    /// A forbidden service that runs on is still watched by the probes of its definition.
    pub(super) fn has_only_own_commands(&self, probes: &[Probe]) -> bool {
        let own = || self.definition.own_probe().into_iter().chain(&self.definition.live);
        let mut commands = probes.iter().filter(|probe| matches!(probe.action, ProbeAction::Exec { .. }));
        self.definition.has_process() && commands.all(|probe| own().any(|own| own.action == probe.action))
    }

    /// A snapshot needs its hook, or stops a service that could not start again.
    pub(super) fn check_snapshot_permitted(&self) -> Result<(), WorkError> {
        let runs = self.definition.has_process() || self.has_hook(Hook::Backup);
        match self.base.forbidden.as_ref().filter(|_| runs) {
            Some(why) => Err(WorkError::Blocked(format!("{} may start nothing here: {why}", self.name))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(machine: &str, users: &[&str], definition: Option<&str>, runs_more: bool) -> Result<(), String> {
        let config = toml::from_str(&format!("name = 'web'\n{machine}")).unwrap();
        let users = users.iter().map(ToString::to_string).collect();
        let limits = ReleaseLimits { users, ..ReleaseLimits::default() };
        check_version(parse(definition).unwrap().as_ref(), runs_more, &config, &limits)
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
                let why = check(&format!("{allow}\n{machine}"), users, definition, runs_more).unwrap_err();
                assert!(why.contains(&own_user()), "{why}");
            }
            assert_eq!(check(allow, users, None, false), Ok(()));
            assert_eq!(check(allow, users, Some("kind = 'config'"), false), Ok(()));
            assert_eq!(check(&format!("{allow}\nuser = 'web'"), users, None, true), Ok(()));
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
            assert!(check(&["daemon"], more).unwrap_err().contains(named), "{more}");
            assert_eq!(check(&["daemon", "root"], more), Ok(()));
        }
        let own_group = format!("group = {}", find_user("daemon").unwrap().gid);
        for more in ["capabilities = ['net_raw']", &own_group] {
            assert_eq!(check(&["daemon"], more), Ok(()));
        }
    }
}
