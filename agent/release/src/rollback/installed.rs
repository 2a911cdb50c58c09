//! The way back from the first release of the agent, to the program that is installed on each machine.
//!
//! An agent passes a release only if its launcher has started it from that release's files. So the way back is a release
//! too, whose `swell` only stands in for the installed program. Every agent that updates itself can take it, and a later
//! package takes effect under it.

use std::fs;
use std::sync::Arc;

use groundswell_delta::{ChunkRef, Entry, EntryKind, Tree, TreePath};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::manifest::{Changes, Manifest, ReleaseOrder, Select};
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::version::AgentVersion;

use super::PastRelease;
use crate::build::write_file;
use crate::directory::ReleasePaths;
use crate::problem::Problem;

/// A script whose interpreter is the program that starts it. That is the launcher, and so the installed program.
///
/// A shell would be plainer, but the container image has none. The kernel puts the script's path before the agent's
/// arguments, where `--passphrase-file` takes it up: `swell agent` accepts that option, and never reads the file.
///
/// Signed releases hold these bytes, and are recognised by them. They must not change, and must keep working.
pub const STAND_IN: &str = "#!/proc/self/exe --passphrase-file\n";
/// The component that updates the agent.
pub const COMPONENT: &str = "swell";
/// The version that such a release shows.
pub const VERSION: &str = "installed";

/// Returns the digest of the tree that holds the stand-in.
pub fn tree() -> Digest {
    Digest::of(&index())
}

fn index() -> Vec<u8> {
    let digest = blake3::hash(STAND_IN.as_bytes());
    let chunk = ChunkRef { digest, bytes: u32::try_from(STAND_IN.len()).expect("BUG: it is one line") };
    let kind = EntryKind::File { executable: true, bytes: chunk.bytes.into(), digest, chunks: vec![chunk] };
    let path = TreePath::new("swell").expect("BUG: a plain name is a path");
    Tree::new(vec![Entry { path, kind, private: None }]).expect("BUG: one file is a tree").encode()
}

/// Describes the installed program as a release that came before all others. It gets the pace of `model`, a real release
/// of the agent, but neither its probes nor its rules, which may need that one's files.
pub(super) fn as_release(model: &PastRelease) -> PastRelease {
    let plan = Plan { probes: Vec::new(), rules: Vec::new(), objective: None, ..model.manifest.plan.clone() };
    let manifest = Manifest {
        version: VERSION.to_owned(),
        order: ReleaseOrder { epoch: 0, sequence: 0 },
        tree: tree(),
        index_bytes: index().len() as u64,
        bytes: STAND_IN.len() as u64,
        builds: None,
        earlier_deltas: Vec::new(),
        whole_files: Vec::new(),
        requires: Vec::new(),
        select: Select::default(),
        plan,
        note: String::new(),
        needs_agent: AgentVersion::FIRST,
        definition: None,
        rolls_back: false,
        uses: Vec::new(),
        bundle: None,
        removes: false,
        confines_to: Vec::new(),
        placement: None,
        changes: Changes::Nothing,
        ..Manifest::clone(&model.manifest)
    };
    PastRelease {
        rollout: RolloutId(manifest.tree),
        manifest: Arc::new(manifest),
        completed: true,
        has_files: true,
        ..model.clone()
    }
}

/// Writes the stand-in's blobs into a release's directory, since no machine may have them yet.
pub(super) fn write_blobs(paths: &ReleasePaths<'_>) -> Result<(), Problem> {
    fs::create_dir(paths.blobs()).map_err(|error| Problem::writing(&paths.blobs(), &error))?;
    for blob in [index().as_slice(), STAND_IN.as_bytes()] {
        write_file(&paths.blob(&Digest::of(blob)), blob)?;
    }
    Ok(())
}
