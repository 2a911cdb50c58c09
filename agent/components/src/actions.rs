//! Performs an operator's commands on this machine.

use groundswell_api::components::{Action, ActionError, ActionOutcome};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::Instances;
use groundswell_storage::snapshots::{Reason, SnapshotError};

use crate::error::{WorkError, blocking};
use crate::lifecycle::Lifecycle;
use crate::memory::check_total;
use crate::version::Version;

impl From<WorkError> for ActionError {
    fn from(error: WorkError) -> Self {
        Self::Failed(error.to_string())
    }
}

pub(crate) async fn act(component: &mut Lifecycle, action: Action) -> Result<ActionOutcome, ActionError> {
    let name = component.installed().name().to_owned();
    let current = component.installed().current();
    if let (Action::Restore { snapshot }, None) = (&action, current) {
        return restore_before_first_version(component, *snapshot).await;
    }
    let tree = current.ok_or_else(|| {
        ActionError::Refused(format!(
            "{name} has no version here yet: it has no release or no replica for this machine, or `swell status` says what it waits for"
        ))
    })?;
    let is_about_state = matches!(action, Action::Snapshot | Action::Restore { .. });
    if !is_about_state && !component.installed().outbox().status().has_process {
        return Err(ActionError::Refused(format!("{name} has only files, and no process")));
    }
    let processes = component.processes();
    if action == Action::Start && processes.is_running() && !processes.supervisor().has_ended_instance() {
        return Ok(ActionOutcome {
            what: format!("{name} runs already"),
            snapshot: None,
            snapshot_unix_ms: None,
        });
    }
    match action {
        Action::Stop => {
            component.stop_for_operator().await;
            conclude(component, Ok("stopped".to_owned())).await
        }
        Action::Snapshot => snapshot(component, tree, None).await,
        Action::Restore { snapshot: id } => snapshot(component, tree, Some(id)).await,
        Action::ScaleAuto => hand_back_to_scaling(component, tree).await,
        Action::Scale { instances } => {
            let version = component.installed().load(tree).await?;
            let scaled =
                scale(component, &version, instances).await.map(|()| format!("scaled to {instances}"));
            let mut outcome = conclude(component, scaled).await?;
            if component.processes().running().is_some_and(|version| version.definition.scaling.is_some()) {
                outcome.what += &format!(", and stays there until `swell component scale {name} auto`");
            }
            Ok(outcome)
        }
        Action::Start | Action::Restart => {
            let done = if action == Action::Restart { "restarted" } else { "started" };
            let restarted = component.restart_for_operator(&component.installed().load(tree).await?).await;
            conclude(component, restarted.map(|()| done.to_owned()).map_err(Into::into)).await
        }
    }
}

/// Probes whatever runs now, and notes what was `done`.
async fn conclude(
    component: &mut Lifecycle,
    done: Result<String, ActionError>,
) -> Result<ActionOutcome, ActionError> {
    component.start_probes().await;
    let done = done?;
    let installed = component.installed_mut();
    installed.note(ServiceStep::Command, format!("{done} by an operator")).await;
    Ok(ActionOutcome {
        what: format!("{} was {done}", installed.name()),
        snapshot: None,
        snapshot_unix_ms: None,
    })
}

async fn scale(component: &mut Lifecycle, version: &Version, instances: u16) -> Result<(), ActionError> {
    let installed = component.installed_mut();
    let Instances { min, max } = version.definition.instances;
    if !(min..=max).contains(&instances) {
        let range = if min == max { min.to_string() } else { format!("{min} to {max}") };
        let todo = if instances == 0 {
            "use `swell component stop`"
        } else {
            "change `instances` there or in agent.toml"
        };
        return Err(ActionError::Refused(format!(
            "the definition of {} allows {range}, not {instances}: {todo}",
            installed.name()
        )));
    }
    check_total(&version.definition, installed.record().bytes_of(version.tree), instances)
        .map_err(ActionError::Refused)?;
    let before = installed.record().instances;
    installed.set_instances(Some(instances));
    Ok(component.scale(version).await.inspect_err(|_| component.installed_mut().set_instances(before))?)
}

/// Scaling goes on from the number that runs.
async fn hand_back_to_scaling(component: &mut Lifecycle, tree: Digest) -> Result<ActionOutcome, ActionError> {
    let installed = component.installed_mut();
    let version = &installed.load(tree).await?;
    if version.definition.scaling.as_ref().is_none_or(|scaling| scaling.targets().is_empty()) {
        return Err(ActionError::Refused(format!(
            "{} has no targets to scale by: add [scaling] to its definition, or `scaling` in agent.toml",
            installed.name()
        )));
    }
    installed.set_scaled_to(Some(installed.instance_count(version)));
    installed.set_instances(None);
    installed.note(ServiceStep::Command, "left to scale by its load by an operator".to_owned()).await;
    Ok(ActionOutcome {
        what: format!("{} scales by its load", installed.name()),
        snapshot: None,
        snapshot_unix_ms: None,
    })
}

/// Makes a snapshot, and then restores `restore`, if given.
async fn snapshot(
    component: &mut Lifecycle,
    tree: Digest,
    restore: Option<u64>,
) -> Result<ActionOutcome, ActionError> {
    let version = &component.installed().load(tree).await?;
    if let Some(id) = restore {
        component.state().verify(id).await?.map_err(|error| match error {
            SnapshotError::NotFound { .. } => ActionError::NotFound(error.to_string()),
            _ => ActionError::Failed(error.to_string()),
        })?;
    }
    if component.processes().is_running() {
        version.check_snapshot_permitted()?;
    }
    component.stop_probes();
    let made = component.state().snapshot_by_hand(version, restore).await;
    let started = component.start_again().await;
    let id = made?;
    let name = component.installed().name();
    let what = match restore {
        None => format!("saved the state of {name} as snapshot {id}"),
        Some(restored) => {
            format!("{name} has the state of snapshot {restored}; what it replaced is snapshot {id}")
        }
    };
    started.map_err(|error| ActionError::Failed(format!("{what}, but {error}")))?;
    let snapshots = component.installed().snapshots();
    let made = blocking(move || snapshots.get(id)).await?.ok();
    Ok(ActionOutcome { what, snapshot: Some(id), snapshot_unix_ms: made.map(|made| made.unix_ms) })
}

async fn restore_before_first_version(
    component: &mut Lifecycle,
    id: u64,
) -> Result<ActionOutcome, ActionError> {
    let snapshots = component.installed().snapshots();
    let made =
        blocking(move || snapshots.create(&snapshots.folders_of(id)?, "none", Reason::BeforeRestore)).await?;
    let made = made.map_err(|error| ActionError::Failed(error.to_string()))?;
    component.state().restore(id).await?;
    let what = format!("{} will start with the state of snapshot {id}", component.installed().name());
    Ok(ActionOutcome { what, snapshot: Some(made.id), snapshot_unix_ms: Some(made.unix_ms) })
}
