//! The `[[component]]` section of the configuration.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use groundswell_protocol::trust::names::ComponentName;
use serde::{Deserialize, Deserializer};

use crate::service::RunAs;

/// How one component runs on this node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ComponentConfig {
    /// The name used in manifests.
    pub name: ComponentName,
    /// Program and arguments, run inside the active slot; empty for a files-only component. A single string is a
    /// program without arguments.
    #[serde(default, deserialize_with = "command_line")]
    pub run: Vec<String>,
    /// Addresses that the agent listens on and hands to the process.
    #[serde(default)]
    pub listen: Vec<SocketAddr>,
    #[serde(default)]
    pub environment: BTreeMap<String, String>,
    /// User to run as, by name or id. Default: the agent's user.
    #[serde(default, deserialize_with = "name_or_number")]
    pub user: Option<String>,
    /// The group, if not the user's own.
    #[serde(default, deserialize_with = "name_or_number")]
    pub group: Option<String>,
    /// Forbids gaining privileges, even through `sudo`. Default: true if `user` is set.
    #[serde(default)]
    pub no_new_privileges: Option<bool>,
    /// Time between asking the process to end and killing it.
    #[serde(default = "default_grace_ms")]
    pub grace_ms: u64,
    /// How a new process signals readiness.
    #[serde(default)]
    pub ready: ReadyConfig,
    /// Default: `overlap` if the agent owns the listening sockets, otherwise `in_turn`.
    #[serde(default)]
    pub switch: Option<SwitchConfig>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SwitchConfig {
    /// The new one is ready before the old one ends.
    Overlap,
    /// The old one is gone before the new one starts.
    InTurn,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum ReadyConfig {
    /// Ready on sd_notify(3), which must arrive within this time.
    NotifyWithinMs(u64),
    /// Ready if still alive after this time.
    SettleMs(u64),
}

impl Default for ReadyConfig {
    fn default() -> Self {
        Self::SettleMs(200)
    }
}

fn default_grace_ms() -> u64 {
    5_000
}

/// Accepts a list of strings, or one string without whitespace.
fn command_line<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "`run` must be a list of strings, as in run = [\"./server\", \"--quiet\"]")]
    enum RunSetting {
        Word(String),
        Words(Vec<String>),
    }
    match RunSetting::deserialize(from)? {
        RunSetting::Words(words) => Ok(words),
        RunSetting::Word(line) if line.trim().contains(char::is_whitespace) => {
            let words: Vec<&str> = line.split_whitespace().collect();
            Err(serde::de::Error::custom(format!(
                "a string in `run` is a program without arguments, not a shell command; with arguments write a list: \
                 run = {words:?}"
            )))
        }
        RunSetting::Word(word) => Ok(vec![word]),
    }
}

/// The name or number of a user or group.
fn name_or_number<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "a name or a number is needed, as in \"www-data\" or 33")]
    enum NameOrNumber {
        Name(String),
        Number(u32),
    }
    match NameOrNumber::deserialize(from)? {
        NameOrNumber::Name(name) if name.trim().is_empty() => {
            Err(serde::de::Error::custom("the name is empty"))
        }
        NameOrNumber::Name(name) => Ok(Some(name.trim().to_owned())),
        NameOrNumber::Number(number) => Ok(Some(number.to_string())),
    }
}

/// Suggests the equivalent of a setting from another tool, such as systemd or Docker.
pub(super) fn hint_for_foreign_field(field: &str) -> Option<&'static str> {
    let normalised: String =
        field.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_ascii_lowercase();
    Some(match normalised.as_str() {
        "uid" | "runas" | "username" => "set the user in `user`, as in user = \"www-data\"",
        "gid" | "groupname" => "set the group in `group`, as in group = \"www-data\"",
        "supplementarygroups" | "groups" => "leave it out: a program is in all groups of its `user`",
        "nonewprivileges" | "nonewprivs" | "allowprivilegeescalation" => "use `no_new_privileges`",
        "command" | "cmd" | "exec" | "execstart" | "entrypoint" | "program" | "start" | "script" | "args"
        | "arguments" => {
            "put the program and its arguments in `run`, as in run = [\"./server\", \"--quiet\"]"
        }
        "env" | "environmentvariables" | "envfile" | "environmentfile" => {
            "set variables in `environment`, as in environment = { COLOUR = \"green\" }"
        }
        "port" | "ports" | "bind" | "address" | "addresses" | "expose" | "listenstream" => {
            "list addresses in `listen`, as in listen = [\"0.0.0.0:8080\"]: the agent opens them and hands them to the \
             process; leave it out for a program that opens its own port"
        }
        "cwd" | "dir" | "directory" | "workdir" | "workingdir" | "workingdirectory" | "chdir" => {
            "a component is started inside its version's own directory; data that must survive upgrades belongs in \
             $STATE_DIRECTORY"
        }
        "restart" | "restartsec" | "autorestart" | "respawn" => {
            "leave it out: a process that exits is always restarted, with backoff"
        }
        "health" | "healthcheck" | "probe" | "probes" | "livenessprobe" | "readinessprobe" | "check" => {
            "probes come with each release: define them in its plan.toml (`swell release plan` prints one)"
        }
        "timeoutstopsec"
        | "stoptimeout"
        | "stopgraceperiod"
        | "killtimeout"
        | "terminationgraceperiodseconds" => "set it in milliseconds in `grace_ms`",
        "type" | "notify" => {
            "set how it signals readiness in `ready`, as in ready = { notify_within_ms = 5000 }"
        }
        "volumes" | "volume" | "statedirectory" | "state" | "data" => {
            "each component has a persistent directory, named in $STATE_DIRECTORY"
        }
        "image" | "version" | "source" | "url" => "what runs comes with the releases of the component",
        "memory" | "memorymax" | "memlimit" | "cpu" | "cpuquota" | "limits" | "resources" | "limitnofile" => {
            "set limits on the agent's own unit, or start the program through one that does, such as `prlimit`"
        }
        _ => return None,
    })
}

impl ComponentConfig {
    /// `None` if its programs run with the agent's user and privileges.
    pub fn run_as(&self) -> Option<RunAs> {
        let Self { user, group, no_new_privileges, .. } = self;
        let is_configured = user.is_some() || group.is_some() || *no_new_privileges == Some(true);
        is_configured.then(|| RunAs {
            user: user.clone(),
            group: group.clone(),
            no_new_privileges: no_new_privileges.unwrap_or(user.is_some()),
        })
    }

    pub fn has_process(&self) -> bool {
        !self.run.is_empty()
    }

    pub fn grace(&self) -> Duration {
        Duration::from_millis(self.grace_ms)
    }

    /// The configured switch mode, or its default.
    pub fn switch(&self) -> SwitchConfig {
        let sockets_are_handed_on = !self.listen.is_empty();
        let default = if sockets_are_handed_on { SwitchConfig::Overlap } else { SwitchConfig::InTurn };
        self.switch.unwrap_or(default)
    }

    pub(super) fn check(&self) -> Result<(), String> {
        if self.run.is_empty() && !(self.listen.is_empty() && self.environment.is_empty()) {
            return Err(format!(
                "the component {} has `listen` or `environment` but no `run`: name a program, or leave them out",
                self.name
            ));
        }
        Ok(())
    }
}
