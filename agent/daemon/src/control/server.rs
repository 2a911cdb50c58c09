//! The control API server: its listeners and their limits. The handlers are in `routes`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use groundswell_http::server::{Handler, Limits, serve};
use tokio::net::{TcpListener, UnixListener};
use tokio_util::sync::CancellationToken;

use super::backend::Backend;
use super::routes;
use super::socket::{self, SocketFile};

pub use super::socket::BindError;

/// How many connections a listener serves at once. Further ones wait in the backlog.
pub const CONNECTIONS_MAX: usize = 64;
const LIMITS: Limits = Limits {
    connections: CONNECTIONS_MAX,
    buffer: 64 << 10,
    head_time: Duration::from_secs(30),
    unread_time: Some(Duration::from_secs(30)),
};

/// A server that is bound but not yet serving.
pub struct Server {
    control: UnixListener,
    metrics: Option<TcpListener>,
    file: SocketFile,
}

impl Server {
    /// Binds `socket`, and `metrics` for Prometheus only. Replaces a stale socket file; the new one has mode 0600
    /// before it is reachable. Changes nothing on error.
    pub async fn bind(socket: impl Into<PathBuf>, metrics: Option<SocketAddr>) -> Result<Self, BindError> {
        let socket = socket.into();
        // This is bound before the socket, so that an error there leaves no file behind.
        let metrics = match metrics {
            Some(at) => Some(TcpListener::bind(at).await.map_err(|error| BindError::Metrics(at, error))?),
            None => None,
        };
        let (control, file) = socket::bind(&socket)?;
        Ok(Self { control, metrics, file })
    }

    /// Returns where metrics are served, if they are.
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.metrics.as_ref().and_then(|listener| listener.local_addr().ok())
    }

    /// Serves `backend` until `stop`. Then ends live streams, removes the socket file, and briefly waits for in-flight
    /// responses.
    pub async fn serve(self, backend: Arc<dyn Backend>, stop: CancellationToken) {
        let control = Handler::of_router(routes::control(Arc::clone(&backend), stop.clone()));
        let metrics = async {
            if let Some(listener) = self.metrics {
                serve(listener, LIMITS, Handler::of_router(routes::metrics(backend)), stop.clone()).await;
            }
        };

        // The file is removed at once, so that a new agent need not wait for in-flight responses.
        let release_path = async {
            stop.cancelled().await;
            drop(self.file);
        };
        tokio::join!(serve(self.control, LIMITS, control, stop.clone()), metrics, release_path);
    }
}
