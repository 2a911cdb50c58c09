//! Performs an operator's commands on one component of this machine: start, stop, restart, scale, snapshot and
//! restore. The task calls [`act`] for each `Job::Act`.

use groundswell_api::components::{Action, ActionError, ActionOutcome, Replay};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::Instances;
use groundswell_state::dataset::DatasetRecord;
use groundswell_state::snapshots::{Reason, SnapshotError};

use crate::error::{WorkError, blocking};
use crate::fence::await_lease;
use crate::installation::Clearance;
use crate::lifecycle::Lifecycle;
use crate::memory::check_total;
use crate::state_watch::look_for_data;
use crate::version::Version;

impl From<WorkError> for ActionError {
    fn from(error: WorkError) -> Self {
        Self::Failed(error.to_string())
    }
}

pub(crate) async fn act(component: &mut Lifecycle, action: Action) -> Result<ActionOutcome, ActionError> {
    if action == Action::StartAsIs {
        return start_as_is(component).await;
    }
    let name = component.installed().name();
    let Some(tree) = component.installed().current() else {
        if let Action::Restore { snapshot, replay } = action {
            if replay.is_some() {
                return Err(ActionError::Refused(format!(
                    "{name} has no version here yet that could replay its log: restore with `--at now` first"
                )));
            }
            return restore_before_first_version(component, snapshot).await;
        }
        return Err(ActionError::Refused(format!(
            "{name} has no version here yet: it has no release or no replica for this machine, or `swell status` says what it waits for"
        )));
    };
    let is_stopped = component.installed().record().stopped.is_some();
    if action == Action::Start && is_stopped && component.installed().is_vacant() {
        return lift_stop(component).await;
    }
    let needs_process = !matches!(action, Action::Snapshot | Action::Restore { .. });
    if needs_process && !component.installed().outbox().status().has_process {
        return Err(ActionError::Refused(format!("{name} has only files, and no process")));
    }

    match action {
        Action::Start | Action::StartAsIs => start(component, tree).await,
        Action::Stop => stop(component).await,
        Action::Restart => restart(component, tree, "restarted").await,
        Action::Scale { instances: 0 } => scale_to_zero(component).await,
        Action::Scale { instances } => scale(component, tree, instances).await,
        Action::ScaleAuto => resume_autoscaling(component, tree).await,
        Action::Snapshot => snapshot(component, tree, None, None).await,
        Action::Restore { snapshot: id, replay } => snapshot(component, tree, Some(id), replay).await,
    }
}

async fn start(component: &mut Lifecycle, tree: Digest) -> Result<ActionOutcome, ActionError> {
    if component.processes().are_all_running() {
        return Ok(plain_outcome(format!("{} runs already", component.installed().name())));
    }
    restart(component, tree, "started").await
}

/// Ends the stop of a removed component, for which its next release may be waiting.
async fn lift_stop(component: &mut Lifecycle) -> Result<ActionOutcome, ActionError> {
    let installed = component.installed_mut();
    installed.set_stopped(None);
    installed.note(ServiceStep::Command, "its stop was lifted by an operator".to_owned()).await;
    installed.save().await?;
    Ok(plain_outcome(format!("{} is removed, and will start with its next release", installed.name())))
}

/// Accepts whatever is in the state directories, and starts the service on that if it has a version.
async fn start_as_is(component: &mut Lifecycle) -> Result<ActionOutcome, ActionError> {
    let installed = component.installed_mut();
    let mut folders = Vec::new();
    if let Some(tree) = installed.current() {
        let version = installed.load(tree).await?;
        if version.definition.state.is_none() && !version.definition.is_removal() {
            installed.clearance.ignores_retirement = true;
            installed.clearance.is_accepted = true;
            return start(component, tree).await;
        }
        version.prepare_folders().await?;
        folders = version.state_folders();
    }
    let mut custody = installed.custody(folders).await.map_err(WorkError::from)?;
    custody.has_version &= !installed.outbox().status().is_removed;
    let is_accepted = custody.accept().await.map_err(|error| match error.kind() {
        std::io::ErrorKind::PermissionDenied => ActionError::Refused(error.to_string()),
        _ => ActionError::Failed(error.to_string()),
    })?;
    installed.clearance =
        Clearance { is_cleared: !is_accepted, ignores_retirement: !is_accepted, is_accepted };
    installed.set_restoring(None);
    installed.outbox().set_held(None);
    installed.note(ServiceStep::Command, "its data was accepted as it is by an operator".to_owned()).await;
    installed.save_or_warn().await;

    let has_process = installed.outbox().status().has_process;
    match installed.current().filter(|_| has_process) {
        Some(tree) => {
            // An owner asks for no lease while its data counts as lost.
            look_for_data(installed).await;
            await_lease(installed.data(), &installed.config().name, &installed.definition_of(tree)).await;
            start(component, tree).await
        }
        None => {
            installed.set_stopped(None);
            installed.save_or_warn().await;
            Ok(plain_outcome(format!("{} will start on what is in its state directories", installed.name())))
        }
    }
}

async fn stop(component: &mut Lifecycle) -> Result<ActionOutcome, ActionError> {
    component.stop_for_operator().await;
    // This tells the core that it is stopped.
    component.start_probes().await;
    Ok(note_success(component, "stopped").await)
}

async fn restart(component: &mut Lifecycle, tree: Digest, done: &str) -> Result<ActionOutcome, ActionError> {
    let version = component.installed().load(tree).await?;
    if component.installed().record().instances == Some(0) {
        component.installed_mut().set_instances(None);
    }
    let restarted = component.restart_for_operator(&version).await;
    // Whatever runs now is probed, even after a failure.
    component.start_probes().await;
    if let Err(error) = restarted {
        // `swell status` goes by this, and does not advise the same again.
        component
            .installed_mut()
            .note(ServiceStep::Command, format!("could not be {done} by an operator"))
            .await;
        return Err(error.into());
    }
    Ok(note_success(component, done).await)
}

/// Stops the service until it is started, or scaled up.
async fn scale_to_zero(component: &mut Lifecycle) -> Result<ActionOutcome, ActionError> {
    component.installed_mut().set_instances(Some(0));
    stop(component).await
}

async fn scale(
    component: &mut Lifecycle,
    tree: Digest,
    instances: u16,
) -> Result<ActionOutcome, ActionError> {
    let version = component.installed().load(tree).await?;
    let was_at_zero = component.installed().record().instances == Some(0);
    let scaled = set_instances(component, &version, instances).await;
    // Whatever runs now is probed, even after a failure.
    component.start_probes().await;
    scaled?;
    if was_at_zero {
        start(component, tree).await?;
    }

    let mut outcome = note_success(component, &format!("scaled to {instances}")).await;
    if component.processes().running().is_some_and(|version| version.definition.scaling.is_some()) {
        let name = component.installed().name();
        outcome.what += &format!(", and stays there until `swell component scale {name} auto`");
    }
    Ok(outcome)
}

async fn set_instances(
    component: &mut Lifecycle,
    version: &Version,
    instances: u16,
) -> Result<(), ActionError> {
    let installed = component.installed_mut();
    check_range(installed.name(), version, instances)?;
    let release_bytes = installed.record().bytes_of(version.tree);
    check_total(&version.definition, release_bytes, instances)
        .map_err(|unfit| ActionError::Refused(unfit.to_string()))?;

    let before = installed.record().instances;
    installed.set_instances(Some(instances));
    if let Err(error) = component.scale(version).await {
        component.installed_mut().set_instances(before);
        return Err(error.into());
    }
    Ok(())
}

fn check_range(component: &str, version: &Version, instances: u16) -> Result<(), ActionError> {
    let Instances { min, max } = version.definition.instances;
    if (min..=max).contains(&instances) {
        return Ok(());
    }
    let range = if min == max { min.to_string() } else { format!("{min} to {max}") };
    let hint = "change `instances` there or in agent.toml";
    Err(ActionError::Refused(format!(
        "the definition of {component} allows {range}, not {instances}: {hint}"
    )))
}

/// Drops the operator's number of instances. Autoscaling goes on from the number that runs.
async fn resume_autoscaling(component: &mut Lifecycle, tree: Digest) -> Result<ActionOutcome, ActionError> {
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
    Ok(plain_outcome(format!("{} scales by its load", installed.name())))
}

/// Makes a snapshot, and then restores `restore`, if given.
async fn snapshot(
    component: &mut Lifecycle,
    tree: Digest,
    restore: Option<u64>,
    replay: Option<Replay>,
) -> Result<ActionOutcome, ActionError> {
    let version = &component.installed().load(tree).await?;
    // Making room for the snapshot of what it replaces must not remove it.
    let _in_use = restore.and_then(|id| component.installed().snapshots().hold(id).ok());
    if let Some(id) = restore {
        component.state().verify(id).await?.map_err(|error| match error {
            SnapshotError::NotFound { .. } => ActionError::NotFound(error.to_string()),
            _ => ActionError::Failed(error.to_string()),
        })?;
        // A replay brings a later log, and its hook judges the result.
        if replay.is_none() {
            check_has_log(component, version, id).await?;
        }
    }
    if component.processes().is_running() {
        version.check_snapshot_permitted()?;
    }

    component.stop_probes();
    let saved = match (restore, replay) {
        (None, _) => component.state().snapshot_for_operator(version).await,
        (Some(id), None) => component.state().restore_for_operator(version, id).await,
        (Some(id), Some(replay)) => component.state().replay_for_operator(version, id, replay).await,
    };
    // The service must run again even if the snapshot has failed.
    let started = component.start_again().await;
    let id = saved?;

    let name = component.installed().name();
    let what = match restore {
        None => format!("saved the state of {name} as snapshot {id}"),
        Some(_) if replay.is_some() => {
            format!("{name} has the state of that time; what it replaced is snapshot {id}")
        }
        Some(restored) => {
            format!("{name} has the state of snapshot {restored}; what it replaced is snapshot {id}")
        }
    };
    let is_held = component.installed().outbox().status().held.is_some();
    if restore.is_some() || !is_held {
        started.map_err(|error| ActionError::Failed(format!("{what}, but {error}")))?;
    }

    let snapshots = component.installed().snapshots();
    let snapshot = blocking(move || snapshots.get(id)).await?;
    let snapshot_unix_ms = snapshot.ok().map(|snapshot| snapshot.unix_ms);
    Ok(ActionOutcome { what, snapshot: Some(id), snapshot_unix_ms })
}

/// Refuses data without the directory that `state.log` names. The service would take it for none, and start empty.
async fn check_has_log(component: &mut Lifecycle, version: &Version, id: u64) -> Result<(), ActionError> {
    let Some((log, path)) = version.definition.replayed_log().zip(version.replayed_log()) else {
        return Ok(());
    };
    let installed = component.installed();
    let snapshots = installed.snapshots();
    let data = installed.data().to_owned();
    let name = installed.config().name.clone();
    let read = blocking(move || -> Result<_, WorkError> {
        // A damaged record must not keep every snapshot away.
        let has_had_log = DatasetRecord::read(&data, &name).is_ok_and(|record| record.has_had_log());
        Ok((snapshots.get(id)?, snapshots.removes(id, &path)?, has_had_log || path.exists()))
    });
    let (snapshot, removes_log, has_had_log) = read.await??;

    // A service may make its log late, and until then none of its snapshots has it.
    if !removes_log || !(snapshot.is_temporary() || has_had_log) {
        return Ok(());
    }
    let name = component.installed().name();
    let lack =
        format!("has no directory {}, which `state.log` names, so {name} would start empty", log.display());
    if !snapshot.is_temporary() {
        return Err(ActionError::Refused(format!(
            "snapshot {id} {lack}: use another, or write it out with `swell snapshot export`, add that directory, and \
             import it"
        )));
    }
    let remedy = match log.parent().filter(|above| !above.as_os_str().is_empty()) {
        Some(above) => {
            format!("if the source is what belongs in {0}, import it with `--folder {0}`", above.display())
        }
        None => "the source must have that directory at its top".to_owned(),
    };
    Err(ActionError::Refused(format!("the imported state {lack}, and nothing was replaced: {remedy}")))
}

/// Restores a snapshot on a machine that has no version yet. What it replaces is saved first.
async fn restore_before_first_version(
    component: &mut Lifecycle,
    id: u64,
) -> Result<ActionOutcome, ActionError> {
    let snapshots = component.installed().snapshots();
    let failed = |error: SnapshotError| ActionError::Failed(error.to_string());
    let _in_use = snapshots.hold(id).map_err(failed)?;
    let replaced =
        blocking(move || snapshots.create(&snapshots.folders_of(id)?, "none", Reason::BeforeRestore)).await?;
    let replaced = replaced.map_err(failed)?;

    component.state().restore(id).await?;
    component.state().note_consent(id, Vec::new()).await?;
    let what = format!("{} will start with the state of snapshot {id}", component.installed().name());
    Ok(ActionOutcome { what, snapshot: Some(replaced.id), snapshot_unix_ms: Some(replaced.unix_ms) })
}

/// Adds what was `done`, such as "stopped", to the history, and returns the answer for the operator.
async fn note_success(component: &mut Lifecycle, done: &str) -> ActionOutcome {
    let installed = component.installed_mut();
    installed.note(ServiceStep::Command, format!("{done} by an operator")).await;
    plain_outcome(format!("{} was {done}", installed.name()))
}

fn plain_outcome(what: String) -> ActionOutcome {
    ActionOutcome { what, snapshot: None, snapshot_unix_ms: None }
}
