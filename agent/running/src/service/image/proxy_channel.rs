//! The socket between a container's wrapper and the proxy that has started it. It is the wrapper's standard input.
//!
//! The wrapper sends [`News`], and closes its side when the container has ended. The proxy closes its side to stop the
//! container.

use std::io::{self, Write};
use std::net::{Shutdown, SocketAddr};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;

use serde::{Deserialize, Serialize};

use super::setup::Serving;

/// A message to the proxy, sent as a line of JSON.
#[derive(Debug, Serialize, Deserialize)]
pub enum News {
    /// The container is not ready, for this reason.
    WaitsFor(String),
    /// The container is ready at these addresses, one for each of the proxy's ports.
    Listens(Vec<SocketAddr>),
}

/// The wrapper's end of the socket. It does nothing if the container has no proxy.
pub(super) struct ProxyChannel(Option<UnixStream>);

impl ProxyChannel {
    /// Takes the socket from standard input, if the container has ports behind a proxy.
    pub(super) fn inherited(serving: Option<&Serving>) -> io::Result<Self> {
        if serving.is_none_or(|serving| serving.proxied.is_empty()) {
            return Ok(Self(None));
        }
        let socket = io::stdin().as_fd().try_clone_to_owned()?;
        Ok(Self(Some(socket.into())))
    }

    pub(super) fn exists(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn send(&self, news: &News) {
        if let Some(mut socket) = self.0.as_ref()
            && let Ok(text) = serde_json::to_string(news)
        {
            // The proxy may have gone.
            let _ = writeln!(socket, "{text}");
        }
    }

    /// Tells the proxy that the container has ended.
    pub(super) fn hang_up(&self) {
        if let Some(socket) = &self.0 {
            let _ = socket.shutdown(Shutdown::Write);
        }
    }

    /// Waits until the proxy closes its side. Without a proxy it never returns.
    pub(super) async fn closed(&self) {
        let Some(mut socket) = self.0.as_ref().and_then(|socket| socket.try_clone().ok()) else {
            return std::future::pending().await;
        };
        let (done, ended) = tokio::sync::oneshot::channel();
        // A plain thread, since the runtime would wait for one of its own when it ends.
        std::thread::spawn(move || done.send(io::copy(&mut socket, &mut io::sink())));
        let _ = ended.await;
    }
}
