//! Handles a request for a model: which version answers it, whether it is copied, and what its answer says.
//!
//! During a trial the old version's proxy can involve the new version in two ways. With *A/B*, that answers a share of
//! the clients. With *shadow*, it gets copies of some requests, and its answers are only compared.
//!
//! | module | job |
//! |---|---|
//! | `bodies` | buffers a request, so that it can be sent twice |
//! | `formats`, `reading` | find the text in an answer or a stream, and time it |
//! | `counter` | counts a client's request, and sends its shadow copy |
//! | `asking`, `first_prompt`, [`validating`] | requests of our own: one at each start, and the validation set |

mod asking;
mod bodies;
mod counter;
pub(crate) mod first_prompt;
mod formats;
mod reading;
pub mod validating;

use std::net::SocketAddr;
use std::sync::Arc;

use groundswell_http::Body;
use groundswell_protocol::measure::ONE;
use groundswell_release::definition::Ab;
use hyper::body::Bytes;
use hyper::header::{ACCEPT_ENCODING, HOST, HeaderMap, HeaderValue, UPGRADE};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, Uri};

use self::asking::VALIDATION_HEADER;
use self::bodies::{Upload, read_if_small};
use self::counter::AnswerCounter;
use self::formats::Sampling;
use crate::activity::Busy;
use crate::counting::{Progress, Tap, cut_off};
use crate::failures::has_type;
use crate::forwarded::{FORWARDED_FOR, FORWARDED_HOST};
use crate::routes::RequestInfo;
use crate::shared::{Proxy, State};
use crate::upstream::Upstream;

/// Returns a proxy of the new version, if A/B gives this client to that.
fn ab_target(state: &mut State, headers: &HeaderMap) -> Option<SocketAddr> {
    let ab = state.route()?.ab.as_ref()?;
    if is_in_share(ab, headers) { state.next_of_new_version() } else { None }
}

/// Returns a proxy of the new version, if this request is drawn to be copied.
fn shadow_target(state: &mut State) -> Option<SocketAddr> {
    let share = state.route()?.shadow;
    if share <= 0 {
        return None;
    }
    // Copying every nth request would see only one kind of those that a client sends in turn.
    let drawn = i64::from(getrandom::u32().ok()?) % ONE;
    if drawn < share { state.next_of_new_version() } else { None }
}

/// Returns whether a client belongs to the new version, by a hash of the header `ab.by` or else of its address.
fn is_in_share(ab: &Ab, headers: &HeaderMap) -> bool {
    let named = ab.by.as_ref().and_then(|name| headers.get(name)).map(HeaderValue::as_bytes);
    let address = || headers.get(FORWARDED_FOR)?.as_bytes().split(|byte| *byte == b',').next();
    let client = named.filter(|name| !name.is_empty()).or_else(address).unwrap_or_default();
    let [a, b, c, d, ..] = *blake3::hash(client.trim_ascii()).as_bytes();
    i64::from(u32::from_le_bytes([a, b, c, d])) % ONE < ab.share
}

fn request_of(head: &Parts, body: &Bytes) -> Request<Body> {
    Request::from_parts(head.clone(), Body::from(body.clone()))
}

/// Addresses the request to `server`, and keeps the client's name for it in `X-Forwarded-Host`. A server on 127.0.0.1
/// may refuse other names, as Ollama does.
fn rewrite_host(server: SocketAddr, request: &mut Request<Body>) {
    let server = server.to_string();
    let mut uri = request.uri().clone().into_parts();
    let uri_host = uri.authority.take().and_then(|name| HeaderValue::from_str(name.as_str()).ok());
    if uri_host.is_some() {
        uri.authority = server.parse().ok();
    }
    *request.uri_mut() = Uri::from_parts(uri).unwrap_or_default();

    let headers = request.headers_mut();
    let header_host = headers.remove(HOST);
    if header_host.is_some()
        && let Ok(host) = server.parse()
    {
        headers.insert(HOST, host);
    }
    if let Some(name) = header_host.or(uri_host) {
        headers.entry(FORWARDED_HOST).or_insert(name);
    }
}

/// Prepares any request to a model's server, and counts a POST to a path that is not the model's.
pub(crate) fn prepare(proxy: &Proxy, server: &Upstream, request: &mut Request<Body>) {
    rewrite_host(server.address, request);
    if request.method() == Method::POST && !has_model_path(proxy, request) && !is_validation(request) {
        proxy.state().report.other_posts += 1;
    }
}

/// Returns whether a client asks the model itself, so that the request goes to [`answer`].
pub(crate) fn is_for_model(proxy: &Proxy, request: &Request<Body>) -> bool {
    has_model_path(proxy, request)
        && ![Method::HEAD, Method::OPTIONS].contains(request.method())
        && !is_validation(request)
        && !request.headers().contains_key(UPGRADE)
}

fn has_model_path(proxy: &Proxy, request: &Request<Body>) -> bool {
    let Some(answers) = &proxy.answers else { return false };
    answers.paths.iter().any(|path| path == request.uri().path())
}

pub(crate) fn is_validation(request: &Request<Body>) -> bool {
    request.headers().contains_key(VALIDATION_HEADER)
}

pub(crate) struct ModelRequest {
    pub(crate) request: Request<Body>,
    pub(crate) progress: Progress,
    pub(crate) busy: Busy,
    /// It may be sent on to the new version, since it does not come from another proxy.
    pub(crate) may_route: bool,
}

/// Has a request answered: by the new version if A/B says so, and by this proxy's own `server` otherwise or if that
/// fails.
pub(crate) async fn answer(proxy: &Arc<Proxy>, server: &Upstream, request: ModelRequest) -> Response<Body> {
    let ModelRequest { request, progress, busy, may_route } = request;
    let info = RequestInfo::of(&request, proxy.serves_files);
    let (mut head, body) = request.into_parts();
    head.headers.remove(ACCEPT_ENCODING);
    let new_version = if may_route { ab_target(&mut proxy.state(), &head.headers) } else { None };
    let new_version = new_version.map(|address| Upstream::new(address, None));

    // A call of gRPC may wait for an answer before it sends the rest.
    let is_grpc = has_type(&head.headers, "application/grpc");
    let upload = if is_grpc { Ok(Upload::Large(body)) } else { read_if_small(body).await };
    let body = match upload {
        Ok(Upload::Whole(body)) => body,
        Ok(Upload::Large(body)) => {
            // It can be sent only once.
            let request = Request::from_parts(head, body);
            return match new_version {
                Some(new_version) => {
                    Tap::uncounted(progress).watch(new_version.send_once(request).await, busy)
                }
                None => {
                    let tap = Tap::new(AnswerCounter::new(proxy, info, &progress), progress);
                    tap.watch(server.send_once(request).await, busy)
                }
            };
        }
        Err(_) => return cut_off(),
    };

    if let Some(new_version) = new_version
        && let Ok(answer) = new_version.send_once(request_of(&head, &body)).await
        && answer.status().as_u16() < 400
    {
        return Tap::uncounted(progress).watch(Ok(answer), busy);
    }

    let shadow = if may_route { shadow_target(&mut proxy.state()) } else { None };
    let mut counter = AnswerCounter::new(proxy, info, &progress);
    counter.sampling = Sampling::of(&body);
    counter.copy = shadow.map(|to| (to, request_of(&head, &body)));
    let tap = Tap::new(counter, progress);
    tap.watch(server.send_once(request_of(&head, &body)).await, busy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::Route;

    #[test]
    fn the_shadow_follows_no_rhythm() {
        let route = Route { to: vec![([127, 0, 0, 1], 1).into()], shadow: ONE / 2, ..Route::default() };
        let mut state = State::default();
        state.set_route(route);
        let mut copied = [0; 2];
        (0..4_000).for_each(|number| copied[number % 2] += u32::from(shadow_target(&mut state).is_some()));
        assert!(copied.iter().all(|count| (800..1_200).contains(count)), "{copied:?}");
    }

    #[test]
    fn a_client_is_its_header_or_its_first_address() {
        let ab = Ab { share: ONE / 10, by: Some("X-User-Id".to_owned()) };
        let chosen = |headers: &dyn Fn(u32) -> Vec<(&'static str, String)>| -> Vec<u32> {
            let map = |client| {
                headers(client)
                    .into_iter()
                    .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
            };
            (0..2_000).filter(|client| is_in_share(&ab, &map(*client).collect())).collect()
        };
        let by_name = chosen(&|client| {
            vec![("x-user-id", client.to_string()), ("x-forwarded-for", "10.0.0.1".to_owned())]
        });
        assert!((160..240).contains(&by_name.len()), "{}", by_name.len());
        assert_eq!(
            by_name,
            chosen(&|client| vec![("x-forwarded-for", format!("{client} , 10.0.0.{}", client % 7))])
        );
    }
}
