//! What an agent needs before its parts can start: its data folder, identity and sockets, and the core as it last was.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use groundswell_components::flags;
use groundswell_config::logging::LogSetupError;
use groundswell_config::{Config, ConfigError};
use groundswell_network::joining::identity::set_aside_if_cloned;
use groundswell_network::link::LinkError;
use groundswell_protocol::facts::SignedFact;
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::node::{self, Entropy, Node, Record};
use groundswell_protocol::recording::Head;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::keys;
use groundswell_release::problem::Problem;
use groundswell_storage::join_record::JoinRecord;
use groundswell_storage::slots::SlotError;
use groundswell_storage::store::blobs::StoreError;
use groundswell_storage::store::journal::{Journal, JournalError};
use groundswell_storage::{access, reserve};

use crate::control::server::{BindError, Server};
use crate::discovery::DnsListener;
use crate::membership::Membership;

/// Why an agent cannot start, or had to end.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Logs(#[from] LogSetupError),
    /// The fleet bundle, or the node's key.
    #[error("{}: {}", .0.what, .0.why)]
    Documents(Problem),
    /// The journal belongs to another fleet.
    #[error(
        "{data} belongs to the fleet {held}, the bundle to the fleet {named}: give this agent a data directory of its own"
    )]
    OtherFleet {
        data: PathBuf,
        /// The data directory's fleet.
        held: String,
        /// The fleet of the bundle.
        named: String,
    },
    #[error("{bundle} belongs to fleet {named}, which is not the `fleet_id` of the configuration")]
    OtherBundle {
        bundle: PathBuf,
        /// The bundle's fleet.
        named: String,
    },
    #[error("the data directory {path} cannot be used: {source}")]
    Data { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// A newer agent has used this data directory.
    #[error(
        "the journal holds records that agent {writer} wrote and this one, {own}, does not understand: run agent {writer} or a later one (nothing was changed)",
        own = AgentVersion::OWN
    )]
    LaterAgent { writer: AgentVersion },
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Slots(#[from] SlotError),
    #[error(transparent)]
    Link(#[from] LinkError),
    /// The control API's socket or the metrics' address.
    #[error(transparent)]
    Control(#[from] BindError),
    #[error("cannot record to {path}: {source}")]
    Recording { path: PathBuf, source: io::Error },
    #[error("{what}: {source}")]
    System { what: &'static str, source: io::Error },
}

impl From<Problem> for AgentError {
    fn from(problem: Problem) -> Self {
        Self::Documents(problem)
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct AgentOptions<'a> {
    /// A new file, or a directory, for a recording of the core.
    pub record: Option<&'a Path>,
    /// A launcher has started this agent.
    pub launched: bool,
    /// It fetches and builds releases and snapshots, but starts no program and replaces no state.
    pub drill: bool,
}

/// Returns the conversion of an error of the system, for `map_err`.
pub(crate) fn system_error(what: &'static str) -> impl FnOnce(io::Error) -> AgentError {
    move |source| AgentError::System { what, source }
}

/// The sockets on which the agent serves programs of this machine.
pub(crate) struct Listeners {
    pub(crate) control: Server,
    pub(crate) flags: Option<std::net::TcpListener>,
    pub(crate) dns: Option<DnsListener>,
}

impl Listeners {
    async fn bind(config: &Config, options: AgentOptions<'_>) -> Result<Self, BindError> {
        let control = bind_control(config).await?;
        let flags = match config.flags {
            Some(address) => {
                Some(flags::server::bind(address).map_err(|error| BindError::Flags(address, error))?)
            }
            None => None,
        };
        let dns = match config.dns {
            Some(setting) if !options.drill => DnsListener::bind(setting).await?,
            _ => None,
        };
        Ok(Self { control, flags, dns })
    }
}

/// A socket needs a new inode at each start, which a full disk may not have.
async fn bind_control(config: &Config) -> Result<Server, BindError> {
    loop {
        let bound = Server::bind(&config.socket, config.metrics).await;
        let Err(BindError::Local { error, .. }) = &bound else { return bound };
        let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        if !is_full || !config.socket.starts_with(&config.data) || !reserve::free_inode(&config.data) {
            return bound;
        }
    }
}

/// What the agent has found in its data folder.
pub(crate) struct Restored {
    pub(crate) node: Node,
    /// All that `node` was made from, as a recording begins with it.
    pub(crate) head: Head,
    pub(crate) membership: Arc<Membership>,
    pub(crate) journal: Journal,
}

/// Prepares the data folder, binds the sockets, and restores the core.
pub(crate) async fn open(
    config: &Config,
    options: AgentOptions<'_>,
) -> Result<(Restored, Listeners), AgentError> {
    let join = JoinRecord::read(&config.data)?;
    let (fleet, documents) = first_documents(config, join.as_ref())?;
    prepare_data(config, fleet)?;
    let key = identity(config, join.is_some())?;

    // Bind first: this gives the clearest error to a second agent on the same data directory.
    let listeners = Listeners::bind(config, options).await?;
    let journal = Journal::open(&config.data.join("journal"))?;
    let (node, head) = restore(config, fleet, documents, &key, &journal)?;

    groundswell_secrets::mask::restore(&config.data, &key);
    groundswell_secrets::mask::follow_files(config.secret_files());
    let membership = Arc::new(Membership::new(config, key, join, node.trust_facts()));
    Ok((Restored { node, head, membership, journal }, listeners))
}

/// Returns the fleet that this machine belongs to, and the documents of its bundle.
fn first_documents(
    config: &Config,
    join: Option<&JoinRecord>,
) -> Result<(FleetId, Vec<SignedFact>), Problem> {
    let has_bundle = config.fleet.exists();
    // A machine that came with a token needs no bundle: its peers have the documents, and later its journal.
    if !has_bundle && let Some(join) = join {
        return Ok((join.token.invitation.fleet, Vec::new()));
    }
    let (bundle, for_later_agents) = match FleetBundle::read_supported(&config.fleet) {
        Ok(read) => read,
        Err(problem) if has_bundle => return Err(problem),
        Err(problem) => {
            let todo = "run `swell join TOKEN`, or copy the fleet's bundle there".to_owned();
            return Err(Problem { todo, ..problem });
        }
    };

    let mut documents = bundle.facts();
    // The inventory says which members are devices.
    if let Some((_, inventory)) = bundle.inventory() {
        documents.push(inventory.signed.clone());
    }
    documents.extend(for_later_agents);
    Ok((bundle.fleet(), documents))
}

/// Reads this node's key, or makes one.
fn identity(config: &Config, has_token: bool) -> Result<KeyPair, Problem> {
    if has_token && let Some(aside) = set_aside_if_cloned(&config.data)? {
        tracing::warn!(
            "This machine is a clone, and gets a key of its own. If it was only moved, rename {} to identity.key.",
            aside.display()
        );
    }
    let (key, is_new) = keys::read_or_make(&config.data.join("identity.key"))?;
    if is_new {
        let verb = if has_token { "admit" } else { "enrol" };
        tracing::info!(node = %key.public(), "This node has a new identity: {verb} it.");
    }
    Ok(key)
}

/// Creates the data directory and checks that it belongs to this fleet.
fn prepare_data(config: &Config, fleet: FleetId) -> Result<(), AgentError> {
    if config.fleet_id.is_some_and(|wanted| wanted != fleet) {
        return Err(AgentError::OtherBundle { bundle: config.fleet.clone(), named: fleet.0.to_string() });
    }
    let failed = |source| AgentError::Data { path: config.data.clone(), source };
    access::ensure_data_folder(&config.data).map_err(failed)?;
    let mark = config.data.join("fleet");
    let named = fleet.0.to_string();
    match fs::read_to_string(&mark) {
        Ok(held) if held.trim() == named => Ok(()),
        Ok(held) if !held.trim().is_empty() => {
            Err(AgentError::OtherFleet { data: config.data.clone(), held: held.trim().to_owned(), named })
        }
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(error)),
        _ => {
            groundswell_release::disk::write_atomic(&mark, named.as_bytes(), 0o644)?;
            tracing::info!(
                "This machine belongs to fleet {named} from now on, and trusts what its keys sign."
            );
            Ok(())
        }
    }
}

/// Restores the node from the journal and the bundle. Also returns the header for a recording.
fn restore(
    config: &Config,
    fleet: FleetId,
    documents: Vec<SignedFact>,
    key: &KeyPair,
    journal: &Journal,
) -> Result<(Node, Head), AgentError> {
    let mut records = Vec::new();
    for (_, value) in journal.read_all()? {
        // The checksums match, so an undecodable record is from a newer agent. Continuing would overwrite it.
        let record = Record::decode(&value)
            .map_err(|_| journal.latest_writer().map_or_else(AgentError::from, newer_agent_error))?;
        records.push(record);
    }
    journal.record_writer(version_number(AgentVersion::OWN))?;
    // The core reports facts that need a newer agent.
    records.extend(documents.into_iter().map(Record::Fact));

    let mut entropy = [0; 32];
    getrandom::fill(&mut entropy).map_err(|error| AgentError::System {
        what: "cannot get random bytes from the system",
        source: io::Error::other(error.to_string()),
    })?;

    let mut components = config.component_names();
    // With `allow`, the machine also has components that its configuration does not name.
    if config.allow.is_some() {
        components.extend(records.iter().filter_map(|record| match record {
            Record::Installed { component, .. } => Some(component.clone()),
            _ => None,
        }));
    }

    let head = Head {
        fleet,
        node: key.public(),
        components: components.iter().cloned().collect(),
        program: env!("CARGO_PKG_VERSION").to_owned(),
        origin_unix_ms: 0,
        entropy,
        restored: records.clone(),
    };
    let config = node::Config { fleet, key: key.clone(), components };
    Ok((Node::new(config, records, Entropy(entropy)), head))
}

/// Encodes a version for the journal, preserving order.
fn version_number(version: AgentVersion) -> u64 {
    [version.major, version.minor, version.patch]
        .into_iter()
        .fold(0, |number, part| number << 16 | u64::from(part))
}

fn newer_agent_error(writer: u64) -> AgentError {
    let part = |index: u32| u16::try_from(writer >> (16 * index) & 0xFFFF).unwrap_or(u16::MAX);
    AgentError::LaterAgent { writer: AgentVersion::new(part(2), part(1), part(0)) }
}
