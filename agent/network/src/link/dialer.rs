//! Opens the connections that libp2p's TCP transport cannot: through a proxy, counted, or as a WebSocket.
//!
//! With a proxy, a direct connection is tried too, since `HTTPS_PROXY` is often set on machines whose peers are next door.
//! TLS is not verified: Noise inside it proves both keys, so a proxy that inspects TLS learns and changes nothing.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::{self, BoxFuture, Either, FutureExt as _};
use groundswell_config::addresses::StreamAddress;
use groundswell_http::post::RequestError;
use groundswell_http::proxy::Proxy;
use groundswell_http::{Stream, tcp, tls};
use libp2p::core::Endpoint;
use libp2p::core::transport::{DialOpts, ListenerId, PortUse, TransportError, TransportEvent};
use libp2p::identity::Keypair;
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, Transport};
use libp2p_websocket as websocket;
use tokio::time::timeout;
use tokio_util::compat::{Compat, TokioAsyncReadCompatExt as _};

use super::meter::Meter;
use super::securing::{Connected, root_cause, secure};

/// How long the way that worked last, proxy or direct, is tried before the other is tried too.
const HEAD_START: Duration = Duration::from_secs(1);
/// How long each way may take, so that a silent one does not hide the other's error.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(9);
pub(super) const NEW_PORT: DialOpts = DialOpts { role: Endpoint::Dialer, port_use: PortUse::New };

/// Why one way to a peer has failed.
#[derive(Debug, thiserror::Error)]
enum AttemptError {
    #[error(transparent)]
    Tcp(#[from] io::Error),
    #[error(transparent)]
    Tunnel(#[from] RequestError),
    #[error("{0}: perhaps a captive portal answers, or a port without TLS")]
    Tls(#[from] tls::TlsError),
    #[error("the connection was closed before the handshake ended")]
    Closed,
    #[error(
        "no agent's WebSocket is there, but perhaps a captive portal, or a reverse proxy that does not pass `Upgrade` on ({cause})"
    )]
    NoWebSocket { cause: String },
    #[error("what answers is not an agent, but perhaps a captive portal or a web server")]
    NoAgent,
    #[error("no answer in time")]
    TimedOut,
}

/// Opens TCP and WebSocket connections. Clones share whether the proxy or the direct way worked last.
#[derive(Clone, Default)]
pub struct Dialer {
    proxy: Option<Arc<Proxy>>,
    pub(super) meter: Option<Meter>,
    proxy_goes_first: Arc<AtomicBool>,
}

impl Dialer {
    pub fn new(proxy: Option<Proxy>, meter: Option<Meter>) -> Self {
        Self { proxy: proxy.map(Arc::new), meter, proxy_goes_first: Arc::default() }
    }

    pub(crate) fn has_proxy(&self) -> bool {
        self.proxy.is_some()
    }

    /// Connects and authenticates. If a proxy applies, it races that against a direct connection.
    pub(super) async fn connect(&self, to: &StreamAddress, keypair: &Keypair) -> io::Result<Connected> {
        let Some(proxy) = self.proxy.as_deref().filter(|proxy| proxy.is_for(&to.host)) else {
            return self.connect_by(None, to, keypair).await.map_err(io::Error::other);
        };
        let attempt = |by_proxy: bool| async move {
            let connected = self.connect_by(by_proxy.then_some(proxy), to, keypair).await;
            let way = if by_proxy { format!("through {proxy}") } else { "directly".to_owned() };
            connected
                .inspect(|_| self.proxy_goes_first.store(by_proxy, Ordering::Relaxed))
                .map_err(|why| format!("{way}, {why}"))
        };
        let proxy_first = self.proxy_goes_first.load(Ordering::Relaxed);
        let mut first = pin!(attempt(proxy_first));
        let second = pin!(attempt(!proxy_first));
        let (outcome, remaining) = match timeout(HEAD_START, &mut first).await {
            Ok(outcome) => (outcome, Either::Left(second)),
            Err(_) => match future::select(first, second).await {
                Either::Left((outcome, second)) => (outcome, Either::Left(second)),
                Either::Right((outcome, first)) => (outcome, Either::Right(first)),
            },
        };
        let first_error = match outcome {
            Ok(connected) => return Ok(connected),
            Err(error) => error,
        };
        remaining.await.map_err(|second_error| {
            let mut errors = [first_error, second_error];
            errors.sort_unstable();
            io::Error::other(errors.join("; "))
        })
    }

    /// Makes one attempt: TCP, then the proxy's tunnel and TLS where they apply, then the handshake.
    async fn connect_by(
        &self,
        proxy: Option<&Proxy>,
        to: &StreamAddress,
        keypair: &Keypair,
    ) -> Result<Connected, AttemptError> {
        let connected = async {
            let (host, port) =
                proxy.map_or((to.host.trim_matches(['[', ']']), to.port), Proxy::host_and_port);
            let socket = tcp::connect(host, port).await?;
            socket.set_nodelay(true)?;
            let mut stream: Box<dyn Stream> = match &self.meter {
                Some(meter) => Box::new(meter.wrap(socket)),
                None => Box::new(socket),
            };
            if let Some(proxy) = proxy {
                stream = proxy.tunnel(stream, &to.host, to.port).await?;
            }
            if to.has_tls {
                stream = tls::wrap_unverified(stream, &to.host).await?;
            }
            handshake(stream, to, keypair).await.map_err(|error| explain_handshake(&root_cause(&error), to))
        };
        timeout(ATTEMPT_TIMEOUT, connected).await.unwrap_or(Err(AttemptError::TimedOut))
    }
}

/// Runs the WebSocket upgrade if the address has a path, then Noise and yamux, on an open stream.
async fn handshake(stream: Box<dyn Stream>, to: &StreamAddress, keypair: &Keypair) -> io::Result<Connected> {
    let host = to.host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
    let host = host.map_or_else(|_| Protocol::Dns(to.host.as_str().into()), Protocol::from);
    let address = Multiaddr::empty().with(host).with(Protocol::Tcp(to.port));
    let opened = OpenStreamTransport(Some(stream.compat()));
    let (transport, address) = match &to.path {
        Some(path) => {
            (secure(websocket::Config::new(opened), keypair), address.with(Protocol::Ws(path.into())))
        }
        None => (secure(opened, keypair), address),
    };
    let dialled = transport.map_err(io::Error::other)?.dial(address, NEW_PORT).map_err(io::Error::other)?;
    dialled.await
}

/// Explains a failed handshake to the operator. `cause` is the message of a library or of the system.
fn explain_handshake(cause: &str, to: &StreamAddress) -> AttemptError {
    let cause = cause.trim_end_matches('.');
    let lowercase = cause.to_lowercase();
    let was_closed = ["reset", "end of file", "eof", "pipe"].iter().any(|word| lowercase.contains(word));
    if was_closed {
        return AttemptError::Closed;
    }
    match &to.path {
        Some(_) => AttemptError::NoWebSocket { cause: cause.to_owned() },
        None => AttemptError::NoAgent,
    }
}

/// A transport whose one dial yields a stream that is open already.
struct OpenStreamTransport(Option<Compat<Box<dyn Stream>>>);

impl Transport for OpenStreamTransport {
    type Output = Compat<Box<dyn Stream>>;
    type Error = io::Error;
    type ListenerUpgrade = future::Pending<io::Result<Self::Output>>;
    type Dial = future::Ready<io::Result<Self::Output>>;

    fn listen_on(&mut self, _: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        Err(TransportError::MultiaddrNotSupported(address))
    }

    fn remove_listener(&mut self, _: ListenerId) -> bool {
        false
    }

    fn dial(&mut self, _: Multiaddr, _: DialOpts) -> Result<Self::Dial, TransportError<io::Error>> {
        Ok(future::ready(self.0.take().ok_or_else(|| io::Error::other("it redirects"))))
    }

    fn poll(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        Poll::Pending
    }
}

/// Takes the swarm's dials that need a [`Dialer`].
pub(super) struct DialerTransport {
    pub(super) dialer: Dialer,
    pub(super) keypair: Keypair,
}

impl Transport for DialerTransport {
    type Output = Connected;
    type Error = io::Error;
    type ListenerUpgrade = future::Pending<io::Result<Connected>>;
    type Dial = BoxFuture<'static, io::Result<Connected>>;

    fn listen_on(&mut self, _: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        Err(TransportError::MultiaddrNotSupported(address))
    }

    fn remove_listener(&mut self, _: ListenerId) -> bool {
        false
    }

    fn dial(&mut self, address: Multiaddr, _: DialOpts) -> Result<Self::Dial, TransportError<io::Error>> {
        let dialer = self.dialer.clone();
        let keypair = self.keypair.clone();
        let plain = address.iter().filter(|part| !matches!(part, Protocol::P2p(_))).collect();
        match StreamAddress::of(&plain)
            .filter(|to| to.path.is_some() || dialer.has_proxy() || dialer.meter.is_some())
        {
            Some(to) => Ok(async move { dialer.connect(&to, &keypair).await }.boxed()),
            None => Err(TransportError::MultiaddrNotSupported(address)),
        }
    }

    fn poll(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        Poll::Pending
    }
}
