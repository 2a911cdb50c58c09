//! The two traits that each kind of component implements: [`Driver`] takes part in a switch between versions, and
//! [`Observer`] in watching the version that runs. Only [`Driver::handles`] is required.

#![allow(unused_variables, reason = "the defaults do nothing, and their parameters' names document them")]

use std::time::SystemTime;

use async_trait::async_trait;
use groundswell_measuring::Subject;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::HealthReport;
use groundswell_protocol::trust::probe::Probe;
use groundswell_release::definition::Definition;
use groundswell_running::health::ProbeTarget;
use groundswell_running::service::runner::Program;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::site::Site;
use crate::error::WorkError;
use crate::jobs::Release;
use crate::permission::Permitted;
use crate::record::{Replacement, SwitchRecord};
use crate::status::Remarks;
use crate::version::Version;

/// The steps of a switch, in their order. A step goes only to the drivers that handle the version, unless it says
/// otherwise.
#[async_trait]
pub(crate) trait Driver: Observer {
    /// Whether this driver has a part in versions with this definition.
    fn handles(&self, definition: &Definition) -> bool;

    /// Finds what would fail, while the old version serves. It is retried for a while on [`WorkError::Blocked`].
    async fn check(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        release: Permitted<'_>,
    ) -> Result<(), WorkError> {
        Ok(())
    }

    /// Takes the last step before the switch is recorded. It may end this agent, and is then repeated by the next.
    async fn prepare(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        release: Permitted<'_>,
    ) -> Result<Flow, WorkError> {
        Ok(Flow::Continue)
    }

    /// Changes the machine, forward or back: after the snapshot, before `before_switch`. It is repeated after a crash.
    async fn install(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        switch: SwitchRecord,
    ) -> Result<(), WorkError> {
        Ok(())
    }

    /// Runs when the version's slot is active and its processes start next: at every start, not only in a switch.
    async fn start(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        switch: SwitchRecord,
    ) -> Result<(), WorkError> {
        Ok(())
    }

    /// Completes what the supervisor runs. `program` has all but the command.
    async fn program(&self, version: &Version, program: Program) -> Result<Program, WorkError> {
        Ok(program)
    }

    /// Runs when the processes of a version on trial are up. They get traffic if this succeeds. `stopped` is cancelled
    /// when the rollout is stopped.
    async fn ready(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        stopped: &CancellationToken,
    ) -> Result<(), WorkError> {
        Ok(())
    }

    /// Runs when the version has taken new settings or files of another component. If that took a restart, the new
    /// processes get traffic if this succeeds.
    async fn test_change(&mut self, site: &mut Site<'_>, version: &Version) -> Result<(), WorkError> {
        Ok(())
    }

    /// Whether something that the kind runs on has been down since then. A switch is then waited for, or made again.
    async fn has_had_outage(&self, since: SystemTime) -> bool {
        false
    }

    /// Replaces `check` and `prepare` when the agent has just started, and the release has already passed its trial.
    async fn resume(&mut self, site: &mut Site<'_>, release: &Release) -> Flow {
        Flow::Continue
    }

    /// Runs on every driver when the core takes a version back, before the switch to the older one. `why` is the
    /// version's last failure.
    async fn go_back(&mut self, site: &mut Site<'_>, to: Option<&Release>, why: Option<&str>) -> Flow {
        Flow::Continue
    }

    /// Leaves the machine as it was before the first release, which has failed. It runs on every driver, once the
    /// processes are gone.
    async fn stop(&mut self, site: &mut Site<'_>) -> Result<(), WorkError> {
        Ok(())
    }

    /// Runs when the rollout is complete on the fleet. Older slots are removed next.
    async fn confirm(&mut self, site: &mut Site<'_>, tree: Digest) -> Flow {
        Flow::Continue
    }

    /// Removes what belonged to slots that are gone. It runs on every driver.
    async fn clean_up(&mut self, site: &Site<'_>) {}
}

/// What a kind knows about a version that runs. All drivers are asked, except by methods that name a version.
#[async_trait]
pub(crate) trait Observer: Send + Sync {
    /// Runs whenever the probes start anew.
    fn begin_watching(&mut self, site: &Site<'_>) {}

    /// Returns why this version has failed here, if that is known without probes.
    fn known_failure(&self, tree: Digest) -> Option<String> {
        None
    }

    /// Changes the plan's probes, or where they go.
    fn aim(&self, site: &Site<'_>, version: &Version, probes: &mut Vec<Probe>, target: &mut ProbeTarget) {}

    /// Changes what is measured. `None` measures nothing for now.
    fn measure(&self, site: &Site<'_>, version: &Version, subject: Subject) -> Option<Subject> {
        Some(subject)
    }

    /// Changes what the probes have found, before the core gets it.
    async fn judge(&mut self, site: &mut Site<'_>, report: &mut HealthReport) -> Judgement {
        Judgement::Stands
    }

    /// Whether [`Self::judge`] must be asked every second, even about a healthy version that is not on trial.
    fn is_watchful(&self) -> bool {
        false
    }

    /// Does periodic work, every few seconds and at [`Self::next_look_at`]. `is_healthy` is the latest judgement.
    async fn look(&mut self, site: &mut Site<'_>, is_healthy: bool) -> Vec<Request> {
        Vec::new()
    }

    /// Returns when the driver wants its next [`Self::look`], if the regular ones are not enough.
    fn next_look_at(&self, site: &Site<'_>) -> Option<Instant> {
        None
    }

    /// Returns the steps that [`Driver::prepare`] has put before the trial's shares of traffic.
    fn steps(&self, site: &Site<'_>) -> Option<TrialSteps> {
        None
    }

    /// Forgets those steps, because their trial is given up or another begins.
    fn end_steps(&mut self) {}

    /// Runs when an operator restarts the service, and so accepts what the driver has warned of.
    fn accept_findings(&mut self, site: &mut Site<'_>) {}

    /// Adds to the component's status.
    fn remark(&self, site: &Site<'_>, remarks: &mut Remarks) {}
}

/// Whether a job goes on after a driver's step.
pub(crate) enum Flow {
    Continue,
    /// The driver has dealt with the job, and has noted any failure. This is the answer.
    Done(Result<(), WorkError>),
}

/// Whether a health report counts.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Judgement {
    Stands,
    /// The probes must start anew, and this report does not count.
    Outdated,
}

/// What a driver wants done, and may not do itself.
pub(crate) enum Request {
    /// Start the current version again, which calls [`Driver::start`].
    Start,
    RestartProbes,
    /// Begin to move traffic to the new version, since a step of its trial has passed.
    BeginShares,
    /// Run an earlier version in place of the installed one.
    RunInstead {
        replacement: Replacement,
        why: String,
    },
}

/// The progress of the steps that come before a trial's shares of traffic, such as a model's shadow.
#[derive(Default)]
pub(crate) struct TrialSteps {
    pub(crate) left: usize,
    /// The step for which the shares wait, in words.
    pub(crate) under_way: Option<String>,
    /// Why the trial must not pass yet.
    pub(crate) doubt: Option<&'static str>,
    pub(crate) failure: Option<String>,
}
