//! The proxy before a program: puts it in front of the command, and collects what it counts.
//!
//! It is a process of its own: see [`groundswell_proxy`]. A model's driver collects from its proxies itself.

use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use groundswell_measuring::{Demand, ProxyLog, Subject};
use groundswell_proxy::control::{Route, Served, ask_all};
use groundswell_proxy::process::{MODEL_PROXY_COMMAND, PROXY_COMMAND, SETTINGS_VARIABLE, Settings};
use groundswell_release::definition::{Definition, OpenedBy, Ready, Runs};
use groundswell_running::service::runner::Program;
use groundswell_running::service::{OWN_BINARY, Supervisor, expand, own_copy};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::{Driver, Observer, Request, Site};
use crate::error::WorkError;
use crate::version::Version;

/// Between two requests to the proxies during a trial. Otherwise the component's regular look will do.
const ROUND: Duration = Duration::from_millis(500);
const READY_PERIOD: Duration = Duration::from_millis(25);

pub(super) struct Proxy {
    data: PathBuf,
    demand: watch::Receiver<Demand>,
    log: ProxyLog,
    asked_at: Option<Instant>,
}

fn is_plain(definition: &Definition) -> bool {
    definition.has_proxy() && !definition.runs.has_proxy()
}

fn serves_plainly(site: &Site<'_>) -> bool {
    site.running_current().is_some_and(|version| is_plain(&version.definition))
}

/// For the current version's proxies, and the previous one's. A version closes its clients' connections while it has
/// less than all traffic, or those that keep theirs open would never follow the shares.
fn routes(supervisor: &Supervisor) -> [Route; 2] {
    let share = supervisor.share().filter(|_| supervisor.previous().is_some());
    let route = |closes, is_replaced| Route { closes, is_replaced, ..Route::default() };
    [
        route(share.is_some_and(|share| share < 100), supervisor.previous().is_some()),
        route(share.is_some_and(|share| share > 0), true),
    ]
}

/// Returns once the program of each instance serves. Until then `why` says what it lacks.
pub(crate) async fn until_serving(supervisor: &Supervisor, definition: &Definition, why: &mut String) {
    while is_plain(definition) {
        let ([current, previous], [_, of_previous]) = (supervisor.pids(), routes(supervisor));
        let (count, reports) = (current.len(), ask_all(current, &Route::default()).await);
        if count > 0 && reports.iter().filter(|report| report.address.is_some()).count() == count {
            ask_all(previous, &of_previous).await;
            return;
        }
        if let Some(waits_for) = reports.into_iter().find_map(|report| report.waits_for) {
            *why = waits_for;
        }
        sleep(READY_PERIOD).await;
    }
}

impl Proxy {
    pub(super) fn new(data: PathBuf, demand: watch::Receiver<Demand>) -> Self {
        Self { data, demand, log: ProxyLog::default(), asked_at: None }
    }
}

#[async_trait]
impl Driver for Proxy {
    fn handles(&self, definition: &Definition) -> bool {
        definition.has_proxy()
    }

    /// The proxy starts the program, and gives it ports of its own.
    async fn program(&self, version: &Version, mut program: Program) -> Result<Program, WorkError> {
        let (definition, variables) = (&version.definition, version.service_variables());
        let is_container = definition.container().is_some();
        let plain = definition
            .environment
            .iter()
            .filter(|(name, _)| program.environment.contains_key(*name) && !is_container);
        let expanded = plain.map(|(name, value)| (name.clone(), expand(value, &variables)));
        let ports = definition.ports.iter().filter(|port| port.opened_by == OpenedBy::Agent);
        let answers =
            if let Runs::Model { model, .. } = &definition.runs { Some(&model.answers) } else { None };
        let settings = Settings {
            ports: ports.map(|port| port.name.clone()).collect(),
            environment: expanded
                .filter(|(_, value)| value.contains("${SWELL_") || value.contains("${PORT}"))
                .collect(),
            ready_path: definition.ready_path().map(str::to_owned),
            answers: answers.filter(|_| definition.runs.has_proxy()).cloned(),
            // The program needs some of the grace too.
            finish_within: if is_container { definition.grace() } else { program.grace.mul_f64(0.9) },
            is_container,
            passing: definition.proxied.clone(),
            must_answer: matches!(definition.ready, Ready::Proxy { must_answer: true, .. }),
        };
        let verb = if settings.answers.is_some() { MODEL_PROXY_COMMAND } else { PROXY_COMMAND };
        let settings =
            serde_json::to_string(&settings).map_err(|error| WorkError::Failed(error.to_string()))?;
        program.environment.insert(SETTINGS_VARIABLE.to_owned(), settings);
        let proxy = own_copy(Path::new(OWN_BINARY), &self.data).await?;
        program.command.splice(..0, [proxy.display().to_string(), verb.to_owned()]);
        // A runner sets this on the sockets themselves, and the proxy that serves would then hang in `accept`.
        let nonblocking = program.nonblocking || !definition.proxied.is_empty();
        Ok(Program { is_proxy: true, nonblocking, ..program })
    }
}

#[async_trait]
impl Observer for Proxy {
    fn measure(&self, _: &Site<'_>, version: &Version, mut subject: Subject) -> Option<Subject> {
        if is_plain(&version.definition) && version.definition.is_counted() {
            subject.proxy = Some(self.log.clone());
        }
        Some(subject)
    }

    async fn look(&mut self, site: &mut Site<'_>, _: bool) -> Vec<Request> {
        if serves_plainly(site) {
            let time = self.asked_at.replace(Instant::now()).map_or(ROUND, |at| at.elapsed());
            let ([current, previous], routes) = (site.supervisor().pids(), routes(site.supervisor()));
            let (reports, _) = tokio::join!(ask_all(current, &routes[0]), ask_all(previous, &routes[1]));
            let mut served = Served::default();
            reports.iter().for_each(|report| served.merge(&report.served));
            self.log.add(&served, time, None);
        }
        Vec::new()
    }

    fn next_look_at(&self, site: &Site<'_>) -> Option<Instant> {
        let is_eager = self.demand.borrow().wanted.as_ref().is_some_and(|wanted| wanted.every.0 < 5_000)
            || site.supervisor().previous().is_some();
        (is_eager && serves_plainly(site)).then(|| self.asked_at.map_or_else(Instant::now, |at| at + ROUND))
    }
}
