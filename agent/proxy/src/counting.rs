//! Watches a request's body and its answer on their way, and counts the request when that is over.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use groundswell_http::Body;
use hyper::body::{Body as HttpBody, Bytes, Frame, Incoming, SizeHint};
use hyper::{Request, Response, StatusCode, Version};
use tokio::time::{Instant, Sleep, sleep};

use crate::activity::Busy;
use crate::failures::{EventReader, is_grpc_error};

/// An HTTP/1 client that sends nothing of its body for this long is cut off. A stream of gRPC may rest for longer.
pub(crate) const UPLOAD_PAUSE_MAX: Duration = Duration::from_secs(60);

/// How the client's side of a request goes. Clones share it.
#[derive(Clone)]
pub(crate) struct Sending(Arc<Mutex<Sent>>);

struct Sent {
    last_byte_at: Instant,
    is_cut_off: bool,
}

impl Sending {
    /// Returns the request with a body that keeps this up to date.
    pub(crate) fn watch(request: Request<Incoming>, busy: &Busy, now: Instant) -> (Request<Body>, Self) {
        let sending = Self(Arc::new(Mutex::new(Sent { last_byte_at: now, is_cut_off: false })));
        let may_rest = request.version() == Version::HTTP_2;
        let request = request.map(|body| match body.is_end_stream() {
            true => Body::empty(),
            false => Body::new(Upload {
                body,
                sending: sending.clone(),
                may_rest,
                pause: None,
                _busy: busy.clone(),
            }),
        });
        (request, sending)
    }

    fn sent(&self) -> MutexGuard<'_, Sent> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Upload {
    body: Incoming,
    sending: Sending,
    may_rest: bool,
    /// Runs only while the client is waited for.
    pause: Option<Pin<Box<Sleep>>>,
    _busy: Busy,
}

impl HttpBody for Upload {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let frame = match Pin::new(&mut self.body).poll_frame(task) {
            Poll::Ready(frame) => frame.map(|frame| frame.map_err(io::Error::other)),
            Poll::Pending if self.may_rest => return Poll::Pending,
            Poll::Pending => {
                ready!(
                    self.pause.get_or_insert_with(|| Box::pin(sleep(UPLOAD_PAUSE_MAX))).as_mut().poll(task)
                );
                Some(Err(io::ErrorKind::TimedOut.into()))
            }
        };
        self.pause = None;
        *self.sending.sent() =
            Sent { last_byte_at: Instant::now(), is_cut_off: matches!(frame, Some(Err(_))) };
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
pub(crate) struct Outcome {
    /// `None` if the client has left before it came.
    pub(crate) status: Option<StatusCode>,
    pub(crate) is_error: bool,
    /// From the request's last byte to the answer's head, so that neither a slow client nor a long stream counts.
    pub(crate) wait: Duration,
}

/// Gets an answer's bytes, and at last its outcome.
pub(crate) trait Counter: Send + Unpin + 'static {
    fn read(&mut self, _data: &[u8]) {}
    fn count(&mut self, outcome: &Outcome);
}

/// Counts when it is dropped, so also a request that its client gives up.
pub(crate) struct Tap<C: Counter> {
    counter: C,
    sending: Sending,
    head: Option<(StatusCode, Duration)>,
    has_failed: bool,
    events: Option<EventReader>,
}

impl<C: Counter> Tap<C> {
    pub(crate) fn new(counter: C, sending: Sending) -> Self {
        Self { counter, sending, head: None, has_failed: false, events: None }
    }

    fn wait(&self) -> Duration {
        self.sending.sent().last_byte_at.elapsed()
    }

    /// The answer for the client.
    pub(crate) fn watch(mut self, answer: io::Result<Response<Incoming>>, busy: Busy) -> Response<Body> {
        match answer {
            Ok(response) => {
                self.head = Some((response.status(), self.wait()));
                self.has_failed = is_grpc_error(response.headers());
                self.events = EventReader::for_answer(response.headers());
                response.map(|body| Body::new(Download { body, tap: self, _busy: busy }))
            }
            Err(_) if self.sending.sent().is_cut_off => cut_off(),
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
        if !self.sending.sent().is_cut_off {
            let wait = self.head.map_or_else(|| self.wait(), |(_, wait)| wait);
            self.counter.count(&Outcome { status, is_error, wait });
        }
    }
}

struct Download<C: Counter> {
    body: Incoming,
    tap: Tap<C>,
    _busy: Busy,
}

impl<C: Counter> HttpBody for Download<C> {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(task));
        let tap = &mut self.tap;
        match &frame {
            Some(Ok(frame)) => {
                if let Some(data) = frame.data_ref() {
                    tap.events.iter_mut().for_each(|events| events.read(data));
                    tap.counter.read(data);
                }
                tap.has_failed |= frame.trailers_ref().is_some_and(is_grpc_error);
            }
            Some(Err(_)) => tap.has_failed = true,
            None => {}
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
