//! Blocking client for the local agent's control socket.

use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{RolloutId, SignedFact};
use groundswell_protocol::node::status::RolloutStatus;
use tokio::runtime::Runtime;

use super::failure::{CliError, Code};
use groundswell_agent::control::Client;
use groundswell_agent::control::api::{AgentStatus, ReloadOutcome, SubmitOutcome};
use groundswell_agent::control::command::CommandTarget;
use groundswell_release::bundle::Bundle;
use groundswell_release::directory::NamedBlob;
use groundswell_release::problem::Problem;
use groundswell_release::publish::Recipient;

const SOCKET_VARIABLE: &str = "SWELL_SOCKET";
const LOCAL_SOCKET: &str = "data/agent.sock";
const SYSTEM_SOCKET: &str = "/var/lib/groundswell/agent.sock";

/// Selects the agent to talk to.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct SocketArgs {
    /// The agent's control socket [default: $SWELL_SOCKET, else data/agent.sock, else
    /// /var/lib/groundswell/agent.sock]
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
}

impl SocketArgs {
    pub(super) fn path(&self) -> PathBuf {
        if let Some(path) = named_socket(self.socket.as_deref()) {
            return path;
        }
        let local = Path::new(LOCAL_SOCKET);
        if local.exists() { local.to_owned() } else { SYSTEM_SOCKET.into() }
    }

    pub(super) fn daemon(&self) -> Result<Daemon, CliError> {
        Daemon::at(&self.path())
    }
}

/// The socket from `--socket`, else from `$SWELL_SOCKET`.
pub(super) fn named_socket(option: Option<&Path>) -> Option<PathBuf> {
    let variable = || std::env::var_os(SOCKET_VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from);
    option.map(Path::to_owned).or_else(variable)
}

/// A running agent.
pub(super) struct Daemon {
    client: Client,
    runtime: Runtime,
}

impl Daemon {
    /// Does not connect until the first request.
    pub(super) fn at(socket: &Path) -> Result<Self, CliError> {
        Ok(Self { client: Client::new(socket), runtime: runtime()? })
    }

    pub(super) fn status(&self) -> Result<AgentStatus, CliError> {
        Ok(self.runtime.block_on(self.client.status())?)
    }

    /// Makes any request of the client.
    pub(super) fn request<T, E: Into<CliError>>(
        &self,
        request: impl AsyncFnOnce(&Client) -> Result<T, E>,
    ) -> Result<T, CliError> {
        self.runtime.block_on(request(&self.client)).map_err(Into::into)
    }

    /// The policy chain and the newest census as the agent knows them, verified.
    pub(super) fn bundle(&self) -> Result<Bundle, CliError> {
        let facts = self.runtime.block_on(self.client.trust())?;
        Bundle::from_facts(facts).map_err(|why| {
            CliError::new(
                Code::BadInput,
                "cannot use the agent's fleet documents",
                why,
                "check the agent's log and its fleet bundle",
            )
        })
    }

    /// Verifies the rollout that the agent reports, before a command for it is signed. See [`CommandTarget::look_up`].
    pub(super) fn subject(
        &self,
        claimed: &RolloutStatus,
        own: Option<&Bundle>,
    ) -> Result<CommandTarget, CliError> {
        Ok(self.runtime.block_on(CommandTarget::look_up(&self.client, claimed, own))?)
    }

    /// Makes the agent reload its configuration.
    pub(super) fn reload(&self) -> Result<ReloadOutcome, CliError> {
        Ok(self.runtime.block_on(self.client.reload())?)
    }

    /// Submits a signed document. Returns whether it was new to the agent.
    pub(super) fn submit_fact(&self, fact: &SignedFact) -> Result<bool, CliError> {
        Ok(self.runtime.block_on(self.client.submit(fact))? == SubmitOutcome::Accepted)
    }

    /// Submits the policies and census that the agent lacks.
    pub(super) fn submit_bundle(&self, bundle: &Bundle) -> Result<(), CliError> {
        let known = self.bundle()?.facts();
        for fact in bundle.facts() {
            if known.iter().all(|known| known.body != fact.body) {
                self.submit_fact(&fact)?;
            }
        }
        Ok(())
    }
}

/// One thread is enough, because requests are sequential.
fn runtime() -> Result<Runtime, CliError> {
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
