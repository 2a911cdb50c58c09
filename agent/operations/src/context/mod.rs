//! What the operator has chosen for every operation, and what that leads to: the fleet directory, the agent and the keys.
//!
//! Each command gets a [`Context`]. Its methods for finding the agent are in `agent`, and those for the keys in `keys`.
//! `search` tries the agents that may be used, and `reached` lists those that can stand in for the remembered one.
//! `directory` searches for the fleet directory, and `spare_keys` protects its keys from `git clean`.

mod agent;
mod directory;
mod keys;
mod reached;
mod search;
mod spare_keys;

use std::cell::OnceCell;
use std::path::{Path, PathBuf};

use groundswell_explain::Wording;
use groundswell_protocol::node::status::Status;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::observer::SharedObserver;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::shell_word;

use self::agent::SharedClient;
pub use self::agent::{AgentSource, local_socket};
use self::directory::{Above, find_above};
pub use self::keys::read_passphrase;
pub(crate) use self::search::other_fleet;
use crate::risks::Risk;

const USUAL_DIRECTORY: &str = "fleet";

/// What the operator has chosen for every operation.
#[derive(Clone, Debug, Default)]
pub struct Choices {
    /// `ssh://HOST`, a socket, or a name.
    pub agent: Option<String>,
    pub socket: Option<PathBuf>,
    /// The fleet directory.
    pub dir: Option<PathBuf>,
    pub key_files: Vec<PathBuf>,
    /// Programs to sign with.
    pub signers: Vec<String>,
    pub passphrase_files: Vec<PathBuf>,
    pub accepted: Vec<Risk>,
}

/// Gets the passphrase of a key file from the operator, who has tried that many wrong ones.
pub type PassphraseSource = fn(&Path, u32) -> Result<String, Problem>;

/// What a command works with, besides its own arguments. No file is read and no agent is contacted before
/// the command asks for it.
#[derive(Clone)]
pub struct Context {
    pub observer: SharedObserver,
    /// The fleet directory, which need not exist.
    pub directory: FleetDirectory,
    /// What the search above the working directory has found. If that is usable, it is `directory`.
    above: Option<Above>,
    args: Choices,
    /// Without it, a locked key that no given passphrase opens is an error.
    passphrase_source: Option<PassphraseSource>,
    is_unattended: bool,
    /// The connection is kept, so that a command logs in once however often it asks.
    client: SharedClient,
    /// The passphrases are kept, since a pipe can be read only once.
    passphrases: OnceCell<Vec<String>>,
}

impl Context {
    pub fn new(args: Choices, observer: SharedObserver, passphrase_source: Option<PassphraseSource>) -> Self {
        let above = if args.dir.is_none() { find_above(Path::new(".")) } else { None };
        let path = match &above {
            Some(Above::Usable(path)) => path.as_path(),
            _ => args.dir.as_deref().unwrap_or(Path::new(USUAL_DIRECTORY)),
        };
        Self {
            observer,
            passphrase_source,
            is_unattended: false,
            directory: FleetDirectory::at(path),
            above,
            args,
            client: SharedClient::default(),
            passphrases: OnceCell::new(),
        }
    }

    /// Returns the context for a command on a folder of settings. Without a fleet directory here, the one beside that folder
    /// is meant.
    pub(crate) fn beside(&self, folder: &Path) -> Self {
        let beside = FleetDirectory::at(&folder.join("..").join(USUAL_DIRECTORY));
        if self.has_own_directory() || !beside.bundle_path().exists() {
            return self.clone();
        }
        Self { client: SharedClient::default(), ..self.with_directory(beside) }
    }

    /// Prefers a fleet directory above `folder` to one above the working directory, which may be another fleet's.
    pub(crate) fn above(&self, folder: &Path) -> Self {
        if self.has_own_directory() {
            return self.clone();
        }
        let Some(Above::Usable(path)) = find_above(folder) else { return self.clone() };
        Self {
            client: SharedClient::default(),
            ..self.with_directory(FleetDirectory::at(&folder.join(path)))
        }
    }

    pub(crate) fn with_directory(&self, directory: FleetDirectory) -> Self {
        Self { directory, above: None, client: self.client.detached(), ..self.clone() }
    }

    /// Returns the context for a command that makes a fleet directory, which must not take that of a parent directory.
    pub fn without_parents(&self) -> Self {
        if self.above.is_none() {
            return self.clone();
        }
        Self {
            client: SharedClient::default(),
            ..self.with_directory(FleetDirectory::at(Path::new(USUAL_DIRECTORY)))
        }
    }

    fn is_directory_from_parent(&self) -> bool {
        matches!(self.above, Some(Above::Usable(_)))
    }

    /// Whether a fleet directory was named, or is in the working directory.
    pub(crate) fn has_own_directory(&self) -> bool {
        self.has_directory() && !self.is_directory_from_parent()
    }

    /// Says that a fleet directory above was passed over, if one was.
    pub(crate) fn note_foreign_directory(&self) {
        if let Some(Above::Foreign(path)) = &self.above {
            self.observer.note(&format!(
                "{} is not used, since it or its parent belongs to another user; if you trust that user, add{}",
                path.display(),
                option("--dir", path)
            ));
        }
    }

    /// Whether a fleet directory was named or found.
    pub(crate) fn has_directory(&self) -> bool {
        self.is_directory_named() || self.directory.bundle_path().exists()
    }

    /// Whether the operator has consented to `risk`.
    pub fn accepts(&self, risk: Risk) -> bool {
        self.args.accepted.contains(&risk)
    }

    pub(crate) fn is_directory_named(&self) -> bool {
        self.args.dir.is_some()
    }

    /// Returns `swell COMMAND`, with the options that keep it on this fleet and this agent.
    pub fn command_line(&self, command: &str) -> String {
        let agent = match (&self.args.agent, &self.args.socket) {
            (Some(agent), _) if agent != agent::NO_AGENT => option("--agent", agent),
            (_, Some(socket)) => option("--socket", socket),
            _ => String::new(),
        };
        format!("swell {command}{}{agent}", self.directory_option())
    }

    /// Returns ` --dir DIR` if that was given, and else nothing.
    pub fn directory_option(&self) -> String {
        self.args.dir.as_ref().map(|path| option("--dir", path)).unwrap_or_default()
    }

    /// Returns the names of machines, as far as the fleet directory has them.
    pub fn names(&self) -> Admitted {
        Admitted::read(&self.directory).unwrap_or_default()
    }

    pub fn wording(&self, status: &Status) -> Wording {
        Wording { names: self.names().with_names_in(status), ..Wording::of(status) }
    }

    /// Fails if an agent, a directory or a key is named. For a command that sets up the machine that it runs on, those
    /// options would seem to configure it.
    pub fn refuse_fleet_options(&self) -> Result<(), Problem> {
        let Choices { agent, socket, dir, key_files, .. } = &self.args;
        let in_config = "leave it out; `swell default-config` shows what agent.toml can say";
        let (option, todo) = if agent.is_some() {
            ("--agent", "run it there: ssh HOST swell ...")
        } else if socket.is_some() {
            ("--socket", in_config)
        } else if dir.is_some() {
            ("--dir", in_config)
        } else if !key_files.is_empty() {
            ("--key", in_config)
        } else {
            return Ok(());
        };
        let why = "this command sets up the machine that it runs on";
        Err(Problem::usage(format!("cannot use {option}"), why, todo))
    }
}

/// Formats ` NAME VALUE` for a command line that is suggested.
pub fn option(name: &str, value: impl AsRef<Path>) -> String {
    format!(" {name} {}", path_word(value))
}

/// Quotes a path as one word of a command line.
pub fn path_word(path: impl AsRef<Path>) -> String {
    shell_word(&path.as_ref().to_string_lossy())
}

/// Reads an environment variable. An empty one counts as unset.
fn variable(name: &str) -> Option<std::ffi::OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}
