//! The peer exchange protocol, `/groundswell/peers/1`: asks a linked peer for other nodes' addresses.
//!
//! Opening the stream is the request. After the greeting comes a four-byte big-endian length (1 to
//! [`ANSWER_BYTES_MAX`]) and the list in the core's codec; then the stream ends. The address book treats the answer as
//! unverified hints.
//!
//! `query_schedule` decides whom to ask and when; `swarm/peer_exchange` decides what to share and accept.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use futures::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, StreamExt as _};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::wire::codec;
use libp2p::{Stream, StreamProtocol};
use libp2p_stream::{Control, IncomingStreams};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;
use wincode::{SchemaRead, SchemaWrite};

use super::identity::node_of;
use super::settings::ADDRESSES_MAX;
use super::streams;

pub(super) const PROTOCOL: StreamProtocol = StreamProtocol::new("/groundswell/peers/1");
pub(super) const NODES_TOLD_MAX: usize = 32;
/// Longest answer, bytes: 32 nodes with four addresses of 80 bytes.
const ANSWER_BYTES_MAX: usize = 16 * 1024;
const ANSWER_FOR: Duration = Duration::from_secs(5);
/// One peer is answered at most this often.
const ANSWER_PAUSE: Duration = Duration::from_millis(200);
/// Answers in flight over all peers.
const ANSWERS_MAX: usize = 64;

/// A node's addresses as reported by a peer.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub(super) struct Whereabouts {
    pub(super) node: NodeId,
    /// Its addresses in their binary form, at most [`ADDRESSES_MAX`].
    pub(super) addresses: Vec<Vec<u8>>,
}

/// A message from a peer exchange stream to the swarm task.
pub(super) enum Introduction {
    /// Dropping `reply` closes the stream.
    Asked { by: NodeId, reply: oneshot::Sender<Vec<Whereabouts>> },
    Told { by: NodeId, answer: Result<Vec<Whereabouts>, AskError> },
}

#[derive(Debug, thiserror::Error)]
pub(super) enum AskError {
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

/// Asks a peer once.
pub(super) async fn ask(peer: NodeId, mut control: Control) -> Result<Vec<Whereabouts>, AskError> {
    let mut stream = streams::open(&mut control, peer, PROTOCOL).await?;
    timeout(ANSWER_FOR, read_answer(&mut stream))
        .await
        .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

async fn read_answer(stream: &mut (impl AsyncRead + Unpin)) -> Result<Vec<Whereabouts>, AskError> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).await?;
    let length = u32::from_be_bytes(length) as usize;
    if length == 0 || length > ANSWER_BYTES_MAX {
        return Err(AskError::Length { length });
    }
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).await?;
    let told: Vec<Whereabouts> = codec::decode(&bytes).map_err(|_| AskError::Malformed)?;
    let bounded =
        told.len() <= NODES_TOLD_MAX && told.iter().all(|node| node.addresses.len() <= ADDRESSES_MAX);
    if bounded { Ok(told) } else { Err(AskError::Malformed) }
}

/// Serves requests until the link shuts down.
pub(super) async fn accept(mut incoming: IncomingStreams, task: mpsc::Sender<Introduction>) {
    let mut answers = JoinSet::new();
    let mut answered = Answered::default();
    loop {
        tokio::select! {
            Some((peer, stream)) = incoming.next() => {
                let Some(node) = node_of(&peer) else { continue };
                // Dropping the stream tells the peer that we are busy.
                if answers.len() < ANSWERS_MAX && answered.may(node, Instant::now()) {
                    answers.spawn(answer(node, stream, task.clone()));
                }
            }
            Some(_) = answers.join_next() => {}
            else => return,
        }
    }
}

/// When each recently served peer was answered.
#[derive(Default)]
struct Answered(BTreeMap<NodeId, Instant>);

impl Answered {
    /// Returns whether the peer may be answered now, and records it if so.
    fn may(&mut self, node: NodeId, now: Instant) -> bool {
        self.0.retain(|_, at| now.duration_since(*at) < ANSWER_PAUSE);
        let may = !self.0.contains_key(&node);
        if may {
            self.0.insert(node, now);
        }
        may
    }
}

async fn answer(to: NodeId, mut stream: Stream, task: mpsc::Sender<Introduction>) {
    let said = timeout(ANSWER_FOR, async {
        streams::greet(&mut stream).await?;
        let (reply, told) = oneshot::channel();
        task.send(Introduction::Asked { by: to, reply }).await.map_err(io::Error::other)?;
        write_answer(&mut stream, told.await.map_err(io::Error::other)?).await
    })
    .await;
    if !matches!(said, Ok(Ok(()))) {
        tracing::debug!(node = %to.short(), "a peer exchange request was not answered");
    }
}

async fn write_answer(stream: &mut (impl AsyncWrite + Unpin), told: Vec<Whereabouts>) -> io::Result<()> {
    let bytes = encode(told);
    let length = u32::try_from(bytes.len()).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))?;
    stream.write_all(&length.to_be_bytes()).await?;
    stream.write_all(&bytes).await?;
    stream.close().await
}

/// Encodes the longest prefix that fits in an answer.
fn encode(mut told: Vec<Whereabouts>) -> Vec<u8> {
    told.truncate(NODES_TOLD_MAX);
    loop {
        let bytes = codec::encode(&told);
        if bytes.len() <= ANSWER_BYTES_MAX {
            return bytes;
        }
        told.pop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::io::Cursor;
    use groundswell_protocol::identity::PublicKey;
    use proptest::prelude::*;

    fn run<T>(future: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(future)
    }

    fn read(bytes: &[u8]) -> Result<Vec<Whereabouts>, AskError> {
        run(read_answer(&mut Cursor::new(bytes)))
    }

    fn framed(told: &Vec<Whereabouts>) -> Vec<u8> {
        let bytes = codec::encode(told);
        [&u32::try_from(bytes.len()).unwrap().to_be_bytes()[..], &bytes].concat()
    }

    fn told(nodes: usize, addresses: usize, bytes: usize) -> Vec<Whereabouts> {
        let one = Whereabouts { node: PublicKey([7; 32]), addresses: vec![vec![1; bytes]; addresses] };
        vec![one; nodes]
    }

    proptest! {
        #[test]
        fn answers_round_trip(nodes in 0..=NODES_TOLD_MAX, addresses in 0..=ADDRESSES_MAX, bytes in 0usize..80) {
            let told = told(nodes, addresses, bytes);
            let mut wire = Cursor::new(Vec::new());
            run(write_answer(&mut wire, told.clone())).unwrap();
            prop_assert_eq!(read(wire.get_ref()).unwrap(), told);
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
        run(write_answer(&mut wire, told(100, ADDRESSES_MAX, 300))).unwrap();
        assert!(wire.get_ref().len() <= 4 + ANSWER_BYTES_MAX);
        let heard = read(wire.get_ref()).unwrap().len();
        assert!((10..NODES_TOLD_MAX).contains(&heard), "{heard}");
    }

    #[test]
    fn lengths_outside_the_range_are_refused_before_anything_is_read() {
        for length in [0, u32::try_from(ANSWER_BYTES_MAX + 1).unwrap(), u32::MAX] {
            assert!(matches!(read(&length.to_be_bytes()), Err(AskError::Length { .. })));
        }
        let longest = u32::try_from(ANSWER_BYTES_MAX).unwrap();
        assert!(matches!(read(&longest.to_be_bytes()), Err(AskError::Stream(_))), "truncated");
    }

    #[test]
    fn too_many_nodes_or_addresses_are_refused() {
        for told in [told(NODES_TOLD_MAX + 1, 1, 8), told(1, ADDRESSES_MAX + 1, 8)] {
            assert!(matches!(read(&framed(&told)), Err(AskError::Malformed)));
        }
        let mut trailing = framed(&told(1, 1, 8));
        trailing[3] += 1;
        trailing.push(0);
        assert!(matches!(read(&trailing), Err(AskError::Malformed)));
    }

    #[test]
    fn answers_are_rate_limited_per_peer() {
        let (one, other) = (PublicKey([1; 32]), PublicKey([2; 32]));
        let now = Instant::now();
        let mut answered = Answered::default();
        assert!(answered.may(one, now) && answered.may(other, now) && !answered.may(one, now));
        assert!(answered.may(one, now + ANSWER_PAUSE));
        assert_eq!(answered.0.len(), 1, "what is over is forgotten");
    }
}
