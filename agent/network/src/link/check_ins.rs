//! The wire format of a check-in: the one request and answer by which a device, a member outside the mesh, keeps in touch.
//!
//! The device connects with a key made for the occasion, so that no protocol of a link starts, and signs that key with
//! its own. It sends that signature and a frame of the core. The answer is one byte for its kind, and a frame.

use std::io;
use std::time::Duration;

use groundswell_config::addresses::{StreamAddress, node_of};
use groundswell_protocol::identity::{KeyPair, NodeId, PublicKey, Signature};
use groundswell_protocol::wire::codec;
use groundswell_release::keys;
use libp2p::core::muxing::StreamMuxerBox;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::dialer::Dialer;
use super::exchange::{self, Kind};
use super::identity::keypair;

pub(super) const KIND: Kind = *b"GSWCHCK1";
/// The limit on a device's frame. It fits the most votes and the largest sketches that the core allows.
pub(super) const FRAME_BYTES_MAX: usize = 1 << 20;
/// How long a device waits. An answer may hold a census, and the line may be slow.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(100);

/// A check-in that has arrived from a member. If `answer` is dropped, the device is told to try elsewhere.
#[derive(Debug)]
pub struct CheckIn {
    pub device: NodeId,
    pub frame: Vec<u8>,
    pub answer: oneshot::Sender<Vec<u8>>,
}

/// The answer to a check-in. One with a frame says whether a hub or another device gave it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Busy,
    NotEnrolled,
    FromHub(Vec<u8>),
    FromDevice(Vec<u8>),
}

impl Reply {
    pub(super) fn encode(self) -> Vec<u8> {
        match self {
            Self::Busy => Vec::new(),
            Self::NotEnrolled => vec![0],
            Self::FromHub(frame) => [&[1], &frame[..]].concat(),
            Self::FromDevice(frame) => [&[2], &frame[..]].concat(),
        }
    }

    fn decode(bytes: &[u8]) -> Self {
        match bytes {
            [0, ..] => Self::NotEnrolled,
            [1, frame @ ..] => Self::FromHub(frame.to_vec()),
            [2, frame @ ..] => Self::FromDevice(frame.to_vec()),
            _ => Self::Busy,
        }
    }
}

/// Returns the bytes that a device signs. The connection proves who holds `sender`, so the signature is of no use on
/// another.
fn to_sign(sender: &PublicKey) -> Vec<u8> {
    [&b"groundswell check-in 1\0"[..], &sender.0].concat()
}

/// Returns the device that has signed the key of this connection, if the signature is valid.
pub(super) fn signer(introduction: &[u8], sender: &PublicKey) -> Option<NodeId> {
    let (device, signature): (NodeId, Signature) = codec::decode(introduction).ok()?;
    device.verify(&to_sign(sender), &signature).then_some(device)
}

/// A connection for one check-in.
pub(crate) struct Visit {
    pub(crate) peer: NodeId,
    sender: PublicKey,
    muxer: StreamMuxerBox,
}

impl Visit {
    /// Connects with a new temporary key.
    pub(crate) async fn begin(dialer: &Dialer, to: &StreamAddress) -> io::Result<Self> {
        let sender = keys::generate().map_err(io::Error::other)?;
        let (peer, muxer) = dialer.connect(to, &keypair(sender.seed())).await?;
        Ok(Self { peer: node_of(&peer).ok_or(io::ErrorKind::InvalidData)?, sender: sender.public(), muxer })
    }

    /// Sends the frame and returns the reply. It then drops the connection, since an orderly close would cost packets.
    pub(crate) async fn check_in(mut self, identity: &KeyPair, frame: &[u8]) -> io::Result<Reply> {
        let introduction = codec::encode(&(identity.public(), identity.sign(&to_sign(&self.sender))));
        let (answer, _) =
            timeout(ANSWER_TIMEOUT, exchange::ask(&mut self.muxer, KIND, &[&introduction, frame])).await??;
        Ok(Reply::decode(&answer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_introduction_is_good_on_its_own_connection_alone() {
        let [device, sender, other] = [1, 2, 3].map(|seed| KeyPair::from_seed(&[seed; 32]));
        let introduction = codec::encode(&(device.public(), device.sign(&to_sign(&sender.public()))));
        assert_eq!(signer(&introduction, &sender.public()), Some(device.public()));
        assert_eq!(signer(&introduction, &other.public()), None);
    }
}
