//! What a component asks before a trial and before each start, and the move that the project's first trial makes.

use std::io;
use std::path::Path;

use groundswell_api::takeover::Project;
use groundswell_protocol::digest::Digest;
use groundswell_running::service::image::foreign::Inventory;
use groundswell_state::snapshots::mirror::Pass;
use groundswell_units::formatting::truncated_list;

use super::findings::{Findings, mounts};
use super::record::{self, Attempt, Phase, Record};
use super::{UNDER_WAY, folders};
use crate::error::WorkError;
use crate::installation::Installation;
use crate::status::Statuses;

/// It stands first in a message, since the fleet learns only the beginning.
const ADVICE: &str = "deploy with --take-over or --no-take-over";
const NAMES_SHOWN: usize = 4;

fn project_of(installed: &Installation, tree: Digest) -> Option<Project> {
    Project::of(&installed.config().name, installed.record().version(tree)?.definition.as_deref()?)
}

fn given_back(record: &Record) -> String {
    format!("{ADVICE}: it was rolled back to Compose, since {}", record.why_held())
}

/// Whether [`before_trial`] would stop Compose's containers.
pub(crate) fn is_due(installed: &Installation, tree: Digest) -> bool {
    let Some(project) = project_of(installed, tree) else { return false };
    let record = Record::read(installed.data(), &project.name);
    record.is_ok_and(|record| record.phase_of(&installed.config().name) == Some(Phase::Ordered))
}

/// Refuses to start a version whose data is with Compose again.
pub(crate) fn check_start(installed: &Installation, tree: Digest) -> Result<(), WorkError> {
    let record = match project_of(installed, tree) {
        Some(project) => Record::read(installed.data(), &project.name).map_err(WorkError::blocked)?,
        None => Record::default(),
    };
    let is_held = record.holds(&installed.config().name, tree);
    installed.outbox().show(|status| &mut status.is_with_compose, is_held);
    if is_held {
        return Err(WorkError::Blocked(given_back(&record)));
    }
    Ok(())
}

/// Takes the project over if that was ordered. Otherwise it refuses a trial that would ignore what Compose has.
pub(crate) async fn before_trial(installed: &Installation, tree: Digest) -> Result<(), WorkError> {
    let Some(project) = project_of(installed, tree) else { return Ok(()) };
    let admitted = admit(installed.data(), installed.statuses(), &project, tree).await;
    admitted.map_err(WorkError::blocked)
}

async fn admit(data: &Path, statuses: &Statuses, project: &Project, tree: Digest) -> io::Result<()> {
    let service = &project.services[0];
    let component = &service.component;
    let _turn = record::turn(data, &project.name).lock_owned().await;
    let mut record = Record::read(data, &project.name)?;
    if record.phase_of(component).is_some_and(|phase| !matches!(phase, Phase::Ordered | Phase::Trying)) {
        return Err(io::Error::other(record.failure.unwrap_or_else(|| UNDER_WAY.to_owned())));
    }

    // An order covers only the volumes that its signer saw.
    if let Some(mut attempt) = record.attempt.clone()
        && attempt.project.services.contains(service)
    {
        if attempt.phase == Phase::Ordered
            && let Err(error) = move_in(data, statuses, &mut record, &mut attempt).await
        {
            // The watcher goes back by the phase on the disk, also if the reason cannot be saved.
            record.failure = Some(error.to_string());
            let _ = record.save().await;
            return Err(error);
        }
        attempt.tried.insert(component.clone(), tree);
        record.held.remove(component);
        return record.enter(Phase::Trying, &attempt).await;
    }
    if record.phase_of(component) == Some(Phase::Trying) {
        return Err(io::Error::other(UNDER_WAY));
    }
    if record.holds(component, tree) {
        return Err(io::Error::other(given_back(&record)));
    }
    if record.declined.get(component) == Some(&service.volumes) {
        return Ok(());
    }

    let survey = Findings::gather(data, statuses, &record, project).await?.survey;
    if let Some(name) = survey.missing.first() {
        return Err(io::Error::other(format!("{ADVICE}: the external volume {name} is not here")));
    }
    if !survey.needs_decision() {
        return Ok(());
    }
    let why = record.failure.or_else(|| survey.obstacles.first().cloned());
    let why =
        why.unwrap_or_else(|| format!("Compose has {} here", truncated_list(&survey.names(), NAMES_SHOWN)));
    Err(io::Error::other(format!("{ADVICE}: {why}")))
}

/// Stops the old containers, completes the copies, and puts them into the components' state.
async fn move_in(
    data: &Path,
    statuses: &Statuses,
    record: &mut Record,
    attempt: &mut Attempt,
) -> io::Result<()> {
    // Days may have passed since the order.
    let findings = Findings::gather(data, statuses, record, &attempt.project).await?;
    findings.require(&attempt.originals)?;
    attempt.containers = findings.containers;
    record.failure = None;
    record.enter(Phase::Stopping, attempt).await?;

    tracing::info!(
        project = attempt.project.name.as_str(),
        "Stopping the containers of Compose, to take them over."
    );
    for container in &attempt.containers {
        container.disable().await.map_err(io::Error::other)?;
    }
    for container in attempt.containers.iter().rev() {
        container.stop().await.map_err(io::Error::other)?;
    }
    folders::copy(data, &attempt.originals, Pass::Last).await?;

    // A unit of systemd or a person may have run `docker compose up` meanwhile.
    for now in Inventory::take().await.map_err(io::Error::other)?.containers {
        let matters = attempt.containers.iter().any(|old| old.id == now.id)
            || attempt.originals.iter().any(|original| mounts(&now, original));
        if now.is_running && matters {
            return Err(io::Error::other(format!("something started {} during the copy", now.name)));
        }
    }
    record.enter(Phase::Placing, attempt).await?;
    folders::place(data, &attempt.originals).await
}
