//! Puts a version's files in place, and has the services that read them take them.

use std::sync::Arc;
use std::time::Instant;

use groundswell_protocol::trust::names::ComponentName;
use groundswell_running::service::ServiceError;
use groundswell_units::clock::unix_ms;
use groundswell_units::formatting::span;
use tokio::sync::oneshot;

use super::keeping::kept_by;
use super::{Handover, KeptOffers, Links, Offer, Step};
use crate::error::WorkError;
use crate::record::{StoppedBy, SwitchRecord, SwitchStep};
use crate::status::WorkerStatus;
use crate::version::Version;
use crate::worker::{Job, Worker};

impl Worker {
    /// The services on this machine that read this component.
    pub(super) fn all_readers(&self) -> Vec<(ComponentName, WorkerStatus)> {
        let reads =
            |status: &WorkerStatus| status.reads.contains(&self.context.config.name) && status.has_process;
        let all = self.context.statuses.iter().filter(|(_, status)| reads(&status.borrow()));
        all.map(|(name, status)| (name.clone(), status.borrow().clone())).collect()
    }

    fn running_readers(&self) -> impl Iterator<Item = (ComponentName, WorkerStatus)> + use<> {
        self.all_readers().into_iter().filter(|(_, reader)| reader.stopped != Some(StoppedBy::Operator))
    }

    /// Those that are meant to run with the current version.
    pub(super) fn readers(&self) -> Vec<(ComponentName, WorkerStatus)> {
        self.running_readers()
            .filter(|(name, reader)| !self.is_kept_from(self.current(), name, reader))
            .collect()
    }

    /// Finds what would fail, while the old files stay in place.
    pub(crate) async fn check_settings(&self, version: &Version) -> Result<(), WorkError> {
        if !version.definition.is_settings() {
            return Ok(());
        }
        let check = Handover { offer: self.render(version).await?, step: Step::Check };
        self.hand_over(|name, reader| {
            (!self.is_kept_from(Some(version.tree), name, reader)).then(|| check.clone())
        })
        .await
    }

    /// A step of every switch and every start, for any kind of component.
    pub(crate) async fn deliver(&mut self, version: &Version, switch: SwitchRecord) -> Result<(), WorkError> {
        let offer = if version.definition.is_settings() { Some(self.render(version).await?) } else { None };
        let kept = self.render_kept(version.tree).await;
        self.await_keepers(&kept).await;
        let links = Links::shared(&self.context.data);
        let linked = match &offer {
            Some(offer) => links.point_at(&self.shared_offer(offer, &kept)),
            None => links.point(&self.context.config.name, &version.base.slot, None),
        };
        if let Err(error) = linked {
            // A full disk must not keep a service from running.
            let why = format!("its link `current` cannot be made: {error}");
            if offer.is_some() {
                return Err(WorkError::Blocked(why));
            }
            tracing::warn!(component = self.name(), "{why}.");
        }
        self.offer(offer.clone(), kept.clone());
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
        let kept_before = match switch.from.filter(|_| switch.next != SwitchStep::Done) {
            Some(from) => self.render_kept(from).await,
            None => kept.clone(),
        };
        self.settings.delivered_at = Some(Instant::now());
        let handover = |name: &ComponentName, reader: &WorkerStatus| {
            let before = kept_by(&kept_before, name, reader).or_else(|| before.clone());
            let offer = kept_by(&kept, name, reader).unwrap_or_else(|| Arc::clone(&offer));
            Some(Handover { offer, step: Step::Take { before, is_revert: switch.is_revert } })
        };
        let taken = self.hand_over(handover).await;
        self.tolerate(switch.is_revert, taken).await
    }

    /// When the agent starts, their workers have yet to say which version they have.
    async fn await_keepers(&self, kept: &KeptOffers) {
        let readers = kept.iter().filter_map(|(kept, _)| self.context.statuses.get(&kept.reader).cloned());
        for mut reader in readers.collect::<Vec<_>>() {
            // Its worker may have ended.
            let _ = reader.wait_for(|reader| reader.is_open || reader.blocked_by.is_some()).await.map(drop);
        }
    }

    fn offer(&self, offer: Option<Arc<Offer>>, kept: KeptOffers) {
        let flags = offer.as_ref().and_then(|offer| Some((offer.version.clone(), offer.flags.clone()?)));
        self.context.flags.set(&self.context.config.name, flags);
        self.context
            .status
            .send_modify(|status| (status.offer, status.kept, status.has_files) = (offer, kept, true));
    }

    /// After a first release has failed.
    pub(crate) fn withdraw_files(&mut self) {
        let (links, name) = (Links::shared(&self.context.data), &self.context.config.name);
        for link in [links.files(name), links.secrets(name)] {
            // It may never have been made.
            let _ = std::fs::remove_file(link);
        }
        self.offer(None, KeptOffers::new());
        self.settings.delivered = None;
        self.remove_rendered(&[]);
    }

    /// Forward it ends at the first reader that fails. Back it reaches them all.
    async fn hand_over(
        &self,
        handover: impl Fn(&ComponentName, &WorkerStatus) -> Option<Handover>,
    ) -> Result<(), WorkError> {
        let mut outcome = Ok(());
        for (name, reader) in self.running_readers() {
            let Some(handover) = handover(&name, &reader) else { continue };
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
    pub(crate) fn has_lost_files(&self) -> bool {
        let offers = self.offers_in_use();
        let mut folders = offers.iter().flat_map(|offer| offer.secrets_folder.iter().chain([&offer.files]));
        folders.any(|folder| !folder.exists())
    }

    fn offers_in_use(&self) -> Vec<Arc<Offer>> {
        let status = self.context.status.borrow();
        self.settings.delivered.iter().chain(status.kept.iter().map(|(_, offer)| offer)).cloned().collect()
    }

    pub(crate) fn remove_old_files(&self) {
        self.remove_rendered(&self.offers_in_use().iter().map(Arc::as_ref).collect::<Vec<_>>());
    }

    /// What an operator should see to.
    pub(crate) fn settings_remark(&self) -> Option<String> {
        let offer = self.settings.delivered.as_ref()?;
        if let Some(keepers) = self.describe_keepers() {
            return Some(keepers);
        }
        if offer.has_overlays && self.context.keyring.labels().is_some_and(|now| now != offer.labels) {
            return Some(offer.describe_old_labels());
        }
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
