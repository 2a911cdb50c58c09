//! Chooses the agent that a command talks to, and wraps its client in blocking calls.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use clap::Args;
use futures::StreamExt as _;
use groundswell_api::Client;
use groundswell_api::calls::{Call, Caller};
use groundswell_api::command::CommandTarget;
use groundswell_api::messages::{AgentStatus, ReloadOutcome, SubmitOutcome};
use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{RolloutId, SignedFact};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::rollout::quorum::Quorum;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::directory::NamedBlob;
use groundswell_release::problem::Problem;
use groundswell_release::publish::Recipient;
use serde::de::DeserializeOwned;
use tokio::runtime::Runtime;

use crate::failure::{CliError, Code};
use crate::remote;

const SOCKET_VARIABLE: &str = "SWELL_SOCKET";
const LOCAL_SOCKET: &str = "data/agent.sock";
const SYSTEM_SOCKET: &str = "/var/lib/groundswell/agent.sock";
const AGENT_VARIABLE: &str = "SWELL_AGENT";
const CALLS_AT_ONCE: usize = 24;
/// How long after its start an agent may still be linking to the members.
const LINKING_TIME: Duration = Duration::from_secs(10);

/// The value of `--agent`, which every command takes.
pub static AGENT_OPTION: OnceLock<String> = OnceLock::new();

/// Selects the agent to talk to.
#[derive(Args, Clone, Debug, Default)]
pub struct SocketArgs {
    /// The agent's control socket [default: $SWELL_SOCKET, else data/agent.sock, else
    /// /var/lib/groundswell/agent.sock]
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
}

impl SocketArgs {
    pub fn of(socket: Option<PathBuf>) -> Self {
        Self { socket }
    }

    /// For an option that may stand before a subcommand or after it.
    pub fn or(&self, other: &Self) -> Self {
        Self::of(self.socket.clone().or_else(|| other.socket.clone()))
    }

    /// Logs in anew, as after ssh has ended. `None` if that fails, or the agent is behind a plain socket.
    pub(crate) fn connect_again(&self) -> Option<Client> {
        let is_socket = self.socket.is_some() || variable(SOCKET_VARIABLE).is_some();
        let of_variable =
            variable(AGENT_VARIABLE).filter(|_| !is_socket).map(|agent| agent.to_string_lossy().into_owned());
        remote::connect(&AGENT_OPTION.get().cloned().or(of_variable)?).ok()
    }

    /// The socket of the options, or else the usual one, unless another kind of agent is named.
    pub fn path(&self) -> Result<Option<PathBuf>, CliError> {
        Ok(if named_agent(self.socket.as_deref())?.is_some() {
            self.socket.clone()
        } else {
            Some(default_socket())
        })
    }

    pub fn client(&self) -> Result<Client, CliError> {
        Ok(named_agent(self.socket.as_deref())?.unwrap_or_else(|| Client::new(default_socket())))
    }

    pub fn daemon(&self) -> Result<Daemon, CliError> {
        Daemon::new(self.client()?)
    }

    /// Whether one was named, or runs on this machine.
    pub(crate) fn has_agent(&self) -> Result<bool, CliError> {
        Ok(named_agent(self.socket.as_deref())?.is_some() || default_socket().exists())
    }
}

pub(crate) fn default_socket() -> PathBuf {
    variable(SOCKET_VARIABLE).map_or_else(
        || if Path::new(LOCAL_SOCKET).exists() { LOCAL_SOCKET } else { SYSTEM_SOCKET }.into(),
        PathBuf::from,
    )
}

/// The agent of `--socket` or `--agent`.
pub(crate) fn agent_of_options(socket: Option<&Path>) -> Result<Option<Client>, CliError> {
    match (socket, AGENT_OPTION.get()) {
        (Some(_), Some(_)) => Err(CliError::new(
            Code::Usage,
            "two agents are named",
            "by --agent and by --socket",
            "for a socket on another machine write --agent ssh://HOST/PATH/agent.sock",
        )),
        (None, Some(agent)) => connect(agent).map(Some),
        (socket, None) => Ok(socket.map(Client::new)),
    }
}

/// The agent of the options, else of `$SWELL_SOCKET`, else of `$SWELL_AGENT`.
pub(crate) fn named_agent(socket: Option<&Path>) -> Result<Option<Client>, CliError> {
    match agent_of_options(socket)?.or_else(|| variable(SOCKET_VARIABLE).map(Client::new)) {
        None => agent_of_variable(),
        client => Ok(client),
    }
}

/// The agent of `$SWELL_AGENT`.
pub(crate) fn agent_of_variable() -> Result<Option<Client>, CliError> {
    variable(AGENT_VARIABLE).map(|agent| connect(&agent.to_string_lossy())).transpose()
}

/// A command logs in once, however often it asks.
fn connect(agent: &str) -> Result<Client, CliError> {
    static CONNECTED: OnceLock<Result<Client, CliError>> = OnceLock::new();
    CONNECTED.get_or_init(|| remote::connect(agent)).clone()
}

fn variable(name: &str) -> Option<std::ffi::OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// A running agent.
pub struct Daemon {
    client: Client,
    runtime: Runtime,
}

impl Daemon {
    /// Does not connect until the first request.
    pub fn at(socket: &Path) -> Result<Self, CliError> {
        Self::new(Client::new(socket))
    }

    pub fn new(client: Client) -> Result<Self, CliError> {
        Ok(Self { client, runtime: runtime()? })
    }

    pub fn run<T>(&self, work: impl AsyncFnOnce(&Client) -> T) -> T {
        self.runtime.block_on(work(&self.client))
    }

    /// Calls any member through this agent.
    pub(crate) fn call<T: DeserializeOwned>(&self, node: NodeId, call: Call) -> io::Result<T> {
        self.runtime.block_on(self.client.call(node, call))
    }

    /// The answers are in the order of `nodes`.
    pub(crate) fn call_each<T: DeserializeOwned>(
        &self,
        nodes: &[NodeId],
        call: &Call,
    ) -> Vec<(NodeId, io::Result<T>)> {
        let calls = nodes.iter().map(|node| async { (*node, self.client.call(*node, call.clone()).await) });
        self.runtime.block_on(futures::stream::iter(calls).buffered(CALLS_AT_ONCE).collect())
    }

    pub fn status(&self) -> Result<AgentStatus, CliError> {
        Ok(self.runtime.block_on(self.client.status())?)
    }

    /// For building a release. An agent that has just started gets time to learn which agents a jury runs.
    pub(crate) fn settled_status(&self) -> Result<AgentStatus, CliError> {
        let asked = Instant::now();
        loop {
            let status = self.status()?;
            let members = &status.node.members;
            let jury = Quorum::of(u32::try_from(members.len().min(JURY_MAX)).unwrap_or(u32::MAX));
            let is_young =
                crate::clock::now().abs_diff(status.started_unix_ms / 1000) < LINKING_TIME.as_secs();
            let known = members.iter().filter(|member| member.agent.is_some()).count();
            if !is_young
                || known >= members.len().min(jury.quorum as usize)
                || asked.elapsed() >= LINKING_TIME
            {
                return Ok(status);
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Makes any request of the client.
    pub(crate) fn request<T, E: Into<CliError>>(
        &self,
        request: impl AsyncFnOnce(&Client) -> Result<T, E>,
    ) -> Result<T, CliError> {
        self.runtime.block_on(request(&self.client)).map_err(Into::into)
    }

    /// The policy chain and the newest census as the agent knows them, verified.
    pub fn bundle(&self) -> Result<FleetBundle, CliError> {
        let facts = self.runtime.block_on(self.client.trust())?;
        if facts.is_empty() {
            return Err(CliError::new(
                Code::Refused,
                "the agent is in no fleet yet",
                "it waits to be admitted",
                "run `swell fleet admit`, or name a member's agent",
            ));
        }
        FleetBundle::from_facts(facts).map_err(|why| {
            CliError::new(
                Code::BadInput,
                "cannot use the agent's fleet documents",
                why,
                "check the agent's log and its fleet bundle",
            )
        })
    }

    /// Verifies the rollout that the agent reports, before a command for it is signed. See [`CommandTarget::look_up`].
    pub fn subject(
        &self,
        claimed: &RolloutStatus,
        own: Option<&FleetBundle>,
    ) -> Result<CommandTarget, CliError> {
        Ok(self.runtime.block_on(CommandTarget::look_up(&self.client, claimed, own))?)
    }

    /// Makes the agent reload its configuration.
    pub(crate) fn reload(&self) -> Result<ReloadOutcome, CliError> {
        Ok(self.runtime.block_on(self.client.reload())?)
    }

    /// Submits a signed document. Returns whether it was new to the agent.
    pub(crate) fn submit_fact(&self, fact: &SignedFact) -> Result<bool, CliError> {
        Ok(self.runtime.block_on(self.client.submit(fact))? == SubmitOutcome::Accepted)
    }

    /// Submits the policies and census that the agent lacks.
    pub(crate) fn submit_bundle(&self, bundle: &FleetBundle) -> Result<(), CliError> {
        let known = self.runtime.block_on(self.client.trust())?;
        for fact in bundle.facts() {
            if known.iter().all(|known| known.body != fact.body) {
                self.submit_fact(&fact)?;
            }
        }
        Ok(())
    }
}

/// One thread is enough, because requests are sequential.
pub fn runtime() -> Result<Runtime, CliError> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| {
        CliError::new(
            Code::Local,
            "cannot talk to the agent",
            error.to_string(),
            "check the limits on processes and open files",
        )
    })
}

impl Recipient for Daemon {
    type Error = CliError;

    fn trust(&mut self) -> Result<Vec<SignedFact>, CliError> {
        Ok(self.runtime.block_on(self.client.trust())?)
    }

    fn missing(&mut self, digests: &[Digest]) -> Result<Vec<Digest>, CliError> {
        Ok(self.runtime.block_on(self.client.missing(digests))?)
    }

    fn upload(&mut self, blob: NamedBlob, path: &Path) -> Result<(), CliError> {
        let file = std::fs::File::open(path).map_err(|error| Problem::reading(path, &error))?;
        let file = tokio::fs::File::from_std(file);
        Ok(self.runtime.block_on(self.client.put_blob(blob.digest, blob.bytes, file))?)
    }

    fn upload_many(&mut self, blobs: Vec<(Digest, Vec<u8>)>) -> Result<(), CliError> {
        Ok(self.runtime.block_on(self.client.put_blobs(blobs))?)
    }

    fn set_egress(&mut self, release: RolloutId, permille: u32, blobs: &[Digest]) -> Result<(), CliError> {
        Ok(self.runtime.block_on(self.client.set_egress(release, permille, blobs))?)
    }

    fn submit(&mut self, fact: &SignedFact) -> Result<bool, CliError> {
        self.submit_fact(fact)
    }
}
