//! A component with `[model]`: its validation, the steps of its trial, and its drift.

mod drifting;
mod steps;
mod validation;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::measure::{Unit, Value, words};
use groundswell_release::definition::Model;
use groundswell_running::model::control::{Report, Route, Served, exchange};
use groundswell_running::model::drift::DriftWatch;
use groundswell_running::model::proxy::{PROXY_COMMAND, SETTINGS_VARIABLE, Settings};
use groundswell_running::service::runner::Program;
use groundswell_running::service::{OWN_BINARY, expand, own_copy};
use tokio::time::Instant;

use self::steps::Steps;
use crate::error::WorkError;
use crate::version::Version;
use crate::worker::Worker;

const ROUND: Duration = Duration::from_secs(1);
const UNREAD_TO_SHOW: u64 = 20;

#[derive(Default)]
pub(super) struct ModelState {
    /// When the proxies were last asked.
    asked_at: Option<Instant>,
    steps: Option<Steps>,
    /// Answers in a row without a label or score.
    unread: u64,
    /// Counted until the first request for the model.
    other_posts: u64,
    was_asked: bool,
    drift: Option<(Digest, DriftWatch)>,
    /// Of the latest validation, in words.
    scores: Option<(Digest, String)>,
}

fn per_cent(share: Value) -> String {
    words::amount(share, Unit::Share)
}

async fn ask_all(pids: Vec<u32>, route: &Route) -> Vec<Report> {
    // One that does not answer is starting or has ended, which its probes show.
    join_all(pids.into_iter().map(|pid| exchange(pid, route))).await.into_iter().flatten().collect()
}

/// The program that starts `server` behind a proxy. `variables` are those of the definition, without the ports'.
pub(super) async fn behind_proxy(
    server: Program,
    version: &Version,
    variables: &BTreeMap<String, String>,
    data: &Path,
) -> Result<Program, WorkError> {
    let definition = &version.definition;
    let Some(model) = definition.proxied_model() else { return Ok(server) };
    let naming_a_port =
        definition.environment.iter().filter(|(name, _)| server.environment.contains_key(*name));
    let naming_a_port = naming_a_port.map(|(name, value)| (name.clone(), expand(value, variables)));
    let settings = Settings {
        ports: definition.ports.iter().map(|port| port.name.clone()).collect(),
        environment: naming_a_port.filter(|(_, value)| value.contains("${SWELL_")).collect(),
        ready_path: definition.ready_path().map(str::to_owned),
        answers: model.answers.clone(),
        // The server needs some of the grace too.
        finish_within: server.grace.mul_f64(0.9),
    };
    let proxy = own_copy(Path::new(OWN_BINARY), data).await?;
    let mut program = Program { is_proxy: true, ..server };
    program.command = [proxy.display().to_string(), PROXY_COMMAND.to_owned()].into();
    program.command.extend(version.command(&definition.run, variables));
    let settings = serde_json::to_string(&settings).map_err(|error| WorkError::Failed(error.to_string()))?;
    program.environment.insert(SETTINGS_VARIABLE.to_owned(), settings);
    Ok(program)
}

impl Worker {
    fn running_model(&self) -> Option<(&Version, &Model)> {
        let version = self.running.as_ref().filter(|version| self.current() == Some(version.tree))?;
        Some((version, version.definition.proxied_model()?))
    }

    pub(super) fn next_model_round(&self) -> Option<Instant> {
        self.running_model().map(|_| self.model.asked_at.map_or_else(Instant::now, |at| at + ROUND))
    }

    /// Collects what the proxies have counted, and acts on it.
    pub(super) async fn follow_model(&mut self) {
        let time = self.model.asked_at.replace(Instant::now()).map_or(ROUND, |at| at.elapsed());
        let [current, previous] = self.supervisor.pids();
        let mut all = Report::default();
        let mut route = self.route();
        for report in ask_all(current, &Route::default()).await {
            all.served.merge(&report.served);
            all.answers.merge(&report.answers);
            all.other_posts = all.other_posts.saturating_add(report.other_posts);
            route.to.extend(report.address);
        }
        let mut of_old = Served::default();
        for report in ask_all(previous, &route).await {
            all.copies.merge(report.copies);
            of_old.merge(&report.served);
        }
        let answered = all.served.requests.saturating_sub(all.served.errors);
        self.model.unread =
            if all.answers.count() > 0 { 0 } else { self.model.unread.saturating_add(answered) };
        self.model.was_asked |= all.served.requests > 0;
        self.model.other_posts =
            if self.model.was_asked { 0 } else { self.model.other_posts.saturating_add(all.other_posts) };
        self.follow_errors([&all.served, &of_old]).await;
        self.follow_steps(all.copies).await;
        self.follow_drift(&all.answers).await;
        self.measuring.model.add(&all.served, time, self.drift());
        self.show_model();
    }

    pub(super) fn show_model(&self) {
        let scores = self.model.scores.iter().filter(|(tree, _)| Some(*tree) == self.current());
        let drift = self.drift().map(|drift| format!("drift is {}", drifting::in_words(drift)));
        let has_pointer = self
            .running_model()
            .is_some_and(|(_, model)| model.answers.label.is_some() || model.answers.score.is_some());
        let unread = (has_pointer && self.model.unread >= UNREAD_TO_SHOW).then(|| {
            "its answers have nothing where `label` and `score` point, so drift is not measured".to_owned()
        });
        let wrong_path = (self.model.other_posts >= UNREAD_TO_SHOW)
            .then(|| "clients post only to other paths than its `path`, so no answer is judged".to_owned());
        let drift = wrong_path.or(unread).or(drift);
        let lines = scores.map(|(_, words)| words.clone()).chain(self.describe_step()).chain(drift).collect();
        self.context
            .status
            .send_if_modified(|status| std::mem::replace(&mut status.model, lines) != status.model);
    }
}
