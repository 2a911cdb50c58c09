//! Finds the agent that a command talks to, and keeps the one that the fleet directory remembers.
//!
//! The first of these counts: `--agent` or `--socket`, `$SWELL_SOCKET`, `$SWELL_AGENT`, the remembered agent, and the agent of
//! this machine.

use std::fmt;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};

use groundswell_api::Client;
use groundswell_protocol::node::status::{Signing, Status};
use groundswell_release::disk::{read_bounded, write_atomic};
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_units::text;

use super::{Context, variable};
use crate::daemon::Daemon;
use crate::remote;

const SOCKET_VARIABLE: &str = "SWELL_SOCKET";
const AGENT_VARIABLE: &str = "SWELL_AGENT";
const DATA_SOCKET: &str = "data/agent.sock";
const SYSTEM_SOCKET: &str = "/var/lib/groundswell/agent.sock";
/// The value of `--agent` with which no agent is asked.
pub(super) const NO_AGENT: &str = "none";
/// The file in the fleet directory that remembers an agent. It has one line, as for `--agent`.
pub(super) const ADDRESS_FILE: &str = "agent.address";
const ADDRESS_BYTES_MAX: usize = 4_096;
const OTHER_MEMBER: &str = "--agent names another member, and `swell fleet agent AGENT` remembers it";

/// Where the choice of an agent came from, from the least deliberate to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AgentSource {
    ThisMachine,
    Remembered,
    SocketVariable,
    AgentVariable,
    Option,
}

/// What a command is about.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// Any member's agent will do.
    Fleet,
    /// The machine of the agent that gets it.
    OneMachine,
}

#[derive(Clone, Debug)]
enum Address {
    Socket(PathBuf),
    /// A value of `--agent`: a URL, a path or a name.
    Written(String),
}

impl Address {
    fn connect(&self) -> Result<Client, Problem> {
        match self {
            Self::Socket(path) => Ok(Client::new(path)),
            Self::Written(agent) if agent == NO_AGENT => {
                Err(Problem::usage("cannot use --agent none", "this command needs an agent", "name one"))
            }
            Self::Written(agent) => remote::connect(agent),
        }
    }

    /// Returns the path, if this is a socket on this machine.
    fn socket(&self) -> Option<&Path> {
        match self {
            Self::Socket(path) => Some(path),
            Self::Written(agent) if agent.contains('/') && !agent.contains("://") => Some(Path::new(agent)),
            Self::Written(_) => None,
        }
    }

    /// Returns the text that means this agent from any working directory, or `None` if that is too long for a socket.
    fn absolute(&self) -> Option<String> {
        let Some(path) = self.socket() else { return Some(self.to_string().trim().to_owned()) };
        let path = std::path::absolute(path).ok().filter(|path| SocketAddr::from_pathname(path).is_ok())?;
        path.into_os_string().into_string().ok()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(path) => path.display().fmt(f),
            Self::Written(agent) => agent.fmt(f),
        }
    }
}

/// Returns the socket of the agent on this machine.
fn usual_socket() -> PathBuf {
    PathBuf::from(if Path::new(DATA_SOCKET).exists() { DATA_SOCKET } else { SYSTEM_SOCKET })
}

/// Returns the socket for the far end of `--agent ssh://`, which must never go on to another machine.
pub fn local_socket(context: &Context) -> PathBuf {
    let named = context.args.socket.clone().or_else(|| variable(SOCKET_VARIABLE).map(PathBuf::from));
    named.unwrap_or_else(usual_socket)
}

/// Returns the error for an agent that does not go with the fleet directory.
pub fn other_fleet() -> Problem {
    let why = "it belongs to another fleet than the fleet directory";
    let todo = "name another --agent or --dir; $SWELL_SOCKET and $SWELL_AGENT choose an agent too";
    Problem::refused("cannot use this agent", why, todo)
}

impl Context {
    /// Chooses the agent, without contacting it. Every command finds its agent by this rule.
    fn find_agent(&self, scope: Scope) -> Result<(Address, AgentSource), Problem> {
        match (&self.args.socket, &self.args.agent) {
            (Some(_), Some(_)) => {
                let todo = "for a socket on another machine write --agent ssh://HOST/PATH/agent.sock";
                return Err(Problem::usage("two agents are named", "by --agent and by --socket", todo));
            }
            (Some(socket), None) => return Ok((Address::Socket(socket.clone()), AgentSource::Option)),
            (None, Some(agent)) => return Ok((Address::Written(agent.clone()), AgentSource::Option)),
            (None, None) => {}
        }
        if let Some(socket) = variable(SOCKET_VARIABLE) {
            return Ok((Address::Socket(socket.into()), AgentSource::SocketVariable));
        }
        if let Some(agent) = variable(AGENT_VARIABLE) {
            return Ok((Address::Written(agent.to_string_lossy().into_owned()), AgentSource::AgentVariable));
        }
        // An agent in the working directory is nearer than the one that a parent's fleet directory remembers.
        let has_nearer_agent = self.is_directory_from_parent() && Path::new(DATA_SOCKET).exists();
        if scope == Scope::Fleet
            && !has_nearer_agent
            && let Some(agent) = self.remembered_agent()?
        {
            return Ok((Address::Written(agent), AgentSource::Remembered));
        }
        Ok((Address::Socket(usual_socket()), AgentSource::ThisMachine))
    }

    /// Connects to the agent for a command about the fleet.
    pub fn daemon(&self) -> Result<Daemon, Problem> {
        Daemon::new(self.client()?)
    }

    /// Connects like [`Self::daemon`], for a command that has a runtime of its own.
    pub fn client(&self) -> Result<Client, Problem> {
        let (address, source) = self.find_agent(Scope::Fleet)?;
        if source == AgentSource::Remembered && self.client.get().is_none() {
            let client = self
                .connect_to_member(&address)
                .map_err(|error| self.remembered_agent_error(&address, error))?;
            return Ok(self.client.get_or_init(|| client).clone());
        }
        if source == AgentSource::ThisMachine {
            self.refuse_missing_directory()?;
            if self.client.get().is_none() {
                self.note_foreign_directory();
            }
        }
        self.connect_once(&address)
    }

    /// Adds to an error that the agent is the remembered one, and how to choose another.
    fn remembered_agent_error(&self, address: &Address, error: Problem) -> Problem {
        let what = format!(
            "cannot use {address}, which the directory {} remembers",
            self.directory.path().display()
        );
        let is_local_and_down = address.socket().is_some() && error.kind == ProblemKind::Unreachable;
        let remedy =
            if is_local_and_down { "start that agent, or run this as its user" } else { &error.todo };
        Problem { what, todo: format!("{remedy}; {OTHER_MEMBER}"), ..error }
    }

    /// Connects like [`Self::daemon`], for a command that makes the fleet directory if it is not there.
    pub fn daemon_for_new_directory(&self) -> Result<Daemon, Problem> {
        if self.directory.path().exists() {
            return self.daemon();
        }
        let (address, _) = self.find_agent(Scope::Fleet)?;
        Daemon::new(self.connect_once(&address)?)
    }

    /// Fails after a mistyped `--dir`, where the agent of this machine would answer in place of the remembered one.
    fn refuse_missing_directory(&self) -> Result<(), Problem> {
        if !self.is_directory_named() || self.directory.path().exists() {
            return Ok(());
        }
        let why = format!("{} does not exist", self.directory.path().display());
        Err(Problem::not_found("cannot use the fleet directory", why, "check the path after --dir"))
    }

    /// Connects to the agent for a command about one machine. That is never the remembered one, which may be anywhere.
    pub fn machine_daemon(&self) -> Result<Daemon, Problem> {
        let (address, source) = self.find_agent(Scope::OneMachine)?;
        if source == AgentSource::ThisMachine
            && !usual_socket().exists()
            && let Ok(Some(remembered)) = self.remembered_agent()
        {
            return Err(Problem::unreachable(
                "no agent is running here",
                "this command applies to one machine, so it does not use the fleet's default agent",
                format!("name that machine's agent, as in --agent {remembered}"),
            ));
        }
        Daemon::new(self.connect_once(&address)?)
    }

    /// Connects for a command that can do without an agent. Returns `None` if the agent is off, or no member of the fleet.
    /// One that was chosen as deliberately as `required_from` is returned all the same, so that the command fails.
    pub fn daemon_if_any(&self, required_from: AgentSource) -> Result<Option<Daemon>, Problem> {
        let (address, source) = self.find_agent(Scope::Fleet)?;
        if matches!(&address, Address::Written(agent) if agent == NO_AGENT) {
            return Ok(None);
        }
        // Only a fleet directory can tell whether an agent that happens to run here is the right one.
        if source == AgentSource::ThisMachine && !self.directory.bundle_path().exists() {
            return Ok(None);
        }
        if source >= required_from {
            return self.daemon().map(Some);
        }

        match self.admitted_daemon(&address) {
            Ok(daemon) => Ok(Some(daemon)),
            Err(error) => {
                if source != AgentSource::ThisMachine {
                    self.observer.note(&format!("continuing without the agent {address}: {}", error.why));
                }
                Ok(None)
            }
        }
    }

    fn admitted_daemon(&self, address: &Address) -> Result<Daemon, Problem> {
        let daemon = Daemon::new(self.connect_to_member(address)?)?;
        // An agent that waits to be admitted has no documents yet.
        daemon.bundle()?;
        Ok(daemon)
    }

    /// Returns whether an agent is named or remembered, or runs on this machine.
    pub fn has_agent(&self) -> Result<bool, Problem> {
        let (_, source) = self.find_agent(Scope::Fleet)?;
        Ok(source != AgentSource::ThisMachine || usual_socket().exists())
    }

    pub fn uses_remembered_agent(&self) -> bool {
        matches!(self.find_agent(Scope::Fleet), Ok((_, AgentSource::Remembered)))
    }

    /// Returns a function that logs in anew, as after ssh has ended.
    pub fn reconnector(&self) -> impl Fn() -> Option<Client> + Send + Sync + use<> {
        let address = self.find_agent(Scope::Fleet).ok().map(|(address, _)| address);
        move || match &address {
            Some(address @ Address::Written(_)) => address.connect().ok(),
            // The client of a plain socket connects anew by itself.
            Some(Address::Socket(_)) | None => None,
        }
    }

    fn connect_once(&self, address: &Address) -> Result<Client, Problem> {
        if let Some(client) = self.client.get() {
            return Ok(client.clone());
        }
        let client = address.connect()?;
        Ok(self.client.get_or_init(|| client).clone())
    }

    /// Connects, and fails if the agent is of another fleet or knows that it is no member.
    fn connect_to_member(&self, address: &Address) -> Result<Client, Problem> {
        let client = address.connect()?;
        let status = Daemon::new(client.clone())?.status()?.node;
        self.check_fleet(&status)?;
        if status.signing == Signing::NotEnrolled && !status.members.is_empty() {
            let why = "it is not a member of the fleet";
            return Err(Problem::refused(
                "cannot use this agent",
                why,
                "`swell fleet show` lists the members",
            ));
        }
        Ok(client)
    }

    /// Fails if the fleet directory is there, and of another fleet than the agent.
    pub fn check_fleet(&self, agent: &Status) -> Result<(), Problem> {
        if !self.directory.bundle_path().exists() || self.directory.read_bundle()?.fleet() == agent.fleet {
            return Ok(());
        }
        Err(other_fleet())
    }

    fn address_file(&self) -> PathBuf {
        self.directory.path().join(ADDRESS_FILE)
    }

    pub fn remembered_agent(&self) -> Result<Option<String>, Problem> {
        let path = self.address_file();
        if !path.exists() {
            return Ok(None);
        }
        let text = text::decode(&read_bounded(&path, ADDRESS_BYTES_MAX)?).map_err(|why| {
            let todo = "set it again with `swell fleet agent AGENT`";
            Problem::bad_input(format!("cannot read {}", path.display()), why.to_string(), todo)
        })?;
        let address = text.trim();
        Ok(if address.is_empty() { None } else { Some(address.to_owned()) })
    }

    /// Returns the agent that `--agent` or `--socket` names, as it would be remembered.
    pub fn agent_of_options(&self) -> Option<String> {
        let (address, source) = self.find_agent(Scope::OneMachine).ok()?;
        if source != AgentSource::Option {
            return None;
        }
        address.absolute()
    }

    /// Makes sure that `agent` is a member's, and returns it as it would be remembered.
    pub fn check_agent(&self, agent: &str) -> Result<String, Problem> {
        let address = Address::Written(agent.to_owned());
        let address = address.absolute().map_or(address, Address::Written);
        self.connect_to_member(&address)?;
        Ok(address.to_string())
    }

    pub fn remember_agent(&self, agent: &str) -> Result<(), Problem> {
        write_atomic(&self.address_file(), format!("{agent}\n").as_bytes(), 0o644)
    }

    pub fn forget_agent(&self) -> Result<(), Problem> {
        let path = self.address_file();
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(Problem::writing(&path, &error))
            }
            _ => Ok(()),
        }
    }
}
