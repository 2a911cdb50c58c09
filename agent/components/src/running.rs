//! Starts a version's processes and waits until they are ready.

use std::time::Duration;

use groundswell_protocol::facts::health::Health;
use groundswell_protocol::trust::probe::Probe;
use groundswell_release::definition::{Hook, Instances, Ready};
use groundswell_running::service::{
    Folders, RunAs, Service, ServiceError, ServiceState, Sockets, share_version,
};
use groundswell_storage::access::let_workers_in;
use tokio::time::sleep;

use crate::decrypting::plain_files;
use crate::error::{WorkError, blocking};
use crate::needs::wait_until_up;
use crate::probing::next_report;
use crate::record::SwitchStep;
use crate::version::Version;
use crate::worker::Worker;

/// How long shutdown waits for a version to become ready.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

impl Worker {
    /// A version that it replaces keeps running, if they overlap. With `anew`, running processes are replaced too.
    pub(super) async fn run_version(&mut self, version: &Version, anew: bool) -> Result<(), WorkError> {
        self.check_not_drained()?;
        if let Some(id) = self.record.restoring {
            return Err(WorkError::Blocked(format!("snapshot {id} is only half restored")));
        }
        let starts = version.definition.has_process() && self.record.stopped.is_none();
        if let Some(why) = version.base.forbidden.as_ref().filter(|_| starts) {
            return self.keep_or_refuse(version, why, anew).await;
        }
        if self.running.replace(version.clone()).is_none() {
            self.take_back_versions(version).await;
        }
        let service = match self.record.stopped {
            None => version.service(self.name(), &self.context.data).await?,
            Some(_) => None,
        };
        let Some(service) = service.map(|service| self.keep_label(service)) else {
            self.supervisor.stop().await;
            return Ok(());
        };
        let (count, sockets) = (self.instance_count(version), self.sockets_for(version));
        let anew = anew || self.supervisor.has_ended_instance();
        if anew || self.supervisor.current() != Some(&service) {
            self.measuring.interrupt();
            version.check_program()?;
            self.supervisor.check_ports(&service).await?;
            if self.has_lost_state(version) {
                self.warn(
                    "its state folder was gone, so it starts with an empty one: see `swell snapshot list`"
                        .to_owned(),
                )
                .await;
            }
            version.prepare_folders().await?;
            self.take_at_start(version).await?;
        }
        match anew {
            true => self.supervisor.replace(&service, count, sockets).await?,
            false => self.supervisor.start(&service, count, sockets).await?,
        }
        if !self.supervisor.is_ready() {
            let ready = self.until_shutdown(self.wait_until_ready(version)).await?;
            if let Some(error) = ready.as_ref().err().filter(|_| !self.must_start) {
                tracing::warn!(component = self.name(), %error, "a service process did not come up");
            }
            ready?;
            let folders = Folders::of(&self.context.data, self.name());
            folders.variables().into_iter().for_each(|(_, folder)| let_workers_in(folder));
            self.supervisor.mark_ready();
            self.healing.forget_restarts();
        }
        Ok(())
    }

    /// Earlier agents gave a version's private files to its user, whose process may still run.
    async fn take_back_versions(&self, version: &Version) {
        let Some(account) = version.base.account.clone() else { return };
        let slots = self.slots.slots();
        let _ = blocking(move || {
            for slot in slots.iter().filter_map(plain_files) {
                if let Err(error) = share_version(&slot, &account) {
                    tracing::warn!("{} may still be changed by {}: {error}.", slot.display(), account.name());
                }
            }
        })
        .await;
    }

    /// Starts the current version and its probes, outside a job of the core.
    pub(super) async fn start_again(&mut self) -> Result<(), WorkError> {
        let outcome = self.start_current().await;
        if outcome.is_ok() || self.probing.health.is_none() {
            self.start_probes().await;
        }
        outcome
    }

    /// The same files and settings under another version's name need no restart.
    pub(super) fn keep_label(&self, service: Service) -> Service {
        let Some(current) = self.supervisor.current() else { return service };
        let mut relabelled = service.clone();
        relabelled.program.version.clone_from(&current.program.version);
        if relabelled == *current { relabelled } else { service }
    }

    pub(super) fn instance_count(&self, version: &Version) -> u16 {
        let Instances { min, max } = version.definition.instances;
        let scaled_to = self.record.scaled_to.filter(|_| version.definition.scaling.is_some());
        self.record.instances.or(scaled_to).unwrap_or(min).min(max).max(min)
    }

    /// On a shared socket the old version would answer the new one's probe or hook. A revert does not wait for sockets.
    fn sockets_for(&self, version: &Version) -> Sockets {
        let is_tested =
            matches!(version.definition.ready, Ready::Probe { .. }) || version.has_hook(Hook::AfterSwitch);
        let is_revert =
            self.record.switch.is_some_and(|switch| switch.is_revert && switch.next != SwitchStep::Done);
        // A model loads for long, so even then the other version must serve meanwhile.
        if self.shares.is_some() || is_tested && (!is_revert || version.definition.model.is_some()) {
            Sockets::Separate
        } else {
            Sockets::Shared
        }
    }

    async fn wait_until_ready(&self, version: &Version) -> Result<(), ServiceError> {
        self.supervisor.wait_until_running().await?;
        let Ready::Probe { probe, within } = &version.definition.ready else { return Ok(()) };
        let mut probes = self.monitor(version, vec![Probe { failure_threshold: 1, ..probe.clone() }], false);
        let mut why = "its probe gave no answer".to_owned();
        let mut alive = std::pin::pin!(self.supervisor.watch_current(*within));
        loop {
            tokio::select! {
                report = next_report(&mut probes) => match report.health {
                    Health::Healthy => return Ok(()),
                    Health::Unhealthy => why = report.note,
                    Health::Unknown => {}
                },
                outcome = &mut alive => break outcome?,
            }
        }
        if version.definition.proxied_model().is_some() {
            why += "; it may still load, not listen on ${SWELL_PORT_…}, or not speak plain HTTP";
        }
        Err(ServiceError::NotReady {
            name: format!("{} {}", self.name(), version.name),
            within: *within,
            why,
        })
    }

    pub(super) async fn wait_for_needs(&self, version: &Version) -> Result<(), WorkError> {
        let needs = version.definition.all_needs();
        self.until_shutdown(wait_until_up(&needs, &self.context.statuses)).await?.map_err(WorkError::Blocked)
    }

    /// Shows what `agent.toml` asks for and the machine lacks, before the first release meets it.
    pub(super) async fn hold_configured_ports(&mut self) -> Result<(), ServiceError> {
        let definition = self.context.config.resolve(None);
        if let Some(wanted) = RunAs::of(&definition) {
            wanted.look_up().await?;
        }
        self.supervisor.reserve(&definition.ports)
    }

    pub(super) fn is_running(&self) -> bool {
        self.supervisor.status().borrow().state == ServiceState::Running
    }

    async fn until_shutdown<T>(&self, work: impl Future<Output = T>) -> Result<T, ServiceError> {
        let ended = async {
            self.context.shutdown.cancelled().await;
            sleep(SHUTDOWN_TIMEOUT).await;
        };
        tokio::select! {
            done = work => Ok(done),
            () = ended => Err(ServiceError::Closed),
        }
    }
}
