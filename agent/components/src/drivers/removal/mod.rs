//! A component that is taken off the machine. Its removal is a version that runs nothing, so it can be rolled back.

use std::io;

use async_trait::async_trait;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::{Definition, Installs, Removed};
use groundswell_running::service::Folders;

use super::{Driver, Flow, Observer, Site};
use crate::error::blocking;
use crate::status::Remarks;

pub(super) struct Removal;

#[async_trait]
impl Driver for Removal {
    fn handles(&self, definition: &Definition) -> bool {
        definition.is_removal()
    }

    /// Only now, since a rollout that is stopped must find the state as it was.
    async fn confirm(&mut self, site: &mut Site<'_>, tree: Digest) -> Flow {
        let installed = site.installed();
        let is_due = installed.definition_of(tree).installs == Installs::Removal(Removed::Purge)
            && installed.current() == Some(tree)
            && installed.record().version(tree).is_some_and(|version| !version.confirmed);
        if is_due {
            let folders = Folders::of(installed.data(), installed.name());
            let snapshots = installed.snapshots();
            let purge = move || {
                for folder in
                    [folders.state, folders.cache, folders.logs].iter().filter(|folder| folder.exists())
                {
                    std::fs::remove_dir_all(folder)?;
                }
                let all = snapshots.list().map_err(io::Error::other)?;
                all.iter().try_for_each(|snapshot| snapshots.remove(snapshot.id)).map_err(io::Error::other)
            };
            match blocking(purge).await.map_err(io::Error::other).flatten() {
                Ok(()) => {
                    site.note(ServiceStep::Command, "its state and snapshots were deleted".to_owned()).await;
                }
                Err(error) => site.warn(format!("its state was not deleted: {error}")).await,
            }
        }
        Flow::Continue
    }
}

impl Observer for Removal {
    fn remark(&self, site: &Site<'_>, remarks: &mut Remarks) {
        if site.running_current().is_some_and(|version| version.definition.is_removal()) {
            remarks.hint =
                Some(format!("it was removed; `swell rollback {}` brings it back", site.installed().name()));
        }
    }
}
