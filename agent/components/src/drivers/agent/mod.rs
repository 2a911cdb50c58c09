//! The driver by which the agent updates itself.
//!
//! It writes the wanted program into the [`AgentRecord`] and ends this agent. The launcher then starts that program,
//! which repeats the job. Once the wanted program runs, its version is switched to like any other set of files.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use groundswell_config::ReadyConfig;
use groundswell_measuring::Subject;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::{Health, HealthReport};
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::probe::{Probe, ProbeAction};
use groundswell_protocol::version::AgentVersion;
use groundswell_release::definition::{Definition, Installs};
use groundswell_running::health::ProbeTarget;
use groundswell_running::self_update::channel::Launched;
use groundswell_running::self_update::preflight;
use groundswell_running::self_update::record::{AgentRecord, Failure, Program, Trial};
use groundswell_running::service::ServiceError;
use tokio_util::sync::CancellationToken;

use super::{Driver, Flow, Judgement, Observer, Site};
use crate::error::{WorkError, blocking};
use crate::installation::Installation;
use crate::jobs::{Release, Report};
use crate::permission::Permitted;
use crate::version::Version;

/// How long a new agent has to come up by default. It is less than the silence after which jurors give a machine up, so
/// that they learn the reason.
const TRIAL_TIMEOUT_MS: u64 = 45_000;
const CONNECTION_POLL: Duration = Duration::from_millis(100);

pub(super) struct Agent {
    /// The link to the launcher. It is set only if this component is the agent, and a launcher has started it.
    launched: Option<Arc<Launched>>,
    shutdown: CancellationToken,
}

/// What this agent must do about the wanted program.
enum Step {
    /// Go on with the switch, since the wanted program runs.
    Continue,
    /// End, so that the launcher starts the wanted program. That agent answers the core.
    HandOver,
    /// Do nothing. The wanted version has failed here, and its health says so.
    Stay,
}

impl Agent {
    pub(super) fn new(launched: Option<Arc<Launched>>, shutdown: CancellationToken) -> Self {
        Self { launched, shutdown }
    }
}

#[async_trait]
impl Driver for Agent {
    fn handles(&self, definition: &Definition) -> bool {
        definition.installs == Installs::Agent && self.launched.is_some()
    }

    async fn prepare(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        release: Permitted<'_>,
    ) -> Result<Flow, WorkError> {
        let Some(launched) = &self.launched else { return Ok(Flow::Continue) };
        if launched.tree() != Some(release.tree) {
            let step =
                begin_trial(launched, site.installed(), version, &release).await.map(|()| Step::HandOver);
            return Ok(carry_out(site, Some(&release), step).await);
        }

        // The trial begins with the first contact, however short the plan makes it. The launcher limits the wait.
        while !(launched.was_connected() || release.stopped.is_cancelled() || self.shutdown.is_cancelled()) {
            tokio::time::sleep(CONNECTION_POLL).await;
        }
        Ok(Flow::Continue)
    }

    async fn resume(&mut self, site: &mut Site<'_>, release: &Release) -> Flow {
        let Some(launched) = &self.launched else { return Flow::Continue };
        let step = run_proven(launched, site.installed(), Some(release.tree), None).await;
        carry_out(site, Some(release), step).await
    }

    async fn go_back(&mut self, site: &mut Site<'_>, to: Option<&Release>, why: Option<&str>) -> Flow {
        let Some(launched) = &self.launched else { return Flow::Continue };
        let why = Some(why.unwrap_or("the new agent was rolled back"));
        let step = run_proven(launched, site.installed(), to.map(|release| release.tree), why).await;
        carry_out(site, to, step).await
    }

    /// Ends the launcher's trial. If another program runs, the job ends here, since that program's slot must stay.
    async fn confirm(&mut self, site: &mut Site<'_>, tree: Digest) -> Flow {
        let Some(launched) = &self.launched else { return Flow::Continue };
        let record = AgentRecord { trial: None, ..launched.state().record.clone() };
        if launched.tree() != Some(tree) || record.current != launched.program {
            return Flow::Done(Ok(()));
        }

        if let Err(error) = write_record(launched, site.installed(), record).await {
            site.warn(format!("the agent stays on trial until it starts again: {error}")).await;
        }
        Flow::Continue
    }
}

#[async_trait]
impl Observer for Agent {
    fn known_failure(&self, tree: Digest) -> Option<String> {
        self.launched.as_ref()?.failure_of(tree)
    }

    /// Drops probes of the process, since the launcher watches that.
    fn aim(&self, _: &Site<'_>, _: &Version, probes: &mut Vec<Probe>, _: &mut ProbeTarget) {
        probes.retain(|probe| probe.action != ProbeAction::Process);
    }

    fn measure(&self, _: &Site<'_>, _: &Version, subject: Subject) -> Option<Subject> {
        Some(Subject { is_agent: true, ..subject })
    }

    /// Whatever its probes say, an agent is not healthy before it has talked to the fleet.
    async fn judge(&mut self, _: &mut Site<'_>, report: &mut HealthReport) -> Judgement {
        let awaits_contact = self.launched.as_ref().is_some_and(|launched| !launched.was_connected());
        if report.health == Health::Healthy && awaits_contact {
            report.health = Health::Unknown;
            report.note = "the agent has not reached the fleet yet".to_owned();
        }
        Judgement::Stands
    }
}

/// Carries out `step`, or warns of its error. `release` is `None` for the program that was installed on the machine.
async fn carry_out(site: &mut Site<'_>, release: Option<&Release>, step: Result<Step, WorkError>) -> Flow {
    let name = release.map(|release| release.version.as_str());
    match step {
        Ok(Step::Continue) => Flow::Continue,
        Ok(Step::Stay) => Flow::Done(Ok(())),
        Ok(Step::HandOver) => {
            let what = format!("the agent hands over to {}", name.unwrap_or("the installed program"));
            site.note(ServiceStep::Switch, what).await;
            site.installed().outbox().report(Report::SwitchAgent).await;
            Flow::Done(Err(ServiceError::Closed.into()))
        }
        Err(error) => {
            let name =
                name.map_or_else(|| "the installed agent".to_owned(), |name| format!("version {name}"));
            site.warn(format!("{name} does not run: {error}")).await;
            Flow::Done(Err(error))
        }
    }
}

/// Checks the version's program, and records it as the next one to start, on trial.
async fn begin_trial(
    launched: &Launched,
    installed: &Installation,
    version: &Version,
    release: &Release,
) -> Result<(), WorkError> {
    if let Some(why) = launched.failure_of(version.tree) {
        return Err(WorkError::Failed(why));
    }

    let program = program_of(installed, version)?;
    let fallback_version = launched.fallback_version().unwrap_or(AgentVersion::OWN).min(AgentVersion::OWN);
    let needs = release.manifest.as_ref().map(|manifest| manifest.needs_agent).unwrap_or_default();
    preflight::check(&installed.data().join(&program.path), &launched.config, fallback_version, needs)
        .await
        .map_err(WorkError::failed)?;

    let timeout_ms = match installed.config().ready {
        Some(ReadyConfig::NotifyWithinMs(within)) => within,
        _ => TRIAL_TIMEOUT_MS,
    };
    let record = AgentRecord {
        current: Some(program),
        previous: launched.program.clone(),
        trial: Some(Trial { timeout_ms, fallback_version }),
        failed: None,
    };
    write_record(launched, installed, record).await
}

/// Runs a version that has passed its trial, or with `None` the installed program. `reverted` says why the one that
/// runs was taken back.
async fn run_proven(
    launched: &Launched,
    installed: &Installation,
    tree: Option<Digest>,
    reverted: Option<&str>,
) -> Result<Step, WorkError> {
    if launched.tree() == tree {
        if reverted.is_some() || launched.state().record.current != launched.program {
            // The core knows of the failure now, and may want another trial.
            let record = AgentRecord { current: launched.program.clone(), ..AgentRecord::default() };
            write_record(launched, installed, record).await?;
            launched.state().failed.clear();
        }
        return Ok(Step::Continue);
    }

    let current = match tree {
        Some(tree) if launched.failure_of(tree).is_some() => return Ok(Step::Stay),
        Some(tree) => Some(program_of(installed, &installed.load(tree).await?)?),
        None => None,
    };
    let failed = match (launched.tree(), reverted) {
        (Some(tree), Some(why)) => Some(Failure { tree, why: why.to_owned() }),
        _ => None,
    };
    write_record(launched, installed, AgentRecord { current, failed, ..AgentRecord::default() }).await?;
    Ok(Step::HandOver)
}

/// Finds the agent's executable in a version. Its path is relative to the data folder.
fn program_of(installed: &Installation, version: &Version) -> Result<Program, WorkError> {
    let path = preflight::find_program(&version.base.slot).map_err(WorkError::failed)?;
    let relative = path.trim_prefix(installed.data());
    Ok(Program { tree: version.tree, path: relative.to_owned() })
}

async fn write_record(
    launched: &Launched,
    installed: &Installation,
    record: AgentRecord,
) -> Result<(), WorkError> {
    if launched.state().record == record {
        return Ok(());
    }

    let data = installed.data().to_owned();
    let copy = record.clone();
    let written = blocking(move || copy.write(&data)).await?;
    written.map_err(|problem| WorkError::Failed(format!("{}: {}", problem.what, problem.why)))?;
    launched.state().record = record;
    Ok(())
}
