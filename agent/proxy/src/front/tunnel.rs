//! A connection from one front, through another, to a service on that one's machine.
//!
//! After the handshake the caller sends the service's name, behind its length in two bytes, big-endian. The other
//! connects to the service, and answers with one byte. After [`OPEN`], all else passes unread.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use groundswell_http::Stream;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;

use super::table::Peer;
use super::tls;
use crate::upstream::LenientStream;

pub(super) const OPEN: u8 = 0;
/// The table does not let the caller reach such a service.
pub(super) const NOT_ALLOWED: u8 = 1;
pub(super) const NOT_SERVING: u8 = 2;
const NAME_MAX: usize = 1_024;
/// Each of a machine's addresses has this head start on the next.
const HEAD_START: Duration = Duration::from_millis(150);
/// A machine that takes nothing and acknowledges nothing for this long is gone.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// How often a machine that owes an answer is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// It allows for two lost packets.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);

/// Opens tunnels to one service on one machine.
pub(super) struct Dialer {
    pub(super) peer: Peer,
    service: String,
    tls: TlsConnector,
    /// The index of the address that has worked last.
    preferred: AtomicUsize,
    /// When the machine was last checked, and whether it was gone. All waiting requests share one check.
    last_check: Mutex<Option<(Instant, bool)>>,
}

impl Dialer {
    pub(super) fn new(peer: Peer, service: &str, tls: Arc<ClientConfig>) -> Self {
        Self {
            peer,
            service: service.to_owned(),
            tls: tls.into(),
            preferred: AtomicUsize::new(0),
            last_check: Mutex::new(None),
        }
    }

    pub(super) async fn open(&self) -> io::Result<Box<dyn Stream>> {
        let mut stream = self.reach().await?;
        let length = u16::try_from(self.service.len()).map_err(io::Error::other)?;
        let request = [length.to_be_bytes().as_slice(), self.service.as_bytes()].concat();
        stream.write_all(&request).await?;
        stream.flush().await?;
        match stream.read_u8().await? {
            OPEN => Ok(stream),
            NOT_ALLOWED => {
                Err(io::Error::other(format!("it does not offer {} to this ingress", self.service)))
            }
            _ => Err(io::Error::other(format!("{} takes no connections there", self.service))),
        }
    }

    /// Returns once the machine no longer reacts to a new connection, which its kernel does however slow the program is.
    ///
    /// A shorter [`SILENCE_MAX`] would also cut an upload that the program is slow to read.
    pub(super) async fn until_gone(&self) {
        loop {
            sleep(CHECK_INTERVAL).await;
            // Boxed, since the future of every request would have its size.
            if Box::pin(self.is_gone()).await {
                return;
            }
        }
    }

    async fn is_gone(&self) -> bool {
        let mut last_check = self.last_check.lock().await;
        if let Some((at, is_gone)) = *last_check
            && at.elapsed() < CHECK_INTERVAL
        {
            return is_gone;
        }
        let Some(&address) = self.peer.addresses.get(self.preferred.load(Ordering::Relaxed)) else {
            return false;
        };
        let is_gone = match timeout(CHECK_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(_)) => false,
            // A refusal comes from a machine that is there, and a lack of files says nothing about it.
            Ok(Err(error)) => {
                matches!(error.kind(), io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable)
            }
            Err(_) => true,
        };
        *last_check = Some((Instant::now(), is_gone));
        is_gone
    }

    /// Returns a connection to the first address at which the right front answers.
    async fn reach(&self) -> io::Result<Box<dyn Stream>> {
        let preferred = self.preferred.load(Ordering::Relaxed);
        let mut attempts = FuturesUnordered::new();
        let mut delay = Duration::ZERO;
        for index in (preferred..self.peer.addresses.len()).chain(0..preferred) {
            attempts.push(async move {
                // Even a sleep of no time lasts until the timer's next tick.
                if !delay.is_zero() {
                    sleep(delay).await;
                }
                (index, self.shake_hands(self.peer.addresses[index]).await)
            });
            delay += HEAD_START;
        }

        let mut why = None;
        while let Some((index, outcome)) = attempts.next().await {
            match outcome {
                Ok(stream) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok(stream);
                }
                Err(error) => why = why.or(Some(format!("{}: {error}", self.peer.addresses[index]))),
            }
        }
        Err(io::Error::other(why.unwrap_or_else(|| "it has no address".to_owned())))
    }

    async fn shake_hands(&self, address: SocketAddr) -> io::Result<Box<dyn Stream>> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        keep_alive(&stream)?;
        SockRef::from(&stream).set_tcp_user_timeout(Some(SILENCE_MAX))?;
        let name = ServerName::IpAddress(address.ip().into());
        let stream = self.tls.connect(name, LenientStream(stream)).await?;
        if tls::peer_key(stream.get_ref().1) != Some(self.peer.key) {
            return Err(io::Error::other("an ingress with another key answers there"));
        }
        Ok(Box::new(stream))
    }
}

/// Has the kernel find out when the other end of a quiet connection is gone.
pub(super) fn keep_alive(stream: &TcpStream) -> io::Result<()> {
    let probes =
        TcpKeepalive::new().with_time(SILENCE_MAX - KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL);
    SockRef::from(stream).set_tcp_keepalive(&probes)
}

/// Reads which service a caller wants.
pub(super) async fn read_service(stream: &mut impl Stream) -> io::Result<String> {
    let length = usize::from(stream.read_u16().await?);
    if length > NAME_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut name = vec![0; length];
    stream.read_exact(&mut name).await?;
    String::from_utf8(name).map_err(io::Error::other)
}

pub(super) async fn reply(stream: &mut impl Stream, verdict: u8) -> io::Result<()> {
    stream.write_u8(verdict).await?;
    stream.flush().await
}
