//! Takes over what `docker compose` has of a project on this machine.
//!
//! **A release alone reads nothing of Compose, and never starts empty beside it.** It waits for an order, which
//! [`decide`] records after copying ahead. The project's first trial then stops the old containers and completes the
//! copies. [`watch`] sees the takeover to its end, or brings the old containers back. The originals are only read.
//!
//! | module | job |
//! |---|---|
//! | `record` | what is remembered of a project; each phase is recorded before its steps |
//! | `findings` | matches services with the engines' containers and volumes |
//! | `folders` | the copies, on their way into a component's state and out of it |
//! | `gate` | what a component asks before a trial, and before each start |
//! | `watcher` | decides how a takeover ends, and goes back |

mod findings;
mod folders;
mod gate;
mod record;
#[cfg(test)]
mod tests;
mod watcher;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use groundswell_api::takeover::{Decision, Project, Survey};
use groundswell_state::snapshots::mirror::Pass;
use tokio::sync::Mutex;

use self::findings::Findings;
pub(crate) use self::gate::{before_trial, check_start, is_due};
use self::record::{Attempt, Phase, Record};
pub use self::watcher::watch;
use crate::status::Statuses;

const UNDER_WAY: &str = "a takeover is under way, or still brings the old containers back";

/// Says what Compose has of the project here. Callers take turns, since any member may ask.
pub async fn survey(data: &Path, statuses: &Statuses, project: &Project) -> io::Result<Survey> {
    static ALONE: Mutex<()> = Mutex::const_new(());
    let _alone = ALONE.lock().await;
    let record = Record::read(data, &project.name)?;
    if matches!(record.phase(), Some(Phase::Stopping | Phase::Placing | Phase::Returning)) {
        return Ok(Survey {
            obstacles: vec![UNDER_WAY.to_owned()],
            failure: record.failure,
            ..Survey::default()
        });
    }
    let mut findings = Findings::gather(data, statuses, &record, project).await?;
    findings.note_written().await;
    findings.note_images().await;
    // Such an order fails every trial, and only another decision ends it.
    if record.is_to_copy_for(project) && !findings.survey.needs_decision() {
        findings
            .survey
            .obstacles
            .push("Compose no longer has what an earlier takeover was to copy".to_owned());
    }
    Ok(findings.survey)
}

/// Carries out an order, to its end even if the caller leaves. It stops no container.
pub async fn decide(
    data: PathBuf,
    statuses: Statuses,
    project: Project,
    decision: Decision,
) -> io::Result<()> {
    tokio::spawn(async move { record_decision(&data, &statuses, project, decision).await }).await?
}

async fn record_decision(
    data: &Path,
    statuses: &Statuses,
    project: Project,
    decision: Decision,
) -> io::Result<()> {
    let _turn = record::turn(data, &project.name).lock_owned().await;
    let mut record = Record::read(data, &project.name)?;
    if record.phase().is_some_and(|phase| phase != Phase::Ordered) {
        return Err(io::Error::other(UNDER_WAY));
    }
    if let Some(earlier) = record.attempt.take()
        && decision != Decision::Take(earlier.originals.clone())
    {
        folders::discard(data, &earlier.originals).await;
    }
    for service in &project.services {
        record.declined.remove(&service.component);
    }

    let Decision::Take(originals) = decision else {
        for service in project.services {
            record.held.remove(&service.component);
            record.declined.insert(service.component, service.volumes);
        }
        return record.save().await;
    };

    let findings = Findings::gather(data, statuses, &record, &project).await?;
    findings.require(&originals)?;
    // The order counts only once all is copied, so a release finds none that has failed.
    record.save().await?;
    if let Err(error) = folders::copy(data, &originals, Pass::Ahead).await {
        folders::discard(data, &originals).await;
        return Err(error);
    }
    record.attempt = Some(Attempt {
        phase: Phase::Ordered,
        project: Project { services: findings.services, ..project },
        newcomers: findings.newcomers,
        originals,
        containers: Vec::new(),
        tried: BTreeMap::new(),
        all_run_unix_ms: None,
    });
    record.save().await
}
