//! The exchanges that a key outside the census may have: a join request, or a device's check-in.
//!
//! They run between the handshake and the swarm, so no other protocol ever sees a stranger. A guest, whose token allows
//! it a link, makes its request on each of its connections, which then go on to the swarm.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{AsyncReadExt as _, AsyncWriteExt as _};
use groundswell_config::addresses::{StreamAddress, node_of};
use groundswell_http::budget::Budget;
use groundswell_protocol::identity::NodeId;
use libp2p::Multiaddr;
use libp2p::core::muxing::{StreamMuxerBox, StreamMuxerExt as _, SubstreamBox};
use libp2p::core::{ConnectedPoint, Transport as _};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use super::check_ins::{self, CheckIn, Reply};
use super::dialer::{Dialer, NEW_PORT};
use super::exchange::{self, Kind, drive, read, write};
use super::handshake_limit::network_of;
use super::identity::keypair;
use super::securing::Connected;
use super::settings::ip_of;
use super::transport::{self, HANDSHAKE_TIMEOUT};

const JOIN: Kind = *b"GSWJOIN1";
pub(crate) const REQUEST_BYTES_MAX: usize = 24 * 1024;
/// How much memory all answers on their way may take. Those with a large fleet's documents would otherwise add up.
const ANSWERS_BYTES_MAX: usize = 64 << 20;
/// How long a request, or a short answer, may take.
const SHORT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a device's frame and the core's answer to it may take.
const CHECK_IN_TIMEOUT: Duration = Duration::from_secs(20);
/// How long an answer with the fleet's documents may take.
const LONG_TIMEOUT: Duration = Duration::from_secs(120);
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);
/// The period over which join requests are counted.
const WINDOW: Duration = Duration::from_secs(5);
/// Requests that are read in one window. A whole site may be behind one address, so this is twice the pace that a crowd
/// of waiting machines is asked to keep.
const PER_ADDRESS_MAX: u32 = 1_000;
const PER_WINDOW_MAX: u32 = 2_000;

/// Decides on join requests. The link only carries their bytes.
pub trait JoinHandler: Send + Sync + 'static {
    /// Returns the answer to a request. `None` ends the connection without an answer.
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
    limiter: Mutex<RateLimiter>,
    answers: Budget,
    check_ins: mpsc::Sender<CheckIn>,
    is_device: bool,
}

/// The connection ended because it had served its purpose.
#[derive(Debug, thiserror::Error)]
#[error("a join request or a check-in ended")]
struct Answered;

impl Screening {
    pub(super) fn new(
        handler: Option<Arc<dyn JoinHandler>>,
        members: watch::Receiver<Option<Arc<BTreeSet<NodeId>>>>,
        check_ins: mpsc::Sender<CheckIn>,
        is_device: bool,
    ) -> Self {
        Self {
            check_ins,
            is_device,
            handler,
            members,
            limiter: Mutex::default(),
            answers: Budget::new(ANSWERS_BYTES_MAX, REQUEST_BYTES_MAX),
        }
    }

    /// Serves a stranger that has connected, or makes this guest's request on a connection that it opened. `Ok` hands
    /// the connection on to the swarm.
    pub(super) async fn screen(
        self: Arc<Self>,
        (peer, mut muxer): Connected,
        point: ConnectedPoint,
    ) -> io::Result<Connected> {
        if let (Some(handler), Some(node)) = (&self.handler, node_of(&peer)) {
            if point.is_listener() && !self.is_member(&node) {
                self.serve_stranger(handler.as_ref(), node, ip_of(point.get_remote_address()), &mut muxer)
                    .await?;
            } else if point.is_dialer()
                && let Some(request) = handler.guest_request()
            {
                ask_to_join(&mut muxer, &request).await?;
            }
        }
        Ok((peer, muxer))
    }

    /// Reads and answers a stranger's one request. `Ok` leaves the decision to the gate, which also reports strangers
    /// that want a link.
    async fn serve_stranger(
        &self,
        handler: &dyn JoinHandler,
        sender: NodeId,
        from: Option<IpAddr>,
        muxer: &mut StreamMuxerBox,
    ) -> io::Result<()> {
        let received = async {
            let mut stream = poll_fn(|context| muxer.poll_inbound_unpin(context)).await?;
            let request =
                drive(muxer, read(&mut stream, &[JOIN, check_ins::KIND], REQUEST_BYTES_MAX)).await?;
            io::Result::Ok((stream, request))
        };
        let (mut stream, (kind, request)) = match timeout(SHORT_TIMEOUT, received).await {
            Ok(Ok(received)) => received,
            // A member that asks at several addresses hangs up on the slower ones, and its key there is a temporary one.
            Ok(Err(error)) if error.kind() != io::ErrorKind::InvalidData => return Err(error),
            _ => return Ok(()),
        };
        if kind == check_ins::KIND {
            let device = check_ins::signer(&request, &sender).ok_or(io::ErrorKind::InvalidData)?;
            let reply =
                timeout(CHECK_IN_TIMEOUT, drive(muxer, self.answer_check_in(device, &mut stream))).await??;
            self.deliver(muxer, &mut stream, kind, reply.encode()).await?;
            return Err(io::Error::other(Answered));
        }
        let is_allowed = self.limiter.lock().allow(from, Instant::now());
        // An empty answer asks for patience.
        let answer = if is_allowed { handler.answer(sender, from, &request) } else { Some(Vec::new()) };
        if let Some(answer) = answer {
            self.deliver(muxer, &mut stream, kind, answer).await?;
        }
        if handler.is_guest(&sender) { Ok(()) } else { Err(io::Error::other(Answered)) }
    }

    /// Reads an enrolled device's frame, and waits for the driver's answer to it.
    async fn answer_check_in(&self, device: NodeId, stream: &mut SubstreamBox) -> io::Result<Reply> {
        if !self.is_member(&device) {
            return Ok(Reply::NotEnrolled);
        }
        let (_, frame) = read(stream, &[check_ins::KIND], check_ins::FRAME_BYTES_MAX).await?;
        let (answer, answered) = oneshot::channel();
        // With a full queue the answer is dropped.
        let _ = self.check_ins.try_send(CheckIn { device, frame, answer });
        Ok(match answered.await {
            Ok(frame) if self.is_device => Reply::FromDevice(frame),
            Ok(frame) => Reply::FromHub(frame),
            Err(_) => Reply::Busy,
        })
    }

    /// Writes an answer and waits for the peer to end the stream. Beyond the memory budget it sends an empty one:
    /// "busy".
    async fn deliver(
        &self,
        muxer: &mut StreamMuxerBox,
        stream: &mut SubstreamBox,
        kind: Kind,
        answer: Vec<u8>,
    ) -> io::Result<()> {
        let mut share = self.answers.share();
        let answer = if share.try_grow(answer.len()) { answer } else { Vec::new() };
        let limit = if answer.len() > REQUEST_BYTES_MAX { LONG_TIMEOUT } else { SHORT_TIMEOUT };
        let delivered = async {
            write(stream, kind, &[&answer]).await?;
            // Closing the connection would discard what is still on its way.
            let _ =
                futures::io::copy(stream.take(check_ins::FRAME_BYTES_MAX as u64), &mut futures::io::sink())
                    .await;
            Ok(())
        };
        timeout(limit, drive(muxer, delivered)).await?
    }

    fn is_member(&self, node: &NodeId) -> bool {
        self.members.borrow().as_ref().is_some_and(|members| members.contains(node))
    }
}

/// Counts the join requests of the current [`WINDOW`] by source address.
#[derive(Default)]
struct RateLimiter {
    since: Option<Instant>,
    total: u32,
    counts: BTreeMap<Option<IpAddr>, u32>,
}

impl RateLimiter {
    /// Returns whether another request may be answered, and counts it if so.
    fn allow(&mut self, from: Option<IpAddr>, now: Instant) -> bool {
        if self.since.is_none_or(|since| now >= since + WINDOW) {
            *self = Self { since: Some(now), ..Self::default() };
        }
        if self.total >= PER_WINDOW_MAX {
            return false;
        }
        let count = self.counts.entry(from.map(network_of)).or_default();
        if *count >= PER_ADDRESS_MAX {
            return false;
        }
        *count += 1;
        self.total += 1;
        true
    }
}

/// Sends a request to whoever listens at `address`, over a connection of its own with the key of `seed`. Returns who
/// answered, and the answer: an empty one if that node hears too many. The error is `Unsupported` if an agent is there,
/// but gives no answer.
pub async fn send_join_request(
    dialer: &Dialer,
    address: Multiaddr,
    seed: [u8; 32],
    request: &[u8],
) -> io::Result<(NodeId, Vec<u8>)> {
    let (peer, mut muxer) = connect(dialer, address, seed).await?;
    let answer = ask_to_join(&mut muxer, request).await.map_err(|_| {
        io::Error::new(
            io::ErrorKind::Unsupported,
            "it gives no answer, and may be overloaded or older than 0.2",
        )
    })?;
    let _ = timeout(CLOSE_TIMEOUT, muxer.close()).await;
    Ok((node_of(&peer).ok_or(io::ErrorKind::InvalidData)?, answer))
}

/// Opens a connection outside the swarm, with the key of `seed`.
async fn connect(dialer: &Dialer, address: Multiaddr, seed: [u8; 32]) -> io::Result<Connected> {
    if let Some(to) = StreamAddress::of(&address) {
        let connected = dialer.connect(&to, &keypair(seed)).await;
        return connected.map_err(|why| io::Error::other(format!("no agent answers there: {why}")));
    }
    let mut transport = transport::quic_or_tcp(&keypair(seed)).map_err(io::Error::other)?;
    let dial = transport.dial(address, NEW_PORT).map_err(io::Error::other)?;
    match timeout(HANDSHAKE_TIMEOUT, dial).await {
        Ok(Ok(connected)) => Ok(connected),
        _ => Err(io::Error::other("no agent answers there")),
    }
}

async fn ask_to_join(muxer: &mut StreamMuxerBox, request: &[u8]) -> io::Result<Vec<u8>> {
    let asked = async {
        let (answer, mut stream) = exchange::ask(muxer, JOIN, &[request]).await?;
        let _ = drive(muxer, stream.close()).await;
        Ok(answer)
    };
    timeout(LONG_TIMEOUT, asked).await?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link::{Link, LinkSettings};

    struct Echo;

    impl JoinHandler for Echo {
        fn answer(&self, _: NodeId, _: Option<IpAddr>, request: &[u8]) -> Option<Vec<u8>> {
            Some(request.to_vec())
        }

        fn is_guest(&self, _: &NodeId) -> bool {
            false
        }

        fn set_linked_guests(&self, _: &BTreeSet<NodeId>) {}

        fn guest_request(&self) -> Option<Vec<u8>> {
            None
        }
    }

    #[tokio::test]
    async fn a_caller_that_hangs_up_before_its_request_is_not_reported_as_a_stranger() {
        let mut settings = LinkSettings::new([1; 32], "0123456789abcdef");
        settings.listen = vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()];
        settings.join_handler = Some(Arc::new(Echo));
        let (link, _events, _pieces) = Link::start(settings).await.unwrap();
        let address: Multiaddr = link.own_addresses()[0].parse().unwrap();

        let dialer = Dialer::default();
        let (_, muxer) = connect(&dialer, address.clone(), [2; 32]).await.unwrap();
        muxer.close().await.unwrap();
        let (_, answer) = send_join_request(&dialer, address, [3; 32], b"hello").await.unwrap();
        assert_eq!(answer, b"hello");
        assert_eq!(link.traffic().peers_refused, 0);
    }

    #[test]
    fn one_address_cannot_use_up_the_rate_and_many_cannot_exceed_it() {
        let mut limiter = RateLimiter::default();
        let now = Instant::now();
        let mut heard = |host: u8, at| {
            (0..PER_WINDOW_MAX)
                .map(|_| u32::from(limiter.allow(Some([10, 0, 0, host].into()), at)))
                .sum::<u32>()
        };
        assert_eq!(heard(0, now), PER_ADDRESS_MAX);
        assert_eq!((1..100).map(|host| heard(host, now)).sum::<u32>(), PER_WINDOW_MAX - PER_ADDRESS_MAX);
        assert_eq!(heard(0, now + WINDOW), PER_ADDRESS_MAX);
    }
}
