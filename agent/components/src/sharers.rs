//! Stops the containers and processes that share another component's state while that is restored.
//!
//! A restore replaces the volume's folder. A container that ran on would keep the deleted one, and lose what it writes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, Source};
use groundswell_running::service::image::volume_folder;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::jobs::Job;
use crate::record::ComponentRecord;
use crate::status::Statuses;

/// The wait must end, since two components may restore volumes that they share with each other.
const STOP_WAIT: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
#[error("{0} shares its volume, and did not stop within {STOP_WAIT:?}")]
pub struct SharerRuns(ComponentName);

/// Dropping it starts them again.
pub struct StoppedSharers {
    late: Option<ComponentName>,
    _resume: DropGuard,
}

impl StoppedSharers {
    /// Stops those that mount a part of `folders`. One that is late restarts when it can, and so gets the new folder.
    pub async fn of(owner: &ComponentName, folders: &[PathBuf], data: &Path, statuses: &Statuses) -> Self {
        let resume = CancellationToken::new();
        let mut sharers = Self { late: None, _resume: resume.clone().drop_guard() };
        for (name, definition) in other_components(owner, data, statuses) {
            if definition.state_owner() != Some(owner) && !mounts_part_of(&definition, folders, data) {
                continue;
            }
            if timeout(STOP_WAIT, stand_aside(&name, statuses, resume.clone())).await.is_err() {
                sharers.late = Some(name);
            }
        }
        sharers
    }

    /// Fails unless all have stopped.
    pub fn check(&self) -> Result<(), SharerRuns> {
        match &self.late {
            Some(name) => Err(SharerRuns(name.clone())),
            None => Ok(()),
        }
    }
}

async fn stand_aside(name: &ComponentName, statuses: &Statuses, until: CancellationToken) {
    let Some(status) = statuses.get(name) else { return };
    let jobs = status.borrow().jobs.as_ref().and_then(mpsc::WeakSender::upgrade);
    let Some(jobs) = jobs else { return };
    let (done, stopped) = oneshot::channel();
    // A task that has ended drops the job, which ends the wait.
    let _ = jobs.send(Job::StandAside { done, until }).await;
    let _ = stopped.await;
}

/// Returns the machine's components besides `own`, with their current definitions.
pub(crate) fn other_components(
    own: &ComponentName,
    data: &Path,
    statuses: &Statuses,
) -> Vec<(ComponentName, Definition)> {
    let mut others = Vec::new();
    for (name, status) in statuses.all() {
        if name == *own {
            continue;
        }
        let Some((tree, _)) = status.borrow().version.clone() else { continue };
        let Ok(record) = ComponentRecord::read(data, name.as_str()) else { continue };
        let Some(definition) = record.released(tree) else { continue };
        others.push((name, definition));
    }
    others
}

fn mounts_part_of(definition: &Definition, folders: &[PathBuf], data: &Path) -> bool {
    let Some(container) = definition.container() else { return false };
    container.volumes.iter().any(|volume| {
        let Source::Shared(owner, name) = &volume.source else { return false };
        let path = volume_folder(data, owner.as_str(), name);
        folders.iter().any(|folder| path.starts_with(folder) || folder.starts_with(&path))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn even_a_reader_stops_but_only_for_its_volume() {
        let text = "image = 'nginx:1'\ncontainer.volumes = ['shop-web/uploads:/a:ro']";
        let definition = Definition::parse(text).unwrap();
        let stops = |folder: &str| mounts_part_of(&definition, &[folder.into()], Path::new("/data"));
        assert!(stops("/data/state/shop-web"));
        assert!(stops("/data/state/shop-web/volumes/uploads/photos"));
        assert!(!stops("/data/state/shop-web/volumes/cache"));
    }
}
