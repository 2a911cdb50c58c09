//! The table in force, and what else all of a front's connections share.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use groundswell_http::budget::Budget;
use rustls::ServerConfig;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::limits::REQUEST_BYTES;
use super::passing::Backend;
use super::quota::{Place, Quota};
use super::table::{FINISH_WITHIN, Name, PeerKey, Report, Table};
use super::tls::{self, Certificates, TunnelTls};

/// How many faults of each kind a report names, so that it fits a message.
const REPORTED_MAX: usize = 32;
const RELOAD_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Front {
    file: PathBuf,
    routing: watch::Sender<Arc<Routing>>,
    /// The most connections at once, and the most requests.
    capacity: usize,
    budget: Budget,
    connection_quota: Quota,
    request_quota: Quota,
    pub(super) connections_by_name: Quota,
    pub(super) requests_by_name: Quota,
    pub(super) https_port: u16,
    pub(super) ending: CancellationToken,
    /// Cancelled when it is asked to exit. A front that is merely relieved may keep its clients for a day.
    pub(super) exiting: CancellationToken,
    relieved_at: OnceLock<Instant>,
    /// Has one task for each connection.
    pub(super) connections: TaskTracker,
}

/// A table, made ready for use.
pub(super) struct Routing {
    /// The hash of the file that it was read from.
    digest: Option<blake3::Hash>,
    serial: u64,
    seed: Option<[u8; 32]>,
    certificates: Arc<Certificates>,
    bad_certificates: BTreeMap<String, String>,
    pub(super) is_draining: bool,
    pub(super) names: BTreeMap<String, Name>,
    pub(super) backends: BTreeMap<String, Arc<Backend>>,
    pub(super) client_tls: Arc<ServerConfig>,
    pub(super) tunnel_tls: Option<TunnelTls>,
}

impl Front {
    pub(super) fn new(file: &Path, https_port: u16, capacity: usize) -> io::Result<Self> {
        let empty = Routing::new(tls::for_clients().map_err(io::Error::other)?);
        let front = Self {
            file: file.to_owned(),
            routing: watch::Sender::new(Arc::new(empty)),
            capacity,
            budget: Budget::new(capacity * REQUEST_BYTES, 0),
            connection_quota: Quota::new(capacity),
            request_quota: Quota::new(capacity),
            connections_by_name: Quota::new(capacity),
            requests_by_name: Quota::new(capacity),
            https_port,
            ending: CancellationToken::new(),
            exiting: CancellationToken::new(),
            relieved_at: OnceLock::new(),
            connections: TaskTracker::new(),
        };
        match front.refresh().error {
            Some(why) => Err(io::Error::other(why)),
            None => Ok(front),
        }
    }

    /// Nothing that lasts may keep the result, or each long connection would hold a table of its own.
    pub(super) fn routing(&self) -> Arc<Routing> {
        Arc::clone(&self.routing.borrow())
    }

    /// Returns once the table in force meets the condition.
    pub(super) async fn until(&self, condition: impl Fn(&Routing) -> bool) {
        let mut changes = self.routing.subscribe();
        while !condition(&self.routing()) {
            // The sender lives as long as `self`.
            let _ = changes.changed().await;
        }
    }

    pub(super) fn admit_connection(&self, from: IpAddr) -> Option<Place> {
        if self.connections.len() >= self.capacity {
            return None;
        }
        self.connection_quota.take(from, || self.is_trusted_proxy(from))
    }

    pub(super) fn admit_request(&self, from: IpAddr) -> Option<Place> {
        self.request_quota.take(from, || self.is_trusted_proxy(from))
    }

    /// Whether any service names the address as a proxy, which stands for many clients.
    fn is_trusted_proxy(&self, address: IpAddr) -> bool {
        let routing = self.routing();
        let mut networks = routing.backends.values().flat_map(|backend| &backend.service.trusted_proxies);
        networks.any(|network| network.contains(address))
    }

    /// Whether connections that do nothing are to go soon.
    pub(super) fn is_hurried(&self) -> bool {
        self.ending.is_cancelled() || self.connections.len() > self.capacity / 4 * 3
    }

    /// Stops accepting, and sends each client away after the requests that it has begun.
    pub(super) fn relieve(&self) {
        self.relieved_at.get_or_init(Instant::now);
        self.ending.cancel();
    }

    /// Stops accepting, and waits for the connections to end.
    pub(super) async fn finish(&self) {
        self.exiting.cancel();
        self.ending.cancel();
        self.connections.close();
        let finishing = async {
            while timeout(RELOAD_INTERVAL, self.connections.wait()).await.is_err() {
                // The agent now asks only the successor, which reports a bad table.
                let _ = self.load();
            }
        };
        let _ = timeout(FINISH_WITHIN, finishing).await;
    }

    /// Puts the file's table in force, and reports.
    pub(super) fn refresh(&self) -> Report {
        let error = self.load().err().map(|error| format!("cannot read {}: {error}", self.file.display()));
        let routing = self.routing();
        let mut unreachable = BTreeMap::new();
        for instance in routing.backends.values().flat_map(|backend| &backend.remote) {
            // The check also clears a failure whose cause has gone while no client asked.
            if !instance.check_reachable()
                && let Some(peer) = instance.peer()
            {
                unreachable.insert(peer.key, instance.failure().unwrap_or_default());
            }
        }
        Report {
            serial: routing.serial,
            error,
            bad_certificates: routing.bad_certificates.clone().into_iter().take(REPORTED_MAX).collect(),
            unreachable: unreachable.into_iter().take(REPORTED_MAX).collect(),
            connections: self.connections.len(),
            relieved_for: self.relieved_at.get().map(Instant::elapsed),
        }
    }

    fn load(&self) -> io::Result<()> {
        let bytes = std::fs::read(&self.file)?;
        let digest = Some(blake3::hash(&bytes));
        let before = self.routing();
        if before.digest == digest {
            return Ok(());
        }
        let Table { serial, seed, names, services, is_draining } = serde_json::from_slice(&bytes)?;
        let tunnel_tls = seed.as_ref().map(TunnelTls::new).transpose().map_err(io::Error::other)?;
        // The copy has the same key for tickets, so clients go on resuming their sessions.
        let empty = Routing::new(ServerConfig::clone(&before.client_tls));
        let mut routing = Routing { digest, serial, seed, is_draining, names, tunnel_tls, ..empty };
        routing.load_certificates(&before);

        for (name, service) in services {
            let earlier = before.backends.get(&name);
            let budget = match earlier {
                Some(earlier) => earlier.budget.clone(),
                // A service that hangs must leave room for the others.
                None => self.budget.part(self.capacity / 4 * 3 * REQUEST_BYTES),
            };
            let instances = match earlier {
                Some(earlier) if before.seed == seed => earlier.remote.as_slice(),
                _ => &[],
            };
            let backend = Backend::new(&name, service, budget, routing.tunnel_tls.as_ref(), instances);
            routing.backends.insert(name, Arc::new(backend));
        }
        self.routing.send_replace(Arc::new(routing));
        Ok(())
    }
}

impl Routing {
    fn new(client_tls: ServerConfig) -> Self {
        Self {
            digest: None,
            serial: 0,
            seed: None,
            certificates: Arc::default(),
            bad_certificates: BTreeMap::new(),
            is_draining: false,
            names: BTreeMap::new(),
            backends: BTreeMap::new(),
            client_tls: Arc::new(client_tls),
            tunnel_tls: None,
        }
    }

    /// Parses the certificates that have changed. In place of a bad one, the one before it stays.
    fn load_certificates(&mut self, before: &Self) {
        let mut certificates = BTreeMap::new();
        for (name, entry) in &self.names {
            let Some(certificate) = &entry.certificate else { continue };
            if let Some(good) = before.certificates.0.get(name) {
                certificates.insert(name.clone(), Arc::clone(good));
            }
            let is_same =
                before.names.get(name).is_some_and(|earlier| earlier.certificate == entry.certificate);
            if is_same && !before.bad_certificates.contains_key(name) {
                continue;
            }
            match tls::parse(certificate) {
                Ok(parsed) => {
                    certificates.insert(name.clone(), parsed);
                }
                Err(error) => {
                    self.bad_certificates.insert(name.clone(), error.to_string());
                }
            }
        }
        self.certificates = Arc::new(Certificates(certificates));
        Arc::make_mut(&mut self.client_tls).cert_resolver = self.certificates.clone();
    }

    /// Returns a service if the front with this key may reach it.
    pub(super) fn offered_to(&self, caller: &PeerKey, service: &str) -> Option<Arc<Backend>> {
        self.backends.get(service).filter(|backend| backend.service.callers.contains(caller)).cloned()
    }
}
