//! A service takes changed settings: by signal, command or restart.

use std::sync::Arc;
use std::time::Duration;

use groundswell_protocol::facts::health::Health;
use groundswell_protocol::node::event::ServiceStep;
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
use crate::offer::{Handover, HandoverStep, Offer};
use crate::probes::ProbeRun;
use crate::record::StoppedBy;
use crate::version::Version;

const WATCH_PERIOD_MS: u32 = 100;
/// Beyond `watch`, for a probe that has given no verdict yet.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(30);

/// The error is for the fleet, so it has no program's output. That is in this component's history.
pub(crate) async fn answer(
    component: &mut Lifecycle,
    Handover { offer, step }: Handover,
) -> Result<(), String> {
    let installed = component.installed();
    let Some(tree) = installed.current().filter(|_| installed.record().stopped != Some(StoppedBy::Operator))
    else {
        return Ok(());
    };
    let outcome = match (installed.load(tree).await, step) {
        (Ok(version), HandoverStep::Check) => check(&mut component.site(), &version, &offer).await,
        (Ok(version), HandoverStep::Take { before, is_revert }) => {
            installed.as_reader().keep_links_of(&installed.trees_in_use(), &offer.component);
            // Its version may have changed while this waited in the queue.
            let due = installed.as_reader().offer_for(tree, &offer.component);
            take(component, &version, due.as_ref().unwrap_or(&offer), before, is_revert).await
        }
        (Err(error), _) => Err(error),
    };
    let Err(error) = outcome else { return Ok(()) };
    component.installed_mut().note(ServiceStep::Failure, format!("it did not take {offer:?}: {error}")).await;
    Err(error.to_driver_error().words().to_owned())
}

async fn check(site: &mut Site<'_>, version: &Version, offer: &Offer) -> Result<(), WorkError> {
    check_readable(version, offer).map_err(WorkError::Failed)?;
    let mut program = version.program(version.definition.reload.check.as_deref().unwrap_or_default());
    for name in secrets_from(offer, version) {
        let gone = || WorkError::Failed(format!("it uses the secret {name}, which {offer:?} lacks"));
        program.secrets.insert(name.to_owned(), offer.secret_path(name).ok_or_else(gone)?);
    }
    if version.definition.reload.check.is_none() {
        return Ok(());
    }
    let link = version.links.files(&offer.component).display().to_string();
    for text in program.command.iter_mut().chain(program.environment.values_mut()) {
        *text = text.replace(&link, &offer.files.to_string_lossy());
    }
    site.run_command(version, "reload_check", program, version.definition.hooks.timeout).await
}

async fn take(
    component: &mut Lifecycle,
    version: &Version,
    offer: &Arc<Offer>,
    before: Option<Arc<Offer>>,
    is_revert: bool,
) -> Result<(), WorkError> {
    // Even a reload that fails may have changed something, so going back repeats it.
    let had = component.record_settings(version.tree, offer).or(before);
    let had = had.as_deref();
    let secrets = changed_secrets(version, offer, had);
    if secrets.is_empty() && had.is_some_and(|had| had.files_digest == offer.files_digest) {
        return Ok(());
    }
    // A process keeps the variables and the credentials that it was started with.
    let is_in_variables = |text: &String| secret_names(text).any(|name| secrets.contains(&name));
    let must_restart = !component.processes().is_running()
        || component.installed().record().stopped.is_some()
        || version.base.secret_variables.values().any(is_in_variables);
    let reloaded_by = match &version.definition.reload.by {
        ReloadBy::Command(words) if !must_restart => {
            let program = with_previous_secrets(version, words, offer, had);
            component
                .site()
                .run_command(version, "reload", program, version.definition.hooks.timeout)
                .await?;
            Some("its reload command".to_owned())
        }
        ReloadBy::Signal(name) if !must_restart && secrets.is_empty() => {
            send(component.processes().supervisor(), name)?;
            Some(format!("SIG{name}"))
        }
        ReloadBy::Nothing if !must_restart && secrets.is_empty() => Some("reading its files".to_owned()),
        _ => None,
    };
    match reloaded_by {
        Some(_) => note_secrets(component.installed_mut(), version, offer, had, &secrets).await,
        None => component.restart_for_settings(version).await?,
    }
    let watched = if is_revert { Ok(()) } else { watch(&component.site(), version).await };
    // What failed with the settings before says nothing about these.
    component.judge_afresh();
    watched?;
    let how = reloaded_by.as_deref().unwrap_or("a restart");
    component.installed_mut().note(ServiceStep::Reload, format!("took {offer:?} by {how}")).await;
    Ok(())
}

fn changed_secrets<'a>(version: &'a Version, offer: &Offer, had: Option<&Offer>) -> Vec<&'a str> {
    let digest = |offer: &Offer, name: &str| offer.secrets.get(name).map(|secret| secret.digest);
    let mut secrets = secrets_from(offer, version);
    secrets.retain(|name| had.is_none_or(|had| digest(had, name) != digest(offer, name)));
    secrets
}

fn send(supervisor: &Supervisor, name: &str) -> Result<(), WorkError> {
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
    for pid in overview.serving().filter_map(|one| Pid::from_raw(one.status.borrow().pid?.cast_signed())) {
        kill_process(pid, signal)
            .map_err(|error| WorkError::Failed(format!("the signal cannot be sent: {error}")))?;
    }
    Ok(())
}

/// Fails if a process ends during `watch`, or its probe fails at the end of it.
async fn watch(site: &Site<'_>, version: &Version) -> Result<(), WorkError> {
    let probe = version.definition.own_probe().map(|probe| Probe {
        initial_delay_ms: 0,
        period_ms: WATCH_PERIOD_MS,
        failure_threshold: 2,
        success_threshold: 1,
        ..probe.clone()
    });
    let mut verdict = if probe.is_some() { None } else { Some(Ok(())) };
    let mut probe = probe.map(|probe| ProbeRun::unmeasured(site, version, probe)).unwrap_or_default();
    let mut service = site.supervisor().status();
    let end = Instant::now() + version.definition.reload.watch;
    let restarts = service.borrow().restarts;
    let has_ended = |now: &ServiceStatus| now.restarts > restarts || now.state != ServiceState::Running;
    loop {
        tokio::select! {
            report = probe.next() => match report.health {
                Health::Healthy => verdict = Some(Ok(())),
                Health::Unhealthy => verdict = Some(Err(WorkError::Failed(report.note))),
                Health::Unknown => {}
            },
            Ok(exit) = async { service.wait_for(has_ended).await.map(|now| now.last_exit.clone()) } => {
                return Err(WorkError::Failed(format!("it ended ({})", exit.as_deref().unwrap_or("it was stopped"))));
            }
            () = sleep_until(if verdict.is_some() { end } else { end + VERDICT_TIMEOUT }) => {
                return verdict.unwrap_or_else(|| Err(WorkError::Failed("its probe gave no answer".to_owned())));
            }
        }
    }
}

/// A password is often changed by logging in with the one before.
fn with_previous_secrets(version: &Version, words: &[String], offer: &Offer, had: Option<&Offer>) -> Program {
    let mut program = version.program(words);
    let link = version.links.secrets(&offer.component);
    for (name, path) in program.secrets.clone().into_iter().filter(|(_, path)| path.starts_with(&link)) {
        let previous = had.and_then(|had| had.secret_path(&name)).filter(|path| path.exists());
        program.secrets.insert(format!("{name}.previous"), previous.unwrap_or(path));
    }
    program
}
