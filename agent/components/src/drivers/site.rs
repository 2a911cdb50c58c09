//! A driver's view of its component.
//!
//! It may read everything. It may write the history, the warning and its own records, and run commands to their end.

use std::time::{Duration, Instant};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_proxy::distribution::Distribution;
use groundswell_release::definition::Hook;
use groundswell_running::service::Supervisor;
use groundswell_running::service::runner::Program;

use crate::error::WorkError;
use crate::installation::Installation;
use crate::record::{DriverRecords, Purpose, Validated};
use crate::state_gate::prepare_admitted;
use crate::version::Version;
use crate::warning::{Condition, Warning};

/// A model's first prompt has this long, and the time to load its weights from a slow disk.
const FIRST_PROMPT_TIME: Duration = Duration::from_secs(60);
const LOADED_BYTES_PER_SECOND: u64 = 20_000_000;

/// One component on this machine, as it is lent to a driver for one call.
pub(crate) struct Site<'a> {
    installed: &'a mut Installation,
    supervisor: &'a Supervisor,
    running: Option<&'a Version>,
}

impl<'a> Site<'a> {
    pub(crate) fn new(
        installed: &'a mut Installation,
        supervisor: &'a Supervisor,
        running: Option<&'a Version>,
    ) -> Self {
        Self { installed, supervisor, running }
    }

    /// Returns the component's configuration, versions and record.
    pub(crate) fn installed(&self) -> &Installation {
        self.installed
    }

    pub(crate) fn supervisor(&self) -> &'a Supervisor {
        self.supervisor
    }

    /// Returns the version that was last started, or found running.
    pub(crate) fn running(&self) -> Option<&'a Version> {
        self.running
    }

    /// Returns [`Self::running`], unless a switch away from it has begun.
    pub(crate) fn running_current(&self) -> Option<&'a Version> {
        self.running.filter(|version| self.installed.current() == Some(version.tree))
    }

    /// Returns how long a version may take to become ready.
    pub(crate) fn time_to_start(&self, version: &Version) -> Duration {
        let definition = &version.definition;
        if !definition.runs.has_proxy() {
            return definition.ready.within();
        }
        // The weights may be outside of the release.
        let requested = definition.resources.memory.max(definition.resources.gpu_memory).unwrap_or(0);
        let bytes = self.installed.record().bytes_of(version.tree).max(requested);
        definition.ready.within() + FIRST_PROMPT_TIME + Duration::from_secs(bytes / LOADED_BYTES_PER_SECOND)
    }

    /// Returns what the drivers keep across restarts.
    pub(crate) fn records(&self) -> &DriverRecords {
        &self.installed.record().drivers
    }

    /// Changes to these records are written after the current job or event, or by [`Self::save`].
    pub(crate) fn records_mut(&mut self) -> &mut DriverRecords {
        self.installed.driver_records()
    }

    pub(crate) fn set_baseline(&mut self, tree: Digest, baseline: Distribution) {
        self.installed.set_baseline(tree, baseline);
    }

    pub(crate) fn set_validated(&mut self, tree: Digest, validated: Option<Validated>) {
        self.installed.set_validated(tree, validated);
    }

    pub(crate) async fn save(&mut self) -> Result<(), WorkError> {
        self.installed.save().await
    }

    pub(crate) async fn save_or_warn(&mut self) {
        self.installed.save_or_warn().await;
    }

    /// Adds a line to the component's history.
    pub(crate) async fn note(&mut self, step: ServiceStep, what: String) {
        self.installed.note(step, what).await;
    }

    /// Adds a failure to the history, and shows it as the component's warning.
    pub(crate) async fn warn(&mut self, warning: impl Into<Warning>) {
        self.installed.warn(warning).await;
    }

    /// Whether the component's present warning is about `condition`.
    pub(super) fn is_warning_of(&self, condition: Condition) -> bool {
        self.installed.record().warning.as_ref().is_some_and(|warning| warning.is_about(condition))
    }

    /// Replaces or clears the warning, and adds nothing to the history.
    pub(crate) fn set_warning(&mut self, warning: Option<Warning>) {
        self.installed.set_warning(warning);
    }

    /// Turns a failure into a warning if it happens in a revert: see [`Installation::tolerate`].
    pub(crate) async fn tolerate(
        &mut self,
        purpose: Purpose,
        outcome: Result<(), WorkError>,
    ) -> Result<(), WorkError> {
        self.installed.tolerate(purpose, outcome).await
    }

    /// Runs a hook of `version` for the switch between `from` and `to`. A hook that is not defined succeeds.
    pub(crate) async fn run_hook(
        &mut self,
        version: &Version,
        hook: Hook,
        from: Option<Digest>,
        to: Digest,
    ) -> Result<(), WorkError> {
        let record = self.installed.record();
        let from = from.map(|tree| record.version_name(tree)).unwrap_or_default();
        let Some(program) = version.hook(hook, &from, &record.version_name(to)) else { return Ok(()) };

        if hook != Hook::AfterRollback {
            prepare_admitted(self.installed, version).await?;
        }
        self.run_command(version, hook.name(), program, version.definition.hooks.timeout).await
    }

    /// Saves the record, and runs a command to its end. It shows in the status, and afterwards in the history.
    pub(crate) async fn run_command(
        &mut self,
        version: &Version,
        step: &'static str,
        program: Program,
        limit: Duration,
    ) -> Result<(), WorkError> {
        self.save_or_warn().await;

        let name = format!("`{step}` of version {}", version.name);
        let began = Instant::now();
        self.installed.outbox().show_activity(format!("{name} runs, for at most {limit:?}"));
        if let Err(failure) = self.supervisor.runner(version.runner).run_once(step, program, limit).await {
            return Err(failure.of_command(name).into());
        }

        self.note(ServiceStep::Hook, format!("{name} took {:.1} s", began.elapsed().as_secs_f64())).await;
        Ok(())
    }
}
