//! The connections to a service on one machine. All clients share them, and each carries one request at a time.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use groundswell_http::Stream;
use groundswell_http::connection::Connection;
use hyper::Version;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::table::{FINISH_WITHIN, Peer};
use super::tunnel::Dialer;
use crate::forwarded::connect_as_front;
use crate::upstream::{BUFFER_MAX, LenientStream, REUSE_WITHIN};

/// How long connecting may take while there is another instance to try. It allows for one lost packet.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// An older connection gets no further request. A front that ends cannot say so in a tunnel, and waits for this.
const AGE_MAX: Duration = Duration::from_secs(5);
const _: () = assert!(AGE_MAX.as_secs() * 10 <= FINISH_WITHIN.as_secs());
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

pub(super) enum Location {
    Local { address: SocketAddr, has_proxy: bool },
    Remote(Dialer),
}

pub(super) struct Instance {
    location: Location,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Unused connections with the time of their last use, the latest last.
    idle: Vec<(Link, Instant)>,
    is_swept: bool,
    /// Why the last attempt to connect has failed, and when to look again.
    failure: Option<(String, Instant)>,
}

/// A connection to an instance.
pub(super) struct Link {
    pub(super) connection: Connection,
    version: Version,
    opened_at: Instant,
}

impl Instance {
    pub(super) fn new(location: Location) -> Arc<Self> {
        Arc::new(Self { location, state: Mutex::default() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn peer(&self) -> Option<&Peer> {
        match &self.location {
            Location::Local { .. } => None,
            Location::Remote(dialer) => Some(&dialer.peer),
        }
    }

    pub(super) fn failure(&self) -> Option<String> {
        self.state().failure.as_ref().map(|(why, _)| why.clone())
    }

    /// Returns whether the last attempt to connect has succeeded. If not, it tries again now and then in the
    /// background, so that no client has to wait to find out.
    pub(super) fn check_reachable(self: &Arc<Self>) -> bool {
        let mut state = self.state();
        let Some((_, probe_at)) = &mut state.failure else { return true };
        let now = Instant::now();
        if now >= *probe_at {
            *probe_at = now + CONNECT_TIMEOUT + PROBE_INTERVAL;
            let instance = Arc::clone(self);
            tokio::spawn(async move { instance.connect(CONNECT_TIMEOUT).await.is_ok() });
        }
        false
    }

    pub(super) async fn connect(&self, patience: Duration) -> io::Result<Box<dyn Stream>> {
        let late = |_| Err(io::Error::other(format!("no connection came about within {patience:?}")));
        let outcome = timeout(patience, self.dial()).await.unwrap_or_else(late);
        let why = outcome.as_ref().err().map(ToString::to_string);
        self.state().failure = why.map(|why| (why, Instant::now() + PROBE_INTERVAL));
        outcome
    }

    async fn dial(&self) -> io::Result<Box<dyn Stream>> {
        let stream = match &self.location {
            Location::Remote(dialer) => return Box::pin(dialer.open()).await,
            Location::Local { address, has_proxy: true } => connect_as_front(*address).await?,
            Location::Local { address, has_proxy: false } => TcpStream::connect(*address).await?,
        };
        stream.set_nodelay(true)?;
        Ok(Box::new(LenientStream(stream)))
    }

    pub(super) async fn open(&self, version: Version, patience: Duration) -> io::Result<Link> {
        let stream = self.connect(patience).await?;
        let connection = match version {
            Version::HTTP_2 => Connection::http2(stream, BUFFER_MAX).await?,
            _ => Connection::http1(stream, BUFFER_MAX).await?,
        };
        Ok(Link { connection, version, opened_at: Instant::now() })
    }

    /// Returns once its machine has vanished, which closes no connection.
    pub(super) async fn until_gone(&self) -> io::Error {
        let Location::Remote(dialer) = &self.location else { return std::future::pending().await };
        dialer.until_gone().await;
        let why = "its machine no longer answers";
        self.state().failure = Some((why.to_owned(), Instant::now() + PROBE_INTERVAL));
        io::Error::other(why)
    }

    pub(super) fn take_idle(&self, version: Version) -> Option<Link> {
        let now = Instant::now();
        let mut state = self.state();
        let index = state.idle.iter().rposition(|(link, used_at)| {
            link.version == version && now - *used_at < REUSE_WITHIN && link.connection.is_ready()
        })?;
        Some(state.idle.remove(index).0)
    }

    /// Keeps a connection whose answer has ended for the next request.
    pub(super) fn put_back(self: &Arc<Self>, link: Link) {
        let now = Instant::now();
        if now - link.opened_at >= AGE_MAX || link.connection.is_closed() {
            return;
        }
        let mut state = self.state();
        state.idle.push((link, now));
        if !state.is_swept {
            state.is_swept = true;
            tokio::spawn(Arc::clone(self).sweep());
        }
    }

    /// Closes unused connections until none is left, since a service that ends waits for them.
    async fn sweep(self: Arc<Self>) {
        loop {
            sleep(REUSE_WITHIN / 2).await;
            let mut state = self.state();
            state.idle.retain(|(_, used_at)| used_at.elapsed() < REUSE_WITHIN);
            if state.idle.is_empty() {
                state.is_swept = false;
                return;
            }
        }
    }
}
