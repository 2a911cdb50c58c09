//! The far end of `--agent ssh://`: connects each stream of a session to the agent's socket.

use std::future::poll_fn;
use std::io;
use std::path::Path;

use groundswell_api::Client;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::compat::{FuturesAsyncReadCompatExt, TokioAsyncReadCompatExt};

/// Serves until the near end closes `pipes`.
pub async fn serve(pipes: impl AsyncRead + AsyncWrite + Unpin, socket: &Path) {
    let mut session = yamux::Connection::new(pipes.compat(), yamux::Config::default(), yamux::Mode::Server);
    while let Some(Ok(stream)) = poll_fn(|context| session.poll_next_inbound(context)).await {
        let socket = socket.to_owned();
        tokio::spawn(async move {
            let mut agent = Client::open(&socket).await.map_err(io::Error::other)?;
            tokio::io::copy_bidirectional(&mut stream.compat(), &mut agent).await
        });
    }
}
