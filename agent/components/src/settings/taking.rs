//! A service takes changed settings: by signal, command or restart.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use groundswell_protocol::facts::health::Health;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::probe::Probe;
use groundswell_release::definition::ReloadBy;
use groundswell_running::service::ServiceState;
use groundswell_running::service::runner::Program;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep_until};

use super::{Handover, Offer, Step};
use crate::error::WorkError;
use crate::healing::Healing;
use crate::probing::next_report;
use crate::record::StoppedBy;
use crate::version::Version;
use crate::worker::Worker;

const WATCH_PERIOD_MS: u32 = 100;
/// Beyond `watch`, for a probe that has given no verdict yet.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(30);

fn signal(name: &str) -> Signal {
    match name {
        "USR1" => Signal::USR1,
        "USR2" => Signal::USR2,
        "INT" => Signal::INT,
        "QUIT" => Signal::QUIT,
        "WINCH" => Signal::WINCH,
        "ALRM" => Signal::ALARM,
        _ => Signal::HUP,
    }
}

impl Offer {
    fn secret_path(&self, name: &str) -> Option<PathBuf> {
        self.secrets_folder
            .as_ref()
            .filter(|_| self.secrets.contains_key(name))
            .map(|folder| folder.join(name))
    }

    /// The names of a service's secrets that come from this component.
    fn secrets_of<'a>(&self, version: &'a Version) -> Vec<&'a str> {
        let link = version.links.secrets(&self.component);
        let own = version.base.secrets.iter().filter(|(_, path)| path.starts_with(&link));
        own.map(|(name, _)| name.as_str()).collect()
    }

    /// Whether it changes the service's files, and which of its secrets.
    fn changes<'a>(&self, version: &'a Version, had: Option<&Self>) -> (bool, Vec<&'a str>) {
        let digest = |offer: &Self, name: &str| offer.secrets.get(name).map(|secret| secret.digest);
        let mut secrets = self.secrets_of(version);
        secrets.retain(|name| had.is_none_or(|had| digest(had, name) != digest(self, name)));
        (had.is_none_or(|had| had.files_digest != self.files_digest), secrets)
    }
}

impl Worker {
    /// The error is for the fleet, so it has no program's output. That is in this component's history.
    pub(crate) async fn answer_handover(&mut self, Handover { offer, step }: Handover) -> Result<(), String> {
        let Some(tree) = self.current().filter(|_| self.record.stopped != Some(StoppedBy::Operator)) else {
            return Ok(());
        };
        let outcome = match (self.load(tree).await, step) {
            (Ok(version), Step::Check) => self.check_offer(&version, &offer).await,
            (Ok(version), Step::Take { before, is_revert }) => {
                self.tidy_links(&offer.component);
                // Its version may have changed while this waited in the queue.
                let due = self.offer_for(tree, &offer.component).unwrap_or_else(|| Arc::clone(&offer));
                self.take(&version, &due, before, is_revert).await
            }
            (Err(error), _) => Err(error),
        };
        let Err(error) = outcome else { return Ok(()) };
        self.note(ServiceStep::Failure, format!("it did not take {offer:?}: {error}")).await;
        Err(error.to_driver_error().words().to_owned())
    }

    async fn check_offer(&mut self, version: &Version, offer: &Offer) -> Result<(), WorkError> {
        check_readable(version, offer).map_err(WorkError::Failed)?;
        let mut program = version.program(version.definition.reload.check.as_deref().unwrap_or_default());
        for name in offer.secrets_of(version) {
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
        self.run_command(version, "reload_check", program, version.definition.hooks.timeout).await
    }

    async fn take(
        &mut self,
        version: &Version,
        offer: &Arc<Offer>,
        before: Option<Arc<Offer>>,
        is_revert: bool,
    ) -> Result<(), WorkError> {
        // Even a reload that fails may have changed something, so going back repeats it.
        let had =
            self.settings.taken.insert((version.tree, offer.component.clone()), Arc::clone(offer)).or(before);
        let (has_new_files, secrets) = offer.changes(version, had.as_deref());
        if !has_new_files && secrets.is_empty() {
            return Ok(());
        }
        let mut in_variables = version
            .base
            .secret_variables
            .values()
            .flat_map(|text| groundswell_release::placeholders::secret_names(text));
        // A process keeps the variables and the credentials that it was started with.
        let must_restart = !self.is_running()
            || self.record.stopped.is_some()
            || in_variables.any(|name| secrets.contains(&name));
        let how = match &version.definition.reload.by {
            ReloadBy::Command(words) if !must_restart => {
                let program = with_previous_secrets(version, words, offer, had.as_deref());
                self.run_command(version, "reload", program, version.definition.hooks.timeout).await?;
                self.note_secrets(offer, had.as_deref(), &secrets, version).await;
                "its reload command".to_owned()
            }
            ReloadBy::Signal(name) if !must_restart && secrets.is_empty() => {
                self.send(signal(name))?;
                self.note_secrets(offer, had.as_deref(), &[], version).await;
                format!("SIG{name}")
            }
            ReloadBy::Nothing if !must_restart && secrets.is_empty() => {
                self.note_secrets(offer, had.as_deref(), &[], version).await;
                "reading its files".to_owned()
            }
            _ => {
                self.restart_for_settings(version).await?;
                "a restart".to_owned()
            }
        };
        let watched = if is_revert { Ok(()) } else { self.watch_after_reload(version).await };
        // What failed with the settings before says nothing about these.
        self.judge_afresh();
        watched?;
        self.note(ServiceStep::Reload, format!("took {offer:?} by {how}")).await;
        Ok(())
    }

    fn send(&self, signal: Signal) -> Result<(), WorkError> {
        let overview = self.supervisor.overview().borrow().clone();
        for pid in overview
            .serving()
            .filter_map(|instance| Pid::from_raw(instance.status.borrow().pid?.cast_signed()))
        {
            kill_process(pid, signal)
                .map_err(|error| WorkError::Failed(format!("the signal cannot be sent: {error}")))?;
        }
        Ok(())
    }

    async fn restart_for_settings(&mut self, version: &Version) -> Result<(), WorkError> {
        self.stop_probes();
        (self.record.stopped, self.healing) = (None, Healing::default());
        let mut outcome = self.run_version(version, true).await;
        if outcome.is_ok() {
            outcome = self.start_current().await;
        } else {
            self.supervisor.fall_back();
            self.must_start = true;
        }
        self.start_probes().await;
        outcome
    }

    /// Fails if a process ends during `watch`, or its probe fails at the end of it.
    async fn watch_after_reload(&self, version: &Version) -> Result<(), WorkError> {
        let quick = |probe: &Probe| Probe {
            initial_delay_ms: 0,
            period_ms: WATCH_PERIOD_MS,
            failure_threshold: 2,
            success_threshold: 1,
            ..probe.clone()
        };
        let probe = version.definition.own_probe().map(quick);
        let mut verdict = if probe.is_some() { None } else { Some(Ok(())) };
        let mut probes = probe.and_then(|probe| self.monitor(version, vec![probe], false));
        let (mut service, end) = (self.supervisor.status(), Instant::now() + version.definition.reload.watch);
        let restarts = service.borrow().restarts;
        loop {
            tokio::select! {
                report = next_report(&mut probes) => match report.health {
                    Health::Healthy => verdict = Some(Ok(())),
                    Health::Unhealthy => verdict = Some(Err(WorkError::Failed(report.note))),
                    Health::Unknown => {}
                },
                Ok(exit) = async { service.wait_for(|now| now.restarts > restarts || now.state != ServiceState::Running).await.map(|now| now.last_exit.clone()) } => {
                    return Err(WorkError::Failed(format!("it ended ({})", exit.as_deref().unwrap_or("it was stopped"))));
                }
                () = sleep_until(if verdict.is_some() { end } else { end + VERDICT_TIMEOUT }) => {
                    return verdict.unwrap_or_else(|| Err(WorkError::Failed("its probe gave no answer".to_owned())));
                }
            }
        }
    }

    /// Call before new processes start. Notes what they get.
    pub(crate) async fn take_at_start(&mut self, version: &Version) -> Result<(), WorkError> {
        for name in &version.definition.config {
            self.tidy_links(name);
            let Some(offer) = self.offer_for(version.tree, name) else { continue };
            check_readable(version, &offer).map_err(WorkError::Blocked)?;
            self.note_secrets(&offer, None, &offer.secrets_of(version), version).await;
            self.settings.taken.insert((version.tree, name.clone()), offer);
        }
        Ok(())
    }

    /// Notes the `given` secrets, and those in files that have changed.
    async fn note_secrets(&mut self, offer: &Offer, had: Option<&Offer>, given: &[&str], version: &Version) {
        let is_new = |name: &str| {
            had.and_then(|had| had.secrets.get(name))
                .is_none_or(|old| old.digest != offer.secrets[name].digest)
        };
        let handed = offer
            .secrets
            .iter()
            .filter(|(name, secret)| given.contains(&name.as_str()) || secret.is_in_files && is_new(name));
        let names: Vec<String> =
            handed.map(|(name, secret)| format!("{name} (value {:.8})", secret.about.id)).collect();
        for some in names.chunks(8) {
            self.note(
                ServiceStep::Secret,
                format!("{} was given {} from {offer:?}", version.name, some.join(", ")),
            )
            .await;
        }
    }
}

/// A password is often changed by logging in with the one before.
fn with_previous_secrets(version: &Version, words: &[String], offer: &Offer, had: Option<&Offer>) -> Program {
    let (mut program, link) = (version.program(words), version.links.secrets(&offer.component));
    for (name, path) in program.secrets.clone().into_iter().filter(|(_, path)| path.starts_with(&link)) {
        let previous = had.and_then(|had| had.secret_path(&name)).filter(|path| path.exists());
        program.secrets.insert(format!("{name}.previous"), previous.unwrap_or(path));
    }
    program
}

fn check_readable(version: &Version, offer: &Offer) -> Result<(), String> {
    let (Some(account), Some(file)) = (&version.base.account, &offer.private_file) else { return Ok(()) };
    if account.can_read(&offer.files.join(file)) {
        return Ok(());
    }
    Err(format!(
        "the user `{0}` may not read {file}, which holds a secret: write user = \"{0}\" in the component.toml of {1}",
        account.name(),
        offer.component
    ))
}
