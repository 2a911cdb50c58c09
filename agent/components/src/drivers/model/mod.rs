//! The driver for a machine-learning model's server: its proxy, its validation, the steps of its trial, and its drift.
//!
//! | module | job |
//! |---|---|
//! | `validation` | scores the new and the old version before any client reaches the new one |
//! | `steps` | shadow and A/B, which come before the trial's shares of traffic |
//! | `clients`, `comparison` | what clients have got lately; whether a version generates much worse than that |
//! | `baseline`, `drift` | what a version's answers are compared with, and how far they have moved |
//! | `unjudged` | hints that the definition does not fit the server |
//!
//! The proxy is a process of its own: see [`groundswell_proxy`]. Its driver starts it, and this one talks to it.

mod baseline;
mod clients;
mod comparison;
mod drift;
mod steps;
mod unjudged;
mod validation;

use std::time::Duration;

use async_trait::async_trait;
use groundswell_measuring::{ProxyLog, Subject};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_proxy::control::{Report, Route, ask_all};
use groundswell_proxy::process::VALIDATION_VARIABLE;
use groundswell_release::definition::{Definition, Model, Runs};
use groundswell_running::service::runner::Program;
use groundswell_running::service::{ServiceError, Supervisor};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::baseline::Baseline;
use self::clients::Clients;
use self::steps::{Progress, Steps};
use self::unjudged::Unjudged;
use self::validation::Before;
use super::proxy::{FailedRoutes, LastReports};
use super::{Driver, Flow, Observer, Request, Site, TrialSteps};
use crate::error::WorkError;
use crate::jobs::Release;
use crate::permission::Permitted;
use crate::status::Remarks;
use crate::version::Version;

/// How often the proxies are asked for what they have counted.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct ModelServer {
    log: ProxyLog,
    shutdown: CancellationToken,
    /// When the proxies were last asked.
    asked_at: Option<Instant>,
    steps: Option<Steps>,
    unjudged: Unjudged,
    clients: Clients,
    failed_routes: FailedRoutes,
    last_reports: LastReports,
    baseline: Baseline,
    /// The version that was validated last, and its scores in words.
    scores: Option<(Digest, String)>,
}

/// What the proxies have counted since they were last asked.
#[derive(Default)]
struct Round {
    /// What the new version has answered, to clients and to the copies of requests in the shadow.
    new: Report,
    old: Report,
}

/// Returns the current version and its model, if that runs behind a proxy.
fn behind_proxy<'a>(site: &Site<'a>) -> Option<(&'a Version, &'a Model)> {
    let version = site.running_current()?;
    let model = version.definition.model()?;
    model.proxy.then_some((version, model))
}

fn has_old_proxy(supervisor: &Supervisor) -> bool {
    supervisor.previous().is_some_and(|previous| previous.program.is_proxy)
}

/// Whether the old version's proxy has all connections, as shadow and A/B need.
fn can_take_steps(supervisor: &Supervisor) -> bool {
    supervisor.share() == Some(0) && has_old_proxy(supervisor)
}

/// Gives all proxies their routes, and collects their counts. The old ones also get the addresses of the new ones.
async fn collect(supervisor: &Supervisor, for_new: &Route, mut for_old: Route) -> Round {
    let [current, previous] = supervisor.pids();
    let mut round = Round::default();
    let other_user = supervisor.previous().and_then(super::proxy::user_of);
    for report in ask_all(current, &Route { other_user, ..for_new.clone() }).await {
        round.new.merge(&report);
        for_old.to.extend(report.address);
    }
    for report in ask_all(previous, &for_old).await {
        round.old.merge(&report);
    }
    round
}

/// Notes in the history the answers that a replaced version has no time left for.
async fn note_cut_answers(site: &mut Site<'_>) {
    let serving = site.supervisor().pids().concat();
    let mut ending = site.supervisor().proxy_pids();
    ending.retain(|pid| !serving.contains(pid));
    for Report { cut, .. } in ask_all(ending, &Route { closes: true, ..Route::default() }).await {
        if cut > 0 {
            let what = format!("the replaced version's `grace` runs out, which cuts its open answers: {cut}");
            site.note(ServiceStep::Traffic, what).await;
        }
    }
}

impl ModelServer {
    pub(super) fn new(shutdown: CancellationToken) -> Self {
        Self {
            log: ProxyLog::of_model(),
            shutdown,
            asked_at: None,
            steps: None,
            unjudged: Unjudged::default(),
            clients: Clients::default(),
            failed_routes: FailedRoutes::default(),
            last_reports: LastReports::default(),
            baseline: Baseline::default(),
            scores: None,
        }
    }

    fn step_under_way(&self, supervisor: &Supervisor) -> Option<String> {
        if !can_take_steps(supervisor) {
            return None;
        }
        self.steps.as_ref()?.describe()
    }

    /// Returns the route for the old version's proxies. They pass nothing on to a version that is not healthy.
    fn old_proxies_route(&self, supervisor: &Supervisor, is_healthy: bool) -> Route {
        let route = match &self.steps {
            Some(steps) if is_healthy => steps.route(can_take_steps(supervisor)),
            _ => Route::default(),
        };
        Route { closes: supervisor.share() == Some(100), ..route }
    }

    /// Gives a round to the trial's steps, and returns their news.
    fn advance_steps(
        &mut self,
        supervisor: &Supervisor,
        round: &Round,
        is_healthy: bool,
    ) -> Option<Progress> {
        let steps = self.steps.as_mut()?;
        if !can_take_steps(supervisor) {
            return None;
        }
        let copies = is_healthy.then_some(round.old.copies);
        steps.follow(round.new.for_model(), round.old.for_model(), copies, Instant::now())
    }

    /// Validates the version, if its definition asks for that. `before` is the version that ran until now.
    async fn validate(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        before: Option<Digest>,
    ) -> Result<(), WorkError> {
        let Some(model) = version.definition.model() else { return Ok(()) };
        let Some(rule) = &model.validation else { return Ok(()) };
        // Without a proxy, nothing is known of its clients.
        let before = Before {
            tree: before,
            had_clients: !model.proxy || self.clients.were_seen_lately(Instant::now()),
        };
        let validating = validation::validate(site, version, model, rule, before);
        let scores = self.shutdown.run_until_cancelled(validating).await.ok_or(ServiceError::Closed)??;
        self.scores = Some((version.tree, scores.clone()));
        site.note(ServiceStep::Hook, scores).await;
        Ok(())
    }
}

#[async_trait]
impl Driver for ModelServer {
    fn handles(&self, definition: &Definition) -> bool {
        matches!(definition.runs, Runs::Model { .. })
    }

    async fn prepare(
        &mut self,
        _: &mut Site<'_>,
        version: &Version,
        release: Permitted<'_>,
    ) -> Result<Flow, WorkError> {
        if let Some(model) = version.definition.model()
            && let Some(manifest) = &release.manifest
            && !manifest.rolls_back
        {
            self.steps = Some(Steps::new(model, &manifest.plan));
            let trial_time = Duration::from_millis(manifest.plan.trial_time().0);
            self.clients.begin_trial(model.is_compared(), model.validation.is_some(), trial_time);
        }
        self.failed_routes = FailedRoutes::default();
        self.unjudged = Unjudged::default();
        Ok(Flow::Continue)
    }

    async fn program(&self, version: &Version, mut program: Program) -> Result<Program, WorkError> {
        let Runs::Model { server, model } = &version.definition.runs else { return Ok(program) };
        if model.proxy
            && let Some(file) = model.validation_file()
        {
            let file = version.base.slot.join(file).display().to_string();
            program.environment.insert(VALIDATION_VARIABLE.to_owned(), file);
        }
        Ok(Program { command: version.command(server, &version.service_variables()), ..program })
    }

    async fn ready(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        stopped: &CancellationToken,
    ) -> Result<(), WorkError> {
        let before = site.installed().record().switch.and_then(|switch| switch.from);
        let validating = self.validate(site, version, before);
        stopped.run_until_cancelled(validating).await.ok_or_else(WorkError::rollout_stopped)?
    }

    async fn test_change(&mut self, site: &mut Site<'_>, version: &Version) -> Result<(), WorkError> {
        self.validate(site, version, Some(version.tree)).await
    }

    async fn go_back(&mut self, site: &mut Site<'_>, _: Option<&Release>, _: Option<&str>) -> Flow {
        if let Some(what) = std::mem::take(&mut self.failed_routes).describe() {
            site.note(ServiceStep::Traffic, what).await;
        }
        Flow::Continue
    }
}

#[async_trait]
impl Observer for ModelServer {
    fn measure(&self, _: &Site<'_>, version: &Version, subject: Subject) -> Option<Subject> {
        Some(Subject {
            uses_gpus: true,
            proxy: version.definition.runs.has_proxy().then(|| self.log.clone()),
            ..subject
        })
    }

    /// Collects what the proxies have counted, and acts on it.
    async fn look(&mut self, site: &mut Site<'_>, is_healthy: bool) -> Vec<Request> {
        let Some((version, model)) = behind_proxy(site) else { return Vec::new() };
        self.last_reports.follow(site.supervisor(), version.tree);
        let elapsed = self.asked_at.map_or(POLL_INTERVAL, |at| at.elapsed());
        if elapsed < POLL_INTERVAL {
            return Vec::new();
        }
        let now = Instant::now();
        self.asked_at = Some(now);

        let supervisor = site.supervisor();
        let is_on_trial = site.installed().outbox().status().is_on_trial();
        let route = self.clients.route(is_on_trial, now);
        let mut round = collect(supervisor, &route, self.old_proxies_route(supervisor, is_healthy)).await;
        for report in self.last_reports.take(version.tree) {
            round.new.merge(&report);
        }
        self.unjudged.add(&round.new);
        note_cut_answers(site).await;

        let name = &version.name;
        if is_on_trial {
            self.failed_routes.add(&round.new);
            self.clients.add_usual(&round.old, now);
            if let Some(why) = self.clients.add_tried(&round.new, now) {
                site.warn(format!("version {name}: {why}")).await;
            }
        } else {
            self.clients.add_usual(&round.new, now);
        }

        let mut requests = Vec::new();
        match self.advance_steps(supervisor, &round, is_healthy) {
            None => {}
            Some(Progress::Failed(why)) => site.warn(format!("version {name}: {why}")).await,
            Some(Progress::Overdue(how)) => {
                site.note(ServiceStep::Traffic, format!("version {name} {how}")).await;
            }
            Some(Progress::Passed(how)) => {
                site.note(ServiceStep::Traffic, format!("version {name} {how}")).await;
                requests.push(Request::BeginShares);
            }
        }

        if let Some(request) = self.baseline.follow(site, version, model.drift, &round.new.answers).await {
            requests.push(request);
        }
        self.log.add(&round.new.served, elapsed, self.baseline.drift(site));
        requests
    }

    fn next_look_at(&self, site: &Site<'_>) -> Option<Instant> {
        behind_proxy(site)?;
        if self.last_reports.is_behind(site.supervisor()) {
            return Some(Instant::now());
        }
        Some(self.asked_at.map_or_else(Instant::now, |at| at + POLL_INTERVAL))
    }

    fn steps(&self, site: &Site<'_>) -> Option<TrialSteps> {
        let steps = self.steps.as_ref()?;
        Some(TrialSteps {
            left: steps.left(),
            under_way: self.step_under_way(site.supervisor()),
            doubt: self.clients.doubt(Instant::now()),
            failure: steps.failure().or_else(|| self.clients.failure()),
        })
    }

    fn end_steps(&mut self) {
        self.steps = None;
        self.clients.end_trial();
    }

    fn accept_findings(&mut self, site: &mut Site<'_>) {
        self.baseline.accept_drift(site);
    }

    fn remark(&self, site: &Site<'_>, remarks: &mut Remarks) {
        if let Some((tree, scores)) = &self.scores
            && site.installed().current() == Some(*tree)
        {
            remarks.details.push(scores.clone());
        }
        if let Some(step) = self.step_under_way(site.supervisor()) {
            remarks.details.push(step);
        }

        if let Some((_, model)) = behind_proxy(site)
            && let Some(hint) = self.unjudged.describe(model)
        {
            remarks.details.push(hint.to_owned());
        } else if let Some(drift) = self.baseline.describe(site) {
            remarks.details.push(drift);
        }
    }
}
