//! The component that is the agent itself. Once the wanted program runs, it is switched like any other set of files.

use std::sync::Arc;
use std::time::Duration;

use groundswell_config::ReadyConfig;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::{Health, HealthReport};
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::version::AgentVersion;
use groundswell_running::self_update::channel::Launched;
use groundswell_running::self_update::preflight;
use groundswell_running::self_update::record::{AgentRecord, Failure, Program, Trial};

use crate::error::{WorkError, blocking};
use crate::worker::{Job, Release, Report, Worker};

/// Less than the silence after which jurors give a machine up, so that they learn the reason.
const TIMEOUT_MS: u64 = 45_000;

enum Step {
    /// The job's ordinary work is due.
    Continue,
    /// The next agent answers the core.
    Restart,
    /// That version has failed here, and its health says so.
    Stay,
}

impl Worker {
    /// Returns whether the job is dealt with.
    pub(super) async fn work_as_agent(&mut self, job: &Job) -> bool {
        let Some(launched) = self.context.launched.clone() else { return false };
        let (release, step) = match job {
            Job::Activate { release } if release.is_trial => {
                (Some(release), self.try_agent(&launched, release).await)
            }
            Job::Activate { release, .. } => {
                (Some(release), self.run_agent(&launched, Some(release.tree), false).await)
            }
            Job::Revert(release) => (
                release.as_ref(),
                self.run_agent(&launched, release.as_ref().map(|release| release.tree), true).await,
            ),
            Job::Confirm { tree, .. } => return !self.confirm_agent(&launched, *tree).await,
            _ => return false,
        };
        let tree = release.map(|release| release.tree);
        match step {
            Ok(Step::Continue) => return false,
            Ok(Step::Restart) => {
                let name = release.map_or("the installed program", |release| &release.version);
                self.note(ServiceStep::Switch, format!("the agent hands over to {name}")).await;
                self.context.report(Report::SwitchAgent).await;
            }
            Ok(Step::Stay) => self.report_activation(tree, Ok(())).await,
            Err(error) => {
                self.warn(format!(
                    "{} does not run: {error}",
                    release.map_or("the installed agent", |release| &release.version)
                ))
                .await;
                self.report_activation(tree, Err(error)).await;
            }
        }
        true
    }

    async fn try_agent(&mut self, launched: &Arc<Launched>, release: &Release) -> Result<Step, WorkError> {
        if launched.tree() == Some(release.tree) {
            // The trial begins with the first contact, however short the plan makes it. The launcher limits the wait.
            while !(launched.was_connected()
                || release.stopped.is_cancelled()
                || self.context.shutdown.is_cancelled())
            {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            return Ok(Step::Continue);
        }
        if let Some(why) = launched.failure_of(release.tree) {
            return Err(WorkError::Failed(why));
        }
        self.check_release(release).await?;
        let program = self.agent_program(release.tree).await?;
        let fallback_version =
            launched.fallback_version().unwrap_or(AgentVersion::OWN).min(AgentVersion::OWN);
        preflight::check(&self.context.data.join(&program.path), &launched.config, fallback_version)
            .await
            .map_err(WorkError::Failed)?;
        let timeout_ms = match self.context.config.ready {
            Some(ReadyConfig::NotifyWithinMs(within)) => within,
            _ => TIMEOUT_MS,
        };
        let record = AgentRecord {
            current: Some(program),
            previous: launched.program.clone(),
            trial: Some(Trial { timeout_ms, fallback_version }),
            failed: None,
        };
        self.write_agent_record(launched, record).await.map(|()| Step::Restart)
    }

    /// Runs a version that has passed its trial, or with `None` the installed program.
    async fn run_agent(
        &mut self,
        launched: &Arc<Launched>,
        tree: Option<Digest>,
        is_revert: bool,
    ) -> Result<Step, WorkError> {
        if launched.tree() == tree {
            if is_revert || launched.state().record.current != launched.program {
                // The core knows of the failure now, and may want another trial.
                self.write_agent_record(
                    launched,
                    AgentRecord { current: launched.program.clone(), ..AgentRecord::default() },
                )
                .await?;
                launched.state().failed.clear();
            }
            return Ok(Step::Continue);
        }
        let current = match tree {
            Some(tree) if launched.failure_of(tree).is_some() => return Ok(Step::Stay),
            Some(tree) => Some(self.agent_program(tree).await?),
            None => None,
        };
        let why =
            self.probing.last_failure.clone().unwrap_or_else(|| "the new agent was reverted".to_owned());
        let failed = launched.tree().filter(|_| is_revert).map(|tree| Failure { tree, why });
        self.write_agent_record(launched, AgentRecord { current, failed, ..AgentRecord::default() })
            .await
            .map(|()| Step::Restart)
    }

    /// Returns whether that version runs. If not, the slot of the one that does must stay.
    async fn confirm_agent(&mut self, launched: &Arc<Launched>, tree: Digest) -> bool {
        let record = AgentRecord { trial: None, ..launched.state().record.clone() };
        let runs = launched.tree() == Some(tree) && record.current == launched.program;
        if runs && let Err(error) = self.write_agent_record(launched, record).await {
            self.warn(format!("the agent stays on trial until it starts again: {error}")).await;
        }
        runs
    }

    async fn agent_program(&self, tree: Digest) -> Result<Program, WorkError> {
        let path = preflight::find_program(&self.load(tree).await?.base.slot).map_err(WorkError::Failed)?;
        Ok(Program { tree, path: path.strip_prefix(&self.context.data).unwrap_or(&path).to_owned() })
    }

    async fn write_agent_record(
        &self,
        launched: &Arc<Launched>,
        record: AgentRecord,
    ) -> Result<(), WorkError> {
        if launched.state().record != record {
            let data = self.context.data.clone();
            let written = blocking(move || record.write(&data).map(|()| record)).await?;
            launched.state().record =
                written.map_err(|problem| WorkError::Failed(format!("{}: {}", problem.what, problem.why)))?;
        }
        Ok(())
    }

    /// Whatever its probes say, an agent is not healthy before it has talked to the fleet.
    pub(super) fn judge_agent(&self, report: &mut HealthReport) {
        if report.health == Health::Healthy
            && self.context.launched.as_ref().is_some_and(|launched| !launched.was_connected())
        {
            (report.health, report.note) =
                (Health::Unknown, "the agent has not reached the fleet yet".to_owned());
        }
    }
}
