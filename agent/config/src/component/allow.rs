//! The `allow` tables, which say what releases may ask for on this machine, and the checks of a release against them.
//!
//! A `released` definition is the one in the release. A `resolved` one has this machine's overrides applied, by
//! [`ComponentConfig::resolve`]. What the machine itself overrides needs no permission.

use std::fmt;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::values::{Capability, unit_name};
use groundswell_release::definition::{Definition, FRONT_PORTS, Privilege};
use groundswell_release::limits::runs_programs;
use serde::Deserialize;

use super::ComponentConfig;
use crate::values::ValueError;

/// One `allow` table. Ports and users are free unless they are listed. The rest amounts to being root, and must be
/// allowed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Allow {
    /// Allows running as root, and a `group` or `no_new_privileges = false`, which can be equivalent to root. Default:
    /// `false` if the file has `[allow]`, otherwise `true`. `swell join` writes `false`, unless it is given `--allow root`.
    root: Option<bool>,
    /// The ports that a release may open, such as `[80, "8000-9999"]`. A `host` counts as 80 and 443. This is not a
    /// firewall. Default: any.
    ports: Option<Vec<PortRange>>,
    /// The users and groups that a release may use for all that it runs: the service, hooks, probes and the commands of
    /// its plan. A release without `user` runs as `swell-NAME`. Default: any that `root` allows.
    users: Option<Vec<String>>,
    /// Absolute paths below which a release may have `writable` paths, state directories, and volumes of a container.
    pub(super) paths: Vec<PathBuf>,
    /// The capabilities that a release may ask for. Containers get Docker's default capabilities without being listed
    /// here.
    capabilities: Vec<Capability>,
    /// The existing systemd units that a release may name in `unit`.
    units: Vec<String>,
    /// Allows releases that install Debian packages.
    packages: bool,
    /// Allows containers, including root inside them.
    #[serde(alias = "containers")]
    images: bool,
    /// Allows releases of a kernel or an operating system.
    boot: bool,
    /// Allows a container to use `--privileged`, `--cap-add=ALL`, `--security-opt` and `--device-cgroup-rule`.
    privileged: bool,
    /// Allows a container to mount the socket of Docker, podman or containerd.
    engine_socket: bool,
    /// The machine's namespaces that a container may share, as with `--network=host` or `--pid=host`.
    host_namespaces: Vec<Namespace>,
    /// What a container may name in `--device`: paths, their directories, or names of the Container Device Interface.
    devices: Vec<PathBuf>,
    /// Allows a container to use `--gpus`.
    gpus: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Namespace {
    Network,
    Pid,
    Ipc,
    Uts,
    Cgroup,
}

impl Allow {
    /// What a component may ask for, given its own section and that of the whole machine.
    pub(crate) fn over(self, machine: &Self) -> Self {
        let machine = machine.clone();
        Self {
            root: self.root.or(machine.root).or(Some(false)),
            ports: self.ports.or(machine.ports),
            users: self.users.or(machine.users),
            paths: [self.paths, machine.paths].concat(),
            capabilities: [self.capabilities, machine.capabilities].concat(),
            units: [self.units, machine.units].concat(),
            packages: self.packages || machine.packages,
            images: self.images || machine.images,
            boot: self.boot || machine.boot,
            privileged: self.privileged || machine.privileged,
            engine_socket: self.engine_socket || machine.engine_socket,
            host_namespaces: [self.host_namespaces, machine.host_namespaces].concat(),
            devices: [self.devices, machine.devices].concat(),
            gpus: self.gpus || machine.gpus,
        }
    }

    /// Returns the first entry of `paths` that is not absolute, which is a mistake.
    pub(crate) fn relative_path(&self) -> Option<&PathBuf> {
        self.paths.iter().find(|path| !path.is_absolute())
    }

    pub fn has_containers(&self) -> bool {
        self.images
    }

    pub fn excludes_root(&self) -> bool {
        self.root == Some(false)
    }

    /// Whether it allows the ports that a `host` counts as.
    pub fn grants_host(&self) -> bool {
        self.forbidden_front_port().is_none()
    }

    fn forbidden_front_port(&self) -> Option<u16> {
        FRONT_PORTS.into_iter().find(|port| !self.grants_port(*port))
    }

    fn grants_port(&self, port: u16) -> bool {
        self.ports.as_ref().is_none_or(|ranges| ranges.iter().any(|range| range.0.contains(&port)))
    }

    fn grants_path(&self, path: &Path) -> bool {
        !path.is_absolute() || self.paths.iter().any(|allowed| path.starts_with(allowed))
    }

    fn grants_capability(&self, name: &str) -> bool {
        self.capabilities.iter().any(|allowed| allowed.0 == name)
    }

    fn lists_account(&self, name: &String) -> bool {
        self.users.as_ref().is_some_and(|users| users.contains(name))
    }

    fn grants(&self, privilege: Privilege<'_>) -> bool {
        match privilege {
            Privilege::Unit(unit) => self.units.iter().any(|allowed| unit_name(allowed) == unit),
            Privilege::Packages => self.packages,
            Privilege::Images => self.images,
            Privilege::Boot => self.boot,
            Privilege::Privileged => self.privileged,
            Privilege::EngineSocket => self.engine_socket,
            Privilege::HostNamespace(name) => {
                toml::Value::from(name).try_into().is_ok_and(|asked| self.host_namespaces.contains(&asked))
            }
            Privilege::Device(device) => {
                self.devices.iter().any(|allowed| Path::new(device).starts_with(allowed))
            }
            Privilege::Gpus => self.gpus,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "toml::Value")]
struct PortRange(RangeInclusive<u16>);

impl TryFrom<toml::Value> for PortRange {
    type Error = ValueError;

    fn try_from(value: toml::Value) -> Result<Self, ValueError> {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let (first, last) = text.split_once(['-', '–']).unwrap_or((&text, &text));
        match (first.trim().parse(), last.trim().parse()) {
            (Ok(first), Ok(last)) if first <= last => Ok(Self(first..=last)),
            _ => Err(ValueError::PortRange(value)),
        }
    }
}

/// Why this machine's settings do not admit a release.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AllowError {
    #[error(
        "it asks for {asked}, and `allow.root` in agent.toml is not true: write user = \"swell-{component}\" in its \
         definition, with no `group`, or run `swell join --allow root` there"
    )]
    Root { asked: String, component: ComponentName },
    /// `hint` says how `swell join` allows it, or is empty.
    #[error("it asks for {asked}, which `allow.{key}` in agent.toml does not allow{hint}")]
    Forbidden { asked: String, key: &'static str, hint: String },
    #[error(
        "it uses the secret {0}: name the settings that have it in `config`, or its file in `secrets` in agent.toml"
    )]
    NoSecret(String),
    #[error(
        "it has no port `{name}`, for which `ports` in agent.toml sets an address: set one for `{unset}`"
    )]
    UnknownPort { name: String, unset: String },
    #[error("with the settings of agent.toml, {why}")]
    Contradiction { why: String },
}

impl ComponentConfig {
    /// Checks that `allow` covers a release. `runs_more` says that commands run besides those of the definition.
    pub fn check_permitted(&self, released: Option<&Definition>, runs_more: bool) -> Result<(), AllowError> {
        let resolved = self.resolve(released);
        let violations = self.violations(&resolved, runs_more);
        let Some(first) = violations.first() else { return Ok(()) };

        if matches!(first, Violation::Root(_)) {
            return Err(AllowError::Root { asked: first.to_string(), component: self.name.clone() });
        }

        let is_container = released.and_then(Definition::image).is_some();
        let hint = if is_container { join_hint(&violations) } else { String::new() };
        Err(AllowError::Forbidden { asked: first.to_string(), key: first.allow_key(), hint })
    }

    /// Whether the definition's user gets to run or own anything.
    pub fn uses_account(&self, resolved: &Definition, runs_more: bool) -> bool {
        runs_more || runs_programs(resolved) || resolved.user.is_some() || resolved.group.is_some()
    }

    /// Makes all checks of a definition: `allow` covers it, its secrets have a source, and the overrides fit it.
    pub fn check_allowed(&self, released: &Definition) -> Result<(), AllowError> {
        self.check_permitted(Some(released), false)?;
        self.check_secrets(released)?;
        self.check_overrides(released)
    }

    /// Checks that each secret has a file on this machine, unless the release names settings that may hold it.
    fn check_secrets(&self, released: &Definition) -> Result<(), AllowError> {
        let resolved = self.resolve(Some(released));
        if !resolved.config.is_empty() {
            return Ok(());
        }
        if let Some(name) = resolved.all_secrets().into_iter().find(|name| !self.secrets.contains_key(*name))
        {
            return Err(AllowError::NoSecret(name.to_owned()));
        }
        Ok(())
    }

    /// Checks that the definition still makes sense with this machine's overrides.
    pub fn check_overrides(&self, released: &Definition) -> Result<(), AllowError> {
        let resolved = self.resolve(Some(released));

        // An address for an unknown port may be meant for another version, unless a port is then left without one.
        let unknown = self.ports.keys().find(|name| resolved.ports.iter().all(|port| port.name != **name));
        if let Some(name) = unknown
            && let Some(left) = resolved.ports.iter().find(|port| !self.ports.contains_key(&port.name))
        {
            return Err(AllowError::UnknownPort { name: name.clone(), unset: left.name.clone() });
        }

        match resolved.contradictions().first() {
            Some((_, why)) => Err(AllowError::Contradiction { why: why.to_string() }),
            None => Ok(()),
        }
    }

    /// Lists what the release asks for and may not have, in the order in which it is reported.
    fn violations<'a>(&self, resolved: &'a Definition, runs_more: bool) -> Vec<Violation<'a>> {
        let mut violations = Vec::new();
        if let Some(port) = self.forbidden_port(resolved) {
            violations.push(Violation::Port(port));
        }
        if self.uses_account(resolved, runs_more) {
            violations.extend(self.forbidden_account(resolved).map(Violation::Account));
            violations.extend(self.forbidden_root(resolved).map(Violation::Root));
        }
        for path in self.asked_paths(resolved) {
            if !self.allow.grants_path(path) {
                violations.push(Violation::Path(path.display().to_string()));
            }
        }
        for name in self.asked_capabilities(resolved) {
            if !self.allow.grants_capability(&name) {
                violations.push(Violation::Capability(name));
            }
        }

        let mut privileges: Vec<_> =
            resolved.privileges().filter(|privilege| !self.allow.grants(*privilege)).collect();
        privileges.sort();
        violations.extend(privileges.into_iter().map(Violation::Privilege));

        // Containers are the first thing to allow, whatever else it asks for.
        violations.sort_by_key(|violation| !matches!(violation, Violation::Privilege(Privilege::Images)));
        violations
    }

    /// Returns the first port that the release opens or publishes outside `allow.ports`.
    fn forbidden_port(&self, resolved: &Definition) -> Option<u16> {
        if resolved.has_host()
            && let Some(port) = self.allow.forbidden_front_port()
        {
            return Some(port);
        }
        // A port without a number is only the way from the front to the service.
        for port in resolved.ports.iter().filter(|port| port.address.port() > 0) {
            let is_overridden = self.ports.contains_key(&port.name) || self.listen.contains(&port.address);
            if !is_overridden && !self.allow.grants_port(port.address.port()) {
                return Some(port.address.port());
            }
        }
        let published = resolved.container()?.published_ports();
        published.into_iter().flatten().find(|port| !self.allow.grants_port(*port))
    }

    /// Returns the paths that a release wants to write to, keep state in, or mount.
    fn asked_paths<'a>(&self, resolved: &'a Definition) -> Vec<&'a PathBuf> {
        let mut paths = Vec::new();
        if self.writable.is_none() {
            paths.extend(&resolved.sandbox.writable);
        }
        if let Some(state) = &resolved.state {
            paths.extend(&state.folders);
        }
        if let Some(container) = resolved.container() {
            paths.extend(container.machine_paths());
        }
        paths
    }

    /// Returns the capabilities that a release asks for, without those that a container has anyway.
    pub fn asked_capabilities(&self, resolved: &Definition) -> Vec<String> {
        let listed = if self.capabilities.is_some() {
            &[]
        } else {
            resolved.sandbox.capabilities.as_deref().unwrap_or_default()
        };
        match resolved.container() {
            Some(container) => container.unusual_capabilities(listed),
            None => listed.to_vec(),
        }
    }

    /// Describes how the release would become root, if `allow.root` forbids that.
    fn forbidden_root(&self, resolved: &Definition) -> Option<String> {
        // The root of a container is not the machine's.
        if !self.allow.excludes_root() || self.user.is_some() || resolved.container().is_some() {
            return None;
        }
        let user = resolved.user.clone().unwrap_or_else(own_user);
        if is_root(&user) && !self.allow.lists_account(&user) {
            return Some("root".to_owned());
        }
        self.forbidden_escalation(resolved)
    }

    /// Describes how the release would go beyond the accounts in `allow.users`, if there is such a list.
    fn forbidden_account(&self, resolved: &Definition) -> Option<String> {
        if self.allow.users.is_none() || self.user.is_some() {
            return None;
        }
        let user = resolved.user.clone().unwrap_or_else(own_user);
        let is_agent_listed = runs_as_agent(resolved) && self.allow.lists_account(&own_user());
        if !self.allow.lists_account(&user) && !is_agent_listed {
            return Some(format!("the user {user}"));
        }
        self.forbidden_escalation(resolved)
    }

    /// Describes how the release would get more rights than its user has. A group such as `disk` or `docker` is as good
    /// as root, and so is `sudo`.
    fn forbidden_escalation(&self, resolved: &Definition) -> Option<String> {
        if let Some(group) = &resolved.group
            && self.group.is_none()
            && !self.allow.lists_account(group)
        {
            return Some(format!("the group {group}"));
        }
        if resolved.no_new_privileges == Some(false) && self.no_new_privileges.is_none() {
            return Some("new privileges".to_owned());
        }
        None
    }
}

/// Something that a release asks for, and that `allow` does not cover. Its text completes "it asks for".
enum Violation<'a> {
    Port(u16),
    Account(String),
    Root(String),
    Path(String),
    Capability(String),
    Privilege(Privilege<'a>),
}

impl Violation<'_> {
    /// Returns the key of `allow` that would cover it.
    fn allow_key(&self) -> &'static str {
        match self {
            Self::Port(_) => "ports",
            Self::Account(_) => "users",
            Self::Root(_) => "root",
            Self::Path(_) => "paths",
            Self::Capability(_) => "capabilities",
            Self::Privilege(Privilege::Unit(_)) => "units",
            Self::Privilege(Privilege::Packages) => "packages",
            Self::Privilege(Privilege::Images) => "images",
            Self::Privilege(Privilege::Boot) => "boot",
            Self::Privilege(Privilege::Privileged) => "privileged",
            Self::Privilege(Privilege::EngineSocket) => "engine_socket",
            Self::Privilege(Privilege::HostNamespace(_)) => "host_namespaces",
            Self::Privilege(Privilege::Device(_)) => "devices",
            Self::Privilege(Privilege::Gpus) => "gpus",
        }
    }

    /// Returns the word with which `swell join --allow` would allow it, if there is one.
    fn word_for_join(&self) -> Option<String> {
        let word = match self {
            Self::Privilege(Privilege::Images) => "containers",
            Self::Privilege(Privilege::Privileged) => "privileged",
            Self::Privilege(Privilege::EngineSocket) => "engine-socket",
            Self::Privilege(Privilege::Gpus) => "gpus",
            Self::Privilege(Privilege::HostNamespace(name)) => return Some(format!("host-{name}")),
            Self::Privilege(Privilege::Device(device)) => device,
            // `--allow` would take it for a device.
            Self::Path(path) if path.starts_with("/dev/") => return None,
            Self::Path(word) | Self::Capability(word) => word,
            _ => return None,
        };
        if word.contains([' ', ',', ';']) {
            return None;
        }
        Some(word.to_owned())
    }
}

impl fmt::Display for Violation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Port(port) => write!(f, "port {port}"),
            Self::Account(text) | Self::Root(text) | Self::Path(text) | Self::Capability(text) => {
                f.write_str(text)
            }
            Self::Privilege(Privilege::Unit(name) | Privilege::Device(name)) => f.write_str(name),
            Self::Privilege(Privilege::Packages) => f.write_str("a package"),
            Self::Privilege(Privilege::Images) => f.write_str("a container"),
            Self::Privilege(Privilege::Boot) => f.write_str("a change of what boots"),
            Self::Privilege(Privilege::Privileged) => f.write_str("a privileged container"),
            Self::Privilege(Privilege::EngineSocket) => f.write_str("the engine's socket"),
            Self::Privilege(Privilege::HostNamespace(name)) => write!(f, "the machine's namespace {name}"),
            Self::Privilege(Privilege::Gpus) => f.write_str("GPUs"),
        }
    }
}

/// Suggests the `swell join --allow` that covers these violations. Returns an empty text if it covers none.
fn join_hint(violations: &[Violation<'_>]) -> String {
    let mut words: Vec<String> = violations.iter().filter_map(Violation::word_for_join).collect();
    words.dedup();
    if words.is_empty() {
        return String::new();
    }
    format!(": run `swell join --allow {}` there", words.join(","))
}

/// Whether `user`, a name or a number, has the user id 0.
fn is_root(user: &str) -> bool {
    match nix::unistd::User::from_name(user) {
        Ok(Some(found)) => found.uid.is_root(),
        _ => user.parse::<u32>() == Ok(0),
    }
}

/// Whether the definition has a `swell-` user, and the agent stands in for that because it is not root.
pub fn runs_as_agent(resolved: &Definition) -> bool {
    resolved.has_own_user() && !nix::unistd::geteuid().is_root()
}

/// The name of the agent's user.
pub fn own_user() -> String {
    let id = nix::unistd::geteuid();
    nix::unistd::User::from_uid(id).ok().flatten().map_or_else(|| id.to_string(), |user| user.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(lines: &str) -> ComponentConfig {
        toml::from_str(&format!("name = 'web'\n{lines}")).unwrap()
    }

    #[test]
    fn what_is_forbidden_is_named_and_can_be_allowed_or_overridden() {
        for (asks, forbids, named, allows) in [
            ("run = 's'\nports.a = 80", "allow.ports = [81]", "port 80", "allow.ports = ['70-80']"),
            ("run = 's'\nports.a = 80", "ports.b = 1", "no port `b`", "allow.ports = []\nports.a = 1"),
            ("run = 's'\nhost = 'a.test'", "allow.ports = [80]", "port 443", "allow.ports = [80, 443]"),
            ("user = 'root'", "allow.users = ['web']", "user root", "allow.users = []\nuser = 'web'"),
            ("user = 'web'\ngroup = 'disk'", "allow.users = ['web']", "group disk", ""),
            ("state.folders = ['/srv/ab']", "allow.paths = ['/srv/a']", "/srv/ab", "allow.paths = ['/srv']"),
            ("capabilities = ['net_raw']", "", "CAP_NET_RAW", "allow.capabilities = ['CAP_NET_RAW']"),
            ("unit = 'nginx.service'", "", "nginx.service", "allow.units = ['nginx']"),
            ("packages = ['a.deb']", "", "allow.packages", "allow.packages = true"),
            ("image = 'a.tar'", "", "allow.images", "allow.images = true"),
            ("secrets = ['key']", "", "secret key", "secrets.key = '/k'"),
            ("run = 's'\n[state]", "switch = 'overlap'", "backup", ""),
        ] {
            let released = Definition::parse(asks).unwrap();
            let why = machine(forbids).check_allowed(&released).unwrap_err().to_string();
            assert!(why.contains(named), "{why}");
            assert_eq!(machine(allows).check_allowed(&released), Ok(()));
        }
    }

    #[test]
    fn a_machine_that_takes_all_excludes_root_unless_it_says_otherwise() {
        let check = |lines: &str, asks: &str| {
            let config =
                crate::Config::parse(&format!("data = 'd'\nfleet = 'f'\n{lines}"), "/".as_ref()).unwrap();
            let component = config.component(&ComponentName::new("web").unwrap()).unwrap();
            component.check_allowed(&Definition::parse(&format!("run = 's'\n{asks}")).unwrap())
        };
        let listed = "[allow]\n[[component]]\nname = 'web'";
        for asks in [
            "user = 'root'",
            "user = 0",
            "user = 'a'\ngroup = 'disk'",
            "user = 'a'\nno_new_privileges = false",
        ] {
            for lines in ["[allow]", listed] {
                assert!(
                    check(lines, asks).unwrap_err().to_string().contains("allow.root"),
                    "{lines}: {asks}"
                );
                assert_eq!(check(lines, "user = 'swell-web'"), Ok(()));
            }
            assert_eq!(check("allow.root = true", asks), Ok(()));
            assert_eq!(check(&format!("{listed}\nallow.root = true"), asks), Ok(()));
        }
        assert!(
            check("allow.ports = [81]", "user = 'a'\nports.a = 80")
                .unwrap_err()
                .to_string()
                .contains("port 80")
        );
    }

    #[test]
    fn overrides_take_probes_and_the_group_with_them() {
        let with = |more: &str| {
            Definition::parse(&format!("run = 's'\nlive = {{ http = '/', port = 'b' }}\n{more}")).unwrap()
        };
        let released = with("ports = { c = 1, b = 2 }\nuser = 'root'\ngroup = 'disk'");
        let resolved = machine("listen = ['0.0.0.0:3', '0.0.0.0:4']\nports.b = 5\nuser = 'web'")
            .resolve(Some(&released));
        assert_eq!(resolved, with("ports = { c = 3, b = 5 }\nuser = 'web'"));
    }
}
