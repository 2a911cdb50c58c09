//! The steps from one version to another, forward and back. They are the same for every kind of component.
//!
//! A switch has two halves. [`Switch::snapshot_and_record`] saves the state and records the switch.
//! [`Switch::install_and_start`] does the steps that the record says are left, and starts the version.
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
use crate::record::{Direction, Purpose, SwitchRecord, SwitchStep};
use crate::shares::Shares;
use crate::state::State;
use crate::version::Version;
use crate::workers::replaces_at_any_rate;

/// One switch while it is made. What must outlast it is in the [`SwitchRecord`].
pub(crate) struct Switch<'a> {
    installed: &'a mut Installation,
    drivers: &'a mut Drivers,
    processes: &'a mut Processes,
    probes: &'a mut Probes,
    /// On the way into a trial, the token that is cancelled when the fleet stops its rollout.
    trial: Option<CancellationToken>,
    /// No snapshot is restored, whatever the definition asks for.
    keeps_data: bool,
}

impl<'a> Switch<'a> {
    pub(crate) fn new(
        installed: &'a mut Installation,
        drivers: &'a mut Drivers,
        processes: &'a mut Processes,
        probes: &'a mut Probes,
    ) -> Self {
        Self { installed, drivers, processes, probes, trial: None, keeps_data: false }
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
        let shares = manifest.and_then(|manifest| match &steps {
            Some(steps) => Some(Shares::after_steps(&manifest.plan, steps.left)),
            None => Shares::of(&manifest.plan).or_else(|| Shares::keeping_spare(manifest)),
        });
        self.processes.set_shares(shares);
        if steps.is_some() {
            self.restart_version_before(version).await;
        }

        let rolls_back = manifest.is_some_and(|manifest| manifest.rolls_back);
        let direction = if rolls_back { Direction::Back } else { Direction::Forward };
        if release.is_supervised || replaces_at_any_rate(&version.definition, manifest) {
            return self.switch_and_keep_starting(version, direction).await;
        }
        self.switch_or_go_back(version, direction).await
    }

    /// Switches to the version. If only its start fails, it stays and is started again, and its probes tell the core.
    async fn switch_and_keep_starting(
        &mut self,
        version: &Version,
        direction: Direction,
    ) -> Result<(), WorkError> {
        let before = self.installed.current();
        match self.switch_to(version, direction).await {
            Err(WorkError::Service(ServiceError::EndedEarly { .. } | ServiceError::NotReady { .. })) => {
                if self.processes.supervisor().previous().is_some() {
                    self.processes.pause().await;
                }
                self.processes.set_must_start(true);
                Ok(())
            }
            outcome => self.go_back_if_failed(version, before, outcome).await,
        }
    }

    /// Starts the old version again if both have ended with the agent or the machine, since the trial's steps need
    /// it.
    async fn restart_version_before(&mut self, version: &Version) {
        let is_interrupted =
            self.processes.supervisor().current().is_none() && version.definition.can_split_traffic();
        if !is_interrupted {
            return;
        }
        let Some(old) = self.installed.version_before(version.tree) else { return };

        let started = match self.installed.load(old).await {
            Ok(old) => self.start_processes(&old).await,
            Err(error) => Err(error),
        };
        if let Err(error) = started {
            let what =
                format!("version {} is tried without the old version beside it: {error}", version.name);
            self.installed.warn(what).await;
            self.processes.pause().await;
        }
    }

    /// Switches to the version. If that fails, the old version serves again before this returns.
    pub(crate) async fn switch_or_go_back(
        &mut self,
        version: &Version,
        direction: Direction,
    ) -> Result<(), WorkError> {
        let before = self.installed.current();
        let outcome = self.switch_to(version, direction).await;
        self.go_back_if_failed(version, before, outcome).await
    }

    async fn go_back_if_failed(
        &mut self,
        version: &Version,
        before: Option<Digest>,
        outcome: Result<(), WorkError>,
    ) -> Result<(), WorkError> {
        if let Err(error) = &outcome
            && !error.is_shutdown()
        {
            self.installed.warn(format!("the switch to version {} failed: {error}", version.name)).await;
            if before != Some(version.tree) {
                // If this fails too, it shows in the status and is repeated.
                let _ = self.go_back(before).await;
            }
        }
        outcome
    }

    async fn switch_to(&mut self, version: &Version, direction: Direction) -> Result<(), WorkError> {
        if self.installed.current() != Some(version.tree) {
            self.snapshot_and_record(version, direction, Purpose::Attempt).await?;
        }
        self.install_and_start(version).await
    }

    /// Runs the installed version, as after a start of the agent.
    pub(crate) async fn resume(&mut self, release: &Release) -> Result<(), WorkError> {
        let to = self.installed.record().replacement_for(release.tree);
        if self.installed.current() != Some(to) {
            // The record is behind the journal, so it cannot say which hooks are due.
            self.installed.set_switch(Some(finished_switch(to)));
        }
        let shares = release.manifest.as_ref().and_then(|manifest| Shares::after_trial(&manifest.plan));
        self.processes.set_shares(shares);
        self.start_current().await
    }

    /// Goes back to `tree`, which is retried until it runs, as there is no alternative. `None` undoes the first
    /// release.
    pub(crate) async fn go_back(&mut self, tree: Option<Digest>) -> Result<(), WorkError> {
        self.probes.stop();
        self.processes.begin_leaving();
        self.processes.set_shares(None);
        self.trial = None;
        for driver in self.drivers.iter_mut() {
            driver.end_steps();
        }

        let Some(tree) = tree else { return self.undo_first_release().await };
        if self.installed.current() != Some(tree) {
            self.begin_revert(tree).await?;
        }
        self.start_current().await
    }

    /// Goes back to `tree` from a release that the fleet had completed. That may have taken a day's writes, so it leaves the
    /// data as it is.
    pub(crate) async fn undo_done_release(&mut self, tree: Digest) -> Result<(), WorkError> {
        self.keeps_data = true;
        self.go_back(Some(tree)).await?;
        let unconfirmed = self.installed.take_back_confirmation(tree).await;
        self.installed.tolerate(Purpose::Revert, unconfirmed).await
    }

    async fn begin_revert(&mut self, tree: Digest) -> Result<(), WorkError> {
        let version = self.installed.load(tree).await?;
        let still_runs =
            self.processes.supervisor().previous().is_some_and(|old| old.program.slot == version.base.slot);
        if still_runs {
            // Move the traffic back before anything waits for the disk.
            self.processes.fall_back();
        }

        let last = self.installed.record().switch;
        let undoes_rollback =
            last.is_some_and(|last| last.direction == Some(Direction::Back) && last.from == Some(tree));
        let direction = if undoes_rollback { Direction::Forward } else { Direction::Back };
        self.snapshot_and_record(&version, direction, Purpose::Revert).await
    }

    async fn undo_first_release(&mut self) -> Result<(), WorkError> {
        if let Some(tree) = self.installed.current()
            && self.installed.record().warning.is_none()
            && !self.installed.definition_of(tree).installs.is_preinstalled()
        {
            let name = self.installed.record().version_name(tree);
            self.installed
                .warn(format!("version {name} failed here, and there is no version to roll back to"))
                .await;
        }
        self.deactivate().await
    }

    /// Stops the component, and leaves no version active.
    pub(crate) async fn deactivate(&mut self) -> Result<(), WorkError> {
        self.processes.stop_and_forget().await;
        self.installed.set_switch(None);
        self.installed.on_slots(Component::deactivate).await?;
        for driver in self.drivers.iter_mut() {
            driver.stop(&mut self.processes.site(self.installed)).await?;
        }
        Ok(())
    }

    /// Makes the current version run, finishing its switch if need be. A failure shows in the status, and is retried.
    pub(crate) async fn start_current(&mut self) -> Result<(), WorkError> {
        let Some(tree) = self.installed.current() else { return Ok(()) };
        let outcome = self.load_and_start(tree).await;
        self.processes.set_must_start(outcome.is_err());

        let runs_alone = self.processes.supervisor().previous().is_none();
        let problem = match &outcome {
            Ok(()) => None,
            // The status shows this exit anyway.
            Err(WorkError::Service(ServiceError::EndedEarly { .. })) if runs_alone => None,
            Err(error) => Some(error.to_string()),
        };
        self.installed.outbox().set_blocked(problem);
        outcome
    }

    async fn load_and_start(&mut self, tree: Digest) -> Result<(), WorkError> {
        let mut version = self.installed.load(tree).await?;
        let is_first_start =
            self.processes.running().is_none() && self.processes.supervisor().current().is_none();
        if is_first_start && self.installed.record().stopped.is_none() {
            self.processes.wait_for_needs(self.installed, &version).await?;
            // Its secrets may have come meanwhile.
            version = self.installed.load(tree).await?;
        }
        self.install_and_start(&version).await
    }

    /// Stops the old version if the two cannot overlap, saves its state, and records the switch.
    async fn snapshot_and_record(
        &mut self,
        version: &Version,
        direction: Direction,
        purpose: Purpose,
    ) -> Result<(), WorkError> {
        let is_revert = purpose == Purpose::Revert;
        self.processes.begin_leaving();
        let from = self.installed.current();
        self.catch_up_on_revert().await?;

        let mut restore = None;
        if !self.keeps_data {
            let found = self.state().snapshot_to_restore(version, direction, purpose).await;
            restore = self.tolerate_without_snapshot(purpose, found).await?;
        }
        let mut before_migration = None;
        if !is_revert && restore.is_none() {
            before_migration = self.state().snapshot_before_migration_to(version).await?;
        }
        let mut ahead = None;
        if restore.is_some() || !self.processes.can_overlap(self.drivers, version).await {
            // A version that has failed must not serve any longer.
            if !is_revert {
                let stop = self.trial.clone().unwrap_or_default();
                ahead = self.state().copy_ahead_of_switch(version, restore, stop).await?;
            }
            self.processes.pause_for_switch(self.installed).await;
        }

        // A revert saves the state only if it is about to replace it.
        let needs_snapshot = !is_revert || restore.is_some();
        let mut snapshot = None;
        if needs_snapshot && let Some(from) = from {
            let mut saved = self.state().snapshot_for_switch(from, version, restore, purpose, ahead).await;
            if is_revert && let Err(error) = saved {
                // The restore would destroy what the failed version has acknowledged.
                restore = None;
                saved = Err(WorkError::Failed(format!("its state was not restored, since {error}")));
            }
            snapshot = self.tolerate_without_snapshot(purpose, saved).await?;
        }

        if direction == Direction::Forward {
            // The old version has left its data as it was before the migration.
            snapshot = before_migration.or(snapshot);
        }

        self.processes.exits().start_afresh();
        let switch = SwitchRecord {
            from,
            to: version.tree,
            direction: Some(direction),
            restore,
            is_revert,
            next: SwitchStep::BeforeRollback,
        };
        self.installed.begin_switch(switch, snapshot).await
    }

    /// Does the steps that an interrupted revert has left. Otherwise the next snapshot would hold what a failed
    /// migration wrote.
    async fn catch_up_on_revert(&mut self) -> Result<(), WorkError> {
        if let Some(last) = self.installed.record().switch
            && last.is_revert
            && last.next < SwitchStep::Start
        {
            let version = self.installed.load(last.to).await?;
            self.run_steps_before_start(&version).await?;
        }
        Ok(())
    }

    /// Does what the record says is left of the switch, and makes the version run.
    async fn install_and_start(&mut self, version: &Version) -> Result<(), WorkError> {
        self.installed.link_shared_settings(version)?;
        let switch = self.run_steps_before_start(version).await?;
        self.activate_slot(switch).await?;

        for driver in self.drivers.handling(&version.definition) {
            driver.start(&mut self.processes.site(self.installed), version, switch).await?;
        }
        self.start_processes(version).await?;

        // The `after_switch` hook may call the service, so it waits until it is started.
        if switch.next != SwitchStep::Done && !self.must_put_off_hooks(version) {
            self.run_steps_after_start(version, switch).await?;
        }
        self.processes.set_must_start(false);
        self.processes.begin_shares(self.installed, self.drivers).await;
        Ok(())
    }

    fn must_put_off_hooks(&self, version: &Version) -> bool {
        self.installed.record().stopped.is_some() && version.has_hook(Hook::AfterSwitch)
    }

    /// Does what is left of the rollback hook, the restore, the installation and the `before_switch` hook. Returns
    /// the switch as it then stands.
    async fn run_steps_before_start(&mut self, version: &Version) -> Result<SwitchRecord, WorkError> {
        let mut switch = self.installed.record().switch.unwrap_or(finished_switch(version.tree));
        // An interrupted restore is repeated first, unless it is the next step anyway.
        if switch.next != SwitchStep::Restore
            && let Some(snapshot) = self.installed.interrupted_restore()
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
            let next = match switch.next {
                SwitchStep::BeforeRollback => SwitchStep::Restore,
                SwitchStep::Restore => SwitchStep::Install,
                SwitchStep::Install => SwitchStep::BeforeSwitch,
                SwitchStep::BeforeSwitch => SwitchStep::Start,
                SwitchStep::Start | SwitchStep::Done => break,
            };
            let outcome = self.run_due_step(version, switch).await;
            self.installed.tolerate(switch.purpose(), outcome).await?;
            switch.next = next;
            self.installed.set_switch(Some(switch));
        }

        // From here on the state may change, so no earlier step may be repeated.
        self.installed.save_or_warn().await;
        Ok(switch)
    }

    async fn run_due_step(&mut self, version: &Version, switch: SwitchRecord) -> Result<(), WorkError> {
        match switch.next {
            SwitchStep::BeforeRollback => self.run_rollback_hook(Hook::BeforeRollback, switch).await,
            SwitchStep::Restore => match switch.restore {
                Some(snapshot) => self.state().restore_for_rollback(snapshot).await,
                None => Ok(()),
            },
            SwitchStep::Install => self.install(version, switch).await,
            SwitchStep::BeforeSwitch => self.run_switch_hook(version, Hook::BeforeSwitch, switch).await,
            SwitchStep::Start | SwitchStep::Done => Ok(()),
        }
    }

    async fn install(&mut self, version: &Version, switch: SwitchRecord) -> Result<(), WorkError> {
        // A package may start its own server.
        if version.definition.installs.is_machine_wide() {
            self.processes.close_ports(version).await?;
        }
        for driver in self.drivers.handling(&version.definition) {
            driver.install(&mut self.processes.site(self.installed), version, switch).await?;
        }
        Ok(())
    }

    /// Makes the target's slot the active one, which also puts repaired files in place.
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

        if switch.is_revert && !is_active {
            self.installed.on_slots(move |slots| slots.revert_to(&tree)).await?;
        } else {
            self.installed.on_slots(move |slots| slots.activate(&tree)).await?;
        }
        Ok(())
    }

    async fn start_processes(&mut self, version: &Version) -> Result<(), WorkError> {
        self.processes.start(self.installed, self.drivers, self.probes, version, Existing::Keep).await
    }

    /// Lets the drivers test a version on trial, runs the last hooks, and records the switch as done.
    async fn run_steps_after_start(
        &mut self,
        version: &Version,
        switch: SwitchRecord,
    ) -> Result<(), WorkError> {
        if switch.direction == Some(Direction::Forward)
            && self.installed.record().stopped.is_none()
            && let Some(stopped) = &self.trial
        {
            for driver in self.drivers.handling(&version.definition) {
                driver.ready(&mut self.processes.site(self.installed), version, stopped).await?;
            }
        }

        let outcome = self.run_after_hooks(version, switch).await;
        self.installed.tolerate(switch.purpose(), outcome).await?;

        self.installed.set_switch(Some(SwitchRecord { next: SwitchStep::Done, ..switch }));
        self.note_done(version, switch).await;
        Ok(())
    }

    async fn note_done(&mut self, version: &Version, switch: SwitchRecord) {
        let is_back = switch.is_revert || switch.direction == Some(Direction::Back);
        // No package goes back, and the driver has noted what became of the machine.
        if is_back && version.definition.upgrade().is_some() {
            return;
        }
        let versions = match switch.from.map(|from| self.installed.record().version_name(from)) {
            Some(from) if is_back => format!("from {from} to version {}", version.name),
            Some(from) => format!("from version {from} to {}", version.name),
            None => format!("to version {}", version.name),
        };
        if is_back {
            self.installed.note(ServiceStep::Rollback, format!("rolled back {versions}")).await;
        } else {
            self.installed.note(ServiceStep::Switch, format!("switched {versions}")).await;
        }
    }

    async fn run_after_hooks(&mut self, version: &Version, switch: SwitchRecord) -> Result<(), WorkError> {
        // A hook may call the service, and must then find the new version.
        self.processes.move_traffic_unless_shared()?;
        self.run_switch_hook(version, Hook::AfterSwitch, switch).await?;
        self.run_rollback_hook(Hook::AfterRollback, switch).await
    }

    /// Runs a hook of the arriving version, if the switch goes forward.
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

    /// Runs a hook of the leaving version, if the switch goes back. Only that version knows its migrations.
    async fn run_rollback_hook(&mut self, hook: Hook, switch: SwitchRecord) -> Result<(), WorkError> {
        if switch.direction != Some(Direction::Back) {
            return Ok(());
        }
        let Some(from) = switch.from else { return Ok(()) };
        let released = self.installed.record().released(from);
        if !released.is_some_and(|definition| definition.hooks.commands.contains_key(&hook)) {
            return Ok(());
        }

        let leaving = self.installed.load(from).await?;
        self.processes.site(self.installed).run_hook(&leaving, hook, switch.from, switch.to).await
    }

    fn state(&mut self) -> State<'_> {
        State::new(self.installed, self.processes)
    }

    /// Lets a revert go on without a snapshot that cannot be made or found.
    async fn tolerate_without_snapshot(
        &mut self,
        purpose: Purpose,
        snapshot: Result<Option<u64>, WorkError>,
    ) -> Result<Option<u64>, WorkError> {
        let Err(error) = snapshot else { return snapshot };
        self.installed.tolerate(purpose, Err(error)).await?;
        Ok(None)
    }
}

/// Returns a switch that has no steps left, and no hooks.
fn finished_switch(to: Digest) -> SwitchRecord {
    SwitchRecord { from: None, to, direction: None, restore: None, is_revert: false, next: SwitchStep::Done }
}
