//! Answers one request: finds its service, rewrites it for that, or answers it in the front's own name.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use groundswell_http::Body;
use groundswell_http::budget::Share;
use hyper::body::Incoming;
use hyper::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderName, HeaderValue, LOCATION,
    RETRY_AFTER, TRANSFER_ENCODING,
};
use hyper::http::uri::{self, PathAndQuery};
use hyper::upgrade::OnUpgrade;
use hyper::{Method, Request, Response, StatusCode, Uri, Version};
use hyper_util::rt::TokioIo;
use tokio::time::{Instant, timeout};

use super::instance::{Instance, Link};
use super::limits::REQUEST_BYTES;
use super::passing::{self, Answer, Backend, Unanswered};
use super::quota::Place;
use super::shared::{Front, Routing};
use super::table::{CHALLENGE_PATH, Name};
use crate::activity::{Activity, Busy};
use crate::compressing::Compressor;
use crate::counting::{Counter, Outcome, Progress, Tap};
use crate::failures::has_type;
use crate::forwarded::{FORWARDED_PROTO, Peer, Scheme, is_among, named_scheme};
use crate::forwarding::{refusal_reason, rewrite_hop_headers, strip_hop_headers, with_close};
use crate::relay::relay_websocket;
use crate::translating::to_http1;

const FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");
const TOKEN_MAX: usize = 256;
/// How long a request that every instance has declined waits for a better table. A replica that has moved may be gone
/// from one machine before this one has heard of the next.
const TABLE_WAIT: Duration = Duration::from_secs(2);

/// One connection to the front.
pub(super) struct Client {
    pub(super) front: Arc<Front>,
    pub(super) activity: Activity,
    address: IpAddr,
    peer: Peer,
    scheme: Scheme,
    has_asked: AtomicBool,
    /// Its place in the share of the name that it has asked for last. A load balancer uses one connection for many.
    named: Mutex<Option<Place>>,
    _place: Place,
}

/// Who answers a request.
enum Destination {
    Service(Arc<Backend>),
    Front(Response<Body>),
    /// The name has no room for another connection.
    Crowded,
}

/// What a request holds until its answer has ended.
struct Lease {
    instance: Arc<Instance>,
    link: Option<Link>,
    _memory: Share,
    _places: [Place; 2],
}

impl Counter for Lease {
    fn count(&mut self, _: &Outcome) {
        if let Some(link) = self.link.take() {
            self.instance.put_back(link);
        }
    }
}

impl Client {
    pub(super) fn new(
        front: Arc<Front>,
        address: IpAddr,
        scheme: Scheme,
        place: Place,
        named: Option<Place>,
    ) -> Arc<Self> {
        let peer = Peer::new(address, scheme);
        Arc::new(Self {
            front,
            activity: Activity::new(),
            address,
            peer,
            scheme,
            has_asked: AtomicBool::new(false),
            named: Mutex::new(named),
            _place: place,
        })
    }

    pub(super) fn has_asked(&self) -> bool {
        self.has_asked.load(Ordering::Relaxed)
    }

    /// Counts the connection towards a name. Returns false if that has used up its share.
    fn count_for(&self, name: &str) -> bool {
        let mut named = self.named.lock().unwrap_or_else(PoisonError::into_inner);
        if named.as_ref().is_some_and(|place| place.is_for_name(name)) {
            return true;
        }
        let Some(place) = self.front.connections_by_name.take_for_name(name) else { return false };
        *named = Some(place);
        true
    }

    pub(super) async fn answer(self: Arc<Self>, mut request: Request<Incoming>) -> Response<Body> {
        self.has_asked.store(true, Ordering::Relaxed);
        let now = Instant::now();
        let is_http1 = request.version() != Version::HTTP_2;
        let (busy, start) =
            self.activity.begin_request(request.headers().contains_key(TRANSFER_ENCODING), now);
        if let Some((status, why)) = refusal_reason(&request, &start) {
            return with_close(page(status, why), is_http1);
        }

        // Every program speaks HTTP/1.1, but for those of gRPC. Only their uploads may pause for good.
        let keeps_http2 = !is_http1 && is_grpc(&request);
        if !keeps_http2 {
            *request.version_mut() = Version::HTTP_11;
        }
        let (mut request, progress) = Progress::watch(request, &busy, now);
        if keeps_http2 {
            request.headers_mut().remove(HOST);
        } else {
            to_http1(&mut request);
        }
        let upgrade = rewrite_hop_headers(&mut request);
        let compressor = Compressor::begin(&mut request);
        let is_head = request.method() == Method::HEAD;

        let destination = self.route(&mut request);
        let mut response = match destination {
            Destination::Service(backend) => self.pass_on(&backend, request, progress, busy).await,
            Destination::Front(response) => response,
            Destination::Crowded if is_http1 => return with_close(unavailable(), true),
            Destination::Crowded => unavailable(),
        };
        // Otherwise a server that speaks 1.0 would end the client's connection too.
        *response.version_mut() = Version::HTTP_11;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let Some(client) = upgrade else {
                return page(StatusCode::BAD_GATEWAY, "the service switched protocols unasked");
            };
            let server = hyper::upgrade::on(&mut response);
            self.front.connections.spawn(relay_upgraded(client, server, Arc::clone(&self)));
            return response;
        }

        let headers = response.headers_mut();
        strip_hop_headers(headers);
        // hyper frames the body anew, as the client's version of HTTP needs it.
        if headers.remove(TRANSFER_ENCODING).is_some() {
            headers.remove(CONTENT_LENGTH);
        }
        // hyper leaves the body of the front's own pages out only in HTTP/1.
        if is_head && !is_http1 {
            *response.body_mut() = Body::empty();
        }
        with_close(compressor.finish(response), is_http1 && self.front.ending.is_cancelled())
    }

    /// Finds who answers, and rewrites a service's request for it.
    fn route(&self, request: &mut Request<Body>) -> Destination {
        let refuse = |status, why| Destination::Front(page(status, why));
        let routing = self.front.routing();
        if written_host(request).is_some_and(is_address) {
            return Destination::Front(answer_health_check(&routing));
        }
        let Some((host, has_port)) = host_of(request) else {
            return refuse(StatusCode::BAD_REQUEST, "the request names no valid host");
        };
        let Some(name) = routing.names.get(&host) else {
            // A browser that has reused another name's connection then opens a new one.
            let status = match self.scheme {
                Scheme::Https => StatusCode::MISDIRECTED_REQUEST,
                Scheme::Http => StatusCode::NOT_FOUND,
            };
            return refuse(status, "nothing is served here under this name");
        };
        if let Some(response) = answer_challenge(name, request.uri().path()) {
            return Destination::Front(response);
        }
        if !self.count_for(&host) {
            return Destination::Crowded;
        }
        let Some((prefix, service)) = longest_path(name, request.uri().path()) else {
            return refuse(StatusCode::NOT_FOUND, "nothing is served here under this path");
        };

        let backend = routing.backends.get(service);
        let trusted = backend.map(|backend| backend.service.trusted_proxies.as_slice()).unwrap_or_default();
        if name.has_load_balancer {
            if !is_among(self.address, trusted) {
                let why = "only the load balancer in `trusted_proxies` is served under this name";
                return refuse(StatusCode::FORBIDDEN, why);
            }
            // One that passes on TCP adds no headers.
            request.headers_mut().entry(FORWARDED_PROTO).or_insert(HeaderValue::from_static("https"));
        }
        self.peer.rewrite(request, trusted);
        let target = request.uri().path_and_query().map_or("/", PathAndQuery::as_str);
        if named_scheme(request.headers()) != Some(Scheme::Https) {
            // A client that came to port 80 expects 443, whichever ports those are mapped to.
            let port = if has_port && !name.has_load_balancer {
                format!(":{}", self.front.https_port)
            } else {
                String::new()
            };
            return Destination::Front(redirect(format!("https://{host}{port}{target}")));
        }
        // Without the slash, a page's relative links would lead out of its application.
        if request.uri().path() == prefix && is_for_page(request) {
            return Destination::Front(redirect(format!("{prefix}/{}", &target[prefix.len()..])));
        }

        let Some(backend) = backend else { return Destination::Front(unavailable()) };
        if rewrite_target(request, prefix).is_none() {
            return refuse(StatusCode::BAD_REQUEST, "the request's path is not valid");
        }
        Destination::Service(Arc::clone(backend))
    }

    async fn pass_on(
        &self,
        backend: &Backend,
        request: Request<Body>,
        progress: Progress,
        busy: Busy,
    ) -> Response<Body> {
        let Some(place) = self.front.admit_request(self.address) else { return unavailable() };
        let Some(named) = self.front.requests_by_name.take_for_name(&backend.service.host) else {
            return unavailable();
        };
        let mut memory = backend.budget.share();
        if !backend.has_instance() || !memory.try_grow(REQUEST_BYTES) {
            return unavailable();
        }
        let mut outcome = passing::send(backend, request).await;
        if let Err(Unanswered::Unsent(request)) = outcome {
            outcome = Box::pin(self.send_by_next_table(backend, request)).await;
        }
        match outcome {
            Ok(Answer { response, instance, link }) => {
                let lease = Lease { instance, link: Some(link), _memory: memory, _places: [place, named] };
                Tap::new(lease, progress).watch(Ok(response), busy)
            }
            Err(Unanswered::Failed(error)) => Tap::uncounted(progress).watch(Err(error), busy),
            Err(Unanswered::Unsent(_)) => unavailable(),
        }
    }

    async fn send_by_next_table(
        &self,
        tried: &Backend,
        request: Box<Request<Body>>,
    ) -> Result<Answer, Unanswered> {
        let has_changed = |routing: &Routing| {
            routing.backends.get(&tried.name).is_none_or(|backend| backend.service != tried.service)
        };
        let waited = timeout(TABLE_WAIT, self.front.until(has_changed)).await;
        let next = self.front.routing().backends.get(&tried.name).cloned();
        match next {
            Some(backend) if waited.is_ok() => passing::send(&backend, *request).await,
            _ => Err(Unanswered::Unsent(request)),
        }
    }
}

fn is_grpc(request: &Request<Incoming>) -> bool {
    has_type(request.headers(), "application/grpc") && !has_type(request.headers(), "application/grpc-web")
}

fn is_for_page(request: &Request<Body>) -> bool {
    let accepted = request.headers().get(ACCEPT);
    request.method() == Method::GET
        && accepted.is_some_and(|types| types.as_bytes().starts_with(b"text/html"))
}

fn written_host(request: &Request<Body>) -> Option<&str> {
    match request.uri().authority() {
        Some(authority) => Some(authority.as_str()),
        None => request.headers().get(HOST)?.to_str().ok(),
    }
}

fn is_address(host: &str) -> bool {
    host.parse::<SocketAddr>().is_ok() || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
}

/// Answers a load balancer, which asks by address. One application's failure must not cost the others this machine.
fn answer_health_check(routing: &Routing) -> Response<Body> {
    if routing.is_draining {
        return page(StatusCode::SERVICE_UNAVAILABLE, "this machine is draining");
    }
    let mut services = routing.names.values().flat_map(|name| name.paths.values());
    if !services.any(|service| routing.backends.get(service).is_some_and(|backend| backend.has_instance())) {
        return page(StatusCode::SERVICE_UNAVAILABLE, "no application is ready");
    }
    page(StatusCode::OK, "this machine serves applications by their host names")
}

/// Returns the name that a request is for, and whether it has a port other than 80.
///
/// Programs build links from the header, so nothing but a port may follow the name.
fn host_of(request: &Request<Body>) -> Option<(String, bool)> {
    let written = written_host(request)?;
    let (name, port) = written.split_once(':').unwrap_or((written, "80"));
    let port: u16 = port.parse().ok()?;
    Some((name.trim_suffix('.').to_ascii_lowercase(), port != 80))
}

/// Returns the longest of a name's paths with which `path` begins, and its service.
fn longest_path<'a>(name: &'a Name, path: &str) -> Option<(&'a str, &'a str)> {
    // A path sorts after those with which it begins.
    let (prefix, service) = name.paths.iter().rfind(|(prefix, _)| {
        path.strip_prefix(prefix.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    })?;
    Some((prefix.as_str(), service.as_str()))
}

/// Moves the service's own path from the URL into `X-Forwarded-Prefix`.
fn rewrite_target(request: &mut Request<Body>, prefix: &str) -> Option<()> {
    let mut parts = std::mem::take(request.uri_mut()).into_parts();
    if parts.scheme.is_some() {
        // Some servers of gRPC refuse a scheme that is not that of their connection.
        parts.scheme = Some(uri::Scheme::HTTP);
    }
    if !prefix.is_empty() {
        let rest = parts.path_and_query.as_ref()?.as_str().strip_prefix(prefix)?;
        let target = format!("/{}", rest.trim_prefix('/'));
        parts.path_and_query = Some(PathAndQuery::try_from(target).ok()?);

        // Only a trusted proxy's is left.
        let outer = request.headers().get(FORWARDED_PREFIX).and_then(|outer| outer.to_str().ok());
        let whole = format!("{}{prefix}", outer.unwrap_or_default().trim_end_matches('/'));
        request.headers_mut().insert(FORWARDED_PREFIX, HeaderValue::try_from(whole).ok()?);
    }
    *request.uri_mut() = Uri::from_parts(parts).ok()?;
    Some(())
}

/// `connection` keeps its places in the quotas meanwhile.
async fn relay_upgraded(client: OnUpgrade, server: OnUpgrade, connection: Arc<Client>) -> io::Result<()> {
    let (client, server) = tokio::try_join!(client, server).map_err(io::Error::other)?;
    relay_websocket(
        &mut TokioIo::new(client),
        &mut TokioIo::new(server),
        connection.front.exiting.cancelled(),
    )
    .await
}

/// Answers HTTP-01 for any token, so that no front needs to know of an order (RFC 8555, 8.3).
fn answer_challenge(name: &Name, path: &str) -> Option<Response<Body>> {
    let token = path.strip_prefix(CHALLENGE_PATH)?;
    if name.thumbprint.is_none() && name.certificate.is_none() && !name.has_load_balancer {
        // It has not heard of the account yet. By a redirect, the front that orders would take it for a stranger.
        return Some(unavailable());
    }
    let thumbprint = name.thumbprint.as_ref()?;
    // The token is echoed.
    let is_base64url = token.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if !is_base64url || !(1..=TOKEN_MAX).contains(&token.len()) {
        return Some(page(StatusCode::NOT_FOUND, "that is no token of a challenge"));
    }
    Some(plain_text(StatusCode::OK, format!("{token}.{thumbprint}")))
}

fn redirect(location: String) -> Response<Body> {
    let Ok(location) = HeaderValue::try_from(location) else {
        return page(StatusCode::BAD_REQUEST, "the request's path is not valid");
    };
    let mut response = plain_text(StatusCode::PERMANENT_REDIRECT, String::new());
    response.headers_mut().insert(LOCATION, location);
    response
}

fn unavailable() -> Response<Body> {
    let mut response = page(StatusCode::SERVICE_UNAVAILABLE, "please try again in a moment");
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("5"));
    response
}

fn page(status: StatusCode, why: &str) -> Response<Body> {
    plain_text(status, format!("{status}: {why}\n"))
}

fn plain_text(status: StatusCode, text: String) -> Response<Body> {
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
