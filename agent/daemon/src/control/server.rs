//! The control API server: accepts, limits and shuts down connections. The handlers are in `routes`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::backend::Backend;
use super::routes;
use super::socket::{self, SocketFile};

pub use super::socket::BindError;

/// Concurrent connections per listener; further ones wait in the backlog.
pub const CONNECTIONS_MAX: usize = 64;
/// How long a peer may take to send a request's head, and stay idle between two.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for in-flight responses to finish at shutdown.
const GRACE: Duration = Duration::from_secs(2);
/// Pause after a failed accept, usually caused by running out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A server that is bound but not yet serving.
pub struct Server {
    control: UnixListener,
    metrics: Option<TcpListener>,
    file: SocketFile,
}

impl Server {
    /// Binds `socket`, and `metrics` for `GET /metrics` only. Replaces a stale socket file; the new one has mode 0600
    /// before it is reachable. Changes nothing on error.
    pub async fn bind(socket: impl Into<PathBuf>, metrics: Option<SocketAddr>) -> Result<Self, BindError> {
        let socket = socket.into();
        // Before the socket, so that an error there leaves no file behind.
        let metrics = match metrics {
            Some(at) => Some(TcpListener::bind(at).await.map_err(|error| BindError::Metrics(at, error))?),
            None => None,
        };
        let (control, file) = socket::bind(&socket)?;
        Ok(Self { control, metrics, file })
    }

    /// Where metrics are served, if they are.
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.metrics.as_ref().and_then(|listener| listener.local_addr().ok())
    }

    /// Serves `backend` until `stop`. Then ends live streams, removes the socket file, and briefly waits for in-flight
    /// responses.
    pub async fn serve(self, backend: impl Backend, stop: CancellationToken) {
        let tasks = TaskTracker::new();
        if let Some(listener) = self.metrics {
            tasks.spawn(accept(listener, routes::metrics(backend.clone()), stop.clone(), tasks.clone()));
        }
        accept(self.control, routes::control(backend, stop.clone()), stop, tasks.clone()).await;
        // Release the path first, so that a new agent need not wait for in-flight responses.
        drop(self.file);
        tasks.close();
        let _ = tokio::time::timeout(GRACE, tasks.wait()).await;
    }
}

/// A Unix or TCP listener.
trait Listener {
    type Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static;
    fn accept(&self) -> impl Future<Output = std::io::Result<Self::Stream>> + Send;
}

impl Listener for UnixListener {
    type Stream = tokio::net::UnixStream;
    async fn accept(&self) -> std::io::Result<Self::Stream> {
        UnixListener::accept(self).await.map(|(stream, _)| stream)
    }
}

impl Listener for TcpListener {
    type Stream = tokio::net::TcpStream;
    async fn accept(&self) -> std::io::Result<Self::Stream> {
        let (stream, _) = TcpListener::accept(self).await?;
        groundswell_http::budget::end_when_unread(&stream, HEAD_TIMEOUT);
        Ok(stream)
    }
}

async fn accept(listener: impl Listener, router: Router, stop: CancellationToken, tasks: TaskTracker) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let taken = async {
            let permit =
                Arc::clone(&permits).acquire_owned().await.expect("BUG: the semaphore is never closed");
            (permit, listener.accept().await)
        };
        let (permit, accepted) = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            taken = taken => taken,
        };
        match accepted {
            Ok(stream) => {
                let serving = serve_connection(stream, router.clone(), stop.clone());
                tasks.spawn(async move {
                    serving.await;
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "The control API cannot accept a connection.");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Serves one connection until it closes, ignoring its errors.
async fn serve_connection(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    router: Router,
    stop: CancellationToken,
) {
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(64 * 1024)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router));
    let mut connection = std::pin::pin!(connection);
    tokio::select! {
        _ = connection.as_mut() => return,
        () = stop.cancelled() => connection.as_mut().graceful_shutdown(),
    }
    let _ = tokio::time::timeout(GRACE, connection).await;
}
