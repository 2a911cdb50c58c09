//! Sees each takeover to its end, or brings the old containers back. It goes by the record and the components' statuses,
//! so it needs neither the operator nor the agent that began the takeover.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_protocol::trust::names::ComponentName;
use groundswell_running::beat;
use groundswell_running::service::image::foreign::Inventory;
use groundswell_units::clock::unix_ms;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::folders;
use super::record::{self, Attempt, Hold, Phase, Record};
use crate::jobs::Job;
use crate::status::Statuses;

const LOOK_INTERVAL: Duration = Duration::from_secs(2);
/// Once all services have run for this long, going back would drop too much of what they have written. Their trials may
/// take much longer. This goes by the wall clock, since services also run while their agent does not.
const FINAL_AFTER_MS: u64 = 60_000;
/// How long the project may be incomplete while no service is starting.
const STALLED_AFTER: Duration = Duration::from_secs(15 * 60);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Progress {
    Switching,
    WaitsFor(ComponentName),
    AllRun,
    Passed,
    Failed(ComponentName),
}

/// What was last seen of a project, and since when.
struct Seen {
    progress: Progress,
    since: Instant,
    error: Option<String>,
}

/// Runs for as long as the agent does.
pub async fn watch(data: PathBuf, statuses: Statuses) {
    let mut projects = BTreeMap::new();
    loop {
        for project in record::projects(&data) {
            let fresh = Seen { progress: Progress::Switching, since: Instant::now(), error: None };
            let seen = projects.entry(project.clone()).or_insert(fresh);
            let error = look(&data, &statuses, &project, seen).await.err().map(|error| error.to_string());
            if let Some(why) = &error
                && error != seen.error
            {
                tracing::warn!("The takeover of {project} cannot finish yet: {why}.");
            }
            seen.error = error;
        }
        beat::wait(LOOK_INTERVAL).await;
    }
}

async fn look(data: &Path, statuses: &Statuses, project: &str, seen: &mut Seen) -> io::Result<()> {
    let Ok(turn) = record::turn(data, project).try_lock_owned() else { return Ok(()) };
    let mut record = Record::read(data, project)?;
    if record.phase() != Some(Phase::Trying) {
        seen.progress = Progress::Switching;
    }
    let Some(attempt) = record.attempt.clone() else { return Ok(()) };
    if attempt.phase == Phase::Trying {
        judge(&mut record, &attempt, statuses, seen).await?;
    }
    if matches!(record.phase(), None | Some(Phase::Ordered | Phase::Trying)) {
        return Ok(());
    }

    // Nobody else changes the record in these phases, and a component that waits for its turn could not stop.
    drop(turn);
    if attempt.phase == Phase::Stopping && record.failure.is_none() && seen.error.is_none() {
        // The engine goes on with a stop whose caller was killed, and would end a container that seems to run.
        for container in attempt.containers.iter().rev() {
            let _ = container.stop().await;
        }
    }
    record.failure.get_or_insert_with(|| "the takeover was interrupted".to_owned());
    go_back(data, statuses, &record, &attempt).await?;
    tracing::warn!(
        "{project} was rolled back to Compose, since {}.",
        record.failure.as_deref().unwrap_or_default()
    );
    record.attempt = None;
    record.save().await
}

/// Records that the takeover is final or has failed, if either is so.
async fn judge(
    record: &mut Record,
    attempt: &Attempt,
    statuses: &Statuses,
    seen: &mut Seen,
) -> io::Result<()> {
    if attempt.all_run_unix_ms.is_some_and(|since| unix_ms().saturating_sub(since) >= FINAL_AFTER_MS) {
        return finish(record, attempt).await;
    }
    let now = progress(attempt, statuses);
    if now != seen.progress {
        seen.progress = now.clone();
        seen.since = Instant::now();
    }
    let why = match now {
        Progress::Passed => return finish(record, attempt).await,
        Progress::Failed(component) => format!("{component} failed or was stopped"),
        Progress::WaitsFor(component) if seen.since.elapsed() >= STALLED_AFTER => {
            format!("{component} did not come")
        }
        other => return note_running(record, attempt, other == Progress::AllRun).await,
    };
    // Whoever has removed an original has made the copy the only one.
    if attempt.originals.iter().any(|original| !Path::new(&original.path).is_dir()) {
        return finish(record, attempt).await;
    }

    for (component, tree) in &attempt.tried {
        record.held.insert(component.clone(), Hold::Version(*tree));
    }
    for component in &attempt.newcomers {
        record.held.insert(component.clone(), Hold::AllVersions);
    }
    record.failure = Some(why);
    record.enter(Phase::Returning, attempt).await
}

async fn note_running(record: &mut Record, attempt: &Attempt, all_run: bool) -> io::Result<()> {
    if all_run == attempt.all_run_unix_ms.is_some() {
        return Ok(());
    }
    record.attempt = Some(Attempt { all_run_unix_ms: all_run.then(unix_ms), ..attempt.clone() });
    record.save().await
}

async fn finish(record: &mut Record, attempt: &Attempt) -> io::Result<()> {
    record.attempt = None;
    record.held.retain(|component, _| !attempt.includes(component));
    record.save().await?;
    tracing::info!("{} is taken over from Compose.", attempt.project.name);
    Ok(())
}

fn progress(attempt: &Attempt, statuses: &Statuses) -> Progress {
    let mut is_switching = false;
    let mut is_on_trial = false;
    let mut awaited = None;
    for service in &attempt.project.services {
        let component = &service.component;
        let Some((tried, receiver)) = attempt.tried.get(component).zip(statuses.get(component)) else {
            awaited = awaited.or(Some(component));
            continue;
        };
        let status = receiver.borrow().clone();
        if status.is_switching || status.is_opening() {
            is_switching = true;
            continue;
        }
        // A first release that is stopped keeps running, since the core knows of nothing older.
        let is_stuck = status.demand.as_ref().is_some_and(|demand| demand.borrow().is_stuck);
        let is_stopped = status.rollout_stopped.as_ref().is_some_and(CancellationToken::is_cancelled);
        if is_stuck || is_stopped || status.version.as_ref().is_none_or(|(tree, _)| tree != tried) {
            return Progress::Failed(component.clone());
        }
        if !status.is_up() || status.failing.is_some() {
            awaited = awaited.or(Some(component));
        }
        is_on_trial |= status.is_on_trial();
    }
    match awaited {
        _ if is_switching => Progress::Switching,
        Some(component) => Progress::WaitsFor(component.clone()),
        None if is_on_trial => Progress::AllRun,
        None => Progress::Passed,
    }
}

/// Each step can be repeated, and is until all have succeeded.
async fn go_back(data: &Path, statuses: &Statuses, record: &Record, attempt: &Attempt) -> io::Result<()> {
    for service in attempt.project.services.iter().rev() {
        if attempt.tried.contains_key(&service.component) {
            give_way(&service.component, statuses).await?;
        }
    }
    // This comes first, since the copies may have filled the disk.
    folders::discard(data, &attempt.originals).await;

    let mut outcome = Ok(());
    let present = Inventory::take().await.map_err(io::Error::other)?.containers;
    for old in &attempt.containers {
        let Some(now) = present.iter().find(|now| now.id == old.id) else { continue };
        outcome = outcome.and(old.bring_back(now).await);
    }
    if record.phase() != Some(Phase::Stopping) {
        folders::set_aside(data, &attempt.originals).await?;
    }
    outcome.map_err(io::Error::other)
}

async fn give_way(component: &ComponentName, statuses: &Statuses) -> io::Result<()> {
    let silent = || io::Error::other(format!("{component} has not stopped"));
    // The agent stops by itself what agent.toml no longer has.
    let Some(status) = statuses.get(component) else { return Ok(()) };
    let jobs = status.borrow().jobs.as_ref().and_then(mpsc::WeakSender::upgrade).ok_or_else(silent)?;
    let (done, stopped) = oneshot::channel();
    jobs.send(Job::GiveWay(done)).await.map_err(|_| silent())?;
    stopped.await.map_err(|_| silent())
}
