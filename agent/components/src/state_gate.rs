//! What a component asks before any of its programs may touch state: its own, or a volume that it shares.

use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::contents::name_some;
use groundswell_release::definition::Source;

use crate::custody::{Circumstances, Refusal};
use crate::error::WorkError;
use crate::fence::{lacks_lease, lease_of};
use crate::installation::Installation;
use crate::version::Version;

const NO_LEASE: &str = "it has failover, and this machine has no lease: it starts by itself once it reaches its \
    standbys, unless one has taken over";

/// Fails unless the version may use its state. That takes a while if the witnesses do not answer.
pub(crate) async fn admit(
    installed: &mut Installation,
    version: &Version,
    is_running: bool,
) -> Result<(), WorkError> {
    if version.definition.has_process()
        && lacks_lease(installed.data(), &installed.config().name, &version.definition)
    {
        installed.clearance.is_cleared = false;
        installed.outbox().set_held(Some(NO_LEASE.to_owned()));
        return Err(WorkError::Blocked(NO_LEASE.to_owned()));
    }
    if let Some(why) = find_foreign_data(installed, version).await? {
        installed.outbox().set_held(Some(why.clone()));
        return Err(WorkError::Blocked(why));
    }
    if version.definition.state.is_none() && volume_owners(installed, version).is_empty() {
        // The data is out of use now, so a later version with state must ask again.
        installed.clearance.is_cleared = false;
        installed.outbox().set_held(None);
        return Ok(());
    }
    let outcome = check(installed, version, is_running).await;
    installed.clearance.is_cleared = outcome.is_ok();
    // An operator's word is for one start.
    installed.clearance.is_accepted = false;
    let held = if let Err(Refusal::Held(why)) = &outcome { Some(why.clone()) } else { None };
    installed.outbox().set_held(held);
    outcome.map_err(|refusal| match refusal {
        Refusal::Held(why) => WorkError::Blocked(why),
        Refusal::Failed(error) => WorkError::Blocked(format!(
            "datasets/{}.json in the agent's data directory cannot be used: {error}",
            installed.name()
        )),
    })
}

/// A version without `[state]` gets the state directory too, so the first one after a move must not find a dataset there.
async fn find_foreign_data(installed: &Installation, version: &Version) -> std::io::Result<Option<String>> {
    let is_first_after_move = installed.record().moved_unix_ms.is_some() && installed.is_vacant();
    if !is_first_after_move || version.definition.state.is_some() || version.definition.is_removal() {
        return Ok(None);
    }
    installed.custody(Vec::new()).await?.describe_foreign().await
}

/// Prepares the folders of a version that was admitted. Any earlier, the files that it ships could pass for its data.
pub(crate) async fn prepare_admitted(
    installed: &mut Installation,
    version: &Version,
) -> Result<(), WorkError> {
    version.prepare_folders().await?;
    if !installed.clearance.is_cleared {
        return Ok(());
    }
    let passed_over = version.ship_state().await?;
    if !passed_over.is_empty() {
        let paths: Vec<String> = passed_over.iter().map(|path| path.display().to_string()).collect();
        let what =
            format!("it keeps its own {}, instead of what version {} ships", name_some(&paths), version.name);
        installed.note(ServiceStep::Snapshot, what).await;
    }
    Ok(())
}

async fn check(installed: &mut Installation, version: &Version, is_running: bool) -> Result<(), Refusal> {
    let is_cleared = installed.clearance.is_cleared;
    let circumstances = Circumstances {
        is_running: is_running || is_cleared,
        ignores_retirement: installed.clearance.ignores_retirement,
        is_accepted: installed.clearance.is_accepted,
        is_held: installed.outbox().status().held.is_some(),
        // `admit` has seen that it lasts.
        has_lease: version.definition.has_process()
            && lease_of(installed.data(), &installed.config().name, &version.definition).is_some(),
    };
    for owner in volume_owners(installed, version) {
        let custody = installed.custody_of_other(&owner).await?;
        if let Some(id) = custody.snapshots.interrupted_restore() {
            return Err(Refusal::Held(format!(
                "it shares a volume of {owner}, whose snapshot {id} is only half restored"
            )));
        }
        match custody.permit(circumstances).await {
            Err(Refusal::Held(why)) => {
                return Err(Refusal::Held(format!("it shares a volume of {owner}, and {why}")));
            }
            permitted => drop(permitted?),
        }
    }
    if version.definition.state.is_none() {
        return Ok(());
    }

    let custody = installed.custody(version.state_folders()).await?;
    let is_in_force = custody.read().await?.is_in_force();
    // A purge may have come between.
    let circumstances =
        Circumstances { is_running: is_running || (is_cleared && is_in_force), ..circumstances };
    let permission = custody.permit(circumstances).await?;
    if is_cleared && permission.is_recorded {
        return Ok(());
    }
    // If this fails, so does the start, with a better message.
    let _ = version.prepare_folders().await;
    match custody.begin_writing(permission).await {
        // What runs already gets its record at a later look.
        Err(Refusal::Failed(_)) if is_running => Ok(()),
        begun => begun,
    }
}

/// Returns the other components whose volumes this version mounts, or whose state it shares as a process.
fn volume_owners(installed: &Installation, version: &Version) -> Vec<ComponentName> {
    let mut owners = Vec::from_iter(version.definition.state_owner().cloned());
    for volume in version.definition.container().into_iter().flat_map(|container| &container.volumes) {
        if let Source::Shared(owner, _) = &volume.source
            && *owner != installed.config().name
            && !owners.contains(owner)
        {
            owners.push(owner.clone());
        }
    }
    owners
}
