//! What releases of a component may ask for on this machine.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use groundswell_release::definition::values::{Capability, unit_name};
use groundswell_release::definition::{Definition, Privilege};
use groundswell_release::limits::runs_programs;
use serde::Deserialize;

use super::ComponentConfig;

/// Ports and users are free unless they are listed. The rest amounts to being root, and must be allowed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Allow {
    /// Allows running as root, and a `group` or `no_new_privileges = false`, which can amount to that. Default: `false`
    /// if the file has `[allow]`, otherwise `true`.
    root: Option<bool>,
    /// The ports that a release may open, such as `[80, "8000-9999"]`. This is no firewall. Default: any.
    ports: Option<Vec<PortRange>>,
    /// The users and groups that a release may use for all that it runs: the service, hooks, probes and the commands of
    /// its plan. A release without `user` runs as the agent's. Default: any that `root` allows.
    users: Option<Vec<String>>,
    /// Absolute paths below which a release may have `writable` paths, state folders, and volumes of a container.
    pub(super) paths: Vec<PathBuf>,
    /// The capabilities that a release may ask for. A container has Docker's usual ones without this.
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
    /// Allows a container `--privileged`, `--cap-add=ALL`, `--security-opt` and `--device-cgroup-rule`.
    privileged: bool,
    /// Allows a container to mount the socket of Docker, podman or containerd.
    engine_socket: bool,
    /// The machine's namespaces that a container may share, as with `--network=host` or `--pid=host`.
    host_namespaces: Vec<Namespace>,
    /// What a container may name in `--device`: paths, their folders, or names of the Container Device Interface.
    devices: Vec<PathBuf>,
    /// Allows a container `--gpus`.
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

    pub(crate) fn relative_path(&self) -> Option<&PathBuf> {
        self.paths.iter().find(|path| !path.is_absolute())
    }

    pub fn has_containers(&self) -> bool {
        self.images
    }

    pub fn excludes_root(&self) -> bool {
        self.root == Some(false)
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
    type Error = String;

    fn try_from(value: toml::Value) -> Result<Self, String> {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let (first, last) = text.split_once(['-', '–']).unwrap_or((&text, &text));
        match (first.trim().parse(), last.trim().parse()) {
            (Ok(first), Ok(last)) if first <= last => Ok(Self(first..=last)),
            _ => Err(format!("{value} is not a port or a range: write it like 80 or \"8000-8999\"")),
        }
    }
}

impl ComponentConfig {
    /// Whether `allow` covers a release. What this machine overrides is not checked. `runs_more` says that commands run
    /// besides those of the definition.
    pub fn check_permitted(&self, released: Option<&Definition>, runs_more: bool) -> Result<(), String> {
        let all = self.forbidden(released, runs_more);
        match all.first() {
            Some((what, "root")) => Err(format!(
                "it asks for {what}, and `allow.root` in agent.toml is not true: write user = \"swell-{}\" in its \
                 definition, with no `group`",
                self.name
            )),
            Some((what, key)) => {
                let words = all.iter().filter_map(|(what, key)| word_for_join(what, key));
                let mut words: Vec<String> =
                    words.filter(|_| released.and_then(Definition::image).is_some()).collect();
                words.dedup();
                let todo = match &words[..] {
                    [] => String::new(),
                    words => format!(": run `swell join --allow {}` there", words.join(",")),
                };
                Err(format!("it asks for {what}, which `allow.{key}` in agent.toml does not allow{todo}"))
            }
            None => Ok(()),
        }
    }

    /// Whether the user of `all`, a resolved definition, gets to run or own anything.
    pub fn uses_account(&self, all: &Definition, runs_more: bool) -> bool {
        runs_more || runs_programs(all) || all.user.is_some() || all.group.is_some()
    }

    /// Whether the definition is permitted here, and fits this machine's settings.
    pub fn check_allowed(&self, released: &Definition) -> Result<(), String> {
        self.check_permitted(Some(released), false)?;
        let all = self.resolve(Some(released));
        let mut missing = all.all_secrets().into_iter().filter(|name| !self.secrets.contains_key(*name));
        if let Some(name) = missing.next().filter(|_| all.config.is_empty()) {
            return Err(format!(
                "it uses the secret {name}: name the settings that have it in `config`, or its file in `secrets` in agent.toml"
            ));
        }
        self.check_overrides(released)
    }

    /// An address for an unknown port may be meant for another version, unless a port is then left without one.
    pub fn check_overrides(&self, released: &Definition) -> Result<(), String> {
        let all = self.resolve(Some(released));
        if let Some(name) = self.ports.keys().find(|name| all.ports.iter().all(|port| port.name != **name))
            && let Some(left) = all.ports.iter().find(|port| !self.ports.contains_key(&port.name))
        {
            return Err(format!(
                "it has no port `{name}`, for which `ports` in agent.toml sets an address: set one for `{}`",
                left.name
            ));
        }
        all.contradictions()
            .first()
            .map_or(Ok(()), |(_, why)| Err(format!("with the settings of agent.toml, {why}")))
    }

    /// Each with its key in `allow`.
    fn forbidden(&self, released: Option<&Definition>, runs_more: bool) -> Vec<(String, &'static str)> {
        let allow = &self.allow;
        let all = &self.resolve(released);
        let asked = all
            .ports
            .iter()
            .filter(|port| !self.ports.contains_key(&port.name) && !self.listen.contains(&port.address));
        let is_closed = |port: &u16| {
            allow.ports.as_ref().is_some_and(|ranges| !ranges.iter().any(|range| range.0.contains(port)))
        };
        let container = all.container();
        let published = container.iter().flat_map(|one| one.published_ports()).flatten();
        let port = asked.map(|port| port.address.port()).chain(published).find(is_closed);
        let writable = all.sandbox.writable.iter().filter(|_| self.writable.is_none());
        let mounted = container.iter().flat_map(|one| one.machine_paths());
        let paths = writable.chain(all.state.iter().flat_map(|state| &state.folders)).chain(mounted);
        let paths = paths.filter(|path| {
            path.is_absolute() && !allow.paths.iter().any(|allowed| path.starts_with(allowed))
        });
        let capabilities = self.asked_capabilities(all).into_iter();
        let capabilities =
            capabilities.filter(|name| allow.capabilities.iter().all(|allowed| allowed.0 != *name));
        let mut privileges: Vec<_> = all.privileges().filter(|privilege| !allow.grants(*privilege)).collect();
        privileges.sort();
        let single = [
            (port.map(|port| format!("port {port}")), "ports"),
            (self.forbidden_account(all).filter(|_| self.uses_account(all, runs_more)), "users"),
            (self.forbidden_root(all).filter(|_| self.uses_account(all, runs_more)), "root"),
        ];
        let mut found: Vec<_> = single.into_iter().filter_map(|(what, key)| Some((what?, key))).collect();
        found.extend(paths.map(|path| (path.display().to_string(), "paths")));
        found.extend(capabilities.map(|name| (name, "capabilities")));
        found.extend(privileges.into_iter().map(|privilege| match privilege {
            Privilege::Unit(unit) => (unit.to_owned(), "units"),
            Privilege::Packages => ("a package".to_owned(), "packages"),
            Privilege::Images => ("a container".to_owned(), "images"),
            Privilege::Boot => ("a change of what boots".to_owned(), "boot"),
            Privilege::Privileged => ("a privileged container".to_owned(), "privileged"),
            Privilege::EngineSocket => ("the engine's socket".to_owned(), "engine_socket"),
            Privilege::HostNamespace(name) => (format!("the machine's namespace {name}"), "host_namespaces"),
            Privilege::Device(device) => (device.to_owned(), "devices"),
            Privilege::Gpus => ("GPUs".to_owned(), "gpus"),
        }));
        // The first thing to allow, whatever else it asks for.
        found.sort_by_key(|(_, key)| *key != "images");
        found
    }

    /// Those that a release asks for, and a container does not have anyway.
    pub fn asked_capabilities(&self, all: &Definition) -> Vec<String> {
        let exact =
            all.sandbox.capabilities.as_deref().filter(|_| self.capabilities.is_none()).unwrap_or_default();
        all.container().map_or_else(|| exact.to_vec(), |container| container.unusual_capabilities(exact))
    }

    /// A group such as `disk` or `docker` is as good as root, and so is `sudo`. The root of a container is not the machine's.
    fn forbidden_root(&self, all: &Definition) -> Option<String> {
        if !self.allow.excludes_root() || self.user.is_some() || all.container().is_some() {
            return None;
        }
        let is_listed = |name: &String| self.allow.users.iter().flatten().any(|listed| listed == name);
        let user = all.user.clone().unwrap_or_else(own_user);
        let id = nix::unistd::User::from_name(&user).ok().flatten().map(|found| found.uid.as_raw());
        match &all.group {
            _ if id.or(user.parse().ok()) == Some(0) && !is_listed(&user) => Some("root".to_owned()),
            Some(group) if self.group.is_none() && !is_listed(group) => Some(format!("the group {group}")),
            _ => (all.no_new_privileges == Some(false) && self.no_new_privileges.is_none())
                .then(|| "new privileges".to_owned()),
        }
    }

    fn forbidden_account(&self, all: &Definition) -> Option<String> {
        let users = self.allow.users.as_ref().filter(|_| self.user.is_none())?;
        let user = all.user.clone().unwrap_or_else(own_user);
        match &all.group {
            _ if !users.contains(&user) => Some(format!("the user {user}")),
            Some(group) if self.group.is_none() && !users.contains(group) => {
                Some(format!("the group {group}"))
            }
            _ => (all.no_new_privileges == Some(false) && self.no_new_privileges.is_none())
                .then(|| "new privileges".to_owned()),
        }
    }
}

/// What `swell join --allow` calls it.
fn word_for_join(what: &str, key: &str) -> Option<String> {
    Some(match key {
        "images" => "containers".to_owned(),
        "privileged" | "engine_socket" | "gpus" => key.replace('_', "-"),
        "host_namespaces" => format!("host-{}", what.rsplit(' ').next()?),
        "paths" if what.starts_with("/dev/") => return None,
        "paths" | "devices" | "capabilities" if !what.contains([' ', ',', ';']) => what.to_owned(),
        _ => return None,
    })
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
            let why = machine(forbids).check_allowed(&released).unwrap_err();
            assert!(why.contains(named), "{why}");
            assert_eq!(machine(allows).check_allowed(&released), Ok(()));
        }
    }

    #[test]
    fn a_machine_that_takes_all_excludes_root_unless_it_says_otherwise() {
        let check = |lines: &str, asks: &str| {
            let config =
                crate::Config::parse(&format!("data = 'd'\nfleet = 'f'\n{lines}"), "/".as_ref()).unwrap();
            let component = config
                .component(&groundswell_protocol::trust::names::ComponentName::new("web").unwrap())
                .unwrap();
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
                assert!(check(lines, asks).unwrap_err().contains("allow.root"), "{lines}: {asks}");
                assert_eq!(check(lines, "user = 'swell-web'"), Ok(()));
            }
            assert_eq!(check("allow.root = true", asks), Ok(()));
            assert_eq!(check(&format!("{listed}\nallow.root = true"), asks), Ok(()));
        }
        assert!(check("allow.ports = [81]", "user = 'a'\nports.a = 80").unwrap_err().contains("port 80"));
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
