//! Heals a service when its runner's restarts do not help: repairs its files, runs the version before, or leaves it
//! stopped. The definition's `heal` says which of these steps are allowed.

use std::sync::Arc;
use std::time::Duration;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::DriverError;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::HealStep;
use groundswell_running::service::ServiceState;
use groundswell_storage::slots::{Changes, Component};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::decryption;
use crate::jobs::Report;
use crate::lifecycle::Lifecycle;
use crate::record::{Replacement, StoppedBy};

/// How long to wait between repairs of a missing program.
const REPAIR_PAUSE: Duration = Duration::from_secs(5);
/// After running this long, a service has all steps ahead of it again.
const STABLE_TIME: Duration = Duration::from_secs(60);

type RepairOutcome = Result<(), DriverError>;

/// What one look at the service has found.
#[derive(Clone, Copy)]
struct Symptoms {
    state: ServiceState,
    /// It has exited since the last look.
    has_exited: bool,
    lacks_program: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Healer {
    /// The count of deliberate starts. When it changes, all other fields are reset.
    fresh_starts: u32,
    /// When it was last seen down.
    down_at: Option<Instant>,
    exits_in_a_row: u32,
    /// When its files were last repaired. A program that alters its files at each start is repaired only once.
    repaired_at: Option<Instant>,
    repair_failed: bool,
    /// The version that the daemon is repairing, and where its answer arrives.
    repair: Option<(Digest, oneshot::Receiver<RepairOutcome>)>,
}

impl Healer {
    /// Records the service's state. Returns whether it has just become stable.
    fn observe(&mut self, state: ServiceState, has_exited: bool, now: Instant) -> bool {
        if has_exited {
            self.exits_in_a_row = self.exits_in_a_row.saturating_add(1);
        }
        if has_exited || state != ServiceState::Running {
            self.down_at = Some(now);
        }

        let is_stable = self.down_at.is_some_and(|at| now - at >= STABLE_TIME);
        if is_stable {
            self.down_at = None;
            self.exits_in_a_row = 0;
            self.repaired_at = None;
            self.repair_failed = false;
        }
        is_stable
    }

    /// Returns whether neither another restart nor a repair will bring the service up.
    fn has_given_up(&self, symptoms: Symptoms, may_repair: bool) -> bool {
        let cannot_start = symptoms.lacks_program && (self.repair_failed || !may_repair);
        symptoms.state == ServiceState::GaveUp || (symptoms.state == ServiceState::Stopped && cannot_start)
    }

    /// Returns whether to repair the files now. No restart brings a file back, so this does not wait for the last
    /// one.
    fn is_repair_due(&self, symptoms: Symptoms, now: Instant) -> bool {
        let keeps_exiting = symptoms.has_exited && self.exits_in_a_row > 1;
        match self.repaired_at {
            None => symptoms.lacks_program || symptoms.state == ServiceState::GaveUp || keeps_exiting,
            Some(at) => symptoms.lacks_program && now - at >= REPAIR_PAUSE,
        }
    }

    /// Forgets all if the service was switched or restarted on purpose meanwhile. Returns whether it was.
    fn reset_after_fresh_start(&mut self, component: &Lifecycle) -> bool {
        let fresh_starts = component.processes().fresh_starts();
        let is_fresh = fresh_starts != self.fresh_starts;
        if is_fresh {
            *self = Self { fresh_starts, ..Self::default() };
        }
        is_fresh
    }

    /// Looks at the service, and takes the next step if one is due. The task calls this when the service's status
    /// changes, and every few seconds.
    pub(crate) async fn heal(&mut self, component: &mut Lifecycle) {
        self.reset_after_fresh_start(component);
        let status = component.processes().supervisor().status().borrow().clone();
        let state =
            if component.processes().is_between_batches() { ServiceState::Running } else { status.state };
        let has_exited = component.follow_service(&status).await;
        if self.observe(state, has_exited, Instant::now()) {
            component.forget_crashes();
        }
        let exit = status.last_exit.as_deref().unwrap_or("its program is missing");
        if has_exited && state != ServiceState::GaveUp {
            let what = format!("it exited ({exit}) and is started again");
            component.installed_mut().note(ServiceStep::HealRestart, what).await;
        }

        if component.installed().record().stopped.is_some() || self.repair.is_some() {
            return;
        }
        let Some(version) = component.processes().running() else { return };
        let Some(heal) = version.definition.heal.clone() else { return };
        let tree = version.tree;
        let may_repair = heal.then.contains(&HealStep::Repair);
        let symptoms = Symptoms { state, has_exited, lacks_program: version.lacks_program() };
        let has_given_up = self.has_given_up(symptoms, may_repair);

        if may_repair && self.is_repair_due(symptoms, Instant::now()) {
            let has_begun = self.begin_repair(component, tree).await;
            if has_begun {
                return;
            }
        }
        if has_given_up {
            escalate(component, tree, &heal.then, exit).await;
        }
    }

    /// Has the version's altered files rebuilt. Returns false if no file is altered.
    async fn begin_repair(&mut self, component: &mut Lifecycle, tree: Digest) -> bool {
        let is_encrypted = decryption::forget(component.installed().slots(), tree);
        if is_encrypted {
            // Starting decrypts its files anew.
            self.repaired_at = Some(Instant::now());
            return component.start_again().await.is_ok();
        }

        let installed = component.installed_mut();
        let scanned = installed.on_slots(move |slots| Ok(scan_for_altered_files(slots, tree))).await;
        let Ok(Some(changes)) = scanned else { return false };
        if !self.repair_failed {
            let what = format!("repairing its files: {}", changes.describe());
            installed.note(ServiceStep::HealRepair, what).await;
        }

        let (done, repaired) = oneshot::channel();
        self.repair = Some((tree, repaired));
        installed.outbox().report(Report::Repair { tree, done }).await;
        true
    }

    /// Waits for the repair to end, which is for ever if none is under way. Cancel-safe.
    pub(crate) async fn repaired(&mut self) -> (Digest, RepairOutcome) {
        let Some((tree, done)) = &mut self.repair else { return std::future::pending().await };
        let tree = *tree;
        let outcome = match done.await {
            Ok(outcome) => outcome,
            Err(_) => Err(DriverError::Local("the agent is shutting down".to_owned())),
        };
        self.repair = None;
        (tree, outcome)
    }

    /// Starts the service after its repair, or notes the failure, and goes on healing.
    pub(crate) async fn handle_repaired(
        &mut self,
        component: &mut Lifecycle,
        tree: Digest,
        outcome: RepairOutcome,
    ) {
        if self.reset_after_fresh_start(component) {
            return;
        }
        self.repaired_at = Some(Instant::now());
        self.down_at = Some(Instant::now());
        let failed_before = self.repair_failed;
        self.repair_failed = outcome.is_err();

        if let Err(error) = outcome {
            if !failed_before {
                let what = format!("its files were not repaired: {}", error.words());
                component.installed_mut().note(ServiceStep::Failure, what).await;
            }
        } else if component.installed().current() == Some(tree) {
            // Starting puts the rebuilt files in place.
            let started = component.start_again().await;
            if started.is_ok() {
                let what = "its files are as released again".to_owned();
                component.installed_mut().note(ServiceStep::HealRepair, what).await;
            }
        }
        self.heal(component).await;
    }
}

fn scan_for_altered_files(slots: &Component, tree: Digest) -> Option<Arc<Changes>> {
    if let Some(slot) = slots.slots().iter().find(|slot| slot.tree == tree) {
        // The whole folder may be gone. If it cannot be made, the scan finds nothing.
        let _ = std::fs::create_dir(&slot.path);
    }
    let (_, changes) = slots.scan_for_changes().into_iter().find(|(scanned, _)| *scanned == tree)?;
    if changes.altered.is_empty() { None } else { Some(changes) }
}

fn keeps_failing(version: &str, exit: &str) -> String {
    // Without the first word, nobody would take a name such as `1` for a version.
    format!("version {version} keeps failing ({exit})")
}

/// Takes the first step that is possible: runs the version before, leaves the service stopped, or starts it again.
async fn escalate(component: &mut Lifecycle, tree: Digest, steps: &[HealStep], exit: &str) {
    let installed = component.installed_mut();
    let failing = keeps_failing(&installed.record().version_name(tree), exit);
    if steps.contains(&HealStep::Previous)
        && let Some(instead) = installed.substitute_for(tree)
    {
        let replacement = Replacement { failed: tree, instead, has_drifted: false };
        component.run_instead(replacement, &failing).await;
        return;
    }

    if steps.contains(&HealStep::Stop) {
        let why = format!("{failing} and is left stopped");
        installed.note(ServiceStep::HealStop, why.clone()).await;
        installed.set_stopped(Some(StoppedBy::Healing { why }));
    }
    // If it is marked as stopped, this ends its processes. A failure shows in the status, and is retried.
    let _ = component.start_again().await;
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXIT: Symptoms = Symptoms { state: ServiceState::Waiting, has_exited: true, lacks_program: false };
    const MISSING: Symptoms =
        Symptoms { state: ServiceState::Stopped, has_exited: false, lacks_program: true };

    #[test]
    fn the_second_exit_calls_for_one_repair_until_the_service_was_stable() {
        let mut healer = Healer::default();
        let now = Instant::now();
        let exits = |healer: &mut Healer, at| {
            [(); 2].map(|()| !healer.observe(EXIT.state, true, at) && healer.is_repair_due(EXIT, at))
        };
        assert_eq!(exits(&mut healer, now), [false, true]);
        healer.repaired_at = Some(now);
        assert_eq!(exits(&mut healer, now + REPAIR_PAUSE), [false, false]);
        assert!(!healer.observe(ServiceState::Running, false, now + STABLE_TIME));
        assert!(healer.observe(ServiceState::Running, false, now + 2 * STABLE_TIME));
        assert_eq!(exits(&mut healer, now + 2 * STABLE_TIME), [false, true]);
    }

    #[test]
    fn a_missing_program_is_given_up_only_without_a_repair_that_works() {
        let mut healer = Healer::default();
        let now = Instant::now();
        assert!(healer.is_repair_due(MISSING, now));
        assert!(!healer.has_given_up(MISSING, true) && healer.has_given_up(MISSING, false));
        healer.repaired_at = Some(now);
        healer.repair_failed = true;
        assert!(healer.has_given_up(MISSING, true) && !healer.is_repair_due(MISSING, now));
        assert!(healer.is_repair_due(MISSING, now + REPAIR_PAUSE));
    }

    #[test]
    fn a_version_is_called_one() {
        assert_eq!(keeps_failing("1", "exit status: 7"), "version 1 keeps failing (exit status: 7)");
    }
}
