//! Decides where a component's metrics are fetched. A port that may not speak HTTP is left alone.
//!
//! If the definition names no endpoint, the likely ports are tried in turn, and the one that answers is remembered. A
//! search that finds none is repeated with a growing pause.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use groundswell_protocol::measure::{Metric, Missing};
use groundswell_release::definition::{MetricsEndpoint, OpenedBy, Port};
use groundswell_running::service::connect_address;
use groundswell_scrape::{Endpoint, Failure, Scraper};
use tokio::time::Instant;

use crate::Subject;
use crate::source::{Findings, TIMEOUT, failure};

/// Names of ports that speak HTTP, the likeliest for metrics first.
const HTTP_NAMES: [&str; 4] = ["metrics", "prometheus", "admin", "http"];
/// The pause between searches doubles from this up to one of the two limits below.
const PAUSE_MIN: Duration = Duration::from_millis(400);
const PAUSE_MAX: Duration = Duration::from_secs(600);
const PAUSE_MAX_IF_REQUIRED: Duration = Duration::from_secs(30);
const ADVICE: &str = "name its port and path in [metrics]";

/// What to fetch in one round.
pub(super) struct Request {
    pub(super) subject: Arc<Subject>,
    pub(super) metrics: Vec<Metric>,
    /// Somebody has asked for one of them by name.
    pub(super) is_required: bool,
    /// The main processes of the instances.
    pub(super) pids: Vec<u32>,
    /// The TCP listeners of the whole machine.
    pub(super) listeners: Vec<SocketAddr>,
}

/// Finds and scrapes the endpoint of one version.
#[derive(Default)]
pub(super) struct EndpointReader {
    scraper: Scraper,
    /// The name of the port that has answered, and the path.
    known: Option<(String, String)>,
    failed_search: Option<FailedSearch>,
}

/// A search that found no endpoint. Its pause holds only while the ports and processes stay the same.
struct FailedSearch {
    candidates: Vec<Port>,
    pids: Vec<u32>,
    at: Instant,
    pause: Duration,
    failure: Failure,
}

type Scraped = Result<Findings, Failure>;

impl EndpointReader {
    /// Fetches the metrics, and hands the reader back for the next round.
    pub(super) async fn read(mut self, request: Request) -> (Self, Findings) {
        let findings = self.try_read(&request).await;
        (self, findings.unwrap_or_else(|failure| Findings::failed(request.metrics, &failure)))
    }

    async fn try_read(&mut self, request: &Request) -> Scraped {
        let subject = &request.subject;
        if let Some(configured) = &subject.definition.metrics {
            return self.scrape(request, &configured_port(subject, configured)?, configured.path()).await;
        }

        let candidates = candidates(subject, request.is_required);
        let default = MetricsEndpoint::default();
        let is_known = |port: &&Port| self.known.as_ref().is_some_and(|(name, _)| *name == port.name);
        if let Some(port) = subject.own_ports.iter().chain(&candidates).find(is_known) {
            return self.scrape(request, port, default.path()).await;
        }
        self.search(request, candidates, default.path()).await
    }

    /// Tries each candidate in turn, unless the same search has failed too recently.
    async fn search(&mut self, request: &Request, candidates: Vec<Port>, path: &str) -> Scraped {
        let mut pause = Duration::ZERO;
        if let Some(last) = &self.failed_search
            && last.candidates == candidates
            && last.pids == request.pids
        {
            pause = last.pause.min(if request.is_required { PAUSE_MAX_IF_REQUIRED } else { PAUSE_MAX });
            if last.at.elapsed() < pause {
                return Err(last.failure.clone());
            }
        }

        let at = Instant::now();
        let mut failures = Vec::new();
        for port in &candidates {
            match self.scrape(request, port, path).await {
                Ok(findings) => return Ok(findings),
                Err(failure) => failures.push(failure),
            }
            self.known = None;
        }

        let failure = most_telling(failures);
        let pids = request.pids.clone();
        let pause = (pause * 2).max(PAUSE_MIN);
        self.failed_search = Some(FailedSearch { candidates, pids, at, pause, failure: failure.clone() });
        Err(failure)
    }

    async fn scrape(&mut self, request: &Request, port: &Port, path: &str) -> Scraped {
        let place = Some((port.name.clone(), path.to_owned()));
        if self.known != place {
            self.scraper = Scraper::default();
            self.known = place;
        }

        let address = address_of(port, &request.listeners);
        if !is_local(address.ip()) {
            return Err(failure(Missing::NoEndpoint, format!("{address} is not an address of this machine")));
        }
        let others = request.subject.own_ports.iter().map(|port| address_of(port, &request.listeners));
        let own = others.filter(|other| is_local(other.ip())).chain([address]).collect();
        let endpoint = Endpoint { address, path: path.to_owned(), own };
        let samples = self.scraper.scrape(&endpoint, &request.pids, &request.metrics, TIMEOUT).await?;
        Ok(Findings { samples, totals: Vec::new() })
    }
}

/// Chooses what to report of a search in which every port failed.
fn most_telling(failures: Vec<Failure>) -> Failure {
    // An answer that is too large says more than a 404 of the next port.
    match failures.into_iter().min_by_key(|failure| failure.missing == Missing::NoEndpoint) {
        Some(Failure { missing: Missing::NoEndpoint | Missing::Malformed, why }) => {
            failure(Missing::NoEndpoint, format!("no metrics were found ({why}): {ADVICE}"))
        }
        Some(failure) => failure,
        None => failure(Missing::NoEndpoint, format!("no port of it is known to serve metrics: {ADVICE}")),
    }
}

/// Finds the port that the definition gives by name or number. The default is `metrics`, or else the first.
fn configured_port(subject: &Subject, configured: &MetricsEndpoint) -> Result<Port, Failure> {
    let named = |name: &str| subject.own_ports.iter().find(|port| port.name.eq_ignore_ascii_case(name));
    let found = match &configured.port {
        None => named("metrics").or(subject.own_ports.first()).cloned(),
        Some(port) => named(port).cloned().or_else(|| Some(numbered(subject, port.parse().ok()?))),
    };
    found.ok_or_else(|| {
        let port = configured.port.as_ref().map(|name| format!(" `{name}`")).unwrap_or_default();
        failure(
            Missing::NoEndpoint,
            format!("it has no port{port}: set the number in `metrics` in agent.toml"),
        )
    })
}

/// The port with this public number. Any other is one that the program opens.
fn numbered(subject: &Subject, number: u16) -> Port {
    for (public, own) in subject.ports.iter().zip(&subject.own_ports) {
        if public.address.port() == number {
            return own.clone();
        }
    }
    Port {
        name: number.to_string(),
        address: (Ipv4Addr::UNSPECIFIED, number).into(),
        opened_by: OpenedBy::Program,
    }
}

/// Lists the ports to try, the likeliest first: those with a name of HTTP, those of HTTP probes, and, if a metric is
/// required, the component's only port.
fn candidates(subject: &Subject, is_required: bool) -> Vec<Port> {
    let own = &subject.own_ports;
    let has_word =
        |port: &Port, word: &str| port.name.split(['-', '_']).any(|part| part.eq_ignore_ascii_case(word));
    let named = HTTP_NAMES.iter().flat_map(|word| own.iter().filter(move |port| has_word(port, word)));
    let probed = subject.probed_ports.iter().filter_map(|number| match number {
        0 => own.first().cloned(),
        number => Some(numbered(subject, *number)),
    });
    let only = if is_required && own.len() == 1 { own.first().cloned() } else { None };

    let mut distinct = Vec::new();
    for port in named.cloned().chain(probed).chain(only) {
        if !distinct.contains(&port) {
            distinct.push(port);
        }
    }
    distinct
}

/// Returns the address at which to reach a port. A program that is given only a number may listen on any one address.
fn address_of(port: &Port, listeners: &[SocketAddr]) -> SocketAddr {
    let default = connect_address(port.address);
    let mut on_port = listeners.iter().filter(|listener| listener.port() == default.port());
    let is_reached = on_port.clone().any(|listener| listener.ip().is_unspecified() || *listener == default);
    if port.opened_by == OpenedBy::Agent || !port.address.ip().is_unspecified() || is_reached {
        return default;
    }
    on_port.next().copied().unwrap_or(default)
}

fn is_local(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    ip.is_loopback()
        || if_addrs::get_if_addrs().is_ok_and(|interfaces| interfaces.iter().any(|own| own.ip() == ip))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use groundswell_protocol::digest::Digest;
    use groundswell_release::definition::Definition;
    use groundswell_running::service::runner::Program;

    use super::*;

    fn subject(lines: &str) -> Subject {
        let definition = Definition::parse(&format!("run = 's'\n{lines}")).unwrap();
        Subject {
            reader: None,
            generation: 0,
            tree: Digest::of(b""),
            version: String::new(),
            is_released: true,
            is_agent: false,
            proxy: None,
            uses_gpus: false,
            program: Program::default(),
            container: None,
            ports: definition.ports.clone(),
            own_ports: definition.ports.clone(),
            probed_ports: Vec::new(),
            state_folders: Vec::new(),
            definition,
        }
    }

    #[test]
    fn only_ports_that_speak_http_are_tried() {
        let numbers = |subject: &Subject, is_required| -> Vec<u16> {
            candidates(subject, is_required).iter().map(|port| port.address.port()).collect()
        };
        let mut web = subject("ports = { http = 80, https = 443, sql = 5432, api = 81, Admin-UI = 82 }");
        web.probed_ports = vec![0, 81, 9000];
        assert_eq!(numbers(&web, true), [82, 80, 81, 9000]);
        let database = subject("ports.sql = 5432");
        assert_eq!((numbers(&database, false), numbers(&database, true)), (vec![], vec![5432]));
    }

    #[test]
    fn a_number_reaches_the_new_version_or_the_address_that_listens() {
        let mut web = subject("ports.http = 80");
        web.own_ports[0].address = "127.0.0.1:4000".parse().unwrap();
        let listeners = ["127.0.0.5:81".parse().unwrap()];
        let address = |number| address_of(&numbered(&web, number), &listeners).to_string();
        assert_eq!([80, 81, 82].map(address), ["127.0.0.1:4000", "127.0.0.5:81", "127.0.0.1:82"]);
        assert!(!is_local("198.51.100.77".parse().unwrap()));
    }

    #[tokio::test]
    async fn a_port_without_metrics_is_not_asked_in_every_round() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let subject = Arc::new(subject(&format!("ports.http = '{}'", listener.local_addr().unwrap())));
        let asked = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&asked);
        tokio::spawn(async move {
            while let Ok(_connection) = listener.accept().await {
                counted.fetch_add(1, Ordering::Relaxed);
            }
        });
        let mut reader = EndpointReader::default();
        for _ in 0..50 {
            let subject = Arc::clone(&subject);
            let metrics = vec![Metric::ErrorRatio];
            let request =
                Request { subject, metrics, is_required: true, pids: vec![1], listeners: Vec::new() };
            let failure = reader.try_read(&request).await.unwrap_err();
            assert!(
                failure.missing == Missing::NoEndpoint && failure.why.contains("[metrics]"),
                "{}",
                failure.why
            );
        }
        assert!((1..10).contains(&asked.load(Ordering::Relaxed)));
    }
}
