//! The peer exchange protocol, `/groundswell/peers/1`: asks a linked peer for other nodes' addresses.
//!
//! Opening the stream is the request. After the greeting comes a four-byte big-endian length (1 to
//! [`ANSWER_BYTES_MAX`]) and the list in the core's codec; then the stream ends. The address book treats the answer as
//! unverified hints.
//!
//! `/groundswell/lookup/1` asks for certain nodes: after the greeting the asker sends their number as one byte, and their
//! keys. The answer is the same.
//!
//! `query_schedule` and `lookups` decide whom to ask and when; `swarm/peer_exchange` decides what to share and accept.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use futures::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, StreamExt as _};
use groundswell_config::addresses::node_of;
use groundswell_protocol::identity::{NodeId, PublicKey};
use groundswell_protocol::wire::codec;
use libp2p::{Stream, StreamProtocol};
use libp2p_stream::{Control, IncomingStreams};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;
use wincode::{SchemaRead, SchemaWrite};

use super::settings::ADDRESSES_MAX;
use super::streams;

pub(super) const PROTOCOL: StreamProtocol = StreamProtocol::new("/groundswell/peers/1");
pub(super) const LOOKUP: StreamProtocol = StreamProtocol::new("/groundswell/lookup/1");
pub(super) const ANSWER_NODES_MAX: usize = 32;
/// Longest answer, bytes: 32 nodes with four addresses of 80 bytes.
const ANSWER_BYTES_MAX: usize = 16 * 1024;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// One peer is answered at most this often.
pub(super) const ANSWER_PAUSE: Duration = Duration::from_millis(200);
/// Answers in flight over all peers.
const ANSWERS_MAX: usize = 64;

/// Which of the two protocols a stream speaks.
#[derive(Clone, Copy)]
pub(super) enum QueryKind {
    /// The peer asks for any nodes, by [`PROTOCOL`].
    Any,
    /// The peer names the nodes, by [`LOOKUP`].
    Lookup,
}

/// A node's addresses as reported by a peer.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub(super) struct NodeAddresses {
    pub(super) node: NodeId,
    /// Its addresses in their binary form, at most [`ADDRESSES_MAX`].
    pub(super) addresses: Vec<Vec<u8>>,
}

/// A message from a peer exchange stream to the swarm task.
pub(super) enum PeerExchangeEvent {
    /// A peer asks for addresses. Dropping `reply` closes the stream.
    Request {
        by: NodeId,
        /// `None` asks for any.
        wanted: Option<Vec<NodeId>>,
        reply: oneshot::Sender<Vec<NodeAddresses>>,
    },
    /// A query of this node has ended.
    Response { by: NodeId, answer: Result<Vec<NodeAddresses>, QueryError> },
}

#[derive(Debug, thiserror::Error)]
pub(super) enum QueryError {
    /// The peer broke the protocol.
    #[error("it sent a peer list of {length} bytes, outside 1 to {ANSWER_BYTES_MAX}")]
    Length { length: usize },
    /// The peer broke the protocol.
    #[error("it sent a peer list that is malformed or beyond its bounds")]
    Malformed,
    /// The link ended, or the peer was busy.
    #[error(transparent)]
    Stream(#[from] io::Error),
}

/// Asks a peer once, for any nodes or for at most [`ANSWER_NODES_MAX`] `wanted` ones.
pub(super) async fn ask(
    peer: NodeId,
    wanted: Option<&[NodeId]>,
    mut control: Control,
) -> Result<Vec<NodeAddresses>, QueryError> {
    let protocol = if wanted.is_some() { LOOKUP } else { PROTOCOL };
    let mut stream = streams::open(&mut control, peer, protocol).await?;
    let exchange = async {
        if let Some(wanted) = wanted {
            let number = u8::try_from(wanted.len()).map_err(io::Error::other)?;
            let keys = wanted.iter().flat_map(|node| node.0);
            stream.write_all(&Vec::from_iter([number].into_iter().chain(keys))).await?;
            stream.flush().await?;
        }
        read_answer(&mut stream).await
    };
    timeout(ANSWER_TIMEOUT, exchange).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

async fn read_wanted(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<NodeId>> {
    let mut number = [0];
    stream.read_exact(&mut number).await?;
    let mut wanted = vec![PublicKey([0; 32]); number[0].into()];
    for node in &mut wanted {
        stream.read_exact(&mut node.0).await?;
    }
    Ok(wanted)
}

async fn read_answer(stream: &mut (impl AsyncRead + Unpin)) -> Result<Vec<NodeAddresses>, QueryError> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).await?;
    let length = u32::from_be_bytes(length) as usize;
    if length == 0 || length > ANSWER_BYTES_MAX {
        return Err(QueryError::Length { length });
    }
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).await?;
    let entries: Vec<NodeAddresses> = codec::decode(&bytes).map_err(|_| QueryError::Malformed)?;
    let bounded =
        entries.len() <= ANSWER_NODES_MAX && entries.iter().all(|node| node.addresses.len() <= ADDRESSES_MAX);
    if bounded { Ok(entries) } else { Err(QueryError::Malformed) }
}

/// Serves requests until the link shuts down.
pub(super) async fn accept(
    mut incoming: IncomingStreams,
    kind: QueryKind,
    task: mpsc::Sender<PeerExchangeEvent>,
) {
    let mut answers = JoinSet::new();
    let mut answered = AnswerLimiter::default();
    loop {
        tokio::select! {
            Some((peer, stream)) = incoming.next() => {
                let Some(node) = node_of(&peer) else { continue };
                // Dropping the stream tells the peer that we are busy.
                if answers.len() < ANSWERS_MAX && answered.try_acquire(node, Instant::now()) {
                    answers.spawn(answer(node, stream, kind, task.clone()));
                }
            }
            Some(_) = answers.join_next() => {}
            else => return,
        }
    }
}

/// When each recently served peer was answered.
#[derive(Default)]
struct AnswerLimiter(BTreeMap<NodeId, Instant>);

impl AnswerLimiter {
    /// Returns whether the peer may be answered now, and records it if so.
    fn try_acquire(&mut self, node: NodeId, now: Instant) -> bool {
        self.0.retain(|_, at| now.duration_since(*at) < ANSWER_PAUSE);
        let allowed = !self.0.contains_key(&node);
        if allowed {
            self.0.insert(node, now);
        }
        allowed
    }
}

/// Serves one request, with the addresses that the swarm task chooses.
async fn answer(to: NodeId, mut stream: Stream, kind: QueryKind, task: mpsc::Sender<PeerExchangeEvent>) {
    let outcome = timeout(ANSWER_TIMEOUT, async {
        streams::greet(&mut stream).await?;
        let wanted = match kind {
            QueryKind::Any => None,
            QueryKind::Lookup => Some(read_wanted(&mut stream).await?),
        };
        let (reply, entries) = oneshot::channel();
        task.send(PeerExchangeEvent::Request { by: to, wanted, reply }).await.map_err(io::Error::other)?;
        write_answer(&mut stream, entries.await.map_err(io::Error::other)?).await
    })
    .await;
    if !matches!(outcome, Ok(Ok(()))) {
        tracing::debug!(node = %to.short(), "a peer exchange request was not answered");
    }
}

async fn write_answer(stream: &mut (impl AsyncWrite + Unpin), entries: Vec<NodeAddresses>) -> io::Result<()> {
    let bytes = encode(entries);
    let length = u32::try_from(bytes.len()).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))?;
    stream.write_all(&length.to_be_bytes()).await?;
    stream.write_all(&bytes).await?;
    stream.close().await
}

/// Encodes the longest prefix that fits in an answer.
fn encode(mut entries: Vec<NodeAddresses>) -> Vec<u8> {
    entries.truncate(ANSWER_NODES_MAX);
    loop {
        let bytes = codec::encode(&entries);
        if bytes.len() <= ANSWER_BYTES_MAX {
            return bytes;
        }
        entries.pop();
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use futures::io::Cursor;
    use proptest::prelude::*;

    use super::*;

    fn run<T>(future: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(future)
    }

    fn read(bytes: &[u8]) -> Result<Vec<NodeAddresses>, QueryError> {
        run(read_answer(&mut Cursor::new(bytes)))
    }

    fn framed(entries: &Vec<NodeAddresses>) -> Vec<u8> {
        let bytes = codec::encode(entries);
        [&u32::try_from(bytes.len()).unwrap().to_be_bytes()[..], &bytes].concat()
    }

    fn sample_entries(nodes: usize, addresses: usize, bytes: usize) -> Vec<NodeAddresses> {
        let one = NodeAddresses { node: PublicKey([7; 32]), addresses: vec![vec![1; bytes]; addresses] };
        vec![one; nodes]
    }

    proptest! {
        #[test]
        fn answers_round_trip(nodes in 0..=ANSWER_NODES_MAX, addresses in 0..=ADDRESSES_MAX, bytes in 0usize..80) {
            let entries = sample_entries(nodes, addresses, bytes);
            let mut wire = Cursor::new(Vec::new());
            run(write_answer(&mut wire, entries.clone())).unwrap();
            prop_assert_eq!(read(wire.get_ref()).unwrap(), entries);
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let length = u32::try_from(bytes.len()).unwrap().to_be_bytes();
            let _ = read(&bytes);
            let _ = read(&[&length[..], &bytes].concat());
        }
    }

    #[test]
    fn an_answer_is_cut_to_its_bound() {
        let mut wire = Cursor::new(Vec::new());
        run(write_answer(&mut wire, sample_entries(100, ADDRESSES_MAX, 300))).unwrap();
        assert!(wire.get_ref().len() <= 4 + ANSWER_BYTES_MAX);
        let heard = read(wire.get_ref()).unwrap().len();
        assert!((10..ANSWER_NODES_MAX).contains(&heard), "{heard}");
    }

    #[test]
    fn lengths_outside_the_range_are_refused_before_anything_is_read() {
        for length in [0, u32::try_from(ANSWER_BYTES_MAX + 1).unwrap(), u32::MAX] {
            assert_matches!(read(&length.to_be_bytes()), Err(QueryError::Length { .. }));
        }
        let longest = u32::try_from(ANSWER_BYTES_MAX).unwrap();
        assert_matches!(read(&longest.to_be_bytes()), Err(QueryError::Stream(_)), "truncated");
    }

    #[test]
    fn too_many_nodes_or_addresses_are_refused() {
        for entries in [sample_entries(ANSWER_NODES_MAX + 1, 1, 8), sample_entries(1, ADDRESSES_MAX + 1, 8)] {
            assert_matches!(read(&framed(&entries)), Err(QueryError::Malformed));
        }
        let mut trailing = framed(&sample_entries(1, 1, 8));
        trailing[3] += 1;
        trailing.push(0);
        assert_matches!(read(&trailing), Err(QueryError::Malformed));
    }

    #[test]
    fn answers_are_rate_limited_per_peer() {
        let one = PublicKey([1; 32]);
        let other = PublicKey([2; 32]);
        let now = Instant::now();
        let mut answered = AnswerLimiter::default();
        assert!(
            answered.try_acquire(one, now)
                && answered.try_acquire(other, now)
                && !answered.try_acquire(one, now)
        );
        assert!(answered.try_acquire(one, now + ANSWER_PAUSE));
        assert_eq!(answered.0.len(), 1, "what is over is forgotten");
    }
}
