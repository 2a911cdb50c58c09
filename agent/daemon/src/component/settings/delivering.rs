//! Puts a version's files in place, and has the services that read them take them.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use groundswell_protocol::trust::names::ComponentName;
use tokio::sync::oneshot;

use super::{Handover, Offer, Step, files_link, secrets_link};
use crate::access::replace_link;
use crate::clock::unix_ms;
use crate::component::error::WorkError;
use crate::component::record::{StoppedBy, SwitchRecord, SwitchStep};
use crate::component::status::WorkerStatus;
use crate::component::version::Version;
use crate::component::worker::{Job, Worker};
use crate::explain::formatting::span;
use crate::service::ServiceError;

impl Worker {
    /// The services on this machine that read this component, and are meant to run.
    pub(super) fn readers(&self) -> Vec<(ComponentName, WorkerStatus)> {
        let reads = |status: &WorkerStatus| {
            status.reads.contains(&self.context.config.name)
                && status.has_process
                && status.stopped != Some(StoppedBy::Operator)
        };
        let all = self.context.statuses.iter().filter(|(_, status)| reads(&status.borrow()));
        all.map(|(name, status)| (name.clone(), status.borrow().clone())).collect()
    }

    /// Finds what would fail, while the old files stay in place.
    pub(in crate::component) async fn check_settings(&self, version: &Version) -> Result<(), WorkError> {
        match version.definition.is_settings() {
            true => self.hand_over(Handover { offer: self.render(version).await?, step: Step::Check }).await,
            false => Ok(()),
        }
    }

    /// A step of every switch and every start, for any kind of component.
    pub(in crate::component) async fn deliver(
        &mut self,
        version: &Version,
        switch: SwitchRecord,
    ) -> Result<(), WorkError> {
        let offer = if version.definition.is_settings() { Some(self.render(version).await?) } else { None };
        let linked = self.link_files(version, offer.as_deref());
        if let Err(error) = linked {
            // A full disk must not keep a service from running.
            let why = format!("its link `current` cannot be made: {error}");
            if offer.is_some() {
                return Err(WorkError::Blocked(why));
            }
            tracing::warn!(component = self.name(), "{why}.");
        }
        self.offer(offer.clone());
        let mut before = std::mem::replace(&mut self.settings.delivered, offer.clone());
        let is_new = |offer: &Arc<Offer>| {
            switch.next != SwitchStep::Done || before.as_ref().is_some_and(|old| old.id != offer.id)
        };
        let Some(offer) = offer.filter(is_new) else { return Ok(()) };
        if let Some(from) = switch.from.filter(|_| before.is_none()) {
            // An earlier agent began this switch.
            let old = self.load(from).await.ok().filter(|old| old.definition.is_settings());
            before = if let Some(old) = old { self.render(&old).await.ok() } else { None };
        }
        self.settings.delivered_at = Some(Instant::now());
        let step = Step::Take { before: before.clone(), is_revert: switch.is_revert };
        let taken = self.hand_over(Handover { offer, step }).await;
        self.tolerate(switch.is_revert, taken).await
    }

    fn link_files(&self, version: &Version, offer: Option<&Offer>) -> io::Result<()> {
        let (data, folder) = (&self.context.data, std::path::absolute(self.component_folder())?);
        match offer.and_then(|offer| offer.secrets_folder.as_ref()) {
            Some(secrets) => replace_link(&secrets_link(data, self.name()), secrets)?,
            None => drop(std::fs::remove_file(secrets_link(data, self.name()))),
        }
        let files = offer.map_or(&version.base.slot, |offer| &offer.files);
        replace_link(&files_link(data, self.name()), files.strip_prefix(folder).unwrap_or(files))
    }

    fn offer(&self, offer: Option<Arc<Offer>>) {
        let flags = offer.as_ref().and_then(|offer| Some((offer.version.clone(), offer.flags.clone()?)));
        self.context.flags.set(&self.context.config.name, flags);
        self.context.status.send_modify(|status| (status.offer, status.has_files) = (offer, true));
    }

    /// After a first release has failed.
    pub(in crate::component) fn withdraw_files(&mut self) {
        for link in [files_link, secrets_link] {
            // It may never have been made.
            let _ = std::fs::remove_file(link(&self.context.data, self.name()));
        }
        self.offer(None);
        self.settings.delivered = None;
        self.remove_rendered(&[]);
    }

    /// Forward it ends at the first reader that fails. Back it reaches them all.
    async fn hand_over(&self, handover: Handover) -> Result<(), WorkError> {
        let mut outcome = Ok(());
        for (name, reader) in self.readers() {
            let (answer, answered) = oneshot::channel();
            let asked = async {
                reader.jobs.as_ref()?.upgrade()?.send(Job::Settings(handover.clone(), answer)).await.ok()?;
                answered.await.ok()
            };
            let answered = self.context.shutdown.run_until_cancelled(asked).await.flatten();
            if let Err(why) = answered.ok_or(ServiceError::Closed)? {
                outcome = Err(WorkError::Failed(format!("{name} did not take it: {why}")));
                if !matches!(handover.step, Step::Take { is_revert: true, .. }) {
                    break;
                }
            }
        }
        outcome
    }

    /// Files in memory can vanish, as when logind clears `/dev/shm`.
    pub(in crate::component) fn has_lost_files(&self) -> bool {
        let mut folders = self
            .settings
            .delivered
            .iter()
            .flat_map(|offer| offer.secrets_folder.iter().chain([&offer.files]));
        folders.any(|folder| !folder.exists())
    }

    pub(in crate::component) fn remove_old_files(&self) {
        self.remove_rendered(&self.settings.delivered.iter().map(Arc::as_ref).collect::<Vec<_>>());
    }

    /// What an operator should see to.
    pub(in crate::component) fn settings_remark(&self) -> Option<String> {
        let offer = self.settings.delivered.as_ref()?;
        if offer.flags.is_some() && self.context.flags.listen.is_none() {
            return Some(
                "its flags are not served: write flags = \"127.0.0.1:8016\" at the top of agent.toml"
                    .to_owned(),
            );
        }
        let (due, name) = offer
            .secrets
            .iter()
            .filter_map(|(name, secret)| Some((secret.about.due_unix_s()?, name)))
            .min()?;
        let late_ms = unix_ms().checked_sub(due.saturating_mul(1000))?;
        Some(format!("the secret {name} has been due for {}: run `swell secret rotate`", span(late_ms)))
    }
}
