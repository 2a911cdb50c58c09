//! During a trial, gives a request that the new version has failed to the old one.

use std::net::SocketAddr;
use std::time::Duration;

use groundswell_http::Body;
use groundswell_protocol::measure::traffic::RouteId;
use hyper::body::{Body as _, Incoming};
use hyper::header::{RETRY_AFTER, UPGRADE};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::shared::Proxy;
use crate::upstream::Upstream;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Limits the repeats that are under way.
static UNDER_WAY: Semaphore = Semaphore::const_new(256);

/// Returns the request, and a copy of its head if it may be sent a second time.
pub(crate) fn with_copy(proxy: &Proxy, request: Request<Body>) -> (Request<Body>, Option<Parts>) {
    let only_reads = [Method::GET, Method::HEAD].contains(request.method())
        && request.body().is_end_stream()
        && !request.headers().contains_key(UPGRADE);
    if !only_reads || !proxy.state().repeats() {
        return (request, None);
    }
    let (head, body) = request.into_parts();
    (Request::from_parts(head.clone(), body), Some(head))
}

/// Returns whether an answer is a failure worth repeating. A 503 with `Retry-After` is deliberate, and so is the
/// refusal of a method.
pub(crate) fn is_failure(answer: &Response<Body>) -> bool {
    match answer.status() {
        StatusCode::SERVICE_UNAVAILABLE => !answer.headers().contains_key(RETRY_AFTER),
        StatusCode::NOT_IMPLEMENTED | StatusCode::HTTP_VERSION_NOT_SUPPORTED => false,
        status => status.is_server_error(),
    }
}

/// Repeats a request on the old version, and counts that. Returns its answer if the client is to get it.
pub(crate) async fn ask_old_version(
    proxy: &Proxy,
    head: Parts,
    route: RouteId,
) -> Option<Response<Incoming>> {
    let permit = UNDER_WAY.try_acquire();
    let old = Upstream::new(admit_repeat(proxy, route, permit.is_ok())?, None);
    let answer = match timeout(ANSWER_TIMEOUT, old.send_once(Request::from_parts(head, Body::empty()))).await
    {
        Ok(Ok(answer)) => Some(answer),
        // Its proxy is gone, which says nothing about the request.
        Ok(Err(_)) => return None,
        Err(_) => None,
    };

    let has_failed = answer.as_ref().is_none_or(|answer| answer.status().is_server_error());
    let state = &mut *proxy.state();
    state.budget.record(has_failed);
    let repeats = &mut state.report.served.of_route(route).repeats;
    repeats.asked += 1;
    repeats.failed += u32::from(has_failed);
    answer.filter(|answer| answer.status().is_success() || answer.status() == StatusCode::NOT_MODIFIED)
}

/// Returns a proxy of the old version if the limits allow a repeat. If they do not, it is counted as skipped.
fn admit_repeat(proxy: &Proxy, route: RouteId, has_permit: bool) -> Option<SocketAddr> {
    let mut state = proxy.state();
    let address = state.next_of_old_version()?;
    if has_permit && state.budget.try_take() {
        return Some(address);
    }
    state.report.served.of_route(route).repeats.skipped += 1;
    None
}
