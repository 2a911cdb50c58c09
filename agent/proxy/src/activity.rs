//! Tracks whether a client's connection has a request under way, is receiving the head of one, or is idle.
//! `connections` bases its timeouts on that.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::upstream::BUFFER_MAX;

/// How much of the buffer for heads a connection keeps between requests.
const HEAD_CAPACITY_KEPT: usize = 1 << 10;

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
        let state = State { requests: 0, idle_since: Instant::now(), head: Vec::new(), head_began: None };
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

/// An HTTP/1 client's stream, which notes what comes between two requests.
pub(crate) struct WatchedStream(pub(crate) TcpStream, pub(crate) Activity);

impl AsyncRead for WatchedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        ready!(Pin::new(&mut self.0).poll_read(task, into))?;
        self.1.note_read(&into.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for WatchedStream {
    fn poll_write(mut self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(task, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(task, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(task)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(task)
    }
}
