//! The driver that takes a component off the machine. A removal is a version that runs nothing, so it can be rolled back.

use std::io;

use async_trait::async_trait;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::{Definition, Installs, Removed};
use groundswell_running::service::Folders;

use super::{Driver, Flow, Observer, Site};
use crate::error::blocking;
use crate::installation::Installation;
use crate::status::Remarks;

pub(super) struct Removal;

#[async_trait]
impl Driver for Removal {
    fn handles(&self, definition: &Definition) -> bool {
        definition.is_removal()
    }

    /// Purges the state if the removal asks for that: only now, since a stopped rollout must find the state as it was.
    async fn confirm(&mut self, site: &mut Site<'_>, tree: Digest) -> Flow {
        let installed = site.installed();
        let is_due = installed.definition_of(tree).installs == Installs::Removal(Removed::Purge)
            && installed.current() == Some(tree)
            && installed.record().version(tree).is_some_and(|version| !version.confirmed);
        if !is_due {
            return Flow::Continue;
        }

        match purge(installed).await {
            Ok(()) => {
                site.note(ServiceStep::Command, "its state and snapshots were deleted".to_owned()).await;
            }
            Err(error) => site.warn(format!("its state was not deleted: {error}")).await,
        }
        Flow::Continue
    }
}

/// Deletes the component's state, cache, logs and snapshots.
async fn purge(installed: &Installation) -> io::Result<()> {
    // A machine that has moved also takes the removals of its new environment.
    if let Some(why) = installed.custody(Vec::new()).await?.describe_stranded().await? {
        return Err(io::Error::other(why));
    }
    let folders = Folders::of(installed.data(), installed.name());
    let snapshots = installed.snapshots();
    let delete = move || {
        for folder in [folders.state, folders.cache, folders.logs] {
            if folder.exists() {
                std::fs::remove_dir_all(folder)?;
            }
        }
        for snapshot in snapshots.list().map_err(io::Error::other)? {
            snapshots.remove(snapshot.id).map_err(io::Error::other)?;
        }
        snapshots.abandon_restore().map_err(io::Error::other)
    };
    blocking(delete).await.map_err(io::Error::other)??;
    installed.custody(Vec::new()).await?.note_purge().await
}

impl Observer for Removal {
    fn remark(&self, site: &Site<'_>, remarks: &mut Remarks) {
        let Some(version) = site.running_current() else { return };
        if !version.definition.is_removal() {
            return;
        }
        remarks.hint = Some(match &version.definition.application {
            // Taken back alone, it would run another version than its application.
            Some(application) => {
                format!("it was removed, and returns with a version of {application} that has it")
            }
            None => format!("it was removed; `swell rollback {}` brings it back", site.installed().name()),
        });
    }
}
