//! What this machine remembers of a Compose project, in `takeovers/PROJECT.json`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use groundswell_api::takeover::{Original, Project, StateVolume};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::disk::{parent, read_json, sync_directory, write_atomic};
use groundswell_running::service::image::foreign::Container;
use groundswell_storage::access::create_private;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

const FOLDER: &str = "takeovers";
/// This much is kept in a spare file during a takeover, so that going back can be recorded on a full disk.
const SPARE_BYTES: usize = 1 << 20;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    #[serde(skip)]
    path: PathBuf,
    pub(super) attempt: Option<Attempt>,
    /// Why the last attempt failed.
    pub(super) failure: Option<String>,
    /// What must not start, since its data is with Compose again.
    pub(super) held: BTreeMap<ComponentName, Hold>,
    /// The services that may start without Compose's data for these volumes.
    pub(super) declined: BTreeMap<ComponentName, Vec<StateVolume>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Hold {
    AllVersions,
    /// The service ran here before, and only this version has the volume.
    Version(Digest),
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Attempt {
    pub(super) phase: Phase,
    /// The services that take part.
    pub(super) project: Project,
    /// Those of them that did not run here before.
    pub(super) newcomers: BTreeSet<ComponentName>,
    pub(super) originals: Vec<Original>,
    /// The old containers as they were before the stop, in the order in which they start.
    pub(super) containers: Vec<Container>,
    /// The versions whose trials have begun on the copies.
    pub(super) tried: BTreeMap<ComponentName, Digest>,
    /// Since when all services have run.
    pub(super) all_run_unix_ms: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Phase {
    /// The old containers serve until a release comes.
    Ordered,
    /// They are stopped, and the copies completed.
    Stopping,
    /// The copies move into the components' state.
    Placing,
    Trying,
    /// The new services stop, their data is set aside, and the old containers start.
    Returning,
}

impl Attempt {
    pub(super) fn includes(&self, component: &ComponentName) -> bool {
        self.project.services.iter().any(|service| service.component == *component)
    }
}

/// Returns the lock of whoever changes a project's record.
pub(super) fn turn(data: &Path, project: &str) -> Arc<Mutex<()>> {
    static TURNS: parking_lot::Mutex<BTreeMap<PathBuf, Arc<Mutex<()>>>> =
        parking_lot::Mutex::new(BTreeMap::new());
    let mut turns = TURNS.lock();
    Arc::clone(turns.entry(data.join(project)).or_default())
}

/// Returns the projects that have a record.
pub(super) fn projects(data: &Path) -> Vec<String> {
    let entries = fs::read_dir(data.join(FOLDER)).into_iter().flatten().flatten();
    entries.filter_map(|entry| Some(entry.file_name().to_str()?.strip_suffix(".json")?.to_owned())).collect()
}

/// Refuses a name from a call or a release that would lead out of its folder.
pub(super) fn check_name(name: &str) -> io::Result<()> {
    if matches!(name, "" | "." | "..") || name.contains('/') {
        return Err(io::Error::other(format!("{name:?} is no name of a project or a volume")));
    }
    Ok(())
}

impl Record {
    pub(super) fn read(data: &Path, project: &str) -> io::Result<Self> {
        check_name(project)?;
        let path = data.join(FOLDER).join(format!("{project}.json"));
        let record: Self = read_json(&path).map_err(io::Error::other)?.unwrap_or_default();
        Ok(Self { path, ..record })
    }

    pub(super) fn phase(&self) -> Option<Phase> {
        self.attempt.as_ref().map(|attempt| attempt.phase)
    }

    pub(super) fn phase_of(&self, component: &ComponentName) -> Option<Phase> {
        let attempt = self.attempt.as_ref()?;
        attempt.includes(component).then_some(attempt.phase)
    }

    /// Whether an order to copy data waits for one of these services.
    pub(super) fn is_to_copy_for(&self, project: &Project) -> bool {
        let has_originals = self.attempt.as_ref().is_some_and(|attempt| !attempt.originals.is_empty());
        has_originals
            && project
                .services
                .iter()
                .any(|service| self.phase_of(&service.component) == Some(Phase::Ordered))
    }

    pub(super) fn holds(&self, component: &ComponentName, tree: Digest) -> bool {
        self.held.get(component).is_some_and(|hold| [Hold::AllVersions, Hold::Version(tree)].contains(hold))
    }

    pub(super) fn why_held(&self) -> &str {
        self.failure.as_deref().unwrap_or("an earlier takeover failed")
    }

    pub(super) async fn enter(&mut self, phase: Phase, attempt: &Attempt) -> io::Result<()> {
        self.attempt = Some(Attempt { phase, ..attempt.clone() });
        self.save().await
    }

    pub(super) async fn save(&self) -> io::Result<()> {
        let path = self.path.clone();
        let json = serde_json::to_vec(self)?;
        let phase = self.phase();
        let write = move || -> io::Result<()> {
            create_private(parent(&path))?;
            sync_directory(parent(parent(&path)))?;
            let spare = path.with_extension("spare");
            if phase == Some(Phase::Ordered) {
                fs::write(&spare, vec![1_u8; SPARE_BYTES])?;
            } else if matches!(phase, None | Some(Phase::Returning)) && spare.exists() {
                fs::remove_file(&spare)?;
            }
            write_atomic(&path, &json, 0o600).map_err(io::Error::other)
        };
        tokio::task::spawn_blocking(write).await?
    }
}
