//! The proxy before a program: puts it in front of the command, and collects what it counts.
//!
//! It is a process of its own: see [`groundswell_proxy`]. A model's driver collects from its proxies itself.

mod failing;
mod repeating;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use groundswell_measuring::{Demand, ProxyLog, Subject};
use groundswell_protocol::node::event::ServiceStep;
use groundswell_proxy::control::{Report, Route, Served, ask_all};
use groundswell_proxy::process::{MODEL_PROXY_COMMAND, PROXY_COMMAND, SETTINGS_VARIABLE, Settings};
use groundswell_release::definition::{Definition, OpenedBy, Ready, Runs};
use groundswell_running::service::runner::Program;
use groundswell_running::service::{OWN_BINARY, expand, own_copy};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::failing::FailingRoutes;
use super::{Driver, Flow, Observer, Request, Site};
use crate::error::WorkError;
use crate::jobs::Release;
use crate::permission::Permitted;
use crate::record::{Direction, SwitchStep};
use crate::version::Version;

/// Between two requests to the proxies during a trial. Otherwise the component's regular look will do.
const ROUND: Duration = Duration::from_millis(500);
const READY_PERIOD: Duration = Duration::from_millis(25);

pub(super) struct Proxy {
    data: PathBuf,
    demand: watch::Receiver<Demand>,
    log: ProxyLog,
    asked_at: Option<Instant>,
    /// The version on trial may give failed requests to the old one.
    repeats: bool,
    failing: FailingRoutes,
}

fn is_plain(definition: &Definition) -> bool {
    definition.has_proxy() && !definition.runs.has_proxy()
}

fn serves_plainly(site: &Site<'_>) -> bool {
    site.running_current().is_some_and(|version| is_plain(&version.definition))
}

/// For the current version's proxies, and the previous one's. A version closes its clients' connections while it has
/// less than all traffic, or those that keep theirs open would never follow the shares.
fn routes(site: &Site<'_>) -> [Route; 2] {
    let supervisor = site.supervisor();
    let share = supervisor.share().filter(|_| supervisor.previous().is_some());
    let route = |closes, is_replaced| Route { closes, is_replaced, ..Route::default() };
    [
        Route {
            is_proven: is_proven(site),
            ..route(share.is_some_and(|share| share < 100), supervisor.previous().is_some())
        },
        Route { is_proven: true, ..route(share.is_some_and(|share| share > 0), true) },
    ]
}

/// Whether the current version has passed a trial. Going back and rolling back lead to one that has.
fn is_proven(site: &Site<'_>) -> bool {
    let switch = site.installed().record().switch;
    let is_back = switch.is_some_and(|switch| switch.is_revert || switch.direction == Some(Direction::Back));
    is_back || !site.installed().outbox().status().is_on_trial()
}

fn addresses(reports: &[Report]) -> Vec<SocketAddr> {
    reports.iter().filter_map(|report| report.address).collect()
}

/// Returns once the program of each instance serves. Until then `why` says what it lacks.
pub(crate) async fn until_serving(site: &Site<'_>, definition: &Definition, why: &mut String) {
    if !is_plain(definition) {
        return;
    }
    let [_, previous] = site.supervisor().pids();
    let [_, of_previous] = routes(site);
    let old_version = addresses(&ask_all(previous.clone(), &Route::default()).await);
    // Processes that serve are given up only for ones that serve as well.
    let is_switching = site.installed().record().switch.is_some_and(|switch| switch.next != SwitchStep::Done);
    let is_restart_beside_old = !is_switching && !old_version.is_empty();
    let route =
        Route { old_version, is_proven: is_proven(site) && !is_restart_beside_old, ..Route::default() };
    // A program that has clients must not be ended for being late.
    let may_load_until = Instant::now() + definition.ready.within().mul_f64(0.8);
    loop {
        let [current, _] = site.supervisor().pids();
        let count = current.len();
        let reports = ask_all(current, &route).await;
        let is_loading = reports.iter().any(|report| report.is_loading) && Instant::now() < may_load_until;
        if count > 0 && addresses(&reports).len() == count && !is_loading {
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
        Self {
            data,
            demand,
            log: ProxyLog::default(),
            asked_at: None,
            repeats: false,
            failing: FailingRoutes::default(),
        }
    }

    /// Gives all proxies their routes. Returns the reports of the current version's.
    async fn exchange(&self, site: &Site<'_>, is_leaving: bool) -> Vec<Report> {
        let [current, previous] = site.supervisor().pids();
        let [mut route, of_previous] = routes(site);
        route.old_version = addresses(&ask_all(previous, &of_previous).await);
        route.repeats = self.repeats;
        route.closes |= is_leaving;
        ask_all(current, &route).await
    }
}

#[async_trait]
impl Driver for Proxy {
    fn handles(&self, definition: &Definition) -> bool {
        definition.has_proxy()
    }

    async fn prepare(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        release: Permitted<'_>,
    ) -> Result<Flow, WorkError> {
        self.repeats =
            release.manifest.as_ref().is_some_and(|manifest| repeating::is_allowed(site, version, manifest));
        self.failing = FailingRoutes::default();
        Ok(Flow::Continue)
    }

    /// The first client must find the way to the old version open.
    async fn ready(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        _: &CancellationToken,
    ) -> Result<(), WorkError> {
        if is_plain(&version.definition) && self.repeats {
            self.exchange(site, false).await;
        }
        Ok(())
    }

    /// Clients that keep their connections open must leave with the rest.
    async fn go_back(&mut self, site: &mut Site<'_>, _: Option<&Release>, _: Option<&str>) -> Flow {
        if serves_plainly(site) && site.supervisor().previous().is_some() {
            self.exchange(site, true).await;
        }
        if let Some(what) = std::mem::take(&mut self.failing).describe() {
            site.note(ServiceStep::Traffic, what).await;
        }
        Flow::Continue
    }

    /// The proxy starts the program, and gives it ports of its own.
    async fn program(&self, version: &Version, mut program: Program) -> Result<Program, WorkError> {
        let definition = &version.definition;
        let variables = version.service_variables();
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
            ready_headers: definition
                .ready_path()
                .and(definition.own_probe())
                .map(|probe| probe.headers.clone())
                .unwrap_or_default(),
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
            let mut served = Served::default();
            for report in self.exchange(site, false).await {
                served.merge(&report.served);
                if !is_proven(site) {
                    self.failing.add(&report);
                }
            }
            self.log.add(&served, time, None);
        }
        Vec::new()
    }

    fn end_steps(&mut self) {
        self.repeats = false;
    }

    fn next_look_at(&self, site: &Site<'_>) -> Option<Instant> {
        let is_eager = self.demand.borrow().wanted.as_ref().is_some_and(|wanted| wanted.every.0 < 5_000)
            || site.supervisor().previous().is_some();
        (is_eager && serves_plainly(site)).then(|| self.asked_at.map_or_else(Instant::now, |at| at + ROUND))
    }
}
