//! Makes one release of the releases of several components.

use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::min_agent;
use groundswell_release::problem::Problem;
use groundswell_release::release_set::{Combined, ReleaseSet, combine};
use groundswell_release::review::policy_of;
use serde::Serialize;

use super::build::participants::find_left_out;
use super::fleet_documents;
use crate::catalog::audience::is_overtaken;
use crate::catalog::surroundings::Surroundings;
use crate::catalog::{Agent, file_stem, known_releases};
use crate::context::{AgentSource, Context};
use crate::daemon::Daemon;

const WHAT: &str = "cannot make the bundle";
/// A default name lists the parts if it stays this short.
const NAME_BYTES_MAX: usize = 80;

#[derive(Serialize)]
pub struct BundleReport {
    #[serde(skip)]
    pub name: String,
    pub directory: PathBuf,
    bundle: Option<Digest>,
    parts: Vec<PartReport>,
    pub needs_agent: AgentVersion,
    pub left_out: usize,
    pub notes: Vec<String>,
    pub warnings: Vec<String>,
}

#[derive(Clone, Serialize)]
pub struct PartReport {
    component: ComponentName,
    version: String,
    sequence: u64,
    rollout: RolloutId,
}

impl PartReport {
    pub fn of(release: &ReleaseDirectory) -> Self {
        let manifest = release.manifest();
        let component = manifest.component.clone();
        let version = manifest.version.clone();
        Self { component, version, sequence: manifest.order.sequence, rollout: release.rollout() }
    }
}

/// Writes an unsigned bundle. `leave_out` has the names or ids of members that do not take part.
pub fn make(
    releases: &[PathBuf],
    leave_out: &[String],
    out: Option<&Path>,
    context: &Context,
) -> Result<BundleReport, Problem> {
    let mut parts = Vec::new();
    for path in releases {
        parts.extend_from_slice(ReleaseSet::open(path)?.releases());
    }
    let daemon = context.daemon_if_any(AgentSource::SocketVariable)?;
    let fleet = fleet_documents(&context.directory, daemon.as_ref())?;
    let node = daemon.as_ref().map(Daemon::settled_status).transpose()?.map(|status| status.node);
    for release in &parts {
        policy_of(release, &fleet)?;
        if let Some(node) = &node {
            check_unpublished(release, node)?;
        }
    }

    let mut left_out = find_left_out(leave_out, &fleet, &context.directory)?;
    if let Some(node) = &node {
        let needs_agent = min_agent::for_release(parts.iter().map(|part| part.manifest().needs_agent));
        left_out.extend(node.too_old_for(needs_agent));
    }

    let out = out.map_or_else(|| default_name(&parts), Path::to_owned);
    let Combined { bundle, notes } = combine(&parts, &left_out, &out)?;
    let surroundings = Surroundings::new(&fleet, Agent::if_any(daemon.as_ref(), node.as_ref())).beside(&out);
    let first = bundle.releases()[0].manifest();
    Ok(BundleReport {
        name: bundle.name(),
        bundle: bundle.bundle().map(|bundle| bundle.id),
        parts: bundle.releases().iter().map(PartReport::of).collect(),
        needs_agent: first.needs_agent,
        left_out: first.left_out.indexes().count(),
        notes,
        warnings: surroundings.check(bundle.manifests()).iter().map(ToString::to_string).collect(),
        directory: out,
    })
}

/// Refuses a part whose sequence the fleet has seen. It gets a new manifest, and two of one sequence stop each other.
fn check_unpublished(release: &ReleaseDirectory, node: &Status) -> Result<(), Problem> {
    let manifest = release.manifest();
    if !is_overtaken(node, release.rollout(), manifest) {
        return Ok(());
    }
    let order =
        known_releases(node, &manifest.component).map(|(order, _)| order).max().unwrap_or(manifest.order);
    Err(Problem::refused(
        WHAT,
        format!(
            "{} has sequence {}, and the fleet already knows a release of {} with sequence {}",
            release.path().display(),
            manifest.order.sequence,
            manifest.component,
            order.sequence
        ),
        "leave that part out, or build it again with --agent",
    ))
}

fn default_name(parts: &[ReleaseDirectory]) -> PathBuf {
    let names: Vec<String> =
        parts.iter().map(|part| file_stem(&part.manifest().component, &part.manifest().version)).collect();
    let joined = names.join("+");
    if joined.len() <= NAME_BYTES_MAX && names.len() > 1 {
        format!("{joined}.release").into()
    } else {
        format!("{}+{}-more.release", names[0], names.len() - 1).into()
    }
}
