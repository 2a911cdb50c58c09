//! The steps from one version to another, forward and back. They are the same for every kind of component.
//!
//! Each step is recorded before it begins. After a crash the switch goes on from there, so the snapshot is made once,
//! and a hook that was interrupted runs again.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::Hook;
use groundswell_running::service::ServiceError;
use groundswell_storage::slots::Component;
use tokio_util::sync::CancellationToken;

use crate::drivers::Drivers;
use crate::error::WorkError;
use crate::installation::Installation;
use crate::jobs::Release;
use crate::probes::Probes;
use crate::processes::{Existing, Processes};
use crate::record::{Direction, SwitchRecord, SwitchStep};
use crate::shares::Shares;
use crate::state::State;
use crate::version::Version;

/// One switch while it is made. What must outlast it is in the [`SwitchRecord`].
pub(crate) struct Switch<'a> {
    installed: &'a mut Installation,
    drivers: &'a mut Drivers,
    processes: &'a mut Processes,
    probes: &'a mut Probes,
    /// Set on the way into a trial. Cancelled when the fleet stops its rollout.
    trial: Option<CancellationToken>,
}

impl<'a> Switch<'a> {
    pub(crate) fn new(
        installed: &'a mut Installation,
        drivers: &'a mut Drivers,
        processes: &'a mut Processes,
        probes: &'a mut Probes,
    ) -> Self {
        Self { installed, drivers, processes, probes, trial: None }
    }

    /// Begins the trial of a release that is checked and prepared.
    pub(crate) async fn begin_trial(
        &mut self,
        version: &Version,
        release: &Release,
    ) -> Result<(), WorkError> {
        self.probes.stop();
        self.installed.end_healing(|healed| healed.failed == release.tree);
        self.installed.set_warning(None);
        self.trial = Some(release.stopped.clone());
        let steps = self.drivers.steps(&self.processes.site(self.installed));
        let manifest = release.manifest.as_deref();
        self.processes.set_shares(manifest.and_then(|manifest| match &steps {
            Some(steps) => Some(Shares::after_steps(&manifest.plan, steps.left)),
            None => Shares::of(&manifest.plan).or_else(|| Shares::keeping_spare(manifest)),
        }));
        if steps.is_some() {
            self.restart_version_before(version).await;
        }
        let rolls_back = manifest.is_some_and(|manifest| manifest.rolls_back);
        self.make_or_undo(version, if rolls_back { Direction::Back } else { Direction::Forward }).await
    }

    /// If both versions have ended with the agent or the machine, the trial's steps need the old one again.
    async fn restart_version_before(&mut self, version: &Version) {
        let is_interrupted =
            self.processes.supervisor().current().is_none() && version.definition.can_split_traffic();
        let Some(old) = self.installed.version_before(version.tree).filter(|_| is_interrupted) else {
            return;
        };
        if let Err(error) = async { self.start(&self.installed.load(old).await?).await }.await {
            let what =
                format!("version {} is tried without the old version beside it: {error}", version.name);
            self.installed.warn(what).await;
            self.processes.pause().await;
        }
    }

    /// If it fails, the old version serves again before this returns.
    pub(crate) async fn make_or_undo(
        &mut self,
        version: &Version,
        direction: Direction,
    ) -> Result<(), WorkError> {
        let before = self.installed.current();
        let mut outcome = Ok(());
        if before != Some(version.tree) {
            outcome = self.begin(version, direction, false).await;
        }
        if outcome.is_ok() {
            outcome = self.finish(version).await;
        }
        if let Some(error) = outcome.as_ref().err().filter(|error| !error.is_shutdown()) {
            self.installed.warn(format!("the switch to {} failed: {error}", version.name)).await;
            if before != Some(version.tree) {
                // If this fails too, it shows in the status and is repeated.
                let _ = self.go_back(before).await;
            }
        }
        outcome
    }

    /// Runs the installed version, as after a start of the agent.
    pub(crate) async fn resume(&mut self, release: &Release) -> Result<(), WorkError> {
        let to = self.installed.record().replacement_for(release.tree);
        if self.installed.current() != Some(to) {
            // The record is behind the journal, so it cannot say which hooks are due.
            self.installed.set_switch(Some(plain_switch(to)));
        }
        self.processes.set_shares(release.manifest.as_ref().and_then(|one| Shares::after_trial(&one.plan)));
        self.start_current().await
    }

    /// The older version is retried until it runs, as there is no alternative. `None` undoes the first release.
    pub(crate) async fn go_back(&mut self, tree: Option<Digest>) -> Result<(), WorkError> {
        self.probes.stop();
        self.processes.begin_leaving();
        self.processes.set_shares(None);
        self.trial = None;
        self.drivers.all().for_each(|driver| driver.end_steps());
        let Some(tree) = tree else { return self.undo_first_release().await };
        if self.installed.current() != Some(tree) {
            let version = self.installed.load(tree).await?;
            if self.processes.supervisor().previous().is_some_and(|old| old.program.slot == version.base.slot)
            {
                // Before anything that waits for the disk.
                self.processes.fall_back();
            }
            let last = self.installed.record().switch;
            let undoes_rollback =
                last.is_some_and(|last| last.direction == Some(Direction::Back) && last.from == Some(tree));
            self.begin(&version, if undoes_rollback { Direction::Forward } else { Direction::Back }, true)
                .await?;
        }
        self.start_current().await
    }

    async fn undo_first_release(&mut self) -> Result<(), WorkError> {
        if let Some(tree) = self.installed.current()
            && self.installed.record().warning.is_none()
            && !self.installed.definition_of(tree).installs.is_preinstalled()
        {
            let name = self.installed.record().version_name(tree);
            self.installed
                .warn(format!("version {name} failed here, and there is no version to go back to"))
                .await;
        }
        self.deactivate().await
    }

    pub(crate) async fn deactivate(&mut self) -> Result<(), WorkError> {
        self.processes.stop_and_forget().await;
        self.installed.set_switch(None);
        self.installed.on_slots(Component::deactivate).await?;
        for driver in self.drivers.all() {
            driver.stop(&mut self.processes.site(self.installed)).await?;
        }
        Ok(())
    }

    /// Makes the current version run, finishing its switch if need be. A failure shows in the status, and is retried.
    pub(crate) async fn start_current(&mut self) -> Result<(), WorkError> {
        let Some(tree) = self.installed.current() else { return Ok(()) };
        let outcome = async {
            let mut version = self.installed.load(tree).await?;
            let is_first_start =
                self.processes.running().is_none() && self.processes.supervisor().current().is_none();
            if is_first_start && self.installed.record().stopped.is_none() {
                self.processes.wait_for_needs(self.installed, &version).await?;
                // Its secrets may have come meanwhile.
                version = self.installed.load(tree).await?;
            }
            self.finish(&version).await
        };
        let outcome = outcome.await;
        self.processes.set_must_start(outcome.is_err());
        let is_shown_anyway = |error: &&WorkError| {
            matches!(error, WorkError::Service(ServiceError::EndedEarly { .. }))
                && self.processes.supervisor().previous().is_none()
        };
        let problem = outcome.as_ref().err().filter(|error| !is_shown_anyway(error));
        self.installed.outbox().set_blocked(problem.map(ToString::to_string));
        outcome
    }

    /// Stops the old version if the two cannot overlap, saves its state, and records the switch.
    async fn begin(
        &mut self,
        version: &Version,
        direction: Direction,
        is_revert: bool,
    ) -> Result<(), WorkError> {
        self.processes.begin_leaving();
        let from = self.installed.current();
        let last = self.installed.record().switch;
        if let Some(unfinished) = last.filter(|last| last.is_revert && last.next < SwitchStep::Start) {
            // Otherwise the snapshot would hold what a failed migration left.
            self.run_steps_before_start(&self.installed.load(unfinished.to).await?).await?;
        }
        let restore = self.state().snapshot_to_restore(version, direction, is_revert).await;
        let restore = self.tolerate_without_snapshot(is_revert, restore).await?;
        if restore.is_some() || !self.processes.can_overlap(self.drivers, version).await {
            self.processes.pause_for_switch(self.installed).await;
        }
        let snapshot = match from.filter(|_| !is_revert || restore.is_some()) {
            Some(from) => self.state().snapshot_for_switch(from, version, restore).await,
            None => Ok(None),
        };
        let snapshot = self.tolerate_without_snapshot(is_revert, snapshot).await?;
        self.processes.exits().start_afresh();
        let to = version.tree;
        let direction = Some(direction);
        let next = SwitchStep::BeforeRollback;
        self.installed
            .begin_switch(SwitchRecord { from, to, direction, restore, is_revert, next }, snapshot)
            .await
    }

    /// Does what the record says is left of the switch, and makes the version run.
    async fn finish(&mut self, version: &Version) -> Result<(), WorkError> {
        self.installed.link_shared_settings(version)?;
        let switch = self.run_steps_before_start(version).await?;
        self.activate_slot(switch).await?;
        for driver in self.drivers.of(&version.definition) {
            driver.start(&mut self.processes.site(self.installed), version, switch).await?;
        }
        self.start(version).await?;
        if switch.next != SwitchStep::Done {
            if let Some(stopped) =
                self.trial.as_ref().filter(|_| switch.direction == Some(Direction::Forward))
            {
                for driver in self.drivers.of(&version.definition) {
                    driver.ready(&mut self.processes.site(self.installed), version, stopped).await?;
                }
            }
            let hooked = self.run_after_hooks(version, switch).await;
            self.installed.tolerate(switch.is_revert, hooked).await?;
            self.installed.set_switch(Some(SwitchRecord { next: SwitchStep::Done, ..switch }));
            let from =
                switch.from.map(|from| format!(" from {}", self.installed.record().version_name(from)));
            let (step, what) = match switch.is_revert || switch.direction == Some(Direction::Back) {
                true => (ServiceStep::Rollback, "went back"),
                false => (ServiceStep::Switch, "switched"),
            };
            self.installed
                .note(step, format!("{what}{} to {}", from.unwrap_or_default(), version.name))
                .await;
        }
        self.processes.set_must_start(false);
        self.processes.begin_shares(self.installed, self.drivers).await;
        Ok(())
    }

    async fn run_steps_before_start(&mut self, version: &Version) -> Result<SwitchRecord, WorkError> {
        let mut switch = self.installed.record().switch.unwrap_or(plain_switch(version.tree));
        if let Some(snapshot) =
            self.installed.record().restoring.filter(|_| switch.next != SwitchStep::Restore)
        {
            self.state().restore(snapshot).await?;
        }
        if switch.next < SwitchStep::Start
            && self.processes.supervisor().current().is_none()
            && version.is_released
            && !self.processes.can_overlap(self.drivers, version).await
        {
            // A hook of an earlier agent may still run.
            self.processes.pause().await;
        }
        loop {
            // A step that has begun is finished: half a migration is worse than a whole one.
            if !switch.is_revert && self.trial.as_ref().is_some_and(CancellationToken::is_cancelled) {
                return Err(WorkError::rollout_stopped());
            }
            let (outcome, next) = match (switch.next, switch.restore) {
                (SwitchStep::BeforeRollback, _) => {
                    (self.run_rollback_hook(Hook::BeforeRollback, switch).await, SwitchStep::Restore)
                }
                (SwitchStep::Restore, Some(id)) => (self.state().restore(id).await, SwitchStep::Install),
                (SwitchStep::Restore, None) => (Ok(()), SwitchStep::Install),
                (SwitchStep::Install, _) => (self.install(version, switch).await, SwitchStep::BeforeSwitch),
                (SwitchStep::BeforeSwitch, _) => {
                    (self.run_switch_hook(version, Hook::BeforeSwitch, switch).await, SwitchStep::Start)
                }
                (SwitchStep::Start | SwitchStep::Done, _) => break,
            };
            self.installed.tolerate(switch.is_revert, outcome).await?;
            switch.next = next;
            self.installed.set_switch(Some(switch));
        }
        // From here on the state may change, so no earlier step may be repeated.
        self.installed.save_or_warn().await;
        Ok(switch)
    }

    async fn install(&mut self, version: &Version, switch: SwitchRecord) -> Result<(), WorkError> {
        for driver in self.drivers.of(&version.definition) {
            driver.install(&mut self.processes.site(self.installed), version, switch).await?;
        }
        Ok(())
    }

    async fn activate_slot(&mut self, switch: SwitchRecord) -> Result<(), WorkError> {
        let tree = switch.to;
        let slots = self.installed.slots();
        let is_active = slots.active().is_some_and(|active| active.tree == tree);
        if slots.has_pending_repair(&tree) {
            // Stop the program before its files are replaced.
            self.processes.pause().await;
        } else if is_active {
            return Ok(());
        }
        let goes_back = switch.is_revert && !is_active;
        let link =
            move |slots: &Component| if goes_back { slots.revert_to(&tree) } else { slots.activate(&tree) };
        self.installed.on_slots(link).await.map(drop)
    }

    async fn start(&mut self, version: &Version) -> Result<(), WorkError> {
        self.processes.start(self.installed, self.drivers, self.probes, version, Existing::Keep).await
    }

    async fn run_after_hooks(&mut self, version: &Version, switch: SwitchRecord) -> Result<(), WorkError> {
        // A hook may call the service, and must then find the new version.
        self.processes.move_traffic_unless_shared()?;
        self.run_switch_hook(version, Hook::AfterSwitch, switch).await?;
        self.run_rollback_hook(Hook::AfterRollback, switch).await
    }

    async fn run_switch_hook(
        &mut self,
        arriving: &Version,
        hook: Hook,
        switch: SwitchRecord,
    ) -> Result<(), WorkError> {
        if switch.direction != Some(Direction::Forward) {
            return Ok(());
        }
        self.processes.site(self.installed).run_hook(arriving, hook, switch.from, switch.to).await
    }

    /// The leaving version's, since only that one knows its migrations.
    async fn run_rollback_hook(&mut self, hook: Hook, switch: SwitchRecord) -> Result<(), WorkError> {
        let has_hook = |tree: &Digest| {
            self.installed.record().released(*tree).is_some_and(|one| one.hooks.commands.contains_key(&hook))
        };
        let (Some(Direction::Back), Some(leaving)) = (switch.direction, switch.from.filter(has_hook)) else {
            return Ok(());
        };
        let leaving = self.installed.load(leaving).await?;
        self.processes.site(self.installed).run_hook(&leaving, hook, switch.from, switch.to).await
    }

    fn state(&mut self) -> State<'_> {
        State::new(self.installed, self.processes)
    }

    /// A revert goes on without a snapshot that cannot be made or found.
    async fn tolerate_without_snapshot(
        &mut self,
        is_revert: bool,
        snapshot: Result<Option<u64>, WorkError>,
    ) -> Result<Option<u64>, WorkError> {
        match snapshot {
            Ok(id) => Ok(id),
            Err(error) => self.installed.tolerate(is_revert, Err(error)).await.map(|()| None),
        }
    }
}

fn plain_switch(to: Digest) -> SwitchRecord {
    SwitchRecord { from: None, to, direction: None, restore: None, is_revert: false, next: SwitchStep::Done }
}
