//! Saves a component's state before a migration that may change it: its own, or that of one of its clients.

use groundswell_api::snapshots::Migration;
use groundswell_state::snapshots::Reason;

use crate::error::WorkError;
use crate::lifecycle::Lifecycle;
use crate::live_snapshot::Wanted;
use crate::version::Version;

/// Saves the state before the migration of `version`, which has been admitted to it.
pub(crate) async fn save_own(
    component: &mut Lifecycle,
    version: &Version,
    migration: Migration,
) -> Result<(), WorkError> {
    let was_started = is_started(component);
    let saved = component.state().save_for_own_migration(version, migration).await;
    if was_started && !is_started(component) {
        start_again(component).await;
        // The start of a version without `[state]` withdraws the admission.
        component.check_state(version).await?;
    }
    saved
}

/// Saves the state, if this machine has any, before another component's migration.
pub(crate) async fn save_for_client(
    component: &mut Lifecycle,
    migration: Migration,
) -> Result<(), WorkError> {
    let installed = component.installed();
    if let Some(why) = installed.outbox().status().held.clone() {
        return Err(WorkError::Blocked(why));
    }
    let Some(tree) = installed.current() else { return Ok(()) };
    let version = installed.load(tree).await?;
    let Some(state) = &version.definition.state else { return Ok(()) };
    installed.check_restored()?;
    if component.processes().is_running() {
        version.check_snapshot_permitted()?;
    }

    let mut wanted = Wanted::of(installed, &version, Reason::Switch);
    wanted.before_migration = Some(migration);
    let was_started = is_started(component);
    let saved = component.state().save(&version, wanted, None).await;
    if was_started && !is_started(component) {
        start_again(component).await;
    }
    component.state().keep_for_migration(saved?, state.snapshots).await
}

fn is_started(component: &Lifecycle) -> bool {
    component.processes().supervisor().current().is_some()
}

/// Starts a service that could not be frozen, and was stopped instead.
async fn start_again(component: &mut Lifecycle) {
    // What the probes have found meanwhile says nothing about it.
    component.stop_probes();
    // A failure shows in the status, and is retried.
    let _ = component.start_again().await;
}
