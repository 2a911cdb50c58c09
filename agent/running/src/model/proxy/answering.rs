//! One request: which version answers it, whether it is copied, and what is counted.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use groundswell_http::Body;
use groundswell_http::budget::Share;
use groundswell_protocol::measure::ONE;
use groundswell_release::definition::validation::Answer;
use groundswell_release::definition::{Ab, Answers};
use http_body_util::BodyExt;
use hyper::body::{Bytes, Incoming};
use hyper::header::{ACCEPT_ENCODING, CONNECTION, EXPECT, HeaderMap, HeaderValue, UPGRADE};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode, Version};
use hyper_util::rt::TokioIo;
use tokio::net::UnixListener;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::bodies::{BODY_MAX, KEPT, Upload, noting_errors, read_if_small};
use super::connections::Place;
use crate::model::client::{fetch, send};
use crate::model::control::{self, Copies, Report, Route};
use crate::model::validating::VALIDATION_HEADER;

const COPIES_MAX: usize = 8;
const COPY_TIMEOUT: Duration = Duration::from_secs(120);
/// A route ends with the agent that judges by it.
const ROUTE_LASTS: Duration = Duration::from_secs(10);
/// What passes through unread may never end by itself, so after this time its server is told to end it.
const RELAY_FINISH_TIME: Duration = Duration::from_secs(5);
const FORWARDED_FOR: &str = "x-forwarded-for";

pub(super) struct Proxy {
    pub(super) server: SocketAddr,
    pub(super) ending: CancellationToken,
    pub(super) work: TaskTracker,
    /// Connections that pass through unread.
    pub(super) relays: TaskTracker,
    answers: Answers,
    copies: Arc<Semaphore>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    route: Option<(Route, Instant)>,
    report: Report,
    turn: usize,
}

impl State {
    fn route(&self) -> Option<&Route> {
        self.route.as_ref().filter(|(_, at)| at.elapsed() < ROUTE_LASTS).map(|(route, _)| route)
    }

    fn next_of_new_version(&mut self) -> Option<SocketAddr> {
        self.turn = self.turn.wrapping_add(1);
        let all = &self.route()?.to;
        all.get(self.turn.checked_rem(all.len())?).copied()
    }

    fn ab_target(&mut self, headers: &HeaderMap) -> Option<SocketAddr> {
        is_in_share(self.route()?.ab.as_ref()?, headers).then(|| self.next_of_new_version())?
    }

    fn shadow_target(&mut self) -> Option<SocketAddr> {
        let share = Some(self.route()?.shadow).filter(|share| *share > 0)?;
        // Copying every nth request would see only one kind of those that a client sends in turn.
        (i64::from(getrandom::u32().ok()?) % ONE < share).then(|| self.next_of_new_version())?
    }
}

fn is_in_share(ab: &Ab, headers: &HeaderMap) -> bool {
    let named = ab.by.as_ref().and_then(|name| headers.get(name)).map(HeaderValue::as_bytes);
    let address = || headers.get(FORWARDED_FOR)?.as_bytes().split(|byte| *byte == b',').next();
    let client = named.filter(|name| !name.is_empty()).or_else(address).unwrap_or_default();
    let [one, two, three, four, ..] = *blake3::hash(client.trim_ascii()).as_bytes();
    i64::from(u32::from_le_bytes([one, two, three, four])) % ONE < ab.share
}

/// Takes out what is only about one connection.
fn strip_hop_headers(headers: &mut HeaderMap) {
    if !headers.contains_key(UPGRADE) {
        headers.remove(CONNECTION);
    }
    headers.remove("keep-alive");
}

fn add_forwarded_for(headers: &mut HeaderMap, client: IpAddr) {
    let client = client.to_string();
    let earlier = headers.get_all(FORWARDED_FOR).iter().map(HeaderValue::as_bytes);
    let all = earlier.chain([client.as_bytes()]).collect::<Vec<_>>().join(&b", "[..]);
    if let Ok(value) = HeaderValue::from_bytes(&all) {
        headers.insert(FORWARDED_FOR, value);
    }
}

fn failure(status: StatusCode, why: &str) -> Response<Body> {
    let mut response = Response::new(Body::from(format!("{why}\n")));
    *response.status_mut() = status;
    response
}

fn no_answer(error: &io::Error) -> Response<Body> {
    failure(StatusCode::BAD_GATEWAY, &format!("the model's server gave no answer: {error}"))
}

fn request_of(head: &Parts, body: &Bytes) -> Request<Body> {
    Request::from_parts(head.clone(), Body::from(body.clone()))
}

impl Proxy {
    pub(super) fn new(server: SocketAddr, answers: Answers) -> Self {
        let (ending, work, relays, state) = Default::default();
        Self { server, ending, work, relays, answers, copies: Arc::new(Semaphore::new(COPIES_MAX)), state }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_address(&self, address: SocketAddr) {
        self.state().report.address = Some(address);
    }

    /// Accepts no more, and waits for what it has begun.
    pub(super) async fn finish(&self, within: Duration) {
        self.ending.cancel();
        self.work.close();
        self.relays.close();
        let relays = timeout(within.min(RELAY_FINISH_TIME), self.relays.wait());
        let _ = tokio::join!(timeout(within, self.work.wait()), relays);
    }

    pub(super) async fn answer_agent(self: Arc<Self>, listener: UnixListener) {
        loop {
            let take = |route| {
                let mut state = self.state();
                state.route = Some((route, Instant::now()));
                let next = Report { address: state.report.address, ..Report::default() };
                std::mem::replace(&mut state.report, next)
            };
            match listener.accept().await {
                // The agent asks again.
                Ok((stream, _)) => drop(control::answer(stream, take).await),
                Err(_) => sleep(Duration::from_millis(50)).await,
            }
        }
    }

    /// `client` is `None` for a request that another proxy passes on.
    pub(super) async fn answer(
        self: Arc<Self>,
        mut request: Request<Incoming>,
        client: Option<IpAddr>,
    ) -> Response<Body> {
        let is_named = self.answers.paths.iter().any(|path| path == request.uri().path());
        let is_validation = request.headers().contains_key(VALIDATION_HEADER);
        self.state().report.other_posts +=
            u64::from(!is_named && !is_validation && request.method() == Method::POST);
        let is_for_model = is_named
            && ![Method::HEAD, Method::OPTIONS].contains(request.method())
            && !is_validation
            && !request.headers().contains_key(UPGRADE);
        let headers = request.headers_mut();
        strip_hop_headers(headers);
        // This proxy has said "continue" itself.
        headers.remove(EXPECT);
        client.into_iter().for_each(|client| add_forwarded_for(headers, client));
        let mut response = match is_for_model {
            true => self.answer_by_model(request, client.is_some()).await,
            false => self.pass_on(request).await,
        };
        // Otherwise a server that speaks 1.0 would end the client's connection too.
        *response.version_mut() = Version::HTTP_11;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            response.headers_mut().remove(UPGRADE);
            strip_hop_headers(response.headers_mut());
            if self.ending.is_cancelled() || self.state().route().is_some_and(|route| route.closes) {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
        }
        response
    }

    async fn pass_on(&self, mut request: Request<Incoming>) -> Response<Body> {
        let (client, place) = (hyper::upgrade::on(&mut request), request.extensions_mut().remove::<Place>());
        let mut response = match send(self.server, request.map(Body::new)).await {
            Ok(response) => response,
            Err(error) => return no_answer(&error),
        };
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let server = hyper::upgrade::on(&mut response);
            self.relays.spawn(async move {
                let _place = place;
                let (client, server) = tokio::try_join!(client, server).map_err(io::Error::other)?;
                tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(server)).await
            });
        }
        response.map(Body::new)
    }

    async fn answer_by_model(
        self: &Arc<Self>,
        request: Request<Incoming>,
        may_route: bool,
    ) -> Response<Body> {
        let (mut head, body) = request.into_parts();
        head.headers.remove(ACCEPT_ENCODING);
        // A copy may outlast the connection.
        head.extensions.remove::<Place>();
        let ab_target = may_route.then(|| self.state().ab_target(&head.headers)).flatten();
        let client_left = Arc::new(AtomicBool::new(false));
        let body = match read_if_small(noting_errors(body, &client_left)).await {
            Ok(Upload::Whole(body)) => body,
            Ok(Upload::Large(body)) => {
                // It can be sent only once.
                let request = Request::from_parts(head, body);
                let Some(to) = ab_target else {
                    return self.ask_own_server(request, None, &client_left).await;
                };
                return send(to, request)
                    .await
                    .map_or_else(|error| no_answer(&error), |answer| answer.map(Body::new));
            }
            Err(_) => return failure(StatusCode::BAD_REQUEST, "the request was cut off"),
        };
        if let Some(to) = ab_target
            && let Ok(answer) = send(to, request_of(&head, &body)).await
            && !answer.status().is_server_error()
        {
            return answer.map(Body::new);
        }
        let shadow_target = may_route.then(|| self.state().shadow_target()).flatten();
        let copy = shadow_target.map(|to| (to, request_of(&head, &body)));
        self.ask_own_server(request_of(&head, &body), copy, &client_left).await
    }

    async fn ask_own_server(
        self: &Arc<Self>,
        request: Request<Body>,
        copy: Option<(SocketAddr, Request<Body>)>,
        client_left: &AtomicBool,
    ) -> Response<Body> {
        let (proxy, is_broken) = (Arc::clone(self), Arc::new(AtomicBool::new(false)));
        let mut tap = Tap {
            proxy,
            began: Instant::now(),
            status: None,
            is_broken: Arc::clone(&is_broken),
            body: Vec::new(),
            share: Some(KEPT.share()),
            copy,
        };
        let response = match send(self.server, request).await {
            Ok(response) => response,
            Err(error) => {
                tap.status = (!client_left.load(Ordering::Relaxed)).then_some(StatusCode::BAD_GATEWAY);
                return no_answer(&error);
            }
        };
        tap.status = Some(response.status());
        let read = move |frame: hyper::body::Frame<Bytes>| {
            frame.data_ref().into_iter().for_each(|data| tap.keep(data));
            frame
        };
        response.map(|body| Body::new(noting_errors(body, &is_broken).map_frame(read)))
    }

    async fn compare_with_copy(&self, to: SocketAddr, request: Request<Body>, own: Answer) {
        let mut copies = Copies { sent: 1, ..Copies::default() };
        let answer = match timeout(COPY_TIMEOUT, fetch(to, request, 32 * BODY_MAX)).await {
            Ok(Ok((status, body))) if status.is_success() => Some(self.answers.read(&body)),
            _ => None,
        };
        match (own, answer) {
            (_, None | Some(Answer::NotANumber)) => copies.failed = 1,
            (Answer::Json(own), Some(answer)) => {
                let other = if let Answer::Json(other) = answer { other } else { serde_json::Value::Null };
                let agree = self.answers.agree(&own, &other);
                (copies.compared, copies.agreed) = (agree.is_some().into(), (agree == Some(true)).into());
            }
            _ => {}
        }
        self.state().report.copies.merge(copies);
    }
}

/// Sees an answer on its way to the client, and counts it when that is over.
struct Tap {
    proxy: Arc<Proxy>,
    began: Instant,
    /// `None` if the client has left before it came.
    status: Option<StatusCode>,
    /// The server has broken its answer off.
    is_broken: Arc<AtomicBool>,
    body: Vec<u8>,
    /// `None` once there was no room for the body. Its content is then not judged.
    share: Option<Share>,
    copy: Option<(SocketAddr, Request<Body>)>,
}

impl Tap {
    fn keep(&mut self, data: &[u8]) {
        let data = &data[..data.len().min(BODY_MAX - self.body.len())];
        self.share.take_if(|share| !share.try_grow(data.len()));
        match self.share {
            Some(_) => self.body.extend_from_slice(data),
            None => self.body = Vec::new(),
        }
    }
}

impl Drop for Tap {
    fn drop(&mut self) {
        let (proxy, time) = (Arc::clone(&self.proxy), self.began.elapsed());
        let answer = self
            .status
            .filter(|status| status.is_success() && self.share.is_some())
            .map(|_| proxy.answers.read(&self.body));
        let is_error = answer == Some(Answer::NotANumber)
            || self.is_broken.load(Ordering::Relaxed)
            || self.status.is_some_and(|status| status.is_server_error());
        let mut state = self.proxy.state();
        state.report.served.add(time, is_error);
        if let Some(Answer::Json(json)) = &answer {
            state.report.answers.add(proxy.answers.label_of(json).as_deref(), proxy.answers.score_of(json));
        }
        if let Some(((to, request), own)) = self.copy.take().zip(answer.filter(|_| !is_error))
            && let Ok(place) = Arc::clone(&proxy.copies).try_acquire_owned()
            && !proxy.ending.is_cancelled()
        {
            tokio::spawn(async move {
                proxy.compare_with_copy(to, request, own).await;
                drop(place);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shadow_follows_no_rhythm() {
        let route = Route { to: vec![([127, 0, 0, 1], 1).into()], shadow: ONE / 2, ..Route::default() };
        let mut state = State { route: Some((route, Instant::now())), ..State::default() };
        let mut copied = [0; 2];
        (0..4_000).for_each(|number| copied[number % 2] += u32::from(state.shadow_target().is_some()));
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
        let by_name =
            chosen(&|client| vec![("x-user-id", client.to_string()), (FORWARDED_FOR, "10.0.0.1".to_owned())]);
        assert!((160..240).contains(&by_name.len()), "{}", by_name.len());
        assert_eq!(
            by_name,
            chosen(&|client| vec![(FORWARDED_FOR, format!("{client} , 10.0.0.{}", client % 7))])
        );
    }
}
