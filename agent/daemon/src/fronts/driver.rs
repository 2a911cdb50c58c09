//! The task that makes the table anew after each change, gives it to the front, and then tells the other machines.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::hosts::{BackendOffer, HostReport};
use groundswell_application::Fleet;
use groundswell_components::listing::SETTLING_TIME;
use groundswell_components::status::{ComponentStatus, Statuses};
use groundswell_config::Config;
use groundswell_protocol::identity::{KeyPair, PublicKey};
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_proxy::front::table::{Certificate, Service, Table};
use groundswell_release::definition::{Authority, Https};
use groundswell_running::beat;
use groundswell_units::clock::unix_ms;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::exchange::{Exchange, Interest, Published};
use super::locals::{Local, Locals, Readiness};
use super::memory::Handover;
use super::process::{Condition, FrontProcess, Setup, describe};
use super::reports::{self, Credentials};
use super::routing;
use super::sites::{self, Site, fronted_names};
use crate::certificates::{Certificates, Wanted, placeholder};
use crate::discovery::{any_change, direct_ips};
use crate::process::Shutdown;
use crate::supplied_certificates::{self, SuppliedCertificates};

/// For what changes without a notice: a port that is freed, a supplied certificate, the front's own state.
const REVIEW_EVERY: Duration = Duration::from_secs(2);
/// Changes come in bursts. This must be far below the time that an instance waits between withdrawing and stopping.
const GATHERING_TIME: Duration = Duration::from_millis(100);

/// What the event loop tells the driver.
#[derive(Clone)]
pub(super) struct Inputs {
    pub(super) config: Arc<Config>,
    pub(super) census: Option<Arc<Census>>,
    pub(super) fleet: Arc<Fleet>,
    /// What runs here of these components is the former environment's, so it gets no requests.
    pub(super) departing: BTreeSet<ComponentName>,
    /// This machine must not hold the keys of these names.
    pub(super) closed_names: BTreeSet<String>,
    /// The agent ends, and with it the services that are no units.
    pub(super) is_leaving: bool,
    /// An operator has drained this machine.
    pub(super) is_drained: bool,
    pub(super) shutdown: Option<Shutdown>,
}

pub(crate) struct Driver {
    data: PathBuf,
    statuses: Statuses,
    exchange: Exchange,
    certificates: Certificates,
    supplied: SuppliedCertificates,
    reports: watch::Sender<Vec<HostReport>>,
    started_at: Instant,
    sites: Vec<Site>,
    process: Option<FrontProcess>,
    state: Handover,
    /// What the next agent would find.
    saved: Option<Handover>,
    /// The event loop takes its dropping for the driver's end, so it comes last.
    inputs: watch::Receiver<Inputs>,
}

impl Driver {
    pub(super) fn new(
        inputs: watch::Receiver<Inputs>,
        statuses: Statuses,
        exchange: Exchange,
        certificates: Certificates,
    ) -> Self {
        let data = inputs.borrow().config.data.clone();
        let mut state = Handover::read(&data).unwrap_or_default();
        for local in state.locals.values_mut().filter(|local| local.readiness != Readiness::Unready) {
            local.readiness = Readiness::Inherited;
        }
        exchange.heard.send_replace(state.heard.clone());
        Self {
            data,
            statuses,
            exchange,
            certificates,
            supplied: SuppliedCertificates::default(),
            reports: watch::Sender::default(),
            started_at: Instant::now(),
            sites: Vec::new(),
            process: None,
            state,
            saved: None,
            inputs,
        }
    }

    pub(super) fn reports(&self) -> watch::Receiver<Vec<HostReport>> {
        self.reports.subscribe()
    }

    /// Runs until the agent shuts down.
    pub(crate) async fn run(mut self) {
        let mut is_first = true;
        while self.inputs.changed().await.is_ok() {
            let inputs = self.inputs.borrow_and_update().clone();
            match inputs.shutdown {
                Some(Shutdown::KeepServices) => return,
                // Services under systemd go on without the agent, and so must the way to them.
                Some(Shutdown::StopServices) if self.process.as_ref().is_some_and(FrontProcess::is_unit) => {
                    return;
                }
                Some(Shutdown::StopServices) => return self.stop().await,
                None => {}
            }
            let Some(census) = &inputs.census else { continue };

            self.sites = sites::plan(&inputs.fleet, self.exchange.peers.own_node(), &inputs.config);
            self.certificates.forget(&inputs.closed_names);
            self.supplied = SuppliedCertificates::default();
            if let Some(setup) = Setup::of(&self.sites, &inputs.config) {
                self.subscribe(census);
                self.serve(&setup, &inputs).await;
            } else {
                self.want_certificates(&Condition::default());
                self.stop().await;
                if is_first {
                    FrontProcess::stop_leftover(&self.data).await;
                }
            }
            is_first = false;
        }
    }

    async fn stop(&mut self) {
        self.exchange.set_interest(None);
        self.exchange.publish(Published::default());
        self.report(&Condition::default(), &BTreeMap::new(), &BTreeMap::new());
        self.state.locals.clear();
        self.saved = None;
        if let Some(process) = self.process.take() {
            process.stop().await;
        }
    }

    /// Returns the key that this machine delegates to its front. It is random, and ends with the machine's boot.
    fn key(&mut self) -> Option<PublicKey> {
        if self.state.seed.is_none() {
            let mut seed = [0; 32];
            getrandom::fill(&mut seed).ok()?;
            self.state.seed = Some(seed);
        }
        self.state.seed.map(|seed| KeyPair::from_seed(&seed).public())
    }

    fn subscribe(&mut self, census: &Census) {
        let Some(key) = self.key() else { return };
        let mut interest = Interest { key, services: BTreeMap::new(), backends: BTreeSet::new() };
        for site in self.sites.iter().filter(|site| site.is_front()) {
            interest.services.insert(site.service(), site.route.component.clone());
            interest.backends.extend(&site.route.backends);
        }

        // A device keeps no links, so it serves only its own instances.
        let own = self.exchange.peers.own_node();
        let members = census.member_ids();
        interest.backends.retain(|node| *node != own && !members.is_device(node) && !members.is_device(&own));
        self.exchange.set_interest(Some(interest));
    }

    /// Keeps the front current until the inputs change.
    async fn serve(&mut self, setup: &Setup, current: &Inputs) {
        let mut inputs = self.inputs.clone();
        let mut heard = self.exchange.heard.subscribe();
        if self.process.is_none() {
            self.report(&Condition::default(), &BTreeMap::new(), &BTreeMap::new());
        }
        loop {
            let mut certificates = self.certificates.watch();
            certificates.mark_unchanged();
            let mut added = self.statuses.subscribe();
            let mut statuses = self.review_locals(current);
            self.state.heard.clone_from(&heard.borrow_and_update());
            self.review(setup, current).await;

            tokio::select! {
                biased;
                _ = inputs.changed() => return,
                _ = heard.changed() => {}
                _ = certificates.changed() => {}
                _ = added.changed() => {}
                () = any_change(&mut statuses) => {}
                () = beat::wait(REVIEW_EVERY) => continue,
            }
            sleep(GATHERING_TIME).await;
        }
    }

    /// Whether the front is about to end with the agent.
    fn is_ending(&self, inputs: &Inputs) -> bool {
        inputs.is_leaving && !self.process.as_ref().is_some_and(FrontProcess::is_unit)
    }

    fn is_draining(&self, inputs: &Inputs) -> bool {
        let is_rebooting = self.statuses.all().values().any(|status| status.borrow().drains_machine);
        // A load balancer has no better place for the clients of a name with one front.
        let is_replaceable = self.sites.iter().all(|site| !site.is_front() || site.fronts.len() > 1);
        let is_upgrading = self.statuses.is_out_of_service() && is_replaceable;
        inputs.is_drained || is_rebooting || is_upgrading || self.is_ending(inputs)
    }

    /// Returns the statuses that show the next change.
    fn review_locals(&mut self, inputs: &Inputs) -> Vec<watch::Receiver<ComponentStatus>> {
        let is_leaving = self.is_ending(inputs) || self.statuses.is_out_of_service();
        let is_settling = self.started_at.elapsed() < SETTLING_TIME;
        let mut locals = Locals::new();
        let mut receivers = Vec::new();
        if let Some(mut upgrades) = self.statuses.get(&ComponentName::os()) {
            upgrades.mark_unchanged();
            receivers.push(upgrades);
        }
        for site in self.sites.iter().filter(|site| site.may_run_here) {
            if inputs.departing.contains(&site.route.component) {
                continue;
            }
            let Some(mut receiver) = self.statuses.get(&site.route.component) else { continue };
            let status = receiver.borrow_and_update();
            if site.route.backends.len() > 1 || site.route.is_contested {
                // The component then waits before it stops, so that fronts can turn to another instance.
                status.interest.renew();
            }
            let before = self.state.locals.get(&site.route.component).copied();
            if let Some(mut local) = Local::next(before, &status, is_settling) {
                if is_leaving && local.readiness == Readiness::Ready {
                    local.readiness = Readiness::Leaving;
                }
                locals.insert(site.route.component.clone(), local);
            }
            drop(status);
            receivers.push(receiver);
        }
        self.state.locals = locals;
        receivers
    }

    async fn review(&mut self, setup: &Setup, inputs: &Inputs) {
        let credentials = self.credentials();
        let table = Table { is_draining: self.is_draining(inputs), ..self.table(&credentials) };
        let services = table.services.clone();
        // Whatever keeps this from being written is reported for the table.
        if self.saved.as_ref() != Some(&self.state) && self.state.write(&self.data).is_ok() {
            self.saved = Some(self.state.clone());
        }

        let condition = self.apply(setup, table).await;
        self.want_certificates(&condition);
        self.report(&condition, &services, &credentials);
        self.publish(condition, services);
    }

    fn table(&self, credentials: &BTreeMap<String, Credentials>) -> Table {
        let mut table = routing::table(&self.sites, &self.state.locals, &self.state.heard);
        table.seed = self.state.seed;
        let fronted = fronted_names(&self.sites);
        for (name, entry) in &mut table.names {
            entry.has_load_balancer = fronted.get(name.as_str()).is_some_and(|site| site.has_load_balancer());
            let Some(held) = credentials.get(name) else { continue };
            entry.thumbprint.clone_from(&held.thumbprint);
            entry.certificate = match &held.certificate {
                Some(new) => Some(Certificate { chain: new.chain.clone(), key: new.key.clone() }),
                // A name that changes its authority stays in service until the new one has issued.
                None => {
                    self.process.as_ref().and_then(|front| front.table.names.get(name)?.certificate.clone())
                }
            };
            if entry.certificate.is_none() && entry.thumbprint.is_some() {
                entry.certificate =
                    placeholder(name).map(|made| Certificate { chain: made.chain, key: made.key });
            }
        }
        table
    }

    async fn apply(&mut self, setup: &Setup, table: Table) -> Condition {
        let process = match self.process.take() {
            Some(process) => Ok(process),
            None => FrontProcess::open(&self.data).await,
        };
        match process {
            Ok(process) => self.process.insert(process).apply(setup, table).await,
            Err(error) => Condition { problem: Some(describe(&error)), ..Condition::default() },
        }
    }

    fn credentials(&mut self) -> BTreeMap<String, Credentials> {
        let config = Arc::clone(&self.inputs.borrow().config);
        let ordered = self.certificates.watch();
        let mut all = BTreeMap::new();
        for (name, site) in fronted_names(&self.sites) {
            if site.has_load_balancer() {
                continue;
            }
            let https = &site.route.https;
            let mut credentials = Credentials::default();
            if acme_directory(https).is_none() {
                credentials.renewal_advice = Some(supplied_certificates::renewal_advice(https));
                match self.supplied.read(&config, name) {
                    Ok(certificate) => credentials.certificate = Some(certificate),
                    Err(error) => credentials.error = Some(error.to_string()),
                }
            } else if let Some(held) = ordered.borrow().get(name).cloned() {
                credentials.certificate = held.certificate;
                credentials.thumbprint = held.thumbprint;
                credentials.error = held.failure.map(|failure| failure.why);
            }
            all.insert(name.to_owned(), credentials);
        }
        all
    }

    fn want_certificates(&self, condition: &Condition) {
        let bindings = self.inputs.borrow().config.acme_bindings.clone();
        let mut names = BTreeMap::new();
        for (name, site) in fronted_names(&self.sites) {
            let https = &site.route.https;
            let Some(directory) = acme_directory(https) else { continue };
            let wanted = Wanted {
                directory: directory.to_owned(),
                roots: https.authority_ca.clone(),
                email: https.email.clone(),
                binding: bindings.iter().find(|binding| binding.authority == directory).cloned(),
                fronts: site.fronts.clone(),
                http_port: condition.http.first().map(SocketAddr::port),
            };
            names.insert(name.to_owned(), wanted);
        }
        self.certificates.want(names);
    }

    fn report(
        &self,
        condition: &Condition,
        services: &BTreeMap<String, Service>,
        credentials: &BTreeMap<String, Credentials>,
    ) {
        let front = condition.report.clone().unwrap_or_default();
        let mut all = Vec::new();
        for site in &self.sites {
            let mut report = reports::of_site(site, condition);
            if let Some(held) = credentials.get(&site.route.host.name) {
                reports::add_certificate(&mut report, held, &front, unix_ms());
            }
            if let Some(service) = services.get(&site.service()) {
                reports::add_instances(&mut report, site, service, &self.state.heard, &front);
            }
            all.push(report);
        }
        self.reports.send_replace(all);
    }

    fn publish(&mut self, condition: Condition, mut services: BTreeMap<String, Service>) {
        if condition.https.is_empty() {
            self.exchange.publish(Published::default());
            return;
        }
        for service in services.values_mut() {
            // A front that is slow or restarts is better than none, but no match for another.
            service.is_starting |= condition.report.is_none();
        }
        let common = BackendOffer {
            key: self.key(),
            ports: condition.https,
            addresses: direct_ips(&self.exchange.peers.own_addresses()),
            services: BTreeMap::new(),
        };
        self.exchange.publish(Published { common, services });
    }
}

/// Returns `None` if the certificate is the operator's, or a load balancer's.
fn acme_directory(https: &Https) -> Option<&str> {
    match &https.authority {
        Authority::Acme(directory) if https.certificate.is_none() => Some(directory),
        _ => None,
    }
}
