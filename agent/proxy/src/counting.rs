//! Watches a request's body and its answer on their way, and counts the request when that is over.
//!
//! [`Progress::watch`] wraps the request's body, and [`Tap::watch`] the response's. When the tap is dropped, it gives
//! its [`Counter`] the request's [`Outcome`].

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use groundswell_http::Body;
use hyper::body::{Body as HttpBody, Bytes, Frame, Incoming, SizeHint};
use hyper::header::{HeaderMap, HeaderValue, LOCATION};
use hyper::{Request, Response, StatusCode, Version};
use tokio::time::{Instant, Sleep, sleep};

use crate::activity::Busy;
use crate::failures::{EventReader, is_grpc_error, is_stream};

/// An HTTP/1 client that sends nothing of its body for this long is cut off. A stream of gRPC may rest for longer.
pub(crate) const UPLOAD_PAUSE_MAX: Duration = Duration::from_secs(60);
/// A client that leaves during a shorter pause of the answer has merely had enough of it.
const BODY_GIVEN_UP_AFTER: Duration = Duration::from_secs(1);

/// How the client's side of a request goes, and whom the request waits for. Clones share it.
#[derive(Clone)]
pub(crate) struct Progress(Arc<Mutex<ProgressState>>);

struct ProgressState {
    /// When the latest part of the request came.
    last_byte_at: Instant,
    /// The request's body broke off, or timed out.
    is_cut_off: bool,
    awaits_client: bool,
    /// The head of the response has come.
    has_head: bool,
    /// Since when the next part of the answer is waited for.
    body_awaited_at: Option<Instant>,
}

impl Progress {
    /// Returns the request with a body that keeps this up to date.
    pub(crate) fn watch(request: Request<Incoming>, busy: &Busy, now: Instant) -> (Request<Body>, Self) {
        let state = ProgressState {
            last_byte_at: now,
            is_cut_off: false,
            awaits_client: false,
            has_head: false,
            body_awaited_at: None,
        };
        let progress = Self(Arc::new(Mutex::new(state)));
        let may_pause = request.version() == Version::HTTP_2;
        let request = request.map(|body| {
            if body.is_end_stream() {
                return Body::empty();
            }
            busy.set_has_unread_body(true);
            Body::new(Upload { body, progress: progress.clone(), may_pause, pause: None, busy: busy.clone() })
        });
        (request, progress)
    }

    /// How long the program has kept the client waiting. A slow client makes no wait.
    pub(crate) fn wait_for_program(&self) -> Duration {
        let state = self.state();
        if state.awaits_client {
            return Duration::ZERO;
        }
        let since = if state.has_head { state.body_awaited_at } else { Some(state.last_byte_at) };
        since.map_or(Duration::ZERO, |at| at.elapsed())
    }

    fn state(&self) -> MutexGuard<'_, ProgressState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A request's body, which updates its [`Progress`] as it is read.
struct Upload {
    body: Incoming,
    progress: Progress,
    /// [`UPLOAD_PAUSE_MAX`] does not apply.
    may_pause: bool,
    /// Runs only while the client is waited for.
    pause: Option<Pin<Box<Sleep>>>,
    busy: Busy,
}

impl HttpBody for Upload {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let polled = Pin::new(&mut self.body).poll_frame(task);
        self.progress.state().awaits_client = polled.is_pending();
        self.busy.set_awaits_body(polled.is_pending());
        let frame = match polled {
            Poll::Ready(frame) => frame.map(|frame| frame.map_err(io::Error::other)),
            Poll::Pending if self.may_pause => return Poll::Pending,
            Poll::Pending => {
                let pause = self.pause.get_or_insert_with(|| Box::pin(sleep(UPLOAD_PAUSE_MAX)));
                ready!(pause.as_mut().poll(task));
                Some(Err(io::ErrorKind::TimedOut.into()))
            }
        };

        let is_data = matches!(&frame, Some(Ok(frame)) if frame.is_data());
        if !is_data || self.body.is_end_stream() {
            self.busy.set_has_unread_body(false);
        }
        self.pause = None;
        let mut state = self.progress.state();
        state.last_byte_at = Instant::now();
        state.is_cut_off = matches!(frame, Some(Err(_)));
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// What has become of a request.
#[derive(Clone)]
pub(crate) struct Outcome {
    /// The response's status, or `None` if the client has left before it came.
    pub(crate) status: Option<StatusCode>,
    pub(crate) is_error: bool,
    /// The answer's body has come to its end.
    pub(crate) is_complete: bool,
    /// From the request's last byte to the answer's head, so that neither a slow client nor a long stream counts.
    pub(crate) wait: Duration,
    /// Set if the client has left while it waited for the program.
    pub(crate) given_up_after: Option<Duration>,
    /// Where a redirect leads.
    pub(crate) location: Option<HeaderValue>,
}

/// Gets an answer's bytes, and at last its outcome.
pub(crate) trait Counter: Send + Unpin + 'static {
    /// The client waits for each event of a stream, as it does for a model's tokens.
    const AWAITS_EVENTS: bool = false;

    /// Gets the answer's headers, and how long they took to come.
    fn begin(&mut self, _headers: &HeaderMap, _wait: Duration) {}
    /// Gets a part of the answer, and returns whether that ends the client's wait.
    fn read(&mut self, _data: &[u8]) -> bool {
        true
    }
    fn count(&mut self, outcome: &Outcome);
}

/// Observes one response. It counts the request when it is dropped, so also one that its client gives up.
pub(crate) struct Tap<C: Counter> {
    counter: C,
    progress: Progress,
    /// The response's status, and how long it took to come.
    head: Option<(StatusCode, Duration)>,
    has_failed: bool,
    is_complete: bool,
    events: Option<EventReader>,
    location: Option<HeaderValue>,
}

impl<C: Counter> Tap<C> {
    pub(crate) fn new(counter: C, progress: Progress) -> Self {
        Self {
            counter,
            progress,
            head: None,
            has_failed: false,
            is_complete: false,
            events: None,
            location: None,
        }
    }

    fn wait(&self) -> Duration {
        self.progress.state().last_byte_at.elapsed()
    }

    /// Returns the response for the client: the program's with an observed body, or an error of the proxy's own.
    pub(crate) fn watch(mut self, answer: io::Result<Response<Incoming>>, busy: Busy) -> Response<Body> {
        match answer {
            Ok(response) => {
                let wait = self.wait();
                self.head = Some((response.status(), wait));
                self.counter.begin(response.headers(), wait);
                self.is_complete = response.body().is_end_stream();
                self.has_failed = is_grpc_error(response.headers());
                self.events = EventReader::for_answer(response.headers());
                if response.status().is_redirection() {
                    self.location = response.headers().get(LOCATION).cloned();
                }
                self.progress.state().has_head = true;
                let is_awaited = C::AWAITS_EVENTS && self.events.is_some();
                let may_pause = is_stream(response.headers()) && !is_awaited;
                response.map(|body| Body::new(Download { body, tap: self, may_pause, _busy: busy }))
            }
            Err(_) if self.progress.state().is_cut_off => cut_off(),
            Err(error) => {
                self.head = Some((StatusCode::BAD_GATEWAY, self.wait()));
                refusal(StatusCode::BAD_GATEWAY, &format!("the service gave no answer: {error}"))
            }
        }
    }
}

impl<C: Counter> Drop for Tap<C> {
    fn drop(&mut self) {
        let status = self.head.map(|(status, _)| status);
        let is_error = status.is_some_and(|status| status.is_server_error())
            || self.has_failed
            || self.events.as_ref().is_some_and(EventReader::has_error);
        // The program cannot be blamed for what it makes of half a request.
        if !self.progress.state().is_cut_off {
            let wait = self.head.map_or_else(|| self.wait(), |(_, wait)| wait);
            let for_program = self.progress.wait_for_program();
            let has_given_up = status.is_none() || for_program >= BODY_GIVEN_UP_AFTER;
            let given_up_after = has_given_up.then_some(for_program);
            let location = self.location.take();
            let is_complete = self.is_complete;
            self.counter.count(&Outcome { status, is_error, is_complete, wait, given_up_after, location });
        }
    }
}

/// A response's body, which shows its [`Tap`] all that passes.
struct Download<C: Counter> {
    body: Incoming,
    tap: Tap<C>,
    /// The response is a stream, whose pauses do not count as waiting.
    may_pause: bool,
    _busy: Busy,
}

impl<C: Counter> HttpBody for Download<C> {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let polled = Pin::new(&mut self.body).poll_frame(task);
        if polled.is_pending() && !self.may_pause {
            self.tap.progress.state().body_awaited_at.get_or_insert_with(Instant::now);
        }

        let frame = ready!(polled);
        self.tap.is_complete = frame.is_none() || self.body.is_end_stream();
        let tap = &mut self.tap;
        let mut ends_wait = true;
        match &frame {
            Some(Ok(frame)) => {
                if let Some(data) = frame.data_ref() {
                    if let Some(events) = &mut tap.events {
                        events.read(data);
                        ends_wait = !is_comment(data);
                    }
                    ends_wait &= tap.counter.read(data);
                }
                tap.has_failed |= frame.trailers_ref().is_some_and(is_grpc_error);
            }
            Some(Err(_)) => tap.has_failed = true,
            None => {}
        }
        if ends_wait || tap.is_complete {
            tap.progress.state().body_awaited_at = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Whether a part of an event stream only keeps the connection open.
fn is_comment(data: &[u8]) -> bool {
    data.starts_with(b":") && !data.trim_ascii_end().contains(&b'\n')
}

impl Tap<()> {
    /// Returns a tap for a request that this proxy does not count.
    pub(crate) fn uncounted(progress: Progress) -> Self {
        Self::new((), progress)
    }
}

/// Counts nothing.
impl Counter for () {
    fn count(&mut self, _: &Outcome) {}
}

/// An answer of the proxy's own.
pub(crate) fn refusal(status: StatusCode, why: &str) -> Response<Body> {
    let mut response = Response::new(Body::from(format!("{why}\n")));
    *response.status_mut() = status;
    response
}

pub(crate) fn cut_off() -> Response<Body> {
    refusal(StatusCode::BAD_REQUEST, "the request was cut off")
}
