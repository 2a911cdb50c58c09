//! What the configuration says of one component.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use groundswell_protocol::trust::names::ComponentName;
use serde::{Deserialize, Deserializer};

use crate::service::RunAs;

/// How one component lives on this node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ComponentConfig {
    /// Its name; manifests name it by that.
    pub name: ComponentName,
    /// Program and arguments, run inside the active slot; none: files only, no process. A text is a program without
    /// arguments.
    #[serde(default, deserialize_with = "words")]
    pub run: Vec<String>,
    /// Addresses that the agent listens on and hands to the process.
    #[serde(default)]
    pub listen: Vec<SocketAddr>,
    /// Variables for the process.
    #[serde(default)]
    pub environment: BTreeMap<String, String>,
    /// Whom its programs run as, by name or number. Left out: as the agent.
    #[serde(default, deserialize_with = "name_or_number")]
    pub user: Option<String>,
    /// The group, if not the user's own.
    #[serde(default, deserialize_with = "name_or_number")]
    pub group: Option<String>,
    /// Whether nothing gives its programs more rights, not even `sudo`. Left out: so it is where `user` is said.
    #[serde(default)]
    pub no_new_privileges: Option<bool>,
    /// Time between asking the process to end and killing it.
    #[serde(default = "default_grace_ms")]
    pub grace_ms: u64,
    /// How a new process says that it is ready.
    #[serde(default)]
    pub ready: ReadyConfig,
    /// Whether versions overlap or follow in turn. Left out: they overlap if the agent listens for them, and
    /// follow in turn if they open their own ports.
    #[serde(default)]
    pub switch: Option<SwitchConfig>,
}

/// How one version's process follows another's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SwitchConfig {
    /// The new one is ready before the old one ends.
    Overlap,
    /// The old one is gone before the new one starts.
    InTurn,
}

/// How a new process says that it is ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum ReadyConfig {
    /// By sd_notify(3), within so many milliseconds.
    NotifyWithinMs(u64),
    /// By still being alive after so many milliseconds.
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

/// A list of words, or one word alone.
fn words<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "`run` must be a list of texts, as in run = [\"./server\", \"--quiet\"]")]
    enum Run {
        Word(String),
        Words(Vec<String>),
    }
    match Run::deserialize(from)? {
        Run::Words(words) => Ok(words),
        Run::Word(line) if line.trim().contains(char::is_whitespace) => {
            let words: Vec<&str> = line.split_whitespace().collect();
            Err(serde::de::Error::custom(format!(
                "a text in `run` is a program without arguments, and no shell reads it; with arguments write a list: \
                 run = {words:?}"
            )))
        }
        Run::Word(word) => Ok(vec![word]),
    }
}

/// The name or number of a user or group.
fn name_or_number<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "a name or a number is needed, as in \"www-data\" or 33")]
    enum Named {
        Name(String),
        Number(u32),
    }
    match Named::deserialize(from)? {
        Named::Name(name) if name.trim().is_empty() => Err(serde::de::Error::custom("the name is empty")),
        Named::Name(name) => Ok(Some(name.trim().to_owned())),
        Named::Number(number) => Ok(Some(number.to_string())),
    }
}

/// What to do instead of a field that other tools have.
pub(super) fn elsewhere(field: &str) -> Option<&'static str> {
    let plain: String =
        field.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_ascii_lowercase();
    Some(match plain.as_str() {
        "uid" | "runas" | "username" => "say whom it runs as in `user`, as in user = \"www-data\"",
        "gid" | "groupname" => "say the group in `group`, as in group = \"www-data\"",
        "supplementarygroups" | "groups" => "leave it out: a program is in all groups of its `user`",
        "nonewprivileges" | "nonewprivs" | "allowprivilegeescalation" => "say it in `no_new_privileges`",
        "command" | "cmd" | "exec" | "execstart" | "entrypoint" | "program" | "start" | "script" | "args"
        | "arguments" => "say program and arguments in `run`, as in run = [\"./server\", \"--quiet\"]",
        "env" | "environmentvariables" | "envfile" | "environmentfile" => {
            "say variables in `environment`, as in environment = { COLOUR = \"green\" }"
        }
        "port" | "ports" | "bind" | "address" | "addresses" | "expose" | "listenstream" => {
            "say addresses in `listen`, as in listen = [\"0.0.0.0:8080\"]: the agent opens them and hands them to the \
             process; leave it out for a program that opens its own port"
        }
        "cwd" | "dir" | "directory" | "workdir" | "workingdir" | "workingdirectory" | "chdir" => {
            "a component is started inside its version's own directory; what it keeps over its versions belongs into \
             $STATE_DIRECTORY"
        }
        "restart" | "restartsec" | "autorestart" | "respawn" => {
            "leave it out: a process that ends by itself is always started again, after a pause that grows"
        }
        "health" | "healthcheck" | "probe" | "probes" | "livenessprobe" | "readinessprobe" | "check" => {
            "probes come with each release: say them in its plan.toml (`swell release plan` prints one)"
        }
        "timeoutstopsec"
        | "stoptimeout"
        | "stopgraceperiod"
        | "killtimeout"
        | "terminationgraceperiodseconds" => "say it in milliseconds in `grace_ms`",
        "type" | "notify" => {
            "say how it tells that it is ready in `ready`, as in ready = { notify_within_ms = 5000 }"
        }
        "volumes" | "volume" | "statedirectory" | "state" | "data" => {
            "each component has a folder that lasts, named in $STATE_DIRECTORY"
        }
        "image" | "version" | "source" | "url" => "what runs comes with the releases of the component",
        "memory" | "memorymax" | "memlimit" | "cpu" | "cpuquota" | "limits" | "resources" | "limitnofile" => {
            "set limits on the agent's own unit, or start the program through one that does, such as `prlimit`"
        }
        _ => return None,
    })
}

impl ComponentConfig {
    /// Whom its programs run as, unless it is the agent with all its rights.
    pub fn run_as(&self) -> Option<RunAs> {
        let Self { user, group, no_new_privileges, .. } = self;
        let is_said = user.is_some() || group.is_some() || *no_new_privileges == Some(true);
        is_said.then(|| RunAs {
            user: user.clone(),
            group: group.clone(),
            no_new_privileges: no_new_privileges.unwrap_or(user.is_some()),
        })
    }

    /// Whether it has a process.
    pub fn has_process(&self) -> bool {
        !self.run.is_empty()
    }

    /// Time between asking the process to end and killing it.
    pub fn grace(&self) -> Duration {
        Duration::from_millis(self.grace_ms)
    }

    /// How its versions follow each other.
    pub fn switch(&self) -> SwitchConfig {
        let sockets_are_handed_on = !self.listen.is_empty();
        let default = if sockets_are_handed_on { SwitchConfig::Overlap } else { SwitchConfig::InTurn };
        self.switch.unwrap_or(default)
    }

    pub(super) fn check(&self) -> Result<(), String> {
        if self.run.is_empty() && !(self.listen.is_empty() && self.environment.is_empty()) {
            return Err(format!(
                "the component {} has `listen` or `environment` but no `run`: say what runs, or leave them out",
                self.name
            ));
        }
        Ok(())
    }
}
