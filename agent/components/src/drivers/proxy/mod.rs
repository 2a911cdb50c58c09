//! The driver for the proxy before a program. It puts the proxy in front of the command, tells it how to route during
//! a switch, and collects what it counts.
//!
//! The proxy is a process of its own: see [`groundswell_proxy`]. A model's driver collects from its proxies itself.

mod failed_routes;
mod hashed_files;
mod last_reports;
mod lull;
mod retry;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use groundswell_measuring::{Demand, ProxyLog, Subject};
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::manifest::Select;
use groundswell_proxy::control::{Report, Route, Served, ask_all};
use groundswell_proxy::process::{
    GRACE_FOR_REQUESTS, MODEL_PROXY_COMMAND, PROXY_COMMAND, SETTINGS_VARIABLE, Settings,
};
use groundswell_release::definition::{Definition, Network, OpenedBy, Passing, Protocol, Ready, Runs};
use groundswell_running::service::runner::Program;
use groundswell_running::service::{Account, OWN_BINARY, Service, expand, own_copy};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

pub(super) use self::failed_routes::FailedRoutes;
use self::hashed_files::HashedFiles;
pub(super) use self::last_reports::LastReports;
use self::lull::Lull;
use super::{Driver, Flow, Observer, Request, Site};
use crate::error::WorkError;
use crate::front_page::FrontPage;
use crate::jobs::Release;
use crate::permission::Permitted;
use crate::record::{Direction, SwitchRecord, SwitchStep};
use crate::version::Version;

/// How often the proxies are asked during a trial. Otherwise the component's regular look will do.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The proxies are also asked that often while the core wants samples at shorter intervals than this.
const FAST_SAMPLING_MS: u64 = 5_000;
const READY_POLL_INTERVAL: Duration = Duration::from_millis(25);

pub(super) struct Proxy {
    data: PathBuf,
    demand: watch::Receiver<Demand>,
    log: ProxyLog,
    asked_at: Option<Instant>,
    lull: Lull,
    last_reports: LastReports,
    /// The version on trial may give failed requests to the old one.
    retries_on_old: bool,
    failed_routes: FailedRoutes,
    hashed_files: HashedFiles,
}

/// Whether a version has a proxy that is not a model's.
fn has_plain_proxy(definition: &Definition) -> bool {
    definition.has_proxy() && !definition.runs.has_proxy()
}

fn runs_plain_proxy(site: &Site<'_>) -> bool {
    site.running_current().is_some_and(|version| has_plain_proxy(&version.definition))
}

/// What the proxies of each version are to do.
struct Routes {
    current: Route,
    previous: Route,
}

/// Returns the routes for the present share of traffic. A version closes its clients' connections while it has less than
/// all traffic, or those that keep theirs open would never follow the shares.
fn routes(site: &Site<'_>) -> Routes {
    let supervisor = site.supervisor();
    let has_previous = supervisor.previous().is_some();
    let share = if has_previous { supervisor.share() } else { None };
    Routes {
        current: Route {
            closes: share.is_some_and(|share| share < 100),
            is_replaced: has_previous,
            is_proven: is_proven(site),
            ..Route::default()
        },
        previous: Route {
            closes: share.is_some_and(|share| share > 0),
            is_replaced: true,
            is_proven: true,
            other_user: supervisor.current().and_then(user_of),
            ..Route::default()
        },
    }
}

pub(super) fn user_of(service: &Service) -> Option<u32> {
    service.program.account.as_ref().map(Account::uid)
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
    if !definition.has_proxy() {
        return;
    }

    let [_, previous] = site.supervisor().pids();
    let previous_route = routes(site).previous;
    let meanwhile = Route { other_user: previous_route.other_user, ..Route::default() };
    let old_version = addresses(&ask_all(previous.clone(), &meanwhile).await);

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
        let all_listen = count > 0 && addresses(&reports).len() == count;
        if all_listen && !is_loading {
            ask_all(previous, &previous_route).await;
            return;
        }

        if let Some(waits_for) = reports.into_iter().find_map(|report| report.waits_for) {
            *why = waits_for;
        }
        sleep(READY_POLL_INTERVAL).await;
    }
}

/// Builds what the proxy's process is told when it starts.
fn proxy_settings(version: &Version, program: &Program) -> Settings {
    let definition = &version.definition;
    let is_container = definition.container().is_some();
    let ports = definition.ports.iter().filter(|port| port.opened_by == OpenedBy::Agent);
    let ready_path = definition.ready_path();
    let ready_probe = if ready_path.is_some() { definition.own_probe() } else { None };
    let answers = match &definition.runs {
        Runs::Model { model, .. } if definition.runs.has_proxy() => Some(model.answers.clone()),
        _ => None,
    };

    Settings {
        ports: ports.map(|port| port.name.clone()).collect(),
        environment: if is_container { BTreeMap::new() } else { unresolved_variables(version, program) },
        ready_path: ready_path.map(str::to_owned),
        ready_headers: ready_probe.map_or_else(|| client_headers(version), |probe| probe.headers.clone()),
        answers,
        finish_within: if is_container {
            definition.grace()
        } else {
            program.grace.mul_f64(GRACE_FOR_REQUESTS)
        },
        is_container,
        passing: passing(definition),
        trusted_proxies: trusted_proxies(definition),
        must_answer: matches!(definition.ready, Ready::Proxy { must_answer: true, .. }),
    }
}

/// Returns what a client of the version's host sends. Without that, a framework may refuse or redirect the default probe,
/// which then learns nothing of the front page.
fn client_headers(version: &Version) -> Vec<(String, String)> {
    let here = Select { rings: Vec::from_iter(version.ring.clone()), ..Select::default() };
    let Some(site) = version.definition.sites(&here).into_iter().next() else { return Vec::new() };
    vec![("Host".to_owned(), site.host.name), ("X-Forwarded-Proto".to_owned(), "https".to_owned())]
}

fn front_page(version: &Version, reports: &[Report]) -> FrontPage {
    let definition = &version.definition;
    let first = definition.ports.iter().find(|port| port.opened_by == OpenedBy::Agent);
    let protocol = first.and_then(|port| Some(passing(definition).get(&port.name)?.protocol));
    let must_answer = matches!(definition.ready, Ready::Proxy { must_answer: true, .. });
    if !must_answer || protocol != Some(Protocol::Http) {
        return FrontPage::NotAsked;
    }
    FrontPage::At { addresses: addresses(reports), headers: client_headers(version) }
}

/// A port with a name speaks HTTP. With `auto`, a client could have its connection pass unread, with any headers.
fn passing(definition: &Definition) -> BTreeMap<String, Passing> {
    let mut ports = definition.proxied.clone();
    if definition.has_host()
        && let Some(named) = definition.host_port()
        && let Some(passing) = ports.get_mut(&named.name)
        && passing.protocol == Protocol::Auto
    {
        passing.protocol = Protocol::Http;
    }
    ports
}

fn trusted_proxies(definition: &Definition) -> Option<Vec<Network>> {
    let mut trusted = definition.trusted_proxies.clone()?;
    // To a port that has only IPv6, the front comes from that port's address. Unless the agent is root, it has no user
    // of its own to be known by either.
    if !rustix::process::geteuid().is_root()
        && let Some(named) = definition.host_port()
        && named.address.is_ipv6()
        && !named.address.ip().is_unspecified()
        && let Ok(own) = format!("{}/128", named.address.ip()).parse()
    {
        trusted.push(own);
    }
    Some(trusted)
}

/// Returns the variables with placeholders that are left for the proxy to fill in, since it chooses the program's ports.
fn unresolved_variables(version: &Version, program: &Program) -> BTreeMap<String, String> {
    let known = version.service_variables();
    let mut unresolved = BTreeMap::new();
    for (name, template) in &version.definition.environment {
        if !program.environment.contains_key(name) {
            continue;
        }
        let value = expand(template, &known);
        if value.contains("${SWELL_") || value.contains("${PORT}") {
            unresolved.insert(name.clone(), value);
        }
    }
    unresolved
}

impl Proxy {
    pub(super) fn new(data: PathBuf, demand: watch::Receiver<Demand>) -> Self {
        Self {
            data,
            demand,
            log: ProxyLog::default(),
            asked_at: None,
            lull: Lull::default(),
            last_reports: LastReports::default(),
            retries_on_old: false,
            failed_routes: FailedRoutes::default(),
            hashed_files: HashedFiles::default(),
        }
    }

    /// Gives all proxies their routes. Returns the reports of the current version's.
    async fn exchange(&self, site: &Site<'_>, mut routes: Routes) -> Vec<Report> {
        let [current, previous] = site.supervisor().pids();
        let previous_reports = ask_all(previous, &routes.previous).await;
        routes.current.old_version = addresses(&previous_reports);
        routes.current.repeats = self.retries_on_old;
        ask_all(current, &routes.current).await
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
        self.retries_on_old =
            release.manifest.as_ref().is_some_and(|manifest| retry::is_allowed(site, version, manifest));
        self.failed_routes = FailedRoutes::default();

        // The fault that a patch closes may be in a script. A page of a version that is rolled back still needs its own.
        let closes_fault = release
            .manifest
            .as_ref()
            .is_some_and(|manifest| retry::is_urgent(manifest) && !manifest.rolls_back);
        if closes_fault {
            self.hashed_files.drop_all(version).await;
        } else if let Some(old) = site.running() {
            self.hashed_files.before_switch(old).await;
        }
        Ok(Flow::Continue)
    }

    async fn start(&mut self, _: &mut Site<'_>, version: &Version, _: SwitchRecord) -> Result<(), WorkError> {
        hashed_files::create_folder(version).await;
        Ok(())
    }

    /// Sends the routes at once, since the first client must find the way to the old version open.
    async fn ready(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        _: &CancellationToken,
    ) -> Result<(), WorkError> {
        if !has_plain_proxy(&version.definition) {
            return Ok(());
        }
        let reports = self.exchange(site, routes(site)).await;
        if let Some(address) = addresses(&reports).pop() {
            self.hashed_files.keep(site, version, address);
        }
        if site.supervisor().previous().is_some() {
            // A page of the new version may ask the old one for its files.
            self.hashed_files.wait().await;
            // The routes may have expired meanwhile.
            self.exchange(site, routes(site)).await;
        }
        Ok(())
    }

    /// Closes the new version's connections, since clients that keep theirs open must leave with the rest.
    async fn go_back(&mut self, site: &mut Site<'_>, _: Option<&Release>, _: Option<&str>) -> Flow {
        if runs_plain_proxy(site) && site.supervisor().previous().is_some() {
            let mut routes = routes(site);
            routes.current.closes = true;
            self.exchange(site, routes).await;
        }
        if let Some(what) = std::mem::take(&mut self.failed_routes).describe() {
            site.note(ServiceStep::Traffic, what).await;
        }
        Flow::Continue
    }

    /// The proxy starts the program, and gives it ports of its own.
    async fn program(&self, version: &Version, mut program: Program) -> Result<Program, WorkError> {
        let settings = proxy_settings(version, &program);
        let verb = if settings.answers.is_some() { MODEL_PROXY_COMMAND } else { PROXY_COMMAND };
        let settings = serde_json::to_string(&settings).map_err(WorkError::failed)?;
        program.environment.insert(SETTINGS_VARIABLE.to_owned(), settings);

        let proxy = own_copy(Path::new(OWN_BINARY), &self.data).await?;
        program.command.splice(..0, [proxy.display().to_string(), verb.to_owned()]);

        // A runner sets this on the sockets themselves, and the proxy that serves would then hang in `accept`.
        let nonblocking = program.nonblocking || !version.definition.proxied.is_empty();
        Ok(Program { is_proxy: true, nonblocking, ..program })
    }
}

#[async_trait]
impl Observer for Proxy {
    fn measure(&self, _: &Site<'_>, version: &Version, mut subject: Subject) -> Option<Subject> {
        if has_plain_proxy(&version.definition) && version.definition.is_counted() {
            subject.proxy = Some(self.log.clone());
        }
        Some(subject)
    }

    async fn look(&mut self, site: &mut Site<'_>, _: bool) -> Vec<Request> {
        let Some(version) = site.running_current() else { return Vec::new() };
        if !has_plain_proxy(&version.definition) {
            site.installed().outbox().show(|status| &mut status.front_page, FrontPage::NotAsked);
            if is_proven(site) {
                self.hashed_files.drop_once(version).await;
            }
            return Vec::new();
        }
        self.last_reports.follow(site.supervisor(), version.tree);
        let [proxies, _] = site.supervisor().pids();
        let is_settled = is_proven(site)
            && self.next_look_at(site).is_none()
            && version.definition.load_targets().is_none();
        if is_settled && self.lull.covers(&proxies) {
            return Vec::new();
        }
        let elapsed = self.asked_at.map_or(POLL_INTERVAL, |at| at.elapsed());
        self.asked_at = Some(Instant::now());

        let reports = self.exchange(site, routes(site)).await;
        self.lull.note(proxies, &reports);
        let is_old = reports.iter().any(|report| !report.checks_users);
        site.installed().outbox().show(|status| &mut status.traits.has_old_proxy, is_old);
        site.installed().outbox().show(|status| &mut status.front_page, front_page(version, &reports));

        for address in addresses(&reports) {
            self.hashed_files.keep(site, version, address);
        }

        let mut served = Served::default();
        for report in reports.into_iter().chain(self.last_reports.take(version.tree)) {
            served.merge(&report.served);
            if !is_proven(site) {
                self.failed_routes.add(&report);
            }
        }
        self.log.add(&served, elapsed, None);
        Vec::new()
    }

    fn end_steps(&mut self) {
        self.retries_on_old = false;
    }

    fn next_look_at(&self, site: &Site<'_>) -> Option<Instant> {
        if !runs_plain_proxy(site) {
            return None;
        }
        if self.last_reports.is_behind(site.supervisor()) {
            return Some(Instant::now());
        }
        let samples_fast =
            self.demand.borrow().wanted.as_ref().is_some_and(|wanted| wanted.every.0 < FAST_SAMPLING_MS);
        let has_two_versions = site.supervisor().previous().is_some();
        if !samples_fast && !has_two_versions {
            return None;
        }
        Some(self.asked_at.map_or_else(Instant::now, |at| at + POLL_INTERVAL))
    }
}
