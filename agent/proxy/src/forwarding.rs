//! Forwards one request: refuses a malformed one, rewrites its headers, has it answered, and relays an upgraded
//! connection.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use groundswell_http::Body;
use groundswell_http::server::Place;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::header::{
    CONNECTION, CONTENT_LENGTH, EXPECT, HOST, HeaderMap, HeaderName, HeaderValue, TE, TRANSFER_ENCODING,
    UPGRADE, USER_AGENT,
};
use hyper::upgrade::OnUpgrade;
use hyper::{Method, Request, Response, StatusCode, Version};
use hyper_util::rt::TokioIo;
use tokio::time::Instant;

use crate::activity::{Activity, Busy, RequestStart};
use crate::counting::{Progress, Tap, refusal};
use crate::forwarded::Peer;
use crate::relay::relay_websocket;
use crate::routes::RequestInfo;
use crate::shared::Proxy;
use crate::tickets::RouteCounter;
use crate::upstream::{BUFFER_MAX, Upstream};
use crate::{hashed, model, repeating, subscriptions};

const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");
const HTTP2_SETTINGS: HeaderName = HeaderName::from_static("http2-settings");
/// The agent's probes and its reading of metrics are no traffic.
const AGENT_USER_AGENTS: [&str; 2] = ["groundswell-probe", "groundswell-metrics"];

/// Who has opened a connection. The front and another version's proxy have already said who their client is.
pub(crate) enum Origin {
    Direct { peer: Peer, is_local: bool },
    Front,
    OtherVersion,
}

/// One connection to the proxy.
pub(crate) struct Client {
    pub(crate) proxy: Arc<Proxy>,
    pub(crate) upstream: Upstream,
    pub(crate) activity: Activity,
    pub(crate) origin: Origin,
    /// Hashed files are kept only of that port.
    pub(crate) is_on_first_port: bool,
    /// The old version could take its requests as they are.
    pub(crate) may_repeat: bool,
    /// Counts the connection towards the port's limit, also after an upgrade.
    pub(crate) _place: Place,
}

/// What goes along with a request that is counted.
struct Tracking {
    progress: Progress,
    busy: Busy,
    /// How long its connection was unused before it.
    idle: Duration,
}

impl Client {
    /// Returns the response to one request of this client.
    pub(crate) async fn answer(self: Arc<Self>, request: Request<Incoming>) -> Response<Body> {
        let now = Instant::now();
        let version = request.version();
        let method = request.method().clone();
        let is_http1 = version != Version::HTTP_2;
        let (busy, start) =
            self.activity.begin_request(request.headers().contains_key(TRANSFER_ENCODING), now);
        if let Some((status, why)) = refusal_reason(&request, &start) {
            return with_close(refusal(status, why), is_http1);
        }

        let (mut request, progress) = Progress::watch(request, &busy, now);
        let upgrade = self.rewrite_headers(&mut request);
        let is_from_agent = self.is_from_agent(&request);
        let serves_model = self.proxy.answers.is_some();
        if serves_model {
            model::prepare(&self.proxy, &self.upstream, &mut request);
        }

        let mut response = if serves_model && model::is_for_model(&self.proxy, &request) {
            let may_route = !matches!(self.origin, Origin::OtherVersion);
            let request = model::ModelRequest { request, progress, busy, may_route };
            Box::pin(model::answer(&self.proxy, &self.upstream, request)).await
        } else if is_from_agent || (serves_model && model::is_validation(&request)) {
            Tap::uncounted(progress).watch(self.upstream.send(request, start.idle).await, busy)
        } else if self.is_for_hashed_file(&request) {
            let tracking = Tracking { progress, busy, idle: start.idle };
            Box::pin(self.answer_for_hashed_file(request, tracking)).await
        } else {
            self.answer_and_count(request, Tracking { progress, busy, idle: start.idle }).await
        };
        if subscriptions::is_subscription(&method, &response) {
            response = response.map(|body| subscriptions::end_when_idle(Arc::clone(&self.proxy), body));
        }
        self.finish_response(response, upgrade, version)
    }

    fn is_from_agent(&self, request: &Request<Body>) -> bool {
        if matches!(self.origin, Origin::Front | Origin::Direct { is_local: false, .. }) {
            return false;
        }
        let Some(user_agent) = request.headers().get(USER_AGENT) else { return false };
        AGENT_USER_AGENTS.iter().any(|name| user_agent == name)
    }

    fn is_for_hashed_file(&self, request: &Request<Body>) -> bool {
        self.is_on_first_port
            && [Method::GET, Method::HEAD].contains(request.method())
            && hashed::is_hashed(request.uri().path())
    }

    /// Answers with another version's file if the program has none. It is asked first, so that its refusals stand.
    async fn answer_for_hashed_file(&self, request: Request<Body>, tracking: Tracking) -> Response<Body> {
        let (head, body) = request.into_parts();
        let copy = Request::from_parts(head.clone(), ());
        let busy = tracking.busy.clone();
        let response = self.answer_and_count(Request::from_parts(head, body), tracking).await;
        if !hashed::is_missing(&response) {
            return response;
        }
        let Some(kept) = &self.proxy.kept else { return response };
        let Some(file) = kept.answer(copy).await else { return response };
        file.map(|body| {
            Body::new(body.map_err(move |error| {
                // The closure holds the guard, so the connection is busy for as long as the body lives.
                let _busy = &busy;
                error
            }))
        })
    }

    /// Adapts a response to the client's connection, and begins to relay that if the response upgrades it.
    fn finish_response(
        self: &Arc<Self>,
        mut response: Response<Body>,
        upgrade: Option<OnUpgrade>,
        client_version: Version,
    ) -> Response<Body> {
        let is_http1 = client_version != Version::HTTP_2;
        if is_http1 {
            // Otherwise a server that speaks 1.0 would end the client's connection too.
            *response.version_mut() = Version::HTTP_11;
        }
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            strip_hop_headers(response.headers_mut());
            return with_close(response, is_http1 && self.proxy.closes());
        }

        let Some(client) = upgrade else {
            return with_close(
                refusal(StatusCode::BAD_GATEWAY, "the service switched protocols unasked"),
                is_http1,
            );
        };
        self.proxy.relays.spawn(Arc::clone(self).relay(client, hyper::upgrade::on(&mut response)));
        response
    }

    /// Sends a request to the program, and counts it. If the program fails it, the old version may answer instead.
    async fn answer_and_count(&self, request: Request<Body>, tracking: Tracking) -> Response<Body> {
        let Tracking { progress, busy, idle } = tracking;
        let info = RequestInfo::of(&request, self.proxy.serves_files);
        let route = info.route;
        let tap = Tap::new(RouteCounter::new(&self.proxy, info, &progress), progress.clone());
        let (request, copy) =
            if self.may_repeat { repeating::with_copy(&self.proxy, request) } else { (request, None) };
        let Some(copy) = copy else { return tap.watch(self.upstream.send(request, idle).await, busy) };

        let response = tap.watch(self.upstream.send(request, idle).await, busy.clone());
        if !repeating::is_failure(&response) {
            return response;
        }
        // Dropping its own answer counts the error.
        match Box::pin(repeating::ask_old_version(&self.proxy, copy, route)).await {
            Some(old_response) => Tap::uncounted(progress).watch(Ok(old_response), busy),
            None => response,
        }
    }

    /// Rewrites the request's headers for the program. Returns the client's side of the upgrade, if it asks for one
    /// that may pass.
    fn rewrite_headers(&self, request: &mut Request<Body>) -> Option<OnUpgrade> {
        if self.proxy.answers.is_some() && !wants_websocket(request) {
            request.headers_mut().remove(UPGRADE);
        }
        let upgrade = rewrite_hop_headers(request);
        if let Origin::Direct { peer, .. } = &self.origin {
            match &self.proxy.trusted {
                Some(trusted) => peer.rewrite(request, trusted),
                None => peer.append(request.headers_mut()),
            }
        }

        upgrade
    }

    async fn relay(self: Arc<Self>, client: OnUpgrade, server: OnUpgrade) -> io::Result<()> {
        let (client, server) = tokio::try_join!(client, server).map_err(io::Error::other)?;
        relay_websocket(&mut TokioIo::new(client), &mut TokioIo::new(server), self.proxy.until_awaited())
            .await
    }
}

/// Returns the status and the reason if the request must not be forwarded.
///
/// hyper has refused lengths that differ or are no numbers, and a last encoding that is not `chunked`.
pub(crate) fn refusal_reason(
    request: &Request<Incoming>,
    start: &RequestStart,
) -> Option<(StatusCode, &'static str)> {
    let mut encodings = request.headers().get_all(TRANSFER_ENCODING).iter().flat_map(list_items);
    // hyper limits only a head that is still incomplete, and one read may bring a longer one whole.
    let head_bytes: usize =
        request.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    if head_bytes > BUFFER_MAX {
        return Some((StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, "the headers exceed 64 KiB"));
    }
    if start.has_conflicting_length {
        return Some((
            StatusCode::BAD_REQUEST,
            "a request has Content-Length or Transfer-Encoding, not both",
        ));
    }
    if encodings.nth(1).is_some() {
        return Some((StatusCode::BAD_REQUEST, "Transfer-Encoding can only be chunked"));
    }
    if request.headers().get_all(HOST).iter().nth(1).is_some() {
        return Some((StatusCode::BAD_REQUEST, "a request has only one Host"));
    }
    if request.method() == Method::CONNECT {
        return Some((StatusCode::NOT_IMPLEMENTED, "CONNECT passes only a port with protocol = \"tcp\""));
    }
    None
}

/// That is the only upgrade which reaches a model.
fn wants_websocket(request: &Request<Body>) -> bool {
    let wanted = request.headers().get(UPGRADE);
    request.method() == Method::GET
        && wanted.is_some_and(|wanted| wanted.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Removes the headers of the client's connection. Returns its side of the upgrade, if it asks for one that may pass.
pub(crate) fn rewrite_hop_headers(request: &mut Request<Body>) -> Option<OnUpgrade> {
    let upgrade = request.extensions_mut().remove::<OnUpgrade>();
    let headers = request.headers_mut();
    let wanted = headers.get(UPGRADE).cloned();
    strip_hop_headers(headers);
    // A proxy says "continue" itself.
    headers.remove(EXPECT);

    let (wanted, upgrade) = wanted.zip(upgrade)?;
    // After an upgrade to HTTP/2, requests would reach the program with headers that nobody has checked.
    if list_items(&wanted).any(|word| word.eq_ignore_ascii_case(b"h2c") || word.eq_ignore_ascii_case(b"h2")) {
        return None;
    }
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, wanted);
    Some(upgrade)
}

pub(crate) fn list_items(value: &HeaderValue) -> impl Iterator<Item = &[u8]> {
    value.as_bytes().split(|byte| *byte == b',').map(<[u8]>::trim_ascii)
}

pub(crate) fn with_close(mut response: Response<Body>, closes: bool) -> Response<Body> {
    if closes {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Removes the headers that concern only one connection, including those that `Connection` names.
pub(crate) fn strip_hop_headers(headers: &mut HeaderMap) {
    if headers.contains_key(CONNECTION) {
        let named = headers.get_all(CONNECTION).iter().flat_map(list_items);
        let named = named
            .filter(|word| !word.eq_ignore_ascii_case(b"keep-alive") && !word.eq_ignore_ascii_case(b"close"));
        // A client must not take away what frames its request, or what a proxy in front has said of it.
        let stays = |name: &HeaderName| {
            [CONTENT_LENGTH, TRANSFER_ENCODING, HOST, TE].contains(name)
                || name.as_str().starts_with("x-forwarded-")
        };
        let named: Vec<_> = named.filter_map(|word| HeaderName::from_bytes(word).ok()).collect();
        for name in
            named.into_iter().filter(|name| !stays(name)).chain([CONNECTION, KEEP_ALIVE, HTTP2_SETTINGS])
        {
            headers.remove(name);
        }
    }
    headers.remove(UPGRADE);
}
