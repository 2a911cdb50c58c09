//! A request for a model: which version answers it, whether it is copied, and what its answer says.

mod bodies;
pub mod validating;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use groundswell_http::Body;
use groundswell_http::budget::Share;
use groundswell_protocol::measure::ONE;
use groundswell_release::definition::validation::Answer;
use groundswell_release::definition::{Ab, Answers};
use hyper::body::Bytes;
use hyper::header::{ACCEPT_ENCODING, HOST, HeaderMap, HeaderName, HeaderValue, UPGRADE};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, Uri};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use self::bodies::{BODY_MAX, KEPT, Upload, read_if_small};
use self::validating::VALIDATION_HEADER;
use crate::activity::Busy;
use crate::control::Copies;
use crate::counting::{Counter, Outcome, Sending, Tap, cut_off};
use crate::failures::has_type;
use crate::shared::{Proxy, State};
use crate::tickets::Ticket;
use crate::upstream::Upstream;

pub(crate) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const COPY_TIMEOUT: Duration = Duration::from_secs(120);

/// Copies that are under way.
static COPIES: Semaphore = Semaphore::const_new(8);

fn ab_target(state: &mut State, headers: &HeaderMap) -> Option<SocketAddr> {
    is_in_share(state.route()?.ab.as_ref()?, headers).then(|| state.next_of_new_version())?
}

fn shadow_target(state: &mut State) -> Option<SocketAddr> {
    let share = Some(state.route()?.shadow).filter(|share| *share > 0)?;
    // Copying every nth request would see only one kind of those that a client sends in turn.
    (i64::from(getrandom::u32().ok()?) % ONE < share).then(|| state.next_of_new_version())?
}

fn is_in_share(ab: &Ab, headers: &HeaderMap) -> bool {
    let named = ab.by.as_ref().and_then(|name| headers.get(name)).map(HeaderValue::as_bytes);
    let address = || headers.get(FORWARDED_FOR)?.as_bytes().split(|byte| *byte == b',').next();
    let client = named.filter(|name| !name.is_empty()).or_else(address).unwrap_or_default();
    let [one, two, three, four, ..] = *blake3::hash(client.trim_ascii()).as_bytes();
    i64::from(u32::from_le_bytes([one, two, three, four])) % ONE < ab.share
}

fn request_of(head: &Parts, body: &Bytes) -> Request<Body> {
    Request::from_parts(head.clone(), Body::from(body.clone()))
}

/// A server on 127.0.0.1 may refuse other names, as Ollama does.
fn address_to(server: SocketAddr, request: &mut Request<Body>) {
    let server = server.to_string();
    let mut uri = request.uri().clone().into_parts();
    let of_uri = uri.authority.take().and_then(|name| HeaderValue::from_str(name.as_str()).ok());
    uri.authority = of_uri.as_ref().and_then(|_| server.parse().ok());
    *request.uri_mut() = Uri::from_parts(uri).unwrap_or_default();
    let headers = request.headers_mut();
    let named = headers.remove(HOST);
    headers.extend(named.as_ref().and_then(|_| Some((HOST, server.parse().ok()?))));
    if let Some(name) = named.or(of_uri) {
        headers.entry(FORWARDED_HOST).or_insert(name);
    }
}

/// Prepares any request to a model's server, and says whether it is for the model.
pub(crate) fn takes(proxy: &Proxy, server: &Upstream, request: &mut Request<Body>) -> bool {
    address_to(server.address, request);
    let mut paths = proxy.answers.iter().flat_map(|answers| &answers.paths);
    let is_named = paths.any(|path| path == request.uri().path());
    let is_validation = request.headers().contains_key(VALIDATION_HEADER);
    proxy.state().report.other_posts +=
        u64::from(!is_named && !is_validation && request.method() == Method::POST);
    is_named
        && ![Method::HEAD, Method::OPTIONS].contains(request.method())
        && !is_validation
        && !request.headers().contains_key(UPGRADE)
}

pub(crate) struct Asked {
    pub(crate) request: Request<Body>,
    pub(crate) sending: Sending,
    pub(crate) busy: Busy,
    /// It does not come from another proxy.
    pub(crate) may_route: bool,
}

pub(crate) async fn answer(proxy: &Arc<Proxy>, server: &Upstream, asked: Asked) -> Response<Body> {
    let Asked { request, sending, busy, may_route } = asked;
    let (mut head, body) = request.into_parts();
    head.headers.remove(ACCEPT_ENCODING);
    let other = may_route.then(|| ab_target(&mut proxy.state(), &head.headers)).flatten();
    let other = other.map(|address| Upstream::new(address, None));
    // A call of gRPC may wait for an answer before it sends the rest.
    let is_grpc = has_type(&head.headers, "application/grpc");
    let judged = |copy| {
        let share = (!is_grpc).then(|| KEPT.share());
        let ticket = Ticket::new(proxy, None, &sending);
        let counter = Judged { ticket, began: Instant::now(), body: Vec::new(), share, copy };
        Tap::new(counter, sending.clone())
    };
    let body = match if is_grpc { Ok(Upload::Large(body)) } else { read_if_small(body).await } {
        Ok(Upload::Whole(body)) => body,
        Ok(Upload::Large(body)) => {
            // It can be sent only once.
            let request = Request::from_parts(head, body);
            return match other {
                Some(other) => Tap::new((), sending).watch(other.send_once(request).await, busy),
                None => judged(None).watch(server.send_once(request).await, busy),
            };
        }
        Err(_) => return cut_off(),
    };
    if let Some(other) = other
        && let Ok(answer) = other.send_once(request_of(&head, &body)).await
        && !answer.status().is_server_error()
    {
        return Tap::new((), sending).watch(Ok(answer), busy);
    }
    let shadow = may_route.then(|| shadow_target(&mut proxy.state())).flatten();
    let tap = judged(shadow.map(|to| (to, request_of(&head, &body))));
    tap.watch(server.send_once(request_of(&head, &body)).await, busy)
}

async fn compare_with_copy(answers: &Answers, to: SocketAddr, request: Request<Body>, own: Answer) -> Copies {
    let mut copies = Copies { sent: 1, ..Copies::default() };
    let answer = match timeout(COPY_TIMEOUT, Upstream::new(to, None).fetch(request, 32 * BODY_MAX)).await {
        Ok(Ok((status, body))) if status.is_success() => Some(answers.read(&body)),
        _ => None,
    };
    match (own, answer) {
        (_, None | Some(Answer::NotANumber)) => copies.failed = 1,
        (Answer::Json(own), Some(answer)) => {
            let other = if let Answer::Json(other) = answer { other } else { serde_json::Value::Null };
            let agree = answers.agree(&own, &other);
            copies.compared = agree.is_some().into();
            copies.agreed = (agree == Some(true)).into();
        }
        _ => {}
    }
    copies
}

/// Keeps an answer of the proxy's own server, and judges it when it is complete.
struct Judged {
    ticket: Ticket,
    began: Instant,
    body: Vec<u8>,
    /// `None` once there was no room for the body. Its content is then not judged.
    share: Option<Share>,
    copy: Option<(SocketAddr, Request<Body>)>,
}

impl Counter for Judged {
    fn read(&mut self, data: &[u8]) {
        let data = &data[..data.len().min(BODY_MAX - self.body.len())];
        self.share.take_if(|share| !share.try_grow(data.len()));
        match self.share {
            Some(_) => self.body.extend_from_slice(data),
            None => self.body = Vec::new(),
        }
    }

    fn count(&mut self, outcome: &Outcome) {
        let proxy = &self.ticket.proxy;
        let Some(answers) = &proxy.answers else { return };
        // The model has not seen it, so it is evidence neither for nor against.
        if outcome.status.is_some_and(|status| status.is_client_error()) {
            proxy.state().report.refused += 1;
            return;
        }
        let is_whole = outcome.status.is_some_and(|status| status.is_success()) && self.share.is_some();
        let answer = is_whole.then(|| answers.read(&self.body));
        let is_error = outcome.is_error || answer == Some(Answer::NotANumber);
        self.ticket.close(outcome, self.began.elapsed(), is_error);
        if let Some(Answer::Json(json)) = &answer {
            proxy.state().report.answers.add(answers.label_of(json).as_deref(), answers.score_of(json));
        }
        if let Some(((to, request), own)) = self.copy.take().zip(answer.filter(|_| !is_error))
            && let Ok(place) = COPIES.try_acquire()
            && !proxy.ending.is_cancelled()
        {
            let proxy = Arc::clone(proxy);
            let answers = answers.clone();
            tokio::spawn(async move {
                let copies = compare_with_copy(&answers, to, request, own).await;
                proxy.state().report.copies.merge(copies);
                drop(place);
            });
        }
    }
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
