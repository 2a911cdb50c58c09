//! What a kind of component may add to a switch, and to the watching of a version. All but one method is optional.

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

/// The steps of a switch, in their order. A step goes to the drivers that handle the version, unless it says "all".
#[async_trait]
pub(crate) trait Driver: Observer {
    fn handles(&self, definition: &Definition) -> bool;

    /// Finds what would fail, while the old version serves. Repeated for a while on [`WorkError::Blocked`].
    async fn check(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        release: Permitted<'_>,
    ) -> Result<(), WorkError> {
        Ok(())
    }

    /// The last step before the switch is recorded. It may end this agent, and is then repeated by the next.
    async fn prepare(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        release: Permitted<'_>,
    ) -> Result<Flow, WorkError> {
        Ok(Flow::Continue)
    }

    /// Changes the machine, forward or back: after the snapshot, before `before_switch`. Repeated after a crash.
    async fn install(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        switch: SwitchRecord,
    ) -> Result<(), WorkError> {
        Ok(())
    }

    /// The version's slot is active, and its processes start next. Called at every start, not only in a switch.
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

    /// The processes of a version on trial are up, and get traffic if this succeeds. `stopped` is of its rollout.
    async fn ready(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        stopped: &CancellationToken,
    ) -> Result<(), WorkError> {
        Ok(())
    }

    /// Whether something that the kind runs on has been down since then. A switch is then waited for, or made again.
    async fn has_had_outage(&self, since: SystemTime) -> bool {
        false
    }

    /// In place of `check` and `prepare`, for a release that has passed its trial: the agent has just started.
    async fn resume(&mut self, site: &mut Site<'_>, release: &Release) -> Flow {
        Flow::Continue
    }

    /// All. The core takes a version back, before the switch to the older one. `why` is its last failure.
    async fn go_back(&mut self, site: &mut Site<'_>, to: Option<&Release>, why: Option<&str>) -> Flow {
        Flow::Continue
    }

    /// All. The first release has failed, and its processes are gone: leave the machine as it was before.
    async fn stop(&mut self, site: &mut Site<'_>) -> Result<(), WorkError> {
        Ok(())
    }

    /// The rollout is complete on the fleet. Older slots are removed next.
    async fn confirm(&mut self, site: &mut Site<'_>, tree: Digest) -> Flow {
        Flow::Continue
    }

    /// All. Removes what belonged to slots that are gone.
    async fn clean_up(&mut self, site: &Site<'_>) {}
}

/// What a kind knows about a version that runs. All drivers are asked, except by methods that name a version.
#[async_trait]
pub(crate) trait Observer: Send + Sync {
    /// The probes start anew.
    fn begin_watching(&mut self, site: &Site<'_>) {}

    /// Why this version has failed here, if that is known without probes.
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

    /// Called every few seconds, and at [`Self::next_look_at`]. `is_healthy` is the latest judgement.
    async fn look(&mut self, site: &mut Site<'_>, is_healthy: bool) -> Vec<Request> {
        Vec::new()
    }

    fn next_look_at(&self, site: &Site<'_>) -> Option<Instant> {
        None
    }

    /// The steps that [`Driver::prepare`] has put before the trial's shares of traffic.
    fn steps(&self, site: &Site<'_>) -> Option<TrialSteps> {
        None
    }

    /// That trial is given up, or another begins.
    fn end_steps(&mut self) {}

    /// An operator restarts the service, and so accepts what the driver has warned of.
    fn accept_findings(&mut self, site: &mut Site<'_>) {}

    /// Adds to the component's status.
    fn remark(&self, site: &Site<'_>, remarks: &mut Remarks) {}
}

pub(crate) enum Flow {
    Continue,
    /// The driver has dealt with the job, and has noted any failure. This is the answer.
    Done(Result<(), WorkError>),
}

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
    /// A step of the trial has passed.
    BeginShares,
    RunInstead {
        replacement: Replacement,
        why: String,
    },
}

#[derive(Default)]
pub(crate) struct TrialSteps {
    pub(crate) left: usize,
    /// The step for which the shares wait, in words.
    pub(crate) under_way: Option<String>,
    pub(crate) failure: Option<String>,
}
