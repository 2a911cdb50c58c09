//! Looks after a component's state between jobs: stops a service whose data is no longer its own, sets aside what a
//! successor lacks, and keeps the history from filling the disk.

use std::time::Duration;

use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::state::Claim;
use groundswell_protocol::state::ownership::Files;
use groundswell_running::service::Folders;
use groundswell_state::dataset::DatasetRecord;
use groundswell_state::snapshots::{Limits, Reason, SetAside, Snapshot, SnapshotError, Snapshots};
use tokio::time::Instant;

use crate::error::{WorkError, blocking};
use crate::installation::Installation;
use crate::lifecycle::Lifecycle;
use crate::version::state_folders_of;

const LOOK_EVERY: Duration = Duration::from_secs(15);
/// How long the state may be compared with the snapshot that its successor began from.
const COMPARISON_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct StateWatch {
    due: Option<Instant>,
    /// What the fleet's revision was at the last look.
    revision: u64,
    /// The status says that the data is another environment's, although nothing wants to use it.
    shows_stranded: bool,
}

impl StateWatch {
    /// Makes the next call look, since a job may have changed the state.
    pub(crate) fn look_soon(&mut self) {
        self.due = None;
    }

    pub(crate) async fn look_if_due(&mut self, component: &mut Lifecycle) {
        let Some(revision) = component.installed().fleet_revision() else { return };
        let awaits_operator = !component.installed().outbox().status().set_aside.is_empty();
        if !awaits_operator && revision == self.revision && self.due.is_some_and(|due| Instant::now() < due) {
            return;
        }
        self.revision = revision;
        self.due = Some(Instant::now() + LOOK_EVERY);

        look_for_data(component.installed()).await;
        component.stop_if_held().await;
        let is_running = component.processes().supervisor().current().is_some();
        let installed = component.installed_mut();
        if !is_running && let Err(error) = set_aside_if_superseded(installed).await {
            installed.outbox().show_activity(format!("its superseded data is not saved yet: {error}"));
        }
        self.show_stranded(installed).await;
        if !self.shows_stranded {
            forget_hold_if_gone(installed).await;
        }
        tidy(installed).await;
    }

    /// Reports the data that a move to another environment has left here. With a version, the state's gate does that.
    async fn show_stranded(&mut self, installed: &Installation) {
        if installed.current().is_some() {
            self.shows_stranded = false;
            return;
        }
        let Ok(custody) = installed.custody(Vec::new()).await else { return };
        let Ok(stranded) = custody.describe_stranded().await else { return };
        if stranded.is_some() || self.shows_stranded {
            self.shows_stranded = stranded.is_some();
            installed.outbox().set_held(stranded);
        }
    }
}

/// Shows whether the current version's data is gone or replaced. It needs neither a lease nor the fleet.
pub(crate) async fn look_for_data(installed: &Installation) {
    let mut is_lost = false;
    if has_dataset(installed)
        && let Some(definition) = installed.current().map(|tree| installed.definition_of(tree))
        && definition.state.is_some()
    {
        let root = Folders::of(installed.data(), installed.name()).state;
        let directories = installed.directories(state_folders_of(&definition, &root));
        let data = installed.data().to_owned();
        let name = installed.config().name.clone();
        let inspected = blocking(move || {
            let record = DatasetRecord::read(&data, &name).unwrap_or_default();
            record.is_in_force() && record.inspect(&directories) != Files::Recorded
        });
        is_lost = inspected.await.unwrap_or(false);
    }
    installed.outbox().show(|status| &mut status.has_lost_data, Some(is_lost));
}

fn has_dataset(installed: &Installation) -> bool {
    !DatasetRecord::is_absent(installed.data(), &installed.config().name)
}

/// What has become of data that another machine has taken over.
enum Superseded {
    /// That machine, or an earlier snapshot, has all of it.
    Complete,
    SetAside(u64),
    /// Its disk may return with writes that the other machine lacks.
    Missing,
}

/// Saves the data once another machine has taken it over, unless that has all of it.
async fn set_aside_if_superseded(installed: &mut Installation) -> Result<(), WorkError> {
    if !has_dataset(installed) {
        return Ok(());
    }
    let custody = installed.custody(Vec::new()).await?;
    let Some((record, successor)) = custody.find_successor().await? else { return Ok(()) };
    let snapshots = custody.snapshots.clone();
    let default_directories = custody.directories.clone();
    let saved = blocking(move || -> Result<Superseded, SnapshotError> {
        let mut own = snapshots.list()?;
        own.retain(|snapshot| !snapshot.is_temporary());
        if has_all_writes(&successor, &record, &own, &snapshots) {
            return Ok(Superseded::Complete);
        }
        let newest = own.last();
        let directories = match newest.and_then(|newest| snapshots.folders_of(newest.id).ok()) {
            Some(folders) => default_directories.with_folders(folders),
            None => default_directories,
        };
        if record.inspect(&directories) == Files::Empty {
            return Ok(Superseded::Missing);
        }
        let mut draft = snapshots.draft(
            directories.folders(),
            newest.map_or("none", |newest| &newest.version),
            Reason::BeforeRestore,
        )?;
        draft.set_aside(Some(SetAside::Superseded));
        let limits = Limits { spares_disk: true, ..Limits::default() };
        draft.capture(&limits)?;
        let snapshot = draft.finish(&limits)?;
        Ok(if snapshot.set_aside.is_some() {
            Superseded::SetAside(snapshot.id)
        } else {
            Superseded::Complete
        })
    });
    match saved.await?? {
        Superseded::Missing => return Ok(()),
        Superseded::Complete => {}
        Superseded::SetAside(id) => {
            let what =
                format!("another machine has taken its data over; what that lacks is in snapshot {id}");
            installed.note(ServiceStep::Snapshot, what).await;
        }
    }
    Ok(custody.note_settled().await?)
}

fn has_all_writes(
    successor: &Claim,
    record: &DatasetRecord,
    own: &[Snapshot],
    snapshots: &Snapshots,
) -> bool {
    let position = record.holding.claim.as_ref().map(|claim| claim.position);
    // A copy in the plain format does not say which snapshot it is of.
    if successor.is_purged
        || (record.is_saved_whole && (successor.began_from.is_none() || successor.began_from >= position))
    {
        return true;
    }
    let taken =
        own.iter().rfind(|snapshot| snapshot.position.is_some() && snapshot.position == successor.began_from);
    taken.is_some_and(|taken| snapshots.is_unchanged_since(taken.id, COMPARISON_MAX).unwrap_or(false))
}

/// A release that was held back leaves no version, so nothing else would withdraw the message.
async fn forget_hold_if_gone(installed: &Installation) {
    let is_held = installed.outbox().status().held.is_some();
    if !is_held || installed.current().is_some() {
        return;
    }
    let Ok(custody) = installed.custody(Vec::new()).await else { return };
    let Ok(view) = custody.fleet.view(&custody.component).await else { return };
    if view.placed.is_some_and(|placed| !placed.contains(&view.me)) {
        installed.outbox().set_held(None);
    }
}

/// Removes the snapshots that are due, and returns the others.
async fn thin_snapshots(installed: &Installation) -> Option<Vec<Snapshot>> {
    if Snapshots::are_absent(installed.data(), installed.name()) {
        return Some(Vec::new());
    }
    let snapshots = installed.snapshots();
    let started_unix_ms = installed.started_unix_ms();
    let listed = blocking(move || {
        if let Err(error) = snapshots.tidy(started_unix_ms) {
            tracing::warn!("Old snapshots were not removed: {error}.");
        }
        snapshots.list()
    });
    listed.await.ok()?.ok()
}

async fn tidy(installed: &Installation) {
    let Some(all) = thin_snapshots(installed).await else { return };
    // What an operator's own command has replaced was reported by that command.
    let unasked = |snapshot: &Snapshot| {
        Some((snapshot.id, snapshot.set_aside.filter(|why| *why != SetAside::Replaced)?))
    };
    installed.outbox().show(|status| &mut status.set_aside, all.iter().filter_map(unasked).collect());
    let newest = all.last().filter(|_| installed.current().is_some());
    installed.outbox().show(|status| &mut status.state_bytes, newest.map_or(0, |snapshot| snapshot.bytes));
}
