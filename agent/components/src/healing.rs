//! What follows when restarts do not help: repair the files, run the version before, leave it stopped.

use std::time::Duration;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::DriverError;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::HealStep;
use groundswell_running::service::{ServiceState, ServiceStatus};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::record::{Direction, Replacement, StoppedBy};
use crate::version::Version;
use crate::worker::{Report, Worker};

/// Between repairs of a missing program.
const REPAIR_PAUSE: Duration = Duration::from_secs(5);
/// After running this long, a service has all steps ahead of it again.
const STABLE_TIME: Duration = Duration::from_secs(60);

type RepairOutcome = Result<(), DriverError>;

#[derive(Debug, Default)]
pub(super) struct Healing {
    restarts_seen: u32,
    /// When it was last seen down.
    down_at: Option<Instant>,
    exits_in_a_row: u32,
    /// The same, but only since anything was done about them.
    crashes: u32,
    /// A program that alters its files at each start is repaired only once.
    repaired_at: Option<Instant>,
    repair_failed: bool,
    repair: Option<(Digest, oneshot::Receiver<RepairOutcome>)>,
}

impl Healing {
    /// New processes count their restarts from zero.
    pub(super) fn forget_restarts(&mut self) {
        (self.restarts_seen, self.crashes) = (0, 0);
    }

    pub(super) fn forget_crashes(&mut self) {
        self.crashes = 0;
    }

    /// The exits so far, if there were two more than instances without a stable time between them.
    pub(super) fn crash_loop(&self, instances: u16) -> Option<u32> {
        Some(self.crashes).filter(|crashes| *crashes >= u32::from(instances) + 2)
    }

    /// Never returns while no repair is under way. Cancel-safe.
    pub(super) async fn repaired(&mut self) -> (Digest, RepairOutcome) {
        let Some((tree, done)) = &mut self.repair else { return std::future::pending().await };
        let ended = (
            *tree,
            done.await.unwrap_or_else(|_| Err(DriverError::Local("the agent is shutting down".to_owned()))),
        );
        self.repair = None;
        ended
    }

    /// Returns whether it has exited since the last call.
    fn observe(&mut self, status: &ServiceStatus) -> bool {
        let has_exited = status.restarts > std::mem::replace(&mut self.restarts_seen, status.restarts);
        self.exits_in_a_row = self.exits_in_a_row.saturating_add(has_exited.into());
        self.crashes = self.crashes.saturating_add(has_exited.into());
        if has_exited || status.state != ServiceState::Running {
            self.down_at = Some(Instant::now());
        } else if self.down_at.take_if(|at| at.elapsed() >= STABLE_TIME).is_some() {
            (self.exits_in_a_row, self.crashes, self.repaired_at, self.repair_failed) = (0, 0, None, false);
        }
        has_exited
    }
}

impl Worker {
    /// Called when the service's status changes, and every few seconds.
    pub(super) async fn heal(&mut self) {
        let status = self.supervisor.status().borrow().clone();
        let has_exited = self.healing.observe(&status);
        let exit = status.last_exit.as_deref().unwrap_or("its program is missing");
        if has_exited {
            self.withdraw_share().await;
            self.report_again().await;
            if status.state != ServiceState::GaveUp {
                self.note(ServiceStep::HealRestart, format!("it ended ({exit}) and is started again")).await;
            }
        }
        self.follow_liveness(has_exited);
        let version =
            self.running.as_ref().filter(|_| self.record.stopped.is_none() && self.healing.repair.is_none());
        let Some((version, heal)) =
            version.and_then(|version| Some((version, version.definition.heal.clone()?)))
        else {
            return;
        };
        let (tree, is_missing) = (version.tree, lacks_program(version));
        let repairs = heal.then.contains(&HealStep::Repair);
        let cannot_start =
            is_missing && status.state == ServiceState::Stopped && (self.healing.repair_failed || !repairs);
        let gave_up = status.state == ServiceState::GaveUp || cannot_start;
        // No restart brings a file back, so the repair does not wait for the last one.
        let is_due = match self.healing.repaired_at {
            None => is_missing || gave_up || has_exited && self.healing.exits_in_a_row > 1,
            Some(at) => is_missing && at.elapsed() >= REPAIR_PAUSE,
        };
        if repairs && is_due && self.begin_repair(tree).await {
            return;
        }
        if gave_up {
            self.escalate(tree, &heal.then, exit).await;
        }
    }

    /// Returns false if no file is altered.
    async fn begin_repair(&mut self, tree: Digest) -> bool {
        if self.forget_decrypted(tree) {
            self.healing.repaired_at = Some(Instant::now());
            return self.start_again().await.is_ok();
        }
        let altered = self.on_slots(move |slots| {
            if let Some(slot) = slots.slots().iter().find(|slot| slot.tree == tree) {
                // The whole folder may be gone. If it cannot be made, the scan finds nothing.
                let _ = std::fs::create_dir(&slot.path);
            }
            Ok(slots
                .scan_for_changes()
                .into_iter()
                .find(|(of, changes)| *of == tree && !changes.altered.is_empty()))
        });
        let Ok(Some((_, changes))) = altered.await else { return false };
        if !self.healing.repair_failed {
            self.note(ServiceStep::HealRepair, format!("repairing its files: {}", changes.describe())).await;
        }
        let (done, repaired) = oneshot::channel();
        self.healing.repair = Some((tree, repaired));
        self.context.report(Report::Repair { tree, done }).await;
        true
    }

    pub(super) async fn handle_repaired(&mut self, tree: Digest, outcome: RepairOutcome) {
        (self.healing.repaired_at, self.healing.down_at) = (Some(Instant::now()), Some(Instant::now()));
        let failed_before = std::mem::replace(&mut self.healing.repair_failed, outcome.is_err());
        match outcome {
            // Starting puts the rebuilt files in place.
            Ok(()) if self.current() == Some(tree) && self.start_again().await.is_ok() => {
                self.note(ServiceStep::HealRepair, "its files are as released again".to_owned()).await;
            }
            Err(error) if !failed_before => {
                self.note(ServiceStep::Failure, format!("its files were not repaired: {}", error.words()))
                    .await;
            }
            _ => {}
        }
        self.heal().await;
    }

    async fn escalate(&mut self, tree: Digest, steps: &[HealStep], exit: &str) {
        let failing = format!("{} keeps failing ({exit})", self.record.version_name(tree));
        if steps.contains(&HealStep::Previous) && self.run_version_before(tree, &failing, false).await {
            return;
        }
        if steps.contains(&HealStep::Stop) {
            let why = format!("{failing} and is left stopped");
            self.note(ServiceStep::HealStop, why.clone()).await;
            self.record.stopped = Some(StoppedBy::Healing { why });
        }
        let _ = self.start_again().await;
    }

    /// Returns false if there is none to go back to.
    pub(super) async fn run_version_before(&mut self, tree: Digest, why: &str, has_drifted: bool) -> bool {
        let Some(instead) = self.version_before(tree).filter(|_| self.record.healed.is_none()) else {
            return false;
        };
        self.note(
            ServiceStep::HealPrevious,
            format!("{why}: going back to {}", self.record.version_name(instead)),
        )
        .await;
        self.record.healed = Some(Replacement { failed: tree, instead, has_drifted });
        // A failure shows in the status, and leads to the next step.
        let _ = self.go_back(Some(instead)).await;
        self.start_probes().await;
        true
    }

    /// Never a version that the fleet has stopped, or has rolled back from.
    pub(super) fn version_before(&self, tree: Digest) -> Option<Digest> {
        let switch = self.record.switch.filter(|switch| {
            switch.to == tree && !switch.is_revert && switch.direction == Some(Direction::Forward)
        })?;
        switch.from.filter(|from| self.slots.has(from))
    }

    /// The version that runs when the core asks for `tree`.
    pub(super) fn replacement_for(&self, tree: Digest) -> Digest {
        self.record.healed.filter(|healed| healed.failed == tree).map_or(tree, |healed| healed.instead)
    }

    pub(super) fn describe_replacement(&self) -> Option<String> {
        let Replacement { failed, instead, has_drifted } =
            self.record.healed.filter(|healed| self.current() == Some(healed.instead))?;
        let (failed, instead) = (self.record.version_name(failed), self.record.version_name(instead));
        let what = if has_drifted { "drifted" } else { "kept failing" };
        Some(format!(
            "{failed} {what}, so {instead} runs; `swell component restart {}` tries {failed} again",
            self.name()
        ))
    }
}

fn lacks_program(version: &Version) -> bool {
    version.program_file().is_some_and(|file| file.starts_with(&version.base.slot))
        && version.check_program().is_err()
}
