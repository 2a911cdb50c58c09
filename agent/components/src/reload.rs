//! Makes a service take changed settings: by signal, command or restart.
//!
//! This is the reader's side of a [`Handover`]. The settings' driver first asks it to [`check`] them, and then to
//! [`take`] them.

use std::sync::Arc;
use std::time::Duration;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::Health;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::probe::Probe;
use groundswell_release::definition::ReloadBy;
use groundswell_release::placeholders::secret_names;
use groundswell_running::service::runner::Program;
use groundswell_running::service::{ServiceState, ServiceStatus, Supervisor};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep_until};

use crate::delivered_settings::{check_readable, note_secrets, secrets_from};
use crate::drivers::Site;
use crate::error::WorkError;
use crate::lifecycle::Lifecycle;
use crate::offer::{Change, Handover, HandoverStep, Offer};
use crate::probes::ProbeRun;
use crate::record::StoppedBy;
use crate::version::Version;
use crate::workers::is_worker;

const WATCH_PERIOD_MS: u32 = 100;
/// How long to wait beyond the definition's `watch` for a probe that has given no verdict yet.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(30);

/// Does one step of a handover, and notes a failure in this component's history.
pub(crate) async fn answer(
    component: &mut Lifecycle,
    Handover { offer, step }: Handover,
) -> Result<(), WorkError> {
    let Some(tree) = component.installed().current() else { return Ok(()) };
    if component.installed().record().stopped == Some(StoppedBy::Operator) {
        return Ok(());
    }

    if let Err(error) = run_step(component, tree, &offer, step).await {
        let what = format!("it did not take {offer:?}: {error}");
        component.installed_mut().note(ServiceStep::Failure, what).await;
        return Err(error);
    }
    Ok(())
}

/// Restarts the service with the changed files of `source`.
pub(crate) async fn take_files(
    component: &mut Lifecycle,
    source: &ComponentName,
    change: Change,
) -> Result<(), WorkError> {
    let Some(tree) = component.installed().current() else { return Ok(()) };
    if component.installed().record().stopped == Some(StoppedBy::Operator) {
        return Ok(());
    }

    let outcome = match component.installed().load(tree).await {
        Ok(version) => component.restart_for_settings(&version, change).await,
        Err(error) => Err(error),
    };
    let (step, what) = match &outcome {
        Ok(()) => (ServiceStep::Reload, format!("took the files of {source} by a restart")),
        Err(error) => (ServiceStep::Failure, format!("it did not take the files of {source}: {error}")),
    };
    component.installed_mut().note(step, what).await;
    outcome
}

async fn run_step(
    component: &mut Lifecycle,
    tree: Digest,
    offer: &Arc<Offer>,
    step: HandoverStep,
) -> Result<(), WorkError> {
    let installed = component.installed();
    let version = installed.load(tree).await?;
    let are_variables =
        offer.variables.is_some() && version.variables_source.as_ref() == Some(&offer.component);
    match step {
        HandoverStep::Check if are_variables => Ok(()),
        HandoverStep::Take { change, .. } if are_variables => {
            take_variables(component, &version, offer, change).await
        }
        HandoverStep::Check => check(&mut component.site(), &version, offer).await,
        HandoverStep::Take { before, change } => {
            installed.as_reader().keep_links_of(&installed.trees_in_use(), &offer.component);
            // Its version may have changed while this waited in the queue.
            let due = installed.as_reader().offer_for(tree, &offer.component);
            take(component, &version, due.as_ref().unwrap_or(offer), before, change).await
        }
    }
}

/// Checks that the service can read the settings and finds its secrets there, and runs its own check on them.
async fn check(site: &mut Site<'_>, version: &Version, offer: &Offer) -> Result<(), WorkError> {
    check_readable(version, offer).map_err(WorkError::failed)?;
    let mut program = version.program(version.definition.reload.check.as_deref().unwrap_or_default());
    for name in secrets_from(offer, version) {
        let Some(path) = offer.secret_path(name) else {
            return Err(WorkError::Failed(format!("it uses the secret {name}, which {offer:?} lacks")));
        };
        program.secrets.insert(name.to_owned(), path);
    }
    if version.definition.reload.check.is_none() {
        return Ok(());
    }

    // The link still leads to the old settings, so the command gets the path of the new ones.
    let link = version.links.files(&offer.component).display().to_string();
    for text in program.command.iter_mut().chain(program.environment.values_mut()) {
        *text = text.replace(&link, &offer.files.to_string_lossy());
    }
    site.run_command(version, "reload_check", program, version.definition.hooks.timeout).await
}

/// Reloads or restarts the service if anything that it reads has changed, and then watches it.
async fn take(
    component: &mut Lifecycle,
    version: &Version,
    offer: &Arc<Offer>,
    before: Option<Arc<Offer>>,
    change: Change,
) -> Result<(), WorkError> {
    // Even a reload that fails may have changed something, so going back repeats it.
    let previous = component.record_settings(version.tree, offer).or(before);
    let previous = previous.as_deref();
    let secrets = changed_secrets(version, offer, previous);
    let has_same_files = previous.is_some_and(|previous| previous.files_digest == offer.files_digest);
    if has_same_files && secrets.is_empty() {
        return Ok(());
    }

    let reloaded_by = reload_in_place(component, version, offer, previous, &secrets).await?;
    if reloaded_by.is_some() {
        note_secrets(component.installed_mut(), version, offer, previous, &secrets).await;
    } else {
        component.restart_for_settings(version, change).await?;
    }

    judge(component, version, offer, reloaded_by.as_deref().unwrap_or("a restart"), change).await?;
    if reloaded_by.is_some() {
        // The watch has given it time to load them.
        component.test_change(version, change).await?;
    }
    Ok(())
}

/// Restarts the service if its variables have changed, which no reload could give it.
async fn take_variables(
    component: &mut Lifecycle,
    version: &Version,
    offer: &Offer,
    change: Change,
) -> Result<(), WorkError> {
    let processes = component.processes();
    let wanted = &version.application_variables;
    let given = processes.running().map(|running| running.application_variables.clone()).unwrap_or_default();
    // After a start that has failed, older processes may serve with other variables.
    let is_in_doubt = processes.is_start_due() && !wanted.is_empty();
    if given == *wanted && !is_in_doubt {
        return Ok(());
    }
    component.restart_for_settings(version, change).await?;
    judge(component, version, offer, "a restart", change).await
}

/// Watches a service that has taken settings, and notes in the history `how` it did.
async fn judge(
    component: &mut Lifecycle,
    version: &Version,
    offer: &Offer,
    how: &str,
    change: Change,
) -> Result<(), WorkError> {
    let watched = match change {
        Change::New | Change::Known => watch(&component.site(), version).await,
        Change::Revert => Ok(()),
    };
    // What failed with the settings before says nothing about these.
    component.judge_afresh();
    watched?;

    component.installed_mut().note(ServiceStep::Reload, format!("took {offer:?} by {how}")).await;
    Ok(())
}

/// Has the running processes take the settings, and returns how, for the history. Returns `None` if it takes a restart.
async fn reload_in_place(
    component: &mut Lifecycle,
    version: &Version,
    offer: &Offer,
    previous: Option<&Offer>,
    changed_secrets: &[&str],
) -> Result<Option<String>, WorkError> {
    if !component.processes().is_running() || component.installed().record().stopped.is_some() {
        return Ok(None);
    }
    // A process keeps the variables and the credentials that it was started with.
    for value in version.base.secret_variables.values() {
        if secret_names(value).any(|name| changed_secrets.contains(&name)) {
            return Ok(None);
        }
    }

    match &version.definition.reload.by {
        ReloadBy::Command(words) => {
            let program = with_previous_secrets(version, words, offer, previous);
            let timeout = version.definition.hooks.timeout;
            component.site().run_command(version, "reload", program, timeout).await?;
            Ok(Some("its reload command".to_owned()))
        }
        ReloadBy::Signal(name) if changed_secrets.is_empty() => {
            send_signal(component.processes().supervisor(), name)?;
            Ok(Some(format!("SIG{name}")))
        }
        ReloadBy::Nothing if changed_secrets.is_empty() => Ok(Some("reading its files".to_owned())),
        _ => Ok(None),
    }
}

fn changed_secrets<'a>(version: &'a Version, offer: &Offer, previous: Option<&Offer>) -> Vec<&'a str> {
    let digest = |offer: &Offer, name: &str| offer.secrets.get(name).map(|secret| secret.digest);
    let mut secrets = secrets_from(offer, version);
    if let Some(previous) = previous {
        secrets.retain(|name| digest(previous, name) != digest(offer, name));
    }
    secrets
}

fn send_signal(supervisor: &Supervisor, name: &str) -> Result<(), WorkError> {
    let signal = match name {
        "USR1" => Signal::USR1,
        "USR2" => Signal::USR2,
        "INT" => Signal::INT,
        "QUIT" => Signal::QUIT,
        "WINCH" => Signal::WINCH,
        "ALRM" => Signal::ALARM,
        _ => Signal::HUP,
    };
    let overview = supervisor.overview().borrow().clone();
    for instance in overview.serving() {
        let pid = instance.status.borrow().pid;
        let Some(pid) = pid.and_then(|pid| Pid::from_raw(pid.cast_signed())) else { continue };
        kill_process(pid, signal)
            .map_err(|error| WorkError::Failed(format!("the signal cannot be sent: {error}")))?;
    }
    Ok(())
}

/// Watches the service for the time in the definition's `watch`. Fails if a process ends meanwhile, or if its probe
/// fails at the end.
async fn watch(site: &Site<'_>, version: &Version) -> Result<(), WorkError> {
    let probe = version.definition.own_probe().map(|probe| Probe {
        initial_delay_ms: 0,
        period_ms: WATCH_PERIOD_MS,
        failure_threshold: 2,
        success_threshold: 1,
        ..probe.clone()
    });
    // Without a probe, it is enough that no process ends.
    let mut verdict = if probe.is_some() { None } else { Some(Ok(())) };
    let mut probe = probe.map(|probe| ProbeRun::unmeasured(site, version, probe)).unwrap_or_default();

    let mut service = site.supervisor().status();
    let end = Instant::now() + version.definition.reload.watch;
    let restarts = service.borrow().restarts;
    let has_ended = |status: &ServiceStatus| {
        let is_between_batches = is_worker(&version.definition) && status.starts_in_order();
        status.restarts > restarts || status.state != ServiceState::Running && !is_between_batches
    };
    loop {
        let deadline = if verdict.is_some() { end } else { end + VERDICT_TIMEOUT };
        let ended = async { service.wait_for(has_ended).await.map(|status| status.last_exit.clone()) };
        tokio::select! {
            report = probe.next() => match report.health {
                Health::Healthy => verdict = Some(Ok(())),
                Health::Unhealthy => verdict = Some(Err(WorkError::Failed(report.note))),
                Health::Unknown => {}
            },
            Ok(exit) = ended => {
                let exit = exit.as_deref().unwrap_or("it was stopped");
                return Err(WorkError::Failed(format!("it exited ({exit})")));
            }
            () = sleep_until(deadline) => {
                return verdict.unwrap_or_else(|| Err(WorkError::Failed("its probe gave no answer".to_owned())));
            }
        }
    }
}

/// Returns the reload command, which also gets each secret's old value as `NAME.previous`. A password is often
/// changed by logging in with the one before.
fn with_previous_secrets(
    version: &Version,
    words: &[String],
    offer: &Offer,
    previous: Option<&Offer>,
) -> Program {
    let mut program = version.program(words);
    let link = version.links.secrets(&offer.component);
    for (name, path) in program.secrets.clone() {
        if !path.starts_with(&link) {
            continue;
        }
        let old_path = previous.and_then(|previous| previous.secret_path(&name)).filter(|path| path.exists());
        program.secrets.insert(format!("{name}.previous"), old_path.unwrap_or(path));
    }
    program
}
