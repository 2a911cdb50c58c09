//! An in-process publisher: builds a release, signs it and publishes it to an agent.

use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_api::Client;
use groundswell_api::messages::SubmitOutcome;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{RolloutId, SignedFact};
use groundswell_protocol::time::UnixSeconds;
use groundswell_protocol::trust::manifest::{ComponentKind, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::build::{BuildRequest, build};
use groundswell_release::directory::{NamedBlob, ReleaseDirectory};
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::keys;
use groundswell_release::problem::Problem;
use groundswell_release::publish::{PublishSummary, Recipient, publish};
use groundswell_release::sign::sign;
use groundswell_units::clock::unix_time;
use tokio::runtime::Handle;

/// How long documents of a fleet on loopback are valid.
const VALID_FOR: Duration = Duration::from_secs(24 * 3600);

/// The inputs for building a release.
#[derive(Clone, Debug)]
pub struct Draft {
    pub component: ComponentName,
    pub kind: ComponentKind,
    /// Human-readable version.
    pub version: String,
    /// The directory to release.
    pub tree: PathBuf,
    /// Earlier releases to make deltas from.
    pub from: Vec<PathBuf>,
    /// Position in the component's release order.
    pub sequence: u64,
    pub plan: Plan,
    /// Minimum agent version.
    pub needs_agent: AgentVersion,
    /// The release directory to create.
    pub out: PathBuf,
}

/// Expiry time for a document created now.
pub fn valid_until() -> UnixSeconds {
    (unix_time() + VALID_FOR).as_secs()
}

/// Builds a release and signs it with the fleet directory's release key. Blocks.
pub fn build_and_sign(fleet: &FleetDirectory, draft: &Draft) -> Result<ReleaseDirectory, Problem> {
    let mut release = build_unsigned(fleet, draft)?;
    let key = keys::read(&fleet.key_path(RoleName::Release, 1))?;
    sign(&mut release, &fleet.read_bundle()?, &[key])?;
    Ok(release)
}

/// Builds a release without a signature. Blocks.
pub fn build_unsigned(fleet: &FleetDirectory, draft: &Draft) -> Result<ReleaseDirectory, Problem> {
    let bundle = fleet.read_bundle()?;
    let request = BuildRequest {
        platform: "",
        other_trees: &[],
        withheld: &[],
        from_by_platform: &[],
        scratch_trees: &[],
        same_files: None,
        fleet: &bundle,
        component: draft.component.clone(),
        kind: draft.kind,
        version: draft.version.clone(),
        tree: &draft.tree,
        from: &draft.from,
        sequence: Some(draft.sequence),
        known_sequence: None,
        requires: Vec::new(),
        select: Select::default(),
        plan: draft.plan.clone(),
        needs_agent: draft.needs_agent,
        left_out: &[],
        with_clients: &[],
        tracked: &[],
        placement: None,
        definition: None,
        expires: valid_until(),
        note: String::new(),
        delta_times: [Duration::MAX; 2],
        out: &draft.out,
    };
    Ok(build(&request, &|_| {})?.release)
}

/// Publishes `release` to an agent. The publisher is not needed afterwards.
pub async fn publish_to_agent(
    release: &ReleaseDirectory,
    client: &Client,
) -> Result<PublishSummary, Problem> {
    let mut recipient = BlockingClient { client: client.clone(), runtime: Handle::current() };
    let release = release.clone();
    blocking(move || publish(&release, &mut recipient, None, &|_, _| {})).await
}

/// Runs `work` on the blocking thread pool. A panic becomes a `Problem`.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    match tokio::task::spawn_blocking(work).await {
        Ok(outcome) => outcome,
        Err(panic) => Err(Problem::local(
            "work in the background ended early",
            format!("BUG: {panic}"),
            "report this, with the output",
        )),
    }
}

/// Adapts the async control client to [`Recipient`]. Use it only on a thread that may block.
struct BlockingClient {
    client: Client,
    runtime: Handle,
}

impl Recipient for BlockingClient {
    type Error = Problem;

    fn trust(&mut self) -> Result<Vec<SignedFact>, Problem> {
        self.runtime.block_on(self.client.trust()).map_err(Problem::from)
    }

    fn missing(&mut self, digests: &[Digest]) -> Result<Vec<Digest>, Problem> {
        self.runtime.block_on(self.client.missing(digests)).map_err(Problem::from)
    }

    fn upload(&mut self, blob: NamedBlob, path: &Path) -> Result<(), Problem> {
        let file = std::fs::File::open(path).map_err(|error| Problem::reading(path, &error))?;
        let upload = self.client.put_blob(blob.digest, blob.bytes, tokio::fs::File::from_std(file));
        self.runtime.block_on(upload).map_err(Problem::from)
    }

    fn upload_many(&mut self, blobs: Vec<(Digest, Vec<u8>)>) -> Result<(), Problem> {
        self.runtime.block_on(self.client.put_blobs(blobs)).map_err(Problem::from)
    }

    fn set_egress(&mut self, release: RolloutId, permille: u32, blobs: &[Digest]) -> Result<(), Problem> {
        self.runtime.block_on(self.client.set_egress(release, permille, blobs)).map_err(Problem::from)
    }

    fn submit(&mut self, fact: &SignedFact) -> Result<bool, Problem> {
        let verdict = self.runtime.block_on(self.client.submit(fact))?;
        Ok(verdict == SubmitOutcome::Accepted)
    }
}
