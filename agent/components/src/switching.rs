//! The steps from one version to another, forward and back.
//!
//! Each step is recorded before it begins. After a crash the switch goes on from there, so the snapshot is made once,
//! and a hook that was interrupted runs again.

use std::time::Duration;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::traffic::TrafficBy;
use groundswell_release::definition::Hook;
use groundswell_running::service::runner::Program;
use groundswell_running::service::{ServiceError, package};
use groundswell_storage::slots::Component;
use groundswell_units::clock::unix_ms;
use tokio_util::sync::CancellationToken;

use crate::admission::check_fits;
use crate::error::WorkError;
use crate::healing::Healing;
use crate::memory;
use crate::record::{Direction, StoppedBy, SwitchRecord, SwitchStep};
use crate::shares::Shares;
use crate::version::Version;
use crate::worker::{Release, Worker};

const INSTALL_TIMEOUT: Duration = Duration::from_secs(15 * 60);

impl Worker {
    /// Checks all that can be checked while the old version serves.
    pub(super) async fn check_release(&mut self, release: &Release) -> Result<Version, WorkError> {
        self.check_permission(release).map_err(WorkError::Blocked)?;
        self.learn(release);
        self.count_trial(release);
        let version = self.load(release.tree).await?;
        if self.current() == Some(release.tree) && self.running.is_none() {
            // A trial that an earlier agent began.
            self.wait_for_needs(&version).await?;
            return Ok(version);
        }
        if self.record.stopped == Some(StoppedBy::Operator) {
            return Err(WorkError::Blocked("an operator stopped it here".to_owned()));
        }
        if let Some(manifest) = &release.manifest {
            check_fits(manifest, &self.context.config).map_err(WorkError::Blocked)?;
        }
        if !version.definition.packages.is_empty() {
            package::check(&version.packages(), &self.packages_of(self.current()).await)
                .await
                .map_err(WorkError::Failed)?;
        }
        if !self.slots.has_pending_repair(&version.tree) {
            version.check_program()?;
        }
        if let Some(service) = version.service(self.name(), &self.context.data).await? {
            self.supervisor.check_ports(&service).await?;
        }
        self.wait_for_needs(&version).await?;
        self.plan_keeping(&version, release).await?;
        self.check_settings(&version).await?;
        if self.current() != Some(version.tree) {
            let replaces = self.supervisor.current().is_some() && !self.can_overlap(&version).await;
            let (bytes, instances) = (self.record.bytes_of(version.tree), self.instance_count(&version));
            memory::check_free(&version.definition, bytes, instances, replaces)
                .await
                .map_err(WorkError::Blocked)?;
        }
        self.check_boot(&version).await?;
        Ok(version)
    }

    /// If it fails, the old version serves again before this returns.
    pub(super) async fn switch_to_release(
        &mut self,
        version: Version,
        release: &Release,
    ) -> Result<(), WorkError> {
        self.stop_probes();
        self.record.stopped.take_if(|by| *by != StoppedBy::Operator);
        self.record.healed.take_if(|healed| healed.failed == release.tree);
        let rolls_back = release.manifest.as_ref().is_some_and(|manifest| manifest.rolls_back);
        self.shares = release.manifest.as_ref().and_then(|manifest| Shares::of(&manifest.plan));
        self.plan_steps(&version, release.manifest.as_deref());
        (self.record.warning, self.rollout_stopped) = (None, Some(release.stopped.clone()));
        self.restart_old_model(&version).await;
        if let (None, Some(unit)) = (self.current(), &version.definition.unit) {
            self.record.unit_taken_over =
                self.supervisor.systemd().is_unit_up(unit).await.then(|| unit.clone());
        }
        let outcome = self
            .switch_or_undo(&version, if rolls_back { Direction::Back } else { Direction::Forward })
            .await;
        self.rollout_stopped = None;
        outcome
    }

    pub(super) async fn switch_or_undo(
        &mut self,
        version: &Version,
        direction: Direction,
    ) -> Result<(), WorkError> {
        let before = self.current();
        let mut outcome = Ok(());
        if before != Some(version.tree) {
            outcome = self.begin_switch(version, direction, false).await;
        }
        if outcome.is_ok() {
            outcome = self.continue_switch(version).await;
        }
        if let Some(error) = outcome.as_ref().err().filter(|error| !error.is_shutdown()) {
            self.warn(format!("the switch to {} failed: {error}", version.name)).await;
            if before != Some(version.tree) {
                // If this fails too, it shows in the status and is repeated.
                let _ = self.go_back(before).await;
            }
        }
        outcome
    }

    /// Runs the installed version, as after a start of the agent.
    pub(super) async fn resume(&mut self, release: &Release) -> Result<(), WorkError> {
        let to = self.replacement_for(release.tree);
        if self.current() != Some(to) {
            // The record is behind the journal, so it cannot say which hooks are due.
            self.record.switch = Some(plain_switch(to));
        }
        self.shares = release.manifest.as_ref().and_then(|manifest| Shares::after_trial(&manifest.plan));
        self.start_current().await
    }

    pub(super) async fn revert(&mut self, tree: Option<Digest>) -> Result<(), WorkError> {
        self.record.stopped.take_if(|by| *by != StoppedBy::Operator);
        self.record.healed.take_if(|healed| Some(healed.instead) == tree);
        self.go_back(tree.map(|tree| self.replacement_for(tree))).await
    }

    /// The older version is retried until it runs, as there is no alternative.
    pub(super) async fn go_back(&mut self, tree: Option<Digest>) -> Result<(), WorkError> {
        self.stop_probes();
        self.checking.stop();
        (self.shares, self.rollout_stopped) = (None, None);
        self.forget_steps();
        let Some(tree) = tree else { return self.undo_first_release().await };
        if self.current() != Some(tree) {
            let version = self.load(tree).await?;
            if self.supervisor.previous().is_some_and(|previous| previous.program.slot == version.base.slot) {
                // Before anything that waits for the disk.
                self.supervisor.fall_back();
            }
            let undoes_rollback = self
                .record
                .switch
                .is_some_and(|last| last.direction == Some(Direction::Back) && last.from == Some(tree));
            self.begin_switch(
                &version,
                if undoes_rollback { Direction::Forward } else { Direction::Back },
                true,
            )
            .await?;
        }
        self.start_current().await
    }

    async fn undo_first_release(&mut self) -> Result<(), WorkError> {
        if let Some(tree) =
            self.current().filter(|_| self.record.warning.is_none() && self.context.launched.is_none())
        {
            self.warn(format!(
                "{} failed here, and there is no version to go back to",
                self.record.version_name(tree)
            ))
            .await;
        }
        self.supervisor.stop().await;
        (self.record.switch, self.running, self.must_start) = (None, None, false);
        self.on_slots(Component::deactivate).await?;
        self.withdraw_files();
        if let Some(unit) = self.record.unit_taken_over.take() {
            self.supervisor.systemd().hand_back(&unit).await?;
        }
        Ok(())
    }

    async fn stop_old_version(&mut self) {
        let (old, began) =
            (self.supervisor.current().map(|old| old.program.clone()), std::time::Instant::now());
        self.supervisor.pause().await;
        if let Some(Program { version, grace, .. }) = old.filter(|old| began.elapsed() >= old.grace) {
            self.warn(format!("{version} did not end within its grace of {grace:?}, and was killed")).await;
        }
    }

    /// Makes the current version run, finishing its switch if need be. A failure shows in the status, and is retried.
    pub(super) async fn start_current(&mut self) -> Result<(), WorkError> {
        let Some(tree) = self.current() else { return Ok(()) };
        let outcome = async {
            let mut version = self.load(tree).await?;
            if self.running.is_none() && self.supervisor.current().is_none() && self.record.stopped.is_none()
            {
                self.wait_for_needs(&version).await?;
                // Its secrets may have come meanwhile.
                version = self.load(tree).await?;
            }
            self.continue_switch(&version).await
        };
        let outcome = outcome.await;
        self.must_start = outcome.is_err();
        let is_shown_anyway = |error: &&WorkError| {
            matches!(error, WorkError::Service(ServiceError::EndedEarly { .. }))
                && self.supervisor.previous().is_none()
        };
        self.context.set_blocked(
            outcome.as_ref().err().filter(|error| !is_shown_anyway(error)).map(ToString::to_string),
        );
        outcome
    }

    /// Stops the old version if the two cannot overlap, saves its state, and records the switch.
    async fn begin_switch(
        &mut self,
        version: &Version,
        direction: Direction,
        is_revert: bool,
    ) -> Result<(), WorkError> {
        self.checking.stop();
        let from = self.current();
        if let Some(unfinished) =
            self.record.switch.filter(|last| last.is_revert && last.next < SwitchStep::Start)
        {
            // Otherwise the snapshot would hold what a failed migration left.
            self.run_steps_before_start(&self.load(unfinished.to).await?).await?;
        }
        let restore = self.snapshot_to_restore(version, direction, is_revert).await;
        let restore = self.tolerate(is_revert, restore).await?;
        if restore.is_some() || !self.can_overlap(version).await {
            self.stop_old_version().await;
        }
        let snapshot = match from.filter(|_| !is_revert || restore.is_some()) {
            Some(from) => self.snapshot_for_switch(from, version, restore).await,
            None => Ok(None),
        };
        let snapshot = self.tolerate(is_revert, snapshot).await?;
        let before = self.record.clone();
        for record in self
            .record
            .versions
            .iter_mut()
            .filter(|record| Some(record.tree) == from || record.tree == version.tree)
        {
            record.ran_unix_ms = unix_ms();
            if record.tree != version.tree {
                record.snapshot = snapshot;
            }
        }
        self.record.switch = Some(SwitchRecord {
            from,
            to: version.tree,
            direction: Some(direction),
            restore,
            is_revert,
            next: SwitchStep::BeforeRollback,
        });
        self.healing = Healing::default();
        if !is_revert && let Err(error) = self.save().await {
            self.record = before;
            return Err(error);
        }
        Ok(())
    }

    async fn can_overlap(&self, version: &Version) -> bool {
        let service = version.service(self.name(), &self.context.data).await.ok().flatten();
        service.is_some_and(|service| self.supervisor.can_overlap(&service))
    }

    async fn continue_switch(&mut self, version: &Version) -> Result<(), WorkError> {
        self.link_shared_settings(version)?;
        let switch = self.run_steps_before_start(version).await?;
        self.link(switch).await?;
        self.deliver(version, switch).await?;
        self.run_version(version, false).await?;
        if switch.next != SwitchStep::Done {
            if switch.direction == Some(Direction::Forward) {
                self.validate(version).await?;
            }
            let hooked = self.run_after_hook(version, switch).await;
            self.tolerate(switch.is_revert, hooked).await?;
            self.record.switch = Some(SwitchRecord { next: SwitchStep::Done, ..switch });
            let from = switch
                .from
                .map(|from| format!(" from {}", self.record.version_name(from)))
                .unwrap_or_default();
            match switch.is_revert || switch.direction == Some(Direction::Back) {
                true => {
                    self.note(ServiceStep::Rollback, format!("went back{from} to {}", version.name)).await;
                }
                false => self.note(ServiceStep::Switch, format!("switched{from} to {}", version.name)).await,
            }
        }
        self.must_start = false;
        self.begin_shares().await;
        Ok(())
    }

    async fn run_steps_before_start(&mut self, version: &Version) -> Result<SwitchRecord, WorkError> {
        let mut switch = self.record.switch.unwrap_or(plain_switch(version.tree));
        if let Some(snapshot) = self.record.restoring.filter(|_| switch.next != SwitchStep::Restore) {
            self.restore(snapshot).await?;
        }
        if switch.next < SwitchStep::Start
            && self.supervisor.current().is_none()
            && version.is_released
            && !self.can_overlap(version).await
        {
            // A hook of an earlier agent may still run.
            self.supervisor.pause().await;
        }
        loop {
            // A step that has begun is finished: half a migration is worse than a whole one.
            if !switch.is_revert && self.rollout_stopped.as_ref().is_some_and(CancellationToken::is_cancelled)
            {
                return Err(WorkError::Failed("the rollout was stopped".to_owned()));
            }
            let (outcome, next) = match (switch.next, switch.restore) {
                (SwitchStep::BeforeRollback, _) => {
                    (self.run_rollback_hook(Hook::BeforeRollback, switch).await, SwitchStep::Restore)
                }
                (SwitchStep::Restore, Some(snapshot)) => (self.restore(snapshot).await, SwitchStep::Install),
                (SwitchStep::Restore, None) => (Ok(()), SwitchStep::Install),
                (SwitchStep::Install, _) => (self.install_packages(version).await, SwitchStep::BeforeSwitch),
                (SwitchStep::BeforeSwitch, _) => {
                    (self.run_switch_hook(version, Hook::BeforeSwitch, switch).await, SwitchStep::Start)
                }
                (SwitchStep::Start | SwitchStep::Done, _) => break,
            };
            self.tolerate(switch.is_revert, outcome).await?;
            switch.next = next;
            self.record.switch = Some(switch);
        }
        // From here on the state may change, so no earlier step may be repeated.
        self.save_or_warn().await;
        Ok(switch)
    }

    async fn link(&mut self, switch: SwitchRecord) -> Result<(), WorkError> {
        let tree = switch.to;
        let is_active = self.slots.active().is_some_and(|active| active.tree == tree);
        if self.slots.has_pending_repair(&tree) {
            // Stop the program before its files are replaced.
            self.supervisor.pause().await;
        } else if is_active {
            return Ok(());
        }
        let goes_back = switch.is_revert && !is_active;
        self.on_slots(move |slots| if goes_back { slots.revert_to(&tree) } else { slots.activate(&tree) })
            .await
            .map(drop)
    }

    async fn run_after_hook(&mut self, version: &Version, switch: SwitchRecord) -> Result<(), WorkError> {
        if self.shares.is_none() {
            // The hook may call the service, and must then find the new version.
            self.supervisor.set_share(100, TrafficBy::Random)?;
        }
        self.run_switch_hook(version, Hook::AfterSwitch, switch).await?;
        self.run_rollback_hook(Hook::AfterRollback, switch).await
    }

    async fn run_switch_hook(
        &mut self,
        arriving: &Version,
        hook: Hook,
        switch: SwitchRecord,
    ) -> Result<(), WorkError> {
        match switch.direction {
            Some(Direction::Forward) => self.run_hook(arriving, hook, switch.from, switch.to).await,
            _ => Ok(()),
        }
    }

    /// The leaving version's, since only that one knows its migrations.
    async fn run_rollback_hook(&mut self, hook: Hook, switch: SwitchRecord) -> Result<(), WorkError> {
        let has_hook = |tree: &Digest| {
            self.released(*tree).is_some_and(|released| released.hooks.commands.contains_key(&hook))
        };
        match (switch.direction, switch.from.filter(has_hook)) {
            (Some(Direction::Back), Some(leaving)) => {
                self.run_hook(&self.load(leaving).await?, hook, switch.from, switch.to).await
            }
            _ => Ok(()),
        }
    }

    pub(super) async fn run_hook(
        &mut self,
        version: &Version,
        hook: Hook,
        from: Option<Digest>,
        to: Digest,
    ) -> Result<(), WorkError> {
        let from = from.map(|tree| self.record.version_name(tree)).unwrap_or_default();
        let Some(program) = version.hook(hook, &from, &self.record.version_name(to)) else { return Ok(()) };
        if hook != Hook::AfterRollback {
            version.prepare_folders().await?;
        }
        self.run_command(version, hook.name(), program, version.definition.hooks.timeout).await
    }

    async fn install_packages(&mut self, version: &Version) -> Result<(), WorkError> {
        if version.definition.packages.is_empty() {
            return Ok(());
        }
        let leaving = self.packages_of(self.record.switch.and_then(|switch| switch.from)).await;
        let Program { version: name, slot, grace, forbidden, .. } = version.base.clone();
        let program = Program {
            command: package::install_command(&version.packages(), &leaving),
            version: name,
            slot,
            grace,
            forbidden,
            ..Program::default()
        };
        self.run_command(version, "install", program, INSTALL_TIMEOUT).await
    }

    pub(super) async fn run_command(
        &mut self,
        version: &Version,
        step: &'static str,
        program: Program,
        limit: Duration,
    ) -> Result<(), WorkError> {
        self.save_or_warn().await;
        let (name, began) = (format!("`{step}` of {}", version.name), std::time::Instant::now());
        self.context
            .status
            .send_modify(|status| status.remark = Some(format!("{name} runs, for at most {limit:?}")));
        if let Err(failure) = self.supervisor.runner(version.runner).run_once(step, program, limit).await {
            return Err(failure.of_command(name).into());
        }
        self.note(ServiceStep::Hook, format!("{name} took {:.1} s", began.elapsed().as_secs_f64())).await;
        Ok(())
    }

    /// In a revert a failed step is noted and passed over: the old version must serve again.
    pub(super) async fn tolerate<T: Default>(
        &mut self,
        is_revert: bool,
        outcome: Result<T, WorkError>,
    ) -> Result<T, WorkError> {
        match outcome {
            Err(error) if is_revert => {
                self.warn(format!("it went back, although {error}")).await;
                Ok(T::default())
            }
            outcome => outcome,
        }
    }
}

fn plain_switch(to: Digest) -> SwitchRecord {
    SwitchRecord { from: None, to, direction: None, restore: None, is_revert: false, next: SwitchStep::Done }
}
