//! The flag server's socket, thread and limits. It has a thread of its own, so that rollouts delay no answer. The
//! requests themselves are answered in `ofrep`.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use groundswell_http::budget::Budget;
use groundswell_http::server::{self, Handler, Limits};
use rustix::process::{Resource, getrlimit};
use tokio_util::sync::CancellationToken;

use super::Flags;
use super::ofrep::{self, TRANSFER_TIMEOUT};

/// The address of flagd, where OpenFeature's providers look by default.
pub const USUAL_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8016);
const BIND_PAUSE: Duration = Duration::from_secs(2);
const HEAD_MAX: usize = 16 * 1024;
/// The memory for all bodies and answers together, beyond the first [`UNCOUNTED_BYTES`] of each.
const MEMORY_MAX: usize = 64 << 20;
const UNCOUNTED_BYTES: usize = 8 * 1024;
/// How long an idle connection stays open: longer than the pools of HTTP clients keep one.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
const CONNECTIONS_MAX: u64 = 8_192;
const BACKLOG: i32 = 4_096;

pub fn bind(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    let socket = socket2::Socket::new(socket2::Domain::for_address(address), socket2::Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    // Many workers of a service start at once.
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Starts the server's thread. Connections queue until `ready` ends, so that none is told of a flag's absence while the
/// agent starts.
pub fn start(
    listener: std::net::TcpListener,
    flags: Arc<Flags>,
    ready: impl Future<Output = ()> + Send + 'static,
    stop: CancellationToken,
) -> io::Result<()> {
    let address = listener.local_addr()?;
    flags.listen.get_or_init(|| address);

    let budget = Budget::new(MEMORY_MAX, UNCOUNTED_BYTES);
    let handler = Handler::new(move |request| {
        let flags = Arc::clone(&flags);
        let budget = budget.clone();
        async move { ofrep::handle(&flags, &budget, request).await }
    });
    let serve = async move {
        stop.run_until_cancelled(ready).await;
        server::serve(tokio::net::TcpListener::from_std(listener)?, limits(), handler, stop).await;
        Ok(())
    };

    std::thread::Builder::new().name("flags".to_owned()).spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        if let Err(error) = runtime.and_then(|runtime| runtime.block_on(serve)) {
            tracing::error!("Flags are not answered: {error}.");
        }
    })?;
    Ok(())
}

/// Starts the server at the usual address once the machine has flags. It is for an `agent.toml` that names no address.
pub async fn start_when_needed(
    flags: Arc<Flags>,
    ready: impl Future<Output = ()> + Send + 'static,
    stop: CancellationToken,
) {
    flags.until_any().await;
    let listener = loop {
        match bind(USUAL_ADDRESS) {
            Ok(listener) => break listener,
            // The status of the component says so.
            Err(_) => tokio::time::sleep(BIND_PAUSE).await,
        }
    };
    if let Err(error) = start(listener, flags, ready, stop) {
        tracing::error!("Flags are not answered: {error}.");
    }
}

fn limits() -> Limits {
    // The other half of the descriptors is for rollouts.
    let connections = match getrlimit(Resource::Nofile).current {
        Some(descriptors) => CONNECTIONS_MAX.min(descriptors / 2),
        None => CONNECTIONS_MAX,
    };
    let connections = usize::try_from(connections).unwrap_or(1);
    Limits { connections, buffer: HEAD_MAX, head_time: IDLE_TIMEOUT, unread_time: Some(TRANSFER_TIMEOUT) }
}
