//! A model's server: its proxy, its validation, the steps of its trial, and its drift.
//!
//! | module | job |
//! |---|---|
//! | `validation` | scores the new and the old version before any client reaches the new one |
//! | `steps` | shadow and A/B, which come before the trial's shares of traffic |
//! | `baseline`, `drift` | what a version's answers are compared with, and how far they have moved |
//!
//! The proxy is a process of its own: see [`groundswell_proxy`]. Its driver starts it, and this one talks to it.

mod baseline;
mod drift;
mod steps;
mod validation;

use std::time::Duration;

use async_trait::async_trait;
use groundswell_measuring::{ProxyLog, Subject};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_proxy::control::{Report, Route, Served, ask_all};
use groundswell_release::definition::{Definition, Model, Runs};
use groundswell_running::service::runner::Program;
use groundswell_running::service::{ServiceError, Supervisor};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::baseline::Baseline;
use self::steps::{Progress, Steps};
use super::{Driver, Flow, Observer, Request, Site, TrialSteps};
use crate::error::WorkError;
use crate::permission::Permitted;
use crate::status::Remarks;
use crate::version::Version;

/// Between two requests to the proxies for what they have counted.
const ROUND: Duration = Duration::from_secs(1);
const UNREAD_TO_SHOW: u64 = 20;

pub(super) struct ModelServer {
    log: ProxyLog,
    shutdown: CancellationToken,
    /// When the proxies were last asked.
    asked_at: Option<Instant>,
    steps: Option<Steps>,
    unjudged: Unjudged,
    baseline: Baseline,
    /// Of the latest validation, in words.
    scores: Option<(Digest, String)>,
}

/// Counts what suggests that `[model]` does not fit the server.
#[derive(Default)]
struct Unjudged {
    /// Answers in a row without a label or score.
    unread: u64,
    /// Counted until the first request for the model.
    other_posts: u64,
    was_asked: bool,
    /// Requests in a row that its server has refused.
    refused: u64,
}

impl Unjudged {
    fn add(&mut self, round: &Report) {
        let answered = round.served.requests.saturating_sub(round.served.errors);
        self.unread = if round.answers.count() > 0 { 0 } else { self.unread.saturating_add(answered) };
        self.refused = if round.served.requests > 0 { 0 } else { self.refused.saturating_add(round.refused) };
        self.was_asked |= round.served.requests > 0;
        self.other_posts =
            if self.was_asked { 0 } else { self.other_posts.saturating_add(round.other_posts) };
    }

    fn describe(&self, model: &Model) -> Option<&'static str> {
        if self.refused >= UNREAD_TO_SHOW {
            return Some(
                "its server refuses every request with a status from 400 to 499, so no answer is judged",
            );
        }
        if self.other_posts >= UNREAD_TO_SHOW {
            return Some("clients post only to other paths than its `path`, so no answer is judged");
        }
        let has_pointer = model.answers.label.is_some() || model.answers.score.is_some();
        (has_pointer && self.unread >= UNREAD_TO_SHOW)
            .then_some("its answers have nothing where `label` and `score` point, so drift is not measured")
    }
}

fn model_of(version: &Version) -> Option<&Model> {
    if let Runs::Model { model, .. } = &version.definition.runs { Some(model) } else { None }
}

fn behind_proxy<'a>(site: &Site<'a>) -> Option<(&'a Version, &'a Model)> {
    let version = site.running_current()?;
    Some((version, model_of(version).filter(|model| model.proxy)?))
}

fn has_old_proxy(supervisor: &Supervisor) -> bool {
    supervisor.previous().is_some_and(|previous| previous.program.is_proxy)
}

/// A step needs the old version's proxy to have all connections.
fn can_take_steps(supervisor: &Supervisor) -> bool {
    supervisor.share() == Some(0) && has_old_proxy(supervisor)
}

/// Gives the old version's proxies their route. Returns what the new ones have counted, and what the old ones served.
async fn collect(supervisor: &Supervisor, mut route: Route) -> (Report, Served) {
    let [current, previous] = supervisor.pids();
    let mut all = Report::default();
    let mut of_old = Served::default();
    for report in ask_all(current, &Route::default()).await {
        all.served.merge(&report.served);
        all.answers.merge(&report.answers);
        all.other_posts = all.other_posts.saturating_add(report.other_posts);
        all.refused = all.refused.saturating_add(report.refused);
        route.to.extend(report.address);
    }
    for report in ask_all(previous, &route).await {
        all.copies.merge(report.copies);
        of_old.merge(&report.served);
    }
    (all, of_old)
}

impl ModelServer {
    pub(super) fn new(shutdown: CancellationToken) -> Self {
        let (asked_at, steps, unjudged, baseline, scores) = Default::default();
        Self { log: ProxyLog::of_model(), shutdown, asked_at, steps, unjudged, baseline, scores }
    }

    fn step_under_way(&self, supervisor: &Supervisor) -> Option<String> {
        self.steps.as_ref().filter(|_| can_take_steps(supervisor))?.describe()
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
        let manifest = release.manifest.as_ref().filter(|manifest| !manifest.rolls_back);
        self.steps =
            model_of(version).zip(manifest).map(|(model, manifest)| Steps::new(model, &manifest.plan));
        self.unjudged = Unjudged::default();
        Ok(Flow::Continue)
    }

    async fn program(&self, version: &Version, program: Program) -> Result<Program, WorkError> {
        let Runs::Model { server, .. } = &version.definition.runs else { return Ok(program) };
        Ok(Program { command: version.command(server, &version.service_variables()), ..program })
    }

    async fn ready(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        stopped: &CancellationToken,
    ) -> Result<(), WorkError> {
        let Some(model) = model_of(version) else { return Ok(()) };
        let Some(rule) = &model.validation else { return Ok(()) };
        let scores = tokio::select! {
            scores = validation::validate(site, version, rule, &model.answers) => scores?,
            () = stopped.cancelled() => return Err(WorkError::rollout_stopped()),
            () = self.shutdown.cancelled() => return Err(ServiceError::Closed.into()),
        };
        self.scores = Some((version.tree, scores.clone()));
        site.note(ServiceStep::Hook, scores).await;
        Ok(())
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
        let mut requests = Vec::new();
        let supervisor = site.supervisor();
        let time = self.asked_at.map_or(ROUND, |at| at.elapsed());
        let Some((version, model)) = behind_proxy(site).filter(|_| time >= ROUND) else { return requests };
        self.asked_at = Some(Instant::now());
        let route =
            self.steps.as_ref().filter(|_| is_healthy).map(|steps| steps.route(can_take_steps(supervisor)));
        let route = Route { closes: supervisor.share() == Some(100), ..route.unwrap_or_default() };
        let (round, of_old) = collect(supervisor, route).await;
        self.unjudged.add(&round);
        if let Some(steps) = self.steps.as_mut().filter(|_| has_old_proxy(supervisor)) {
            let name = &version.name;
            let may_go_on = is_healthy && can_take_steps(supervisor);
            match steps.follow([&round.served, &of_old], may_go_on.then_some(round.copies), Instant::now()) {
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
        }
        requests.extend(self.baseline.follow(site, version, model.drift, &round.answers).await);
        self.log.add(&round.served, time, self.baseline.drift(site));
        requests
    }

    fn next_look_at(&self, site: &Site<'_>) -> Option<Instant> {
        behind_proxy(site).map(|_| self.asked_at.map_or_else(Instant::now, |at| at + ROUND))
    }

    fn steps(&self, site: &Site<'_>) -> Option<TrialSteps> {
        let steps = self.steps.as_ref()?;
        Some(TrialSteps {
            left: steps.left(),
            under_way: self.step_under_way(site.supervisor()),
            failure: steps.failure(),
        })
    }

    fn end_steps(&mut self) {
        self.steps = None;
    }

    fn accept_findings(&mut self, site: &mut Site<'_>) {
        self.baseline.accept_drift(site);
    }

    fn remark(&self, site: &Site<'_>, remarks: &mut Remarks) {
        let scores = self.scores.iter().filter(|(tree, _)| Some(*tree) == site.installed().current());
        let unjudged = behind_proxy(site).and_then(|(_, model)| self.unjudged.describe(model));
        remarks.details.extend(scores.map(|(_, words)| words.clone()));
        remarks.details.extend(self.step_under_way(site.supervisor()));
        remarks.details.extend(unjudged.map(str::to_owned).or_else(|| self.baseline.describe(site)));
    }
}
