//! Performs an operator's commands on this machine.

use groundswell_api::components::{Action, ActionError, ActionOutcome};
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::Instances;
use groundswell_running::service::Folders;
use groundswell_storage::snapshots::{Reason, SnapshotError};

use crate::error::{WorkError, blocking};
use crate::healing::Healing;
use crate::memory::check_total;
use crate::record::{Direction, StoppedBy};
use crate::version::Version;
use crate::worker::Worker;

impl From<WorkError> for ActionError {
    fn from(error: WorkError) -> Self {
        Self::Failed(error.to_string())
    }
}

impl Worker {
    pub(super) async fn act(&mut self, action: Action) -> Result<ActionOutcome, ActionError> {
        let name = self.name().to_owned();
        if let (Action::Restore { snapshot }, None) = (&action, self.current()) {
            return self.restore_before_first_version(*snapshot).await;
        }
        let tree = self.current().ok_or_else(|| {
            ActionError::Refused(format!(
                "{name} has no version here yet: release one, or see in `swell status` what it waits for"
            ))
        })?;
        let is_about_state = matches!(action, Action::Snapshot | Action::Restore { .. });
        if !is_about_state && !self.context.status.borrow().has_process {
            return Err(ActionError::Refused(format!("{name} has only files, and no process")));
        }
        let done = match action {
            Action::Snapshot => return self.snapshot_by_hand(&self.load(tree).await?, None).await,
            Action::Restore { snapshot } => {
                return self.snapshot_by_hand(&self.load(tree).await?, Some(snapshot)).await;
            }
            Action::Start if self.is_running() && !self.supervisor.has_ended_instance() => {
                return Ok(ActionOutcome { what: format!("{name} runs already"), snapshot: None });
            }
            Action::ScaleAuto => {
                self.hand_back_to_scaling(&self.load(tree).await?)?;
                self.note(ServiceStep::Command, "left to scale by its load by an operator".to_owned()).await;
                return Ok(ActionOutcome { what: format!("{name} scales by its load"), snapshot: None });
            }
            Action::Stop => {
                (self.record.stopped, self.shares) = (Some(StoppedBy::Operator), None);
                self.save_or_warn().await;
                self.supervisor.stop().await;
                Ok("stopped".to_owned())
            }
            Action::Start => self.restart(&self.load(tree).await?).await.map(|()| "started".to_owned()),
            Action::Restart => self.restart(&self.load(tree).await?).await.map(|()| "restarted".to_owned()),
            Action::Scale { instances } => self
                .scale(&self.load(tree).await?, instances)
                .await
                .map(|()| format!("scaled to {instances}")),
        };
        self.start_probes().await;
        let done = done?;
        self.note(ServiceStep::Command, format!("{done} by an operator")).await;
        let mut what = format!("{name} was {done}");
        let has_scaling = self.running.as_ref().is_some_and(|version| version.definition.scaling.is_some());
        if has_scaling && matches!(action, Action::Scale { .. }) {
            what += &format!(", and stays there until `swell component scale {name} auto`");
        }
        Ok(ActionOutcome { what, snapshot: None })
    }

    async fn restore_before_first_version(&mut self, id: u64) -> Result<ActionOutcome, ActionError> {
        let snapshots = self.snapshots();
        let made =
            blocking(move || snapshots.create(&snapshots.folders_of(id)?, "none", Reason::BeforeRestore))
                .await?;
        let made = made.map_err(|error| ActionError::Failed(error.to_string()))?;
        self.restore(id).await?;
        Ok(ActionOutcome {
            what: format!("{} will start with the state of snapshot {id}", self.name()),
            snapshot: Some(made.id),
        })
    }

    /// Also undoes what healing did.
    async fn restart(&mut self, version: &Version) -> Result<(), ActionError> {
        self.wait_for_needs(version).await?;
        self.stop_probes();
        self.accept_drift();
        (self.record.stopped, self.record.warning, self.healing) = (None, None, Healing::default());
        if let Some(healed) = self.record.healed.filter(|healed| healed.instead == version.tree) {
            self.switch_or_undo(&self.load(healed.failed).await?, Direction::Forward).await?;
            self.record.healed = None;
            return Ok(());
        }
        if self.supervisor.share() == Some(100) {
            self.shares = None;
        }
        if self.supervisor.current().is_some()
            && let Err(error) = self.run_version(version, true).await
        {
            self.supervisor.fall_back();
            self.must_start = true;
            return Err(error.into());
        }
        Ok(self.start_current().await?)
    }

    async fn scale(&mut self, version: &Version, instances: u16) -> Result<(), ActionError> {
        let Instances { min, max } = version.definition.instances;
        if !(min..=max).contains(&instances) {
            let range = if min == max { min.to_string() } else { format!("{min} to {max}") };
            let todo = if instances == 0 {
                "use `swell component stop`"
            } else {
                "change `instances` there or in agent.toml"
            };
            return Err(ActionError::Refused(format!(
                "the definition of {} allows {range}, not {instances}: {todo}",
                self.name()
            )));
        }
        check_total(&version.definition, self.record.bytes_of(version.tree), instances)
            .map_err(ActionError::Refused)?;
        let before = self.record.instances.replace(instances);
        self.run_version(version, false).await.inspect_err(|_| self.record.instances = before)?;
        Ok(())
    }

    /// Makes a snapshot, and then restores `restore`, if given.
    async fn snapshot_by_hand(
        &mut self,
        version: &Version,
        restore: Option<u64>,
    ) -> Result<ActionOutcome, ActionError> {
        if let Some(id) = restore {
            self.verify_snapshot(id).await?.map_err(|error| match error {
                SnapshotError::NotFound { .. } => ActionError::NotFound(error.to_string()),
                _ => ActionError::Failed(error.to_string()),
            })?;
        }
        if self.is_running() {
            version.check_snapshot_permitted()?;
        }
        self.stop_probes();
        let made = self.snapshot_and_restore(version, restore).await;
        let started = self.start_again().await;
        let (id, name) = (made?, self.name());
        let what = match restore {
            None => format!("saved the state of {name} as snapshot {id}"),
            Some(restored) => {
                format!("{name} has the state of snapshot {restored}; what it replaced is snapshot {id}")
            }
        };
        started.map_err(|error| ActionError::Failed(format!("{what}, but {error}")))?;
        Ok(ActionOutcome { what, snapshot: Some(id) })
    }

    async fn snapshot_and_restore(
        &mut self,
        version: &Version,
        restore: Option<u64>,
    ) -> Result<u64, WorkError> {
        let mut folders = version.state_folders();
        if folders.is_empty() {
            folders.push(Folders::of(&self.context.data, self.name()).state);
        }
        let Some(restore) = restore else {
            self.make_state_consistent(version, version.tree).await?;
            return self.snapshot(folders, version.tree, Reason::Manual).await;
        };
        self.supervisor.pause().await;
        let made = self.snapshot(folders, version.tree, Reason::BeforeRestore).await?;
        self.restore(restore).await?;
        self.record.warning = None;
        Ok(made)
    }
}
