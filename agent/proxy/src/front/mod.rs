//! `swell front`: the one process of a machine that has ports 80 and 443. It knows nothing of the fleet but its
//! [`table::Table`].
//!
//! A request goes from `clients::serve` to `Client::answer` in `answering`, and by `passing::send` to an instance. An
//! instance on another machine is reached through a tunnel, which that machine's front relays unread. So a machine
//! declines before any of a request is sent, and a request cannot take a second hop.
//!
//! | module | job |
//! |---|---|
//! | [`table`] | what the agent and the front tell each other |
//! | `shared` | the table in force, and what else all connections share |
//! | `limits`, `quota` | how much it takes on, and for how long; how much of that for one client or name |
//! | `clients` | accepts connections, and lets them go without losing a request |
//! | `answering` | one request: its service, its headers, and the front's own answers |
//! | `passing` | which instance gets a request, and which one next |
//! | `instance` | the connections to one instance |
//! | `tunnel` | a connection from one front through another |
//! | `tls` | certificates for clients, and bare keys between fronts |

mod answering;
mod clients;
mod instance;
mod limits;
mod passing;
mod quota;
mod shared;
pub mod table;
#[cfg(test)]
mod tests;
mod tls;
mod tunnel;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use listenfd::ListenFd;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::net::{TcpListener, UnixListener};
use tokio::signal::unix::{SignalKind, signal};

use self::shared::Front;
use self::table::{HTTPS_SOCKET, Question};
use crate::control;
use crate::forwarded::Scheme;

/// The pause after a failed accept, for which usually no file descriptor was left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Serves the inherited sockets by the table in `file`, until SIGTERM comes.
pub fn run(file: &Path) -> io::Result<()> {
    let names =
        std::env::var("LISTEN_FDNAMES").map_err(|_| io::Error::other("only the agent starts an ingress"))?;
    let mut inherited = ListenFd::from_env();
    let mut sockets = Vec::new();
    for (index, name) in names.split(':').enumerate() {
        let socket =
            inherited.take_tcp_listener(index)?.ok_or_else(|| io::Error::other("a socket is missing"))?;
        let scheme = if name.starts_with(HTTPS_SOCKET) { Scheme::Https } else { Scheme::Http };
        sockets.push((socket, scheme));
    }

    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        let control = control::listen()?;
        let front = start(file, sockets, limits::capacity())?;
        tokio::spawn(answer_agent(Arc::clone(&front), control));
        terminate.recv().await;
        front.finish().await;
        Ok(())
    })
}

/// Reads the table, and only then lets clients in. Without one it would take them from a predecessor that can serve.
fn start(
    file: &Path,
    sockets: Vec<(std::net::TcpListener, Scheme)>,
    capacity: usize,
) -> io::Result<Arc<Front>> {
    let Some((secure, _)) = sockets.iter().find(|(_, scheme)| *scheme == Scheme::Https) else {
        return Err(io::Error::other("an ingress needs a socket for HTTPS"));
    };
    let front = Arc::new(Front::new(file, secure.local_addr()?.port(), capacity)?);
    for (socket, scheme) in sockets {
        socket.set_nonblocking(true)?;
        clients::accept(Arc::clone(&front), TcpListener::from_std(socket)?, scheme);
    }
    Ok(front)
}

async fn answer_agent(front: Arc<Front>, listener: UnixListener) {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let make_report = |question: Question| {
            if question.has_successor {
                front.relieve();
            }
            front.refresh()
        };
        // The agent asks again.
        let _ = control::answer(stream, make_report).await;
    }
}
