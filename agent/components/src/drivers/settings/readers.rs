//! Finds the readers of settings, which are the services on this machine that read them, and hands each a new version.

use std::sync::Arc;

use futures::future::join_all;
use groundswell_application::Role;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::DriverError;
use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_running::service::ServiceError;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::error::WorkError;
use crate::installation::Installation;
use crate::jobs::Job;
use crate::offer::{Change, Handover, HandoverStep, KeptOffers, Offer, OfferedVariables};
use crate::record::{KeptSettings, StoppedBy};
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

    /// Sends a job to the reader's task, and returns its answer. Returns `None` if the task has ended.
    async fn ask(
        &self,
        job: impl FnOnce(oneshot::Sender<Result<(), DriverError>>) -> Job,
    ) -> Option<Result<(), DriverError>> {
        let (answer, answered) = oneshot::channel();
        let jobs = self.status.jobs.as_ref()?.upgrade()?;
        jobs.send(job(answer)).await.ok()?;
        // A sender would keep the task's queue open during the wait.
        drop(jobs);
        answered.await.ok()
    }

    fn is_stopped(&self) -> bool {
        self.status.stopped == Some(StoppedBy::Operator) || self.status.is_with_compose
    }
}

pub(super) fn named(settings: &Installation, name: &ComponentName) -> Option<Reader> {
    let status = settings.statuses().get(name)?.borrow().clone();
    Some(Reader { name: name.clone(), status })
}

pub(super) fn all(settings: &Installation) -> Vec<Reader> {
    let is_reader =
        |status: &ComponentStatus| status.has_process && status.reads.contains(&settings.config().name);
    settings.statuses().filter(is_reader).into_iter().map(|(name, status)| Reader { name, status }).collect()
}

/// Returns the readers that are meant to run with the current version.
pub(super) fn of_current(settings: &Installation) -> Vec<Reader> {
    if is_empty_beginning(settings) {
        return Vec::new();
    }
    meant_to_run(settings)
}

/// Returns the readers that are neither stopped, nor keep older settings.
pub(super) fn meant_to_run(settings: &Installation) -> Vec<Reader> {
    let mut readers = all(settings);
    readers.retain(|reader| !reader.is_stopped() && !reader.is_kept_from(settings, settings.current()));
    readers
}

/// Whether it is certain that no reader is meant to run on this machine.
pub(super) fn is_unread(settings: &Installation) -> bool {
    // A component that is still opening has not said what it reads.
    let are_all_known = settings.statuses().all().values().all(|status| !status.borrow().is_opening());
    are_all_known && all(settings).iter().all(Reader::is_stopped)
}

/// Whether these are the empty variables that go before an application's first ones. They change nothing, and must pass
/// even if it is down for want of a variable.
pub(super) fn is_empty_beginning(settings: &Installation) -> bool {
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

/// Gives each reader what `handover_for` returns for it. Going forward, it ends with the first turn that fails. Going
/// back, it reaches them all.
pub(super) async fn hand_over(
    settings: &Installation,
    shutdown: &CancellationToken,
    handover_for: &(dyn Fn(&Reader) -> Option<Handover> + Sync),
) -> Result<(), WorkError> {
    let mut due = Vec::new();
    let mut is_revert = false;
    for reader in all(settings) {
        if reader.is_stopped() {
            continue;
        }
        let Some(handover) = handover_for(&reader) else { continue };
        is_revert |= matches!(handover.step, HandoverStep::Take { change: Change::Revert, .. });
        due.push((reader, handover));
    }

    let mut outcome = Ok(());
    for turn in into_turns(due, &settings.config().name, is_revert) {
        let mut questions = Vec::new();
        for (reader, handover) in &turn {
            questions.push(reader.ask(|answer| Job::Settings(handover.clone(), answer)));
        }
        let answers = shutdown.run_until_cancelled(join_all(questions)).await.ok_or(ServiceError::Closed)?;
        for ((reader, _), answer) in turn.iter().zip(answers) {
            if let Err(why) = answer.ok_or(ServiceError::Closed)? {
                outcome = Err(WorkError::Failed(format!("{} did not take it: {}", reader.name, why.words())));
            }
        }
        if outcome.is_err() && !is_revert {
            break;
        }
    }
    outcome
}

/// Has the models that validate what they read take a component's plain files, such as weights. They would otherwise
/// load those untested at their next start.
pub(crate) async fn hand_files_to_models(
    files: &Installation,
    shutdown: &CancellationToken,
    change: Change,
) -> Result<(), WorkError> {
    let mut outcome = Ok(());
    for reader in all(files) {
        if reader.is_stopped() || !reader.status.reader_state.is_validated {
            continue;
        }
        let asking = reader.ask(|answer| Job::TakeFiles(files.config().name.clone(), change, answer));
        if let Err(why) = shutdown.run_until_cancelled(asking).await.flatten().ok_or(ServiceError::Closed)? {
            outcome = Err(WorkError::Failed(format!("{} did not take it: {}", reader.name, why.words())));
        }
        if outcome.is_err() && change != Change::Revert {
            break;
        }
    }
    outcome
}

/// Groups the readers that are asked at the same time. Those of usual settings go one by one.
///
/// An application's workers finish their jobs side by side. Its main process takes new variables last: their trial
/// begins once all have them, and clients would meet them unjudged for a worker's whole `grace`.
fn into_turns<T>(due: Vec<(Reader, T)>, settings: &ComponentName, is_revert: bool) -> Vec<Vec<(Reader, T)>> {
    let Role::VariablesOf(application) = Role::of(settings, ComponentKind::Config, None) else {
        return due.into_iter().map(|entry| vec![entry]).collect();
    };
    if is_revert {
        return vec![due];
    }
    let (main, others) = due.into_iter().partition(|(reader, _)| reader.name == application);
    vec![others, main]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_main_process_takes_variables_last_and_goes_back_at_once() {
        let name = |text: &str| ComponentName::new(text).unwrap();
        let sizes = |settings, is_revert| -> Vec<usize> {
            let due = ["shop", "shop-mail", "shop-sms"]
                .map(|text| (Reader { name: name(text), status: ComponentStatus::default() }, ()));
            into_turns(Vec::from(due), &name(settings), is_revert).iter().map(Vec::len).collect()
        };
        assert_eq!(sizes("shop.variables", false), [2, 1]);
        assert_eq!(sizes("shop.variables", true), [3]);
        assert_eq!(sizes("settings", false), [1, 1, 1]);
    }
}
