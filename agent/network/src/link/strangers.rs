//! The one exchange that a key outside the census may have: a join request and its answer.
//!
//! It runs between the handshake and the swarm, so no other protocol ever sees a stranger. A guest makes it on each of
//! its connections, which then go on to the swarm.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::{AsyncReadExt as _, AsyncWriteExt as _};
use groundswell_config::addresses::node_of;
use groundswell_http::budget::Budget;
use groundswell_protocol::identity::NodeId;
use libp2p::Multiaddr;
use libp2p::core::muxing::{StreamMuxerBox, StreamMuxerExt as _, SubstreamBox};
use libp2p::core::transport::{DialOpts, PortUse};
use libp2p::core::{ConnectedPoint, Endpoint, Transport as _};
use tokio::sync::watch;
use tokio::time::timeout;

use super::handshake_limit::network_of;
use super::identity::keypair;
use super::settings::ip_of;
use super::transport::{self, Connected, HANDSHAKE_TIMEOUT};

const MAGIC: [u8; 8] = *b"GSWJOIN1";
const REQUEST_BYTES_MAX: usize = 24 * 1024;
const ANSWER_BYTES_MAX: usize = 9 << 20;
/// For all answers on their way. Those with a large fleet's documents would otherwise add up.
const ANSWERS_BYTES_MAX: usize = 64 << 20;
/// For a request, and for a short answer.
const SHORT_TIMEOUT: Duration = Duration::from_secs(5);
/// For an answer with the fleet's documents.
const LONG_TIMEOUT: Duration = Duration::from_secs(120);
const WINDOW: Duration = Duration::from_secs(5);
/// Requests that are read in one window. A whole site may be behind one address.
const PER_ADDRESS_MAX: u32 = 50;
const PER_WINDOW_MAX: u32 = 250;

/// Gives the exchange its content.
pub trait JoinHandler: Send + Sync + 'static {
    /// `None` ends the connection without an answer.
    fn answer(&self, sender: NodeId, from: Option<IpAddr>, request: &[u8]) -> Option<Vec<u8>>;

    /// Whether this key may have a link, by an earlier request.
    fn is_guest(&self, node: &NodeId) -> bool;

    /// Tells which guests have a link now.
    fn set_linked_guests(&self, linked: &BTreeSet<NodeId>);

    /// The request that this node must make on every connection, if it is a guest.
    fn guest_request(&self) -> Option<Vec<u8>>;
}

/// Sees every connection before the swarm does.
pub(super) struct Screening {
    handler: Option<Arc<dyn JoinHandler>>,
    members: watch::Receiver<Option<Arc<BTreeSet<NodeId>>>>,
    rate: Mutex<Rate>,
    answers: Budget,
}

/// The connection ended because it had served its purpose.
#[derive(Debug, thiserror::Error)]
#[error("a join request ended")]
struct Answered;

impl Screening {
    pub(super) fn new(
        handler: Option<Arc<dyn JoinHandler>>,
        members: watch::Receiver<Option<Arc<BTreeSet<NodeId>>>>,
    ) -> Self {
        Self {
            handler,
            members,
            rate: Mutex::default(),
            answers: Budget::new(ANSWERS_BYTES_MAX, REQUEST_BYTES_MAX),
        }
    }

    pub(super) async fn screen(
        self: Arc<Self>,
        (peer, mut muxer): Connected,
        point: ConnectedPoint,
    ) -> io::Result<Connected> {
        if let (Some(handler), Some(node)) = (&self.handler, node_of(&peer)) {
            let is_member = self.members.borrow().as_ref().is_some_and(|members| members.contains(&node));
            if point.is_listener() && !is_member {
                self.hear(handler.as_ref(), node, ip_of(point.get_remote_address()), &mut muxer).await?;
            } else if point.is_dialer()
                && let Some(request) = handler.guest_request()
            {
                exchange(&mut muxer, &request).await?;
            }
        }
        Ok((peer, muxer))
    }

    /// `Ok` leaves the decision to the gate, which also reports strangers that made no request.
    async fn hear(
        &self,
        handler: &dyn JoinHandler,
        sender: NodeId,
        from: Option<IpAddr>,
        muxer: &mut StreamMuxerBox,
    ) -> io::Result<()> {
        let received = async {
            let mut stream = poll_fn(|context| muxer.poll_inbound_unpin(context)).await?;
            let request = drive(muxer, read(&mut stream, REQUEST_BYTES_MAX)).await?;
            io::Result::Ok((stream, request))
        };
        let Ok(Ok((mut stream, request))) = timeout(SHORT_TIMEOUT, received).await else { return Ok(()) };
        let is_allowed = self.rate().allow(from, Instant::now());
        // An empty answer asks for patience.
        let answer = if is_allowed { handler.answer(sender, from, &request) } else { Some(Vec::new()) };
        let mut share = self.answers.share();
        if let Some(answer) =
            answer.map(|answer| if share.try_grow(answer.len()) { answer } else { Vec::new() })
        {
            let limit = if answer.len() > REQUEST_BYTES_MAX { LONG_TIMEOUT } else { SHORT_TIMEOUT };
            let delivered = async {
                write(&mut stream, &answer).await?;
                // Closing the connection would discard what is still on its way.
                let _ = stream.read(&mut [0]).await;
                Ok(())
            };
            timeout(limit, drive(muxer, delivered)).await??;
        }
        if handler.is_guest(&sender) { Ok(()) } else { Err(io::Error::other(Answered)) }
    }

    fn rate(&self) -> MutexGuard<'_, Rate> {
        self.rate.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
struct Rate {
    since: Option<Instant>,
    counts: BTreeMap<Option<IpAddr>, u32>,
}

impl Rate {
    fn allow(&mut self, from: Option<IpAddr>, now: Instant) -> bool {
        if self.since.is_none_or(|since| now >= since + WINDOW) {
            *self = Self { since: Some(now), ..Self::default() };
        }
        if self.counts.values().sum::<u32>() >= PER_WINDOW_MAX {
            return false;
        }
        let count = self.counts.entry(from.map(network_of)).or_default();
        let is_allowed = *count < PER_ADDRESS_MAX;
        *count += u32::from(is_allowed);
        is_allowed
    }
}

/// Sends a request to whoever listens at `address`, over a connection of its own with the key of `seed`. Returns who
/// answered, and the answer: an empty one if that node hears too many.
pub async fn send_join_request(
    address: Multiaddr,
    seed: [u8; 32],
    request: &[u8],
) -> io::Result<(NodeId, Vec<u8>)> {
    let mut transport = transport::quic_or_tcp(&keypair(seed)).map_err(io::Error::other)?;
    let dialled = transport
        .dial(address, DialOpts { role: Endpoint::Dialer, port_use: PortUse::New })
        .map_err(io::Error::other)?;
    let (peer, mut muxer) = timeout(HANDSHAKE_TIMEOUT, dialled)
        .await
        .ok()
        .and_then(Result::ok)
        .ok_or_else(|| io::Error::other("no agent answers there"))?;
    let answer = exchange(&mut muxer, request)
        .await
        .map_err(|_| io::Error::other("it takes no join requests, and may be older than 0.2"))?;
    let _ = timeout(Duration::from_millis(200), muxer.close()).await;
    Ok((node_of(&peer).ok_or(io::ErrorKind::InvalidData)?, answer))
}

async fn exchange(muxer: &mut StreamMuxerBox, request: &[u8]) -> io::Result<Vec<u8>> {
    let exchanged = async {
        let mut stream = poll_fn(|context| muxer.poll_outbound_unpin(context)).await?;
        drive(muxer, async {
            write(&mut stream, request).await?;
            let answer = read(&mut stream, ANSWER_BYTES_MAX).await?;
            let _ = stream.close().await;
            Ok(answer)
        })
        .await
    };
    timeout(LONG_TIMEOUT, exchanged).await?
}

/// A stream makes progress only while its connection is polled.
async fn drive<T>(muxer: &mut StreamMuxerBox, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let mut work = std::pin::pin!(work);
    loop {
        tokio::select! {
            biased;
            done = &mut work => return done,
            event = poll_fn(|context| muxer.poll_unpin(context)) => drop(event?),
        }
    }
}

async fn write(stream: &mut SubstreamBox, bytes: &[u8]) -> io::Result<()> {
    let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
    stream.write_all(&[&MAGIC[..], &length.to_le_bytes()].concat()).await?;
    stream.write_all(bytes).await?;
    stream.flush().await
}

async fn read(stream: &mut SubstreamBox, most: usize) -> io::Result<Vec<u8>> {
    let mut head = [0; 12];
    stream.read_exact(&mut head).await?;
    let [magic @ .., a, b, c, d] = head;
    let length = u32::from_le_bytes([a, b, c, d]) as usize;
    if magic != MAGIC || length > most {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_cannot_use_up_the_rate_and_many_cannot_exceed_it() {
        let (mut rate, now) = (Rate::default(), Instant::now());
        let mut heard = |host: u8, at| {
            (0..1_000).map(|_| u32::from(rate.allow(Some([10, 0, 0, host].into()), at))).sum::<u32>()
        };
        assert_eq!(heard(0, now), PER_ADDRESS_MAX);
        assert_eq!((1..100).map(|host| heard(host, now)).sum::<u32>(), PER_WINDOW_MAX - PER_ADDRESS_MAX);
        assert_eq!(heard(0, now + WINDOW), PER_ADDRESS_MAX);
    }
}
