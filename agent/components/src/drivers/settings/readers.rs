//! The services on this machine that read the settings.

use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_running::service::ServiceError;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::error::WorkError;
use crate::installation::Installation;
use crate::jobs::Job;
use crate::offer::{Handover, HandoverStep, KeptOffers, Offer};
use crate::record::{KeptSettings, StoppedBy};
use crate::status::ComponentStatus;

/// A service, as it was when it was looked up.
pub(super) struct Reader {
    pub(super) name: ComponentName,
    pub(super) status: ComponentStatus,
}

impl Reader {
    /// Whether `kept` is about its current version.
    pub(super) fn has(&self, kept: &KeptSettings) -> bool {
        let tree = self.status.version.as_ref().map(|(tree, _)| *tree);
        (&kept.reader, Some(kept.version), kept.trials) == (&self.name, tree, self.status.reading.trials)
    }

    pub(super) fn kept_offer(&self, all: &KeptOffers) -> Option<Arc<Offer>> {
        all.iter().find(|(kept, _)| self.has(kept)).map(|(_, offer)| Arc::clone(offer))
    }

    /// Whether its current version is kept from this version of the settings.
    pub(super) fn is_kept_from(&self, settings: &Installation, under: Option<Digest>) -> bool {
        settings.record().drivers.kept.iter().any(|kept| Some(kept.under) == under && self.has(kept))
    }

    fn is_stopped(&self) -> bool {
        self.status.stopped == Some(StoppedBy::Operator)
    }
}

pub(super) fn named(settings: &Installation, name: &ComponentName) -> Option<Reader> {
    Some(Reader { name: name.clone(), status: settings.statuses().get(name)?.borrow().clone() })
}

pub(super) fn all(settings: &Installation) -> Vec<Reader> {
    let reads =
        |status: &ComponentStatus| status.reads.contains(&settings.config().name) && status.has_process;
    let all = settings.statuses().all().into_iter().filter(|(_, status)| reads(&status.borrow()));
    all.filter_map(|(name, _)| named(settings, &name)).collect()
}

/// Those that are meant to run with the current version.
pub(super) fn of_current(settings: &Installation) -> Vec<Reader> {
    let mut all = all(settings);
    all.retain(|reader| !reader.is_stopped() && !reader.is_kept_from(settings, settings.current()));
    all
}

/// Those that have other settings than the current ones.
pub(super) fn keepers(settings: &Installation) -> Vec<Reader> {
    let mut all = all(settings);
    all.retain(|reader| reader.is_kept_from(settings, settings.current()));
    all
}

/// Forward it ends at the first reader that fails. Back it reaches them all.
pub(super) async fn hand_over(
    settings: &Installation,
    shutdown: &CancellationToken,
    handover: &(dyn Fn(&Reader) -> Option<Handover> + Sync),
) -> Result<(), WorkError> {
    let mut outcome = Ok(());
    for reader in all(settings) {
        let Some(handover) = handover(&reader).filter(|_| !reader.is_stopped()) else { continue };
        let (answer, answered) = oneshot::channel();
        let asked = async {
            reader
                .status
                .jobs
                .as_ref()?
                .upgrade()?
                .send(Job::Settings(handover.clone(), answer))
                .await
                .ok()?;
            answered.await.ok()
        };
        if let Err(why) = shutdown.run_until_cancelled(asked).await.flatten().ok_or(ServiceError::Closed)? {
            outcome = Err(WorkError::Failed(format!("{} did not take it: {why}", reader.name)));
            if !matches!(handover.step, HandoverStep::Take { is_revert: true, .. }) {
                break;
            }
        }
    }
    outcome
}
