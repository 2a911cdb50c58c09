//! One request: what is refused, how its headers change, who answers it, and its upgrade.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use groundswell_http::Body;
use groundswell_http::server::Place;
use hyper::body::Incoming;
use hyper::header::{
    CONNECTION, CONTENT_LENGTH, EXPECT, HOST, HeaderMap, HeaderName, HeaderValue, TE, TRANSFER_ENCODING,
    UPGRADE, USER_AGENT,
};
use hyper::upgrade::OnUpgrade;
use hyper::{Method, Request, Response, StatusCode, Version};
use hyper_util::rt::TokioIo;
use tokio::time::Instant;

use crate::activity::{Activity, Before, Busy};
use crate::counting::{Sending, Tap, refusal};
use crate::model::{self, FORWARDED_FOR};
use crate::repeating;
use crate::routes::Asked;
use crate::shared::Proxy;
use crate::tickets::Routed;
use crate::upstream::{BUFFER_MAX, Upstream};

const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");
const HTTP2_SETTINGS: HeaderName = HeaderName::from_static("http2-settings");
/// The agent's probes and its reading of metrics are no traffic.
const OWN_AGENTS: [&str; 2] = ["groundswell-probe", "groundswell-metrics"];

/// One connection to the proxy.
pub(crate) struct Client {
    pub(crate) proxy: Arc<Proxy>,
    pub(crate) upstream: Upstream,
    pub(crate) activity: Activity,
    /// `None` for another proxy, which has added its client's.
    pub(crate) address: Option<HeaderValue>,
    pub(crate) is_local: bool,
    /// The old version could take its requests as they are.
    pub(crate) may_repeat: bool,
    /// What takes the connection over keeps its place too.
    pub(crate) _place: Place,
}

impl Client {
    pub(crate) async fn answer(self: Arc<Self>, request: Request<Incoming>) -> Response<Body> {
        let now = Instant::now();
        let is_http1 = request.version() != Version::HTTP_2;
        let (busy, before) =
            self.activity.begin_request(request.headers().contains_key(TRANSFER_ENCODING), now);
        if let Some((status, why)) = fault(&request, &before) {
            return with_close(refusal(status, why), is_http1);
        }
        let (mut request, sending) = Sending::watch(request, &busy, now);
        let upgrade = self.prepare(&mut request);
        let is_own = self.is_local
            && request
                .headers()
                .get(USER_AGENT)
                .is_some_and(|agent| OWN_AGENTS.iter().any(|own| agent == own));
        let mut response =
            if self.proxy.answers.is_some() && model::takes(&self.proxy, &self.upstream, &mut request) {
                let asked = model::Asked { request, sending, busy, may_route: self.address.is_some() };
                Box::pin(model::answer(&self.proxy, &self.upstream, asked)).await
            } else if is_own || self.proxy.answers.is_some() {
                Tap::new((), sending).watch(self.upstream.send(request, before.idle).await, busy)
            } else {
                self.answer_and_count(request, sending, busy, before.idle).await
            };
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
        self.proxy.relays.spawn(Arc::clone(&self).relay(client, hyper::upgrade::on(&mut response)));
        response
    }

    async fn answer_and_count(
        &self,
        request: Request<Body>,
        sending: Sending,
        busy: Busy,
        idle: Duration,
    ) -> Response<Body> {
        let asked = Asked::of(&request, self.proxy.serves_files);
        let route = asked.route;
        let tap = Tap::new(Routed::new(&self.proxy, asked, &sending), sending.clone());
        let (request, copy) =
            if self.may_repeat { repeating::with_copy(&self.proxy, request) } else { (request, None) };
        let Some(copy) = copy else { return tap.watch(self.upstream.send(request, idle).await, busy) };
        let own = tap.watch(self.upstream.send(request, idle).await, busy.clone());
        if !repeating::is_failure(&own) {
            return own;
        }
        // Dropping its own answer counts the error.
        match Box::pin(repeating::ask_old_version(&self.proxy, copy, route)).await {
            Some(second) => Tap::new((), sending).watch(Ok(second), busy),
            None => own,
        }
    }

    /// Returns the client's side of the upgrade, if it asks for one that may pass.
    fn prepare(&self, request: &mut Request<Body>) -> Option<OnUpgrade> {
        // After an upgrade to HTTP/2 no request could be read. The client goes on with 1.1.
        let may_pass = |wanted: &HeaderValue| match self.proxy.answers {
            Some(_) => {
                request.method() == Method::GET && wanted.as_bytes().eq_ignore_ascii_case(b"websocket")
            }
            None => !words(wanted)
                .any(|word| word.eq_ignore_ascii_case(b"h2c") || word.eq_ignore_ascii_case(b"h2")),
        };
        let wanted = request.headers().get(UPGRADE).filter(|wanted| may_pass(wanted)).cloned();
        let upgrade = request.extensions_mut().remove::<OnUpgrade>();
        let headers = request.headers_mut();
        strip_hop_headers(headers);
        // This proxy says "continue" itself.
        headers.remove(EXPECT);
        self.address.iter().for_each(|address| add_forwarded_for(headers, address));
        let (wanted, upgrade) = wanted.zip(upgrade)?;
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, wanted);
        Some(upgrade)
    }

    async fn relay(self: Arc<Self>, client: OnUpgrade, server: OnUpgrade) -> io::Result<(u64, u64)> {
        let (client, server) = tokio::try_join!(client, server).map_err(io::Error::other)?;
        tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(server)).await
    }
}

/// hyper has refused lengths that differ or are no numbers, and a last encoding that is not `chunked`.
fn fault(request: &Request<Incoming>, before: &Before) -> Option<(StatusCode, &'static str)> {
    let mut encodings = request.headers().get_all(TRANSFER_ENCODING).iter().flat_map(words);
    // hyper limits only a head that is still incomplete, and one read may bring a longer one whole.
    let head_bytes: usize =
        request.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    Some(match () {
        () if head_bytes > BUFFER_MAX => {
            (StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, "the headers exceed 64 KiB")
        }
        () if before.names_length => {
            (StatusCode::BAD_REQUEST, "a request has Content-Length or Transfer-Encoding, not both")
        }
        () if encodings.nth(1).is_some() => {
            (StatusCode::BAD_REQUEST, "Transfer-Encoding can only be chunked")
        }
        () if request.headers().get_all(HOST).iter().nth(1).is_some() => {
            (StatusCode::BAD_REQUEST, "a request has only one Host")
        }
        () if request.method() == Method::CONNECT => {
            (StatusCode::NOT_IMPLEMENTED, "CONNECT passes only a port with protocol = \"tcp\"")
        }
        () => return None,
    })
}

fn words(value: &HeaderValue) -> impl Iterator<Item = &[u8]> {
    value.as_bytes().split(|byte| *byte == b',').map(<[u8]>::trim_ascii)
}

fn with_close(mut response: Response<Body>, closes: bool) -> Response<Body> {
    if closes {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Takes out what is only about one connection.
fn strip_hop_headers(headers: &mut HeaderMap) {
    if headers.contains_key(CONNECTION) {
        let named = headers.get_all(CONNECTION).iter().flat_map(words);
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

fn add_forwarded_for(headers: &mut HeaderMap, client: &HeaderValue) {
    if headers.contains_key(FORWARDED_FOR) {
        let all = headers.get_all(FORWARDED_FOR).iter().chain([client]).map(HeaderValue::as_bytes);
        let joined = HeaderValue::from_bytes(&all.collect::<Vec<_>>().join(&b", "[..]));
        headers.insert(FORWARDED_FOR, joined.unwrap_or_else(|_| client.clone()));
    } else {
        headers.insert(FORWARDED_FOR, client.clone());
    }
}
