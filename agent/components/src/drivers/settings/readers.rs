//! Finds the readers of settings, which are the services on this machine that read them, and hands each a new version.

use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_running::service::ServiceError;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::error::WorkError;
use crate::installation::Installation;
use crate::jobs::Job;
use crate::offer::{Handover, HandoverStep, KeptOffers, Offer, OfferedVariables};
use crate::record::{KeptSettings, Purpose, StoppedBy};
use crate::status::ComponentStatus;

/// A service, as it was when it was looked up.
pub(super) struct Reader {
    pub(super) name: ComponentName,
    pub(super) status: ComponentStatus,
}

impl Reader {
    /// Returns the tree of the reader's current version.
    pub(super) fn tree(&self) -> Option<Digest> {
        self.status.version.as_ref().map(|(tree, _)| *tree)
    }

    pub(super) fn has_shared_links(&self) -> bool {
        self.status.reader_state.has_shared_links
    }

    /// Whether `kept` is about the reader's current version.
    pub(super) fn has(&self, kept: &KeptSettings) -> bool {
        kept.reader == self.name
            && Some(kept.version) == self.tree()
            && kept.trials == self.status.reader_state.trials
    }

    /// Returns the older settings that the reader keeps, if it does.
    pub(super) fn kept_offer(&self, offers: &KeptOffers) -> Option<Arc<Offer>> {
        offers.iter().find(|(kept, _)| self.has(kept)).map(|(_, offer)| Arc::clone(offer))
    }

    /// Whether the reader keeps older settings while their version is `under`.
    pub(super) fn is_kept_from(&self, settings: &Installation, under: Option<Digest>) -> bool {
        settings.record().drivers.kept.iter().any(|kept| Some(kept.under) == under && self.has(kept))
    }

    /// Sends `handover` to the reader's task, and returns its answer. Returns `None` if the task has ended.
    async fn ask(&self, handover: Handover) -> Option<Result<(), String>> {
        let (answer, answered) = oneshot::channel();
        let jobs = self.status.jobs.as_ref()?.upgrade()?;
        jobs.send(Job::Settings(handover, answer)).await.ok()?;
        // A sender would keep the task's queue open during the wait.
        drop(jobs);
        answered.await.ok()
    }

    fn is_stopped(&self) -> bool {
        self.status.stopped == Some(StoppedBy::Operator)
    }
}

pub(super) fn named(settings: &Installation, name: &ComponentName) -> Option<Reader> {
    let status = settings.statuses().get(name)?.borrow().clone();
    Some(Reader { name: name.clone(), status })
}

pub(super) fn all(settings: &Installation) -> Vec<Reader> {
    let mut readers = Vec::new();
    for (name, status) in settings.statuses().all() {
        let status = status.borrow();
        if status.has_process && status.reads.contains(&settings.config().name) {
            readers.push(Reader { name, status: status.clone() });
        }
    }
    readers
}

/// Returns the readers that are meant to run with the current version.
pub(super) fn of_current(settings: &Installation) -> Vec<Reader> {
    if is_empty_beginning(settings) {
        return Vec::new();
    }
    let mut readers = all(settings);
    readers.retain(|reader| !reader.is_stopped() && !reader.is_kept_from(settings, settings.current()));
    readers
}

/// Whether these are the empty variables that go before an application's first ones. They change nothing, and must pass
/// even if it is down for want of a variable.
fn is_empty_beginning(settings: &Installation) -> bool {
    let Some(offer) = settings.outbox().status().offer.clone() else { return false };
    let is_first = settings.record().switch.is_some_and(|switch| switch.from.is_none());
    is_first && offer.variables.as_ref().is_some_and(OfferedVariables::is_empty)
}

/// Returns the readers that have other settings than the current ones.
pub(super) fn keepers(settings: &Installation) -> Vec<Reader> {
    let mut readers = all(settings);
    readers.retain(|reader| reader.is_kept_from(settings, settings.current()));
    readers
}

/// Gives each reader in turn what `handover_for` returns for it. Going forward, it ends at the first reader that fails.
/// Going back, it reaches them all.
pub(super) async fn hand_over(
    settings: &Installation,
    shutdown: &CancellationToken,
    handover_for: &(dyn Fn(&Reader) -> Option<Handover> + Sync),
) -> Result<(), WorkError> {
    let mut outcome = Ok(());
    for reader in all(settings) {
        if reader.is_stopped() {
            continue;
        }
        let Some(handover) = handover_for(&reader) else { continue };
        let is_revert = matches!(handover.step, HandoverStep::Take { purpose: Purpose::Revert, .. });

        let Some(Some(answer)) = shutdown.run_until_cancelled(reader.ask(handover)).await else {
            return Err(ServiceError::Closed.into());
        };
        if let Err(why) = answer {
            outcome = Err(WorkError::Failed(format!("{} did not take it: {why}", reader.name)));
            if !is_revert {
                break;
            }
        }
    }
    outcome
}
