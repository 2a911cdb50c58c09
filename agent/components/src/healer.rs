//! What follows when restarts do not help: repair the files, run the version before, leave it stopped.

use std::time::Duration;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::DriverError;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::HealStep;
use groundswell_running::service::ServiceState;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::decryption;
use crate::jobs::Report;
use crate::lifecycle::Lifecycle;
use crate::record::{Replacement, StoppedBy};

/// Between repairs of a missing program.
const REPAIR_PAUSE: Duration = Duration::from_secs(5);
/// After running this long, a service has all steps ahead of it again.
const STABLE_TIME: Duration = Duration::from_secs(60);

type RepairOutcome = Result<(), DriverError>;

#[derive(Clone, Copy)]
struct Symptoms {
    state: ServiceState,
    has_exited: bool,
    lacks_program: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Healer {
    /// The start that all of this is about.
    fresh_starts: u32,
    /// When it was last seen down.
    down_at: Option<Instant>,
    exits_in_a_row: u32,
    /// A program that alters its files at each start is repaired only once.
    repaired_at: Option<Instant>,
    repair_failed: bool,
    repair: Option<(Digest, oneshot::Receiver<RepairOutcome>)>,
}

/// Deciding.
impl Healer {
    /// Returns whether the service has just become stable.
    fn observe(&mut self, state: ServiceState, has_exited: bool, now: Instant) -> bool {
        self.exits_in_a_row = self.exits_in_a_row.saturating_add(has_exited.into());
        if has_exited || state != ServiceState::Running {
            self.down_at = Some(now);
        }
        let is_stable = self.down_at.take_if(|at| now - *at >= STABLE_TIME).is_some();
        if is_stable {
            self.exits_in_a_row = 0;
            self.repaired_at = None;
            self.repair_failed = false;
        }
        is_stable
    }

    fn has_given_up(&self, symptoms: Symptoms, may_repair: bool) -> bool {
        let cannot_start = symptoms.lacks_program && (self.repair_failed || !may_repair);
        symptoms.state == ServiceState::GaveUp || symptoms.state == ServiceState::Stopped && cannot_start
    }

    /// No restart brings a file back, so the repair does not wait for the last one.
    fn is_repair_due(&self, symptoms: Symptoms, now: Instant) -> bool {
        let keeps_exiting = symptoms.has_exited && self.exits_in_a_row > 1;
        match self.repaired_at {
            None => symptoms.lacks_program || symptoms.state == ServiceState::GaveUp || keeps_exiting,
            Some(at) => symptoms.lacks_program && now - at >= REPAIR_PAUSE,
        }
    }

    /// Forgets all if the service was switched or restarted on purpose meanwhile. Returns whether it was.
    fn follow_starts(&mut self, component: &Lifecycle) -> bool {
        let fresh_starts = component.processes().fresh_starts();
        let is_fresh = fresh_starts != self.fresh_starts;
        if is_fresh {
            *self = Self { fresh_starts, ..Self::default() };
        }
        is_fresh
    }
}

/// Acting.
impl Healer {
    /// Call when the service's status changes, and every few seconds.
    pub(crate) async fn heal(&mut self, component: &mut Lifecycle) {
        self.follow_starts(component);
        let status = component.processes().supervisor().status().borrow().clone();
        let state = status.state;
        let has_exited = component.follow_service(&status).await;
        if self.observe(state, has_exited, Instant::now()) {
            component.forget_crashes();
        }
        let exit = status.last_exit.as_deref().unwrap_or("its program is missing");
        if has_exited && state != ServiceState::GaveUp {
            let what = format!("it ended ({exit}) and is started again");
            component.installed_mut().note(ServiceStep::HealRestart, what).await;
        }
        let may_act = component.installed().record().stopped.is_none() && self.repair.is_none();
        let Some(version) = component.processes().running().filter(|_| may_act) else { return };
        let Some(heal) = version.definition.heal.clone() else { return };
        let tree = version.tree;
        let may_repair = heal.then.contains(&HealStep::Repair);
        let symptoms = Symptoms { state, has_exited, lacks_program: version.lacks_program() };
        let has_given_up = self.has_given_up(symptoms, may_repair);
        if may_repair
            && self.is_repair_due(symptoms, Instant::now())
            && self.begin_repair(component, tree).await
        {
            return;
        }
        if has_given_up {
            escalate(component, tree, &heal.then, exit).await;
        }
    }

    /// Returns false if no file is altered.
    async fn begin_repair(&mut self, component: &mut Lifecycle, tree: Digest) -> bool {
        if decryption::forget(component.installed().slots(), tree) {
            self.repaired_at = Some(Instant::now());
            return component.start_again().await.is_ok();
        }
        let installed = component.installed_mut();
        let altered = installed.on_slots(move |slots| {
            if let Some(slot) = slots.slots().iter().find(|slot| slot.tree == tree) {
                // The whole folder may be gone. If it cannot be made, the scan finds nothing.
                let _ = std::fs::create_dir(&slot.path);
            }
            let mut all = slots.scan_for_changes().into_iter();
            Ok(all.find(|(of, changes)| *of == tree && !changes.altered.is_empty()))
        });
        let Ok(Some((_, changes))) = altered.await else { return false };
        if !self.repair_failed {
            installed
                .note(ServiceStep::HealRepair, format!("repairing its files: {}", changes.describe()))
                .await;
        }
        let (done, repaired) = oneshot::channel();
        self.repair = Some((tree, repaired));
        installed.outbox().report(Report::Repair { tree, done }).await;
        true
    }

    /// Never returns while no repair is under way. Cancel-safe.
    pub(crate) async fn repaired(&mut self) -> (Digest, RepairOutcome) {
        let Some((tree, done)) = &mut self.repair else { return std::future::pending().await };
        let closed = |_| Err(DriverError::Local("the agent is shutting down".to_owned()));
        let ended = (*tree, done.await.unwrap_or_else(closed));
        self.repair = None;
        ended
    }

    pub(crate) async fn handle_repaired(
        &mut self,
        component: &mut Lifecycle,
        tree: Digest,
        outcome: RepairOutcome,
    ) {
        if self.follow_starts(component) {
            return;
        }
        self.repaired_at = Some(Instant::now());
        self.down_at = Some(Instant::now());
        let failed_before = std::mem::replace(&mut self.repair_failed, outcome.is_err());
        match outcome {
            // Starting puts the rebuilt files in place.
            Ok(())
                if component.installed().current() == Some(tree) && component.start_again().await.is_ok() =>
            {
                let what = "its files are as released again".to_owned();
                component.installed_mut().note(ServiceStep::HealRepair, what).await;
            }
            Err(error) if !failed_before => {
                let what = format!("its files were not repaired: {}", error.words());
                component.installed_mut().note(ServiceStep::Failure, what).await;
            }
            _ => {}
        }
        self.heal(component).await;
    }
}

/// A version may be called `1`, which nobody takes for one at the start of a sentence.
fn keeps_failing(version: &str, exit: &str) -> String {
    format!("version {version} keeps failing ({exit})")
}

async fn escalate(component: &mut Lifecycle, tree: Digest, steps: &[HealStep], exit: &str) {
    let installed = component.installed_mut();
    let failing = keeps_failing(&installed.record().version_name(tree), exit);
    if let Some(instead) = installed.substitute_for(tree).filter(|_| steps.contains(&HealStep::Previous)) {
        return component
            .run_instead(Replacement { failed: tree, instead, has_drifted: false }, &failing)
            .await;
    }
    if steps.contains(&HealStep::Stop) {
        let why = format!("{failing} and is left stopped");
        installed.note(ServiceStep::HealStop, why.clone()).await;
        installed.set_stopped(Some(StoppedBy::Healing { why }));
    }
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
