//! Tracks whether a client's connection has a request under way, is receiving the head of one, or is idle.
//! `connections` bases its timeouts on that.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper::body::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

use crate::escaping::Escaper;
use crate::upstream::BUFFER_MAX;

/// How much of the buffer for heads a connection keeps between requests.
const HEAD_CAPACITY_KEPT: usize = 1 << 10;
/// A client that has only closed its sending side looks like one that has left, but does so right after its request.
/// One that closes later has tired of waiting, which the program and the health rules must learn.
const HALF_CLOSE_WITHIN: Duration = Duration::from_millis(250);
/// How long such a client waits for the next part of its answer. It may have left after all.
const HALF_CLOSED_WAIT_MAX: Duration = Duration::from_secs(60);
const HALF_CLOSED_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the rest of a refused upload is read before its connection is closed.
const DISCARD_TIME: Duration = Duration::from_secs(5);
const DISCARD_BUFFER: usize = 8 << 10;

/// The state of one connection. Clones share it.
#[derive(Clone)]
pub(crate) struct Activity(Arc<Mutex<State>>);

struct State {
    /// The number of [`Busy`] guards.
    requests: usize,
    idle_since: Instant,
    /// The bytes that have come since the connection became idle: the head of the next request.
    head: Vec<u8>,
    head_began: Option<Instant>,
    /// More of the request's body has to come.
    awaits_body: bool,
    /// The latest request's body has not been read to its end, whether or not anybody waits for it.
    has_unread_body: bool,
}

/// A request counts as under way while this or a clone of it is kept.
pub(crate) struct Busy(Activity);

/// What the connection knows about a request that begins.
pub(crate) struct RequestStart {
    /// How long the connection was idle before.
    pub(crate) idle: Duration,
    /// The request is chunked, and its head had a `Content-Length` too.
    pub(crate) has_conflicting_length: bool,
}

impl Activity {
    pub(crate) fn new() -> Self {
        let state = State {
            requests: 0,
            idle_since: Instant::now(),
            head: Vec::new(),
            head_began: None,
            awaits_body: false,
            has_unread_body: false,
        };
        Self(Arc::new(Mutex::new(state)))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a request's head is complete. The connection is busy until the guard is dropped.
    pub(crate) fn begin_request(&self, is_chunked: bool, now: Instant) -> (Busy, RequestStart) {
        let mut state = self.state();
        let has_conflicting_length = is_chunked && has_content_length(&state.head);
        let idle = if state.requests == 0 { now - state.idle_since } else { Duration::ZERO };
        state.head.clear();
        state.head.shrink_to(HEAD_CAPACITY_KEPT);
        state.requests += 1;
        state.head_began = None;
        state.awaits_body = false;
        state.has_unread_body = false;
        (Busy(self.clone()), RequestStart { idle, has_conflicting_length })
    }

    /// Returns how long the connection has been idle: zero while a request is under way, or its head is coming.
    pub(crate) fn idle_time(&self) -> Duration {
        let state = self.state();
        if state.requests == 0 && state.head_began.is_none() {
            state.idle_since.elapsed()
        } else {
            Duration::ZERO
        }
    }

    /// For how long a head has been incomplete.
    pub(crate) fn head_time(&self) -> Duration {
        self.state().head_began.map_or(Duration::ZERO, |at| at.elapsed())
    }

    fn is_idle(&self) -> bool {
        let state = self.state();
        state.requests == 0 && state.head_began.is_none()
    }

    fn owes_answer(&self) -> bool {
        let state = self.state();
        state.requests > 0 && !state.awaits_body
    }

    fn note_read(&self, bytes: &[u8]) {
        let mut state = self.state();
        if state.requests == 0 && state.head.len() < BUFFER_MAX && !bytes.is_empty() {
            state.head.extend_from_slice(bytes);
            state.head_began.get_or_insert_with(Instant::now);
        }
    }
}

/// Looks for `Content-Length` in the bytes of a head. hyper drops that header from a chunked request.
fn has_content_length(head: &[u8]) -> bool {
    let name = b"content-length:";
    let lines = head.trim_ascii_start().split(|byte| *byte == b'\n');
    let mut lines = lines.take_while(|line| !line.trim_ascii().is_empty());
    lines.any(|line| line.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name)))
}

impl Busy {
    pub(crate) fn set_awaits_body(&self, awaits_body: bool) {
        self.0.state().awaits_body = awaits_body;
    }

    pub(crate) fn set_has_unread_body(&self, has_unread_body: bool) {
        self.0.state().has_unread_body = has_unread_body;
    }
}

impl Clone for Busy {
    fn clone(&self) -> Self {
        self.0.state().requests += 1;
        Self(self.0.clone())
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.requests -= 1;
        state.idle_since = Instant::now();
    }
}

/// An HTTP/1 client's stream, which notes what comes between two requests. It also keeps from hyper what that would end
/// the connection for: quotes in a query, and a client that closes its sending side (RFC 9112, 9.6).
pub(crate) struct WatchedStream<S> {
    stream: S,
    activity: Activity,
    escaper: Escaper,
    /// Escaped bytes that have not been read yet.
    escaped: Bytes,
    read_at: Instant,
    is_flushed: bool,
    half_closed: Option<HalfClosed>,
    /// Runs once our side is closed while the client may still be uploading.
    discard_until: Option<Pin<Box<Sleep>>>,
}

struct HalfClosed {
    next_look: Pin<Box<Sleep>>,
    written_at: Instant,
}

impl<S> WatchedStream<S> {
    pub(crate) fn new(stream: S, activity: Activity) -> Self {
        Self {
            stream,
            activity,
            escaper: Escaper::default(),
            escaped: Bytes::new(),
            read_at: Instant::now(),
            is_flushed: true,
            half_closed: None,
            discard_until: None,
        }
    }

    /// Is ready when the reader may learn that the client sends no more.
    fn poll_end(&mut self, task: &mut Context<'_>) -> Poll<()> {
        let is_answered = self.is_flushed && self.activity.is_idle();
        let has_left = self.half_closed.is_none() && self.read_at.elapsed() > HALF_CLOSE_WITHIN;
        if is_answered || has_left {
            return Poll::Ready(());
        }
        // The first look waits too, since hyper reads on before it begins the request.
        let closed = self.half_closed.get_or_insert_with(|| HalfClosed {
            next_look: Box::pin(sleep(HALF_CLOSED_POLL_INTERVAL)),
            written_at: Instant::now(),
        });
        loop {
            ready!(closed.next_look.as_mut().poll(task));
            let is_waiting =
                self.activity.owes_answer() && closed.written_at.elapsed() < HALF_CLOSED_WAIT_MAX;
            if self.is_flushed && !is_waiting {
                return Poll::Ready(());
            }
            closed.next_look.as_mut().reset(Instant::now() + HALF_CLOSED_POLL_INTERVAL);
        }
    }

    fn note_write(&mut self) {
        self.is_flushed = false;
        if let Some(closed) = &mut self.half_closed {
            closed.written_at = Instant::now();
        }
    }
}

impl<S: AsyncRead + Unpin> WatchedStream<S> {
    /// Reads the rest of an upload. A socket that is closed with unread bytes is reset, and its client may then never
    /// see the answer (RFC 9112, 9.6).
    fn poll_discard(&mut self, task: &mut Context<'_>) -> Poll<()> {
        let deadline = self.discard_until.get_or_insert_with(|| Box::pin(sleep(DISCARD_TIME)));
        let mut buffer = [0; DISCARD_BUFFER];
        while deadline.as_mut().poll(task).is_pending() {
            let mut into = ReadBuf::new(&mut buffer);
            let outcome = ready!(Pin::new(&mut self.stream).poll_read(task, &mut into));
            if outcome.is_err() || into.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WatchedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.escaped.is_empty() {
            let before = into.filled().len();
            ready!(Pin::new(&mut self.stream).poll_read(task, into))?;
            let bytes = &into.filled()[before..];
            if bytes.is_empty() {
                return self.poll_end(task).map(Ok);
            }
            self.read_at = Instant::now();
            self.activity.note_read(bytes);
            let Some(escaped) = self.escaper.escape(bytes) else { return Poll::Ready(Ok(())) };
            self.escaped = escaped.into();
            into.set_filled(before);
        }
        let count = self.escaped.len().min(into.remaining());
        into.put_slice(&self.escaped.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for WatchedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.note_write();
        Pin::new(&mut self.stream).poll_write(task, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.note_write();
        Pin::new(&mut self.stream).poll_write_vectored(task, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(task);
        self.is_flushed = flushed.is_ready();
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Nothing is flushed after this.
        self.is_flushed = true;
        if self.discard_until.is_none() {
            ready!(Pin::new(&mut self.stream).poll_shutdown(task))?;
        }
        if !self.activity.state().has_unread_body {
            return Poll::Ready(Ok(()));
        }
        self.poll_discard(task).map(Ok)
    }
}
